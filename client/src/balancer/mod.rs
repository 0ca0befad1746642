//! Picks an endpoint for each request: first a priority, then a locality by weight, then an endpoint by strategy.
//!
//! A pick takes no lock and does not allocate. It reads an immutable snapshot that is replaced on every change. The
//! balancer does no I/O and reads no clock: the transport reports connectivity and passes in the time. Only ready
//! endpoints are picked.

mod candidates;
mod cell;
mod chosen;
mod endpoint;
mod error;
mod explain;
mod hash_keys;
mod health;
mod latency;
mod locality;
mod pick;
mod ramp;
mod rng;
mod shares;
mod slots;
mod snapshot;
mod state;
pub mod strategies;
mod strategy;
mod stripe;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::candidates::Candidates;
pub use self::cell::Admission;
pub use self::chosen::Chosen;
pub use self::endpoint::{Endpoint, Place, Status};
pub use self::error::PickError;
pub use self::explain::{EndpointState, LocalityShare};
pub use self::pick::Pick;
pub use self::rng::Rng;
pub use self::strategy::{Choice, Cost, End, LeastRequest, Member, Outcome, RequestInfo, Strategy};

use self::candidates::Draws;
use self::cell::Cells;
use self::snapshot::Snapshot;
use self::state::State;
use self::stripe::{OpenRequests, stripe};
use crate::load::LoadRecorder;
use crate::xds::model::Assignment;

/// Balances requests over the endpoints of the current assignment. `T` is the transport's per-endpoint state.
///
/// Call [`Balancer::tick`] once a second. Outlier ejection and warm-up advance only in that call.
///
/// ```
/// # use std::sync::Arc;
/// # use std::time::Duration;
/// # use portolan_client::balancer::{Balancer, LeastRequest, Outcome, RequestInfo, Status};
/// # use portolan_client::xds::model::{AssignedEndpoint, Assignment, EndpointHealth, LocalityEndpoints};
/// # use tokio::time::{Instant, sleep};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// # let endpoint = AssignedEndpoint { address: ([127, 0, 0, 1], 80).into(), weight: 1, health: EndpointHealth::Healthy };
/// # let locality = LocalityEndpoints { locality: Default::default(), weight: 1, endpoints: vec![endpoint] };
/// # let assignment = Arc::new(Assignment {
/// #     cluster: "checkout".into(), priorities: vec![vec![locality]], ..Assignment::default()
/// # });
/// # let now = Instant::now();
/// let balancer: Arc<Balancer> = Arc::new(Balancer::new(LeastRequest, 42));
/// balancer.assign(assignment, now);
/// for endpoint in balancer.wanted() {
///     balancer.report(&endpoint, Status::Ready, now); // when your transport can send to it
/// }
/// let ticked = Arc::downgrade(&balancer);
/// tokio::spawn(async move {
///     while let Some(balancer) = ticked.upgrade() {
///         balancer.tick(Instant::now());
///         drop(balancer); // do not keep it alive while sleeping
///         sleep(Duration::from_secs(1)).await;
///     }
/// });
/// let pick = balancer.pick(&RequestInfo::default()).expect("one is ready").hold();
/// // … send the request to pick.endpoint().address() …
/// pick.finish(Outcome::Success, None, None);
/// # }
/// ```
#[derive(Debug)]
pub struct Balancer<T = ()> {
    snapshot: ArcSwap<Snapshot<T>>,
    rng: Rng,
    open_requests: Arc<OpenRequests>,
    cells: Arc<Cells>,
    state: Mutex<State<T>>,
    changed: watch::Sender<()>,
}

impl<T: Default> Balancer<T> {
    /// Creates a balancer without endpoints. On a single thread, the same seed and sequence of calls give the same
    /// picks.
    pub fn new(strategy: impl Into<Chosen>, seed: u64) -> Self {
        Self::with_load(strategy, seed, LoadRecorder::new())
    }

