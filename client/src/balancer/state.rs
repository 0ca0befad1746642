//! The balancer's mutable state, from which each snapshot is built: the assignment, each endpoint's status, and each
//! locality's history.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::cell::{Admission, Cells};
use super::chosen::{AnyState, Chosen};
use super::explain::{EndpointState, LocalityShare, because};
use super::hash_keys::{self, HashKeys};
use super::health;
use super::latency::{AVOIDED, Peers};
use super::locality::{Availability, LocalityState};
use super::ramp::Presence;
use super::shares::{Tier, shares};
use super::snapshot::{Laid, Locality, Snapshot, Taker, routes};
use super::stripe::OpenRequests;
use super::{Endpoint, PickError, Place, Rng, Status};
use crate::load::LoadRecorder;
use crate::xds::model::{Assignment, EndpointHealth, OutlierDetection, Warmup};

/// If the assignment has at most this many endpoints, all priorities are kept connected.
const CONNECT_ALL: usize = 200;
/// The longest that newly usable endpoints of a large locality wait, to be added to its layout in one batch.
const BATCH: Duration = Duration::from_millis(50);
/// How long the first calls wait for a nearer priority that is still connecting, once a farther one is ready.
const HEAD_START: Duration = Duration::from_millis(250);
/// The longest interval between health evaluations.
const LONGEST_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct State<T> {
    assignment: Option<Arc<Assignment>>,
    entries: HashMap<SocketAddr, Entry<T>>,
    /// The assignment's localities, in its order.
    localities: Vec<LocalityState<T>>,
    open_requests: Arc<OpenRequests>,
    cells: Arc<Cells>,
    chosen: Chosen,
    hash_keys: HashKeys,
    load: LoadRecorder,
    /// The error that picks return without an assignment.
    nothing: PickError,
    /// The most recent connection error of any endpoint.
    last_failure: Option<Arc<str>>,
    /// When a ramp takes its next step.
    due: Option<Instant>,
    /// The deadline for adding waiting endpoints to their layouts, however few they are.
    batch: Option<Instant>,
    /// When [`HEAD_START`] ends. `None` until an endpoint has been usable.
    head_start: Option<Instant>,
    /// The locality shares in the current snapshot.
    published: Vec<f64>,
    /// The number of priorities to keep connected, and a version that changes whenever the wanted endpoints may.
    reach: usize,
    wanted: u64,
    outliers: OutlierDetection,
    warmup: Warmup,
    /// The time of the last health evaluation.
    looked: Option<Instant>,
    /// The time since endpoints were last compared with their peers. It advances only at evaluations.
    uncompared: Duration,
    /// Whether a connected endpoint might be ejected. Avoids scanning thousands of down endpoints on every report.
    has_ejected: bool,
    outage: health::Outage,
    trouble: health::Trouble,
    /// Replaced snapshots that picks still read. Kept so that no pick has to free the tables of ten thousand endpoints.
    retired: Vec<Arc<Snapshot<T>>>,
}

#[derive(Debug)]
struct Entry<T> {
    endpoint: Arc<Endpoint<T>>,
    /// The strategy's per-endpoint state, if it has any.
    strategy_state: Option<Arc<dyn AnyState>>,
    status: Status,
    /// Whether the endpoint has been down since it was last ready, regardless of its current status.
    lost: bool,
    /// The admission set through `Balancer::admit`. It applies while the endpoint is ready.
    admission: Admission,
    locality: usize,
    /// Whether the assignment marks the endpoint healthy.
    healthy: bool,
    /// Whether the endpoint is in its locality's layout.
    laid: bool,
    /// Ejection and warm-up state, derived from request outcomes.
    health: health::HealthStatus,
}

impl<T> Entry<T> {
    fn availability(&self) -> Availability {
        let closed = self.admission == Admission::CLOSED || self.health.is_ejected();
        Availability {
            usable: self.status == Status::Ready && !closed,
            dead: matches!(self.status, Status::Down(_)) || closed,
            laid: self.laid,
        }
    }

    /// Returns the endpoint to probing. Streams may still be open from before an ejection or a reconnect.
    fn begin_anew(&mut self) {
        self.health = self.health.reconnected(self.endpoint.in_flight() > 0);
        self.endpoint.forget(None);
    }

