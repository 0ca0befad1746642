//! Turns objects into plans: attaches routes to listeners and orders their matches. Planning is pure: the same objects
//! give the same plans and conditions on every control plane.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portolan_topology::names::ServiceId;

use super::accepted::{Accepted, Versions};
use super::backends::Access;
pub use super::compat::plan;
use super::conditions::{Condition, Fault, GatewayStatus, ParentStatus, Statuses, condition};
use super::hostname::Hostname;
use super::listeners::{Certificates, ValidatedListener, validate, whole};
use super::mesh;
use super::objects::{Class, GROUP, GatewaySpec, Object, ObjectName, ParentRef, RouteKind, RouteSpec};
use super::options::Options;
use super::plan::{
    Action, Backend, Forward, GatewayPlan, Known, Matching, PortPlan, RoutePlan, ServiceRoutes, Site, TlsSite,
};
use super::route::{ValidatedRoute, validate_route};
use super::rules::{AnyRule, Rank, Rule, RuleAction, redirect_at};
use super::snapshot::Snapshot;

/// The result of planning.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Planned {
    /// The plan of each Gateway of a Portolan class that can be served, at least in part.
    pub gateways: BTreeMap<ObjectName, GatewayPlan>,
    /// The Gateways whose current spec cannot be served.
    pub refused: BTreeSet<ObjectName>,
    /// The statuses of Gateways and routes.
    pub statuses: Statuses,
    /// The routes served to the clients of each service.
    pub services: BTreeMap<ServiceId, Arc<ServiceRoutes>>,
    /// The services that routes refer to, whether or not they exist.
    pub backends: BTreeSet<Backend>,
    /// The backends whose state is not known yet.
    pub pending: BTreeSet<Backend>,
}

/// Plans all Gateways and routes. `known` looks up a backend's state.
#[doc(hidden)]
pub fn plan_snapshot(objects: &Snapshot, certificates: &Certificates, known: impl Fn(&Backend) -> Known) -> Planned {
    plan_next(objects, certificates, &mut Accepted::default(), known)
}

/// Like [`plan_snapshot`], but a rejected route is replaced by its version in `accepted`, which is then updated.
#[doc(hidden)]
pub fn plan_next(
    objects: &Snapshot,
    certificates: &Certificates,
    accepted: &mut Accepted,
    known: impl Fn(&Backend) -> Known,
) -> Planned {
    accepted.http.begin();
    accepted.grpc.begin();
    let ours = objects.gateways.iter().filter_map(|(name, object)| {
        let class = objects.classes.0.get(&object.spec.gateway_class_name)?;
        Some((name, Gateway::new(name, object, *class, certificates, objects)))
    });
    let mut gateways: BTreeMap<&ObjectName, Gateway<'_>> = ours.collect();
    let mut planned =
        Planned { statuses: Statuses { synced: objects.synced, ..Statuses::default() }, ..Planned::default() };
    let looked_up = RefCell::new((BTreeSet::new(), BTreeSet::new()));
    let look = |backend: &Backend| {
        let found = known(backend);
        let (all, pending) = &mut *looked_up.borrow_mut();
        all.insert(backend.clone());
        if found == Known::NotYet {
            pending.insert(backend.clone());
        }
        found
    };
    attach_all(&objects.http_routes, &mut accepted.http, objects, &mut gateways, &look, &mut planned.statuses);
    attach_all(&objects.grpc_routes, &mut accepted.grpc, objects, &mut gateways, &look, &mut planned.statuses);
    for (name, gateway) in gateways {
        planned.statuses.gateways.insert(name.clone(), gateway.status());
        match gateway.plan() {
            Some(plan) => drop(planned.gateways.insert(name.clone(), plan)),
            None => drop(planned.refused.insert(name.clone())),
        }
    }
    planned.services = mesh::routes(objects, accepted, &look, &mut planned.statuses);
    (planned.backends, planned.pending) = looked_up.into_inner();
    planned
}

/// A Gateway being planned.
struct Gateway<'a> {
    name: &'a ObjectName,
    generation: Option<i64>,
    address: Result<Option<std::net::IpAddr>, Fault>,
    listeners: Vec<ValidatedListener<'a>>,
    /// Indexed like `listeners`.
    entries: Vec<Vec<Entry>>,
}

/// A match of a route at a listener, for one host.
#[derive(Debug, Clone)]
struct Entry {
    host: Hostname,
    rank: Rank,
    /// Breaks ties in rank: the indexes of the route, the rule and the match.
    position: (usize, usize, usize),
    route: RoutePlan,
}

impl<'a> Gateway<'a> {
    fn new(
        name: &'a ObjectName,
        object: &'a Object<GatewaySpec>,
        class: Class,
        certificates: &Certificates,
        objects: &Snapshot,
    ) -> Self {
        let listeners = validate(name, &object.spec, certificates, objects);
        let entries = listeners.iter().map(|_| Vec::new()).collect();
        let options = whole(&object.spec, class).and_then(|()| Options::read(name, objects));
        let address = options.map(|options| options.addresses.first().copied());
        Self { name, generation: object.metadata.generation, address, listeners, entries }
    }

