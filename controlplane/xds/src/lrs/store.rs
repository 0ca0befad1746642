//! Stores the last seconds of clients' load reports. One lock guards all of it, and a report is applied in one step.
//!
//! A rate is the sum over the last [`WINDOW`] of whole seconds, divided by its length. If the clients of a series began
//! to report more recently, it divides by the time that their reports cover. That includes reports without the series,
//! so a client's rates still add up while its calls shift. A delayed report that covers more than [`INTERVAL`] is spread
//! over the reports that were missed. A series that is idle for a window is removed by the next snapshot. There are at
//! most [`MAX_SERIES`] series with [`MAX_METRICS`] each. One stream cannot fill the store, and each series is charged to
//! the memory budget of the client that created it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use portolan_core::catalog::call::names::CalledName;
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use portolan_topology::topology::Topology;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::feed::{Caller, Input};
use super::progress::Progress;
use super::traffic::{self, Counter, Traffic};
use super::tunneled::Tunneled;
use super::window::{WINDOW, Window};
use crate::resources::name::ResourceName;
use crate::xds_common::budget::{Account, Charge};

/// How often clients report.
pub const INTERVAL: Duration = Duration::from_secs(1);
/// The most series, one per (service, source, upstream, endpoint). Further ones are dropped and counted.
pub const MAX_SERIES: usize = 100_000;
/// The most series that one stream may create: enough for an Envoy with ten thousand endpoints. A stream can also
/// report into series that other streams created.
const MAX_BY_ONE: usize = MAX_SERIES / 4;
/// Both limits are divided by this for per-endpoint series, so that those never crowd out locality series.
const ENDPOINTS_PART: usize = 2;
/// The most server metrics per series. Servers choose the names, so their number needs a bound.
pub const MAX_METRICS: usize = 64;
/// The bytes charged for a series, and for a metric excluding its name.
const SERIES_BYTES: usize = 1024;
const METRIC_BYTES: usize = 512;

/// Identifies a series by service, source and destination.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LoadKey {
    /// The service called.
    pub service: ServiceId,
    /// Where the callers are.
    pub source: Locality,
    /// Where the endpoints are.
    pub upstream: Locality,
    /// The endpoint, for clients that report per endpoint (Envoy). `None` for the locality's total.
    pub endpoint: Option<SocketAddr>,
}

/// The key of a series, and the service that clients dialed if its route sent the calls there.
pub(super) type SeriesKey = (LoadKey, Option<ServiceId>);

/// A server load metric (ORCA), summed over the requests whose responses carried it.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct MetricSum {
    /// The number of responses that carried the metric.
    pub requests: u64,
    /// The sum of the reported values.
    pub total: f64,
}

impl MetricSum {
    pub(super) fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.total += other.total;
    }
}

/// One report's figures for one key.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Report {
    /// Requests begun since the last report.
    pub issued: u64,
    /// The issued requests that repeat an earlier attempt, if the client reports them separately.
    pub repeated: u64,
    /// Requests that succeeded since the last report.
    pub succeeded: u64,
    /// Requests that failed since the last report.
    pub failed: u64,
    /// Requests open now.
    pub in_progress: u64,
    /// Server load metrics by name, such as `cpu_utilization` or `named_metrics.NAME`.
    pub metrics: Vec<(String, MetricSum)>,
}

/// The valid part of one client's report for one xDS cluster.
#[derive(Debug)]
pub(super) struct Calls {
    pub(super) name: ResourceName,
    pub(super) called: CalledName,
    /// Set for the backend of a route.
    pub(super) dialed: Option<ServicePort>,
    /// Whether a network gateway forwarded them from another network.
    pub(super) forwarded: bool,
    pub(super) interval: Duration,
    /// Calls that the client dropped without sending them.
    pub(super) dropped: u64,
    pub(super) reports: Vec<(LoadKey, Report)>,
    /// For destinations with warming endpoints, the open calls by which their latency is judged.
    pub(super) open_if_warm: BTreeMap<Locality, u64>,
}

/// The load of one key over the last window.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Load {
    /// Requests begun per second.
    pub issued_per_second: f64,
    /// First attempts per second, which is the callers' demand.
    pub wanted_per_second: f64,
    /// Requests that succeeded within the window.
    pub succeeded: u64,
    /// Requests that failed within the window.
    pub failed: u64,
    /// Requests open, by the last report of each client that is still connected.
    pub in_progress: u64,
    /// Server load metrics within the window, by name.
    pub metrics: BTreeMap<String, MetricSum>,
}