    /// Publishes the endpoint's effective admission to its cell, where picks read it.
    fn settle(&self, warmup: &Warmup) {
        let admission = match (&self.status, self.admission) {
            (Status::Ready, Admission::OPEN) if self.healthy => self.health.admission(warmup),
            (Status::Ready, set) if self.healthy && !self.health.is_ejected() => set,
            _ => Admission::CLOSED,
        };
        self.endpoint.allocation.cell().admit(admission);
    }
}

fn drops_calls(assignment: &Assignment) -> bool {
    assignment.drops.iter().any(|drops| !drops.is_empty())
}

/// Whether the calls that go to priority 0 are dropped less often `now` than `before`.
fn drops_fewer(now: &Assignment, before: &Assignment) -> bool {
    let dropped =
        |it: &Assignment| it.drops.first().map_or(0, |drops| drops.iter().map(|it| u64::from(it.per_million)).sum());
    dropped(now) < dropped(before)
}

impl<T: Default> State<T> {
    pub(super) fn new(chosen: Chosen, open_requests: Arc<OpenRequests>, cells: Arc<Cells>, load: LoadRecorder) -> Self {
        Self {
            assignment: None,
            entries: HashMap::new(),
            localities: Vec::new(),
            open_requests,
            cells,
            chosen,
            hash_keys: HashKeys::new(),
            load,
            nothing: PickError::NoAssignment,
            last_failure: None,
            due: None,
            batch: None,
            head_start: None,
            published: Vec::new(),
            reach: 0,
            wanted: 0,
            outliers: OutlierDetection::default(),
            warmup: Warmup::default(),
            looked: None,
            uncompared: Duration::ZERO,
            has_ejected: false,
            outage: health::Outage::default(),
            trouble: health::Trouble::default(),
            retired: Vec::new(),
        }
    }

    /// Switches the strategy from the next assignment on. Endpoints keep their state, except that the new strategy's
    /// per-endpoint state starts fresh. In-flight requests finish with the strategy that they started with.
    pub(super) fn choose(&mut self, chosen: Chosen) {
        if !self.chosen.is(&chosen) {
            self.chosen = chosen;
            for (address, entry) in &mut self.entries {
                entry.strategy_state = self.chosen.endpoint_state(*address);
            }
        }
    }

    pub(super) fn assign(&mut self, assignment: Arc<Assignment>) {
        (self.outliers, self.warmup) = (assignment.outlier_detection, assignment.warmup);
        self.hash_keys = hash_keys::of(&assignment);
        let mut before = std::mem::take(&mut self.entries);
        // If no endpoint is serving yet, all are equally cold, so new ones skip warm-up.
        let serves = before.values().any(|entry| entry.availability().usable);
        let health = if serves { health::HealthStatus::NEW } else { health::HealthStatus::WHOLE };
        let ends_drops = self.assignment.as_deref().is_some_and(|before| drops_fewer(&assignment, before));
        let past: HashMap<_, _> =
            self.localities.drain(..).map(|locality| ((locality.cluster, locality.name), locality.past)).collect();
        for (priority, localities) in (0u32..).zip(&assignment.priorities) {
            let weights: f64 = localities.iter().map(|locality| f64::from(locality.weight)).sum();
            for group in localities {
                let name = &group.locality;
                let cluster = Arc::clone(assignment.cluster_of(priority));
                let key = (cluster, name.clone());
                let mut past = past.get(&key).copied().unwrap_or_default();
                past.assign(if priority == 0 { f64::from(group.weight) / weights } else { 0.0 }, ends_drops);
                let mut locality =
                    LocalityState::new(key.0, key.1, priority, (group.weight, group.endpoints.len()), past);
                let reported = assignment.reported(priority);
                let load = reported.map(|(cluster, service)| self.load.locality(cluster, service, name));
                let place = Arc::new(Place { locality: name.clone(), priority, load });
                for assigned in &group.endpoints {
                    // xDS validation rejects duplicate addresses. In assignments from other sources, the first wins.
                    if self.entries.contains_key(&assigned.address) {
                        continue;
                    }
                    let mut entry = match before.remove(&assigned.address) {
                        Some(entry) => {
                            entry.endpoint.place.store(Arc::clone(&place));
                            entry
                        }
                        None => self.newcomer(assigned.address, &place, health),
                    };
                    entry.locality = self.localities.len();
                    entry.healthy = assigned.health == EndpointHealth::Healthy;
                    entry.laid = false;
                    entry.settle(&self.warmup);
                    if entry.healthy {
                        locality.join(entry.availability());
                    }
                    self.entries.insert(assigned.address, entry);
                }
                self.localities.push(locality);
            }
        }
        // Requests that picked a removed endpoint from an older snapshot continue, but it gets no new ones.
        before.values().for_each(|gone| gone.endpoint.allocation.cell().admit(Admission::CLOSED));
        self.assignment = Some(assignment);
        self.forget_published();
    }

