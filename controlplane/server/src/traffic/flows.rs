//! Calls by source and destination cluster. Pure.

use std::collections::BTreeMap;

use portolan_topology::names::{ClusterName, Locality};
use portolan_xds::lrs::store::Load;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Flow {
    rate: f64,
    /// The part of `rate` for which it is known whether it leaves its zone.
    zoned: f64,
    cross_zone: f64,
    succeeded: u64,
    failed: u64,
}

impl Flow {
    pub(crate) fn planned(source: &Locality, destination: &Locality, rate: f64) -> Self {
        let other_region = source.region != destination.region;
        let zoned = if other_region || (source.zone.is_some() && destination.zone.is_some()) { rate } else { 0.0 };
        let cross_zone = if other_region || source.zone != destination.zone { zoned } else { 0.0 };
        Self { rate, zoned, cross_zone, succeeded: 0, failed: 0 }
    }

    pub(crate) fn measured(source: &Locality, destination: &Locality, load: &Load) -> Self {
        Self {
            succeeded: load.succeeded,
            failed: load.failed,
            ..Self::planned(source, destination, load.issued_per_second)
        }
    }
}

/// A flow as control planes exchange it: source, destination, the three rates and the two counts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Row(String, ClusterName, [f32; 3], [u64; 2]);

#[derive(Debug, Default)]
pub(crate) struct Flows(BTreeMap<(String, ClusterName), Flow>);

impl Flows {
    pub(crate) fn add(&mut self, source: String, destination: &ClusterName, flow: Flow) {
        let sum = self.0.entry((source, destination.clone())).or_default();
        sum.rate += flow.rate;
        sum.zoned += flow.zoned;
        sum.cross_zone += flow.cross_zone;
        sum.succeeded = sum.succeeded.saturating_add(flow.succeeded);
        sum.failed = sum.failed.saturating_add(flow.failed);
    }

    /// Adds `rows`, under the name `source` if there is one.
    pub(super) fn add_rows(&mut self, rows: Vec<Row>, source: Option<&ClusterName>) {
        for Row(own, destination, rates, [succeeded, failed]) in rows {
            let [rate, zoned, cross_zone] = rates.map(f64::from);
            self.add(
                source.map_or(own, ToString::to_string),
                &destination,
                Flow { rate, zoned, cross_zone, succeeded, failed },
            );
        }
    }

    /// The largest first.
    pub(super) fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::from_iter(self.0.iter().map(|((source, destination), it)| {
            let rates = [it.rate, it.zoned, it.cross_zone].map(|rate| rate as f32);
            Row(source.clone(), destination.clone(), rates, [it.succeeded, it.failed])
        }));
        rows.sort_by(|a, b| b.2[0].total_cmp(&a.2[0]));
        rows
    }

    pub(crate) fn json(self) -> Value {
        let flows = self.0.into_iter().map(|((source, destination), flow)| {
            let Flow { rate, zoned, cross_zone, succeeded, failed } = flow;
            json!({
                "source": source, "destination": destination, "rate": rate, "zoned": zoned, "crossZone": cross_zone,
                "succeeded": succeeded, "failed": failed,
            })
        });
        flows.collect()
    }
}
