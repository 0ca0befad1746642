//! What a service port needs only while its estimator runs: its calls, and its destinations in the estimator's form. Pure.

use std::sync::Arc;
use std::time::Duration;

use portolan_core::catalog::model::{Endpoints, ServedService};
use portolan_topology::estimate::{Destination, Destinations, Estimator};
use portolan_topology::feedback::Estimate;
use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::Locality;
use portolan_topology::plan::{PlannedLocality, Route};
use portolan_topology::service::{Endpoint, Health};
use xxhash_rust::xxh3::xxh3_64;

use super::outflow::Outflow;
use super::refusal::Refusal;

/// The time constant of the request rate to each destination.
const RATE_OVER: Duration = Duration::from_secs(5);

/// The served plans of a port, by source locality.
pub(super) type Plans = FlatMap<Locality, Arc<ServedService>>;

/// Each destination of `plans` with its endpoints. A destination that several sources have is repeated.
pub(super) fn listed(plans: &Plans) -> impl Iterator<Item = (&PlannedLocality, &Endpoints)> {
    plans.values().flat_map(|served| {
        let planned = served.plan.priorities.iter().flatten();
        planned.filter_map(|planned| Some((planned, served.endpoints.get(&planned.locality)?)))
    })
}

pub(super) fn endpoints<'a>(plans: &'a Plans, destination: &Locality) -> Option<&'a Endpoints> {
    plans.values().find_map(|served| served.endpoints.get(destination))
}

/// The destinations that get calls.
pub(super) fn in_use(plans: &Plans) -> impl Iterator<Item = &Locality> {
    plans.values().flat_map(|served| destinations(served))
}

/// The same for one plan.
pub(super) fn destinations(served: &ServedService) -> impl Iterator<Item = &Locality> {
    served.plan.priorities.first().into_iter().flatten().map(|it| &it.locality)
}

/// The localities that the clients of a plan may call, with its standbys.
pub(super) fn usable(served: &ServedService) -> impl Iterator<Item = &Locality> {
    served.plan.priorities.iter().flatten().filter(|it| !it.unhealthy && it.ready > 0).map(|it| &it.locality)
}

pub(super) fn ready(endpoints: &[Endpoint]) -> impl Iterator<Item = &Endpoint> {
    endpoints.iter().filter(|endpoint| endpoint.health == Health::Ready)
}

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Without the standbys that the estimator has never looked at.
    pub(super) destinations: Destinations,
    pub(super) silent_until: FlatMap<Locality, Duration>,
    pub(super) remote_loads: FlatMap<Locality, f64>,
    pub(super) estimates: FlatMap<Locality, Estimate>,
    /// When those two were computed, and whether the service has not been planned again since.
    pub(super) remote_loads_at: (Duration, bool),
    /// This cluster's requests per second to each destination, as of the last sample.
    pub(super) rates: FlatMap<Locality, f64>,
    pub(super) outflow: Outflow,
    pub(super) refusal: Refusal,
    pub(super) last_sample: Option<Duration>,
    /// When a client last reported, with or without calls.
    pub(super) last_report: Option<Duration>,
}

impl Activity {
    /// Follows a change of the served plans.
    pub(super) fn follow(&mut self, before: &Plans, now: &Plans) {
        self.destinations.retain(|locality, destination| {
            let Some((planned, list)) = listed(now).find(|(it, _)| it.locality == *locality) else { return false };
            if endpoints(before, locality) != Some(list) {
                describe(destination, list, planned.route);
            }
            true
        });
        self.silent_until.retain(|source, _| now.contains_key(source));
        self.rates.retain(|destination, _| endpoints(now, destination).is_some());
    }

    /// Adds the destinations that the next step of `estimator` needs.
    pub(super) fn prepare(&mut self, plans: &Plans, estimator: &Estimator) {
        for locality in in_use(plans).chain(estimator.destinations()) {
            if !self.destinations.contains_key(locality)
                && let Some((planned, list)) = listed(plans).find(|(it, _)| it.locality == *locality)
            {
                describe(self.destinations.entry(locality.clone()).or_default(), list, planned.route);
            }
        }
    }

    /// Ages the rates up to a new sample.
    pub(super) fn sampled(&mut self, now: Duration) {
        let decay = self.decay(now);
        self.rates.values_mut().for_each(|rate| *rate *= decay);
        self.last_sample = Some(now);
    }

    pub(super) fn add_calls(&mut self, destination: &Locality, issued: f64) {
        *self.rates.get_or_insert_with(destination, f64::default) += issued / RATE_OVER.as_secs_f64();
    }

    /// This cluster's requests per second to each destination.
    pub(super) fn rates(&self, now: Duration) -> impl Iterator<Item = (&Locality, f64)> {
        let decay = self.decay(now);
        self.rates.iter().map(move |(destination, rate)| (destination, rate * decay))
    }

    fn decay(&self, now: Duration) -> f64 {
        self.last_sample.map_or(0.0, |at| (-now.saturating_sub(at).div_duration_f64(RATE_OVER)).exp())
    }
}

fn describe(destination: &mut Destination, endpoints: &[Endpoint], route: Route) {
    destination.endpoints = ready(endpoints).map(|endpoint| xxh3_64(endpoint.address.to_string().as_bytes())).collect();
    let weights = ready(endpoints).filter(|_| route == Route::Direct).map(|endpoint| f64::from(endpoint.weight.get()));
    destination.weight = weights.fold(0.0, |sum, weight| sum + weight);
}