    fn newcomer(&self, address: SocketAddr, place: &Arc<Place>, health: health::HealthStatus) -> Entry<T> {
        let counts = (self.cells.allocate(), Arc::clone(&self.open_requests));
        let endpoint = Endpoint::new(address, Arc::clone(place), counts, T::default());
        Entry {
            endpoint: Arc::new(endpoint),
            strategy_state: self.chosen.endpoint_state(address),
            status: Status::Idle,
            lost: false,
            admission: Admission::OPEN,
            locality: 0,
            healthy: false,
            laid: false,
            health,
        }
    }
}

impl<T> State<T> {
    pub(super) fn connect_timeout(&self) -> Duration {
        let assigned = self.assignment.as_ref().map(|assignment| assignment.connect_timeout);
        assigned.unwrap_or_else(|| Assignment::default().connect_timeout)
    }

    pub(super) fn clear(&mut self, why: PickError) {
        (self.assignment, self.nothing) = (None, why);
        self.entries.values().for_each(|gone| gone.endpoint.allocation.cell().admit(Admission::CLOSED));
        self.entries.clear();
        self.localities.clear();
        self.forget_published();
    }

    /// Forces a new snapshot even if the shares are unchanged, and makes the transport recheck the wanted endpoints.
    fn forget_published(&mut self) {
        self.published.clear();
        self.wanted += 1;
    }

    pub(super) fn report(&mut self, endpoint: &Arc<Endpoint<T>>, status: Status) {
        if let Status::Down(reason) = &status {
            self.last_failure = Some(Arc::clone(reason));
        }
        self.update(endpoint, |entry| {
            entry.lost |= matches!(status, Status::Down(_));
            let back = status == Status::Ready && std::mem::take(&mut entry.lost);
            entry.status = status;
            if back {
                // The endpoint was unreachable, so it may now be a new, cold process.
                entry.begin_anew();
            }
        });
    }

    pub(super) fn admit(&mut self, endpoint: &Arc<Endpoint<T>>, admission: Admission) {
        self.update(endpoint, |entry| entry.admission = admission);
    }

    fn update(&mut self, endpoint: &Arc<Endpoint<T>>, change: impl FnOnce(&mut Entry<T>)) {
        let Some(entry) = self.entries.get_mut(&endpoint.address()) else { return };
        if Arc::ptr_eq(&entry.endpoint, endpoint) {
            let before = entry.availability();
            change(entry);
            entry.settle(&self.warmup);
            if entry.healthy {
                self.localities[entry.locality].change(before, entry.availability());
            }
        }
    }

    pub(super) fn is_ready(&self, endpoint: &Arc<Endpoint<T>>) -> bool {
        let entry = self.entries.get(&endpoint.address());
        entry.is_some_and(|entry| Arc::ptr_eq(&entry.endpoint, endpoint) && entry.status == Status::Ready)
    }

    /// Returns when the snapshot may next change through the passage of time alone.
    pub(super) fn due(&self) -> Option<Instant> {
        let look = self.assignment.as_ref().and(self.looked).map(|looked| looked + self.interval());
        [self.due, self.batch, look].into_iter().flatten().min()
    }

    /// Returns a version that changes whenever the result of [`State::wanted`] may change.
    pub(super) fn wanted_version(&self) -> u64 {
        self.wanted
    }

    /// The interval between health evaluations. Only peer comparisons wait for a longer configured interval:
    /// consecutive failures need not, and latency estimates and warm-up advance once a second.
    fn interval(&self) -> Duration {
        self.outliers.interval.min(LONGEST_INTERVAL)
    }