    /// Like [`Balancer::new`], for a transport that reports load. Each endpoint's [`Place`] holds its counters.
    pub fn with_load(strategy: impl Into<Chosen>, seed: u64, load: LoadRecorder) -> Self {
        let (open_requests, cells) = (Arc::<OpenRequests>::default(), Arc::<Cells>::default());
        let state = State::new(strategy.into(), Arc::clone(&open_requests), Arc::clone(&cells), load);
        Self {
            snapshot: ArcSwap::from_pointee(state.nothing()),
            rng: Rng::new(seed),
            open_requests,
            cells,
            state: Mutex::new(state),
            changed: watch::Sender::new(()),
        }
    }

    /// Applies a new assignment. Remaining endpoints keep their state and in-flight requests. Removed endpoints get no
    /// new requests.
    pub fn assign(&self, assignment: Arc<Assignment>, now: Instant) {
        self.change(now, |state| state.assign(assignment));
    }

    /// Like [`Balancer::assign`], and also switches to `strategy`. Connections, counters, warm-up progress and latency
    /// estimates are kept.
    pub fn assign_by(&self, assignment: Arc<Assignment>, strategy: impl Into<Chosen>, now: Instant) {
        let chosen = strategy.into();
        self.change(now, |state| {
            state.choose(chosen);
            state.assign(assignment);
        });
    }

    /// Marks the target as unresolvable. Picks fail with this reason until an assignment arrives.
    pub fn not_found(&self, resource: Arc<str>, reason: Arc<str>, now: Instant) {
        self.change(now, |state| state.clear(PickError::NotFound { resource, reason }));
    }
}

impl<T> Balancer<T> {
    /// Picks an endpoint for a request.
    ///
    /// # Errors
    /// Fails if no endpoint is ready, too many requests are in flight, or the control plane's drop policy drops the
    /// request.
    // Fully inlined. Otherwise the guard is copied through memory at each stage, which takes longer than the choice.
    #[inline(always)]
    pub fn pick(&self, request: &RequestInfo<'_>) -> Result<Pick<T>, PickError> {
        let snapshot = self.snapshot.load();
        let stripe = stripe();
        let draws = Draws { rng: &self.rng, stripe, pending: self.open_requests.pending(stripe) };
        let Some(drawn) = snapshot.choose(draws, request) else { return Err(snapshot.nothing()) };
        if let Some(assignment) = &snapshot.dropping
            && let Some(dropped) = snapshot.dropped(assignment, drawn, &self.rng)
        {
            return Err(dropped);
        }
        match self.open_requests.enter(stripe, drawn.cell, snapshot.limit) {
            Ok(None) => {}
            Ok(Some(last)) => self.cells.publish(last),
            Err(_) => return Err(snapshot.refused(drawn)),
        }
        Ok(Pick::new(snapshot, drawn, stripe, request))
    }

    /// Returns the error that a pick would currently fail with, if any, without picking.
    pub fn problem(&self) -> Option<PickError> {
        let snapshot = self.snapshot.load();
        if snapshot.routes.is_empty() {
            return Some(snapshot.nothing());
        }
        (self.open_requests.open() >= u64::from(snapshot.limit)).then(|| snapshot.too_much())
    }

    /// Like [`Balancer::pick`], but waits while an endpoint may still become ready. The caller should set a deadline.
    ///
    /// # Errors
    /// Fails if waiting would not help: no endpoint is healthy, all connections fail, too many requests are in flight,
    /// or the control plane's drop policy drops the request.
    pub async fn ready(&self, request: &RequestInfo<'_>) -> Result<Pick<T>, PickError> {
        self.patiently(|| self.pick(request)).await
    }

    /// Waits like [`Balancer::ready`] until a request could be sent, without picking an endpoint.
    ///
    /// # Errors
    /// Fails if waiting would not help.
    pub(crate) async fn serves(&self) -> Result<(), PickError> {
        self.patiently(|| self.problem().map_or(Ok(()), Err)).await
    }