    fn status(&self) -> GatewayStatus {
        let programmed = self.listeners.iter().any(ValidatedListener::is_programmed);
        let none = || Fault::new("Invalid", "the Gateway has no valid listener");
        let accepted = match &self.address {
            Err(fault) => condition("Accepted", Some(fault)),
            Ok(_) if self.listeners.iter().all(ValidatedListener::is_valid) => condition("Accepted", None),
            Ok(_) if programmed => Condition::holds("Accepted", "ListenersNotValid"),
            Ok(_) => {
                let none = Fault::new("ListenersNotValid", "the Gateway has no valid listener");
                condition("Accepted", Some(&none))
            }
        };
        let fault = (!programmed || self.address.is_err()).then(none);
        GatewayStatus {
            observed_generation: self.generation,
            conditions: vec![accepted, condition("Programmed", fault.as_ref())],
            listeners: self.listeners.iter().map(ValidatedListener::status).collect(),
        }
    }

    fn plan(&self) -> Option<GatewayPlan> {
        let address = *self.address.as_ref().ok()?;
        let mut ports: BTreeMap<u16, PortPlan> = BTreeMap::new();
        let mut certificates = BTreeMap::new();
        let served = self.listeners.iter().zip(&self.entries).filter(|(validated, _)| validated.is_served());
        for (validated, entries) in served {
            let port = validated.listener.port;
            certificates.extend(validated.certificates.clone());
            let narrower = self.listeners.iter().filter(|other| {
                other.is_served()
                    && other.listener.port == port
                    && other.hostname != validated.hostname
                    && validated.hostname.covers(&other.hostname)
            });
            let narrower: Vec<_> = narrower.map(|other| &other.hostname).collect();
            if validated.tls {
                let site = TlsSite {
                    listener: validated.listener.name.clone(),
                    hostname: validated.hostname.clone(),
                    certificates: validated.secrets(),
                    site: site(&validated.hostname, entries, &narrower),
                };
                match ports.entry(port).or_insert_with(|| PortPlan::Https(Vec::new())) {
                    PortPlan::Https(sites) => sites.push(site),
                    // Such a listener is conflicted, and not served.
                    PortPlan::Http(_) => {}
                }
            } else {
                match ports.entry(port).or_insert_with(|| PortPlan::Http(Site::default())) {
                    PortPlan::Http(all) => all.hosts.extend(site(&validated.hostname, entries, &narrower).hosts),
                    PortPlan::Https(_) => {}
                }
            }
        }
        for plan in ports.values_mut() {
            if let PortPlan::Https(sites) = plan {
                sites.sort_by(|a, b| {
                    a.hostname.narrowness().cmp(&b.hostname.narrowness()).then(a.listener.cmp(&b.listener))
                });
            }
        }
        // A listener that lacks only its Secret or grant is not a spec error, so it is removed even if it is the last.
        let sound = self.listeners.iter().any(ValidatedListener::holds_port);
        sound.then(|| GatewayPlan { name: self.name.clone(), address, ports, certificates })
    }
}

/// The hosts and routes of a listener, except hosts that a `narrower` listener on the same port covers.
fn site(listener: &Hostname, entries: &[Entry], narrower: &[&Hostname]) -> Site {
    let hosts: BTreeSet<&Hostname> = entries.iter().map(|entry| &entry.host).chain([listener]).collect();
    let hosts = hosts.into_iter().filter(|host| !narrower.iter().any(|other| other.covers(host)));
    let routes = |host: &Hostname| {
        // A request that matches no route for its own host falls through to the routes for wider hostnames.
        let mut entries: Vec<&Entry> = entries.iter().filter(|entry| entry.host.covers(host)).collect();
        entries.sort_by(|a, b| {
            let narrowness = a.host.narrowness().cmp(&b.host.narrowness());
            narrowness.then(a.rank.cmp(&b.rank)).then(a.position.cmp(&b.position))
        });
        entries.into_iter().map(|entry| entry.route.clone()).collect()
    };
    Site { hosts: hosts.map(|host| (host.clone(), routes(host))).collect() }
}