    /// Evaluates the request outcomes since the last evaluation, if an interval has passed. Returns true if an endpoint
    /// was ejected or restored.
    pub(super) fn look(&mut self, now: Instant, rng: &Rng) -> bool {
        let passed = now - *self.looked.get_or_insert(now);
        let Some(assignment) = self.assignment.clone().filter(|_| passed >= self.interval()) else {
            return false;
        };
        self.looked = Some(now);
        self.uncompared += passed;
        let compare = self.uncompared >= self.outliers.interval;
        if compare {
            self.uncompared = Duration::ZERO;
        }
        let (mut changed, mut calls) = (false, health::Counts::default());
        for (at, group) in assignment.priorities.iter().flatten().enumerate() {
            let connected = |entry: &Entry<T>| entry.healthy && entry.locality == at && entry.status == Status::Ready;
            let addresses = group.endpoints.iter().map(|assigned| assigned.address);
            let connected: Vec<SocketAddr> =
                addresses.filter(|address| self.entries.get(address).is_some_and(connected)).collect();
            // Recounted for each locality, so that the last serving one is not ejected along with the earlier ones.
            let serving = self.localities.iter().filter(|locality| locality.is_usable()).count();
            let was_usable = self.localities[at].is_usable();
            let others = serving > usize::from(was_usable) && !self.outage.is_suspended();
            let chance = |percent| rng.below(100) < percent;
            let (ejected, typical, own) = self.look_at(at, &connected, compare, (others, &chance), now, passed);
            self.localities[at].past.saw(typical, now, passed, assignment.failback);
            changed |= ejected;
            let locality = &mut self.localities[at];
            if locality.is_usable() {
                calls += own;
                match locality.past.presence {
                    Presence::Returning { .. } => self.trouble.returning += own,
                    _ => self.trouble.settled += own,
                }
                locality.past.ejected &= locality.past.presence != Presence::Whole;
            } else if was_usable {
                locality.past.ejected = true;
                self.outage.locality_ejected(own);
            }
        }
        if self.trouble.ends_failback() {
            for past in self.localities.iter_mut().map(|locality| &mut locality.past) {
                if matches!(past.presence, Presence::Returning { .. }) {
                    (past.presence, changed) = (Presence::Whole, true);
                }
            }
        }
        if !self.compares() {
            self.outage = health::Outage::default();
        } else if self.outage.observe(calls, passed, self.localities.iter().any(|locality| locality.past.ejected)) {
            self.take_back();
            changed = true;
        }
        changed
    }

    /// Whether failures are judged against those elsewhere. With success-rate comparison off, the thresholds are absolute.
    fn compares(&self) -> bool {
        self.outliers.success_rate.enforced_percent > 0
    }

    /// Restores the full share of ejected localities immediately, because calls do no better elsewhere.
    fn take_back(&mut self) {
        let entries = self.entries.values().filter(|entry| self.localities[entry.locality].past.ejected);
        let endpoints: Vec<_> = entries.map(|entry| Arc::clone(&entry.endpoint)).collect();
        for endpoint in &endpoints {
            self.update(endpoint, |entry| entry.health = health::HealthStatus::WHOLE);
        }
        for locality in self.localities.iter_mut().filter(|locality| locality.past.ejected) {
            (locality.past.presence, locality.past.ejected) = (Presence::Whole, false);
        }
    }

