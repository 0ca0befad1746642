//! Paces traffic shifts: failover and path limits are immediate; failback, drains and recoveries ramp; noise is damped.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::blend::{Part, blend};
use super::compose::compose;
use super::destinations::{drain_at, warm};
use super::history::{History, Sight};
use super::hold_down::{Candidate, Release, release};
use super::limits::limits_of;
use super::speed::{
    BETWEEN_MOVES, Change, DEAD_BAND, PART_OF_GAP, Return, SAME, Surge, is_return, relieves_full, relieves_overload,
};
use super::target::{exact_weight, weight};
use super::{Carries, Plan, PlannedLocality, Reason, Route, Tier, spoilt};
use crate::feedback::{Feedback, Limit};
use crate::names::{Locality, ServiceId};
use crate::policy::{ActiveDrain, Capacity, EffectivePolicy, LocalityPolicy, Warmup};
use crate::service::EndpointCounts;
use crate::view::{Liveness, ServiceView};

/// The plan that is served now, and the state that [`pace`] needs to keep moving it toward its target. Persisted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Paced {
    /// The plan that is served.
    pub plan: Plan,
    /// The history of each locality that has one, sorted by locality.
    histories: Vec<History>,
    /// The policy that the plan was computed with. A policy change applies immediately, unlike a failback.
    policy: LocalityPolicy,
    /// The same for the configured capacity. Earlier versions neither write nor read this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    capacity: Option<Capacity>,
    /// When the shares last changed.
    moved: Duration,
    /// Since when the target has differed from the served shares by less than the dead band.
    drifting: Option<Duration>,
    /// Whether this state was restored after a restart and has not been paced since.
    restarted: bool,
    /// The limits that the plan obeys, by destination. Earlier versions neither write nor read this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    limits: Vec<(Locality, Limit)>,
    /// Set while spilled load is waiting to return. Earlier versions ignore it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    returning: Option<Return>,
    /// Since when a locality has been saturated while another is held down. Not persisted.
    #[serde(skip)]
    saturated: Option<Duration>,
    #[serde(skip)]
    surge: Surge,
}

/// What differs between the [`Paced`] states of plans that are otherwise at rest. It may change in any release.
#[derive(Debug, Clone, PartialEq)]
pub struct Particulars {
    service: ServiceId,
    moved: Duration,
    surge: Surge,
}

impl Particulars {
    /// Those of a plan of `service` that has never moved.
    #[must_use]
    pub fn new(service: ServiceId) -> Self {
        Self { service, moved: Duration::ZERO, surge: Surge::default() }
    }
}

impl Paced {
    /// Returns the previous ones.
    #[doc(hidden)]
    pub fn replace_particulars(&mut self, Particulars { service, moved, surge }: Particulars) -> Particulars {
        Particulars {
            service: std::mem::replace(&mut self.plan.service, service),
            moved: std::mem::replace(&mut self.moved, moved),
            surge: std::mem::replace(&mut self.surge, surge),
        }
    }

    /// Rebases restored state on the new process's clock: drains in progress count as complete, and recovery ramps
    /// start at their floor. Spilled load stays where it is until the demand has been measured again.
    #[must_use]
    pub fn after_restart(mut self, now: Duration) -> Self {
        self.histories.iter_mut().for_each(|history| history.after_restart(now));
        let returning = self.returning.map(|_| Return::new(now));
        Self {
            moved: now,
            drifting: None,
            restarted: true,
            returning,
            saturated: None,
            surge: self.surge.ended(),
            ..self
        }
    }

    /// Like [`Self::after_restart`], for a clock that has kept its origin: drains and their restorations go on.
    #[doc(hidden)]
    #[must_use]
    pub fn resumed(self, now: Duration) -> Self {
        let before = self.histories.clone();
        let mut resumed = self.after_restart(now);
        resumed.histories.iter_mut().zip(&before).for_each(|(history, before)| history.continue_drain(before, now));
        resumed
    }

    /// Converts state from another process, whose clock read `theirs` when this one read `ours`.
    #[doc(hidden)]
    #[must_use]
    pub fn converted(mut self, theirs: Duration, ours: Duration) -> Self {
        let convert = |time: &mut Duration| *time = time.saturating_add(ours).saturating_sub(theirs);
        self.histories.iter_mut().for_each(|history| history.convert(convert));
        let returning = self.returning.as_mut().map(|it| &mut it.since);
        [&mut self.moved].into_iter().chain(&mut self.drifting).chain(returning).for_each(convert);
        Self { saturated: None, surge: self.surge.ended(), ..self }
    }

