//! Draws the destination and outcome of calls, and counts them for load reports. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, UpstreamLocalityStats};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::balancer::Flow;
use super::resources::{Backend, Group};

/// The calls of one client or Envoy since its last report.
#[derive(Default)]
pub struct Tally(BTreeMap<String, ClusterStats>);

/// The calls that each Envoy has forwarded to pods.
pub type Forwarded = BTreeMap<IpAddr, Tally>;

/// The chances of one client's calls.
pub struct Chance {
    pub rng: StdRng,
    /// Whether each count is within one of its mean.
    pub is_steady: bool,
    /// By region, the fraction that fails for this client alone.
    pub errors: BTreeMap<usize, f64>,
}

impl Tally {
    /// Makes `calls` calls in so many `seconds`. Those that find no endpoint are not reported, as in gRPC.
    pub fn call(
        &mut self,
        flows: &[Flow<'_>],
        (calls, seconds): (u64, u64),
        forwarded: &mut Forwarded,
        chance: &mut Chance,
    ) {
        for (flow, issued) in flows.iter().zip(chance.split(calls, flows.iter().map(|flow| flow.share))) {
            let onward = flow.onward.iter().zip(chance.split(issued, flow.onward.iter().map(|(_, it)| it.share)));
            let mut succeeded = if flow.onward.is_empty() { chance.draw(issued, flow.response.success) } else { 0 };
            for ((envoy, hop), issued) in onward {
                let counts = [issued, chance.draw(issued, hop.response.success), chance.open(issued, hop, seconds)];
                forwarded.entry(*envoy).or_default().add(hop, counts);
                succeeded += counts[1];
            }
            succeeded -= chance.draw(succeeded, chance.errors.get(&flow.group.locality.region).copied().unwrap_or(0.0));
            self.add(flow, [issued, succeeded, chance.open(issued, flow, seconds)]);
            let dropped = (issued as f64 * (1.0 / flow.group.kept - 1.0)).round() as u64;
            self.cluster(flow.backend).total_dropped_requests += dropped;
        }
    }

    pub fn add_stream(&mut self, backend: &Backend, group: &Group) {
        self.locality(backend, group).total_requests_in_progress += 1;
    }

    fn add(&mut self, flow: &Flow<'_>, [issued, succeeded, open]: [u64; 3]) {
        if issued == 0 {
            self.cluster(flow.backend);
            return;
        }
        let stats = self.locality(flow.backend, flow.group);
        stats.total_issued_requests += issued;
        stats.total_successful_requests += succeeded;
        stats.total_error_requests += issued - succeeded;
        stats.total_requests_in_progress += open;
        if let Some(utilization) = flow.response.utilization {
            let metric = stats.cpu_utilization.get_or_insert_default();
            metric.num_requests_finished_with_metric += issued;
            metric.total_metric_value += issued as f64 * utilization;
        }
    }

    fn cluster(&mut self, backend: &Backend) -> &mut ClusterStats {
        self.0.entry(backend.cluster.clone()).or_insert_with(|| ClusterStats {
            cluster_name: backend.cluster.clone(),
            cluster_service_name: backend.eds_name.clone(),
            ..ClusterStats::default()
        })
    }

    fn locality(&mut self, backend: &Backend, group: &Group) -> &mut UpstreamLocalityStats {
        let (all, locality) = (&mut self.cluster(backend).upstream_locality_stats, Some(group.name.clone()));
        let index = all.iter().position(|it| it.locality == locality).unwrap_or_else(|| {
            all.push(UpstreamLocalityStats { locality, ..UpstreamLocalityStats::default() });
            all.len() - 1
        });
        &mut all[index]
    }

    pub fn into_report(self) -> Vec<ClusterStats> {
        self.0.into_values().collect()
    }
}

impl Chance {
    /// How many of `calls` each of `shares` gets. They may add up to less than 1.
    pub fn split(&mut self, mut calls: u64, shares: impl Iterator<Item = f64>) -> Vec<u64> {
        let mut left = 1.0;
        let part = |share: f64| {
            let part = self.draw(calls, share / f64::max(left, share));
            (calls, left) = (calls - part, left - share);
            part
        };
        shares.map(part).collect()
    }

    /// How many of the calls that were `issued` in so many `seconds` are in progress.
    fn open(&mut self, issued: u64, flow: &Flow<'_>, seconds: u64) -> u64 {
        self.draw(issued, flow.response.latency / seconds as f64)
    }

    fn draw(&mut self, trials: u64, chance: f64) -> u64 {
        match chance {
            1e-9..0.999_999 if self.is_steady => (trials as f64 * chance + self.rng.random::<f64>()) as u64,
            1e-9..0.999_999 => (0..trials).filter(|_| self.rng.random_bool(chance)).count() as u64,
            0.999_999.. => trials,
            _ => 0,
        }
    }
}
