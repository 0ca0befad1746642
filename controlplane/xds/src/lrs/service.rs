//! The gRPC service that receives load reports.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::address::Address;
use envoy_types::pb::envoy::config::core::v3::socket_address::PortSpecifier;
use envoy_types::pb::envoy::config::core::v3::{Locality as ProtoLocality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterStats, EndpointLoadMetricStats, UnnamedEndpointLoadMetricStats, UpstreamEndpointStats, UpstreamLocalityStats,
};
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_server::{
    LoadReportingService, LoadReportingServiceServer,
};
use envoy_types::pb::envoy::service::load_stats::v3::{LoadStatsRequest, LoadStatsResponse};
use envoy_types::pb::google::protobuf::Duration as ProtoDuration;
use futures::{Stream, StreamExt, stream};
use portolan_core::catalog::call::names::CalledName;
use portolan_core::catalog::served::{NameScope, PortRef};
use portolan_core::networks::ADDRESS_KEY;
use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::topology::Topology;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

use super::drains::{DrainMeter, MeteredStream};
use super::feed::{Feed, UTILIZATION};
use super::identity::Identity;
use super::known::Known;
use super::merge::Merged;
use super::open_calls::OpenCalls;
use super::store::{Calls, INTERVAL, LoadKey, LoadStore, MetricSum, Report, Reporter, SeriesKey};
use crate::resources::Kind;
use crate::resources::class::ClientClass;
use crate::resources::gateway::is_own;
use crate::resources::groups;
use crate::resources::target::Target;
use crate::xds_common::Settings;
use crate::xds_common::budget::Account;
use crate::xds_common::counters::Counters;
use crate::xds_common::locality::{NodeLocality, source_of};
use crate::xds_common::metadata;
use crate::xds_common::misuse::ANONYMOUS;
use crate::xds_common::principal::Principal;

/// Metrics with longer names are ignored.
const MAX_METRIC_NAME: usize = 200;
/// The metric in which Portolan's client reports how many of a locality's requests repeat an earlier attempt.
const REPEATS: &str = "portolan.repeats";
/// No client makes more calls per second, or has more in progress.
const MAX_RATE: f64 = 1_000_000.0;
/// No report covers more time.
const MAX_INTERVAL: Duration = Duration::from_secs(366 * 24 * 3600);
/// ORCA allows a utilization above 1, but not this far.
const MAX_UTILIZATION: f64 = 1000.0;
/// A client that has sent no report for this long is making no calls, or is cut off.
const QUIET: Duration = Duration::from_millis(2500);

/// The load reporting service of one control plane.
#[derive(Clone)]
pub struct LoadReports {
    store: Arc<LoadStore>,
    known: Known,
    counters: Arc<Counters>,
    topology: watch::Receiver<Arc<Topology>>,
    cluster: ClusterName,
    feed: Option<Arc<Feed>>,
    drains: Option<Arc<DrainMeter>>,
    settings: Settings,
}

impl LoadReports {
    /// Creates the service for `cluster`'s control plane. It stores reports of `known` services in `store`, and counts
    /// clients' protocol errors in `counters`.
    #[must_use]
    pub fn new(
        store: Arc<LoadStore>,
        known: Known,
        counters: Arc<Counters>,
        topology: watch::Receiver<Arc<Topology>>,
        cluster: ClusterName,
    ) -> Self {
        Self { store, known, counters, topology, cluster, feed: None, drains: None, settings: Settings::default() }
    }

    /// Wraps this in a tonic service.
    #[must_use]
    pub fn service(self) -> LoadReportingServiceServer<Self> {
        LoadReportingServiceServer::new(self)
    }

    /// Also passes the reports of subscribed clients to `feed`, which must be a view of the same store.
    #[doc(hidden)]
    pub fn feeding(self, feed: Arc<Feed>) -> Self {
        Self { feed: Some(feed), ..self }
    }

    /// Also passes all reports to `drains`.
    #[doc(hidden)]
    pub fn metering(self, drains: Arc<DrainMeter>) -> Self {
        Self { drains: Some(drains), ..self }
    }