impl Load {
    /// Whether requests are open and none finishes, as when a destination accepts connections but never responds.
    #[must_use]
    pub fn hangs(&self) -> bool {
        self.in_progress > 0 && self.succeeded == 0 && self.failed == 0
    }

    /// Adds the requests of `other`, without its server metrics.
    fn add_requests(&mut self, other: &Self) {
        self.issued_per_second += other.issued_per_second;
        self.wanted_per_second += other.wanted_per_second;
        self.succeeded = self.succeeded.saturating_add(other.succeeded);
        self.failed = self.failed.saturating_add(other.failed);
        self.in_progress = self.in_progress.saturating_add(other.in_progress);
    }
}

/// Everything reported, at one moment.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LoadSnapshot {
    /// The load per locality.
    pub loads: BTreeMap<LoadKey, Load>,
    /// The load per endpoint. These requests are also counted in `loads`.
    pub endpoints: BTreeMap<LoadKey, Load>,
}

impl LoadSnapshot {
    /// Adds to the load of `key`.
    #[doc(hidden)]
    pub fn add(&mut self, key: LoadKey, load: Load) {
        let loads = if key.endpoint.is_none() { &mut self.loads } else { &mut self.endpoints };
        let sum = loads.entry(key).or_default();
        sum.add_requests(&load);
        load.metrics.into_iter().for_each(|(name, metric)| sum.metrics.entry(name).or_default().add(metric));
    }

    /// First attempts per second by service and source, summed over all destinations.
    #[must_use]
    pub fn demand(&self) -> BTreeMap<(ServiceId, Locality), f64> {
        let mut demand = BTreeMap::new();
        for (key, load) in &self.loads {
            *demand.entry((key.service.clone(), key.source.clone())).or_default() += load.wanted_per_second;
        }
        demand
    }

    /// The load by destination cluster, summed over all services and sources.
    #[must_use]
    pub fn by_cluster(&self) -> BTreeMap<ClusterName, Load> {
        let mut clusters: BTreeMap<_, Load> = BTreeMap::new();
        for (key, load) in &self.loads {
            clusters.entry(key.upstream.cluster.clone()).or_default().add_requests(load);
        }
        clusters
    }
}

/// The recent load reports of all clients of one replica.
#[derive(Debug)]
pub struct LoadStore {
    origin: Instant,
    pub(super) state: Mutex<State>,
    reports: AtomicU64,
    dropped: AtomicU64,
    invalid: AtomicU64,
    pub(super) tunneled: Tunneled,
}

// `UnwindSafe` is part of the public API. `Charge` prevents the auto impl, but only releases its bytes on drop.
impl std::panic::UnwindSafe for LoadStore {}

#[derive(Debug, Default)]
pub(super) struct State {
    series: BTreeMap<SeriesKey, Box<Series>>,
    /// The limits on series do not apply to this, so that a full store does not stop path health.
    pub(super) input: Input,
    traffic: Traffic,
    progress: Progress,
    /// The second in which expired series were last removed.
    expired: u64,
}

impl State {
    fn expire(&mut self, now: u64) {
        self.series.retain(|_, series| !series.is_silent(now));
        self.traffic.expire(now);
        self.expired = now;
    }
}

#[derive(Debug)]
struct Series {
    /// The first second, since the store's origin, that the reports of its clients cover.
    since: u64,
    counts: Window<Counts>,
    metrics: BTreeMap<String, (Window<MetricSum>, Charge)>,
    in_progress: u64,
    /// `None` for a single endpoint, whose calls count in its locality.
    counter: Option<Arc<Counter>>,
    /// The last second with a report.
    last: u64,
    /// [`Reporter::until`] of the client that reported last.
    until: Arc<AtomicU64>,
    /// Counts this series against the limit of the stream that created it; see [`Reporter::begun`].
    _begun: Arc<()>,
    _charge: Charge,
}

/// Request counts. They are fractional only when a delayed report is spread over several seconds.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    issued: f64,
    wanted: f64,
    succeeded: f64,
    failed: f64,
}

impl Default for LoadStore {
    fn default() -> Self {
        Self {
            origin: Instant::now(),
            state: Mutex::default(),
            reports: AtomicU64::default(),
            dropped: AtomicU64::default(),
            invalid: AtomicU64::default(),
            tunneled: Tunneled::default(),
        }
    }
}

