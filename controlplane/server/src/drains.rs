//! While a Drain is in effect, every cluster gossips what its clients still send to the scope.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use portolan_core::catalog::LiveCatalog;
use portolan_core::measurement::{Measurement, Measurements, Subject};
use portolan_federation::Federation;
use portolan_topology::names::{ClusterName, NodeName};
use portolan_topology::policy::Scope;
use portolan_topology::topology::Topology;
use portolan_xds::lrs::drains::DrainMeter;
use portolan_xds::resources::target::Target;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::reconnection::{Clients, Reconnection};
use crate::summaries::{INTERVAL, Summaries, Summary};

const TOPIC: &str = "drains";
/// The topic, and its only key, in which replicas share the clients that report to them.
const REPORTERS: &str = "reporters";

impl Summary for Measurement {
    fn to_bytes(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    fn from_bytes(payload: &Bytes) -> Option<Self> {
        serde_json::from_slice(payload).ok().filter(|it: &Self| (0.0..=it.total).contains(&it.inside))
    }

    fn add_replica(&mut self, cluster: &ClusterName, replica: &NodeName, summary: Option<Self>) {
        match summary {
            Some(other) => self.merge(other),
            None => self.unmeasured.add(format!("replica {replica} of {cluster} sends no measurement")),
        }
    }
}

/// Whether calls to `scope` can be told from others. Endpoints in a zone that the topology lacks are called without one.
fn is_placed(scope: &Scope, topology: &Topology) -> bool {
    let localities =
        topology.clusters().flat_map(|it| it.zones.iter().map(|zone| topology.locality(&it.name, Some(zone))));
    !matches!(scope, Scope::Zone(_)) || localities.flatten().any(|locality| scope.contains(&locality))
}

/// Whether some client of `cluster` is sent to `scope` by that name. A Pod's name may mean any Pod of its service.
fn leads_to(catalog: &LiveCatalog, topology: &Topology, cluster: &ClusterName, target: &Target, scope: &Scope) -> bool {
    let zones = topology.cluster(cluster).into_iter().flat_map(|it| &it.zones);
    let plans = zones.filter_map(|zone| catalog.explain(&target.name.query(topology.locality(cluster, Some(zone))?)));
    let mut planned = plans.flat_map(|it| it.plan.priorities).flatten().filter(|it| scope.contains(&it.locality));
    planned.any(|it| it.share > 0.0 || target.host.is_some())
}

/// After a restart, measurements are provisional until this replica's own clients have `reconnected`, to it or another.
pub(crate) async fn run(
    cluster: ClusterName,
    federation: Arc<Federation>,
    catalog: Arc<LiveCatalog>,
    meter: Arc<DrainMeter>,
    reconnected: Option<Instant>,
    reconnection: Reconnection,
    slot: watch::Sender<Arc<Measurements>>,
) {
    let (exchange, policy) = (federation.exchange(), federation.policy().applied());
    let mut summaries = Summaries::new(TOPIC, cluster.clone(), federation.clone());
    loop {
        let set = policy.borrow().clone();
        let subjects = Subject::all(&set, federation.clock().now());
        let own = if subjects.is_empty() { Vec::new() } else { meter.reporters() };
        let payload: Bytes = own.iter().flat_map(|client| client.to_be_bytes()).collect();
        exchange.share(REPORTERS, (!own.is_empty()).then(|| (REPORTERS.to_owned(), payload)).into_iter().collect());
        let shared = exchange.shared().borrow().clone();
        let mut reporters = BTreeSet::from_iter(own);
        for payload in shared.topic(REPORTERS).filter_map(|(_, entries)| entries.get(REPORTERS)) {
            reporters.extend(payload.as_chunks::<8>().0.iter().copied().map(u64::from_be_bytes));
        }
        let topology = federation.full_topology();
        let unknown = subjects.iter().filter(|(_, it)| !is_placed(&it.scope, &topology));
        let unknown: BTreeMap<_, _> = unknown.map(|(key, it)| (key.clone(), it.scope.clone())).collect();
        let leads_to = |target: &Target, scope: &Scope| leads_to(&catalog, &topology, &cluster, target, scope);
        let mut measured = meter.measure(&topology, &cluster, &catalog.networks(), subjects, &reporters, leads_to);
        let clients = reconnection.clients();
        for (key, measurement) in &mut measured {
            if clients == Clients::Unserved {
                measurement.unmeasured.add(format!("no replica of {cluster} is ready, so its clients cannot report"));
            } else {
                measurement.provisional |=
                    clients == Clients::Reconnecting || reconnected.is_some_and(|at| Instant::now() < at);
            }
            if let Some(scope) = unknown.get(key) {
                measurement.unmeasured.add(format!("the topology of {cluster} lacks {scope}, so it cannot avoid it"));
            }
        }
        slot.send_replace(Arc::new(summaries.exchange(measured)));
        sleep(INTERVAL).await;
    }
}