    #[doc(hidden)]
    pub fn with(self, settings: Settings) -> Self {
        Self { settings, ..self }
    }

    fn client(&self, node: &Node, principal: &Principal, account: Account) -> Client {
        let identity = Identity::of(principal, self.topology.borrow().name.as_str(), &self.settings.options);
        let name = format!("{} at {}", String::from_iter(node.id.chars().take(200)), identity.name);
        let caller = self.feed.as_ref().map(|feed| feed.caller(node, identity));
        let metered = self.drains.as_ref().map(|drains| drains.stream(node));
        Client {
            unlogged_name: Some(name.into()),
            metered,
            open_calls: (ClientClass::of(node) == ClientClass::GrpcJs).then(|| OpenCalls::new(account.clone())),
            is_network_gateway: metadata(node, ADDRESS_KEY).is_some(),
            node_locality: NodeLocality::of(node, principal),
            reporter: self.store.reporter_of(account, caller),
        }
    }

    /// Processes a request. `None` means that none came for [`QUIET`]: gRPC sends no reports while it makes no calls.
    fn take(&self, client: &mut Client, request: Option<&LoadStatsRequest>) {
        let topology = self.topology.borrow().clone();
        if let Some(metered) = client.metered.as_mut().filter(|_| request.is_none()) {
            metered.quiet();
        } else if let Some((metered, request)) = client.metered.as_mut().zip(request) {
            let topology = &*topology;
            metered.report(request.cluster_stats.iter().flat_map(|stats| {
                stats.upstream_locality_stats.iter().filter_map(move |it| {
                    let served = it.locality.as_ref()?;
                    let listed = locality(served, topology).filter(|it| it.zone.is_some() || served.zone.is_empty());
                    let destination = listed.or_else(|| unlisted_locality(served))?;
                    // Capped, so that an impossible figure cannot make later calls vanish in rounding.
                    let issued = it.total_issued_requests.min(MAX_RATE as u64);
                    Some((stats.cluster_name.as_str(), destination, issued, it.total_requests_in_progress))
                })
            }));
        }
        let Some(source) = client.node_locality.locality(&topology, &self.cluster, &self.settings.zones) else {
            return;
        };
        let calls = request.map(|request| self.read(request, &source, client, &topology));
        client.reporter.take(&source, &topology, calls);
    }

