//! Each site's capacity, from the most trusted source that has a figure for it.

use std::collections::BTreeMap;

use super::sites::{LEAST, MOST, Site, World};
use crate::feedback::{CapacitySource, Estimate};
use crate::names::Locality;

/// The capacities of a service. One figure is enough to infer the others, so either all ready sites have one or none has.
pub(super) struct Capacities {
    /// By site: the requests per second that saturate it, drains aside, and where the figure comes from.
    pub(super) figures: Vec<Option<(f64, CapacitySource)>>,
    /// By site: the capacity that utilization is measured against, or 0 if unknown. A partial drain reduces it. A fully
    /// drained site counts in full, because only sources with no alternative use it.
    pub(super) usable: Vec<f64>,
    /// Whether any capacity is known.
    pub(super) known: bool,
    drained: Supply,
    undrained: Supply,
}

/// The available endpoints and capacity, by site.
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
        let own = |site: &Site<'_>| {
            let estimate = estimates.get(site.locality);
            let estimate = estimate.filter(|estimate| estimate.per_endpoint.is_finite() && estimate.per_endpoint > 0.0);
            let estimated =
                estimate.map(|estimate| ((estimate.per_endpoint * site.weight).clamp(LEAST, MOST), estimate.source));
            site.capacity.map(|rps| (rps, CapacitySource::Configured)).or(estimated).filter(|_| site.weight > 0.0)
        };
        let mut figures: Vec<_> = world.sites.iter().map(own).collect();
        let mean = |counts: fn(CapacitySource) -> bool| {
            let known = world.sites.iter().zip(&figures).filter_map(|(site, figure)| Some((site, (*figure)?)));
            let known = known.filter(|(_, (_, source))| counts(*source)).map(|(site, (rps, _))| (rps, site.weight));
            known.reduce(|a, b| (a.0 + b.0, a.1 + b.1)).map(|(rps, weight)| rps / weight)
        };
        let per_weight = mean(|source| source == CapacitySource::Configured).or_else(|| mean(|_| true));
        for (site, figure) in world.sites.iter().zip(&mut figures).filter(|(site, _)| site.weight > 0.0) {
            let inferred = per_weight.map(|rps| ((rps * site.weight).clamp(LEAST, MOST), CapacitySource::Inferred));
            *figure = figure.or(inferred);
        }
        let supply = |left: fn(&Site<'_>) -> f64| {
            let each = |value: &dyn Fn(usize, &Site<'_>) -> f64| {
                let sites = world.sites.iter().enumerate();
                sites.map(|(at, site)| if site.weight > 0.0 { value(at, site) * left(site) } else { 0.0 }).collect()
            };
            Supply {
                ready: each(&|_, site| f64::from(site.ready)),
                weight: each(&|_, site| site.weight),
                capacity: each(&|at, _| figures[at].map_or(0.0, |(rps, _)| rps)),
            }
        };
        let (drained, undrained) = (supply(|site| site.undrained()), supply(|_| 1.0));
        let usable = drained.capacity.iter().zip(&undrained.capacity);
        let usable = usable.map(|(left, whole)| if *left > 0.0 { *left } else { *whole }).collect();
        Self { figures, usable, known: per_weight.is_some(), drained, undrained }
    }

    /// The supply, reduced by drains if `drains` is true.
    pub(super) fn supply(&self, drains: bool) -> &Supply {
        if drains { &self.drained } else { &self.undrained }
    }

    pub(super) fn is_configured(&self, site: usize) -> bool {
        matches!(self.figures[site], Some((_, CapacitySource::Configured)))
    }

    /// Whether the figure for `site` was measured there.
    pub(super) fn is_estimated(&self, site: usize) -> bool {
        matches!(self.figures[site], Some((_, CapacitySource::Learned | CapacitySource::Reported)))
    }
}