impl LoadStore {
    /// Everything reported within the last window.
    #[must_use]
    pub fn snapshot(&self) -> LoadSnapshot {
        self.snapshot_as(&[])
    }

    /// Like [`LoadStore::snapshot`], but calls that the routes of `services` send to a backend count as the dialed service's.
    #[must_use]
    #[doc(hidden)]
    pub fn snapshot_as(&self, services: &[ServiceId]) -> LoadSnapshot {
        self.sum(|(key, dialed)| Some(dialed.as_ref().filter(|it| services.contains(it)).unwrap_or(&key.service)))
    }

    /// Sums the series by the service that `name` gives them, and leaves out those without one.
    fn sum(&self, name: impl Fn(&SeriesKey) -> Option<&ServiceId>) -> LoadSnapshot {
        let ((state, now), mut snapshot) = (self.current(), LoadSnapshot::default());
        for (key, series) in &state.series {
            let Some(service) = name(key).cloned() else { continue };
            snapshot.add(LoadKey { service, ..key.0.clone() }, series.load(now));
        }
        snapshot
    }

    /// The clusters whose calls keep starting while none finishes. Also removes expired series, if nothing has for a window.
    pub(super) fn hanging(&self) -> BTreeSet<ClusterName> {
        let mut state = self.state.lock();
        let now = self.now();
        if now >= state.expired + WINDOW.as_secs() {
            state.expire(now);
        }
        state.progress.hanging(now)
    }

    /// Passes the load of each locality to `visit`, with the service that was dialed if a route led there. Reports wait meanwhile.
    #[doc(hidden)]
    pub fn visit(&self, mut visit: impl FnMut(&LoadKey, Option<&ServiceId>, &Load)) {
        let (state, now) = self.current();
        for ((key, dialed), series) in state.series.iter().filter(|((key, _), _)| key.endpoint.is_none()) {
            visit(key, dialed.as_ref(), &series.requests(now));
        }
    }

    /// The calls since the start.
    #[doc(hidden)]
    pub fn traffic(&self) -> traffic::Counts {
        self.state.lock().traffic.counts()
    }

    /// The state without its expired series, and the current second.
    fn current(&self) -> (MutexGuard<'_, State>, u64) {
        let mut state = self.state.lock();
        let now = self.now();
        state.expire(now);
        (state, now)
    }

    /// The calls to `service`, including those that its routes send elsewhere. Reports wait for the lock, and it sums no others.
    #[must_use]
    #[doc(hidden)]
    pub fn snapshot_of(&self, service: &ServiceId) -> LoadSnapshot {
        self.sum(|(key, dialed)| dialed.iter().chain([&key.service]).find(|it| *it == service))
    }

    /// The number of per-key reports that were stored.
    #[must_use]
    pub fn reports(&self) -> u64 {
        self.reports.load(Ordering::Relaxed)
    }

    /// The number of reports dropped for an unknown service or locality, or for too many series or metrics.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// The number of reports ignored because their figures are impossible.
    #[doc(hidden)]
    pub fn invalid(&self) -> u64 {
        self.invalid.load(Ordering::Relaxed)
    }

