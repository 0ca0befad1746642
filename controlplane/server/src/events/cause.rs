//! Explains one change of a plan, from the planner's reasons and the inputs that differ. Pure.

use std::collections::BTreeMap;
use std::fmt;

use portolan_core::catalog::model::ServedService;
use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::plan::{Carries, PlannedLocality, Reason, Route};
use portolan_topology::policy::{ActiveDrain, Scope};

/// Shares that differ by less than this are equal.
const EPSILON: f64 = 1e-6;

/// Why traffic moved. Shifts with equal causes are merged, so a cause names no service.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Cause {
    Drain(String),
    DrainEnded(String),
    Policy,
    Topology,
    ClusterFailed(ClusterName),
    EndpointsLost(ClusterName),
    /// The number of ready endpoints has not dropped, but the expected number is higher.
    EndpointsUnready(ClusterName),
    PathUnhealthy(ClusterName),
    PathRecovered(ClusterName),
    Recovery(ClusterName),
    Overload(ClusterName),
    Rebalance,
}

impl Cause {
    /// Its name in JSON.
    pub(super) fn code(&self) -> &'static str {
        match self {
            Self::Drain(_) => "drain",
            Self::DrainEnded(_) => "drainEnded",
            Self::Policy => "policy",
            Self::Topology => "topology",
            Self::ClusterFailed(_) => "clusterFailed",
            Self::EndpointsLost(_) | Self::EndpointsUnready(_) => "endpointsLost",
            Self::PathUnhealthy(_) => "pathUnhealthy",
            Self::PathRecovered(_) => "pathRecovered",
            Self::Recovery(_) => "recovery",
            Self::Overload(_) => "overload",
            Self::Rebalance => "rebalance",
        }
    }

    /// Whether a step with this cause is part of a shift that began with `first`. Only the first step of a ramp back shows
    /// what started it.
    pub(super) fn continues(&self, first: &Self) -> bool {
        matches!((first, self), (Self::DrainEnded(_) | Self::PathRecovered(_), Self::Recovery(_))) || self == first
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain(name) => write!(f, "drained by {name}"),
            Self::DrainEnded(name) => write!(f, "the drain {name} ended"),
            Self::Policy => f.write_str("the locality policy changed"),
            Self::Topology => f.write_str("the failover order of the topology changed"),
            Self::ClusterFailed(cluster) => write!(f, "cluster {cluster} failed"),
            Self::EndpointsLost(cluster) => write!(f, "cluster {cluster} lost ready endpoints"),
            Self::EndpointsUnready(cluster) => write!(f, "too few endpoints are ready in cluster {cluster}"),
            Self::PathUnhealthy(cluster) => write!(f, "calls to cluster {cluster} fail or are slow"),
            Self::PathRecovered(cluster) => write!(f, "calls to cluster {cluster} are recovering"),
            Self::Recovery(cluster) => write!(f, "endpoints in cluster {cluster} became available"),
            Self::Overload(cluster) => write!(f, "demand exceeds the capacity in cluster {cluster}"),
            Self::Rebalance => f.write_str("demand or capacity changed"),
        }
    }
}

/// State that is needed to explain a change and is not part of the plan.
pub(super) struct Context<'a> {
    pub(super) has_failed: &'a dyn Fn(&ClusterName) -> bool,
    /// Whether path health limits the plan's path to a destination, or recently did.
    pub(super) is_limited: &'a dyn Fn(&Locality) -> bool,
}

/// The localities that get traffic, with their shares.
pub(super) fn shares(served: &ServedService) -> impl Iterator<Item = (&Locality, f64)> {
    let first = served.plan.priorities.first().into_iter().flatten();
    first.filter(|it| it.share > 0.0).map(|it| (&it.locality, it.share))
}

pub(super) fn is_ramping(served: &ServedService) -> bool {
    served.plan.priorities.iter().flatten().any(ramps)
}

/// Whether a change may begin, continue or end a shift. Most changes of endpoints do not.
pub(super) fn is_relevant(before: &ServedService, after: &ServedService) -> bool {
    !shares(before).eq(shares(after))
        || before.policy.drains != after.policy.drains
        || is_ramping(before) != is_ramping(after)
}

fn ramps(planned: &PlannedLocality) -> bool {
    matches!(planned.because, Reason::Ramping { .. })
}

/// One destination in both plans.
struct Destination<'a> {
    locality: &'a Locality,
    before: Option<&'a PlannedLocality>,
    after: Option<&'a PlannedLocality>,
}

impl Destination<'_> {
    fn gain(&self) -> f64 {
        self.after.map_or(0.0, |it| it.share) - self.before.map_or(0.0, |it| it.share)
    }

    fn ready(&self) -> (u32, u32) {
        (self.before.map_or(0, |it| it.ready), self.after.map_or(0, |it| it.ready))
    }

    fn either(&self, holds: impl Fn(&PlannedLocality) -> bool) -> bool {
        self.before.into_iter().chain(self.after).any(holds)
    }

    fn is_now(&self, holds: impl Fn(&Reason) -> bool) -> bool {
        self.after.is_some_and(|it| holds(&it.because))
    }

    /// Whether `drain` may apply here. Plans hide the zones behind a gateway, so any zone drain may apply to one.
    fn is_under(&self, drain: &ActiveDrain) -> bool {
        let hidden = matches!(drain.scope, Scope::Zone(_)) && self.either(|it| it.route == Route::Gateway);
        hidden || drain.scope.contains(self.locality)
    }

    fn cluster(&self) -> ClusterName {
        self.locality.cluster.clone()
    }
}

