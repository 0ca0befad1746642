//! A client that follows its assignment and reports the calls that it would have made. It reconnects when its streams break.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Locality;
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterStats, UnnamedEndpointLoadMetricStats, UpstreamLocalityStats,
};
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;

use super::client::{Assignment, Client, Received};
use super::world::CLUSTERS;

/// The rate and outcomes of a caller's calls.
#[derive(Debug, Clone, Default)]
pub struct Calls {
    pub per_second: f64,
    /// Streams that stay open in the region `us`.
    pub open: u64,
    /// The fraction that fails, by region.
    pub failing: BTreeMap<&'static str, f64>,
    /// The requests per second that saturate one endpoint, if servers report their utilization.
    pub saturation: Option<f64>,
    /// A region that is reached through its gateways, and so has no zone.
    pub behind_gateways: Option<&'static str>,
}

/// A running caller.
#[derive(Clone)]
pub struct Caller {
    pub received: Received,
    pub calls: Arc<Mutex<Calls>>,
    /// The control plane to which it connects next.
    pub host: Arc<Mutex<String>>,
}

impl Caller {
    /// The fraction of its calls that go to `region` now.
    pub fn share(&self, region: &str) -> f64 {
        self.received.lock().last().map_or(0.0, |assignment| share(assignment, region))
    }

    /// The number of assignments so far.
    pub fn seen(&self) -> usize {
        self.received.lock().len()
    }

    /// The share of `region` in assignment number `seen`, counted from 1, and in each later one.
    pub fn shares_since(&self, seen: usize, region: &str) -> Vec<f64> {
        self.received.lock()[seen - 1..].iter().map(|assignment| share(assignment, region)).collect()
    }

    /// Makes this fraction of the caller's calls to `region` fail.
    pub fn fail(&self, region: &'static str, fraction: f64) {
        self.calls.lock().failing.insert(region, fraction);
    }

    pub async fn run(self, client: Client) -> turmoil::Result {
        loop {
            let client = Client { host: self.host.lock().clone(), ..client.clone() };
            tokio::select! {
                _ = client.clone().run() => {}
                _ = self.report(&client) => {}
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn report(&self, client: &Client) -> turmoil::Result {
        let (requests, outgoing) = mpsc::channel(16);
        requests.send(LoadStatsRequest { node: Some(client.node()), cluster_stats: Vec::new() }).await?;
        let mut service = LoadReportingServiceClient::new(client.connect().await?);
        let mut responses = service.stream_load_stats(ReceiverStream::new(outgoing)).await?.into_inner();
        let interval =
            responses.message().await?.and_then(|first| first.load_reporting_interval).ok_or("no interval")?;
        // The calls and failures of each region so far, in fractions of a call.
        let mut totals = [(0.0_f64, 0.0_f64); CLUSTERS.len()];
        loop {
            sleep(Duration::from_secs(interval.seconds.unsigned_abs())).await;
            let calls = self.calls.lock().clone();
            let stats = CLUSTERS.iter().zip(&mut totals).filter_map(|((cluster, region, zone, endpoints), total)| {
                // gRPC does not report the calls that find no endpoint.
                let has_endpoints = |it: &Assignment| it.healthy.get(*region).is_some_and(|all| !all.is_empty());
                let is_usable = self.received.lock().last().is_some_and(has_endpoints);
                let rate = if is_usable { calls.per_second * self.share(region) } else { 0.0 };
                let issued = add(&mut total.0, rate * interval.seconds as f64);
                let failed = add(&mut total.1, issued as f64 * calls.failing.get(region).unwrap_or(&0.0)).min(issued);
                let utilization = calls.saturation.map(|saturation| UnnamedEndpointLoadMetricStats {
                    num_requests_finished_with_metric: issued,
                    total_metric_value: issued as f64 * rate / (saturation * f64::from(*endpoints)),
                });
                let open = if *region == "us" { calls.open } else { 0 };
                (issued + open > 0).then(|| UpstreamLocalityStats {
                    locality: Some(Locality {
                        region: (*region).into(),
                        zone: if calls.behind_gateways == Some(*region) { "" } else { zone }.into(),
                        sub_zone: (*cluster).into(),
                    }),
                    total_issued_requests: issued,
                    total_successful_requests: issued - failed,
                    total_error_requests: failed,
                    total_requests_in_progress: open,
                    cpu_utilization: utilization,
                    ..UpstreamLocalityStats::default()
                })
            });
            let stats = ClusterStats {
                cluster_name: client.service.to_owned(),
                load_report_interval: Some(interval),
                upstream_locality_stats: stats.collect(),
                ..ClusterStats::default()
            };
            requests.send(LoadStatsRequest { node: None, cluster_stats: vec![stats] }).await?;
        }
    }
}

/// Adds to `total`, and returns by how many whole calls it has grown.
fn add(total: &mut f64, more: f64) -> u64 {
    let before = total.floor();
    *total += more;
    (total.floor() - before) as u64
}

/// The share of calls that `assignment` sends to `region`.
pub fn share(assignment: &Assignment, region: &str) -> f64 {
    let Some(first) = assignment.priorities.get(&0) else { return 0.0 };
    f64::from(first.get(region).copied().unwrap_or(0)) / f64::from(first.values().sum::<u32>())
}
