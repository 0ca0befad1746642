//! Predicts where traffic would go after a change, by running the planner on a copy of its inputs. Changes nothing.

mod cases;
mod clients;
mod combined;
mod doubts;
mod failover_demand;
mod mix;
pub mod model;
mod service;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::policy::model::PolicySet;
use portolan_topology::service::LocalServices;
use portolan_topology::topology::FullTopology;
use portolan_topology::view::Liveness;

use self::cases::Change;
pub use self::cases::Scopes;
pub(crate) use self::cases::check_scope;
use self::combined::{Combined, Mixes};
use self::mix::Mix;
use self::model::{Case, Figures, LostDemand, Outcome, Prediction, Row, ServicePrediction};
use self::service::Service;
pub(super) use self::service::split_flows;
use super::LiveCatalog;
use super::call::legs::Legs;
use super::model::Inputs;
use super::planner::Planner;
use super::{crossing, policies};
use crate::incidents::Incident;
use crate::networks::{Obstacle, behind_gateways};
use crate::overrides::{Active, Effect, LocalOverride};

/// The changes to evaluate.
#[derive(Debug, Default)]
pub struct Question {
    pub lose: Vec<Scopes>,
    pub drain: Vec<Scopes>,
    /// Multiplies all demand.
    pub demand: Option<f64>,
    pub lost_demand: LostDemand,
    /// Replaces the policy in effect.
    pub policy: Option<Arc<PolicySet>>,
    /// Replaces the topology in effect.
    pub topology: Option<Arc<FullTopology>>,
    /// The services to evaluate; empty for all.
    pub services: Vec<ServiceId>,
    /// Evaluates all demand as if it dialed this port.
    pub port: Option<u16>,
    /// Whether every service gets its localities and flows.
    pub detail: bool,
}

/// State that affects other clusters' plans but is not among this cluster's planner inputs.
#[derive(Debug, Default)]
pub struct Context {
    /// The local services that other clusters can use.
    pub exported: Arc<LocalServices>,
    /// The local overrides of all clusters.
    pub overrides: Vec<LocalOverride>,
    /// The incidents of all clusters.
    pub incidents: Vec<Incident>,
    /// The clusters in which some replica may not report the names that its clients call.
    pub not_upgraded: Vec<ClusterName>,
    /// The clusters whose clients may still be reconnecting after a restart.
    pub reconnecting: Vec<ClusterName>,
}

/// Why a prediction failed.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Invalid(String),
    #[error("the request was cancelled")]
    Cancelled,
}

impl LiveCatalog {
    /// Answers `question`, or stops early once `cancelled` returns true. It holds the catalog's lock only to copy the
    /// planner, but occupies its thread.
    #[doc(hidden)]
    pub fn what_if(
        &self,
        question: &Question,
        context: &Context,
        cancelled: impl Fn() -> bool,
    ) -> Result<Prediction, Error> {
        let (planner, now) = self.planner();
        predict(planner, now, question, context, |service| self.is_dialed(service), cancelled)
    }

    /// What becomes of those of `services` and their backends that are called, once `edit` is applied to `stable`.
    pub(crate) fn what_if_edited(
        &self,
        services: BTreeSet<ServiceId>,
        stable: &PolicySet,
        edit: impl Fn(&PolicySet) -> PolicySet,
        context: &Context,
    ) -> Result<Vec<ServicePrediction>, Error> {
        let (planner, now) = self.planner();
        let rules = planner.routes.iter().flat_map(|(id, rules)| rules.iter().map(move |(_, backends)| (id, backends)));
        let rules = rules
            .map(|(id, backends)| backends.iter().filter_map(|it| Some(&it.backend.as_ref()?.0.service)).chain([id]));
        let routed = rules.filter(|named| named.clone().any(|it| services.contains(it))).flatten();
        let policy = policies::narrowed(stable, services.iter().chain(routed));
        let (after, services) = (Some(Arc::new(edit(&policy))), Vec::from_iter(services.iter().cloned()));
        let question = Question { policy: after, services, detail: true, ..Question::default() };
        let prediction =
            predict(planner.with_policy(policy), now, &question, context, |it| self.is_dialed(it), || false)?;
        let all = prediction.cases.into_iter().flat_map(|case| case.services);
        Ok(all.filter(|it| it.after.demand > 0.0 || self.is_dialed(&it.service)).collect())
    }
}