    /// Calls `ask` again after each change, for as long as it returns a transient error.
    async fn patiently<R>(&self, ask: impl Fn() -> Result<R, PickError>) -> Result<R, PickError> {
        match ask() {
            Err(error) if error.may_pass() => {}
            done => return done,
        }
        let mut changed = self.changed.subscribe();
        loop {
            match ask() {
                Err(error) if error.may_pass() => {}
                done => return done,
            }
            if changed.changed().await.is_err() {
                return ask();
            }
        }
    }

    /// Records an endpoint's connectivity. Ignored if the endpoint is no longer in the assignment.
    pub fn report(&self, endpoint: &Arc<Endpoint<T>>, status: Status, now: Instant) {
        self.change(now, |state| state.report(endpoint, status));
    }

    /// Limits the share that a ready endpoint receives, for example a fraction for slow start or none for ejection.
    /// Ignored if the endpoint is no longer in the assignment.
    pub fn admit(&self, endpoint: &Arc<Endpoint<T>>, admission: Admission, now: Instant) {
        self.change(now, |state| state.admit(endpoint, admission));
    }

    /// Marks a ready endpoint as connecting until its transport next reports, unless `connected` shows that it has
    /// reconnected. For callers that detect a dead connection before the reconnect task does.
    pub(crate) fn withdraw(&self, endpoint: &Arc<Endpoint<T>>, now: Instant, connected: impl FnOnce(&T) -> bool) {
        // Checked under the lock, so a new connection is either reported earlier and seen here, or reported afterwards.
        self.change(now, |state| {
            if state.is_ready(endpoint) && !connected(endpoint.transport()) {
                state.report(endpoint, Status::Connecting);
            }
        });
    }

    /// Evaluates request outcomes, ejects and restores endpoints, and advances ramps. Returns the latest time for the
    /// next call, or `None` if there is no assignment. A [change](Balancer::changes) can make the next call due
    /// earlier.
    pub fn tick(&self, now: Instant) -> Option<Instant> {
        let mut state = self.state();
        state.reclaim();
        let looked = state.look(now, &self.rng);
        let due = state.due();
        drop(state);
        if looked || due.is_some_and(|due| due <= now) {
            self.change(now, |_| ());
            return self.state().due();
        }
        due
    }

    /// Returns the endpoints that the transport should keep connected.
    ///
    /// With up to 200 endpoints, these are all healthy endpoints. With more, they are those of the priorities needed to
    /// carry the traffic, plus the next priority for failover.
    pub fn wanted(&self) -> Vec<Arc<Endpoint<T>>> {
        self.state().wanted()
    }

    /// Returns a version that changes whenever the result of [`Balancer::wanted`] may have changed.
    pub fn wanted_version(&self) -> u64 {
        self.state().wanted_version()
    }

    /// Returns the connect timeout of the current assignment.
    pub fn connect_timeout(&self) -> Duration {
        self.state().connect_timeout()
    }

    /// Returns each locality's current traffic share and the reason for it.
    pub fn explain(&self, now: Instant) -> Vec<LocalityShare> {
        self.state().explain(now)
    }

    /// Returns the state of each endpoint, sorted by address.
    pub fn endpoints(&self) -> Vec<EndpointState<T>> {
        self.state().endpoints()
    }

    /// Returns a receiver that is notified when the assignment, an endpoint's status or a ramp changes.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    fn change(&self, now: Instant, change: impl FnOnce(&mut State<T>)) {
        let mut state = self.state();
        change(&mut state);
        // Stored under the lock, so that an older snapshot never replaces a newer one.
        if let Some(snapshot) = state.snapshot(now) {
            state.retire(self.snapshot.swap(Arc::new(snapshot)));
        }
        drop(state);
        self.changed.send_replace(());
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        // No `State` method panics midway, so the state is consistent even if the lock is poisoned.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the balancer's random number generator, for other uses such as jitter.
    pub fn rng(&self) -> &Rng {
        &self.rng
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_of_health;
#[cfg(test)]
mod tests_of_overload;
#[cfg(test)]
mod tests_of_shares;
#[cfg(test)]
mod vector_tests;
