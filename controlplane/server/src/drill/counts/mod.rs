//! Counts every replica's calls while a fault drill asks for that, and gossips the totals each second.
//!
//! The request is gossiped too, and expires by itself. So counting needs no quorum, and outlives the control plane that was asked.

mod ledger;
pub mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_core::policy::Refusal;
use portolan_federation::Federation;
use portolan_federation::exchange::{Entries, MAX_RECORD};
use portolan_topology::names::{ClusterName, NodeName, ServiceId};
use portolan_topology::topology::Topology;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use self::ledger::Ledger;
use self::model::{Counts, Record, ReplicaCounts, Request};
use super::watch::Watch;
use crate::feedback::Feedback;
use crate::reconnection::{Clients, Reconnection};

/// The topics. Each key is the name of a replica.
const REQUESTS: &str = "drill-requests";
const COUNTS: &str = "drill-counts";
/// How long a request holds.
pub const LEASE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Lease {
    /// In seconds since 1970.
    until: i64,
    services: Vec<ServiceId>,
}

pub(crate) struct Counter {
    cluster: ClusterName,
    node: NodeName,
    federation: Arc<Federation>,
    /// This replica's entry in each topic.
    own: Mutex<BTreeMap<&'static str, Bytes>>,
}

impl Counter {
    pub(crate) fn new(cluster: ClusterName, node: NodeName, federation: Arc<Federation>) -> Arc<Self> {
        Arc::new(Self { cluster, node, federation, own: Mutex::default() })
    }

    pub(crate) fn request(&self, Request { services }: Request) -> Result<(), Refusal> {
        let until = (self.federation.clock().now() + LEASE).as_second();
        let payload = serde_json::to_vec(&Lease { until, services }).map_err(Refusal::invalid)?;
        if payload.len() > MAX_RECORD {
            return Err(Refusal::invalid("too many services are named; name fewer, or none"));
        }
        self.own.lock().insert(REQUESTS, payload.into());
        Ok(())
    }

    pub(crate) fn counts(&self, topology: &Topology) -> Counts {
        let replicas = self.all(COUNTS).into_iter().filter_map(|(cluster, replica, payload)| {
            Some(ReplicaCounts { cluster, replica: replica.parse().ok()?, record: Record::decode(&payload)? })
        });
        let localities = topology
            .clusters()
            .flat_map(|cluster| cluster.zones.iter().filter_map(|zone| topology.locality(&cluster.name, Some(zone))));
        let now = self.federation.clock().now().as_duration().as_secs_f64();
        Counts { now, localities: localities.collect(), replicas: replicas.collect() }
    }

    fn own(&self, topic: &str) -> Entries {
        self.own.lock().get(topic).map(|payload| (self.node.to_string(), payload.clone())).into_iter().collect()
    }

    /// The entries of this cluster's replicas.
    fn local(&self, topic: &'static str) -> Entries {
        let shared = self.federation.exchange().shared().borrow().clone();
        let mut entries = self.own(topic);
        entries.extend(shared.topic(topic).flat_map(|(_, it)| it.iter()).map(|(key, it)| (key.clone(), it.clone())));
        entries
    }

    fn all(&self, topic: &'static str) -> Vec<(ClusterName, String, Bytes)> {
        let (records, local) = (self.federation.exchange().records().borrow().clone(), self.local(topic));
        let clusters = records.topic(topic).map(|(cluster, it)| (cluster, &**it)).chain([(&self.cluster, &local)]);
        let entries = clusters.flat_map(|(cluster, entries)| entries.iter().map(move |entry| (cluster, entry)));
        entries.map(|(cluster, (key, payload))| (cluster.clone(), key.clone(), payload.clone())).collect()
    }

    /// The services that the requests of all replicas name. `None` without a request that holds in `second`.
    fn wanted(&self, second: i64) -> Option<BTreeSet<ServiceId>> {
        // A request from a clock that is far ahead would never expire.
        let holds = |lease: &Lease| (second..second + 2 * LEASE.as_secs().cast_signed()).contains(&lease.until);
        let read = |payload: &Bytes| serde_json::from_slice(payload).ok().filter(holds);
        self.own.lock().retain(|topic, payload| *topic != REQUESTS || read(payload).is_some());
        let leases = Vec::from_iter(self.all(REQUESTS).iter().filter_map(|(_, _, payload)| read(payload)));
        (!leases.is_empty()).then(|| leases.into_iter().flat_map(|lease| lease.services).collect())
    }

    pub(crate) async fn run(self: Arc<Self>, feedback: Feedback, reconnection: Reconnection) {
        let mut counting: Option<(i64, Ledger, Watch)> = None;
        loop {
            // All replicas end their seconds together.
            let past = self.federation.clock().now().subsec_millisecond().clamp(0, 999).unsigned_abs();
            sleep(Duration::from_millis((1001 - past).into())).await;
            let second = self.federation.clock().now().as_second();
            let wanted = self.wanted(second);
            let mut tallies = feedback.feed.take_tallies(wanted.is_some());
            let record = if let Some(wanted) = wanted {
                let nacked = self.federation.nacked();
                let (since, ledger, watch) =
                    counting.get_or_insert_with(|| (second, Ledger::default(), Watch::new(&feedback, nacked)));
                let replicas = self.federation.nodes().iter().filter(|it| it.own || it.reachable).count();
                // The estimate is for the whole cluster.
                for ((service, _), rate) in feedback.failing.borrow().iter() {
                    tallies.entry(service.clone()).or_default().dropped += rate / replicas as f64;
                }
                ledger.add(tallies, &wanted);
                watch.second(&feedback, nacked);
                let harm = watch.harm(&self.cluster);
                ledger.encode(Record { since: *since, second, replicas, harm, ..Record::default() }, &wanted)
            } else if counting.take().is_none() {
                continue;
            } else {
                None
            };
            // A record without calls would show that none has failed.
            self.publish(record.filter(|_| reconnection.clients() != Clients::Unserved), counting.is_some());
        }
    }

    fn publish(&self, record: Option<Vec<u8>>, is_counting: bool) {
        match record {
            Some(record) => self.own.lock().insert(COUNTS, record.into()),
            None => self.own.lock().remove(COUNTS),
        };
        for topic in [REQUESTS, COUNTS] {
            self.federation.exchange().share(topic, self.own(topic));
            // When counting ends, the last entries of the other replicas must not stay in gossip.
            self.federation.exchange().gossip(topic, if is_counting { self.local(topic) } else { Entries::new() });
        }
    }
}
