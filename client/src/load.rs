//! Counters for load reports (LRS): requests by cluster, EDS service and locality, and dropped requests by cluster.
//!
//! The balancer fetches a locality's counters once per assignment. Counting a request takes two relaxed atomic
//! additions and no lock. The ADS client drains the counters and sends the reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::orca::OrcaReport;
use crate::xds::model::LocalityName;

/// The maximum number of metric names per locality. Servers choose the names, so further ones are ignored.
const MOST_METRICS: usize = 64;

/// The name of the per-locality load metric that counts retries and hedged attempts. LRS has no field for them, and a
/// control plane must subtract them to measure demand.
pub const REPEATS: &str = "portolan.repeats";

/// Identifies a cluster in load reports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReportedCluster {
    /// The xDS cluster's name.
    pub cluster: Arc<str>,
    /// The EDS service name, or empty if there is none.
    pub eds_service: Arc<str>,
}

/// The load counters for all clusters of a process. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub struct LoadRecorder {
    clusters: Arc<Mutex<BTreeMap<ReportedCluster, Counters>>>,
}

/// A cluster's counters.
#[derive(Debug)]
struct Counters {
    localities: BTreeMap<LocalityName, Counted>,
    unsent: Arc<Unsent>,
    /// When the counters were last drained, or created.
    since: Instant,
}

/// A cluster's requests that were not sent.
#[derive(Debug, Default)]
struct Unsent {
    refused: AtomicU64,
    /// Counts by category. Only dropped requests take this lock.
    dropped: Mutex<BTreeMap<Arc<str>, u64>>,
}

/// A locality's counters, and whether a balancer still holds them. Released counters are reported once more, then
/// removed.
#[derive(Debug)]
struct Counted {
    live: Weak<LocalityLoad>,
    totals: Arc<Totals>,
}

#[derive(Debug, Default)]
struct Totals {
    issued: AtomicU64,
    repeated: AtomicU64,
    succeeded: AtomicU64,
    failed: AtomicU64,
    /// Cumulative and never drained: `started - ended` is the number of requests in flight.
    started: AtomicU64,
    ended: AtomicU64,
    /// Server-reported ORCA metrics, by name. Only requests with a report in their trailers take this lock.
    metrics: Mutex<BTreeMap<String, MetricSum>>,
}

/// The sum of one ORCA metric over the requests that reported it.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct MetricSum {
    /// The number of requests that reported the metric.
    pub requests: u64,
    /// The sum of the reported values.
    pub total: f64,
}

/// The counters of one locality.
#[derive(Debug, Default)]
pub struct LocalityLoad {
    totals: Arc<Totals>,
    unsent: Arc<Unsent>,
}

/// A cluster's counts since the last drain.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterReport {
    /// The time since the last drain, or since the cluster's first counter was created.
    pub interval: Duration,
    /// The localities that had traffic.
    pub localities: Vec<LocalityReport>,
    /// Requests rejected by the limit on concurrent requests.
    pub refused: u64,
    /// Requests dropped by the control plane's drop policy, by category.
    pub dropped: BTreeMap<Arc<str>, u64>,
}

/// A locality's counts since the last drain.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalityReport {
    /// The locality.
    pub locality: LocalityName,
    /// Requests started.
    pub issued: u64,
    /// Started requests that were retries or hedged attempts.
    pub repeated: u64,
    /// Requests that succeeded.
    pub succeeded: u64,
    /// Requests that failed.
    pub failed: u64,
    /// Requests currently in flight.
    pub in_progress: u64,
    /// ORCA metrics reported by servers: `cpu_utilization`, `mem_utilization`, `application_utilization`,
    /// `named_metrics.NAME`, `utilization.NAME`, and request costs under their own names.
    pub metrics: BTreeMap<String, MetricSum>,
}

impl ClusterReport {
    fn is_empty(&self) -> bool {
        self.localities.is_empty() && self.refused == 0 && self.dropped.is_empty()
    }
}

impl LocalityReport {
    fn is_empty(&self) -> bool {
        self.issued == 0 && self.succeeded == 0 && self.failed == 0 && self.in_progress == 0
    }
}

