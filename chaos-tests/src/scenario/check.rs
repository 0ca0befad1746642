//! Validates a scenario file against a topology in one pass, and reports every error with its position.

use std::collections::BTreeSet;
use std::time::Duration;

use portolan_topology::diagnostic::{Report, Span};
use portolan_topology::document::{Document, List, Spanned};
use portolan_topology::names::ServiceId;
use portolan_topology::policy;
use portolan_topology::topology::Topology;

use super::document as doc;
use super::expectations::Expectations;
use super::experiment::{Capacity, Change, ClientGroup, Demand, Event, Experiment, ServiceSpec, localities};
use super::fault::Faults;
use super::model::{Action, Target};
use super::needs::{self, Boundaries};
use super::policies::{Policies, retried};
use super::roles::{Roles, service};
use super::{job, route};
use crate::clients::Kind;
use crate::measure::Window;

/// The maximum number of calls in a scenario. All are kept in memory until the run is evaluated.
const MOST_CALLS: f64 = 2_000_000.0;
/// The maximum number of backends. Each is a process.
const MOST_BACKENDS: usize = 400;
/// The maximum number of clients.
const MOST_CLIENTS: usize = 2_000;
/// The maximum number of clients that run as processes.
const MOST_CLIENT_PROCESSES: usize = 200;
/// The maximum number of control plane replicas in a cluster.
const MOST_REPLICAS: u16 = 5;
/// The default queue length of a backend with finite capacity.
const QUEUE: u16 = 10;

/// Validates `file`, which was read from `source`. A non-empty `kinds` overrides its client kinds. With `fit`, the topology's boundaries, its rates are raised
/// as needed. Returns `None` only after reporting an error.
pub(super) fn check(
    source: &Document,
    file: doc::File,
    topology: &Topology,
    kinds: &[Kind],
    fit: Option<&Boundaries>,
    report: &mut Report,
) -> Option<Experiment> {
    for (value, wanted) in [(&file.api_version, super::API_VERSION), (&file.kind, super::KIND)] {
        if **value != wanted {
            report.error(value.span, format!("unsupported value `{}`", **value)).expected(format!("`{wanted}`"));
        }
    }
    let spec = file.spec;
    // Further errors would only follow from an unmet need.
    needs::check(&spec.needs, topology, fit, report).then_some(())?;
    let roles = Roles::new(topology, &spec.select, report)?;
    let name = checked_name(&file.metadata.name, report);
    let duration = positive(&spec.duration, report);
    let detect = spec.detect.as_ref().map_or(Some(Duration::from_secs(2)), |text| time(text, report));
    if let Some(replicas) = spec.replicas.filter(|replicas| !(1..=MOST_REPLICAS).contains(&replicas.value)) {
        report.error(replicas.span, format!("the count {} is out of range", *replicas)).expected("1 to 5 replicas");
    }
    let services = services(&spec.services, &roles, report);
    let ids: Vec<ServiceId> = services.iter().map(|service| service.id.clone()).collect();
    let mut clients = clients(&spec.clients, &services, duration, &roles, report);
    for group in clients.iter_mut().filter(|_| !kinds.is_empty()) {
        let named = std::mem::replace(&mut group.kinds, distinct(kinds));
        if services.iter().any(|service| service.id == group.service && service.capacity.is_some()) {
            group.scale = named.len() as f64 / group.kinds.len() as f64;
        }
    }
    let policies = Policies { source, services: &ids, retried: retried(&spec.clients, report), roles: &roles };
    let initial_policies = policies.initial(&spec.policies, report);
    let routes = route::all(&spec.routes, &services, report);
    let steps = steps(&spec.steps, &services, &policies, &roles, duration, report);
    let (name, duration, detect) = (name?, duration?, detect?);
    let whole = steps.len() == spec.steps.len() && services.len() == spec.services.len();
    let mut scenario = Experiment {
        name,
        services,
        clients,
        replicas: spec.replicas.map_or(1, |replicas| *replicas),
        rtt: spec.rtt,
        networks: spec.networks,
        policies: initial_policies,
        routes,
        block_peers: spec.block == doc::Block::Peers,
        detect,
        steps,
        duration,
        expectations: Vec::new(),
        raised: 1.0,
    };
    if let Some(expect) = spec.expect.as_ref().filter(|_| fit.is_some() && whole) {
        let factor = Expectations { scenario: &scenario, roles: &roles }.shortfall(expect);
        scenario.raise(factor);
    }
    sizes(&scenario, topology, spec.services.span, spec.clients.span, report);
    for job in spec.clients.iter().filter_map(|raw| raw.job.as_ref()).filter(|_| scenario.needs_network()) {
        report
            .error(job.span, "a job cannot run in network namespaces")
            .expected("no network faults, `networks`, `rtt` or `replicas`");
    }
    // Expectations refer to steps and services. If any of those are invalid, checking them would add spurious errors.
    if !whole || scenario.clients.len() != spec.clients.len() {
        return None;
    }
    let expectations = match &spec.expect {
        Some(expect) if !expect.is_empty() => Expectations { scenario: &scenario, roles: &roles }.all(expect, report),
        other => {
            let span = other.as_ref().map_or(spec.duration.span, |expect| expect.span);
            report.error(span, "the scenario has no expectations").expected("at least one entry in `expect`");
            Vec::new()
        }
    };
    Some(Experiment { expectations, ..scenario })
}