fn predict(
    mut present: Planner,
    now: Duration,
    question: &Question,
    context: &Context,
    is_dialed: impl Fn(&ServiceId) -> bool,
    cancelled: impl Fn() -> bool,
) -> Result<Prediction, Error> {
    let overrides = take_local_drains(&mut present, context);
    let own = &present.inputs.cluster;
    let is_listed = question.topology.as_ref().is_none_or(|topology| topology.cluster(own).is_some());
    let Some(client) = present.inputs.topology.locality(own, None).filter(|_| is_listed) else {
        return Err(Error::Invalid(format!("the topology has no cluster `{own}`; ask a cluster that it lists")));
    };
    let legs = Legs::new(&present, &client, &question.services, now);
    mix::add_unreported(&mut present, &legs, &client, now);
    let mut future = present.clone();
    if let Some(policy) = &question.policy {
        future.replace_policy(Some(policy.clone()));
    }
    if let Some(topology) = &question.topology {
        future.inputs.topology = topology.clone();
    }
    let inputs = &present.inputs;

    let changes = cases::changes(question, &future.inputs.topology)?;
    let case = |change: &Change| Case { name: change.name(question), localities: Vec::new(), services: Vec::new() };
    let mut cases: Vec<Case> = changes.iter().map(case).collect();
    let mut totals = vec![BTreeMap::new(); cases.len()];
    for id in services(inputs, question).into_iter().chain(legs.backends()).collect::<BTreeSet<_>>() {
        let mut called = legs.of_port(&present, id, &client, is_dialed(id), question.port);
        let (assumed, mut mixes) = (called.len(), Mixes::new());
        let mix = Mix::of(&present, &legs, id, &client);
        if question.port.is_some() {
            mixes.insert(id.clone(), mix.only_pods());
        } else {
            called.extend(BTreeSet::from_iter(mix.legs().filter(|leg| !called.contains(leg)).cloned()));
            mixes.insert(id.clone(), mix);
            for canary in called.iter().flat_map(|leg| legs.canaries_of(leg)) {
                mixes.entry(canary.query.service).or_insert_with_key(|id| Mix::of(&present, &legs, id, &client));
            }
        }
        let called = called.iter().filter_map(|leg| {
            let service = |planner| Service::new(planner, now, leg, &legs, &context.exported, &overrides);
            service(&present).zip(service(&future))
        });
        let mut combined = Combined::new(called.collect(), assumed, mixes);
        for ((change, case), totals) in changes.iter().zip(&mut cases).zip(&mut totals) {
            if cancelled() {
                return Err(Error::Cancelled);
            }
            let Some(mut prediction) = combined.predict(change, question.detail) else { break };
            prediction.doubts = doubts::of(&prediction, inputs, context);
            prediction.localities.iter().for_each(|row| add(totals, row));
            if !question.detail && prediction.after.outcome == Outcome::Ok {
                prediction.localities = Vec::new();
            }
            case.services.push(prediction);
        }
    }
    if let Some(port) = question.port.filter(|_| cases.iter().all(|case| case.services.is_empty())) {
        let error = format!("none of these services has the port {port}; `portolan services` lists their ports");
        return Err(Error::NotFound(error));
    }
    cases.iter_mut().zip(totals).for_each(|(case, totals)| finish(case, totals));
    let mut assumptions = assumptions(inputs, question);
    assumptions.extend(mix::assumptions(inputs, &context.not_upgraded));
    if legs.backends().next().is_some() {
        assumptions.push("Other clusters have the same routes as this one.".to_owned());
    }
    Ok(Prediction { cluster: inputs.cluster.clone(), assumptions, cases })
}

/// Removes the local drains from `planner`, and returns each cluster's overrides, which apply only to its own clients.
fn take_local_drains(planner: &mut Planner, context: &Context) -> BTreeMap<ClusterName, Active> {
    let suspensions = planner.controls.overrides.0.iter().filter(|it| !matches!(it.effect, Effect::Drain { .. }));
    planner.controls.overrides = Arc::new(Active(suspensions.cloned().collect()));
    let mut overrides: BTreeMap<ClusterName, Active> = BTreeMap::new();
    for listed in &context.overrides {
        overrides.entry(listed.cluster.clone()).or_default().0.push(listed.spec.clone());
    }
    overrides
}

