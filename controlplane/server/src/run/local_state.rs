//! The state that this cluster gossips to the others, assembled from the pipeline stages.

use std::sync::Arc;
use std::time::Duration;

use portolan_core::catalog::Demand;
use portolan_core::catalog::exports::Exports;
use portolan_core::tasks;
use portolan_core::tasks::changed;
use portolan_federation::addressing::with_dns_label_zones;
use portolan_federation::exchange::Exchange;
use portolan_federation::model::{Local, PolicyStanding};
use portolan_federation::{policy, tracked};
use portolan_kube::source::Changes;
use portolan_topology::changes::Selection;
use portolan_topology::names::{ServiceId, ZoneName};
use portolan_topology::service::LocalServices;
use portolan_topology::topology::Topology;
use portolan_xds::xds::clients::ClientsRegistry;
use tokio::sync::watch;

/// The interval for counting clients that NACK, so that one that alternates ACK and NACK does not flood gossip.
const COUNT_EVERY: Duration = Duration::from_secs(2);

/// The inputs of the gossiped state.
pub(crate) struct Inputs {
    /// The exported services and their properties.
    pub(crate) exports: watch::Receiver<Arc<Exports>>,
    /// The request rates of this cluster's clients.
    pub(crate) demand: watch::Receiver<Arc<Demand>>,
    /// The number of this cluster's clients that NACK their configuration.
    pub(crate) nacked: watch::Receiver<u32>,
    /// The topology in effect.
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    /// The cluster's status in the Raft group.
    pub(crate) policy: watch::Receiver<policy::Standing>,
}

/// Publishes the latest state to gossip, except for the services, until all receivers are dropped.
pub(crate) fn start(of: Inputs) -> watch::Receiver<Arc<Local>> {
    let Inputs { mut exports, mut demand, mut nacked, mut topology, mut policy } = of;
    let (slot, receiver) = watch::channel(Arc::default());
    tasks::spawn("local state", async move {
        loop {
            let local = Local {
                services: Arc::default(),
                exports: exports.borrow_and_update().services.clone(),
                demand: demand
                    .borrow_and_update()
                    .iter()
                    .map(|((service, zone), rate)| ((service.clone(), dns_label(zone.as_ref())), *rate))
                    .collect(),
                nacked: *nacked.borrow_and_update(),
                topology_hash: topology.borrow_and_update().hash,
                policy: policy_status(&policy.borrow_and_update()),
                // A control plane that shuts down does not imply that its cluster's endpoints have failed.
                failed: false,
            };
            slot.send_replace(Arc::new(local));
            tokio::select! {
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

/// Publishes the exported subset of `services` in the form sent to other clusters, until all receivers are dropped.
pub(crate) fn exported(
    mut services: Changes,
    mut exports: watch::Receiver<Arc<Exports>>,
    exchange: Exchange,
) -> Changes {
    let slot = tracked::Sender::<LocalServices, ServiceId>::default();
    let receiver = slot.subscribe();
    tasks::spawn("exported services", async move {
        let mut applied: Option<Arc<Exports>> = None;
        loop {
            let (part, changed, is_empty) = services.read(|local, changed| {
                // Read after the services, so that a namespace's opt-out is never older than its Services.
                let current = exports.borrow_and_update().clone();
                let same_exports =
                    applied.replace(current.clone()).is_some_and(|before| Arc::ptr_eq(&before, &current));
                let changed = if same_exports { changed } else { Selection::all() };
                let selected: Vec<_> = match changed.keys() {
                    Some(ids) => ids.iter().filter_map(|id| local.services.get_key_value(id)).collect(),
                    None => local.services.iter().collect(),
                };
                let exported = selected.into_iter().filter(|(id, _)| current.contains(id));
                let services = exported.map(|(id, service)| (id.clone(), with_dns_label_zones(service))).collect();
                let mut lists = local.services.values().flat_map(|it| it.endpoints.values()).flat_map(|it| it.values());
                let is_empty = local.synced && lists.all(|it| it.is_empty());
                (LocalServices { synced: local.synced && current.synced, services }, changed, is_empty)
            });
            exchange.set_source_empty(is_empty);
            slot.edit(|published| published.catch_up(&part, &changed));
            drop(part);
            tokio::select! {
                () = services.next() => {}
                () = portolan_core::tasks::changed(&mut exports) => {}
                () = slot.closed() => return,
            }
        }
    })
    .detach();
    receiver
}

fn dns_label(zone: Option<&ZoneName>) -> Option<ZoneName> {
    zone.map(ZoneName::to_dns_label)
}

fn policy_status(status: &policy::Standing) -> Option<PolicyStanding> {
    status.role.map(|role| PolicyStanding { revision: status.revision, role })
}

/// Keeps `slot` updated with the number of `clients` that NACK their configuration, until its receivers are dropped.
pub(crate) async fn count_nacked(clients: Arc<ClientsRegistry>, slot: watch::Sender<u32>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(COUNT_EVERY) => {}
            () = slot.closed() => return,
        }
        let nacked = clients.nacked();
        slot.send_if_modified(|current| std::mem::replace(current, nacked) != nacked);
    }
}

#[cfg(test)]
mod tests {
    use portolan_core::fixtures::ready;
    use portolan_topology::service::LocalService;

    use super::*;

    #[test]
    fn zones_are_published_in_a_form_that_the_first_release_accepts() {
        let zones = ["AD_1", "b"].map(|zone| (zone.parse().ok(), vec![ready("10.0.0.1:80")])).into();
        let (id, endpoints) = ("a.shop".parse().unwrap(), [(80, zones)].into());
        let service = LocalService { id, ports: Vec::new(), endpoints, capacity: None, warmup: None };
        let published = with_dns_label_zones(&Arc::new(service));
        let zones = published.endpoints[&80].iter().filter_map(|(zone, _)| zone.as_ref());
        let zones: Vec<_> = zones.map(ZoneName::as_str).collect();
        assert!(matches!(zones[..], [first, "b"] if first.starts_with("ad-1-")), "{zones:?}");
        assert!(Arc::ptr_eq(&with_dns_label_zones(&published), &published));
    }
}