fn sizes(scenario: &Experiment, topology: &Topology, services: Span, clients: Span, report: &mut Report) {
    let zones = scenario.services.iter().flat_map(|service| service.backends(topology));
    let backends: usize = zones.map(|(_, count)| usize::from(count)).sum();
    if backends > MOST_BACKENDS {
        report
            .error(services, format!("too many backends: {backends}"))
            .expected(format!("at most {MOST_BACKENDS}, because each is a process"));
    }
    let (mut count, mut processes) = (0, 0);
    for group in &scenario.clients {
        let here = localities(topology, group.within.as_ref()).len() * usize::from(group.per_zone);
        count += here * group.kinds.len();
        processes += here * group.kinds.iter().filter(|kind| scenario.is_process(group, **kind)).count();
    }
    if processes > MOST_CLIENT_PROCESSES {
        report
            .error(clients, format!("too many client processes: {processes}"))
            .expected(format!("at most {MOST_CLIENT_PROCESSES}"));
    }
    if count > MOST_CLIENTS {
        report.error(clients, format!("too many clients: {count}")).expected(format!("at most {MOST_CLIENTS}"));
    }
    let calls = scenario.planned_calls(topology, Window::new(Duration::ZERO, scenario.duration), |_, _, _| true);
    if calls > MOST_CALLS {
        report
            .error(clients, format!("too many calls: {calls:.0}"))
            .expected(format!("at most {MOST_CALLS:.0}, because each is kept in memory"));
    }
}