    /// The valid parts of `request`.
    fn read(
        &self,
        request: &LoadStatsRequest,
        source: &Locality,
        client: &mut Client,
        topology: &Topology,
    ) -> Vec<Calls> {
        let mut reject = |stats: &ClusterStats| {
            self.store.count_invalid();
            if let Some(client) = client.unlogged_name.take() {
                tracing::warn!(?client, cluster = ?stats.cluster_name, "ignoring load reports with impossible figures");
            }
        };
        // A client that miscounts is not believed where its figures are small enough to be true.
        if let Some(stats) = request.cluster_stats.iter().find(|it| is_miscounted(it)) {
            reject(stats);
            return Vec::new();
        }
        let known = LazyCell::new(|| (self.known)());
        let mut valid = Vec::new();
        for stats in request.cluster_stats.iter().filter(|it| !is_own(Kind::Cds, &it.cluster_name)) {
            let Ok(Target { name, host, routed, is_unmatched, .. }) = Target::of_resource(&stats.cluster_name) else {
                stats.upstream_locality_stats.iter().for_each(|_| self.store.drop_one());
                continue;
            };
            let dialed = routed.as_ref().map(|routed| routed.dialed.clone());
            let forwarded = client.is_network_gateway && name.scope == NameScope::Cluster;
            let source = &*source_of(source, forwarded);
            let dropped = stats.total_dropped_requests;
            let Some(interval) = interval(stats).filter(|interval| is_possible(dropped, *interval)) else {
                reject(stats);
                continue;
            };
            let (mut reports, mut localities) = (Vec::new(), BTreeMap::<_, Merged>::new());
            for upstream in &stats.upstream_locality_stats {
                let Some(report) = of_locality(upstream, interval) else {
                    reject(stats);
                    continue;
                };
                let key = upstream.locality.as_ref().and_then(|proto| locality(proto, topology)).map(|upstream| {
                    LoadKey { service: name.service.clone(), source: source.clone(), upstream, endpoint: None }
                });
                // An existing series stays valid, so a service that disappears briefly keeps its demand.
                let key = key.map(|key| (key, dialed.as_ref().map(|it| it.service.clone())));
                let is_known = |(key, dialed): &SeriesKey| dialed.iter().chain([&key.service]).all(&**known);
                let Some((key, _)) = key.filter(|key| self.store.has(key) || is_known(key)) else {
                    self.store.drop_one();
                    continue;
                };
                for endpoint in &upstream.upstream_endpoint_stats {
                    match (address(endpoint), of_endpoint(endpoint, interval)) {
                        (None, _) => self.store.drop_one(),
                        (_, None) => reject(stats),
                        (endpoint, Some(report)) => reports.push((LoadKey { endpoint, ..key.clone() }, report)),
                    }
                }
                let is_warming = upstream.locality.as_ref().is_some_and(|it| groups::is_warming(&it.region));
                localities.entry(key).or_default().add(report, is_warming);
            }
            let open_if_warm = localities
                .iter()
                .filter_map(|(key, it)| it.open_if_warm().map(|open| (key.upstream.clone(), open)))
                .collect();
            reports.extend(localities.into_iter().map(|(key, merged)| (key, merged.all)));
            if !reports.is_empty() || (dropped > 0 && host.is_none() && known(&name.service)) {
                let port = if let PortRef::Number(port) = name.port { Some(port) } else { None };
                let pod_in = host.and(reports.last()).map(|(key, _)| Box::new(key.upstream.clone()));
                let called = CalledName { scope: name.scope, port, routed: routed.map(Box::new), is_unmatched, pod_in };
                valid.push(Calls { name, called, dialed, forwarded, interval, dropped, reports, open_if_warm });
            }
        }
        valid
    }
}

/// The client of one stream.
struct Client {
    /// Its node and identity, until an invalid report has been logged.
    unlogged_name: Option<Box<str>>,
    is_network_gateway: bool,
    metered: Option<MeteredStream>,
    open_calls: Option<OpenCalls>,
    node_locality: NodeLocality,
    reporter: Reporter,
}

/// The interval that a report covers, by default [`INTERVAL`]. `None` if it is not positive or is too long.
fn interval(stats: &ClusterStats) -> Option<Duration> {
    let Some(reported) = &stats.load_report_interval else { return Some(INTERVAL) };
    let nanos = u32::try_from(reported.nanos).ok().filter(|nanos| *nanos < 1_000_000_000)?;
    Some(Duration::new(u64::try_from(reported.seconds).ok()?, nanos))
        .filter(|interval| !interval.is_zero() && *interval <= MAX_INTERVAL)
}

fn is_possible(calls: u64, interval: Duration) -> bool {
    calls as f64 <= MAX_RATE * interval.as_secs_f64()
}

/// Whether `stats` has more calls than a client can make. A very short interval does not count against it.
fn is_miscounted(stats: &ClusterStats) -> bool {
    let localities = stats.upstream_locality_stats.iter();
    let calls =
        localities.map(|it| it.total_issued_requests.max(it.total_successful_requests).max(it.total_error_requests));
    let calls = calls.fold(stats.total_dropped_requests, u64::saturating_add);
    !is_possible(calls, interval(stats).unwrap_or_default().max(INTERVAL))
}

/// Whether a real client could have measured `report` with the server metrics that it `reported`.
fn is_valid<'a>(report: &Report, reported: impl Iterator<Item = (&'a str, u64, f64)>, interval: Duration) -> bool {
    let mut utilizations = reported.filter(|it| UTILIZATION.contains(&it.0));
    [report.issued, report.succeeded, report.failed].into_iter().all(|calls| is_possible(calls, interval))
        && is_possible(report.in_progress, INTERVAL)
        && utilizations.all(|(_, requests, total)| (0.0..=MAX_UTILIZATION * requests as f64).contains(&total))
}