fn services<'a>(inputs: &'a Inputs, question: &'a Question) -> BTreeSet<&'a ServiceId> {
    if !question.services.is_empty() {
        return question.services.iter().collect();
    }
    inputs.local.services.keys().chain(inputs.others().flat_map(|cluster| cluster.services.keys())).collect()
}

/// Adds one service's row to the totals of all services.
fn add(totals: &mut BTreeMap<Locality, Row>, row: &Row) {
    let total = totals.entry(row.locality.clone()).or_insert_with(|| Row::empty(row.locality.clone()));
    for (total, figures) in [(&mut total.before, &row.before), (&mut total.after, &row.after)] {
        total.requests_per_second += figures.requests_per_second;
        total.ready = total.ready.saturating_add(figures.ready);
        total.utilization = total.utilization.into_iter().chain(figures.utilization).reduce(f64::max);
    }
    total.pods_needed = total.pods_needed.saturating_add(row.pods_needed);
}

fn finish(case: &mut Case, totals: BTreeMap<Locality, Row>) {
    let demand = |of: fn(&ServicePrediction) -> f64| case.services.iter().map(of).sum::<f64>();
    let (before, after) = (demand(|it| it.before.demand), demand(|it| it.after.demand));
    case.localities = totals.into_values().collect();
    for row in &mut case.localities {
        row.before.share = Figures::share_of(row.before.requests_per_second, before);
        row.after.share = Figures::share_of(row.after.requests_per_second, after);
    }
    case.services.sort_by_key(|service| std::cmp::Reverse(service.after.outcome));
}

fn assumptions(inputs: &Inputs, question: &Question) -> Vec<String> {
    let mut assumptions = Vec::new();
    if !question.lose.is_empty() {
        assumptions.push(match question.lost_demand {
            LostDemand::Moves => {
                "The demand of clients in the lost scope continues, and moves by their failover order."
            }
            LostDemand::Ends => "The demand of clients in the lost scope ends.",
        });
    }
    assumptions.push("Ramps have ended, and no pod is added or removed.");
    if !inputs.local.synced {
        assumptions.push("This cluster's source has not synced, so its services may be missing.");
    }
    if inputs.policy.is_none() {
        assumptions.push("Policy is not loaded, so the defaults apply.");
    }
    let others = inputs.topology.clusters().filter(|cluster| cluster.name != inputs.cluster);
    let others = others.filter_map(|cluster| {
        let state = match inputs.remote.clusters.get(&cluster.name).map(|it| (it.liveness, it.complete)) {
            Some((Liveness::Fresh, true)) => return None,
            Some((Liveness::Failed, _)) => "has failed; its endpoints and demand do not count",
            Some((_, true)) => "is not fresh; its last known endpoints and demand count",
            _ => "has not sent its complete state; its endpoints and demand may be missing",
        };
        Some(format!("Cluster {} {state}.", cluster.name))
    });
    assumptions.into_iter().map(str::to_owned).chain(others).chain(between_networks(inputs, question)).collect()
}

/// What limits failover from this cluster to other networks.
fn between_networks(inputs: &Inputs, question: &Question) -> Vec<String> {
    const NAMED: usize = 10;
    let Inputs { networks, topology, cluster, .. } = inputs;
    let mut limits = networks.assumptions(topology, cluster);
    let unreachable = behind_gateways(topology, cluster).filter(|to| networks.is_unreachable(cluster, &to.name));
    limits.extend(unreachable.map(|to| Obstacle::Unreachable.describe(cluster, &to.name)));
    let notes = |id| crossing::notes(inputs, id).into_iter().map(move |note| format!("{id} {note}"));
    let mut unrouted = services(inputs, question).into_iter().flat_map(notes);
    limits.extend(unrouted.by_ref().take(NAMED));
    limits.extend(unrouted.next().map(|_| "`portolan status` lists more services without a route".to_owned()));
    limits.into_iter().map(|limit| format!("Between networks, {limit}.")).collect()
}