fn services(list: &[doc::Service], roles: &Roles<'_>, report: &mut Report) -> Vec<ServiceSpec> {
    if list.is_empty() {
        report.error(Span::default(), "`services` is empty").expected("at least one service");
    }
    let mut ids: Vec<ServiceId> = Vec::new();
    for raw in list {
        match raw.name.parse::<ServiceId>() {
            Ok(id) if ids.contains(&id) => {
                report.error(raw.name.span, format!("duplicate service `{id}`"));
            }
            Ok(id) => ids.push(id),
            Err(error) => {
                report.error(raw.name.span, error.to_string());
            }
        }
    }
    let mut checked = Vec::new();
    for raw in list {
        raw.backends_per_zone.iter().for_each(|count| at_least_one(count, report));
        let pods_of = pods_of(raw, list, &ids, report);
        let latency = raw.latency.as_ref().map_or(Some(Duration::ZERO), |text| time(text, report));
        let within = optional(raw.within.as_ref(), |text| roles.scope(text, report));
        let calls = optional(raw.calls.as_ref(), |text| service(text, &ids, report));
        if raw.port.value == 0 {
            report.error(raw.port.span, "invalid port 0").expected("1 to 65535");
        }
        let zones =
            raw.zones.iter().filter_map(|zone| Some((roles.scope(&zone.scope, report)?, zone.backends))).collect();
        let capacity = raw.capacity.as_ref().map(|raw| capacity(raw, roles, report));
        if let (Ok(id), Some(latency), Some(within), Some(calls)) = (raw.name.parse(), latency, within, calls) {
            let (port, backends_per_zone) = (*raw.port, raw.backends_per_zone.map_or(0, |count| *count));
            let own = ServiceSpec { id, port, backends_per_zone, latency, within, calls, zones, capacity, pods_of };
            let bare = ServiceSpec { pods_of: own.pods_of.clone(), ..ServiceSpec::new(own.id.clone(), port, 0) };
            if let Some(pods_of) = raw.pods_of.as_ref().filter(|_| own != bare) {
                report
                    .error(pods_of.span, format!("`{}` has `podsOf`, and also describes backends of its own", own.id))
                    .expected("only `name` and `port` beside `podsOf`");
            }
            checked.push(own);
        }
    }
    for raw in list {
        let callee = raw.calls.as_ref().and_then(|calls| list.iter().find(|other| *other.name == **calls));
        if let (Some(calls), Some(_)) = (&raw.calls, callee.filter(|callee| callee.calls.is_some())) {
            report
                .error(calls.span, format!("`{}` also has `calls`", **calls))
                .expected("a service without `calls`: only one level is supported");
        }
    }
    checked
}

/// The services whose backends `raw` selects.
fn pods_of(raw: &doc::Service, all: &[doc::Service], ids: &[ServiceId], report: &mut Report) -> Vec<ServiceId> {
    let names: &[Spanned<String>] = raw.pods_of.as_ref().map_or(&[], |names| names);
    if names.is_empty() && raw.backends_per_zone.is_none() {
        report
            .error(raw.name.span, format!("`{}` has no backends", *raw.name))
            .expected("`backendsPerZone`, or at least one service in `podsOf`");
    }
    let owner = |name: &Spanned<String>| {
        let id = service(name, ids, report)?;
        let is_foreign = raw.name.parse::<ServiceId>().is_ok_and(|own| own.namespace() != id.namespace());
        if is_foreign || all.iter().any(|other| *other.name == **name && other.pods_of.is_some()) {
            report
                .error(name.span, format!("`{}` cannot select the backends of `{id}`", *raw.name))
                .expected("a service with `backendsPerZone` in the same namespace");
        }
        Some(id)
    };
    names.iter().filter_map(owner).collect::<BTreeSet<_>>().into_iter().collect()
}

fn capacity(capacity: &doc::Capacity, roles: &Roles<'_>, report: &mut Report) -> Capacity {
    rate(&capacity.calls_per_second, 1.0, report);
    let cluster = |text: &Spanned<doc::ScopeText>| {
        let target = target(text, roles, report)?;
        if matches!(target, Target::Scope(policy::Scope::Zone(_))) {
            report
                .error(text.span, "a capacity is declared for a whole cluster")
                .expected("a cluster, a region or `all`");
        }
        Some(target)
    };
    Capacity {
        calls_per_second: *capacity.calls_per_second,
        queue: capacity.queue.unwrap_or(QUEUE),
        orca: capacity.orca,
        declared_in: capacity.declared_in.iter().filter_map(cluster).collect(),
    }
}

fn rate(rate: &Spanned<f64>, least: f64, report: &mut Report) {
    if !(least..=5_000.0).contains(&rate.value) {
        report
            .error(rate.span, format!("the rate {} is out of range", **rate))
            .expected(format!("{least} to 5000 calls per second"));
    }
}

/// A list of kinds of client, without repetitions.
pub(super) fn kinds(list: &Spanned<List<Kind>>, report: &mut Report) -> Vec<Kind> {
    if list.is_empty() {
        report.error(list.span, "`kinds` is empty").expected("at least one kind of client");
    }
    distinct(list)
}

fn distinct(kinds: &[Kind]) -> Vec<Kind> {
    kinds.iter().copied().collect::<BTreeSet<_>>().into_iter().collect()
}