    pub(super) fn count_invalid(&self) {
        self.invalid.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn drop_one(&self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Creates a client's handle to the store. The client's open requests count until the handle is dropped.
    #[must_use]
    pub fn reporter(self: &Arc<Self>) -> Reporter {
        self.reporter_of(Account::default(), None)
    }

    pub(super) fn reporter_of(self: &Arc<Self>, account: Account, caller: Option<Caller>) -> Reporter {
        let (begun, until) = (Arc::default(), Arc::default());
        Reporter { store: self.clone(), in_progress: BTreeMap::new(), begun, since: 0, until, account, caller }
    }

    /// Whether there is a series of `key`.
    pub(super) fn has(&self, key: &SeriesKey) -> bool {
        self.state.lock().series.contains_key(key)
    }

    /// Whole seconds since the origin, offset by more than a window so that an empty bucket (second 0) is never recent.
    /// Call it with `state` locked, so that time never goes backwards for a series.
    fn now(&self) -> u64 {
        self.origin.elapsed().as_secs() + WINDOW.as_secs() + 1
    }
}

/// One client's handle to the store.
#[derive(Debug)]
pub struct Reporter {
    store: Arc<LoadStore>,
    /// The open requests in the client's last report.
    in_progress: BTreeMap<SeriesKey, u64>,
    /// Cloned into each series that this client created, so the strong count is the number of those series plus one.
    begun: Arc<()>,
    /// The first second that this client's reports cover, since it was last idle for a window.
    since: u64,
    /// The last second in which this client reported on any series.
    until: Arc<AtomicU64>,
    account: Account,
    /// Present if the reports also feed path health and demand.
    caller: Option<Caller>,
}

impl Reporter {
    /// Records the reports of one request, each with the interval that it covers. Open requests of a key that is not
    /// listed count as finished, because clients omit entries that are all zero.
    pub fn report(&mut self, reports: impl IntoIterator<Item = (LoadKey, Report, Duration)>) {
        // The caller's iterator may read the store, so it must not run under the lock.
        let reports =
            Vec::from_iter(reports.into_iter().map(|(key, report, interval)| ((key, None), report, interval, true)));
        let store = self.store.clone();
        self.record(&mut store.state.lock(), reports);
    }

    /// Applies one request of the client at `source`. `None` means that the client is quiet, which ends its demand but
    /// not its open requests.
    pub(super) fn take(&mut self, source: &Locality, topology: &Topology, mut request: Option<Vec<Calls>>) {
        // The calls to a Pod's name say nothing about its zone, and cannot be moved.
        let to_pods = request.iter_mut().flat_map(|all| all.extract_if(.., |calls| calls.called.pod_in.is_some()));
        let to_pods = Vec::from_iter(to_pods);
        let calls = request.as_deref().unwrap_or_default();
        let counted = self.caller.as_mut().map(|caller| (caller.count(source, topology, calls, &to_pods), caller));
        let store = self.store.clone();
        calls.iter().for_each(|calls| store.tunneled.note(calls));
        let state = &mut *store.state.lock();
        if let Some((counted, caller)) = counted {
            caller.report(&mut state.input, source, counted);
        }
        if let Some(request) = request {
            let has_gateways = topology.cluster(&source.cluster).is_some_and(|it| !it.gateways.is_empty());
            let reports = request.into_iter().flat_map(|Calls { reports, interval, dialed, forwarded, .. }| {
                // The cluster of their callers has counted forwarded calls.
                let (dialed, is_own) = (dialed.map(|it| it.service), !(forwarded && has_gateways));
                reports.into_iter().map(move |(key, report)| ((key, dialed.clone()), report, interval, is_own))
            });
            self.record(state, reports);
        }
    }

    /// Adds `reports` to their series, and replaces this client's counts of open requests. The last field says whether the
    /// metrics of calls count them.
    fn record(&mut self, state: &mut State, reports: impl IntoIterator<Item = (SeriesKey, Report, Duration, bool)>) {
        let (store, now) = (&self.store, self.store.now());
        for (key, open) in std::mem::take(&mut self.in_progress) {
            if let Some(series) = state.series.get_mut(&key) {
                series.set_open(series.in_progress.saturating_sub(open), &key.0, &mut state.progress);
            }
        }
        for (key, report, interval, is_own) in reports {
            if now - self.until.swap(now, Ordering::Relaxed) >= WINDOW.as_secs() {
                self.since = now;
            }
            let covered = interval.as_secs_f64().round() as u64;
            self.since = self.since.min(now - covered.clamp(1, WINDOW.as_secs()));
            let LoadKey { service, source, upstream, endpoint } = &key.0;
            let part = if endpoint.is_some() { ENDPOINTS_PART } else { 1 };
            let is_full = state.series.len() >= MAX_SERIES / part || Arc::strong_count(&self.begun) > MAX_BY_ONE / part;
            let entry = state.series.entry(key.clone());
            let counter = match &entry {
                Entry::Occupied(known) => known.get().counter.clone(),
                Entry::Vacant(_) => {
                    (endpoint.is_none() && is_own).then(|| state.traffic.counter(service, source, upstream))
                }
            };
            counter.iter().for_each(|counter| state.traffic.add(counter, [report.succeeded, report.failed], now));
            let series = match entry {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let Some(charge) = self.account.charge_spare(SERIES_BYTES).filter(|_| !is_full) else {
                        store.drop_one();
                        continue;
                    };
                    new.insert(Box::new(Series::new(now, self, counter, charge)))
                }
            };
            store.reports.fetch_add(1, Ordering::Relaxed);
            state.progress.add(&key.0, &report, now);
            if report.in_progress > 0 {
                series.set_open(series.in_progress.saturating_add(report.in_progress), &key.0, &mut state.progress);
                // Several xDS clusters can map to one service, such as two of its ports.
                let own = self.in_progress.entry(key).or_default();
                *own = own.saturating_add(report.in_progress);
            }
            if series.add(now, report, interval, self) > 0 {
                store.drop_one();
            }
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        let store = self.store.clone();
        let state = &mut *store.state.lock();
        self.record(state, []);
        if let Some(caller) = &mut self.caller {
            caller.replace_rates(&mut state.input, Vec::new());
        }
    }
}

impl Series {
    fn new(now: u64, client: &Reporter, counter: Option<Arc<Counter>>, charge: Charge) -> Self {
        let (counts, metrics) = (Window::default(), BTreeMap::new());
        let (until, begun) = (client.until.clone(), client.begun.clone());
        Self { since: now, counts, metrics, in_progress: 0, counter, last: now, until, _begun: begun, _charge: charge }
    }

    fn set_open(&mut self, calls: u64, key: &LoadKey, progress: &mut Progress) {
        progress.replace_open(key, self.in_progress, calls);
        self.counter.iter().for_each(|counter| counter.replace_open(self.in_progress, calls));
        self.in_progress = calls;
    }

    /// Adds a report. Returns how many of its metrics were dropped for lack of room.
    fn add(&mut self, now: u64, report: Report, interval: Duration, client: &Reporter) -> usize {
        // A delayed report may cover minutes. Spread it over the seconds in which the missed reports were due.
        let reports = interval.div_duration_f64(INTERVAL).round().max(1.0);
        let part = Counts::of(&report, reports);
        let seconds = (now - WINDOW.as_secs()..=now).rev().step_by(INTERVAL.as_secs() as usize);
        for second in seconds.take(reports as usize) {
            self.counts.at(second).add(part);
        }
        (self.since, self.last, self.until) = (self.since.min(client.since), now, client.until.clone());
        let mut left_out = 0;
        for (name, sum) in report.metrics {
            if self.metrics.len() >= MAX_METRICS && !self.metrics.contains_key(&name) {
                self.metrics.retain(|_, (window, _)| window.recent(now).any(|sum| sum.requests > 0));
                if self.metrics.len() >= MAX_METRICS {
                    left_out += 1;
                    continue;
                }
            }
            let (window, _) = match self.metrics.entry(name) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let Some(charge) = client.account.charge_spare(METRIC_BYTES + new.key().len()) else {
                        left_out += 1;
                        continue;
                    };
                    new.insert((Window::default(), charge))
                }
            };
            window.at(now).add(sum);
        }
        left_out
    }

