//! The state that this cluster gossips to the others, assembled from the pipeline stages.

use std::sync::Arc;
use std::time::Duration;

use portolan_federation::model::{Local, PolicyStanding};
use portolan_federation::policy;
use portolan_topology::names::ZoneName;
use portolan_topology::service::{EndpointsByZone, LocalService, LocalServices};
use portolan_topology::topology::Topology;
use tokio::sync::watch;

use crate::catalog::Demand;
use crate::exports::Exports;
use crate::slots::changed;
use crate::tasks;
use crate::xds::clients::ClientsRegistry;

/// How often refusing clients are counted: one that refuses and accepts by turns must not gossip each time.
const COUNT_EVERY: Duration = Duration::from_secs(2);

/// Where it comes from.
pub(crate) struct Inputs {
    /// The cluster's services.
    pub(crate) services: watch::Receiver<Arc<LocalServices>>,
    /// Which of them are for others, and what is said of those.
    pub(crate) exports: watch::Receiver<Arc<Exports>>,
    /// What its clients ask for.
    pub(crate) demand: watch::Receiver<Arc<Demand>>,
    /// How many of its clients refuse what they were sent.
    pub(crate) nacked: watch::Receiver<u32>,
    /// The topology in force.
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    /// Where the cluster stands in the policy group.
    pub(crate) policy: watch::Receiver<policy::Standing>,
}

/// What is told, always the newest, until nobody listens.
pub(crate) fn start(of: Inputs) -> watch::Receiver<Arc<Local>> {
    let Inputs { mut services, mut exports, mut demand, mut nacked, mut topology, mut policy } = of;
    let (slot, receiver) = watch::channel(Arc::default());
    tasks::spawn("local state", async move {
        loop {
            let exported = exports.borrow_and_update().clone();
            let local = Local {
                services: with_dns_label_zones(exported.of(&services.borrow_and_update())),
                exports: exported.services.clone(),
                demand: demand
                    .borrow_and_update()
                    .iter()
                    .map(|((service, zone), rate)| ((service.clone(), dns_label(zone.as_ref())), *rate))
                    .collect(),
                nacked: *nacked.borrow_and_update(),
                topology_hash: topology.borrow_and_update().hash,
                policy: standing(&policy.borrow_and_update()),
                // A control plane that ends says nothing of its cluster's endpoints.
                failed: false,
            };
            slot.send_replace(Arc::new(local));
            tokio::select! {
                () = changed(&mut services) => {}
                () = changed(&mut exports) => {}
                () = changed(&mut demand) => {}
                () = changed(&mut nacked) => {}
                () = changed(&mut topology) => {}
                () = changed(&mut policy) => {}
                () = slot.closed() => return,
            }
        }
    })
    .detach();
    receiver
}

/// Release 0.1.0 rejects a whole endpoint list if one of its zones is not a DNS label, so zones are sent as DNS labels.
fn with_dns_label_zones(mut local: Arc<LocalServices>) -> Arc<LocalServices> {
    let is_plain = |service: &Arc<LocalService>| {
        service
            .endpoints
            .values()
            .all(|zones| zones.iter().filter_map(|(zone, _)| zone.as_ref()).all(ZoneName::is_dns_label))
    };
    if !local.services.values().all(is_plain) {
        let renamed = |zones: &EndpointsByZone| -> EndpointsByZone {
            zones.iter().map(|(zone, endpoints)| (dns_label(zone.as_ref()), endpoints.clone())).collect()
        };
        for service in Arc::make_mut(&mut local).services.values_mut().filter(|service| !is_plain(service)) {
            let endpoints = service.endpoints.iter().map(|(port, zones)| (*port, renamed(zones))).collect();
            Arc::make_mut(service).endpoints = endpoints;
        }
    }
    local
}

fn dns_label(zone: Option<&ZoneName>) -> Option<ZoneName> {
    zone.map(ZoneName::to_dns_label)
}

fn standing(standing: &policy::Standing) -> Option<PolicyStanding> {
    standing.role.map(|role| PolicyStanding { revision: standing.revision, role })
}

/// Keeps in `slot` how many of `clients` refuse what they were sent, until nobody listens.
pub(crate) async fn count_nacked(clients: Arc<ClientsRegistry>, slot: watch::Sender<u32>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(COUNT_EVERY) => {}
            () = slot.closed() => return,
        }
        let nacked = clients.nacked();
        slot.send_if_modified(|told| std::mem::replace(told, nacked) != nacked);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::fixtures::ready;

    #[test]
    fn zones_are_published_in_a_form_that_the_first_release_accepts() {
        let zones = ["AD_1", "b"].map(|zone| (zone.parse().ok(), vec![ready("10.0.0.1:80")])).into();
        let (id, endpoints) = ("a.shop".parse().unwrap(), [(80, zones)].into());
        let service = LocalService { id, ports: Vec::new(), endpoints, capacity: None, warmup: None };
        let local = LocalServices { synced: true, services: [(service.id.clone(), Arc::new(service))].into() };
        let published = with_dns_label_zones(Arc::new(local));
        let zones = published
            .services
            .values()
            .flat_map(|service| service.endpoints[&80].iter().filter_map(|(zone, _)| zone.as_ref()));
        let zones: Vec<_> = zones.map(ZoneName::as_str).collect();
        assert!(matches!(zones[..], [first, "b"] if first.starts_with("ad-1-")), "{zones:?}");
        assert!(Arc::ptr_eq(&with_dns_label_zones(published.clone()), &published));
    }
}