    /// Whether a restart would continue from both in the same way. Standby localities and timers have no effect on that.
    #[must_use]
    pub fn resumes_like(&self, other: &Self) -> bool {
        (self.plan.priorities.first(), &self.histories, &self.policy, &self.limits, self.returning.is_some())
            == (
                other.plan.priorities.first(),
                &other.histories,
                &other.policy,
                &other.limits,
                other.returning.is_some(),
            )
    }

    /// Whether demand may have influenced the shares.
    fn may_spill(&self) -> bool {
        self.returning.is_some() || self.plan.priorities.first().into_iter().flatten().any(in_requests)
    }
}

/// The next step from `previous` towards `target`, and how long from `now` until the next one is due if nothing else
/// changes (`None`: never).
///
/// `view` and `policy` are the inputs that `target` was computed from. `now` is measured from an origin that the caller
/// chooses, the same as for `previous`. A first plan (no `previous`) is served unchanged, except for localities that
/// their own clusters report as recovering.
#[must_use]
pub fn pace(
    previous: Option<&Paced>,
    target: &Plan,
    view: &ServiceView,
    policy: &EffectivePolicy,
    now: Duration,
) -> (Paced, Option<Duration>) {
    pace_with(previous, target, view, policy, &Feedback::default(), now)
}

/// Like [`pace`], for a `target` that was made with `feedback`. A change of a limit takes effect at once.
#[must_use]
pub fn pace_with(
    previous: Option<&Paced>,
    target: &Plan,
    view: &ServiceView,
    policy: &EffectivePolicy,
    feedback: &Feedback,
    now: Duration,
) -> (Paced, Option<Duration>) {
    Pacer::new(previous, target, view, policy, feedback, now).step()
}

/// One locality's served state and target state.
struct Spot<'a> {
    /// Its entry in the served plan.
    before: Option<&'a PlannedLocality>,
    /// Its priority and entry in the target.
    after: Option<(usize, &'a PlannedLocality)>,
    /// The time since it came back, if its own cluster reports it as recovering.
    recovering: Option<Duration>,
    /// The number of ready endpoints, and (`not_terminating`) of those that are not terminating.
    ready: f64,
    not_terminating: f64,
    /// The fraction of the ready endpoints' weight that is warm.
    warm: f64,
    /// The drains whose scope includes it.
    drains: Vec<&'a ActiveDrain>,
    /// Of those, the drain in effect in each of its drained zones. Only a cluster behind gateways has several.
    in_force: Vec<ActiveDrain>,
    stale: bool,
    /// The limit on the path to it now, and when the served plan was made.
    limit: Option<Limit>,
    limit_before: Option<Limit>,
}

impl Spot<'_> {
    /// The share that is served now.
    fn share(&self) -> f64 {
        self.before.map_or(0.0, |place| place.share)
    }

    /// The share that it should have.
    fn target_share(&self) -> f64 {
        self.after.map_or(0.0, |(_, place)| place.share)
    }

    fn lost_all(&self) -> bool {
        self.after.is_none_or(|(_, place)| health(place) == 0.0)
    }

    fn lost_some(&self) -> bool {
        self.before.is_some_and(|before| self.after.is_none_or(|(_, place)| health(place) < health(before)))
    }

    /// Whether loads are measured in requests per second.
    fn in_requests(&self) -> bool {
        self.after.is_some_and(|(_, place)| in_requests(place))
    }

    /// Whether a drain has yet to take some of its share.
    fn is_draining(&self) -> bool {
        !self.drains.is_empty() && self.target_share() < self.share() - SAME
    }

    /// The largest share that it may have: its limit, unless the target had to exceed that.
    fn cap(&self) -> f64 {
        self.limit.map_or(1.0, Limit::share).max(self.target_share())
    }

    /// Whether its limit is what decides its share.
    fn is_capped(&self) -> bool {
        self.limit.is_some_and(|limit| self.target_share() > limit.share() - SAME)
    }

    /// Whether its limit was raised or lifted. Calls have then shown that it works, so it needs no hold-down.
    fn is_released(&self) -> bool {
        self.limit_before.is_some_and(|before| before.share() < self.limit.map_or(1.0, Limit::share))
    }

    /// The part of its current share that it can still carry.
    fn keeps(&self) -> f64 {
        let (Some(before), Some((_, after))) = (self.before, self.after) else { return 0.0 };
        if health(after) == 0.0 {
            return 0.0;
        }
        let still = match (before.carries, after.carries) {
            // The drain ramp removes the drained capacity, so only lost endpoints count here.
            _ if !self.drains.is_empty() => (health(after) / health(before)).min(1.0),
            (Carries::FractionOfLoad(before), Carries::FractionOfLoad(after))
            | (Carries::RequestsPerSecond(before), Carries::RequestsPerSecond(after))
                if before > 0.0 =>
            {
                (after / before).min(1.0)
            }
            _ => 1.0,
        };
        before.share * still
    }
}

