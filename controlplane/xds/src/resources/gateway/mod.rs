//! Encodes a plan from [`portolan_core::gateway`] as Listeners, RouteConfigurations and Secrets, once for all of a gateway's
//! Envoys. Clusters and endpoints are the services' own resources, and are only referenced by name.

pub mod book;
#[doc(hidden)]
pub mod envoys;
mod listener;
#[doc(hidden)]
pub mod network;
mod route;
mod secret;
#[cfg(test)]
mod tests;
mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use portolan_core::gateway::backend_tls::BackendTls;
use portolan_core::gateway::hostname::Hostname;
use portolan_core::gateway::objects::ObjectName;
use portolan_core::gateway::options::Options;
use portolan_core::gateway::plan::{Action, Backend, GatewayPlan, PortPlan, Site, Upstream};
use portolan_topology::policy::EffectivePolicy;
use prost::Message;

use self::envoys::Carried;
use super::name::ResourceName;
use super::{Encoded, Kind, Lookup};

/// Looks up the effective policy of a backend.
pub type PolicyOf<'a> = &'a dyn Fn(&Backend) -> Arc<EffectivePolicy>;

/// Everything that the Envoys of one gateway are served.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct GatewayResources {
    /// Listeners, routes, secrets, and the clusters of other networks' gateways.
    own: BTreeMap<(Kind, Arc<str>), Lookup>,
    /// The clusters that its routes lead to.
    clusters: BTreeSet<Arc<str>>,
    /// The encoded fields that are added to each cluster that is called over TLS.
    pub(crate) cluster_tls: BTreeMap<Arc<str>, Bytes>,
    /// The backends that its routes give a weight.
    pub(crate) weighted: BTreeSet<Backend>,
    /// The backends without an answer, for which some of its routes are withheld.
    awaited: BTreeSet<Backend>,
    /// Whether it is a forward proxy, which subscribes to a cluster at the first request.
    pub(crate) is_proxy: bool,
    carried: Arc<Carried>,
    /// The routes of an ingress gateway, by port.
    ports: BTreeMap<u16, PortPlan>,
}

impl GatewayResources {
    /// Encodes `plan`. A RouteConfiguration that refers to a `pending` backend is withheld, so Envoys keep the one they
    /// have. Where a rule sets no timeout or retries, the policy of its first backend applies.
    #[must_use]
    pub fn new(plan: &GatewayPlan, pending: &BTreeSet<Backend>, policy_of: PolicyOf<'_>) -> Self {
        let options = Options { addresses: Vec::from_iter(plan.address), ..Options::default() };
        Self::with(plan, &options, &BTreeMap::new(), pending, policy_of)
    }

    /// Like [`GatewayResources::new`], with the settings that the released plan has no fields for.
    pub(crate) fn with(
        plan: &GatewayPlan,
        options: &Options,
        backend_tls: &BTreeMap<Backend, BackendTls>,
        pending: &BTreeSet<Backend>,
        policy_of: PolicyOf<'_>,
    ) -> Self {
        let routed = plan.ports.iter().map(|(port, served)| (*port, envoys::routed(served)));
        let (inbound, hostnames) = routed.map(|(port, (admitted, names))| ((port, admitted), (port, names))).unzip();
        let carried = Carried { inbound, hostnames, addresses: options.addresses.clone(), ..Carried::default() };
        let mut resources = Self { carried: Arc::new(carried), ports: plan.ports.clone(), ..Self::default() };
        for (port, served) in &plan.ports {
            let name = listener_name(&plan.name, *port);
            resources.add(Kind::Lds, &name, &listener::listener(&name, options, *port, served));
            match served {
                PortPlan::Http(site) => resources.add_site(&name, site, &[], pending, policy_of),
                PortPlan::Https(sites) => {
                    let hostnames = Vec::from_iter(sites.iter().map(|tls| &tls.hostname));
                    for tls in sites {
                        let name = tls_routes_name(&name, &tls.listener);
                        resources.add_site(&name, &tls.site, &hostnames, pending, policy_of);
                        for secret in tls.certificates.iter().filter(|it| !plan.certificates.contains_key(*it)) {
                            // An Envoy keeps the certificate that it has.
                            resources.own.insert((Kind::Sds, secret_name(secret).into()), Lookup::Unknown);
                        }
                    }
                }
            }
        }
        for (secret, certificate) in &plan.certificates {
            let name = secret_name(secret);
            resources.add(Kind::Sds, &name, &secret::secret(&name, certificate));
        }
        for upstream in plan.upstreams() {
            let name: Arc<str> = cluster_name(upstream).into();
            let fields = backend_tls.get(&upstream.backend).map(|it| tls::cluster_fields(it, upstream.http2));
            resources.cluster_tls.extend(fields.map(|fields| (name.clone(), fields)));
            resources.clusters.insert(name);
        }
        for route in plan.ports.values().flat_map(PortPlan::sites).flat_map(|site| site.hosts.values().flatten()) {
            let Action::Forward(forward) = &route.action else { continue };
            let weighted = forward.shares.iter().filter(|share| share.weight > 0);
            resources.weighted.extend(weighted.filter_map(|share| Some(share.upstream.as_ref()?.backend.clone())));
        }
        resources
    }