/// The server metrics that gRPC reports in fields of their own.
fn plain(stats: &UpstreamLocalityStats) -> impl Iterator<Item = (&str, u64, f64)> {
    let plain = [
        ("cpu_utilization", &stats.cpu_utilization),
        ("mem_utilization", &stats.mem_utilization),
        ("application_utilization", &stats.application_utilization),
    ];
    plain.into_iter().filter_map(|(name, stats)| {
        let UnnamedEndpointLoadMetricStats { num_requests_finished_with_metric, total_metric_value } =
            stats.as_ref()?;
        Some((name, *num_requests_finished_with_metric, *total_metric_value))
    })
}

fn of_locality(stats: &UpstreamLocalityStats, interval: Duration) -> Option<Report> {
    let repeated = named(&stats.load_metric_stats).find(|(name, ..)| *name == REPEATS);
    let servers = || plain(stats).chain(named(&stats.load_metric_stats).filter(|(name, ..)| *name != REPEATS));
    let report = Report {
        issued: stats.total_issued_requests,
        repeated: repeated.map_or(0, |(_, requests, _)| requests),
        succeeded: stats.total_successful_requests,
        failed: stats.total_error_requests,
        in_progress: stats.total_requests_in_progress,
        metrics: metrics(servers()),
    };
    is_valid(&report, servers(), interval).then_some(report)
}

fn of_endpoint(stats: &UpstreamEndpointStats, interval: Duration) -> Option<Report> {
    let report = Report {
        issued: stats.total_issued_requests,
        repeated: 0,
        succeeded: stats.total_successful_requests,
        failed: stats.total_error_requests,
        in_progress: stats.total_requests_in_progress,
        metrics: metrics(named(&stats.load_metric_stats)),
    };
    is_valid(&report, named(&stats.load_metric_stats), interval).then_some(report)
}

fn named(stats: &[EndpointLoadMetricStats]) -> impl Iterator<Item = (&str, u64, f64)> {
    stats.iter().map(|it| (it.metric_name.as_str(), it.num_requests_finished_with_metric, it.total_metric_value))
}

/// Keeps the valid server metrics. Servers and clients can send arbitrary names and values.
fn metrics<'a>(reported: impl Iterator<Item = (&'a str, u64, f64)>) -> Vec<(String, MetricSum)> {
    let sane = reported.filter(|(name, requests, total)| {
        !name.is_empty() && name.len() <= MAX_METRIC_NAME && *requests > 0 && total.is_finite()
    });
    sane.map(|(name, requests, total)| (name.to_owned(), MetricSum { requests, total })).collect()
}

/// The address of an endpoint as we served it.
fn address(stats: &UpstreamEndpointStats) -> Option<SocketAddr> {
    let Some(Address::SocketAddress(address)) = &stats.address.as_ref()?.address else { return None };
    let Some(PortSpecifier::PortValue(port)) = address.port_specifier else { return None };
    Some(SocketAddr::new(address.address.parse().ok()?, u16::try_from(port).ok()?))
}

/// A locality as we served it: the cluster is the sub-zone.
fn locality(proto: &ProtoLocality, topology: &Topology) -> Option<Locality> {
    let zone = if proto.zone.is_empty() { None } else { Some(proto.zone.parse().ok()?) };
    topology.locality(&proto.sub_zone.parse().ok()?, zone.as_ref())
}

/// The same for a cluster or zone that the topology no longer lists. Streams to it stay open. Our suffixes of a region begin with `~`.
fn unlisted_locality(proto: &ProtoLocality) -> Option<Locality> {
    let region = proto.region.split('~').next()?.parse().ok()?;
    Some(Locality { region, zone: proto.zone.parse().ok(), cluster: proto.sub_zone.parse().ok()? })
}

#[tonic::async_trait]
impl LoadReportingService for LoadReports {
    type StreamLoadStatsStream = Pin<Box<dyn Stream<Item = Result<LoadStatsResponse, Status>> + Send>>;