    /// Evaluates the connected endpoints of the locality at index `at`. `compare`: whether a peer comparison is due;
    /// `others`: whether another locality is serving; `chance`: returns true with the given percent probability.
    /// Returns whether an endpoint was ejected or restored, the median latency, and the call counts.
    fn look_at(
        &mut self,
        at: usize,
        connected: &[SocketAddr],
        compare: bool,
        (others, chance): (bool, &dyn Fn(u32) -> bool),
        now: Instant,
        passed: Duration,
    ) -> (bool, Option<f32>, health::Counts) {
        let entries = || connected.iter().filter_map(|address| self.entries.get(address));
        let members: Vec<health::Member> = entries()
            .map(|it| {
                let vitals = &it.endpoint.vitals;
                let interval = vitals.take(it.endpoint.in_flight() > 0);
                let compared = if compare { vitals.take_uncompared() } else { health::Counts::default() };
                let failed_its_probe = it.health.failed_its_probe(&interval);
                health::Member { interval, compared, ejected: it.health.is_ejected(), failed_its_probe }
            })
            .collect();
        let latency = |(entry, member): (&Entry<T>, &health::Member)| entry.endpoint.latency(member.interval.latency);
        let mut peers = Peers::of(entries().zip(&members).filter_map(latency));
        let avoided = entries().filter(|it| it.endpoint.slowness() > AVOIDED).count();
        peers.avoided = avoided as f32 / members.len().max(1) as f32;
        let new = entries().zip(&members).filter(|(entry, _)| entry.health.is_new());
        let newcomers =
            self.localities[at].past.newcomers.after(new.map(|(_, member)| member.interval.latency), peers.typical);
        let out = health::evaluate(&members, others, &self.outliers, chance);
        let is_shared = self.compares() && health::is_shared(&members, &out, others);
        let past = &mut self.localities[at].past;
        past.shared_fault = is_shared.then_some(now).or(past.shared_fault);
        let is_draining = past.shared_fault.is_some_and(|at| now < at + self.outliers.base_ejection_time);
        // If all have been tried and have failed, they must count as alike, or the first to succeed would get every request.
        let has_untried = members.iter().any(|it| !it.ejected && it.interval.succeeded + it.interval.failed == 0);
        let peers = if is_shared && has_untried { peers.or_untried() } else { peers };
        let is_whole = members.iter().zip(&out).all(|(member, out)| member.ejected || *out);
        let (mut changed, mut calls) = (false, health::Counts::default());
        for ((address, member), out) in connected.iter().zip(members).zip(out) {
            let Some(entry) = self.entries.get_mut(address) else { continue };
            calls += health::Counts { succeeded: member.interval.succeeded, failed: member.interval.failed };
            entry.endpoint.settle(&member.interval, &peers);
            let before = entry.availability();
            // After a shared fault, some queues drain later than others. Failing at once is no sign of a queue.
            let is_spared = is_shared || (is_draining && (member.interval.busy || member.interval.failed == 0));
            entry.health = if out && (is_whole || !is_spared) {
                // Reset consecutive failures, or the endpoint would be ejected again before its probe finishes.
                entry.endpoint.vitals.forget();
                entry.health.eject(now, &self.outliers)
            } else {
                let peers = health::Around { typical: peers.typical, newcomers };
                let health = if is_shared { entry.health.restored() } else { entry.health };
                health.after(&member.interval, peers, now, passed, (&self.outliers, &self.warmup))
            };
            if member.ejected && !entry.health.is_ejected() {
                // Reset the statistics. With the failures that got it ejected, the endpoint would never be picked.
                entry.endpoint.forget(peers.typical);
            }
            changed |= entry.health.is_ejected() != member.ejected;
            self.has_ejected |= entry.health.is_ejected();
            entry.settle(&self.warmup);
            self.localities[entry.locality].change(before, entry.availability());
        }
        self.localities[at].past.newcomers = newcomers;
        (changed, peers.typical, calls)
    }

    pub(super) fn wanted(&self) -> Vec<Arc<Endpoint<T>>> {
        let Some(assignment) = &self.assignment else { return Vec::new() };
        let all = assignment.priorities.iter().flatten().map(|l| l.endpoints.len()).sum::<usize>() <= CONNECT_ALL;
        let mut wanted = Vec::new();
        for tier in assignment.priorities.iter().take(if all { usize::MAX } else { self.reach }) {
            let healthy = tier.iter().flat_map(|locality| &locality.endpoints);
            let healthy = healthy.filter(|assigned| assigned.health == EndpointHealth::Healthy);
            let entries = healthy.filter_map(|assigned| self.entries.get(&assigned.address));
            wanted.extend(entries.map(|entry| Arc::clone(&entry.endpoint)));
        }
        wanted
    }

