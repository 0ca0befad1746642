//! Resolves the names and hash keys of Pods, with the hostnames of the local source or of another cluster's endpoint lists.

use std::sync::Arc;
use std::task::Waker;

use portolan_core::catalog::details::{Details, ServiceDetails};
use portolan_core::catalog::model::{Served, ServedService};
use portolan_federation::addressing::RemoteHosts;
use portolan_federation::tracked;
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use tokio_util::task::AbortOnDropHandle;

use super::{ResourceCache, Shared};
use crate::resources::hash_keys::{self, HashKeys};
use crate::resources::target::{Target, only_host};

/// The local cluster, and the hostnames of the others.
pub(super) struct Peers {
    own: ClusterName,
    hosts: tracked::Receiver<RemoteHosts, ServiceId>,
}

impl ResourceCache {
    /// Resolves the hostnames of endpoints outside the cluster `own` by `hosts`.
    #[doc(hidden)]
    pub fn follow_peers(&self, own: ClusterName, hosts: tracked::Receiver<RemoteHosts, ServiceId>) {
        *self.shared.peers.lock() = Some(Peers { own, hosts });
    }
}

impl Shared {
    /// Narrows `served` to the Pod that `target` names, if it names one.
    pub(super) fn only_pod(&self, target: &Target, served: &Served) -> Option<Served> {
        let host = target.host.as_ref()?;
        let remote = target.cluster.as_ref().and_then(|cluster| self.remote_details(cluster, &target.name.service));
        Some(only_host(served, host, &remote.unwrap_or_else(|| self.details.lock().clone())))
    }

    pub(super) fn hash_keys(&self, service: &ServedService) -> HashKeys {
        hash_keys::of(service, |cluster| {
            self.remote_details(cluster, &service.plan.service).unwrap_or_else(|| self.details.lock().clone())
        })
    }

    /// The hostnames of `service` in `cluster`, unless that is the local one.
    fn remote_details(&self, cluster: &ClusterName, service: &ServiceId) -> Option<Arc<Details>> {
        let all = self.peers.lock().as_ref().filter(|peers| peers.own != *cluster)?.hosts.snapshots();
        let [first, last] =
            [u16::MIN, u16::MAX].map(|port| (cluster.clone(), ServicePort { service: service.clone(), port }));
        let hosts = all.borrow().range(first..=last).flat_map(|(_, hosts)| hosts.iter().cloned()).collect();
        let details = Arc::new(ServiceDetails { hosts, ..ServiceDetails::default() });
        Some(Arc::new(Details { synced: true, services: [(service.clone(), details)].into() }))
    }

    /// Wakes `changed` when the hostnames of `service` in another cluster may have changed.
    pub(super) fn follow_hosts(&self, service: &ServiceId, changed: Waker) -> Option<AbortOnDropHandle<()>> {
        let mut hosts = self.peers.lock().as_ref()?.hosts.clone();
        let service = service.clone();
        let follow = async move {
            while hosts.changed().await {
                if hosts.read(|_, services| services.contains(&service)) {
                    changed.wake_by_ref();
                }
            }
        };
        Some(self.tasks.spawn_finite("remote hostnames", follow))
    }
}