    async fn stream_load_stats(
        &self,
        request: tonic::Request<Streaming<LoadStatsRequest>>,
    ) -> Result<Response<Self::StreamLoadStatsStream>, Status> {
        let (principal, account) = (Principal::of(request.extensions()), Account::of(request.extensions()));
        let requests = request.into_inner();
        let reports = self.clone();
        // Respond once, after the first request identifies the client. From then on the stream only receives.
        let begin = stream::once(async move { begin(reports, requests, &principal, account).await });
        let responses = begin.flat_map(|begun| match begun {
            Ok((reports, client, requests)) => {
                let first = stream::once(std::future::ready(Ok(settings())));
                first.chain(listen(reports, client, requests)).boxed()
            }
            Err(end) => stream::iter(end.map(Err)).boxed(),
        });
        Ok(Response::new(responses.boxed()))
    }
}

fn settings() -> LoadStatsResponse {
    LoadStatsResponse {
        send_all_clusters: true,
        load_reporting_interval: Some(ProtoDuration {
            seconds: i64::try_from(INTERVAL.as_secs()).unwrap_or(1),
            nanos: 0,
        }),
        report_endpoint_granularity: true,
        ..LoadStatsResponse::default()
    }
}

type Begun = (LoadReports, Client, Streaming<LoadStatsRequest>);

/// Waits for the first request, which identifies the client. It has no stats, except from a reconnecting Envoy, which
/// sends what it has counted since its last report and then resets those counts. The error is the status to end the
/// stream with, or `None` if the client closed it.
async fn begin(
    reports: LoadReports,
    mut requests: Streaming<LoadStatsRequest>,
    principal: &Principal,
    account: Account,
) -> Result<Begun, Option<Status>> {
    let counters = &reports.counters;
    let first = timeout(ANONYMOUS, requests.message()).await.map_err(|_| Some(counters.refuse_silent()))?;
    let first = first?.ok_or(None)?;
    let mut client =
        reports.client(first.node.as_ref().ok_or_else(|| Some(counters.refuse_nameless()))?, principal, account);
    reports.take(&mut client, Some(&first));
    Ok((reports, client, requests))
}

/// Processes reports until the client disconnects. Yields only the error status of an invalid frame.
fn listen(
    reports: LoadReports,
    mut client: Client,
    mut requests: Streaming<LoadStatsRequest>,
) -> impl Stream<Item = Result<LoadStatsResponse, Status>> + Send {
    stream::once(async move {
        loop {
            match timeout(QUIET, requests.message()).await {
                Ok(Ok(Some(mut request))) => {
                    if let Some(open_calls) = &mut client.open_calls {
                        open_calls.complete(&mut request.cluster_stats);
                    }
                    reports.take(&mut client, Some(&request));
                }
                Ok(Ok(None)) => return None,
                Ok(Err(status)) => return Some(Err(status)),
                Err(_) => reports.take(&mut client, None),
            }
        }
    })
    .filter_map(std::future::ready)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use portolan_core::fixtures;

    use super::super::known::IsKnown;
    use super::*;

    #[test]
    fn however_many_services_a_request_makes_up_it_looks_for_them_once() {
        let looks = Arc::new(AtomicU32::default());
        let counted = looks.clone();
        let known = Arc::new(move || -> IsKnown {
            counted.fetch_add(1, Ordering::Relaxed);
            Box::new(|_| false)
        });
        let topology = watch::channel(Arc::new(fixtures::topology())).1;
        let reports = LoadReports::new(Arc::default(), known, Arc::default(), topology, "use1-a".parse().unwrap());
        let locality = ProtoLocality { region: "us-east".into(), zone: "a".into(), sub_zone: "use1-a".into() };
        let upstream = UpstreamLocalityStats { locality: Some(locality), ..UpstreamLocalityStats::default() };
        let of_service = |name: &str| ClusterStats {
            cluster_name: name.to_owned(),
            upstream_locality_stats: vec![upstream.clone()],
            ..ClusterStats::default()
        };
        let cluster_stats = vec![of_service("made-up.shop"), of_service("another.shop")];
        let request = LoadStatsRequest { node: None, cluster_stats };
        reports.take(&mut reports.client(&Node::default(), &Principal::default(), Account::default()), Some(&request));
        assert_eq!((reports.store.dropped(), looks.load(Ordering::Relaxed)), (2, 1));
    }
}