fn attach_all<R: AnyRule>(
    routes: &BTreeMap<ObjectName, Arc<Object<RouteSpec<R>>>>,
    versions: &mut Versions<R>,
    objects: &Snapshot,
    gateways: &mut BTreeMap<&ObjectName, Gateway<'_>>,
    known: &dyn Fn(&Backend) -> Known,
    statuses: &mut Statuses,
) {
    let mut by_age: Vec<_> = routes.iter().collect();
    by_age.sort_by_key(|(_, route)| route.metadata.seniority());
    for (position, (name, route)) in by_age.into_iter().enumerate() {
        let parents: Vec<_> =
            route.spec.parent_refs.iter().filter(|parent| gateways.contains_key(&gateway_of(name, parent))).collect();
        if parents.iter().any(|parent| is_gateway(parent)) {
            let validated = validate_route(name, &route.spec, objects, Access::ByGrant, known);
            let parent_statuses = parents.into_iter().filter(|parent| is_gateway(parent)).filter_map(|parent| {
                let gateway = gateways.get_mut(&gateway_of(name, parent))?;
                let result = attach::<R>(name, position, parent, &validated, gateway);
                let accepted = versions.settle((name, route), parent, result, |parent, spec| {
                    let validated = validate_route(name, spec, objects, Access::ByGrant, known);
                    attach::<R>(name, position, parent, &validated, gateway)
                });
                let resolved = condition("ResolvedRefs", validated.resolved.as_ref());
                let conditions = vec![condition("Accepted", accepted.as_ref()), resolved];
                Some(ParentStatus {
                    parent: parent.clone(),
                    observed_generation: route.metadata.generation,
                    conditions,
                })
            });
            let parent_statuses = parent_statuses.collect();
            statuses.routes.insert((R::KIND, name.clone()), parent_statuses);
        }
    }
}

fn is_gateway(parent: &ParentRef) -> bool {
    parent.object.group.as_deref().is_none_or(|group| group == GROUP)
        && parent.object.kind.as_deref().is_none_or(|kind| kind == "Gateway")
}

fn gateway_of(route: &ObjectName, parent: &ParentRef) -> ObjectName {
    ObjectName::new(parent.object.namespace.as_deref().unwrap_or(&route.namespace), &parent.object.name)
}

fn attach<R: AnyRule>(
    name: &ObjectName,
    position: usize,
    parent: &ParentRef,
    validated: &ValidatedRoute,
    gateway: &mut Gateway<'_>,
) -> Result<(), Fault> {
    let of = gateway.name;
    let named = |listener: &ValidatedListener<'_>| {
        parent.section_name.as_ref().is_none_or(|section| *section == listener.listener.name)
            && parent.port.is_none_or(|port| port == listener.listener.port)
    };
    let listeners: Vec<usize> = (0..gateway.listeners.len()).filter(|at| named(&gateway.listeners[*at])).collect();
    if listeners.is_empty() {
        return Err(Fault::new("NoMatchingParent", format!("the Gateway {of} has no such listener")));
    }
    let allowed = |at: &usize| {
        let listener = &gateway.listeners[*at];
        listener.kinds.contains(&R::KIND)
            && listener.namespaces.as_ref().is_none_or(|allowed| allowed.contains(&*name.namespace))
    };
    let listeners: Vec<usize> = listeners.into_iter().filter(allowed).collect();
    if listeners.is_empty() {
        let message = format!("the Gateway {of} allows no {} from namespace {}", R::KIND.name(), name.namespace);
        return Err(Fault::new("NotAllowedByListeners", message));
    }
    let hostnames = validated.hostnames.as_ref().map_err(Clone::clone)?;
    let rules = validated.rules.as_ref().map_err(Clone::clone)?;
    let any = [Hostname::Any];
    let hostnames = if hostnames.is_empty() { &any[..] } else { hostnames };
    let mut attached = false;
    for at in listeners {
        let listener = &mut gateway.listeners[at];
        let hosts: BTreeSet<Hostname> =
            hostnames.iter().filter_map(|host| listener.hostname.intersection(host)).collect();
        if hosts.is_empty() {
            continue;
        }
        attached = true;
        listener.attached += 1;
        let (port, tls) = (listener.listener.port, listener.tls);
        let kind = usize::from(R::KIND == RouteKind::Grpc);
        for (rule_at, rule) in rules.iter().enumerate() {
            for (match_at, (rank, matching)) in rule.matches.iter().enumerate() {
                let route = route_plan(rule, matching, port, tls);
                let position = (position * 2 + kind, rule_at, match_at);
                gateway.entries[at].extend(hosts.iter().map(|host| Entry {
                    host: host.clone(),
                    rank: rank.clone(),
                    position,
                    route: route.clone(),
                }));
            }
        }
    }
    let hosts = || {
        Fault::new(
            "NoMatchingListenerHostname",
            format!("no listener of the Gateway {of} matches the route's hostnames"),
        )
    };
    attached.then_some(()).ok_or_else(hosts)
}

fn route_plan(rule: &Rule, matching: &Matching, port: u16, tls: bool) -> RoutePlan {
    let action = match &rule.action {
        RuleAction::Redirect(redirect, path) => redirect_at(redirect, path, port, tls),
        RuleAction::Forward(forward) => Action::Forward(Forward::clone(forward)),
    };
    RoutePlan {
        matching: matching.clone(),
        request_headers: rule.request_headers.clone(),
        response_headers: rule.response_headers.clone(),
        action,
    }
}
