//! Resolves every spelling of a Service that cluster DNS resolves to the name of its resources.

use std::net::IpAddr;
use std::sync::Arc;

use portolan_core::catalog::call::Routed;
use portolan_core::catalog::details::Details;
use portolan_core::catalog::model::{Served, ServedService};
use portolan_core::gateway::hostname::Hostname;
use portolan_topology::names::ClusterName;
use portolan_topology::plan::PlannedLocality;
use portolan_topology::policy::model::Effective;

use super::Kind;
use super::name::{
    CLUSTER_SUFFIX, CLUSTERSET_SUFFIX, ResourceName, ResourceNameError, UNMATCHED, split_route, with_route,
};

/// What a client dials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub name: ResourceName,
    /// The hostname of one endpoint, as in `cart-0.cart.shop.svc`.
    pub host: Option<Arc<str>>,
    /// The cluster of that endpoint, as in `cart-0.west.cart.shop.svc.clusterset.local`.
    pub cluster: Option<ClusterName>,
    /// Set for the backend of a route.
    pub routed: Option<Routed>,
    /// Whether it gets the plan without hand-written gateways.
    pub is_unmatched: bool,
}

impl Target {
    /// Resolves `asked` in a cluster with the DNS domain `domain`, for a client in `namespace`.
    pub fn resolve(asked: &str, domain: &str, namespace: Option<&str>) -> Result<Self, ResourceNameError> {
        let error = match asked.parse() {
            Ok(name) => {
                return Ok(Self {
                    name,
                    host: None,
                    cluster: None,
                    routed: split_route(asked).map(|(_, routed)| routed),
                    is_unmatched: asked.ends_with(UNMATCHED),
                });
            }
            Err(error) => error,
        };
        let (prefix, address) = split_prefix(asked);
        let (dns, port) = split_port(address);
        let dns = dns.strip_suffix('.').unwrap_or(dns).to_ascii_lowercase();
        let in_domain = || dns.strip_suffix(domain)?.strip_suffix(".svc.");
        let short = || dns.strip_suffix(".svc").filter(|rest| rest.contains('.'));
        let (labels, suffix) = match dns.strip_suffix(CLUSTER_SUFFIX).or_else(in_domain).or_else(short) {
            Some(labels) => (labels, CLUSTER_SUFFIX),
            None => dns.strip_suffix(CLUSTERSET_SUFFIX).map_or((&*dns, ""), |labels| (labels, CLUSTERSET_SUFFIX)),
        };
        let is_label = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        let mut cluster = None;
        let (host, service, namespace, suffix) = match (&labels.split('.').collect::<Vec<_>>()[..], namespace) {
            (&[service], Some(namespace)) if suffix.is_empty() => (None, service, namespace, suffix),
            (&[service, namespace], _) => (None, service, namespace, suffix),
            (&[host, service, namespace], _) if is_label(host) && suffix != CLUSTERSET_SUFFIX => {
                (Some(host.into()), service, namespace, CLUSTER_SUFFIX)
            }
            (&[host, of, service, namespace], _) if is_label(host) && suffix == CLUSTERSET_SUFFIX => {
                cluster = Some(of.parse()?);
                (Some(host.into()), service, namespace, suffix)
            }
            _ => return Err(error),
        };
        Ok(Self {
            name: format!("{prefix}{service}.{namespace}{suffix}{port}").parse()?,
            host,
            cluster,
            routed: None,
            is_unmatched: false,
        })
    }

    /// The target of a Cluster or an assignment. Their names do not depend on the client.
    pub(crate) fn of_resource(name: &str) -> Result<Self, ResourceNameError> {
        Self::resolve(name, "cluster.local", None)
    }

    /// The target of the Listener `asked`, whose name gRPC sends as the authority of its calls.
    pub fn dialed_as(&self, asked: &str, policy: &Effective) -> Self {
        let host = Hostname::Exactly(split_port(split_prefix(asked).1).0.to_ascii_lowercase());
        let matches = |name: &String| Hostname::read(Some(name)).is_ok_and(|it| it.covers(&host));
        Self { is_unmatched: !policy.gateway_hostnames.iter().all(|names| names.iter().any(matches)), ..self.clone() }
    }

    /// The name of its resource of `kind`, once the port's number is known.
    pub(super) fn canonical(&self, port: u16, kind: Kind) -> String {
        self.spell(&self.name.canonical(port), kind)
    }

    /// The name of its resource of `kind`, with the port as it was dialed.
    pub(super) fn of_kind(&self, kind: Kind) -> String {
        self.spell(&self.name, kind)
    }

    fn spell(&self, name: &ResourceName, kind: Kind) -> String {
        let name = with_route(name.of_kind(kind), self.routed.as_ref());
        let Some(host) = &self.host else { return name + if self.is_unmatched { UNMATCHED } else { "" } };
        let (prefix, address) = split_prefix(&name);
        let Some(cluster) = &self.cluster else { return format!("{prefix}{host}.{address}") };
        let (service, port) = split_port(address);
        format!("{prefix}{host}.{cluster}.{service}{CLUSTERSET_SUFFIX}{port}")
    }
}

/// Splits a resource name after its `xdstp://AUTHORITY/TYPE/` and `http1/`.
fn split_prefix(name: &str) -> (&str, &str) {
    name.split_at(name.rfind('/').map_or(0, |at| at + 1))
}

/// Splits an address before its `:PORT`.
fn split_port(address: &str) -> (&str, &str) {
    address.split_at(address.find(':').unwrap_or(address.len()))
}

