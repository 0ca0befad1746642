//! How a service's demand is divided among the ways in which it is called. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::view::Liveness;

use crate::catalog::call::Leg;
use crate::catalog::call::legs::Legs;
use crate::catalog::call::names::{CalledName, ZoneRates};
use crate::catalog::core::Core;
use crate::catalog::model::{Inputs, Served};
use crate::catalog::planner::Planner;
use crate::catalog::served::{NameScope, PortRef, Query};

/// The rates of each name. It has no leg if this cluster cannot plan it, as for a route that only another cluster has.
type Names<'a> = Vec<(Option<Leg>, &'a ZoneRates)>;

#[derive(Default)]
pub(super) struct Mix<'a> {
    names: BTreeMap<(&'a ClusterName, NameScope), Names<'a>>,
    pub(super) pods: Vec<PodCalls<'a>>,
}

/// The calls from one source to the names of the Pods in one locality.
pub(super) struct PodCalls<'a> {
    /// That of their port, if it is known.
    pub(super) leg: Option<Leg>,
    pub(super) source: Locality,
    pub(super) pod: &'a Locality,
    pub(super) rate: f64,
}

impl<'a> Mix<'a> {
    pub(super) fn of(planner: &'a Planner, legs: &Legs, id: &ServiceId, client: &Locality) -> Self {
        let mut mix = Self::default();
        for (cluster, findings) in planner.findings.current(&planner.inputs, id) {
            for (name, rates) in &findings.names {
                let leg = legs.named(planner, id, client, (cluster, name));
                match name.pod_in.as_deref() {
                    None => mix.names.entry((cluster, name.scope)).or_default().push((leg, rates)),
                    Some(pod) => mix.pods.extend(rates.iter().filter_map(|(zone, rate)| {
                        let source = planner.inputs.topology.locality(cluster, zone.as_ref())?;
                        Some(PodCalls { leg: leg.clone(), source, pod, rate: *rate })
                    })),
                }
            }
        }
        mix
    }

    /// Keeps only the calls to Pods' names, so that all demand takes an unknown leg.
    pub(super) fn only_pods(self) -> Self {
        Self { pods: self.pods, ..Self::default() }
    }

    /// The legs that are known to have calls.
    pub(super) fn legs(&self) -> impl Iterator<Item = &Leg> {
        let named = self.names.values().flatten().filter_map(|(leg, _)| leg.as_ref());
        named.chain(self.pods.iter().filter_map(|it| it.leg.as_ref()))
    }

    /// The fraction of the demand of `source` in `scope` that takes `leg`. With `None`, the fraction whose leg is unknown.
    pub(super) fn part(&self, leg: Option<&Leg>, scope: NameScope, source: &Locality) -> f64 {
        let (mut part, mut total) = (0.0, 0.0);
        for (theirs, rates) in self.names.get(&(&source.cluster, scope)).into_iter().flatten() {
            let in_zone = rates.iter().filter(|(zone, _)| *zone == source.zone).map(|(_, rate)| rate);
            let rate = if rates.is_empty() { 1.0 } else { in_zone.sum() };
            total += rate;
            part += if theirs.as_ref() == leg { rate } else { 0.0 };
        }
        if total > 0.0 { part / total } else { f64::from(leg.is_none()) }
    }
}

/// An assumption for each cluster that is `not_upgraded` and may have calls.
pub(super) fn assumptions(inputs: &Inputs, not_upgraded: &[ClusterName]) -> impl Iterator<Item = String> {
    let live = inputs.others().filter(|it| it.liveness != Liveness::Failed).map(|it| &it.name);
    let unnamed = [&inputs.cluster].into_iter().chain(live).filter(|it| not_upgraded.contains(it));
    let effect = "their calls take the worst port, and those to Pods' names are missing";
    unnamed.map(move |it| format!("Cluster {it} may have replicas of 0.1.2 or earlier; {effect}."))
}

/// Adds this cluster's calls to canaries without endpoints, which clients do not report. They follow from the calls to the
/// stable backend, which takes them over in a failover.
pub(super) fn add_unreported(planner: &mut Planner, legs: &Legs, client: &Locality, now: Duration) {
    let (inputs, core) = (&planner.inputs, Core::of(planner.clone()));
    // A canary may follow its stable backend out of the cluster from one zone, and not from another.
    let is_stranded = |canary: &Leg, client: &Locality| {
        let leg = Leg { query: Query { client: client.clone(), ..canary.query.clone() }, ..canary.clone() };
        let served = leg.served(core.preview(&leg.call(), now), &mut |call| core.preview(call, now));
        matches!(served, Served::Present(it) if !it.is_usable())
    };
    let demand = |id: ServiceId| inputs.demand.range((id.clone(), None)..).take_while(move |(key, _)| key.0 == id);
    let mut added: Vec<(Leg, ZoneRates)> = Vec::new();
    for (canary, ratio) in legs.canary_ratios() {
        let Some(stable) = canary.stable() else { continue };
        let mix = Mix::of(planner, legs, &stable.query.service, client);
        let rates = demand(stable.query.service.clone()).filter_map(|((_, zone), rate)| {
            let source = inputs.topology.locality(&inputs.cluster, zone.as_ref())?;
            let rate = ratio * rate * mix.part(Some(&stable), NameScope::Federation, &source);
            let is_reported = inputs.demand.contains_key(&(canary.query.service.clone(), zone.clone()));
            (rate > 0.0 && !is_reported && is_stranded(&canary, &source)).then(|| (zone.clone(), rate))
        });
        added.push((canary.clone(), rates.collect()));
    }
    for (Leg { query, routed, is_unmatched, .. }, rates) in added.into_iter().filter(|(_, rates)| !rates.is_empty()) {
        let PortRef::Number(port) = query.port else { continue };
        let demand = Arc::make_mut(&mut planner.inputs.demand);
        rates.iter().for_each(|(zone, rate)| *demand.entry((query.service.clone(), zone.clone())).or_default() += rate);
        let own = planner.findings.current(&planner.inputs, &query.service).find(|(it, _)| **it == client.cluster);
        let mut findings = own.map(|(_, findings)| findings.clone()).unwrap_or_default();
        let name = CalledName { port: Some(port), routed: routed.map(Box::new), is_unmatched, ..query.scope.into() };
        findings.names.push((name, rates));
        planner.findings.set(client.cluster.clone(), &query.service, findings);
    }
}
