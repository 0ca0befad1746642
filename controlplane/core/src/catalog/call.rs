//! The model of a call: resolves a dialed name to route backends, and each backend to its policy, scope and plan. xDS,
//! `explain`, `what-if`, the drain check and the dashboard all use it. Pure.

pub(crate) mod legs;
pub mod names;
mod split;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use portolan_topology::policy::model::Effective;
use portolan_topology::topology::Topology;
use serde::{Deserialize, Serialize};

pub(super) use self::split::follow;
use super::answer::{Served, ServedService};
use super::served::{NameScope, PortRef, Query};

/// A request for one plan.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Call {
    #[serde(flatten)]
    pub query: Query,
    /// `None` if clients dial the service itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<Via>,
    /// The cluster of the one Pod that clients dial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_cluster: Option<ClusterName>,
    /// Whether clients dial a name that the routes of a hand-written gateway do not match.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unmatched: bool,
}

/// Marks the plan of a route's backend.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Via {
    /// The service port whose policy the backend inherits.
    pub dialed: ServicePort,
    /// Whether clients get the plan as it is. Otherwise it is an input to a split, and says nothing about where calls go.
    pub served: bool,
}

impl From<Query> for Call {
    fn from(query: Query) -> Self {
        Self { query, via: None, pod_cluster: None, is_unmatched: false }
    }
}

impl Deref for Call {
    type Target = Query;

    fn deref(&self) -> &Query {
        &self.query
    }
}

/// The calls that one xDS cluster carries.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Leg {
    pub query: Query,
    /// `None` if the calls get the plan of the service's own name.
    pub routed: Option<Routed>,
    /// See [`Call::pod_cluster`].
    pub pod_cluster: Option<ClusterName>,
    /// See [`Call::is_unmatched`].
    pub is_unmatched: bool,
}

/// How a route leads to a backend.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Routed {
    pub dialed: ServicePort,
    /// The backend of the same rule that decides how many calls leave the cluster, if that is another one.
    pub stable: Option<ServicePort>,
}

/// Looks up the current answer to a call.
pub type Lookup<'a> = &'a mut dyn FnMut(&Call) -> Served;

impl Leg {
    fn new(backend: &ServicePort, scope: NameScope, client: &Locality, routed: Routed) -> Self {
        let is_dialed = *backend == routed.dialed && routed.stable.is_none();
        Self {
            query: query(backend, scope, client),
            routed: (!is_dialed).then_some(routed),
            pod_cluster: None,
            is_unmatched: false,
        }
    }

    /// The request for the backend's own plan.
    #[must_use]
    pub fn call(&self) -> Call {
        let via = self.routed.as_ref().map(|it| Via { dialed: it.dialed.clone(), served: it.stable.is_none() });
        Call { query: self.query.clone(), via, pod_cluster: self.pod_cluster.clone(), is_unmatched: self.is_unmatched }
    }

    /// The service that clients dial.
    pub(crate) fn dialed(&self) -> &ServiceId {
        self.routed.as_ref().map_or(&self.query.service, |it| &it.dialed.service)
    }

    /// The leg of the stable backend that this one follows.
    #[must_use]
    pub fn stable(&self) -> Option<Self> {
        let Routed { dialed, stable } = self.routed.as_ref()?;
        let routed = Routed { dialed: dialed.clone(), stable: None };
        let leg = Self::new(stable.as_ref()?, NameScope::Federation, &self.query.client, routed);
        Some(Self { is_unmatched: self.is_unmatched, ..leg })
    }

    /// What clients are served, given the answer to [`Leg::call`].
    pub fn served(&self, own: Served, lookup: Lookup<'_>) -> Served {
        match (self.stable().map(|stable| lookup(&stable.call())), own) {
            (Some(Served::NotYet), _) => Served::NotYet,
            (Some(Served::Present(stable)), Served::Present(own)) => {
                Served::Present(Arc::new(split::serve(&stable, &own)))
            }
            (_, own) => own,
        }
    }
}

fn query(port: &ServicePort, scope: NameScope, client: &Locality) -> Query {
    Query { service: port.service.clone(), port: PortRef::Number(port.port), scope, client: client.clone() }
}

/// Whether `policy` and the networks let the calls of `client` go to `destination`.
pub(crate) fn can_use(topology: &Topology, policy: &Effective, client: &Locality, destination: &Locality) -> bool {
    let is_weighted = policy.locality.cluster_weights.as_ref().is_none_or(|weights| {
        weights.iter().any(|weighted| weighted.cluster == destination.cluster && weighted.weight > 0)
    });
    let is_reachable = || {
        let clusters = topology.cluster(&client.cluster).zip(topology.cluster(&destination.cluster));
        clusters.is_some_and(|(from, to)| from.network == to.network || !to.gateways.is_empty())
    };
    policy.allows(client, destination) && is_weighted && is_reachable() && !policy.lacks_gateway(client, destination)
}

/// A backend as a rule lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackendRef {
    /// The scope is [`NameScope::Cluster`] for a Service. `None` if the reference is invalid.
    pub backend: Option<(ServicePort, NameScope)>,
    pub weight: u32,
}

/// The rules for each service's federated name, each with the port that it is limited to.
pub type RouteTable = BTreeMap<ServiceId, Vec<(Option<u16>, Vec<BackendRef>)>>;

/// A weighted part of a rule's calls.
#[derive(Debug, Clone, PartialEq)]
pub struct Part {
    /// `None` if the calls are rejected.
    pub leg: Option<Leg>,
    pub weight: u32,
    /// The leg's policy, plan and endpoints.
    pub served: Served,
}

