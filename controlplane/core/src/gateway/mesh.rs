//! Routes whose parent is a Service or ServiceImport. They apply directly in that service's clients, without a proxy.
//! Planning is pure: the same objects give the same routes and conditions on every control plane.
//!
//! Features that need a proxy are rejected, because most clients have none.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::names::ServiceId;

use super::accepted::{Accepted, Versions};
use super::backends::{Access, IMPORT, is_core};
use super::conditions::{Fault, ParentStatus, Statuses, condition};
use super::objects::{GROUP, HeaderModifier, Object, ObjectName, ParentRef, RouteKind, RouteSpec};
use super::plan::{Action, Attachment, Backend, Forward, Known, Matching, RoutePlan, ServiceRoute, ServiceRoutes};
use super::route::{ValidatedRoute, validate_route};
use super::rules::{AnyRule, Rank, Rule, RuleAction};
use super::snapshot::Snapshot;
use crate::catalog::served::{NameScope, PortRef};

/// Plans the routes of each service that has any, and adds their statuses to `statuses`. `known` looks up a service's
/// state.
pub(super) fn routes(
    objects: &Snapshot,
    accepted: &mut Accepted,
    known: &dyn Fn(&Backend) -> Known,
    statuses: &mut Statuses,
) -> BTreeMap<ServiceId, Arc<ServiceRoutes>> {
    let mut services = BTreeMap::new();
    // GRPCRoutes go first: on the same port they take precedence, because they are specific to gRPC.
    attach_all(&objects.grpc_routes, &mut accepted.grpc, objects, known, &mut services, statuses);
    attach_all(&objects.http_routes, &mut accepted.http, objects, known, &mut services, statuses);
    services.into_iter().map(|(service, making)| (service, Arc::new(making.done()))).collect()
}

/// Accumulates the routes of one service.
#[derive(Default)]
struct Making {
    attached: Vec<(RouteKind, Attachment)>,
    entries: Vec<Entry>,
}

struct Entry {
    rank: Rank,
    /// Breaks ties in rank: the indexes of the route, the rule and the match.
    position: (usize, usize, usize),
    route: ServiceRoute,
}

impl Making {
    fn done(mut self) -> ServiceRoutes {
        self.entries.sort_by(|a, b| a.rank.cmp(&b.rank).then(a.position.cmp(&b.position)));
        ServiceRoutes {
            attached: self.attached.into_iter().map(|(_, attachment)| attachment).collect(),
            routes: self.entries.into_iter().map(|entry| entry.route).collect(),
        }
    }
}

/// A parent that is a service.
struct Parent {
    service: ServiceId,
    attachment: Attachment,
}

fn attach_all<R: AnyRule>(
    routes: &BTreeMap<ObjectName, Arc<Object<RouteSpec<R>>>>,
    versions: &mut Versions<R>,
    objects: &Snapshot,
    known: &dyn Fn(&Backend) -> Known,
    services: &mut BTreeMap<ServiceId, Making>,
    statuses: &mut Statuses,
) {
    let mut by_age: Vec<_> = routes.iter().collect();
    by_age.sort_by_key(|(_, route)| route.metadata.seniority());
    for (position, (name, route)) in by_age.into_iter().enumerate() {
        let parents: Vec<_> = route.spec.parent_refs.iter().filter(|parent| is_service(parent)).collect();
        if parents.is_empty() {
            continue;
        }
        let validated = validate_route(name, &route.spec, objects, Access::Open, known);
        let mut attach = |parent: &ParentRef, spec: &RouteSpec<R>, validated: &ValidatedRoute| {
            let parent = read(name, parent, known)?;
            attach(R::KIND, position, &parent, &steered(spec, validated)?, known, services)
        };
        let parent_statuses = parents.into_iter().map(|parent| {
            let result = attach(parent, &route.spec, &validated);
            let fault = versions.settle((name, route), parent, result, |parent, spec| {
                attach(parent, spec, &validate_route(name, spec, objects, Access::Open, known))
            });
            let accepted = condition("Accepted", fault.as_ref());
            let resolved = condition("ResolvedRefs", validated.resolved.as_ref());
            let observed_generation = route.metadata.generation;
            ParentStatus { parent: parent.clone(), observed_generation, conditions: vec![accepted, resolved] }
        });
        let parent_statuses: Vec<_> = parent_statuses.collect();
        statuses.routes.entry((R::KIND, name.clone())).or_default().extend(parent_statuses);
    }
}

/// The right spelling of a parent's kind that is wrong only in its letter case.
fn miscased(parent: &ParentRef) -> Option<&'static str> {
    let (group, kind) = (parent.object.group.as_deref().unwrap_or(GROUP), parent.object.kind.as_deref()?);
    let is_ours = is_core(group) || [GROUP, IMPORT.0].contains(&group);
    ["Service", IMPORT.1, "Gateway"]
        .into_iter()
        .find(|right| is_ours && kind != *right && kind.eq_ignore_ascii_case(right))
}

/// Also matches a Service parent that omits its group, and a misspelled kind, so that the error can be reported in the route's status.
fn is_service(parent: &ParentRef) -> bool {
    let group = parent.object.group.as_deref().unwrap_or(GROUP);
    match parent.object.kind.as_deref() {
        Some("Service") => is_core(group) || group == GROUP,
        Some(kind) => (group, kind) == IMPORT || miscased(parent).is_some(),
        None => false,
    }
}

