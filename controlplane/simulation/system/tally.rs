//! Draws the destination and outcome of calls, and counts them for load reports. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, UpstreamLocalityStats};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::balancer::Flow;

/// The calls of one client or Envoy since its last report.
#[derive(Default)]
pub struct Tally(BTreeMap<String, ClusterStats>);

/// The calls that each Envoy has forwarded to pods.
pub type Forwarded = BTreeMap<IpAddr, Tally>;

impl Tally {
    /// Makes `calls` calls. Those that find no endpoint are not reported, as in gRPC.
    pub fn call(&mut self, flows: &[Flow<'_>], calls: u64, forwarded: &mut Forwarded, rng: &mut StdRng) {
        for (flow, issued) in flows.iter().zip(split(calls, flows.iter().map(|flow| flow.share), rng)) {
            let onward = flow.onward.iter().zip(split(issued, flow.onward.iter().map(|(_, it)| it.share), rng));
            let mut succeeded = if flow.onward.is_empty() { binomial(issued, flow.success, rng) } else { 0 };
            for ((envoy, hop), issued) in onward {
                let answered = binomial(issued, hop.success, rng);
                forwarded.entry(*envoy).or_default().add(hop, issued, answered);
                succeeded += answered;
            }
            self.add(flow, issued, succeeded);
        }
    }

    fn add(&mut self, flow: &Flow<'_>, issued: u64, succeeded: u64) {
        let cluster = self.0.entry(flow.backend.cluster.clone()).or_insert_with(|| ClusterStats {
            cluster_name: flow.backend.cluster.clone(),
            cluster_service_name: flow.backend.eds_name.clone(),
            ..ClusterStats::default()
        });
        if issued == 0 {
            return;
        }
        let (all, locality) = (&mut cluster.upstream_locality_stats, Some(flow.group.name.clone()));
        let index = all.iter().position(|it| it.locality == locality).unwrap_or_else(|| {
            all.push(UpstreamLocalityStats { locality, ..UpstreamLocalityStats::default() });
            all.len() - 1
        });
        all[index].total_issued_requests += issued;
        all[index].total_successful_requests += succeeded;
        all[index].total_error_requests += issued - succeeded;
        // A call whose packets vanish is in progress until its deadline of about one report.
        all[index].total_requests_in_progress += (issued as f64 * flow.lost) as u64;
    }

    pub fn into_report(self) -> Vec<ClusterStats> {
        self.0.into_values().collect()
    }
}

/// How many of `calls` each of `shares` gets. They may add up to less than 1.
fn split(mut calls: u64, shares: impl Iterator<Item = f64>, rng: &mut StdRng) -> Vec<u64> {
    let mut left = 1.0;
    let part = |share: f64| {
        let part = binomial(calls, share / f64::max(left, share), rng);
        (calls, left) = (calls - part, left - share);
        part
    };
    shares.map(part).collect()
}

fn binomial(trials: u64, chance: f64, rng: &mut StdRng) -> u64 {
    match chance {
        ..1e-9 => 0,
        0.999_999.. => trials,
        _ => (0..trials).filter(|_| rng.random_bool(chance)).count() as u64,
    }
}
