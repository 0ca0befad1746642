//! The part of `explain` that shows what a plan is based on: demand, capacity and path health.

use portolan_topology::feedback::{CapacitySource, Limit, Mode};
use portolan_topology::names::Locality;
use portolan_topology::plan::Load;

use super::NONE;
use crate::admin::model::PlanBasis;
use crate::cli::format::table;
use crate::feedback::paths::percent;

/// Why `destination` has its share: the state of the path if that limits it, and otherwise the planner's `reason`.
pub(super) fn because(basis: &PlanBasis, destination: &Locality, reason: String) -> String {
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

/// The load and capacity of each destination, if any is known, and notes on paths and modes.
pub(super) fn figures(basis: &PlanBasis) -> String {
    let mut text = String::new();
    if basis.loads.iter().any(|load| load.requests_per_second > 0.0 || load.capacity.is_some()) {
        let header = ["LOCALITY", "LOAD", "CAPACITY", "SOURCE", "UTIL", "CONSTRAINT"];
        let demand = basis.demand.map_or("not reported".to_owned(), rate);
        let table = table(&header, &basis.loads.iter().map(row).collect::<Vec<_>>());
        text = format!("\nDemand from this zone: {demand}. Planned load from all zones:\n{table}");
    }
    for path in &basis.paths {
        text.push_str(&format!("! {path}\n"));
    }
    let modes = basis.modes;
    let mechanisms = [
        ("unreachable paths", modes.unreachable),
        ("degraded paths", modes.degraded),
        ("capacity estimates", modes.capacity),
    ];
    for (mode, effect) in [(Mode::Observe, "reported, but they shift no traffic"), (Mode::Off, "not measured")] {
        let names: Vec<&str> = mechanisms.iter().filter(|(_, it)| *it == mode).map(|(name, _)| *name).collect();
        if !names.is_empty() {
            text.push_str(&format!("! {effect} ({mode:?}): {}\n", names.join(", ")));
        }
    }
    text
}

fn row(load: &Load) -> Vec<String> {
    let source = match load.capacity_source {
        Some(CapacitySource::Configured) => "configured",
        Some(CapacitySource::Learned) => "learned under load",
        Some(CapacitySource::Reported) => "ORCA",
        Some(_) => "other localities",
        None => NONE,
    };
    vec![
        load.locality.to_string(),
        rate(load.requests_per_second),
        load.capacity.map_or("unknown".to_owned(), rate),
        source.to_owned(),
        load.utilization.map_or(NONE.to_owned(), percent),
        load.constraint.map_or(NONE.to_owned(), |constraint| constraint.to_string()),
    ]
}

fn rate(requests_per_second: f64) -> String {
    format!("{:.0} rps", requests_per_second.abs())
}