    fn add(&mut self, kind: Kind, name: &str, message: &impl Message) {
        let name: Arc<str> = name.into();
        let encoded = Encoded::new(kind, name.clone(), &message.encode_to_vec());
        self.own.insert((kind, name), Lookup::Present(encoded));
    }

    fn add_site(
        &mut self,
        name: &str,
        site: &Site,
        others: &[&Hostname],
        pending: &BTreeSet<Backend>,
        policy_of: PolicyOf<'_>,
    ) {
        let mut awaited = site.upstreams().filter_map(|upstream| pending.get(&upstream.backend)).peekable();
        if awaited.peek().is_some() {
            self.awaited.extend(awaited.cloned());
            self.own.insert((Kind::Rds, name.into()), Lookup::Unknown);
        } else {
            self.add(Kind::Rds, name, &route::configuration(name, site, others, policy_of));
        }
    }

    /// The routes of an ingress gateway by port, and the backends for which some of them are withheld.
    #[doc(hidden)]
    #[must_use]
    pub fn routes(&self) -> (&BTreeMap<u16, PortPlan>, &BTreeSet<Backend>) {
        (&self.ports, &self.awaited)
    }

    /// How many resources were encoded for it.
    fn encodes(&self) -> u64 {
        self.own.values().map(|lookup| u64::from(matches!(lookup, Lookup::Present(_)))).sum()
    }

    /// The names that a wildcard subscription to `kind` covers.
    #[must_use]
    pub fn members(&self, kind: Kind) -> BTreeSet<Arc<str>> {
        if kind == Kind::Cds {
            return self.clusters.clone();
        }
        self.own.keys().filter(|(of, _)| *of == kind).map(|(_, name)| name.clone()).collect()
    }

    /// The clusters whose TLS settings differ from those `before`.
    pub(crate) fn changed_tls(&self, before: Option<&Self>) -> impl Iterator<Item = &Arc<str>> {
        self.clusters
            .iter()
            .filter(move |name| self.cluster_tls.get(*name) != before.and_then(|it| it.cluster_tls.get(*name)))
    }

    /// Looks up a resource.
    #[must_use]
    pub fn lookup(&self, kind: Kind, name: &Arc<str>) -> Lookup {
        self.own.get(&(kind, name.clone())).cloned().unwrap_or(Lookup::Absent(None))
    }
}

/// Whether the name belongs to a gateway's resource. A service's LDS and RDS names have no slash, except in `xdstp:`.
#[must_use]
pub fn is_own(kind: Kind, name: &str) -> bool {
    kind == Kind::Sds
        || name.starts_with(network::PREFIX)
        || (matches!(kind, Kind::Lds | Kind::Rds) && name.contains('/') && !name.contains(':'))
}

fn listener_name(gateway: &ObjectName, port: u16) -> String {
    format!("{gateway}/{port}")
}

fn tls_routes_name(listener: &str, section: &str) -> String {
    format!("{listener}/{section}")
}

fn secret_name(secret: &ObjectName) -> String {
    secret.to_string()
}

fn cluster_name(upstream: &Upstream) -> String {
    let Upstream { backend, http2 } = upstream;
    let name = ResourceName {
        service: backend.service.clone(),
        port: backend.port.clone(),
        scope: backend.scope,
        authority: None,
        http1: !http2,
    };
    name.of_kind(Kind::Cds)
}