    fn is_silent(&self, now: u64) -> bool {
        // While the client reports on other series, its rates need the oldest whole second of this one to add up.
        let shifted = self.until.load(Ordering::Relaxed) > self.last;
        self.in_progress == 0 && now - self.last >= WINDOW.as_secs() + u64::from(shifted)
    }

    /// The load without server metrics.
    fn requests(&self, now: u64) -> Load {
        let mut recent = Counts::default();
        self.counts.recent(now).for_each(|counts| recent.add(counts));
        Load {
            issued_per_second: self.per_second(now, |counts| counts.issued),
            wanted_per_second: self.per_second(now, |counts| counts.wanted),
            succeeded: recent.succeeded.round() as u64,
            failed: recent.failed.round() as u64,
            in_progress: self.in_progress,
            metrics: BTreeMap::new(),
        }
    }

    fn load(&self, now: u64) -> Load {
        let mut load = self.requests(now);
        for (name, (window, _)) in &self.metrics {
            let mut sum = MetricSum::default();
            window.recent(now).for_each(|reported| sum.add(reported));
            if sum.requests > 0 {
                load.metrics.insert(name.clone(), sum);
            }
        }
        load
    }

    fn per_second(&self, now: u64, count: fn(Counts) -> f64) -> f64 {
        let sum = |sum: f64, counts: Counts| sum + count(counts);
        let (sum, covered) = if now - self.since <= WINDOW.as_secs() {
            (self.counts.recent(now).fold(0.0, sum), (self.until.load(Ordering::Relaxed) - self.since).max(1))
        } else {
            (self.counts.complete(now).fold(0.0, sum), WINDOW.as_secs())
        };
        sum / covered as f64
    }
}

