//! Combines the legs of one service into one prediction. Pure.
//!
//! Each leg is solved with all of the service's demand, as its plans are, and then counts for its part. Demand whose leg is
//! unknown is given to each leg in turn, and the worst result represents the service.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use portolan_topology::names::ServiceId;

use super::cases::Change;
use super::mix::Mix;
use super::model::{Outcome, ServicePrediction};
use super::service::{Calls, Evaluation, Placement, Service};
use crate::catalog::planner::BySource;

/// For a service and its canaries. The legs of a missing one are unknown.
pub(super) type Mixes<'a> = BTreeMap<ServiceId, Mix<'a>>;

pub(super) struct Combined<'a> {
    future: Vec<Service<'a>>,
    mixes: Mixes<'a>,
    /// How many of the legs, from the first, may have the demand whose leg is unknown.
    assumed: usize,
    placed: Vec<Placement>,
    before: Vec<Candidate>,
}

/// All calls to the service, judged by the policy and capacity of one leg.
struct Candidate {
    evaluation: Evaluation,
    /// The outcome if the leg had all demand.
    alone: Outcome,
    has_calls: bool,
    has_unserved: bool,
}

impl<'a> Combined<'a> {
    /// `legs`: each under the present policy and topology, and under the future ones.
    pub(super) fn new(legs: Vec<(Service<'a>, Service<'a>)>, assumed: usize, mixes: Mixes<'a>) -> Self {
        let (mut present, future): (Vec<_>, Vec<_>) = legs.into_iter().unzip();
        let placed = present.iter_mut().map(|it| it.place(&Change::default(), &BySource::new(), None)).collect();
        let mut combined = Self { future, mixes, assumed, placed, before: Vec::new() };
        combined.before = combined.candidates(&present, &combined.placed, &Change::default());
        combined
    }

    /// `None` if there is no leg.
    pub(super) fn predict(&mut self, change: &Change, with_flows: bool) -> Option<ServicePrediction> {
        let legs = self.future.iter_mut().zip(&self.placed);
        let mut placed = Vec::from_iter(legs.map(|(it, before)| it.place(change, &BySource::new(), Some(before))));
        // Calls that find no endpoint leave their room to those of the other ports.
        for at in 0..placed.len() {
            let stranded = self.stranded_beside(&self.future[at], &placed);
            if !stranded.is_empty() && self.future[at].has_capacity() {
                placed[at] = self.future[at].place(change, &stranded, Some(&self.placed[at]));
            }
        }
        let all = self.candidates(&self.future, &placed, change).into_iter().zip(&self.before).enumerate();
        let mut lost_idle_port = None;
        let ranked = all.map(|(at, (mut after, before))| {
            // A leg without calls may get some at any time.
            let is_harmed = !before.has_calls
                && after.alone > before.alone
                && matches!(after.alone, Outcome::NotDrained | Outcome::NoEndpoints);
            if is_harmed && after.alone == Outcome::NoEndpoints {
                lost_idle_port = Some(self.future[at].port);
            }
            let outcome = &mut after.evaluation.summary.outcome;
            *outcome = if is_harmed { after.alone.max(*outcome) } else { *outcome };
            ((after.has_calls || is_harmed, *outcome, after.has_unserved), at, after.evaluation)
        });
        let (_, at, after) = ranked.min_by_key(|(rank, ..)| Reverse(*rank))?;
        let prediction = self.future[at].compare(&self.before[at].evaluation, &after, with_flows);
        Some(ServicePrediction { lost_idle_port, ..prediction })
    }

    fn candidates(&self, legs: &[Service<'_>], placed: &[Placement], change: &Change) -> Vec<Candidate> {
        let candidate = |(at, service): (usize, &Service<'_>)| {
            let takes_unknown = if at < self.assumed { at } else { 0 };
            let parts = (0..legs.len()).map(|it| self.calls(&legs[it], &placed[it], it == takes_unknown, change));
            let parts = Vec::from_iter(parts);
            let in_use = (0..legs.len()).filter(|it| *it == at || !parts[*it].is_empty()).map(|it| &placed[it]);
            let evaluation = service.evaluate(in_use, parts.iter().flatten(), change);
            let alone = || service.evaluate([&placed[at]], &placed[at].calls, change).summary.outcome;
            Candidate {
                alone: if legs.len() > 1 { alone() } else { evaluation.summary.outcome },
                evaluation,
                has_calls: !parts[at].is_empty(),
                has_unserved: parts[at].iter().any(|calls| calls.destination.is_none()),
            }
        };
        legs.iter().enumerate().map(candidate).collect()
    }

    /// The calls that are known to dial another port than those of `service`, and that find no endpoint as `placed`.
    fn stranded_beside(&self, service: &Service<'_>, placed: &[Placement]) -> BySource {
        let mut stranded = BySource::new();
        for (other, placed) in self.future.iter().zip(placed).filter(|(other, _)| other.port != service.port) {
            for calls in placed.calls.iter().filter(|it| it.destination.is_none()) {
                let rate = self.part(other, calls, false) * calls.rate;
                *stranded.entry((calls.scope, calls.source.clone())).or_default() += rate;
            }
        }
        stranded.retain(|_, rate| *rate > 0.0);
        stranded
    }

    /// The fraction of these `calls` that takes the leg of `service`.
    fn part(&self, service: &Service<'_>, calls: &Calls, takes_unknown: bool) -> f64 {
        let (leg, unknown) = (calls.canary.map_or(&service.leg, |index| &service.canaries[index]), Mix::default());
        let part = |of| self.mixes.get(&leg.query.service).unwrap_or(&unknown).part(of, calls.scope, &calls.source);
        part(Some(leg)) + if takes_unknown { part(None) } else { 0.0 }
    }

    /// The calls that take the leg of `service`.
    fn calls(&self, service: &Service<'_>, placed: &Placement, takes_unknown: bool, change: &Change) -> Vec<Calls> {
        let weighted = |it: &Calls| Calls { rate: self.part(service, it, takes_unknown) * it.rate, ..it.clone() };
        let pods = self.mixes.get(&service.leg.query.service).into_iter().flat_map(|mix| &mix.pods);
        let pods = pods.filter(|it| it.leg.as_ref().map_or(takes_unknown, |leg| *leg == service.leg));
        let pods = pods.filter_map(|calls| service.calls_to_pod(calls, placed, change));
        placed.calls.iter().map(weighted).chain(pods).filter(|calls| calls.rate > 0.0).collect()
    }
}