/// Resolves the calls to `dialed` that match a rule with these `backends`. `service` is the answer to `dialed`.
pub fn resolve(dialed: &Query, service: &Arc<ServedService>, backends: &[BackendRef], lookup: Lookup<'_>) -> Vec<Part> {
    let (client, port) = (&dialed.client, ServicePort { service: dialed.service.clone(), port: service.port });
    if backends.is_empty() {
        let leg =
            Leg { query: query(&port, dialed.scope, client), routed: None, pod_cluster: None, is_unmatched: false };
        return vec![Part { leg: Some(leg), weight: 1, served: Served::Present(service.clone()) }];
    }
    let mut weights: Vec<(&ServicePort, u64)> = Vec::new();
    for ((backend, _), weight) in backends.iter().filter_map(|it| Some((it.backend.as_ref()?, u64::from(it.weight)))) {
        match weights.iter_mut().find(|(other, _)| *other == backend) {
            Some((_, sum)) => *sum += weight,
            None => weights.push((backend, weight)),
        }
    }
    let federated = dialed.scope == NameScope::Federation;
    let has_service = backends.iter().any(|it| matches!(it.backend, Some((_, NameScope::Cluster))));
    let candidate = |(backend, weight): (&ServicePort, u64)| {
        let via = Some(Via { dialed: port.clone(), served: false });
        (backend.clone(), weight, lookup(&Call { via, ..query(backend, NameScope::Federation, client).into() }))
    };
    let is_split = federated && has_service && weights.len() > 1;
    let candidates: Vec<_> = weights.into_iter().filter(|_| is_split).map(candidate).collect();
    let pending = candidates.iter().any(|(.., served)| *served == Served::NotYet);
    let stable = stable(service, &candidates);
    let part = |BackendRef { backend, weight }: &BackendRef| {
        let Some((backend, scope)) = backend else {
            return Part { leg: None, weight: *weight, served: Served::Absent };
        };
        let stable = stable.filter(|stable| *scope == NameScope::Cluster && *stable != backend).cloned();
        let scope = if federated { NameScope::Federation } else { *scope };
        let leg = Leg::new(backend, scope, client, Routed { dialed: port.clone(), stable });
        let own = if pending { Served::NotYet } else { lookup(&leg.call()) };
        Part { served: leg.served(own, lookup), leg: Some(leg), weight: *weight }
    };
    backends.iter().map(part).collect()
}

/// Like [`resolve`], for the name of `leg`.
pub fn resolve_leg(leg: &Leg, service: &Arc<ServedService>, backends: &[BackendRef], lookup: Lookup<'_>) -> Vec<Part> {
    let is_unmatched = leg.is_unmatched;
    let mut parts = resolve(&leg.query, service, backends, &mut |call| lookup(&Call { is_unmatched, ..call.clone() }));
    parts.iter_mut().flat_map(|part| &mut part.leg).for_each(|leg| leg.is_unmatched = is_unmatched);
    parts
}

/// The stable backend of a split: of those with a ready pod anywhere, the one that is not named as a canary, or has most
/// of the dialed Service's pods, or else the heaviest. A canary ends up with all of the weight, and may get most pods.
fn stable<'a>(dialed: &ServedService, candidates: &'a [(ServicePort, u64, Served)]) -> Option<&'a ServicePort> {
    let present = |(backend, weight, served): &'a (ServicePort, u64, Served)| match served {
        Served::Present(served) => Some((backend, *weight, is_ready(served), local_pods(served))),
        Served::NotYet | Served::Absent => None,
    };
    let candidates: Vec<_> = candidates.iter().filter_map(present).collect();
    let selected = local_pods(dialed);
    // A rule may lead to other workloads altogether, about which the dialed Service says nothing.
    let related =
        has_pods(dialed) && (selected.is_empty() || candidates.iter().any(|(.., pods)| !pods.is_disjoint(&selected)));
    // A backend that has lost all of its local pods may still be the stable one.
    let comparable = candidates.iter().all(|(_, weight, _, pods)| *weight == 0 || !pods.is_empty());
    let is_canary = |it: &ServicePort| ["-canary", "-preview"].iter().any(|end| it.service.name().ends_with(end));
    // A backend of weight 0 may be a release that nobody has approved. It is a refuge only for the calls to canaries.
    let weighted = || candidates.iter().filter(|(_, weight, ..)| *weight > 0);
    let has_refuge = weighted().any(|(_, _, is_ready, _)| *is_ready) || weighted().all(|(it, ..)| is_canary(it));
    let best = candidates.iter().min_by_key(|(backend, weight, is_ready, pods)| {
        let shared = pods.intersection(&selected).count();
        let is_foreign = related && !pods.is_empty() && shared == 0;
        let shared = if comparable { shared } else { 0 };
        (has_refuge && !is_ready, is_foreign, *weight == 0, is_canary(backend), Reverse(shared), Reverse(*weight))
    });
    best.map(|(backend, ..)| *backend)
}

fn is_ready(service: &ServedService) -> bool {
    service.plan.priorities.iter().flatten().any(|entry| entry.ready > 0)
}

fn has_pods(service: &ServedService) -> bool {
    !service.plan.priorities.is_empty()
}

fn local_pods(service: &ServedService) -> BTreeSet<IpAddr> {
    let local = service.endpoints.iter().filter(|(locality, _)| locality.cluster == service.plan.client.cluster);
    local.flat_map(|(_, endpoints)| endpoints.iter().map(|endpoint| endpoint.address.ip())).collect()
}