impl LocalityLoad {
    /// Counts a request sent to this locality. Call it for each attempt.
    pub fn started(&self) {
        self.totals.started.fetch_add(1, Relaxed);
        self.totals.issued.fetch_add(1, Relaxed);
    }

    /// Marks a [started](LocalityLoad::started) request as a retry or a hedged attempt.
    pub fn repeated(&self) {
        self.totals.repeated.fetch_add(1, Relaxed);
    }

    /// Counts a request for this locality that the cluster's limit on concurrent requests rejected.
    pub fn refused(&self) {
        self.unsent.refused.fetch_add(1, Relaxed);
    }

    /// Counts a request for this locality that the control plane's drop policy dropped under `category`.
    pub fn dropped(&self, category: &Arc<str>) {
        let mut dropped = self.unsent.dropped.lock().unwrap_or_else(PoisonError::into_inner);
        *dropped.entry(Arc::clone(category)).or_default() += 1;
    }

    /// Records the outcome of a [started](LocalityLoad::started) request.
    pub fn finished(&self, success: bool) {
        let outcome = if success { &self.totals.succeeded } else { &self.totals.failed };
        outcome.fetch_add(1, Relaxed);
        self.cancelled();
    }

    /// Records that a [started](LocalityLoad::started) request was cancelled. It counts as neither success nor failure.
    pub fn cancelled(&self) {
        self.totals.ended.fetch_add(1, Relaxed);
    }

    /// Records the ORCA report from the trailers of a response from this locality.
    pub fn told(&self, report: &OrcaReport) {
        let plain = [
            ("cpu_utilization", report.cpu_utilization),
            ("mem_utilization", report.mem_utilization),
            ("application_utilization", report.application_utilization),
        ];
        // An absent protobuf field decodes as zero.
        let plain = plain.into_iter().filter(|(_, value)| *value != 0.0).map(|(name, value)| (name.to_owned(), value));
        let named = report.named_metrics.iter().map(|(name, value)| (format!("named_metrics.{name}"), *value));
        let parts = report.utilization.iter().map(|(name, value)| (format!("utilization.{name}"), *value));
        let costs = report.request_cost.iter().map(|(name, value)| (name.clone(), *value));
        let mut metrics = self.totals.metrics.lock().unwrap_or_else(PoisonError::into_inner);
        for (name, value) in plain.chain(named).chain(parts).chain(costs) {
            if metrics.len() >= MOST_METRICS && !metrics.contains_key(&name) {
                continue;
            }
            let sum = metrics.entry(name).or_default();
            sum.requests += 1;
            sum.total += value;
        }
    }
}

/// Counts a request in its locality's load report, if enabled. Dropping it unfinished counts as a cancellation.
#[derive(Debug)]
pub(crate) struct OpenRequest(Option<Arc<LocalityLoad>>);

impl OpenRequest {
    /// `attempt` is the attempt number within the call, starting at 1.
    pub(crate) fn start(load: Option<Arc<LocalityLoad>>, attempt: u32) -> Self {
        if let Some(load) = &load {
            load.started();
            if attempt > 1 {
                load.repeated();
            }
        }
        Self(load)
    }

    /// Records the request's outcome and the server's ORCA report, if any.
    pub(crate) fn finish(&mut self, success: bool, report: Option<&OrcaReport>) {
        if let Some(load) = self.0.take() {
            if let Some(report) = report {
                load.told(report);
            }
            load.finished(success);
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        if let Some(load) = &self.0 {
            load.cancelled();
        }
    }
}

impl LoadRecorder {
    /// Creates an empty recorder.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a locality's counters. The same names return the same counters while a reference exists. This takes a
    /// lock, so call it when building a snapshot, not for each request.
    #[must_use]
    pub fn locality(&self, cluster: &Arc<str>, eds_service: &Arc<str>, locality: &LocalityName) -> Arc<LocalityLoad> {
        let reported = ReportedCluster { cluster: cluster.clone(), eds_service: eds_service.clone() };
        let mut clusters = self.clusters.lock().unwrap_or_else(PoisonError::into_inner);
        let Counters { localities, unsent, .. } = clusters.entry(reported).or_insert_with(|| Counters {
            localities: BTreeMap::new(),
            unsent: Arc::default(),
            since: Instant::now(),
        });
        let counted =
            localities.entry(locality.clone()).or_insert_with(|| Counted { live: Weak::new(), totals: Arc::default() });
        counted.live.upgrade().unwrap_or_else(|| {
            let load = Arc::new(LocalityLoad { totals: counted.totals.clone(), unsent: unsent.clone() });
            counted.live = Arc::downgrade(&load);
            load
        })
    }