fn clients(
    list: &[doc::Clients],
    services: &[ServiceSpec],
    duration: Option<Duration>,
    roles: &Roles<'_>,
    report: &mut Report,
) -> Vec<ClientGroup> {
    let ids: Vec<ServiceId> = services.iter().map(|service| service.id.clone()).collect();
    let mut checked = Vec::new();
    for raw in list {
        if let Some(per_zone) = &raw.per_zone {
            at_least_one(per_zone, report);
        }
        rate(&raw.rate, 0.1, report);
        let job = raw.job.as_ref().and_then(|raw| job::check(raw, report));
        let kinds = raw.kinds.as_ref().map_or_else(|| vec![Kind::Rust], |list| kinds(list, report));
        let mut start = Duration::ZERO;
        if let Some(text) = &raw.start_at {
            start = time(text, report).unwrap_or_default();
            if duration.is_some_and(|duration| start >= duration) {
                report.error(text.span, "the clients start after the scenario").expected("a time before `duration`");
            }
        }
        let timeout = raw.timeout.as_ref().map_or(Some(Duration::from_secs(1)), |text| positive(text, report));
        let within = optional(raw.within.as_ref(), |text| roles.scope(text, report));
        if let (Some(service), Some(timeout), Some(within)) = (service(&raw.service, &ids, report), timeout, within) {
            if let Some((name, called)) = raw.dial.as_ref().zip(services.iter().find(|it| it.id == service)) {
                route::check_dialed(name, called, report);
            }
            checked.push(ClientGroup {
                dial: raw.dial.as_ref().map_or_else(|| service.to_string(), |name| name.value.clone()),
                service,
                per_zone: raw.per_zone.map_or(1, |per_zone| *per_zone),
                rate: *raw.rate,
                timeout,
                retries: raw.retries,
                within,
                kinds,
                start,
                scale: 1.0,
                job,
            });
        }
    }
    checked
}

fn steps(
    list: &[Spanned<doc::Step>],
    services: &[ServiceSpec],
    policies: &Policies<'_>,
    roles: &Roles<'_>,
    duration: Option<Duration>,
    report: &mut Report,
) -> Vec<Event> {
    let mut names = BTreeSet::new();
    let mut previous = Duration::ZERO;
    let mut checked = Vec::new();
    for raw in list {
        let name = checked_name(&raw.name, report);
        if !names.insert((*raw.name).clone()) {
            report.error(raw.name.span, format!("duplicate step name `{}`", *raw.name));
        }
        let at = time(&raw.at, report);
        if let (Some(at), Some(duration)) = (at, duration) {
            if at >= duration {
                report
                    .error(raw.at.span, "the step starts at or after the end of the scenario")
                    .expected("a time before `duration`");
            } else if at < previous {
                report
                    .error(raw.at.span, "the step starts before the previous step")
                    .expected("steps in chronological order");
            }
            previous = at;
        }
        let action = action(raw, &checked, services, policies, roles, report);
        if let (Some(name), Some(at), Some(action)) = (name, at, action) {
            checked.push(Event { name, at, action });
        }
    }
    checked
}

