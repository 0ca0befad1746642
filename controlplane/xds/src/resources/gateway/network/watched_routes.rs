//! Finds the routes of every name that the forward proxy serves. Only services with Gateway API routes need a catalog
//! subscription for that.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use portolan_core::catalog::served::{NameScope, PortRef};
use portolan_core::gateway::plan::{Backend, ServiceRoute, Upstream};
use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::policy::EffectivePolicy;
use portolan_topology::service::Port;
use prost::Message;
use tokio::sync::Notify;

use super::Proxied;
use crate::resources::cache::{ResourceCache, Wanted, Watch, Watcher};
use crate::resources::class::ClientClass::Envoy;
use crate::resources::gateway::cluster_name;
use crate::resources::name::{CLUSTER_SUFFIX, CLUSTERSET_SUFFIX};
use crate::resources::{Encoded, Kind, Lookup, route};

/// The names by which callers without xDS reach the single Pods of a local Service.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Pods {
    pub hostnames: BTreeSet<Box<str>>,
    /// By the Service's port, the Pods' own, which the callers of a headless Service use.
    pub ports: BTreeMap<u16, u16>,
}

#[derive(Default)]
pub(super) struct Signal(pub(super) Notify);

impl Watcher for Signal {
    fn changed(&self, _: Kind, _: &Arc<str>, _: Lookup) {
        self.0.notify_one();
    }

    fn is_client(&self) -> bool {
        false
    }
}

#[derive(Default)]
pub struct WatchedRoutes {
    signal: Arc<Signal>,
    watches: Vec<Watch>,
    /// The last known routes of each watched name.
    known: HashMap<Arc<str>, Encoded>,
}

impl WatchedRoutes {
    /// Waits until a watched service's routes change.
    pub async fn changed(&self) {
        self.signal.0.notified().await;
    }

    /// The names of `services`, with their routes for `client`. `None` until it is known which services have routes.
    pub fn update(
        &mut self,
        cache: &ResourceCache,
        client: &Locality,
        services: &[(&ServiceId, NameScope, Vec<&Port>)],
        pods: &BTreeMap<ServiceId, Pods>,
        policy_of: &dyn Fn(&ServiceId, &Port) -> EffectivePolicy,
    ) -> Option<Vec<Proxied>> {
        let (routed, domain) = (cache.all_routes()?, cache.domain());
        // Envoy never gives up a cluster, so a canary stays subscribed after its release.
        let backends = routed.values().flat_map(|it| &it.routes).flat_map(ServiceRoute::backends);
        let retired =
            BTreeSet::from_iter(backends.filter(|it| it.weight == 0).filter_map(|it| Some(it.backend?.0.service)));
        let watcher: Arc<dyn Watcher> = self.signal.clone();
        let (_kept_until_replaced, mut before) = (std::mem::take(&mut self.watches), std::mem::take(&mut self.known));
        let mut proxied = Vec::new();
        for (service, scope, ports) in services {
            // A URL without a port means port 80, and an xDS name without one the first.
            let default = ports.iter().find(|port| port.number == 80).or(ports.first());
            for port in ports {
                let backend =
                    Backend { service: (*service).clone(), port: PortRef::Number(port.number), scope: *scope };
                let name: Arc<str> = cluster_name(&Upstream { backend: backend.clone(), http2: true }).into();
                let routes = if routed.contains_key(service) {
                    let (lookup, watch) =
                        cache.watch(Wanted { kind: Kind::Rds, name: &name, client, class: Envoy }, &watcher);
                    self.watches.extend(watch);
                    let routes = if let Lookup::Present(routes) = lookup { Some(routes) } else { before.remove(&name) };
                    self.known.extend(routes.clone().map(|routes| (name, routes)));
                    routes
                } else {
                    let routes = route::present(&name, name.to_string(), &policy_of(service, port), Envoy);
                    Some(Encoded::new(Kind::Rds, name, &routes.encode_to_vec()))
                };
                let pods = pods.get(service);
                let target = pods.and_then(|it| it.ports.get(&port.number)).copied();
                let target = target.filter(|own| ports.iter().all(|it| it.number != *own));
                let numbers = Vec::from_iter([port.number].into_iter().chain(target));
                let domains = |name: &str| domains(name, *scope, &domain, &numbers, default == Some(port));
                for host in pods.iter().filter(|_| *scope == NameScope::Cluster).flat_map(|it| &it.hostnames) {
                    let name: Arc<str> = format!("{host}.{service}{CLUSTER_SUFFIX}:{}", port.number).into();
                    let routes = route::present(&name, name.to_string(), &policy_of(service, port), Envoy);
                    let routes = Encoded::new(Kind::Rds, name, &routes.encode_to_vec());
                    let short = numbers.iter().map(|number| format!("{host}.{service}:{number}"));
                    let domains = domains(&format!("{host}.{service}")).into_iter().chain(short).collect();
                    proxied.push(Some(Proxied { domains, routes, called: None }));
                }
                let domains = domains(&service.to_string());
                let called = (*scope == NameScope::Federation && !retired.contains(service)).then_some(backend);
                proxied.push(routes.map(|routes| Proxied { domains, routes, called }));
            }
        }
        // Envoy refuses all routes if two have one domain.
        let (mut proxied, mut seen) = (proxied.into_iter().collect::<Option<Vec<_>>>()?, BTreeSet::new());
        proxied.retain_mut(|it| {
            it.domains.retain(|domain| seen.insert(domain.clone()));
            !it.domains.is_empty()
        });
        Some(proxied)
    }
}

fn domains(service: &str, scope: NameScope, domain: &str, ports: &[u16], is_default: bool) -> Vec<String> {
    let in_domain = format!(".svc.{domain}");
    let mut suffixes = BTreeSet::from(["", CLUSTERSET_SUFFIX]);
    if scope == NameScope::Cluster {
        suffixes = &BTreeSet::from([".svc", CLUSTER_SUFFIX, &in_domain]) - &suffixes;
    }
    let hosts = suffixes.into_iter().map(|suffix| format!("{service}{suffix}"));
    let ports = || ports.iter().map(|port| format!(":{port}")).chain(is_default.then(String::new));
    hosts.flat_map(|host| ports().map(move |port| format!("{host}{port}"))).collect()
}
