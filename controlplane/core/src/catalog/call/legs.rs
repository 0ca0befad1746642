//! The ways in which each service is called: by its own name, or as the backend of a route.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::policy::model::{Effective, PolicySet};

use crate::catalog::LiveCatalog;
use crate::catalog::call::names::CalledName;
use crate::catalog::call::{self, Leg, Part};
use crate::catalog::core::Core;
use crate::catalog::model::{Inputs, Served};
use crate::catalog::planner::Planner;
use crate::catalog::ports;
use crate::catalog::served::{NameScope, PortRef, Query};

/// The legs of this cluster's routes under federated names. Other clusters are taken to have the same routes.
#[derive(Default)]
pub(in crate::catalog) struct Legs {
    by_backend: BTreeMap<ServiceId, BTreeSet<Leg>>,
    /// By stable leg, the legs that follow it.
    canaries: BTreeMap<Leg, BTreeSet<Leg>>,
    /// By stable leg, the canaries of its first rule, each with the fewest calls that a rule gives it for one stable call.
    ratios: BTreeMap<Leg, BTreeMap<Leg, f64>>,
}

impl Legs {
    /// Resolves the rules that concern one of `services`, or all rules if there is none.
    pub(in crate::catalog) fn new(planner: &Planner, client: &Locality, services: &[ServiceId], now: Duration) -> Self {
        let (core, mut legs) = (Core::of(planner.clone()), Self::default());
        let services = BTreeSet::from_iter(services);
        for (id, (port, backends)) in planner.routes.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it))) {
            let mut named = backends.iter().filter_map(|it| Some(&it.backend.as_ref()?.0.service)).chain([id]);
            if !services.is_empty() && !named.any(|service| services.contains(service)) {
                continue;
            }
            for number in numbers(planner, id).into_iter().filter(|number| port.is_none_or(|port| port == *number)) {
                let query = federated(id, number, client);
                let Served::Present(service) = core.preview(&query.clone().into(), now) else { continue };
                let parts = call::resolve(&query, &service, backends, &mut |call| core.preview(call, now));
                legs.note_ratios(&parts);
                for leg in parts.into_iter().filter_map(|part| part.leg) {
                    if let Some(stable) = leg.stable() {
                        legs.canaries.entry(stable).or_default().insert(leg.clone());
                    }
                    legs.by_backend.entry(leg.query.service.clone()).or_default().insert(leg);
                }
            }
        }
        legs
    }

    fn note_ratios(&mut self, rule: &[Part]) {
        let weight =
            |leg| rule.iter().filter(|it| it.leg.as_ref() == Some(leg)).map(|it| f64::from(it.weight)).sum::<f64>();
        for stable in rule.iter().filter(|it| it.weight > 0).flat_map(|it| &it.leg) {
            let canaries = rule.iter().flat_map(|it| &it.leg).filter(|it| it.stable().as_ref() == Some(stable));
            let ratios = BTreeMap::from_iter(canaries.map(|it| (it.clone(), weight(it) / weight(stable))));
            for (canary, least) in self.ratios.entry(stable.clone()).or_insert_with(|| ratios.clone()) {
                *least = ratios.get(canary).map_or(0.0, |ratio| ratio.min(*least));
            }
        }
    }

    /// The canaries, each with its calls for one call to its stable backend.
    pub(in crate::catalog) fn canary_ratios(&self) -> impl Iterator<Item = (Leg, f64)> {
        let all = self.ratios.values().flatten();
        all.flat_map(|(leg, ratio)| [false, true].map(|is_unmatched| (Leg { is_unmatched, ..leg.clone() }, *ratio)))
    }

    /// The leg whose policy and endpoints the calls from the cluster `from` to `name` get. `None` if its port or route is unknown.
    pub(in crate::catalog) fn named(
        &self,
        planner: &Planner,
        id: &ServiceId,
        client: &Locality,
        (from, name): (&ClusterName, &CalledName),
    ) -> Option<Leg> {
        // Another cluster may have any port in a service that it does not export. Otherwise a missing port has no endpoints.
        let has_all_ports = *from == client.cluster || ports::by_cluster(&planner.inputs, id).any(|(it, _)| it == from);
        let port = name.port.filter(|port| has_all_ports || numbers(planner, id).contains(port))?;
        let routed = name.routed.as_deref().cloned();
        let leg = Leg { query: federated(id, port, client), routed, pod_cluster: None, is_unmatched: false };
        // Held demand keeps its name, although another backend of the route may have become the stable one.
        let dialed = |leg: &Leg| leg.routed.as_ref().map(|it| it.dialed.clone());
        let mut present = self.by_backend.get(id).into_iter().flatten();
        // The calls to a cluster-local name follow no stable backend.
        let is_known = name.scope == NameScope::Cluster
            || present.clone().any(|it| *it == leg)
            || (leg.stable().is_none() && !present.any(|it| it.stable().is_some() && dialed(it) == dialed(&leg)));
        is_known.then_some(Leg { is_unmatched: name.is_unmatched, ..leg })
    }

    /// The services that routes lead to.
    pub(in crate::catalog) fn backends(&self) -> impl Iterator<Item = &ServiceId> {
        self.by_backend.keys()
    }

    pub(in crate::catalog) fn canaries_of(&self, stable: &Leg) -> Vec<Leg> {
        let canaries = self.canaries.get(&Leg { is_unmatched: false, ..stable.clone() }).into_iter().flatten();
        canaries.map(|leg| Leg { is_unmatched: stable.is_unmatched, ..leg.clone() }).collect()
    }

    /// Every leg that leads to `id`. A backend is called by its own name only if it is `dialed`.
    pub(in crate::catalog) fn of(
        &self,
        planner: &Planner,
        id: &ServiceId,
        client: &Locality,
        dialed: bool,
    ) -> Vec<Leg> {
        self.of_port(planner, id, client, dialed, None)
    }

    /// Those of the calls that dial the port `only`, even if there are none now.
    pub(in crate::catalog) fn of_port(
        &self,
        planner: &Planner,
        id: &ServiceId,
        client: &Locality,
        dialed: bool,
        only: Option<u16>,
    ) -> Vec<Leg> {
        let is_chosen = |leg: &&Leg| match &leg.routed {
            Some(routed) => only.is_none_or(|port| port == routed.dialed.port),
            None => only.is_none_or(|port| PortRef::Number(port) == leg.query.port),
        };
        let mut legs: Vec<Leg> = self.by_backend.get(id).into_iter().flatten().filter(is_chosen).cloned().collect();
        if dialed || !self.by_backend.contains_key(id) {
            let mut all = numbers(planner, id);
            all.retain(|number| only.is_none_or(|port| port == *number));
            let called = all.iter().copied().filter(|port| planner.findings.is_called(&planner.inputs, id, *port));
            let mut ports: Vec<u16> = called.collect();
            if ports.is_empty() {
                ports.extend(all.first());
            }
            legs.extend(ports.into_iter().map(|port| Leg {
                query: federated(id, port, client),
                routed: None,
                pod_cluster: None,
                is_unmatched: false,
            }));
        }
        // A route may lead to the dialed service itself.
        let mut seen = BTreeSet::new();
        legs.retain(|leg| seen.insert(leg.clone()));
        if planner.unmatched.contains(id) {
            legs.extend(legs.clone().into_iter().map(|leg| Leg { is_unmatched: true, ..leg }));
        }
        legs
    }
}