fn read(route: &ObjectName, parent: &ParentRef, known: &dyn Fn(&Backend) -> Known) -> Result<Parent, Fault> {
    let kind = parent.object.kind.as_deref().unwrap_or_default();
    let namespace = parent.object.namespace.as_deref().unwrap_or(&route.namespace);
    let name = ObjectName::new(namespace, &parent.object.name);
    if let Some(right) = miscased(parent) {
        return Err(unsupported(format!("unknown parent kind `{kind}`: expected `{right}`")));
    }
    if parent.object.group.as_deref().unwrap_or(GROUP) == GROUP {
        return Err(unsupported(format!(
            "a Service parent requires an explicit `group: \"\"`: expected {{group: \"\", kind: Service, name: {}}}",
            name.name
        )));
    }
    if name.namespace != route.namespace {
        let message = format!(
            "a route for the {kind} {name} must be in namespace {namespace}: a route elsewhere would apply only to \
             clients in its own namespace, and clients do not report their namespace"
        );
        return Err(unsupported(message));
    }
    if parent.section_name.is_some() {
        return Err(unsupported(format!("`sectionName` of a {kind} is not supported yet: expected `port`")));
    }
    let no_match = |message| Fault::new("NoMatchingParent", message);
    let service = ServiceId::new(&*name.name, &*name.namespace).map_err(|error| no_match(error.to_string()))?;
    let imported = kind != "Service";
    let scope = if imported { NameScope::Federation } else { NameScope::Cluster };
    let port = parent.port.map_or(PortRef::First, PortRef::Number);
    if known(&Backend { service: service.clone(), port, scope }) == Known::Absent {
        let port = parent.port.map_or(String::new(), |port| format!(" with port {port}"));
        return Err(no_match(format!("{kind} {name}{port} not found")));
    }
    Ok(Parent { service, attachment: Attachment { port: parent.port, imported } })
}

/// Pairs each rule with its forwarding action. Fails if the route needs a proxy.
fn steered<'a, R>(spec: &RouteSpec<R>, validated: &'a ValidatedRoute) -> Result<Vec<(&'a Rule, &'a Forward)>, Fault> {
    if !spec.hostnames.is_empty() {
        return Err(unsupported(
            "`hostnames` is not supported with a Service parent: clients call the Service by its own name",
        ));
    }
    let rules = validated.rules.as_ref().map_err(Clone::clone)?;
    rules.iter().map(|rule| steer(rule).map(|forward| (rule, forward))).collect()
}

fn steer(rule: &Rule) -> Result<&Forward, Fault> {
    let RuleAction::Forward(forward) = &rule.action else { return Err(needs_a_proxy("RequestRedirect")) };
    if forward.host.is_some() || forward.path.is_some() {
        return Err(needs_a_proxy("URLRewrite"));
    }
    for (filter, modifier) in
        [("RequestHeaderModifier", &rule.request_headers), ("ResponseHeaderModifier", &rule.response_headers)]
    {
        if *modifier != HeaderModifier::default() {
            return Err(needs_a_proxy(filter));
        }
    }
    for (_, Matching { query, headers, .. }) in &rule.matches {
        if !query.is_empty() {
            return Err(unsupported(
                "`queryParams` is not supported with a Service parent: its clients' calls have no query",
            ));
        }
        if let Some(binary) = headers.iter().find(|header| header.name.ends_with("-bin")) {
            return Err(unsupported(format!("gRPC clients cannot match binary headers such as `{}`", binary.name)));
        }
    }
    Ok(forward)
}

fn attach(
    kind: RouteKind,
    position: usize,
    parent: &Parent,
    rules: &[(&Rule, &Forward)],
    known: &dyn Fn(&Backend) -> Known,
    services: &mut BTreeMap<ServiceId, Making>,
) -> Result<(), Fault> {
    let Parent { service, attachment } = parent;
    let conflict = services
        .get(service)
        .is_some_and(|making| making.attached.iter().any(|(other, at)| *other != kind && at.overlaps(*attachment)));
    if conflict {
        let message = format!("a GRPCRoute is attached to {service} and takes precedence over HTTPRoutes");
        return Err(Fault::new("Conflicted", message));
    }
    let making = services.entry(service.clone()).or_default();
    making.attached.push((kind, *attachment));
    for (rule_at, (rule, forward)) in rules.iter().enumerate() {
        let mut upstreams = forward.shares.iter().filter_map(|share| share.upstream.as_ref());
        let pending = upstreams.any(|upstream| known(&upstream.backend) == Known::NotYet);
        for (match_at, (rank, matching)) in rule.matches.iter().enumerate() {
            let plan = RoutePlan {
                matching: matching.clone(),
                request_headers: HeaderModifier::default(),
                response_headers: HeaderModifier::default(),
                action: Action::Forward(Forward::clone(forward)),
            };
            making.entries.push(Entry {
                rank: rank.clone(),
                position: (position, rule_at, match_at),
                route: ServiceRoute { attachment: *attachment, plan, pending },
            });
        }
    }
    Ok(())
}

fn needs_a_proxy(filter: &str) -> Fault {
    unsupported(format!("the filter `{filter}` needs a proxy, which the clients of a Service do not have"))
}

fn unsupported(message: impl Into<String>) -> Fault {
    Fault::new("UnsupportedValue", message)
}
