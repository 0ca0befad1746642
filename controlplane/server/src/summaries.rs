//! Sums load summaries over the replicas of a cluster, and exchanges the sums with other clusters, for drains and drills.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use portolan_core::measurement::MAX_AGE;
use portolan_federation::Federation;
use portolan_federation::exchange::{Entries, Snapshot};
use portolan_topology::names::{ClusterName, NodeName};
use tokio::time::Instant;

/// How often summaries are exchanged.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// Each summary must differ from the last, because its age is the time since it changed.
pub(crate) trait Summary: Sized {
    fn to_bytes(&self) -> Bytes;
    fn from_bytes(payload: &Bytes) -> Option<Self>;
    /// Adds another replica of `cluster`, which may have no recent summary.
    fn add_replica(&mut self, cluster: &ClusterName, replica: &NodeName, summary: Option<Self>);
}

/// The latest payloads, and when each arrived.
struct Arrivals<O> {
    seen: Arc<Snapshot<O>>,
    latest: BTreeMap<(String, O), (Instant, Bytes)>,
}

impl<O: Ord + Clone> Arrivals<O> {
    fn new() -> Self {
        Self { seen: Arc::default(), latest: BTreeMap::new() }
    }

    fn update(&mut self, snapshot: Arc<Snapshot<O>>, topic: &str) {
        for (owner, key, payload) in snapshot.changes(&self.seen, topic) {
            let key = (key.to_owned(), owner.clone());
            match payload {
                Some(payload) => self.latest.insert(key, (Instant::now(), payload.clone())),
                None => self.latest.remove(&key),
            };
        }
        self.seen = snapshot;
    }
}

pub(crate) struct Summaries {
    topic: &'static str,
    cluster: ClusterName,
    federation: Arc<Federation>,
    replicas: Arrivals<NodeName>,
    clusters: Arrivals<ClusterName>,
}

impl Summaries {
    pub(crate) fn new(topic: &'static str, cluster: ClusterName, federation: Arc<Federation>) -> Self {
        Self { topic, cluster, federation, replicas: Arrivals::new(), clusters: Arrivals::new() }
    }

    /// Replaces this replica's summaries. Returns those of all clusters by key, with their arrival times.
    pub(crate) fn exchange<S: Summary>(
        &mut self,
        mut own: BTreeMap<String, S>,
    ) -> BTreeMap<(String, ClusterName), (Instant, S)> {
        let entries = |all: &BTreeMap<String, S>| -> Entries {
            all.iter().map(|(key, summary)| (key.clone(), summary.to_bytes())).collect()
        };
        let exchange = self.federation.exchange();
        exchange.share(self.topic, entries(&own));
        let (shared, records) = (exchange.shared().borrow().clone(), exchange.records().borrow().clone());
        self.replicas.update(shared, self.topic);
        self.clusters.update(records, self.topic);
        for replica in self.federation.nodes().into_iter().filter(|replica| !replica.own) {
            for (key, sum) in &mut own {
                let latest = self.replicas.latest.get(&(key.clone(), replica.name.clone()));
                let recent = latest.filter(|(at, _)| at.elapsed() < MAX_AGE);
                sum.add_replica(&self.cluster, &replica.name, recent.and_then(|(_, payload)| S::from_bytes(payload)));
            }
        }
        exchange.gossip(self.topic, entries(&own));
        let others = self.clusters.latest.iter().filter(|((key, _), _)| own.contains_key(key));
        let others = others.filter_map(|(key, (at, payload))| Some((key.clone(), (*at, S::from_bytes(payload)?))));
        let mut all: BTreeMap<_, _> = others.collect();
        all.extend(own.into_iter().map(|(key, sum)| ((key, self.cluster.clone()), (Instant::now(), sum))));
        all
    }
}