    /// Builds the next snapshot, or returns `None` if the current one is still valid.
    pub(super) fn snapshot(&mut self, now: Instant) -> Option<Snapshot<T>> {
        let Some(assignment) = self.assignment.clone() else {
            (self.due, self.batch) = (None, None);
            return Some(self.nothing());
        };
        if self.localities.iter().all(LocalityState::is_dead) && std::mem::take(&mut self.has_ejected) {
            self.end_ejections();
        }
        let relaid = self.lay_out(&assignment, now);
        let failback = assignment.failback;
        let mut tiers = self.tiers(&assignment);
        if self.localities.iter().all(LocalityState::is_dead) {
            // As at the first start, no locality is more trustworthy than another. A hold-down would give all calls to the
            // first that returns.
            self.localities.iter_mut().for_each(|locality| locality.past.presence = Presence::New);
        }
        for locality in &mut self.localities {
            locality.past.observe(locality.is_usable(), locality.is_dead(), now, failback);
            let carries = assignment.carries(locality.priority, locality.available(), locality.total);
            tiers[locality.priority as usize]
                .capacities
                .push(locality.capacity(locality.past.fraction(now, failback), carries));
        }
        self.due =
            self.localities.iter().filter_map(|locality| locality.past.presence.next_change(now, failback)).min();
        self.look_at_tiers(&tiers);
        let mut shares: Vec<f64> = shares(&tiers).into_iter().flatten().collect();
        if let Some(until) = self.awaits_nearer(now) {
            shares.fill(0.0);
            self.due = Some(until);
        }
        let nobody = shares.iter().all(|share| *share == 0.0);
        if !relaid && !nobody && shares == self.published {
            return None;
        }
        let takers = self.localities.iter().zip(&shares).filter_map(|(locality, share)| {
            let layout = locality.layout.clone()?;
            Some(Taker { share: *share, priority: locality.priority, locality: layout })
        });
        let limit = assignment.max_requests.unwrap_or(u32::MAX);
        let overloaded = PickError::Overloaded { cluster: Arc::clone(&assignment.cluster), limit };
        let mut snapshot = self.empty(self.why_nothing(&assignment.cluster), overloaded, limit);
        snapshot.routes = routes(takers);
        snapshot.dropping = drops_calls(&assignment).then_some(assignment);
        self.published = shares;
        Some(snapshot)
    }

    /// Until when the first calls wait, if they would only go far because that connection opened first.
    fn awaits_nearer(&mut self, now: Instant) -> Option<Instant> {
        if self.head_start.is_some_and(|until| until <= now) {
            return None;
        }
        let ready = self.localities.iter().find(|locality| locality.is_usable())?.priority;
        let is_nearer = |entry: &&Entry<T>| entry.healthy && self.localities[entry.locality].priority < ready;
        let is_connecting = self.entries.values().filter(is_nearer).any(|entry| entry.status == Status::Connecting);
        let until = self.head_start.get_or_insert(now + HEAD_START);
        if !is_connecting {
            *until = now;
        }
        (now < *until).then_some(*until)
    }

    /// Ends all ejections once no other endpoint is left to take the traffic: a poor response is better than none.
    fn end_ejections(&mut self) {
        let ejected = self.entries.values().filter(|entry| entry.health.is_ejected());
        let ejected: Vec<_> = ejected.map(|entry| Arc::clone(&entry.endpoint)).collect();
        for endpoint in &ejected {
            self.update(endpoint, Entry::begin_anew);
        }
    }

    /// Keeps a replaced snapshot until no pick reads it.
    pub(super) fn retire(&mut self, snapshot: Arc<Snapshot<T>>) {
        self.retired.push(snapshot);
        self.reclaim();
    }

    /// Frees the retired snapshots that no pick reads any more. A replaced snapshot never gains new readers.
    pub(super) fn reclaim(&mut self) {
        self.retired.retain(|snapshot| Arc::strong_count(snapshot) > 1);
    }

    /// Returns the fraction of traffic that each priority can carry. The caller adds the localities.
    fn tiers(&self, assignment: &Assignment) -> Vec<Tier> {
        let mut endpoints = vec![(0, 0); assignment.priorities.len()];
        for locality in &self.localities {
            let (available, total) = &mut endpoints[locality.priority as usize];
            (*available, *total) = (*available + locality.available(), *total + locality.total);
        }
        let tier = |(priority, (available, total))| Tier {
            carries: assignment.carries(priority, available, total),
            capacities: Vec::new(),
        };
        (0..).zip(endpoints).map(tier).collect()
    }

    /// Returns the state of each endpoint, sorted by address.
    pub(super) fn endpoints(&self) -> Vec<EndpointState<T>> {
        let state = |entry: &Entry<T>| EndpointState {
            endpoint: Arc::clone(&entry.endpoint),
            status: entry.status.clone(),
            ejected: entry.health.is_ejected(),
            latency: entry.endpoint.latency(None).map(Duration::from_secs_f32),
        };
        let mut states: Vec<_> = self.entries.values().map(state).collect();
        states.sort_unstable_by_key(|state| state.endpoint.address());
        states
    }