fn action(
    step: &Spanned<doc::Step>,
    earlier: &[Event],
    services: &[ServiceSpec],
    policies: &Policies<'_>,
    roles: &Roles<'_>,
    report: &mut Report,
) -> Option<Change> {
    let ids: Vec<ServiceId> = services.iter().map(|service| service.id.clone()).collect();
    let mut actions: Vec<Option<Action>> = Vec::new();
    if let Some(kill) = &step.kill {
        actions.push(self::kill(kill, step.span, roles, report));
    }
    if let Some(restart) = &step.restart {
        actions.push(target(&restart.scope, roles, report).map(|target| Action::Restart { target }));
    }
    if let Some(degrade) = &step.degrade {
        percentage(&degrade.percent, report);
        let scope = roles.scope(&degrade.scope, report);
        actions.push(scope.map(|scope| Action::Degrade { scope, percent: *degrade.percent }));
    }
    if let Some(drain) = &step.drain {
        let over = drain.over.as_ref().map_or(Some(Duration::ZERO), |text| time(text, report));
        let restore_over = drain.restore_over.as_ref().map_or(Some(Duration::ZERO), |text| time(text, report));
        let scope = roles.scope(&drain.scope, report);
        let drain = scope.zip(over).zip(restore_over);
        actions.push(drain.map(|((scope, over), restore_over)| Action::Drain { scope, over, restore_over }));
    }
    if let Some(undrain) = &step.undrain {
        actions.push(roles.scope(&undrain.scope, report).map(|scope| Action::Undrain { scope }));
    }
    if let Some(policy) = &step.policy {
        actions.push(policies.document(policy, report).map(|document| Action::Policy { document }));
    }
    if let Some(scale) = &step.scale {
        actions.push(self::scale(scale, &ids, services, report));
    }
    let mut actions: Vec<Option<Change>> = actions.into_iter().map(|action| action.map(Change::Basic)).collect();
    if let Some(raw) = &step.route {
        actions.push(route::check(raw, services, report).map(Change::Route));
    }
    if let Some(raw) = &step.scale_up {
        actions.push(scale_up(raw, earlier, &ids, services, roles, report));
    }
    if let Some(delete) = &step.delete {
        at_least_one(&delete.count, report);
        let selected = service(&delete.service, &ids, report).zip(roles.scope(&delete.scope, report));
        actions.push(selected.map(|(service, scope)| Change::Delete { service, scope, count: *delete.count }));
    }
    if let Some(demand) = &step.demand {
        rate(&demand.rate, 0.0, report);
        let clients_in = optional(demand.clients_in.as_ref(), |text| roles.scope(text, report));
        let selected = clients_in.zip(optional(demand.service.as_ref(), |text| service(text, &ids, report)));
        actions.push(
            selected.map(|(clients_in, service)| Change::Demand(Demand { clients_in, service, rate: *demand.rate })),
        );
    }
    actions.extend(Faults { roles, services: &ids, earlier }.actions(step, report));
    if actions.len() != 1 {
        report.error(step.span, format!("the step `{}` has {} actions", *step.name, actions.len())).expected(
            "exactly one of `kill`, `restart`, `degrade`, `drain`, `undrain`, `policy`, `route`, `scale`, `scaleUp`, \
                 `delete`, `demand`, `partition`, `loss`, `delay`, `errors`, `slow`, `pause`, `flap`, `heal`",
        );
        return None;
    }
    actions.pop().flatten()
}

fn kill(kill: &doc::Kill, span: Span, roles: &Roles<'_>, report: &mut Report) -> Option<Action> {
    let everything = [doc::What::Backends, doc::What::ControlPlane];
    let what = kill.what.as_ref().map_or(&everything[..], |what| what);
    let (backends, control_planes) = (what.contains(&doc::What::Backends), what.contains(&doc::What::ControlPlane));
    if let Some(what) = kill.what.as_ref().filter(|what| what.is_empty()) {
        report.error(what.span, "`what` is empty").expected("`backends`, `controlPlane` or both");
    }
    let target = match (&kill.scope, &kill.role) {
        (Some(scope), None) => target(scope, roles, report)?,
        (None, Some(role)) => {
            let doc::Role::Leader = role.value;
            if backends {
                report.error(role.span, "`role: leader` cannot select backends").expected("`what: [controlPlane]`");
            }
            Target::Leader
        }
        (Some(_), Some(role)) => {
            report.error(role.span, "`role` and `scope` are mutually exclusive").expected("one of them");
            return None;
        }
        (None, None) => {
            report.error(span, "`kill` has no target").expected("`scope` or `role: leader`");
            return None;
        }
    };
    Some(Action::Kill { target, backends, control_planes })
}

pub(super) fn target(text: &Spanned<doc::ScopeText>, roles: &Roles<'_>, report: &mut Report) -> Option<Target> {
    match &text.value {
        doc::ScopeText::Text(all) if all == "all" => Some(Target::All),
        _ => roles.scope(text, report).map(Target::Scope),
    }
}

