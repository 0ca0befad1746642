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
        let placed = present.iter_mut().map(|service| service.place(&Change::default(), None)).collect();
        let mut combined = Self { future, mixes, assumed, placed, before: Vec::new() };
        combined.before = combined.candidates(&present, &combined.placed, &Change::default());
        combined
    }

    /// `None` if there is no leg.
    pub(super) fn predict(&mut self, change: &Change, with_flows: bool) -> Option<ServicePrediction> {
        let legs = self.future.iter_mut().zip(&self.placed);
        let placed = Vec::from_iter(legs.map(|(service, before)| service.place(change, Some(before))));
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

    /// The calls that take the leg of `service`.
    fn calls(&self, service: &Service<'_>, placed: &Placement, takes_unknown: bool, change: &Change) -> Vec<Calls> {
        let unknown = Mix::default();
        let mix = |id| self.mixes.get(id).unwrap_or(&unknown);
        let weighted = placed.calls.iter().map(|calls| {
            let leg = calls.canary.map_or(&service.leg, |index| &service.canaries[index]);
            let part = |of| mix(&leg.query.service).part(of, calls.scope, &calls.source);
            let part = part(Some(leg)) + if takes_unknown { part(None) } else { 0.0 };
            Calls { rate: part * calls.rate, ..calls.clone() }
        });
        let pods = mix(&service.leg.query.service).pods.iter();
        let pods = pods.filter(|it| it.leg.as_ref().map_or(takes_unknown, |leg| *leg == service.leg));
        let pods = pods.filter_map(|calls| service.calls_to_pod(calls, placed, change));
        weighted.chain(pods).filter(|calls| calls.rate > 0.0).collect()
    }
}