    /// Returns each locality's share and the reason for it.
    pub(super) fn explain(&self, now: Instant) -> Vec<LocalityShare> {
        let failback = self.assignment.as_ref().map(|assignment| assignment.failback).unwrap_or_default();
        let localities = || self.localities.iter().zip(&self.published);
        let highest = localities().filter(|(_, share)| **share > 0.0).map(|(locality, _)| locality.priority).min();
        let line = |(locality, share): (&LocalityState<T>, &f64)| LocalityShare {
            locality: locality.name.clone(),
            priority: locality.priority,
            share: *share,
            usable: locality.usable(),
            healthy: locality.healthy(),
            because: because(
                locality.is_usable(),
                *share,
                highest == Some(locality.priority),
                (locality.past.presence, locality.past.fraction(now, failback)),
            ),
        };
        localities().map(line).collect()
    }

    /// Rebuilds the locality layouts that need it. Returns whether any was rebuilt.
    fn lay_out(&mut self, assignment: &Assignment, now: Instant) -> bool {
        let over = self.batch.is_some_and(|at| at <= now);
        let mut relaid = false;
        let localities = assignment.priorities.iter().flatten();
        for ((at, locality), group) in self.localities.iter_mut().enumerate().zip(localities) {
            if !(locality.is_stale() || over && locality.newcomers() > 0) {
                continue;
            }
            relaid = true;
            let mut usable = Vec::with_capacity(locality.usable());
            for assigned in &group.endpoints {
                let entry = self.entries.get_mut(&assigned.address);
                let Some(entry) = entry.filter(|entry| entry.healthy && entry.locality == at) else { continue };
                let before = entry.availability();
                entry.laid = before.usable;
                locality.change(before, entry.availability());
                if entry.laid {
                    let (endpoint, strategy_state) = (Arc::clone(&entry.endpoint), entry.strategy_state.clone());
                    usable.push(Laid { endpoint, weight: assigned.weight.max(1), strategy_state });
                }
            }
            locality.layout = Locality::new(&self.chosen, &self.cells.chunks(), usable, &self.hash_keys);
        }
        let waiting = self.localities.iter().any(|locality| locality.newcomers() > 0);
        self.batch = waiting.then(|| self.batch.filter(|at| *at > now).unwrap_or(now + BATCH));
        relaid
    }

    /// Sets the priorities to connect: those that together carry all traffic, plus the next for immediate failover.
    fn look_at_tiers(&mut self, tiers: &[Tier]) {
        let mut carried = 0.0;
        let enough = tiers.iter().position(|tier| {
            carried += tier.carries;
            carried >= 1.0
        });
        let reach = enough.map_or(tiers.len(), |last| (last + 2).min(tiers.len()));
        if std::mem::replace(&mut self.reach, reach) != reach {
            self.wanted += 1;
        }
    }

    /// Returns the snapshot to use without an assignment.
    pub(super) fn nothing(&self) -> Snapshot<T> {
        self.empty(self.nothing.clone(), self.nothing.clone(), u32::MAX)
    }

    fn empty(&self, empty: PickError, overloaded: PickError, limit: u32) -> Snapshot<T> {
        let (open_requests, chosen) = (Arc::clone(&self.open_requests), self.chosen.clone());
        Snapshot { routes: Vec::new(), limit, empty, overloaded, dropping: None, open_requests, chosen }
    }

    /// Returns the error for picks when no endpoint is usable.
    fn why_nothing(&self, cluster: &Arc<str>) -> PickError {
        let cluster = Arc::clone(cluster);
        let healthy: usize = self.localities.iter().map(LocalityState::healthy).sum();
        match &self.last_failure {
            _ if healthy == 0 => PickError::NoEndpoints { cluster, total: self.entries.len() },
            Some(reason) if self.localities.iter().all(LocalityState::is_dead) => {
                PickError::Unreachable { cluster, healthy, reason: Arc::clone(reason) }
            }
            None if self.localities.iter().all(LocalityState::is_dead) => {
                PickError::Unreachable { cluster, healthy, reason: "all endpoints are ejected".into() }
            }
            _ => PickError::Connecting { cluster },
        }
    }
}