/// Narrows a service to its endpoint `host`, which is a hostname or, as in cluster DNS, an IP address with dashes.
pub(super) fn only_host(served: &Served, host: &str, details: &Details) -> Served {
    let Served::Present(service) = served else { return served.clone() };
    if !details.synced {
        return Served::NotYet;
    }
    let hosts = details.services.get(&service.plan.service).into_iter().flat_map(|details| &details.hosts);
    let dashed = [".", ":"].into_iter().filter_map(|separator| host.replace('-', separator).parse().ok());
    let addresses: Vec<IpAddr> = hosts.filter(|(name, _)| **name == *host).map(|(_, ip)| *ip).chain(dashed).collect();
    let listed = service.plan.priorities.iter().flatten().flat_map(|planned| {
        let endpoints = service.endpoints.get(&planned.locality).into_iter().flat_map(|endpoints| endpoints.iter());
        endpoints.map(move |endpoint| (planned, endpoint))
    });
    // A former address of the Pod may still be listed, but not as ready.
    let found = listed.filter(|(_, it)| addresses.contains(&it.address.ip())).min_by_key(|(_, it)| it.health);
    let mut narrowed = ServedService::clone(service);
    narrowed.plan.priorities.clear();
    narrowed.endpoints = Arc::default();
    if let Some((planned, endpoint)) = found {
        // No other endpoint can take its calls, so a drain of its locality does not apply.
        let weight = std::num::NonZeroU32::MIN;
        narrowed.plan.priorities =
            vec![vec![PlannedLocality { share: 1.0, weight, unhealthy: false, ..planned.clone() }]];
        narrowed.endpoints = Arc::new([(planned.locality.clone(), Arc::new(vec![endpoint.clone()]).into())].into());
    }
    Served::Present(Arc::new(narrowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(asked: &str) -> Option<String> {
        Some(Target::resolve(asked, "corp.example", Some("shop")).ok()?.canonical(80, Kind::Cds))
    }

    #[test]
    fn every_dns_spelling_resolves_to_a_name_that_resolves_to_itself() {
        for (asked, name) in [
            ("cart", "cart.shop:80"),
            ("cart:grpc", "cart.shop:80"),
            ("Cart.SHOP:80", "cart.shop:80"),
            ("cart.svc", "cart.svc:80"),
            ("cart.shop.svc:80", "cart.shop.svc.cluster.local:80"),
            ("cart.shop.svc.cluster.local.:80", "cart.shop.svc.cluster.local:80"),
            ("cart.shop.svc.corp.example", "cart.shop.svc.cluster.local:80"),
            ("cart.shop.svc.clusterset.local.", "cart.shop:80"),
            ("next.shop@cart.shop:90", "next.shop:80@cart.shop:90"),
            ("next.shop:80@cart.shop:90+main.shop:70", "next.shop:80@cart.shop:90+main.shop:70"),
            ("cart-0.cart.shop", "cart-0.cart.shop.svc.cluster.local:80"),
            ("cart-0.cart.shop.svc:80", "cart-0.cart.shop.svc.cluster.local:80"),
            ("Cart-0.West.cart.shop.svc.clusterset.local.", "cart-0.west.cart.shop.svc.clusterset.local:80"),
            ("http1/cart-0.cart.shop.svc.corp.example.:80", "http1/cart-0.cart.shop.svc.cluster.local:80"),
            (
                "xdstp://a/envoy.config.listener.v3.Listener/cart-0.cart.shop",
                "xdstp://a/envoy.config.cluster.v3.Cluster/cart-0.cart.shop.svc.cluster.local:80",
            ),
        ] {
            assert_eq!(resolved(asked).as_deref(), Some(name), "{asked}");
            assert_eq!(resolved(name).as_deref(), Some(name));
        }
    }

    #[test]
    fn a_pod_with_two_addresses_is_served_by_the_ready_one() {
        use portolan_core::catalog::details::ServiceDetails;
        use portolan_core::fixtures::served;
        use portolan_topology::service::Health;

        let Served::Present(mut service) = served(&["10.0.0.1:80", "[fd00::1]:80"]).to_model() else { panic!() };
        let lists = Arc::make_mut(&mut Arc::make_mut(&mut service).endpoints);
        let list = lists.values_mut().next().unwrap();
        let mut changed = list.to_vec();
        changed[0].health = Health::NotReady;
        *list = Arc::new(changed).into();
        let hosts = ["10.0.0.1", "fd00::1"].map(|address| ("a-0".into(), address.parse().unwrap())).into();
        let own = Arc::new(ServiceDetails { hosts, ..ServiceDetails::default() });
        let details = Details { synced: true, services: [(service.plan.service.clone(), own)].into() };
        let Served::Present(pod) = only_host(&Served::Present(service), "a-0", &details) else { panic!() };
        assert!(pod.is_usable(), "{pod:?}");
    }

    #[test]
    fn other_names_resolve_to_nothing() {
        for asked in [
            "",
            "*",
            ".cart.shop",
            "cart.svc.cluster.local",
            "cart.shop.svc.other.example",
            "cart-0.cart.shop.svc.clusterset.local",
            "cart-0.west.cart.shop",
            "cart-0.west.cart.shop.svc.cluster.local",
            "cart.shop.svc:0",
            "grpc/server?xds.resource.listening_address=0.0.0.0:50051",
        ] {
            assert_eq!(resolved(asked), None, "{asked}");
        }
        assert!(Target::resolve("cart", "cluster.local", None).is_err());
    }
}
