//! Detects a service port whose calls keep leaving their region, and determines the cause. Pure.

use std::time::Duration;

use portolan_topology::estimate::PathStatus;
use portolan_topology::plan::{Carries, Plan, PlannedLocality, Reason, Tier};

/// A note is shown once more than `FRACTION` of the calls have left the region for `LASTING`.
const FRACTION: f64 = 0.05;
const LASTING: Duration = Duration::from_secs(60);

/// The fraction of a port's calls that load reports show leaving their region.
#[derive(Debug, Default)]
pub(super) struct Outflow {
    /// When the fraction rose above the threshold, and its latest value.
    high: Option<(Duration, f64)>,
}

impl Outflow {
    pub(super) fn update(&mut self, fraction: f64, now: Duration) {
        self.high = (fraction > FRACTION).then(|| (self.high.map_or(now, |(since, _)| since), fraction));
    }

    /// The note for `status`, if one is due. `plans` are those of the port's sources, and `paths` its unhealthy paths.
    pub(super) fn note<'a>(
        &self,
        plans: impl Iterator<Item = &'a Plan>,
        paths: &[PathStatus],
        now: Duration,
    ) -> Option<String> {
        let (_, fraction) = self.high.filter(|(since, _)| now >= *since + LASTING)?;
        let leaving = |plan: &Plan| -> f64 { 1.0 - at_home(plan).map(|planned| planned.share).sum::<f64>() };
        let cause = cause(plans.max_by(|a, b| leaving(a).total_cmp(&leaving(b)))?, paths);
        Some(format!("{:.0}% of calls leave the region, because {cause}", 100.0 * fraction))
    }
}

fn at_home(plan: &Plan) -> impl Iterator<Item = &PlannedLocality> {
    plan.priorities.iter().flatten().filter(|planned| planned.locality.region == plan.client.region)
}

/// Why `plan` does not keep all calls in the region. Causes are tried from the most specific.
fn cause(plan: &Plan, paths: &[PathStatus]) -> &'static str {
    let any = |holds: fn(&PlannedLocality) -> bool| at_home(plan).any(holds);
    let is_limited = |path: &PathStatus| {
        path.enforced && path.source == plan.client && path.destination.region == plan.client.region
    };
    let by_demand = |planned: &PlannedLocality| match planned.because {
        Reason::Full { demand, .. } => demand.is_some(),
        Reason::Overload => matches!(planned.carries, Carries::RequestsPerSecond(_)),
        _ => false,
    };
    if plan.priorities.iter().flatten().any(|planned| matches!(planned.tier, Tier::Weighted { .. })) {
        "its policy sets cluster weights"
    } else if !any(|planned| planned.ready > 0) {
        "no endpoint in the region is ready"
    } else if any(|planned| matches!(planned.because, Reason::Drained { .. })) {
        "endpoints in the region are drained"
    } else if paths.iter().any(is_limited) {
        "calls within the region fail or are slow"
    } else if any(|planned| matches!(planned.because, Reason::HeldDown | Reason::Ramping { .. })) {
        "a shift of traffic is not complete yet"
    } else if any(by_demand) {
        "demand exceeds the region's capacity"
    } else if any(|planned| planned.ready < planned.total) {
        "too few endpoints in the region are ready"
    } else {
        "clients do not follow their plan, or cannot connect within the region"
    }
}
