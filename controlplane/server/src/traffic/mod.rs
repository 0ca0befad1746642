//! Measured traffic beyond one replica, for the dashboard. No plan depends on it.
//!
//! Replicas share their clients' calls by service, and each cluster gossips only its totals by destination cluster. Nothing is
//! sent while nothing is called.

pub(crate) mod flows;
pub(crate) mod history;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use portolan_federation::Federation;
use portolan_federation::exchange::{Entries, MAX_RECORD, TRAFFIC};
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_xds::lrs::store::LoadStore;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::flows::{Flow, Flows, Row};
use self::history::{History, Sample, keep_busiest};
use crate::reconnection::Clients;

/// The topic in which replicas share their calls by service.
const SERVICES: &str = "traffic-by-service";
/// The only key of each topic.
const KEY: &str = "all";

/// What a cluster gossips.
#[derive(Serialize, Deserialize)]
struct Totals {
    rows: Vec<Row>,
    /// Whether a replica, some clients or some small flows are missing.
    partial: bool,
}

fn entries(value: &impl Serialize) -> Entries {
    [(KEY.to_owned(), Bytes::from(serde_json::to_vec(value).unwrap_or_default()))].into()
}

fn parse<T: DeserializeOwned>(entries: &Entries) -> Option<T> {
    serde_json::from_slice(entries.get(KEY)?).ok()
}

pub(crate) struct Meter<'a> {
    pub(crate) cluster: &'a ClusterName,
    pub(crate) federation: &'a Federation,
    pub(crate) loads: &'a LoadStore,
    pub(crate) clients: Clients,
}

impl Meter<'_> {
    /// The calls of this replica's clients, by their locality.
    fn own_flows(&self) -> Flows {
        let mut flows = Flows::default();
        self.loads.visit(|key, _, load| {
            flows.add(key.source.to_string(), &key.upstream.cluster, Flow::measured(&key.source, &key.upstream, load));
        });
        flows
    }

    /// What each other replica shares in `topic`; `None` if it is unreachable or too old.
    fn others<T: DeserializeOwned>(&self, topic: &str) -> Vec<Option<T>> {
        let shared = self.federation.exchange().shared().borrow().clone();
        let replicas = self.federation.nodes().into_iter().filter(|replica| !replica.own);
        replicas.map(|replica| parse(shared.get(&replica.name, topic).filter(|_| replica.reachable)?)).collect()
    }

    /// Adds the other replicas' calls, and returns whether any calls are missing.
    fn add_replicas(&self, flows: &mut Flows) -> bool {
        let others = self.others(TRAFFIC);
        let partial = self.clients != Clients::Connected || others.iter().any(Option::is_none);
        others.into_iter().flatten().for_each(|rows| flows.add_rows(rows, None));
        partial
    }

    pub(crate) fn publish(&self) {
        let (mut flows, mut sums) = (self.own_flows(), Flows::default());
        self.federation.exchange().share(TRAFFIC, entries(&flows.rows()));
        let partial = self.add_replicas(&mut flows);
        sums.add_rows(flows.rows(), Some(self.cluster));
        let mut totals = Totals { rows: sums.rows(), partial };
        while entries(&totals)[KEY].len() > MAX_RECORD {
            totals.rows.truncate(totals.rows.len() * 3 / 4);
            totals.partial = true;
        }
        self.federation.exchange().gossip(TRAFFIC, entries(&totals));
    }

    /// The calls of this cluster's clients by locality, and those of the `fresh` clusters. Also returns the clusters whose
    /// calls are all there.
    pub(crate) fn federation(&self, fresh: &[ClusterName]) -> (Flows, BTreeSet<ClusterName>) {
        let (mut flows, records) = (self.own_flows(), self.federation.exchange().records().borrow().clone());
        let mut complete = BTreeSet::from_iter((!self.add_replicas(&mut flows)).then(|| self.cluster.clone()));
        for cluster in fresh {
            if let Some(Totals { rows, partial }) = records.get(cluster, TRAFFIC).and_then(|it| parse(it)) {
                flows.add_rows(rows, Some(cluster));
                complete.extend((!partial).then(|| cluster.clone()));
            }
        }
        (flows, complete)
    }

    /// Adds the calls of this cluster's clients to `history`. A routed call counts for its backend and for the dialed service.
    pub(crate) fn record(&self, history: &mut History) {
        let mut samples: BTreeMap<ServiceId, Sample> = BTreeMap::new();
        self.loads.visit(|key, dialed, load| {
            for service in dialed.filter(|it| **it != key.service).into_iter().chain([&key.service]) {
                let sum = samples.entry(service.clone()).or_default();
                *sum.rates.entry(key.upstream.to_string()).or_default() += load.issued_per_second as f32;
                sum.succeeded += load.succeeded as f32;
                sum.failed += load.failed as f32;
            }
        });
        keep_busiest(&mut samples, Sample::rate);
        let others = self.others::<BTreeMap<ServiceId, Sample>>(SERVICES);
        if !others.is_empty() {
            self.federation.exchange().share(SERVICES, entries(&samples));
        }
        for (service, Sample { rates, succeeded, failed }) in others.into_iter().flatten().flatten() {
            let sum = samples.entry(service).or_default();
            rates.into_iter().for_each(|(destination, rate)| *sum.rates.entry(destination).or_default() += rate);
            (sum.succeeded, sum.failed) = (sum.succeeded + succeeded, sum.failed + failed);
        }
        history.push(samples);
    }
}
