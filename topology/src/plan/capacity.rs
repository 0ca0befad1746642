//! Each destination's capacity, from the most trusted source that has a figure for it.

use std::collections::BTreeMap;

use super::destinations::{Destination, LEAST, MOST, World};
use crate::feedback::{CapacitySource, Estimate};
use crate::names::Locality;

/// The requests per second at which an endpoint is planned if its figure is only a guess.
const UNLIMITED: f64 = 1e9;

/// The capacities of a service. One figure is enough to infer the others, so either all ready destinations have one or
/// none has.
pub(super) struct Capacities {
    /// By destination: the requests per second that saturate it, drains aside, and where the figure comes from.
    pub(super) figures: Vec<Option<(f64, CapacitySource)>>,
    /// By destination: the capacity that utilization is measured against, or 0 if unknown. A partial drain reduces it.
    /// A fully drained destination counts in full, because only sources with no alternative use it.
    pub(super) usable: Vec<f64>,
    /// Whether any capacity is known.
    pub(super) known: bool,
    /// Whether all figures that are not inferred were learned.
    only_learned: bool,
    drained: Supply,
    undrained: Supply,
}

/// The available endpoints and capacity, by destination.
#[derive(Clone)]
pub(super) struct Supply {
    /// Ready endpoints.
    pub(super) ready: Vec<f64>,
    /// The ready endpoints' weights.
    pub(super) weight: Vec<f64>,
    /// Requests per second, or 0 if unknown.
    pub(super) capacity: Vec<f64>,
}

impl Capacities {
    pub(super) fn new(world: &World<'_>, estimates: &BTreeMap<Locality, Estimate>) -> Self {
        let own = |destination: &Destination<'_>| {
            let estimate = estimates.get(destination.locality);
            let estimate = estimate.filter(|estimate| estimate.per_endpoint.is_finite() && estimate.per_endpoint > 0.0);
            let estimated = estimate
                .map(|estimate| ((estimate.per_endpoint * destination.weight).clamp(LEAST, MOST), estimate.source));
            destination
                .capacity
                .map(|rps| (rps, CapacitySource::Configured))
                .or(estimated)
                .filter(|_| destination.weight > 0.0)
        };
        let mut figures: Vec<_> = world.destinations.iter().map(own).collect();
        let mean = |counts: fn(CapacitySource) -> bool| {
            let known = world
                .destinations
                .iter()
                .zip(&figures)
                .filter_map(|(destination, figure)| Some((destination, (*figure)?)));
            let known = known
                .filter(|(_, (_, source))| counts(*source))
                .map(|(destination, (rps, _))| (rps, destination.weight));
            known.reduce(|a, b| (a.0 + b.0, a.1 + b.1)).map(|(rps, weight)| rps / weight)
        };
        let only_learned = mean(|source| source != CapacitySource::Learned).is_none();
        let per_weight = mean(|source| source == CapacitySource::Configured).or_else(|| mean(|_| true));
        for (destination, figure) in
            world.destinations.iter().zip(&mut figures).filter(|(destination, _)| destination.weight > 0.0)
        {
            let inferred =
                per_weight.map(|rps| ((rps * destination.weight).clamp(LEAST, MOST), CapacitySource::Inferred));
            *figure = figure.or(inferred);
        }
        let supply = |left: fn(&Destination<'_>) -> f64| {
            let each = |value: &dyn Fn(usize, &Destination<'_>) -> f64| {
                let destinations = world.destinations.iter().enumerate();
                destinations
                    .map(
                        |(at, destination)| {
                            if destination.weight > 0.0 { value(at, destination) * left(destination) } else { 0.0 }
                        },
                    )
                    .collect()
            };
            Supply {
                ready: each(&|_, destination| f64::from(destination.ready)),
                weight: each(&|_, destination| destination.weight),
                capacity: each(&|at, destination| match figures[at] {
                    Some((_, CapacitySource::Inferred)) if only_learned => UNLIMITED * destination.weight,
                    figure => figure.map_or(0.0, |(rps, _)| rps),
                }),
            }
        };
        let (drained, undrained) = (supply(|destination| destination.undrained()), supply(|_| 1.0));
        let usable = drained.capacity.iter().zip(&undrained.capacity);
        let usable = usable.map(|(left, whole)| if *left > 0.0 { *left } else { *whole }).collect();
        Self { figures, usable, known: per_weight.is_some(), only_learned, drained, undrained }
    }

    /// The supply, reduced by drains if `drains` is true.
    pub(super) fn supply(&self, drains: bool) -> &Supply {
        if drains { &self.drained } else { &self.undrained }
    }

    pub(super) fn is_configured(&self, destination: usize) -> bool {
        matches!(self.figures[destination], Some((_, CapacitySource::Configured)))
    }

    /// Whether the figure for `destination` is inferred from learned ones. An overload may have had a local cause, so that
    /// serves for predictions, and limits no plan.
    pub(super) fn is_guessed(&self, destination: usize) -> bool {
        self.only_learned && matches!(self.figures[destination], Some((_, CapacitySource::Inferred)))
    }

    /// Whether the figure for `destination` was measured there.
    pub(super) fn is_estimated(&self, destination: usize) -> bool {
        matches!(self.figures[destination], Some((_, CapacitySource::Learned | CapacitySource::Reported)))
    }
}
