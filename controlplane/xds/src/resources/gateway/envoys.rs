//! The connected Envoys of all gateways, and what each has ACKed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use portolan_core::catalog::served::PortRef;
use portolan_core::gateway::hostname::Hostname;
use portolan_core::gateway::objects::ObjectName;
use portolan_core::gateway::plan::{Action, PortPlan};
use portolan_core::networks::{Destination, EnvoySpec};
use portolan_topology::names::{ServiceId, ServicePort, ZoneName};
use tokio::sync::Notify;

use super::GatewayResources;
use super::book::GatewayWatcher;
use crate::resources::name::ResourceName;

/// The gateway that an Envoy belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    Gateway(ObjectName),
    Network(EnvoySpec),
}

/// The calls between networks that an Envoy can forward with its resources.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Carried {
    /// The service ports that each listening port leads to.
    pub inbound: BTreeMap<u16, BTreeSet<ServicePort>>,
    /// The route backends to which it applies the policy of a dialed port, each with that port.
    pub inherited: BTreeSet<(ServicePort, ServicePort)>,
    /// The ports on which it takes calls to other networks.
    pub outbound: BTreeSet<u16>,
    /// The host names under which a Gateway's port leads to each service.
    pub hostnames: BTreeMap<u16, Hostnames>,
    /// The addresses at which a Gateway listens. None means all.
    pub addresses: Vec<IpAddr>,
}

pub type Hostnames = BTreeMap<ServiceId, BTreeSet<String>>;

/// The backends of the routes on a Gateway's port and the services that their host names denote, and those host names.
pub(super) fn routed(plan: &PortPlan) -> (BTreeSet<ServicePort>, Hostnames) {
    let (mut found, mut hostnames) = (BTreeSet::new(), Hostnames::new());
    for (host, routes) in plan.sites().flat_map(|site| &site.hosts) {
        let dialed = if let Hostname::Exactly(name) = host { name.parse::<ResourceName>().ok() } else { None };
        for route in routes {
            let Action::Forward(forward) = &route.action else { continue };
            for upstream in forward.shares.iter().filter(|share| share.weight > 0).flat_map(|share| &share.upstream) {
                let PortRef::Number(port) = upstream.backend.port else { continue };
                let services = dialed.iter().map(|it| &it.service).chain([&upstream.backend.service]);
                for service in services {
                    found.insert(ServicePort { service: service.clone(), port });
                    hostnames.entry(service.clone()).or_default().insert(host.to_string());
                }
            }
        }
    }
    (found, hostnames)
}

/// One xDS stream of a gateway.
#[derive(Clone)]
pub struct Envoy {
    pub role: Role,
    pub zone: Option<ZoneName>,
    /// The outbound ports that it had when it connected.
    pub held: Arc<BTreeMap<u16, Destination>>,
    /// From the last resources that it ACKed completely.
    pub acked: Option<Arc<Carried>>,
    watcher: Arc<dyn GatewayWatcher>,
}

impl Envoy {
    /// Replaces the resources of a network gateway's Envoy.
    pub fn send(&self, resources: GatewayResources) {
        self.watcher.gateway_changed(Arc::new(resources));
    }
}

#[derive(Default)]
pub struct Envoys {
    /// The last number, and the streams by number.
    streams: Mutex<(u64, BTreeMap<u64, Envoy>)>,
    changed: Notify,
}

impl Envoys {
    /// All streams, by a number that grows with each new one.
    pub fn all(&self) -> BTreeMap<u64, Envoy> {
        self.streams.lock().1.clone()
    }

    /// Waits for a change. It has one caller.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(crate) fn register(
        self: &Arc<Self>,
        role: Role,
        zone: Option<ZoneName>,
        watcher: Arc<dyn GatewayWatcher>,
    ) -> Registration {
        let (last, streams) = &mut *self.streams.lock();
        *last += 1;
        streams.insert(*last, Envoy { role, zone, held: Arc::default(), acked: None, watcher });
        self.changed.notify_one();
        Registration { envoys: self.clone(), number: *last }
    }
}

/// Lists an Envoy until it is dropped.
pub(crate) struct Registration {
    envoys: Arc<Envoys>,
    number: u64,
}

impl Registration {
    pub(crate) fn holds(&self, held: &Arc<BTreeMap<u16, Destination>>) {
        self.envoys.streams.lock().1.entry(self.number).and_modify(|it| it.held = held.clone());
        self.envoys.changed.notify_one();
    }

    pub(crate) fn acked(&self, resources: &GatewayResources) {
        self.envoys.streams.lock().1.entry(self.number).and_modify(|it| it.acked = Some(resources.carried.clone()));
        self.envoys.changed.notify_one();
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.envoys.streams.lock().1.remove(&self.number);
        self.envoys.changed.notify_one();
    }
}