/// The cause of a change; `None` if no traffic moves or is about to.
pub(super) fn of(before: &ServedService, after: &ServedService, context: &Context<'_>) -> Option<Cause> {
    let mut all: BTreeMap<&Locality, Destination<'_>> = BTreeMap::new();
    for (served, is_after) in [(before, false), (after, true)] {
        for planned in served.plan.priorities.iter().flatten() {
            let locality = &planned.locality;
            let destination = all.entry(locality).or_insert(Destination { locality, before: None, after: None });
            *(if is_after { &mut destination.after } else { &mut destination.before }) = Some(planned);
        }
    }
    let mut all: Vec<_> = all.into_values().collect();
    all.sort_by(|a, b| b.gain().abs().total_cmp(&a.gain().abs()));
    let losers = || all.iter().filter(|it| it.gain() < -EPSILON);
    let gainers = || all.iter().filter(|it| it.gain() > EPSILON);

    // The first step of a drain's ramp may move nothing.
    let (old, new) = (&before.policy.drains, &after.policy.drains);
    let serving = || all.iter().filter(|it| it.either(|planned| planned.share > 0.0));
    if let Some(drain) = new.iter().find(|drain| !old.contains(drain) && serving().any(|it| it.is_under(drain))) {
        return Some(Cause::Drain(drain.name.clone()));
    }
    let returning = || all.iter().filter(|it| it.gain() > EPSILON || it.after.is_some_and(ramps));
    let mut ended = old.iter().filter(|drain| new.iter().all(|it| it.name != drain.name));
    if let Some(drain) = ended.find(|drain| returning().any(|it| it.is_under(drain))) {
        return Some(Cause::DrainEnded(drain.name.clone()));
    }
    losers().chain(gainers()).next()?;
    if before.policy.locality != after.policy.locality {
        return Some(Cause::Policy);
    }
    let failed = |it: &&Destination<'_>| {
        it.is_now(|reason| *reason == Reason::ClusterFailed)
            || (it.after.is_none() && (context.has_failed)(&it.locality.cluster))
    };
    let lost = |it: &&Destination<'_>| it.ready().1 < it.ready().0;
    let limited = |it: &&Destination<'_>| (context.is_limited)(it.locality);
    let drain = |it: &Destination<'_>| Some(Cause::Drain(new.iter().find(|drain| it.is_under(drain))?.name.clone()));
    let recovers = |it: &&Destination<'_>| {
        it.ready().1 > it.ready().0
            || it.either(|planned| ramps(planned) || matches!(planned.because, Reason::HeldDown | Reason::ClusterStale))
    };
    let by_demand = |it: &&Destination<'_>| {
        it.after.is_some_and(|planned| match planned.because {
            Reason::Full { demand, .. } => demand.is_some(),
            Reason::Overload => matches!(planned.carries, Carries::RequestsPerSecond(_)),
            _ => false,
        })
    };
    let full = |it: &&Destination<'_>| it.is_now(|reason| matches!(reason, Reason::Full { .. } | Reason::Overload));
    let unready = |it: &&Destination<'_>| full(it) && it.after.is_some_and(|planned| planned.ready < planned.total);
    let reordered = |it: &Destination<'_>| it.before.zip(it.after).is_some_and(|(a, b)| a.tier != b.tier);
    // Rules are tried from the most specific. Within a rule, the largest change wins.
    let cause = (losers().find(failed).map(|it| Cause::ClusterFailed(it.cluster())))
        .or_else(|| losers().find(lost).map(|it| Cause::EndpointsLost(it.cluster())))
        .or_else(|| losers().filter(|it| it.either(ramps)).find_map(drain))
        .or_else(|| losers().find(limited).map(|it| Cause::PathUnhealthy(it.cluster())))
        .or_else(|| gainers().find(limited).map(|it| Cause::PathRecovered(it.cluster())))
        .or_else(|| gainers().find(recovers).map(|it| Cause::Recovery(it.cluster())))
        .or_else(|| all.iter().any(reordered).then_some(Cause::Topology))
        .or_else(|| losers().find_map(drain))
        .or_else(|| losers().find(by_demand).map(|it| Cause::Overload(it.cluster())))
        .or_else(|| losers().find(unready).map(|it| Cause::EndpointsUnready(it.cluster())));
    Some(cause.unwrap_or(Cause::Rebalance))
}

#[cfg(test)]
mod tests {
    use portolan_core::fixtures::{place, place_in, planned, service};

    use super::*;

    #[test]
    fn unready_endpoints_are_not_blamed_on_demand() {
        let plan = |share: f64, total, because| {
            let near = PlannedLocality { share, ready: 3, total, because, ..planned(&place("a"), 1) };
            let far = PlannedLocality { share: 1.0 - share, ..planned(&place_in("use1-b", "b"), 1) };
            service(vec![vec![near, far]], []).to_model()
        };
        let context = Context { has_failed: &|_| false, is_limited: &|_| false };
        for because in [Reason::Full { demand: None, target_utilization_percent: None }, Reason::Overload] {
            let cause = of(&plan(1.0, 3, Reason::Nearest), &plan(0.47, 9, because), &context).unwrap();
            assert_eq!(cause.to_string(), "too few endpoints are ready in cluster use1-a");
        }
    }
}
