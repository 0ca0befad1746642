//! One cluster: its balancer, the task that maintains its connections, and the limits that its calls share.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use tokio::sync::watch;
use tokio::time::Instant;

use super::breaker::{Breaker, Passed};
use super::budget::Budget;
use super::follow::{AbortOnDrop, drive};
use super::shards::Shards;
use super::{Strategies, Subset};

use crate::balancer::{Balancer, Chosen};
use crate::connection::{Keep, Pool};
use crate::load::LoadRecorder;
use crate::xds::matching::RequestHead;
use crate::xds::model::Assignment;

/// A cluster that requests are routed to. Dropping it closes its connections once they are idle.
#[derive(Debug)]
pub(crate) struct Cluster<T> {
    pub(crate) name: Arc<str>,
    pub(crate) balancer: Arc<Balancer<T>>,
    /// The retry budget.
    pub(crate) budget: Budget,
    retry_percent: AtomicU32,
    /// Counts the calls that are being retried.
    retrying: Breaker,
    /// Counts the calls that are waiting for an endpoint.
    waiting: Breaker,
    wanted: watch::Sender<Wanted>,
    shards: Shards<T>,
    _driver: AbortOnDrop,
}

/// A cluster's desired configuration.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    pub(super) assignment: Arc<Assignment>,
    /// The strategy that the assignment selects. The instance is kept while the balancing policy is unchanged.
    pub(super) chosen: Chosen,
}

/// Creates the function that starts reconnect tasks for a balancer's endpoints.
type Reconnector<T> = Box<dyn Fn(&Arc<Balancer<T>>) -> Keep<T> + Send + Sync>;

/// The inputs for building a transport's clusters.
pub(crate) struct Parts<T> {
    pub(crate) strategies: Strategies,
    pub(crate) load: LoadRecorder,
    pub(crate) seed: u64,
    /// Which of a large locality's endpoints are used; `None`: all.
    pub(crate) subset: Option<Subset>,
    /// How endpoints of a balancer are kept connected.
    pub(crate) reconnector: Reconnector<T>,
}

impl<T> fmt::Debug for Parts<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").field("strategies", &self.strategies).finish_non_exhaustive()
    }
}

impl<T: Default + Send + Sync + 'static> Cluster<T> {
    /// Starts connecting. `number` gives each cluster of a service its own random seed. Requires a tokio runtime.
    pub(super) fn start(name: Arc<str>, assignment: Arc<Assignment>, parts: &Arc<Parts<T>>, number: u64) -> Self {
        let seed = parts.seed.wrapping_add(number);
        let chosen = parts.strategies.choose(&assignment.balancing, parts.seed);
        let balancer = Arc::new(Balancer::with_load(chosen.clone(), seed, parts.load.clone()));
        balancer.assign(part(&assignment, parts.subset.as_ref()), Instant::now());
        let pool = Pool::new(Arc::clone(&balancer), (parts.reconnector)(&balancer));
        let (wanted, newest) = watch::channel(Wanted { assignment: Arc::clone(&assignment), chosen });
        let cluster = Self {
            name,
            budget: Budget::default(),
            retry_percent: AtomicU32::default(),
            retrying: Breaker::default(),
            waiting: Breaker::default(),
            wanted,
            shards: Shards::new(Arc::clone(&assignment), Arc::clone(parts)),
            _driver: AbortOnDrop::spawn(drive(newest, parts.subset.clone(), Arc::clone(&balancer), pool)),
            balancer,
        };
        cluster.limit(&assignment);
        cluster
    }

    /// Applies a new assignment.
    pub(super) fn assign(&self, assignment: &Arc<Assignment>, parts: &Parts<T>) {
        let is_new = |held: &mut Wanted| {
            let is_new = !Arc::ptr_eq(&held.assignment, assignment);
            if held.assignment.balancing != assignment.balancing {
                held.chosen = parts.strategies.choose(&assignment.balancing, parts.seed);
            }
            held.assignment = Arc::clone(assignment);
            is_new
        };
        self.limit(assignment);
        if self.wanted.send_if_modified(is_new) {
            self.shards.assign(assignment);
        }
    }

    /// The cluster of the shard that a request names, if it has endpoints of its own.
    #[inline]
    pub(super) fn shard(&self, request: &impl RequestHead) -> Option<Arc<Self>> {
        self.shards.of(request)
    }

    fn limit(&self, assignment: &Assignment) {
        self.retry_percent.store(assignment.retry_percent, Relaxed);
        self.retrying.limit(assignment.max_retries);
        self.waiting.limit(assignment.max_pending_requests);
    }
}

/// Applies this client's subset, if any, to an assignment.
pub(super) fn part(assignment: &Arc<Assignment>, subset: Option<&Subset>) -> Arc<Assignment> {
    subset.map_or_else(|| Arc::clone(assignment), |subset| subset.of(assignment))
}

impl<T> Cluster<T> {
    /// The shard clusters that requests have started.
    pub(super) fn shards(&self) -> Vec<Arc<Self>> {
        self.shards.started()
    }

    /// The retry budget, in retries per 100 calls.
    pub(crate) fn retry_percent(&self) -> u32 {
        self.retry_percent.load(Relaxed)
    }

    /// Acquires a retry permit, unless `max_retries` is reached.
    pub(crate) fn retry(&self) -> Option<Passed> {
        self.retrying.pass().ok()
    }

    /// Acquires a permit to wait for an endpoint.
    ///
    /// # Errors
    /// Returns `max_pending_requests` if that limit is reached.
    pub(crate) fn wait(&self) -> Result<Passed, u32> {
        self.waiting.pass()
    }
}