struct Pacer<'a> {
    previous: Option<&'a Paced>,
    target: &'a Plan,
    view: &'a ServiceView,
    policy: &'a EffectivePolicy,
    now: Duration,
    /// Whether the target moves load off a degraded path.
    displaces: bool,
    surge: Surge,
    /// Every locality of either plan.
    spots: BTreeMap<&'a Locality, Spot<'a>>,
}

impl<'a> Pacer<'a> {
    fn new(
        previous: Option<&'a Paced>,
        target: &'a Plan,
        view: &'a ServiceView,
        policy: &'a EffectivePolicy,
        feedback: &Feedback,
        now: Duration,
    ) -> Self {
        let limits: BTreeMap<_, _> = limits_of(feedback, policy, &target.client).collect();
        let limits_before = previous.map_or(&[][..], |previous| &previous.limits);
        let before = previous.into_iter().flat_map(|previous| previous.plan.priorities.iter().flatten());
        let mut plans: BTreeMap<_, (Option<_>, Option<_>)> =
            before.map(|place| (&place.locality, (Some(place), None))).collect();
        for (priority, all) in target.priorities.iter().enumerate() {
            for place in all {
                plans.entry(&place.locality).or_default().1 = Some((priority, place));
            }
        }
        let spot = |locality: &'a Locality, (before, after): (Option<&'a PlannedLocality>, Option<_>)| {
            let after: Option<(usize, &PlannedLocality)> = after;
            let gateway = after.is_some_and(|(_, place)| place.route == Route::Gateway);
            // A cluster behind gateways is one locality that covers all its zones.
            let within: Vec<_> = if gateway {
                view.localities.iter().filter(|(place, _)| place.cluster == locality.cluster).collect()
            } else {
                view.localities.get_key_value(locality).into_iter().collect()
            };
            let sum = |count: fn(&EndpointCounts) -> u32| -> f64 {
                within.iter().map(|(_, facts)| f64::from(count(&facts.endpoints))).sum()
            };
            let reaches = |drain: &&ActiveDrain| within.iter().any(|(place, _)| drain.scope.contains(place));
            // The cluster counts as recovering only if all its serving zones are.
            let serving = within.iter().filter(|(_, facts)| facts.endpoints.ready > 0);
            Spot {
                before,
                after,
                recovering: serving.map(|(_, facts)| facts.recovering).min().flatten(),
                ready: sum(|counts| counts.ready),
                not_terminating: sum(EndpointCounts::not_terminating),
                warm: warm(
                    within.iter().map(|(_, facts)| facts.endpoints.ready_weight as f64).sum(),
                    within.iter().map(|(_, facts)| facts.cold_weight).sum(),
                ),
                drains: policy.drains.iter().filter(reaches).collect(),
                in_force: within.iter().filter_map(|(place, _)| drain_at(policy, place)).cloned().collect(),
                stale: view.liveness_of(&locality.cluster) == Liveness::Stale,
                limit: limits.get(locality).copied(),
                limit_before: limits_before.iter().find(|(limited, _)| limited == locality).map(|(_, limit)| *limit),
            }
        };
        let spots: BTreeMap<_, _> =
            plans.into_iter().map(|(locality, plans)| (locality, spot(locality, plans))).collect();
        let displaces = spots.values().any(|spot| spot.is_capped() && spot.limit != Some(Limit::Unreachable));
        let surge = previous.map(|previous| previous.surge).unwrap_or_default().see(&target.client, view, now);
        let surge = if previous.is_some() && spots.values().any(Spot::in_requests) { surge } else { surge.ended() };
        Self { previous, target, view, policy, now, displaces, surge, spots }
    }

    fn step(&self) -> (Paced, Option<Duration>) {
        let histories = self.histories();
        let wanted = || self.spots.iter().filter_map(|(locality, spot)| Some((*locality, spot, spot.after?)));
        let parts = wanted().map(|(locality, spot, after)| self.part(spot, after, histories.get(locality)));
        let mut parts: Vec<Part> = parts.collect();
        if !self.awaits_stale(&parts) {
            for (part, (locality, _, (_, place))) in parts.iter_mut().zip(wanted()) {
                part.keeps = part.keeps.min(self.drain_cap(place, histories.get(locality)).unwrap_or(1.0));
            }
        }
        let release = self.release(&histories);
        release.keeps.iter().for_each(|(index, most)| parts[*index].keeps = parts[*index].keeps.min(*most));
        let desired = blend(&parts);
        let served: Vec<f64> = wanted().map(|(_, spot, _)| spot.share()).collect();
        let changes = wanted().zip(&desired).map(|((_, spot, (_, place)), desired)| (place, desired - spot.share()));
        let decision = spoilt(self.decide(&histories, &changes.collect::<Vec<_>>(), !release.keeps.is_empty()));
        let gone = match decision.step {
            Step::Stay => None,
            Step::All => Some(1.0),
            Step::Part(part) => Some(part),
        };
        let shares: Option<BTreeMap<&Locality, f64>> = gone.map(|gone| {
            let shares = served.iter().zip(&desired).map(|(served, desired)| served + (desired - served) * gone);
            wanted().map(|(locality, ..)| locality).zip(shares).collect()
        });
        let because = |place: &PlannedLocality, share: f64| self.because(place, share, histories.get(&place.locality));
        let weight = if self.displaces { exact_weight } else { weight };
        let plan = compose(self.previous.map(|previous| &previous.plan), self.target, shares.as_ref(), weight, because);
        let plan = plan.drop_excess(|locality| self.spots.get(locality)?.limit);
        let limits =
            self.spots.iter().filter_map(|(locality, spot)| spot.limit.map(|limit| ((*locality).clone(), limit)));
        // A locality with no current, next or target share needs no timer for its recovery.
        let gets_share = |locality| shares.as_ref().and_then(|it| it.get(locality)).is_some_and(|share| *share > 0.0);
        let watched =
            self.spots.iter().filter(|(at, spot)| spot.share() > 0.0 || spot.target_share() > 0.0 || gets_share(*at));
        let watched = watched.filter_map(|(locality, _)| histories.get(*locality));
        let ramps = watched.filter_map(|history| history.next(self.policy.locality.failback, self.now));
        let moved = match (&decision.step, self.previous) {
            (Step::Stay, Some(previous)) => previous.moved,
            _ => self.now,
        };
        let is_warming = |spot: &Spot<'_>| self.warm_up(spot).is_some_and(|most| most < spot.target_share());
        let warmed = self.spots.values().any(is_warming).then(|| moved.saturating_add(self.warm_up_time()));
        let ramps = ramps.chain(warmed.map(|at| at.saturating_sub(self.now)));
        let next = ramps.chain(decision.next).chain(release.next).chain(self.surge.left(self.now)).min();
        let paced = Paced {
            plan,
            histories: histories.into_values().collect(),
            policy: self.policy.locality.clone(),
            capacity: self.policy.capacity,
            moved,
            drifting: decision.drifting,
            restarted: false,
            limits: limits.collect(),
            returning: decision.returning,
            saturated: release.saturated,
            surge: self.surge,
        };
        // A zero delay would make the caller spin.
        (paced, next.map(|next| next.max(Duration::from_millis(1))))
    }

    /// Whether this is a first plan, or the first since a restart.
    fn starting(&self) -> bool {
        self.previous.is_none_or(|previous| previous.restarted)
    }

    /// The share that counts as served. A recovering locality's share from before a restart counts as 0.
    fn counts_as_served(&self, spot: &Spot<'_>) -> f64 {
        if self.starting() && spot.recovering.is_some() { 0.0 } else { spot.share() }
    }

    /// The histories, updated with the current observation, without those that have expired.
    fn histories(&self) -> BTreeMap<Locality, History> {
        let failback = self.policy.locality.failback;
        let old = self.previous.map_or(&[][..], |previous| &previous.histories);
        let old = old.iter().map(|history| (history.locality.clone(), history.clone()));
        let mut histories: BTreeMap<_, _> = old.collect();
        for (locality, spot) in &self.spots {
            let sight = spoilt(self.sight(spot));
            let history = histories.entry((*locality).clone());
            history.or_insert_with(|| History::new((*locality).clone())).see(&sight, failback, self.now);
        }
        histories.retain(|_, history| history.matters(failback, self.now));
        histories
    }

    /// The load to shed despite a hold-down, by index among the localities of the target.
    fn release(&self, histories: &BTreeMap<Locality, History>) -> Release {
        let candidates = self.spots.iter().filter_map(|(locality, spot)| {
            Some(Candidate { target: spot.after?.1, served: spot.share(), history: histories.get(*locality) })
        });
        let saturated = self.previous.and_then(|previous| previous.saturated);
        release(&candidates.collect::<Vec<_>>(), &self.target.client, self.view, self.policy, saturated, self.now)
    }

    fn sight<'s>(&self, spot: &'s Spot<'_>) -> Sight<'s> {
        let served = self.counts_as_served(spot);
        let now = spot.after.map_or(0.0, |(_, place)| health(place));
        // A fully drained locality has no share left to lose, so endpoints that fail during the drain are ignored.
        let has_more_to_lose = spot.drains.is_empty() || spot.target_share() > 0.0;
        let LocalityPolicy { target_utilization_percent, overprovisioning_percent, .. } = self.policy.locality;
        let (bears, load) = if spot.in_requests() {
            (spot.ready * 100.0 / f64::from(target_utilization_percent.max(1)), spot.ready)
        } else {
            let bears = spot.ready * f64::from(overprovisioning_percent) / 100.0;
            (bears, bears.min(spot.not_terminating))
        };
        Sight {
            served,
            ready: !spot.lost_all(),
            emptied: spot.after.is_none_or(|(_, place)| {
                let is_starting = spot.before.is_none_or(|it| it.ready == 0) && !self.starting();
                spot.lost_all()
                    && place.because != Reason::ClusterFailed
                    && (spot.not_terminating == 0.0 || is_starting)
            }),
            new: spot.before.is_none(),
            worse: has_more_to_lose
                && !spot.is_capped()
                && spot.lost_some()
                && spot.after.is_some_and(|(_, place)| place.share < served - DEAD_BAND),
            bears,
            load,
            better: spot.before.is_none_or(|before| health(before) < now),
            recovering: spot.recovering,
            released: spot.is_released() && spot.limit_before.is_some_and(|limit| limit.share() == 0.0),
            drains: &spot.drains,
            in_force: &spot.in_force,
            drained_already: self.starting(),
        }
    }

    /// How long an endpoint takes to warm up.
    fn warm_up_time(&self) -> Duration {
        let Warmup { hold, window, .. } = self.policy.warmup.unwrap_or_default();
        hold.saturating_add(window)
    }

    /// The largest share of a locality whose first endpoints are warming up, as long as the rest of its region serves.
    /// A share that has not risen for a whole warm-up waits for later endpoints, and is released.
    fn warm_up(&self, spot: &Spot<'_>) -> Option<f64> {
        let (_, place) = spot.after.filter(|_| spot.warm < 1.0 && !self.starting())?;
        let is_rising = self.now < self.previous?.moved.saturating_add(self.warm_up_time());
        let is_first =
            spot.before.is_none_or(|it| it.ready == 0 || (is_rising && matches!(it.because, Reason::Ramping { .. })));
        let mut serving = self.spots.iter().filter(|(_, spot)| spot.share() > 0.0);
        let can_wait =
            serving.all(|(at, spot)| at.region == place.locality.region && spot.cap() > 0.0 && !spot.lost_all());
        (is_first && can_wait).then(|| spot.warm.max(spot.share()))
    }

    /// Whether drains wait for a stale cluster, which may be down. They need not if a fresh one can take its part, which a
    /// known capacity may not allow.
    fn awaits_stale(&self, parts: &[Part]) -> bool {
        self.spots.values().any(|spot| spot.stale && spot.target_share() > spot.share() + SAME)
            && (self.spots.values().any(Spot::in_requests) || parts.iter().all(|part| part.turn().is_none()))
    }

    /// The most that a drained locality keeps for others. A drain waits for no hold-down or ramp.
    fn drain_cap(&self, place: &PlannedLocality, history: Option<&History>) -> Option<f64> {
        let left = match place.carries {
            Carries::FractionOfLoad(fraction) => fraction,
            Carries::RequestsPerSecond(rate) => {
                let demand = self.view.demand.get(&self.target.client).copied().unwrap_or_default();
                rate / demand.max(f64::MIN_POSITIVE)
            }
        };
        history?.keeps_draining(left.min(1.0).max(place.share), self.now)
    }

    fn part(&self, spot: &Spot<'_>, after: (usize, &PlannedLocality), history: Option<&History>) -> Part {
        let (priority, place) = after;
        let served = self.counts_as_served(spot);
        let recovery = history.and_then(|history| history.ceiling(served, place.share, self.now));
        // In a first plan, a stale locality has no previous share to be capped at.
        let stale = self.previous.is_some() && spot.stale && !spot.is_released();
        let stale = (stale && place.share > served).then_some(served);
        // Only the solver may decide that load from a degraded path leaves the region, or fits within a capacity.
        let barred = self.displaces && (place.tier == Tier::Distant || spot.in_requests());
        let room = health(place) > 0.0 && has_room(place) && !spot.stale && spot.limit.is_none() && !barred;
        let floor = history.and_then(|history| history.floor(place.share, self.now)).filter(|_| !spot.lost_all());
        Part {
            to: place.share,
            keeps: spot.keeps().min(served).min(spot.cap()),
            ceiling: recovery.into_iter().chain(stale).chain(self.warm_up(spot)).reduce(f64::min),
            floor: floor.map(|floor| floor.min(spot.cap())),
            steps_in: room.then(|| (priority, f64::from(place.weight.get()))),
            others: stale.is_some() || self.starting(),
        }
    }

    /// `released` is true if a hold-down is being overridden.
    fn decide(&self, histories: &BTreeMap<Locality, History>, changes: &[Change<'_>], released: bool) -> Decision {
        let go = |step| Decision { step, next: None, drifting: None, returning: None };
        let Some(previous) = self.previous.filter(|previous| !self.must_move(previous)) else { return go(Step::All) };
        let gap = changes.iter().map(|(_, change)| change.abs()).fold(0.0, f64::max);
        if gap < SAME {
            return go(Step::Stay);
        }
        if released && gap >= DEAD_BAND {
            return go(Step::All);
        }
        let ramping = self.is_ramping(histories);
        let leaving = self.spots.values().any(|spot| spot.share() > 0.0 && (spot.lost_some() || spot.is_draining()));
        if self.surge.left(self.now).is_some() && !ramping && !leaving {
            return Decision { drifting: previous.drifting, returning: previous.returning, ..go(Step::Stay) };
        }
        // Load returns to a limited path only because the others are full, perhaps with other sources' calls.
        let is_forced_back = |spot: &Spot<'_>| spot.limit.is_some() && spot.target_share() > spot.share() + DEAD_BAND;
        if self.spots.values().any(is_forced_back)
            || relieves_overload(changes, &self.target.client, self.view, self.policy)
        {
            return go(Step::All);
        }
        if gap < DEAD_BAND && !ramping {
            let since = previous.drifting.unwrap_or(self.now);
            let wait = if relieves_full(changes) { BETWEEN_MOVES } else { self.policy.locality.failback.hold_down };
            return match left(since.saturating_add(wait), self.now) {
                None => go(Step::All),
                next => Decision { next, drifting: Some(since), ..go(Step::Stay) },
            };
        }
        let returns = is_return(changes);
        // Load also returns slowly when the demand or the estimate that made it spill is no longer known.
        let measured = self.spots.values().any(Spot::in_requests) || (returns && previous.may_spill());
        // A ramp sets its own speed, and would never finish if each step closed only part of the gap.
        if ramping || leaving || !measured {
            return go(Step::All);
        }
        let returning = returns.then(|| previous.returning.unwrap_or(Return::new(self.now)).with_room_for(gap));
        let due = previous.moved.saturating_add(BETWEEN_MOVES).max(returning.map_or(Duration::ZERO, Return::due));
        if let next @ Some(_) = left(due, self.now) {
            return Decision { next, returning, ..go(Step::Stay) };
        }
        let (step, returning) = match returning.map(|returning| returning.step(gap, self.now)) {
            None => (Step::Part(PART_OF_GAP), None),
            Some((share, returning)) => (share.map_or(Step::Stay, |share| Step::Part(share / gap)), Some(returning)),
        };
        Decision { next: Some(BETWEEN_MOVES), returning, ..go(step) }
    }

    /// Whether a locality with a share is ramping, or was in the last plan, so that the ramp's final step is due.
    fn is_ramping(&self, histories: &BTreeMap<Locality, History>) -> bool {
        self.spots.iter().any(|(locality, spot)| {
            let was = spot.before.is_some_and(|before| matches!(before.because, Reason::Ramping { .. }));
            let is = || histories.get(*locality).and_then(|history| history.ramping_from(self.now)).is_some();
            was || (spot.share().max(spot.target_share()) > 0.0 && is())
        })
    }

    /// Whether the shares must change immediately: a serving locality is unusable, or the policy or a limit changed.
    fn must_move(&self, previous: &Paced) -> bool {
        let serving = || self.spots.values().filter(|spot| spot.share() > 0.0);
        // A restart advances drains and restarts recoveries, but must not undo a spill.
        let resets = || !previous.may_spill() || serving().any(|spot| spot.is_draining() || spot.recovering.is_some());
        let used = |spot: &Spot<'_>| spot.share() > 0.0 || spot.target_share() > 0.0;
        (previous.restarted && resets())
            || previous.policy != self.policy.locality
            || (previous.capacity != self.policy.capacity && !previous.restarted)
            || serving().next().is_none()
            || previous.plan.dropped() > 0.0
            || serving().any(|spot| spot.lost_all() || (spot.cap() == 0.0 && spot.limit == Some(Limit::Unreachable)))
            || self.spots.values().any(|spot| spot.limit != spot.limit_before && used(spot))
    }

    fn because(&self, place: &PlannedLocality, share: f64, history: Option<&History>) -> Reason {
        let less = share < place.share - SAME;
        let more = share > place.share + SAME;
        let held = history.is_some_and(|history| history.ceiling(share, place.share, self.now).is_some());
        match history.and_then(|history| history.ramping_from(self.now)) {
            Some(from) if less || more => Reason::Ramping { from, to: place.share },
            _ if less && held => Reason::HeldDown,
            _ if less && self.spots.get(&place.locality).is_some_and(|spot| spot.stale) => Reason::ClusterStale,
            _ if less && self.spots.get(&place.locality).is_some_and(|spot| self.warm_up(spot).is_some()) => {
                Reason::Ramping { from: 0.0, to: place.share }
            }
            _ if more && place.share == 0.0 => Reason::TakesExcess,
            _ => place.because.clone(),
        }
    }
}

/// The time until `then`; `None` once it is reached.
fn left(then: Duration, now: Duration) -> Option<Duration> {
    then.checked_sub(now).filter(|left| !left.is_zero())
}

/// The fraction of a locality's endpoints that are ready; 0 if it is marked unhealthy.
fn health(place: &PlannedLocality) -> f64 {
    if place.unhealthy || place.total == 0 { 0.0 } else { f64::from(place.ready) / f64::from(place.total) }
}

fn in_requests(place: &PlannedLocality) -> bool {
    matches!(place.carries, Carries::RequestsPerSecond(_))
}

/// Whether a locality could take more than its target share.
fn has_room(place: &PlannedLocality) -> bool {
    !matches!(
        place.because,
        Reason::Full { .. } | Reason::Overload | Reason::Drained { .. } | Reason::DrainedButLast { .. }
    )
}

/// How far [`Pacer::decide`] moves the served shares toward the desired ones.
pub(super) struct Decision {
    pub(super) step: Step,
    next: Option<Duration>,
    drifting: Option<Duration>,
    returning: Option<Return>,
}

pub(super) enum Step {
    Stay,
    /// This fraction of the gap.
    Part(f64),
    All,
}