    /// Returns the clusters that have counters, including released counters that have not been drained yet.
    pub(crate) fn clusters(&self) -> BTreeSet<Arc<str>> {
        let clusters = self.clusters.lock().unwrap_or_else(PoisonError::into_inner);
        clusters.keys().map(|reported| Arc::clone(&reported.cluster)).collect()
    }

    /// Returns and resets the counts of the clusters that `wanted` accepts. Clusters without traffic are omitted.
    pub fn drain(&self, wanted: impl Fn(&ReportedCluster) -> bool) -> BTreeMap<ReportedCluster, ClusterReport> {
        let mut reports = BTreeMap::new();
        let mut clusters = self.clusters.lock().unwrap_or_else(PoisonError::into_inner);
        clusters.retain(|cluster, counters| {
            if !wanted(cluster) {
                return true;
            }
            let report = counters.drain();
            if !report.is_empty() {
                reports.insert(cluster.clone(), report);
            }
            !counters.localities.is_empty()
        });
        reports
    }
}

impl Counters {
    fn drain(&mut self) -> ClusterReport {
        let now = Instant::now();
        let mut localities = Vec::new();
        self.localities.retain(|locality, counted| {
            // Check for holders before draining: a holder that released the counters earlier has finished counting.
            let held = counted.live.strong_count() > 0;
            let line = counted.totals.drain(locality.clone());
            if !line.is_empty() {
                localities.push(line);
            }
            held
        });
        ClusterReport {
            interval: now - std::mem::replace(&mut self.since, now),
            localities,
            refused: self.unsent.refused.swap(0, Relaxed),
            dropped: std::mem::take(&mut *self.unsent.dropped.lock().unwrap_or_else(PoisonError::into_inner)),
        }
    }
}

impl Totals {
    fn drain(&self, locality: LocalityName) -> LocalityReport {
        // Read `ended` first: a request that starts and ends between the reads counts as open, never as negative.
        let ended = self.ended.load(Relaxed);
        LocalityReport {
            locality,
            issued: self.issued.swap(0, Relaxed),
            repeated: self.repeated.swap(0, Relaxed),
            succeeded: self.succeeded.swap(0, Relaxed),
            failed: self.failed.swap(0, Relaxed),
            in_progress: self.started.load(Relaxed).saturating_sub(ended),
            metrics: std::mem::take(&mut *self.metrics.lock().unwrap_or_else(PoisonError::into_inner)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> (Arc<str>, Arc<str>, LocalityName) {
        let locality = LocalityName { region: "us".into(), zone: "a".into(), sub_zone: "one".into() };
        ("cluster".into(), "service".into(), locality)
    }

    fn lines(recorder: &LoadRecorder) -> Vec<LocalityReport> {
        recorder.drain(|_| true).into_values().flat_map(|cluster| cluster.localities).collect()
    }

    #[test]
    fn counts_are_drained_once_and_open_requests_stay() {
        let recorder = LoadRecorder::new();
        let (cluster, service, locality) = names();
        let load = recorder.locality(&cluster, &service, &locality);
        for _ in 0..5 {
            load.started();
        }
        load.finished(true);
        load.finished(true);
        load.finished(false);

        assert_eq!(
            lines(&recorder),
            [LocalityReport {
                locality: locality.clone(),
                issued: 5,
                repeated: 0,
                succeeded: 2,
                failed: 1,
                in_progress: 2,
                metrics: BTreeMap::new()
            }]
        );

        load.finished(true);
        assert_eq!(
            lines(&recorder),
            [LocalityReport {
                locality,
                issued: 0,
                repeated: 0,
                succeeded: 1,
                failed: 0,
                in_progress: 1,
                metrics: BTreeMap::new()
            }]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_covers_the_time_since_its_cluster_was_drained_last() {
        let recorder = LoadRecorder::new();
        let (cluster, service, locality) = names();
        let load = recorder.locality(&cluster, &service, &locality);
        load.started();
        // Even if no drain happens for minutes, the next report covers the entire time.
        let asked = [(180, true, Some(180)), (2, true, Some(2)), (7, false, None), (2, true, Some(9))];
        for (passed, wanted, covered) in asked {
            tokio::time::advance(Duration::from_secs(passed)).await;
            let report = recorder.drain(|_| wanted).into_values().next();
            assert_eq!(report.map(|report| report.interval.as_secs()), covered);
        }
    }

    #[test]
    fn what_is_not_sent_is_counted_for_its_cluster() {
        let recorder = LoadRecorder::new();
        let (cluster, service, locality) = names();
        let load = recorder.locality(&cluster, &service, &locality);
        let elsewhere = recorder.locality(&cluster, &service, &LocalityName::default());
        load.refused();
        load.dropped(&"lb".into());
        elsewhere.dropped(&"lb".into());
        elsewhere.dropped(&"throttle".into());
        let report = recorder.drain(|_| true).into_values().next().unwrap();
        assert_eq!((report.refused, report.localities.len()), (1, 0));
        assert_eq!(report.dropped, BTreeMap::from([("lb".into(), 2), ("throttle".into(), 1)]));
        assert!(recorder.drain(|_| true).is_empty());
    }

    #[test]
    fn a_request_that_nobody_waits_for_neither_succeeded_nor_failed() {
        let recorder = LoadRecorder::new();
        let (cluster, service, locality) = names();
        let load = recorder.locality(&cluster, &service, &locality);
        let mut answered = OpenRequest::start(Some(load.clone()), 1);
        drop(OpenRequest::start(Some(load), 2));
        answered.finish(true, None);
        drop(answered);
        let line = &lines(&recorder)[0];
        assert_eq!((line.issued, line.succeeded, line.failed, line.in_progress), (2, 1, 0, 0));
        assert_eq!(line.repeated, 1);
    }

    #[test]
    fn what_servers_report_of_their_load_is_summed_by_metric() {
        let recorder = LoadRecorder::new();
        let (cluster, service, locality) = names();
        let load = recorder.locality(&cluster, &service, &locality);
        load.started();
        for cpu_utilization in [0.5, 0.25] {
            let named_metrics = [("queue".to_owned(), 2.0)].into();
            load.told(&OrcaReport { cpu_utilization, named_metrics, ..OrcaReport::default() });
        }
        for i in 0..1000 {
            load.told(&OrcaReport { request_cost: [(format!("cost-{i}"), 1.0)].into(), ..OrcaReport::default() });
        }
        let metrics = &lines(&recorder)[0].metrics;
        assert_eq!(metrics["cpu_utilization"], MetricSum { requests: 2, total: 0.75 });
        assert_eq!(metrics["named_metrics.queue"], MetricSum { requests: 2, total: 4.0 });
        assert_eq!(metrics.len(), MOST_METRICS, "names from outside do not fill the memory");
        assert!(lines(&recorder)[0].metrics.is_empty());
    }

    #[test]
    fn the_same_locality_has_the_same_counters() {
        let recorder = LoadRecorder::new();
        let (cluster, service, locality) = names();
        let one = recorder.locality(&cluster, &service, &locality);
        let other = recorder.clone().locality(&cluster, &service, &locality);
        one.started();
        other.started();
        assert_eq!(lines(&recorder)[0].issued, 2);
    }

    #[test]
    fn what_a_balancer_let_go_is_reported_once_more_then_forgotten() {
        let recorder = LoadRecorder::new();
        let (cluster, service, locality) = names();
        let load = recorder.locality(&cluster, &service, &locality);
        load.started();
        load.finished(true);
        drop(load);
        assert_eq!(recorder.drain(|_| true).len(), 1);
        assert!(recorder.clusters.lock().unwrap().is_empty());
    }

    #[test]
    fn a_cluster_that_is_not_asked_for_keeps_its_counts() {
        let recorder = LoadRecorder::new();
        let (cluster, service, locality) = names();
        let load = recorder.locality(&cluster, &service, &locality);
        load.started();
        assert!(recorder.drain(|_| false).is_empty());
        assert_eq!(recorder.drain(|reported| &*reported.cluster == "cluster").len(), 1);
    }
}
