//! The catalog's state machine: subscribed queries, their plans, and which services to replan after a change. Pure and
//! synchronous: the caller passes in snapshots and time, and answers are published to their subscribers.

mod adoption;
mod changes;
mod excerpt;
mod inspect;
mod keys;
mod pacing;
mod planning;
mod reconcile;
mod subscriptions;
mod timers;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::changes::Selection;
use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::plan::{Paced, Plan};
use portolan_topology::policy::model::Effective;
use portolan_topology::pool::Pool;

pub use self::adoption::MovingPlans;
pub use self::inspect::{Explanation, Listed, intended};
pub(super) use self::keys::Key;
pub use self::keys::PlanKey;
pub(super) use self::pacing::Remembered;
use self::reconcile::Rotation;
pub use self::subscriptions::{Hold, Subscription};
pub(super) use self::timers::{since_epoch, timestamp};
use super::backlog::Backlog;
use super::call::Call;
use super::compat::Slot;
use super::inputs::{Inputs, Seen};
use super::observer::Observer;
use super::planner::Planner;
use super::plans::Plans;
use super::ramp::Ramps;
use super::resolve::{FIRST_ANSWER, SETTLE, has_no_policy, lacks_policy, revision};
use super::schedule;

/// The interval for removing queries without subscribers and for detecting changes of the wall clock.
const SWEEP: Duration = Duration::from_secs(10);

/// The catalog, without its clock and its inputs' streams.
pub(super) struct Core {
    pub(super) planner: Planner,
    started: Duration,
    settled: bool,
    /// Whether answers are withheld; see [`Core::follow_policy`].
    awaits_policy: bool,
    /// Whether the plans were made without policy; see [`Planner::is_confined`].
    confined: bool,
    /// The policy revision at the start.
    stored_revision: u64,
    /// The clusters in other Raft groups. Their revisions never arrive here.
    foreign: BTreeSet<ClusterName>,
    /// The wall-clock period for which the plans have the right Drains; see [`schedule::period`].
    period: Range<Duration>,
    /// When queries without subscribers are next removed.
    sweep: Duration,
    /// The subscribed queries, each with the channel for its answer.
    slots: BTreeMap<ServiceId, FlatMap<Call, Slot>>,
    /// By dialed service, the subscribed backends that inherit its policy.
    backends: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
    pub(super) plans: Plans,
    remembered: HashMap<Key, Remembered>,
    /// Replaces the ramp state of these plans at their next step. `None` means that they are at rest.
    adopted: HashMap<Key, Option<Paced>>,
    /// The policy of the service that was planned last, for the next one to share.
    last_policy: Arc<Effective>,
    shared_plans: Pool<Plan>,
    shared_ramps: Ramps,
    backlog: Backlog,
    seen: Seen,
    rotation: Rotation,
    /// How many differences the reconciliation has repaired.
    pub(super) repairs: u64,
    /// See [`Core::take_planned`].
    pub(super) planned: BTreeSet<ServiceId>,
    /// How many times a service has been planned.
    pub(super) replans: u64,
    pub(super) observers: Vec<Arc<dyn Observer>>,
    /// The plans and local services that differ from what is on disk.
    pub(super) unsaved_plans: BTreeSet<Key>,
    pub(super) unsaved_services: Selection<ServiceId>,
}

impl Core {
    /// Creates a catalog that resumes the `remembered` plans. All times are since the Unix epoch, on the same clock.
    pub(super) fn new(inputs: Inputs, remembered: HashMap<Key, Remembered>, now: Duration) -> Self {
        Self {
            period: schedule::period(inputs.policy.as_deref(), now),
            plans: Plans::new(inputs.cluster.clone()),
            seen: Seen::new(&inputs.remote),
            awaits_policy: lacks_policy(&inputs, revision(&inputs), false),
            confined: has_no_policy(&inputs),
            stored_revision: revision(&inputs),
            foreign: BTreeSet::new(),
            planner: Planner::new(inputs, now),
            started: now,
            settled: false,
            sweep: now + SWEEP,
            slots: BTreeMap::new(),
            backends: BTreeMap::new(),
            remembered: remembered
                .into_iter()
                .map(|(key, Remembered { paced, used })| {
                    (key, Remembered { paced: paced.paced().resumed(now).into(), used })
                })
                .collect(),
            adopted: HashMap::new(),
            last_policy: Arc::default(),
            shared_plans: Pool::default(),
            shared_ramps: Ramps::default(),
            backlog: Backlog::default(),
            rotation: Rotation::default(),
            repairs: 0,
            planned: BTreeSet::new(),
            replans: 0,
            observers: Vec::new(),
            unsaved_plans: BTreeSet::new(),
            unsaved_services: Selection::all(),
        }
    }

    /// A catalog without subscriptions, for previews of what `planner` would serve.
    pub(super) fn of(planner: Planner) -> Self {
        let inputs = Inputs { policy: None, ..planner.inputs.clone() };
        Self { planner, awaits_policy: false, ..Self::new(inputs, HashMap::new(), Duration::ZERO) }
    }

    /// When answers stop waiting for policy. A replica with stored policy waits only as long as a new client can, because a
    /// cluster that is down or in another Raft group may report a revision that never arrives. So does one whose own group has no writes,
    /// or none that it lacks.
    fn policy_deadline(&self) -> Duration {
        let mut group = self.inputs().others().filter(|it| !self.foreign.contains(&it.name)).filter_map(|it| it.policy);
        let is_coming = self
            .inputs()
            .policy
            .as_ref()
            .is_none_or(|own| own.revision > 0 && group.any(|it| it.revision > own.revision));
        self.started + if self.stored_revision == 0 && is_coming { SETTLE } else { FIRST_ANSWER }
    }

    /// The planner's inputs.
    pub(super) fn inputs(&self) -> &Inputs {
        &self.planner.inputs
    }
}
