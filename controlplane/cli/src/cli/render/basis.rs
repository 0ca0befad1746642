//! The part of `explain` that shows what a plan is based on: demand and capacity.

use portolan_server::admin::model::PlanBasis;
use portolan_server::feedback::paths::percent;
use portolan_topology::feedback::CapacitySource;
use portolan_topology::plan::Load;

use super::NONE;
use crate::cli::format::table;

/// The load and capacity of each destination, if any is known.
pub(super) fn figures(basis: &PlanBasis) -> String {
    let mut text = String::new();
    if basis.loads.iter().any(|load| load.requests_per_second > 0.0 || load.capacity.is_some()) {
        let header = ["LOCALITY", "LOAD", "CAPACITY", "SOURCE", "UTIL", "CONSTRAINT"];
        let demand = basis.demand.map_or("not reported".to_owned(), rate);
        let table = table(&header, &basis.loads.iter().map(row).collect::<Vec<_>>());
        text = format!("\nDemand from this zone: {demand}. Planned load from all zones:\n{table}");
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