fn scale(
    scale: &Spanned<doc::Scale>,
    ids: &[ServiceId],
    services: &[ServiceSpec],
    report: &mut Report,
) -> Option<Action> {
    let id = service(&scale.service, ids, report)?;
    let now = services.iter().find(|service| service.id == id)?.backends_per_zone;
    let per_zone = match (&scale.percent, &scale.to) {
        (Some(percent), None) => {
            u16::try_from((u64::from(now) * u64::from(**percent)).div_ceil(100)).unwrap_or(u16::MAX)
        }
        (None, Some(to)) => **to,
        _ => {
            report.error(scale.span, "`scale` needs exactly one size").expected("either `percent` or `to`");
            return None;
        }
    };
    if per_zone > now {
        report
            .error(scale.span, format!("cannot scale up from {now} to {per_zone} backends per zone"))
            .expected("at most the service's `backendsPerZone`");
        return None;
    }
    Some(Action::Scale { service: id, per_zone })
}

fn scale_up(
    raw: &doc::ScaleUp,
    earlier: &[Event],
    ids: &[ServiceId],
    services: &[ServiceSpec],
    roles: &Roles<'_>,
    report: &mut Report,
) -> Option<Change> {
    let id = service(&raw.service, ids, report)?;
    let to = services.iter().find(|service| service.id == id)?.backends_per_zone;
    if *raw.from > to {
        report
            .error(raw.from.span, format!("cannot scale up from {} to {to} backends per zone", *raw.from))
            .expected("at most the service's `backendsPerZone`");
    }
    if earlier.iter().any(|step| matches!(&step.action, Change::ScaleUp { service, .. } if *service == id)) {
        report.error(raw.service.span, format!("{id} is already scaled up")).expected("one `scaleUp` for each service");
    }
    let scope = optional(raw.scope.as_ref(), |text| roles.scope(text, report))?;
    Some(Change::ScaleUp { service: id, scope, from: *raw.from, ready_after: time(&raw.ready_after, report)? })
}

/// Parses a duration such as `5s`, `62ms` or `1m30s`. Returns `None` after reporting an error.
pub(super) fn time(text: &Spanned<String>, report: &mut Report) -> Option<Duration> {
    let parsed = text.parse::<jiff::SignedDuration>().ok().and_then(|time| Duration::try_from(time).ok());
    if parsed.is_none() {
        report
            .error(text.span, format!("invalid duration `{}`", **text))
            .expected("a duration such as `500ms`, `5s` or `1m30s`");
    }
    parsed
}

/// Parses a duration that must be positive.
pub(super) fn positive(text: &Spanned<String>, report: &mut Report) -> Option<Duration> {
    let time = time(text, report)?;
    if time.is_zero() {
        report.error(text.span, "the duration is 0").expected("a positive duration");
        return None;
    }
    Some(time)
}

/// A percentage from 1 to 100, as a fraction.
pub(super) fn percentage(percent: &Spanned<u32>, report: &mut Report) -> f64 {
    if !(1..=100).contains(&percent.value) {
        report.error(percent.span, format!("the percentage {} is out of range", **percent)).expected("1 to 100");
    }
    f64::from(**percent) / 100.0
}

pub(super) fn at_least_one(count: &Spanned<u16>, report: &mut Report) {
    if **count == 0 {
        report.error(count.span, "the count is 0").expected("at least 1");
    }
}

/// Validates a name. Names become file names and plot labels, so Kubernetes-style rules keep them short and safe.
fn checked_name(name: &Spanned<String>, report: &mut Report) -> Option<String> {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if name.is_empty() || name.len() > 63 || !name.chars().all(plain) {
        report
            .error(name.span, format!("invalid name `{}`", **name))
            .expected("1 to 63 lower-case letters, digits and `-`");
        return None;
    }
    Some((**name).clone())
}

/// Validates an optional field. Returns `Some(None)` if it is absent, and `None` if it is invalid.
pub(super) fn optional<T, U>(given: Option<&T>, check: impl FnOnce(&T) -> Option<U>) -> Option<Option<U>> {
    match given {
        None => Some(None),
        Some(value) => check(value).map(Some),
    }
}