impl Counts {
    /// The counts of `report`, divided by `parts`.
    fn of(report: &Report, parts: f64) -> Self {
        let part = |count: u64| count as f64 / parts;
        Self {
            issued: part(report.issued),
            wanted: part(report.issued.saturating_sub(report.repeated)),
            succeeded: part(report.succeeded),
            failed: part(report.failed),
        }
    }

    fn add(&mut self, other: Self) {
        self.issued += other.issued;
        self.wanted += other.wanted;
        self.succeeded += other.succeeded;
        self.failed += other.failed;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn key(source: &str, upstream: &str) -> LoadKey {
        let locality = |zone: &str| Locality {
            region: "us-east".parse().unwrap(),
            zone: Some(zone.parse().unwrap()),
            cluster: "use1-a".parse().unwrap(),
        };
        LoadKey {
            service: "checkout.shop".parse().unwrap(),
            source: locality(source),
            upstream: locality(upstream),
            endpoint: None,
        }
    }

    fn issued(issued: u64) -> Report {
        Report { issued, succeeded: issued, ..Report::default() }
    }

    const EVERY: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn a_steady_rate_reads_as_itself_from_the_first_report_on() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        for round in 0..20 {
            advance(INTERVAL).await;
            client.report([(key("a", "b"), issued(100), INTERVAL)]);
            let load = &store.snapshot().loads[&key("a", "b")];
            assert!((load.issued_per_second - 100.0).abs() < 1e-9, "round {round}: {load:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_rate_reads_as_itself_whenever_it_is_looked_at() {
        // Snapshots and reports may keep a fixed phase offset indefinitely.
        for phase in (0..2000).step_by(100).map(Duration::from_millis) {
            let store = Arc::new(LoadStore::default());
            let mut client = store.reporter();
            advance(phase).await;
            for round in 0..20 {
                client.report([(key("a", "b"), issued(100), INTERVAL)]);
                for _ in 0..20 {
                    let load = &store.snapshot().loads[&key("a", "b")];
                    assert!((load.issued_per_second - 100.0).abs() < 1e-9, "{phase:?}, round {round}: {load:?}");
                    advance(INTERVAL / 20).await;
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_rate_reads_as_itself_when_reports_did_not_come_for_a_while() {
        for silence in [4, 6, 30, 180] {
            let store = Arc::new(LoadStore::default());
            let mut client = store.reporter();
            for _ in 0..10 {
                advance(INTERVAL).await;
                client.report([(key("a", "b"), issued(100), INTERVAL)]);
            }
            let covered = Duration::from_secs(silence);
            advance(covered).await;
            client.report([(key("a", "b"), issued(100 * silence), covered)]);
            for round in 0..10 {
                for _ in 0..20 {
                    let load = &store.snapshot().loads[&key("a", "b")];
                    assert!((load.issued_per_second - 100.0).abs() < 1e-9, "{silence} s, round {round}: {load:?}");
                    advance(INTERVAL / 20).await;
                }
                client.report([(key("a", "b"), issued(100), INTERVAL)]);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rates_add_up_to_what_a_client_sends_while_its_calls_shift() {
        let canary = LoadKey { service: "checkout-canary.shop".parse().unwrap(), ..key("a", "b") };
        for (shift, to) in [20, 10, 9, 3, 1].into_iter().flat_map(|at| [(at, key("a", "c")), (at, canary.clone())]) {
            let store = Arc::new(LoadStore::default());
            let mut client = store.reporter();
            for second in 0..shift + 15 {
                client.report([(if second < shift { key("a", "b") } else { to.clone() }, issued(30), INTERVAL)]);
                for _ in 0..2 {
                    advance(INTERVAL / 2).await;
                    let total: f64 = store.snapshot().loads.values().map(|load| load.issued_per_second).sum();
                    assert!((total - 30.0).abs() < 1e-9, "{total} at {second} s, with a shift at {shift} s");
                }
            }
            assert_eq!(store.snapshot().loads.into_keys().collect::<Vec<_>>(), [to]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_reads_as_itself_at_once_after_a_client_was_idle_for_a_window() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        client.report([(key("a", "b"), issued(30), INTERVAL)]);
        advance(WINDOW * 2).await;
        client.report([(key("a", "c"), issued(30), INTERVAL)]);
        assert_eq!(store.snapshot().loads[&key("a", "c")].issued_per_second, 30.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_report_is_not_attributed_to_a_new_clients_short_interval() {
        let store = Arc::new(LoadStore::default());
        let (mut new, mut late) = (store.reporter(), store.reporter());
        new.report([(key("a", "b"), issued(200), EVERY)]);
        late.report([(key("a", "b"), issued(18_000), Duration::from_secs(180))]);
        assert_eq!(store.snapshot().loads[&key("a", "b")].issued_per_second, 120.0);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_are_no_demand() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        client.report([(key("a", "b"), Report { repeated: 40, ..issued(60) }, EVERY)]);
        let snapshot = store.snapshot();
        assert_eq!(snapshot.demand().into_values().collect::<Vec<_>>(), [10.0]);
        assert_eq!(snapshot.loads[&key("a", "b")].issued_per_second, 30.0);
    }

    #[tokio::test(start_paused = true)]
    async fn absurd_counts_do_not_overflow_a_cluster_s_sum() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        advance(EVERY).await;
        client.report(["a", "b"].map(|zone| (key("a", zone), issued(u64::MAX), EVERY)));
        assert_eq!(store.snapshot().by_cluster().into_values().next().unwrap().succeeded, u64::MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_open_is_summed_over_a_clients_clusters_of_one_service() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        let open = |in_progress| (key("a", "b"), Report { in_progress, ..Report::default() }, EVERY);
        client.report([open(3), open(4)]);
        assert_eq!(store.snapshot().loads[&key("a", "b")].in_progress, 7);
        client.report([open(1)]);
        assert_eq!(store.snapshot().loads[&key("a", "b")].in_progress, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn demand_is_summed_over_destinations_and_failures_over_services_and_sources() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        advance(EVERY).await;
        client.report([(key("a", "b"), issued(20), EVERY)]);
        client.report([(key("a", "c"), Report { issued: 60, failed: 60, ..Report::default() }, EVERY)]);
        let elsewhere = LoadKey { service: "cart.shop".parse().unwrap(), ..key("d", "c") };
        client.report([(elsewhere, Report { issued: 10, failed: 10, ..Report::default() }, EVERY)]);
        let snapshot = store.snapshot();
        assert_eq!(snapshot.demand()[&("checkout.shop".parse().unwrap(), key("a", "b").source)], 40.0);
        let cluster = &snapshot.by_cluster()[&key("a", "c").upstream.cluster];
        assert_eq!((cluster.failed, cluster.succeeded), (70, 20));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_silent_for_a_window_is_forgotten() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        client.report([(key("a", "b"), issued(20), EVERY)]);
        advance(WINDOW - EVERY).await;
        assert_eq!(store.snapshot().loads.len(), 1);
        advance(EVERY).await;
        assert_eq!(store.snapshot(), LoadSnapshot::default());
    }

    #[tokio::test(start_paused = true)]
    async fn open_requests_that_never_end_are_a_hang_until_the_client_goes() {
        let store = Arc::new(LoadStore::default());
        let (mut one, mut other) = (store.reporter(), store.reporter());
        let open = |in_progress| Report { in_progress, ..Report::default() };
        one.report([(key("a", "b"), open(3), EVERY)]);
        other.report([(key("a", "b"), open(4), EVERY)]);
        one.report([(key("a", "b"), open(5), EVERY)]);
        advance(WINDOW * 2).await;
        let load = store.snapshot().loads[&key("a", "b")].clone();
        assert_eq!(load.in_progress, 9);
        assert!(load.hangs());
        drop(other);
        assert_eq!(store.snapshot().loads[&key("a", "b")].in_progress, 5);
        one.report([]);
        assert_eq!(store.snapshot(), LoadSnapshot::default());
    }

    fn of_endpoint(number: u8) -> LoadKey {
        LoadKey { endpoint: Some(([10, 0, 0, number], 80).into()), ..key("a", "b") }
    }

    #[tokio::test(start_paused = true)]
    async fn endpoints_are_kept_separately_and_count_once() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        client.report([(key("a", "b"), issued(20), EVERY)]);
        client.report([(of_endpoint(1), issued(15), EVERY)]);
        client.report([(of_endpoint(2), Report { issued: 5, failed: 5, ..Report::default() }, EVERY)]);
        let snapshot = store.snapshot();
        assert_eq!(snapshot.demand().into_values().collect::<Vec<_>>(), [10.0]);
        assert_eq!(snapshot.endpoints[&of_endpoint(2)].failed, 5);
        assert_eq!((snapshot.loads.len(), snapshot.endpoints.len()), (1, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn server_metrics_are_summed_over_the_window() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        let reported = |requests, total| Report {
            metrics: vec![("named_metrics.queue".to_owned(), MetricSum { requests, total })],
            ..issued(requests)
        };
        client.report([(key("a", "b"), reported(2, 3.0), EVERY)]);
        advance(EVERY).await;
        client.report([(key("a", "b"), reported(1, 6.0), EVERY)]);
        let metrics = store.snapshot().loads[&key("a", "b")].metrics.clone();
        assert_eq!(metrics["named_metrics.queue"], MetricSum { requests: 3, total: 9.0 });
        advance(WINDOW - EVERY).await;
        let metrics = store.snapshot().loads[&key("a", "b")].metrics.clone();
        assert_eq!(metrics["named_metrics.queue"], MetricSum { requests: 1, total: 6.0 });
    }

    #[tokio::test(start_paused = true)]
    async fn metrics_are_bounded_and_make_room_once_they_are_silent() {
        let store = Arc::new(LoadStore::default());
        let mut client = store.reporter();
        let named = |names: std::ops::Range<usize>| Report {
            metrics: names.map(|name| (format!("m{name}"), MetricSum { requests: 1, total: 1.0 })).collect(),
            ..issued(1)
        };
        client.report([(key("a", "b"), named(0..MAX_METRICS + 5), EVERY)]);
        assert_eq!(store.snapshot().loads[&key("a", "b")].metrics.len(), MAX_METRICS);
        assert_eq!(store.dropped(), 1);
        advance(WINDOW).await;
        client.report([(key("a", "b"), named(MAX_METRICS..MAX_METRICS + 5), EVERY)]);
        assert_eq!(store.snapshot().loads[&key("a", "b")].metrics.len(), 5);
    }

    /// A report of one of many services.
    fn numbered(number: usize) -> (LoadKey, Report, Duration) {
        let service = ServiceId::new(format!("s{number}"), "shop").unwrap();
        (LoadKey { service, ..key("a", "b") }, issued(1), EVERY)
    }

    #[tokio::test(start_paused = true)]
    async fn series_are_bounded() {
        let store = Arc::new(LoadStore::default());
        for first in (0..MAX_SERIES).step_by(MAX_BY_ONE) {
            store.reporter().report((first..first + MAX_BY_ONE).map(numbered));
        }
        assert_eq!(store.dropped(), 0);
        let mut client = store.reporter();
        client.report((MAX_SERIES..MAX_SERIES + 5).map(numbered));
        assert_eq!(store.snapshot().loads.len(), MAX_SERIES);
        assert_eq!(store.dropped(), 5);
        client.report([(of_endpoint(1), issued(1), EVERY)]);
        assert_eq!((store.snapshot().endpoints.len(), store.dropped()), (0, 6), "endpoints first");
    }

    #[tokio::test(start_paused = true)]
    async fn an_envoy_may_report_ten_thousand_endpoints() {
        let store = Arc::new(LoadStore::default());
        let of_port = |port: u16| {
            let endpoint = Some(SocketAddr::from(([10, 0, 0, 1], port)));
            (LoadKey { endpoint, ..key("a", "b") }, issued(1), EVERY)
        };
        store.reporter().report((1..=10_000).map(of_port));
        assert_eq!((store.snapshot().endpoints.len(), store.dropped()), (10_000, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn one_client_leaves_room_for_the_others() {
        let store = Arc::new(LoadStore::default());
        let (mut greedy, mut other) = (store.reporter(), store.reporter());
        greedy.report((0..MAX_BY_ONE + 5).map(numbered));
        assert_eq!((store.snapshot().loads.len(), store.dropped()), (MAX_BY_ONE, 5));
        greedy.report([(of_endpoint(1), issued(1), EVERY)]);
        assert_eq!(store.dropped(), 6);
        other.report([numbered(MAX_BY_ONE), (of_endpoint(1), issued(1), EVERY)]);
        greedy.report([numbered(0), numbered(MAX_BY_ONE)]);
        assert_eq!(store.dropped(), 6, "what is there already is open to all");
        advance(WINDOW).await;
        assert_eq!(store.snapshot(), LoadSnapshot::default());
        greedy.report([numbered(MAX_BY_ONE + 1)]);
        assert_eq!((store.snapshot().loads.len(), store.dropped()), (1, 6), "what is silent makes room");
    }
}
