//! The reasons for a plan's shares, as `portolan explain` and the dashboard give them.

use portolan_core::catalog::Duplicate;
use portolan_topology::estimate::PathState;
use portolan_topology::feedback::{Limit, Mode};
use portolan_topology::names::Locality;
use portolan_topology::plan::{Plan, PlannedLocality, Reason, Tier};

use crate::admin::model::{Explained, PlanBasis};
use crate::feedback::paths::{PathShown, percent};

/// A tier, as tables show it.
pub fn tier(tier: &Tier) -> String {
    match tier {
        Tier::Zone => "zone".to_owned(),
        Tier::ZoneElsewhere => "zone, elsewhere".to_owned(),
        Tier::Region => "region".to_owned(),
        Tier::Failover { percent } => format!("failover {percent}%"),
        Tier::Distant => "distant".to_owned(),
        Tier::Weighted { percent } => format!("weight {percent}%"),
    }
}

/// A tier's name for use within a sentence.
fn tier_word(tier: &Tier) -> &'static str {
    match tier {
        Tier::Zone | Tier::ZoneElsewhere => "zone",
        Tier::Region => "region",
        Tier::Failover { .. } => "failover",
        Tier::Distant => "distant",
        Tier::Weighted { .. } => "weighted",
    }
}

/// The planner's reason for the share of `planned`.
pub fn because(planned: &PlannedLocality, plan: &Plan) -> String {
    match &planned.because {
        Reason::Nearest => "nearest, with enough capacity".to_owned(),
        Reason::Full { demand: Some(demand), target_utilization_percent: Some(target) } => {
            format!("full: demand {demand:.0} rps, target {target}%")
        }
        Reason::Full { .. } => format!("full: {} of {} ready", planned.ready, planned.total),
        Reason::TakesExcess => match full_before(planned, plan) {
            Some(tier) => format!("overflow from the {tier} tier"),
            None => "overflow from nearer tiers".to_owned(),
        },
        Reason::NearerHasRoom { tier } => format!("{tier} has spare capacity"),
        Reason::ByWeight => "by weight".to_owned(),
        Reason::Overload => "all tiers are overloaded: load is spread by ready capacity".to_owned(),
        Reason::NothingReady => "no ready endpoints".to_owned(),
        Reason::Drained { drain } => format!("drained by {drain}"),
        Reason::DrainedButLast { drain } => format!("drained by {drain}, but no other endpoints are ready"),
        Reason::ClusterFailed => "its cluster has failed".to_owned(),
        Reason::ClusterStale => "its cluster is stale, so its share does not grow".to_owned(),
        Reason::Ramping { from, to } => format!("ramping from {} to {}", percent(*from), percent(*to)),
        Reason::HeldDown => "recovered, in hold-down until it is stable".to_owned(),
    }
}

/// The farthest tier before `planned` that is full.
fn full_before(planned: &PlannedLocality, plan: &Plan) -> Option<&'static str> {
    let ordered = plan.by_tier();
    let before = ordered.iter().take_while(|other| other.locality != planned.locality);
    let full = before.filter(|other| other.share > 0.0 && other.tier != planned.tier);
    full.last().map(|other| tier_word(&other.tier))
}

/// Why `destination` has its share: the state of the path if that limits it, and otherwise the planner's `reason`.
pub fn because_of_path(basis: &PlanBasis, destination: &Locality, reason: String) -> String {
    let path = basis.paths.iter().find(|path| path.status.destination == *destination);
    let limit = basis.limits.iter().find(|it| it.destination == *destination).map(|it| it.limit);
    match (path, limit) {
        (Some(path), Some(_)) => path.verdict(),
        (Some(path), None) => format!("{reason}; {}", path.verdict()),
        (None, Some(Limit::Unreachable)) => "unreachable, according to the client's cluster".to_owned(),
        (None, Some(limit)) => format!("limited to {} by the client's cluster", percent(limit.share())),
        (None, None) => reason,
    }
}

/// Notes that accompany a plan's table, one sentence each.
pub fn caveats(explained: &Explained, basis: &PlanBasis) -> Vec<String> {
    let mut notes: Vec<String> = basis.paths.iter().map(ToString::to_string).collect();
    let modes = basis.modes;
    let mechanisms = [
        ("unreachable paths", modes.unreachable),
        ("degraded paths", modes.degraded),
        ("capacity estimates", modes.capacity),
    ];
    for (mode, effect) in [(Mode::Observe, "reported, but they shift no traffic"), (Mode::Off, "not measured")] {
        let names: Vec<&str> = mechanisms.iter().filter(|(_, it)| *it == mode).map(|(name, _)| *name).collect();
        if !names.is_empty() {
            notes.push(format!("{effect} ({mode:?}): {}", names.join(", ")));
        }
    }
    let is_observed = |path: &PathShown| path.status.state == PathState::Suspect && !path.status.enforced;
    if modes.outages_only && modes.degraded == Mode::Enforce && basis.paths.iter().any(is_observed) {
        notes.push(
            "a path is left only if nearly every call fails; `pathHealth: Enforce` also leaves partial faults".into(),
        );
    }
    notes.extend(basis.notes.iter().cloned());
    notes.extend(explained.plan.omitted.iter().map(|omitted| format!("{}: {}", omitted.cluster, omitted.because)));
    notes.extend(explained.waiting.iter().map(|locality| format!("{locality}: its endpoint list has not arrived yet")));
    for Duplicate { address, kept, dropped } in &explained.duplicates {
        notes.push(format!("duplicate address {address} in {kept} and {dropped}; served in {kept}"));
    }
    if explained.routes > 0 {
        let service = &explained.service;
        let routes = match explained.routes {
            1 => "1 route (HTTPRoute, GRPCRoute) decides".to_owned(),
            more => format!("{more} routes (HTTPRoute, GRPCRoute) decide"),
        };
        notes.push(format!(
            "{routes} where calls to {service} go; this table covers the calls routed to the service itself"
        ));
    }
    if !explained.watched {
        notes.push(
            "no client in that locality subscribes to the service here; this is the plan that one would get".to_owned(),
        );
    }
    notes
}