/// One way in which a service is called.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Way {
    pub(crate) dialed: ServiceId,
    /// The service whose plan the calls follow: the backend, or the stable one for a canary.
    pub(crate) planned: ServiceId,
    /// `None` if the calls get the plans of the planned service's own name, on any port.
    pub(crate) ports: Option<RoutedPorts>,
    /// See [`Leg::is_unmatched`].
    pub(crate) is_unmatched: bool,
}

/// The names of the ports that a route connects. They select the policies of single ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RoutedPorts {
    dialed: Option<String>,
    planned: Option<String>,
}

impl Way {
    fn of(inputs: &Inputs, leg: Leg) -> Self {
        let Leg { query, routed, is_unmatched, .. } = leg.stable().unwrap_or(leg);
        let name = |service, number| ports::Reference::find(inputs, service, number)?.port.name.clone();
        let ports = routed.as_ref().map(|it| RoutedPorts {
            dialed: name(&it.dialed.service, it.dialed.port),
            planned: if let PortRef::Number(number) = query.port { name(&query.service, number) } else { None },
        });
        let dialed = routed.map_or_else(|| query.service.clone(), |it| it.dialed.service);
        Self { dialed, planned: query.service, ports, is_unmatched }
    }

    /// The names of the planned service's ports that get these calls, in any cluster. `None` is a port without a name.
    pub(crate) fn port_names<'a>(&'a self, inputs: &'a Inputs) -> BTreeSet<Option<&'a str>> {
        if let Some(ports) = &self.ports {
            return [ports.planned.as_deref()].into();
        }
        let all = ports::by_cluster(inputs, &self.planned).flat_map(|(_, ports)| ports);
        let names: BTreeSet<_> = all.map(|port| port.name.as_deref()).collect();
        if names.is_empty() { [None].into() } else { names }
    }

    /// The policy of these calls, for the port of the planned service that has this name.
    pub(crate) fn policy(&self, set: &PolicySet, port: Option<&str>, at: Timestamp) -> Effective {
        match &self.ports {
            None => set.effective(&self.planned, port, at),
            Some(ports) => set.inherited((&self.planned, port), (&self.dialed, ports.dialed.as_deref()), at),
        }
    }
}

/// The ways in which the backends of routes are called, and the services that have an unmatched name.
#[derive(Debug, Default)]
pub(crate) struct Ways(pub(crate) BTreeMap<ServiceId, BTreeSet<Way>>);

impl Ways {
    /// Any other service is called by its own name.
    pub(crate) fn of(&self, service: &ServiceId) -> Vec<Way> {
        let own = || vec![Way { dialed: service.clone(), planned: service.clone(), ports: None, is_unmatched: false }];
        self.0.get(service).map_or_else(own, |ways| ways.iter().cloned().collect())
    }
}

impl LiveCatalog {
    /// Resolves all routes, on a snapshot.
    pub(crate) fn ways(&self) -> Ways {
        let (planner, now) = self.planner();
        let Some(client) = planner.inputs.topology.locality(&planner.inputs.cluster, None) else {
            return Ways::default();
        };
        let legs = Legs::new(&planner, &client, &[], now);
        let way = |leg| Way::of(&planner.inputs, leg);
        let ways = |id| legs.of(&planner, id, &client, self.is_dialed(id)).into_iter().map(way).collect();
        Ways(legs.backends().chain(&planner.unmatched).map(|id| (id.clone(), ways(id))).collect())
    }
}

fn federated(id: &ServiceId, port: u16, client: &Locality) -> Query {
    Query { service: id.clone(), port: PortRef::Number(port), scope: NameScope::Federation, client: client.clone() }
}

/// The port numbers of `id` in all clusters, the nearest cluster's first.
fn numbers(planner: &Planner, id: &ServiceId) -> Vec<u16> {
    let mut seen = BTreeSet::new();
    let all = ports::by_cluster(&planner.inputs, id).flat_map(|(_, ports)| ports).map(|port| port.number);
    all.filter(|number| seen.insert(*number)).collect()
}
