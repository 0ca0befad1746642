//! The calls that this cluster would get after the worst single loss of a zone, a cluster or a region, for autoscalers.
//!
//! An autoscaler changes the number of pods, so the figure must not depend on it. If it followed spill, a cluster that is
//! too small would be sent less and never grow, and two clusters would hand the load back and forth.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portolan_topology::feedback::Feedback;
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::policy::{ActiveDrain, Scope};
use portolan_topology::service::EndpointCounts;
use portolan_topology::topology::Topology;
use portolan_topology::view::{Liveness, LocalityFacts};

use super::service::Service;
use super::{Context, take_local_drains};
use crate::catalog::LiveCatalog;
use crate::catalog::call::legs::Legs;
use crate::catalog::planner::{Planner, Prepared};

impl LiveCatalog {
    /// The requests per second of each local service. It holds the catalog's lock only briefly, but occupies its thread.
    #[doc(hidden)]
    pub fn failover_demand(&self, context: &Context) -> BTreeMap<ServiceId, f64> {
        let (planner, now) = self.planner();
        of_all(planner, now, context, |service| self.is_dialed(service))
    }
}

pub(super) fn of_all(
    mut planner: Planner,
    now: Duration,
    context: &Context,
    is_dialed: impl Fn(&ServiceId) -> bool,
) -> BTreeMap<ServiceId, f64> {
    let overrides = take_local_drains(&mut planner, context);
    let inputs = &planner.inputs;
    let Some(client) = inputs.topology.locality(&inputs.cluster, None) else { return BTreeMap::new() };
    let (legs, losses) = (Legs::new(&planner, &client, &[], now), losses(&inputs.topology, &client));
    let demands = inputs.others().map(|it| &it.demand).chain([&*inputs.demand]).flat_map(BTreeMap::keys);
    let called =
        BTreeSet::from_iter(demands.map(|(id, _)| id).chain(planner.findings.services()).chain(legs.backends()));
    let worst = |id| {
        let called = legs.of(&planner, id, &client, is_dialed(id)).into_iter();
        let services = called.filter_map(|leg| Service::new(&planner, now, &leg, &legs, &context.exported, &overrides));
        services.map(|service| service.most_received(&losses)).fold(0.0, f64::max)
    };
    inputs.local.services.keys().map(|id| (id.clone(), if called.contains(id) { worst(id) } else { 0.0 })).collect()
}

/// The losses that can send the most to the cluster of `own`. A part of another region sends less than all of it.
fn losses(topology: &Topology, own: &Locality) -> Vec<Scope> {
    let regions = topology.regions.iter().filter(|it| it.name != own.region).map(|it| Scope::Region(it.name.clone()));
    let neighbors = topology.clusters().filter(|it| it.region == own.region && it.name != own.cluster);
    let neighbors = Vec::from_iter(neighbors.map(|it| it.name.clone()));
    let zones = topology.zone_references().into_iter().filter_map(|zone| format!("zone={zone}").parse::<Scope>().ok());
    let zones =
        zones.filter(|zone| neighbors.iter().flat_map(|it| localities(topology, it)).any(|it| zone.contains(&it)));
    regions.chain(zones).chain(neighbors.iter().cloned().map(Scope::Cluster)).collect()
}

fn localities<'a>(topology: &'a Topology, cluster: &'a ClusterName) -> impl Iterator<Item = Locality> {
    let zones = topology.cluster(cluster).into_iter().flat_map(|it| &it.zones);
    zones.filter_map(|zone| topology.locality(cluster, Some(zone)))
}

/// Gives `own`, and each other cluster that serves the service, one pod of unlimited capacity in every zone.
///
/// A failed cluster keeps its last demand, because its clients may still call, unmeasured.
pub(super) fn assume_scaled(prepared: &mut Prepared, own: &ClusterName, topology: &Topology) {
    let view = &mut prepared.assembled.view;
    let ready = view.localities.iter().filter(|(_, state)| state.endpoints.ready > 0).map(|(at, _)| &at.cluster);
    let clusters = BTreeSet::from_iter(ready.filter(|it| view.liveness_of(it) != Liveness::Failed).chain([own]));
    let endpoints = EndpointCounts { total: 1, ready: 1, draining: 0, ready_weight: 1 };
    let zones = clusters.into_iter().flat_map(|cluster| localities(topology, cluster));
    view.localities = zones.map(|zone| (zone, LocalityFacts { endpoints, ..LocalityFacts::default() })).collect();
    view.liveness.clear();
    (prepared.policy.capacity, prepared.feedback) = (None, Feedback::default());
    end_own_drains(&mut prepared.policy.drains, own, topology);
}

/// A drained cluster must stay large enough for the end of its drain.
pub(super) fn end_own_drains(drains: &mut Vec<ActiveDrain>, own: &ClusterName, topology: &Topology) {
    drains.retain(|drain| !localities(topology, own).all(|zone| drain.scope.contains(&zone)));
}
