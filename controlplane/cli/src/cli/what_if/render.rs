//! A prediction as tables.

use std::collections::BTreeSet;

use portolan_core::catalog::what_if::model::{Case, Outcome, Prediction, Row, ServicePrediction, UNKNOWN_CAPACITY};
use portolan_topology::feedback::CapacitySource;
use portolan_topology::names::ServiceId;

use crate::cli::format::table;

/// With more services than this, only those that are not ok are listed.
const FEW_SERVICES: usize = 10;
/// The maximum number of names in one sentence.
const FEW_NAMES: usize = 5;

pub(in crate::cli) fn prediction(prediction: &Prediction, wide: bool) -> String {
    let brief = prediction.cases.len() > 1 && !wide;
    let mut text: String = prediction.cases.iter().map(|it| case(it, brief, wide)).collect();
    text.push_str(&format!(
        "{}Assumptions, as seen from {}:\n",
        if text.ends_with("\n\n") { "" } else { "\n" },
        prediction.cluster
    ));
    for assumption in prediction.assumptions.iter().chain(&capacity_notes(prediction)) {
        text.push_str(&format!("  {assumption}\n"));
    }
    text
}

/// Renders one case. `brief` omits the locality table and the services that are ok.
fn case(case: &Case, brief: bool, wide: bool) -> String {
    // A doubt about every service singles out none.
    let is_general =
        |doubt| case.services.len() > FEW_SERVICES && case.services.iter().all(|it| it.doubts.contains(doubt));
    let doubts = BTreeSet::from_iter(case.services.iter().flat_map(troubles));
    let specific = BTreeSet::from_iter(doubts.iter().copied().filter(|doubt| !is_general(*doubt)));
    let is_affected = |service: &&ServicePrediction| {
        service.after.outcome != Outcome::Ok || service.doubts.iter().any(|doubt| specific.contains(doubt))
    };
    let outcomes: BTreeSet<Outcome> = case.services.iter().map(|service| service.after.outcome).collect();
    let count = |outcome| case.services.iter().filter(|service| service.after.outcome == outcome).count();
    let counts = Vec::from_iter(outcomes.into_iter().rev().map(|outcome| format!("{} {outcome}", count(outcome))));
    let counts = if counts.is_empty() { "none".to_owned() } else { counts.join(", ") };
    let doubted = case.services.iter().filter(|service| !service.doubts.is_empty()).count();
    let doubted = if doubted > 0 { format!("; {doubted} in doubt") } else { String::new() };
    let mut text = format!("{} (services: {counts}{doubted})\n", case.name);
    let mut add = |header: &[&str], rows: Vec<Vec<String>>| {
        if !rows.is_empty() {
            text.extend(table(header, &rows).lines().map(|line| format!("  {line}\n")));
            text.push('\n');
        }
    };
    if !brief {
        let header = ["LOCALITY", "SHARE", "REQ/S", "UTILIZATION", "READY"];
        add(&header, case.localities.iter().map(locality_row).collect());
    }
    let all = wide || (!brief && case.services.len() <= FEW_SERVICES);
    let services = case.services.iter().filter(|service| all || is_affected(service));
    add(
        &["SERVICE", "OUTCOME", "REQ/S", "UTILIZATION", "CAPACITY", "PODS NEEDED"],
        services.map(service_row).collect(),
    );
    let flows = case.services.iter().filter(|_| wide).flat_map(|service| {
        service.flows.iter().map(|flow| {
            let rates = change(rate(flow.before), rate(flow.after));
            vec![service.service.to_string(), flow.source.to_string(), flow.destination.to_string(), rates]
        })
    });
    add(&["SERVICE", "FROM", "TO", "REQ/S"], flows.collect());
    text.extend(doubts.into_iter().map(|doubt| format!("  ! {doubt}\n")));
    text
}

/// The doubts that its row does not explain.
fn troubles(service: &ServicePrediction) -> impl Iterator<Item = &String> {
    service.doubts.iter().filter(|doubt| *doubt != UNKNOWN_CAPACITY)
}

fn locality_row(Row { locality, before, after, .. }: &Row) -> Vec<String> {
    vec![
        locality.to_string(),
        change(percent(Some(before.share)), percent(Some(after.share))),
        change(rate(before.requests_per_second), rate(after.requests_per_second)),
        change(percent(before.utilization), percent(after.utilization)),
        change(before.ready.to_string(), after.ready.to_string()),
    ]
}

fn service_row(service: &ServicePrediction) -> Vec<String> {
    let ServicePrediction { before, after, .. } = service;
    let capacity = match service.capacity_source {
        None => "unknown",
        Some(CapacitySource::Configured) => "configured",
        Some(_) => "estimated",
    };
    let short = service.localities.iter().filter(|row| row.pods_needed > 0);
    let pods = match (service.pods_needed, names(short.map(|row| format!("{} in {}", row.pods_needed, row.locality)))) {
        (None, _) if after.outcome != Outcome::Ok => "unknown".to_owned(),
        (None | Some(0), _) => "-".to_owned(),
        (Some(pods), None) => format!("+{pods}"),
        (Some(pods), Some(localities)) => format!("+{pods} ({localities})"),
    };
    let doubt = if service.doubts.is_empty() { "" } else { " (in doubt)" };
    vec![
        service.service.to_string(),
        change(before.outcome.to_string(), after.outcome.to_string()) + doubt,
        change(rate(before.demand), rate(after.demand)),
        change(percent(before.utilization), percent(after.utilization)),
        capacity.to_owned(),
        pods,
    ]
}

/// Notes on the services whose capacity or demand is estimated or unknown.
fn capacity_notes(prediction: &Prediction) -> Vec<String> {
    let of = |wanted: fn(&ServicePrediction) -> bool| {
        let services = prediction.cases.iter().flat_map(|case| &case.services).filter(|service| wanted(service));
        names(services.map(|service| &service.service).collect::<BTreeSet<&ServiceId>>())
    };
    let notes = [
        (
            "Capacity is estimated",
            of(|it| it.before.demand > 0.0 && it.capacity_source > Some(CapacitySource::Configured)),
        ),
        (
            "Capacity is unknown, so overload cannot be predicted",
            of(|it| it.before.demand > 0.0 && it.capacity_source.is_none()),
        ),
        ("No client reports any demand", of(|it| it.before.demand <= 0.0)),
    ];
    notes.into_iter().filter_map(|(note, services)| Some(format!("{note}: {}.", services?))).collect()
}

/// The first few of `all`, and how many more there are. `None` if there is none.
pub(in crate::cli) fn names(all: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let mut all = all.into_iter();
    let first = Vec::from_iter(all.by_ref().take(FEW_NAMES).map(|name| name.to_string())).join(", ");
    match all.count() {
        0 => Some(first).filter(|first| !first.is_empty()),
        more => Some(format!("{first} and {more} more")),
    }
}

fn change(before: String, after: String) -> String {
    if before == after { before } else { format!("{before} -> {after}") }
}

fn percent(fraction: Option<f64>) -> String {
    fraction.map_or("-".to_owned(), |fraction| format!("{:.0}%", 100.0 * fraction))
}

fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 9.95 { format!("{per_second:.1}") } else { format!("{per_second:.0}") }
}
