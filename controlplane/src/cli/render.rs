//! What people see: answers of the admin interface as tables. Pure, so that each has a golden test.

mod basis;
mod loads;

use std::collections::{BTreeMap, BTreeSet};

use portolan_federation::model::NodeShown;
use portolan_topology::plan::{Carries, Plan, PlannedLocality, Reason, Tier};
use portolan_topology::service::Health;
use portolan_topology::view::Liveness;

use super::format::table;
use crate::admin::model::{
    Clients, ClusterExplained, ClusterShown, Endpoints, Explained, Extended, Extension, PlanBasis, ReadyOfTotal,
    ServiceTotals, Services, Status,
};
use crate::admin::words::{age, not_fresh, state};
use crate::feedback::paths::percent;
use crate::gateway::conditions::{Condition, Trouble};

pub(super) use loads::loads;

/// A certificate that is not renewed this many seconds before its end needs somebody.
const EXPIRES_SOON: i64 = 3 * 24 * 3600;

/// A control plane that restarts does not answer for a moment.
const RESTARTS: u64 = 10;

/// The most unhealthy paths that `status` lists, unless it is wide.
const MAX_PATHS: usize = 20;

/// What a cell shows that has nothing to show.
const NONE: &str = "–";

const CLUSTER_COLUMNS: [&str; 9] =
    ["CLUSTER", "REGION", "STATE", "HEARD", "READY", "UTIL", "POLICY", "TOPOLOGY", "VERSION"];

pub(super) fn status(Extended { base: status, extension }: &Extended<Status>, wide: bool) -> String {
    let mut header = CLUSTER_COLUMNS.to_vec();
    if wide {
        header.extend(["SERVICES", "COMPLETE", "NACKED", "FEATURES"]);
    }
    let rows: Vec<_> = status.clusters.iter().map(|cluster| cluster_row(cluster, extension, wide)).collect();
    let mut text = table(&header, &rows);
    if status.nodes.len() > 1 {
        text.push('\n');
        text.push_str(&table(
            &["REPLICA", "ROLE", "REACHABLE", "ADDRESS"],
            &status.nodes.iter().map(node_row).collect::<Vec<_>>(),
        ));
    }
    let overrides = extension.overrides.iter().map(|it| format!("local override in {it}"));
    for note in path_notes(extension, wide)
        .into_iter()
        .chain(overrides)
        .chain(notes(status, extension))
        .chain(service_notes(extension, wide))
    {
        text.push_str(&format!("! {note}\n"));
    }
    if wide {
        text.push_str(&details(status));
    }
    text
}

fn path_notes(Extension { paths, .. }: &Extension, wide: bool) -> Vec<String> {
    let listed = if wide { paths.len() } else { paths.len().min(MAX_PATHS) };
    let mut notes: Vec<String> = paths[..listed].iter().map(ToString::to_string).collect();
    if listed < paths.len() {
        notes.push(format!("{} more paths are not healthy. Next: portolan status -o wide", paths.len() - listed));
    }
    notes
}

/// One line for each note, with the services that have it.
fn service_notes(extension: &Extension, wide: bool) -> Vec<String> {
    let mut by_note: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (service, notes) in &extension.service_notes {
        for note in notes {
            by_note.entry(note).or_default().push(service.to_string());
        }
    }
    let (most_services, most_notes) = if wide { (usize::MAX, usize::MAX) } else { (3, MAX_PATHS) };
    let line = |(note, services): (&&str, &Vec<String>)| match services.split_at_checked(most_services) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more: {note}", first.join(", "), rest.len()),
        _ => format!("{}: {note}", services.join(", ")),
    };
    let mut lines: Vec<String> = by_note.iter().take(most_notes).map(line).collect();
    if lines.len() < by_note.len() {
        lines.push(format!("{} more notes about services. Next: portolan status -o wide", by_note.len() - lines.len()));
    }
    lines
}

fn cluster_row(cluster: &ClusterShown, extension: &Extension, wide: bool) -> Vec<String> {
    let plane = extension.fleet.get(&cluster.name).cloned().unwrap_or_default();
    let list =
        |items: BTreeSet<String>| if items.is_empty() { NONE.to_owned() } else { Vec::from_iter(items).join(",") };
    let mut policy = cluster.policy.as_ref().map_or(NONE.to_owned(), |policy| match policy.role.as_str() {
        "leader" => format!("r{} leader", policy.revision),
        role if wide => format!("r{} {role}", policy.revision),
        _ => format!("r{}", policy.revision),
    });
    if plane.policy_lag > 0 {
        policy.push_str(&format!(" (lag {})", plane.policy_lag));
    }
    let mut row = vec![
        if cluster.own { format!("{} *", cluster.name) } else { cluster.name.to_string() },
        cluster.region.as_ref().map_or(NONE.to_owned(), ToString::to_string),
        state(cluster, extension).to_owned(),
        cluster.heard_ms.filter(|_| plane.lagging_ms.is_none()).map_or(NONE.to_owned(), age),
        format!("{}/{}", cluster.ready, cluster.total),
        cluster.utilization_percent.map_or(NONE.to_owned(), |percent| format!("{percent}%")),
        policy,
        cluster.topology.clone().unwrap_or_else(|| NONE.to_owned()),
        list(plane.versions),
    ];
    if wide {
        row.extend([
            cluster.services.to_string(),
            if cluster.complete { "yes" } else { "no" }.to_owned(),
            cluster.nacked.map_or(NONE.to_owned(), |clients| clients.to_string()),
            list(plane.features),
        ]);
    }
    row
}

/// What is to be done about the control plane's own certificate.
fn certificate(status: &Status) -> Vec<String> {
    let own = &status.certificate;
    let in_force =
        own.error.iter().map(|error| format!("{}; the previous certificate remains in use", first_line(error)));
    let away = age(own.expires_in_seconds.unsigned_abs().saturating_mul(1_000));
    let when = match own.expires_in_seconds {
        ..0 => Some(format!("the certificate of {} expired {away} ago", status.cluster)),
        0..EXPIRES_SOON => Some(format!("the certificate of {} expires in {away}", status.cluster)),
        _ => None,
    };
    in_force.chain(when).collect()
}

fn node_row(node: &NodeShown) -> Vec<String> {
    let role = match (node.publisher, node.seat) {
        (true, true) => "publisher, Raft member",
        (true, false) => "publisher",
        (false, true) => "Raft member",
        (false, false) => "follower",
    };
    vec![
        if node.own { format!("{} *", node.name) } else { node.name.to_string() },
        role.to_owned(),
        if node.reachable { "yes" } else { "no" }.to_owned(),
        node.address.clone(),
    ]
}

/// What needs attention among the nodes of our own cluster.
fn node_notes(nodes: &[NodeShown]) -> Vec<String> {
    let mut notes = Vec::new();
    for node in nodes.iter().filter(|node| !node.reachable) {
        let seat = if node.seat { "; this cluster rejects policy writes until it returns" } else { "" };
        notes.push(format!("replica {} is unreachable{seat}", node.name));
    }
    match nodes.iter().filter(|node| node.publisher).count() {
        0 if !nodes.is_empty() => {
            notes.push("this cluster has no publisher, so other clusters get no updates from it".to_owned())
        }
        0 | 1 => {}
        // For a moment at a handover, or cut off from each other: the others believe the newest.
        _ => notes.push("this cluster has several publishers; other clusters use the newest".to_owned()),
    }
    notes
}

/// What needs somebody's attention.
fn notes(status: &Status, extension: &Extension) -> Vec<String> {
    let mut notes = Vec::new();
    for cluster in status.clusters.iter().filter(|cluster| !cluster.own) {
        if let Some(used) = not_fresh(cluster, extension) {
            notes.push(format!("{}: {used}. Next: portolan explain cluster={}", cluster.name, cluster.name));
        }
        // Of a silent one that is no news.
        let unreachable = status.unreachable.get(&cluster.name).filter(|it| it.seconds >= RESTARTS);
        if let Some(it) = unreachable.filter(|_| cluster.state == Liveness::Fresh) {
            let since = age(it.seconds.saturating_mul(1_000));
            let lists = extension
                .tunnels
                .get(&cluster.name)
                .map_or("are not updated".to_owned(), |via| format!("come through {via}"));
            notes.push(format!(
                "{}: heartbeats arrive, but {} has been unreachable for {since}, so its endpoint lists {lists}: \
                 {}. Check its controlPlane.address in the topology, and that firewalls allow connections from this cluster",
                cluster.name,
                it.address,
                first_line(&it.why)
            ));
        }
        if cluster.topology.as_ref().is_some_and(|theirs| *theirs != status.topology.hash) {
            notes.push(format!("{}: its topology differs from the local one", cluster.name));
        }
    }
    for cluster in &status.clusters {
        // Those of the control plane that answers are told apart, below.
        let here = if cluster.own { status.clients_refusing } else { 0 };
        if let Some(refusing) = cluster.nacked.filter(|refusing| *refusing > here) {
            // Each node knows its own clients alone.
            let whose = if cluster.own { "--pod" } else { "--context" };
            notes.push(format!(
                "{}: {refusing} of its clients NACKed their configuration. Next: portolan clients {whose} NAME",
                cluster.name
            ));
        }
    }
    notes.extend(node_notes(&status.nodes));
    for task in &status.not_ready {
        notes.push(format!("not ready: {task}"));
    }
    let topology = &status.topology.file;
    notes.extend(topology.error.iter().map(|error| {
        format!("the topology file was rejected, and the previous version remains in effect: {}", first_line(error))
    }));
    notes.extend(topology.warnings.iter().map(|warning| first_line(warning).to_owned()));
    notes.extend(status.source_silent_seconds.map(|seconds| {
        let away = age(seconds.saturating_mul(1_000));
        format!("{}: fully or partly unreachable for {away}; serving the last known state", status.source.source)
    }));
    notes.extend(status.source_remembered_seconds.map(|seconds| {
        let saved = age(seconds.saturating_mul(1_000));
        let source = &status.source.source;
        format!("{source}: not synced since the restart; serving the state saved {saved} ago")
    }));
    notes.extend(
        status
            .source
            .errors
            .values()
            .map(|error| format!("{}; its last valid content remains in effect", first_line(error))),
    );
    for (file, warnings) in &status.source.warnings {
        // Indented lines are excerpts.
        for warning in warnings.lines().filter(|line| !line.starts_with(' ')) {
            let has_file = warning.strip_prefix(file.as_str()).is_some_and(|rest| rest.starts_with(':'));
            notes.push(if has_file { warning.to_owned() } else { format!("{file}: {warning}") });
        }
    }
    notes.extend(certificate(status));
    if !status.plaintext_from.is_empty() {
        let (at, from) = (status.addresses.xds_plaintext, status.plaintext_from.join(", "));
        let at = at.map_or(String::new(), |at| format!(" at {at}"));
        notes.push(format!("plaintext xDS is served{at} to {from}"));
    }
    for (service, duplicates) in &status.duplicates {
        for duplicate in duplicates {
            notes.push(format!(
                "{service}: duplicate address {} in {} and {}; served in {}",
                duplicate.address, duplicate.kept, duplicate.dropped, duplicate.kept
            ));
        }
    }
    for Trouble { object, condition } in &status.gateway_troubles {
        let Condition { r#type, reason, message, .. } = condition;
        notes.push(format!("{object}: {type} {}, {reason}: {message}", if condition.status { "yes" } else { "no" }));
    }
    if status.clients_refusing > 0 {
        notes.push(format!(
            "{} of {} clients NACKed their configuration. Next: portolan clients",
            status.clients_refusing, status.clients
        ));
    }
    let policy = &status.policy;
    notes.extend(policy.trouble.clone());
    if extension.no_quorum {
        notes.push(format!(
            "policy: no quorum, read-only; {} of {} voters are reachable",
            policy.answering, policy.voters
        ));
    } else if policy.voters > 0 && policy.leader.is_none() {
        notes.push(format!(
            "policy is read-only: no leader is known, {} of {} voters are reachable",
            policy.answering, policy.voters
        ));
    }
    notes
}

/// A diagnostic without the excerpt that follows it.
fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or(text)
}

fn details(status: &Status) -> String {
    let group = status.policy.group.as_deref().unwrap_or(NONE);
    let leader = status.policy.leader.as_deref().unwrap_or(NONE);
    let addresses = &status.addresses;
    format!(
        "\ncontrol plane  {}/{} {}, up {}\nsource         {}\ntopology       {} {}\npolicy         r{}, leader {leader}, group {group}, {} of {} voters are reachable\nlistens        xds {}, peers {}, admin {}, metrics {}\nclients        {}\n",
        status.cluster,
        status.node,
        status.version,
        age(status.uptime_seconds.saturating_mul(1000)),
        status.source.source,
        status.topology.name,
        status.topology.hash,
        status.policy.revision,
        status.policy.answering,
        status.policy.voters,
        addresses.xds,
        addresses.peers,
        addresses.admin,
        addresses.metrics,
        status.clients,
    )
}

pub(super) fn clients(clients: &Clients, wide: bool) -> String {
    // Only gateways have secrets.
    let secrets = clients.clients.iter().any(|client| client.subscriptions.contains_key("SDS"));
    let mut types = vec!["LDS", "RDS", "CDS", "EDS"];
    types.extend(secrets.then_some("SDS"));
    let mut header = [&["CLIENT", "AGENT", "LOCALITY", "CONNECTED"], &types[..]].concat();
    if wide {
        header.extend(["ADDRESS", "IDENTITY", "NAMES"]);
    }
    let mut nacks = String::new();
    let mut rows = Vec::new();
    for client in &clients.clients {
        let name = if client.node.is_empty() { format!("stream {}", client.stream) } else { client.node.clone() };
        let state = |kind: &str| {
            client.subscriptions.get(kind).map_or(NONE.to_owned(), |it| format!("{} {}", it.state, age(it.state_ms)))
        };
        let agent = format!("{} {}", client.user_agent, client.version).trim().to_owned();
        let mut row = vec![name.clone(), agent, client.locality.to_string(), age(client.connected_ms)];
        row.extend(types.iter().map(|kind| state(kind)));
        if wide {
            row.push(client.address.clone().unwrap_or_else(|| NONE.to_owned()));
            row.push(client.identity.clone().unwrap_or_else(|| NONE.to_owned()));
            let mut names: Vec<_> = client.subscriptions.values().flat_map(|it| &it.names).cloned().collect();
            names.sort();
            names.dedup();
            row.push(names.join(","));
        }
        rows.push(row);
        for (kind, subscription) in &client.subscriptions {
            if let Some(nack) = &subscription.nack {
                let ago = subscription.nack_ms.map_or(String::new(), |ago| format!(" {} ago", age(ago)));
                // Envoy's messages have several lines.
                let (name, nack) = (super::output::inline(&name), nack.trim_end().replace('\n', "\n    "));
                nacks.push_str(&format!("! {name} NACKed {kind}{ago}: {nack}\n"));
            }
        }
    }
    if !clients.other_nodes.is_empty() {
        let others: Vec<_> = clients.other_nodes.iter().map(ToString::to_string).collect();
        let others = others.join(", ");
        nacks.push_str(&format!("! clients of {others} are not listed. Next: portolan clients --pod NAME\n"));
    }
    table(&header, &rows) + &nacks
}

pub(super) fn services(
    Extended { base: services, extension }: &Extended<Services, ServiceTotals>,
    wide: bool,
) -> String {
    let header = ["SERVICE", "PORTS", "READY", "CLUSTERS", "DEMAND", "UTIL", "WATCHED"];
    let rows: Vec<_> = services
        .services
        .iter()
        .map(|service| {
            let sum = service.clusters.values().fold((0, 0), |sum, it| (sum.0 + it.ready, sum.1 + it.total));
            let ports = service.ports.iter().map(|port| match &port.name {
                Some(name) => format!("{name}:{}", port.number),
                None => port.number.to_string(),
            });
            let each = service.clusters.iter().map(|(cluster, counts)| match wide {
                true => format!("{cluster} {}", of(counts)),
                false => cluster.to_string(),
            });
            let total = extension.totals.get(&service.service);
            let utilization = total.and_then(|total| Some(total.demand / total.capacity.filter(|it| *it > 0.0)?));
            vec![
                service.service.to_string(),
                ports.collect::<Vec<_>>().join(","),
                format!("{}/{}", sum.0, sum.1),
                each.collect::<Vec<_>>().join(", "),
                total
                    .map(|total| total.demand)
                    .or(service.demand)
                    .map_or(NONE.to_owned(), |rate| format!("{rate:.0} rps")),
                utilization.map_or(NONE.to_owned(), |it| format!("{:.0}%", 100.0 * it)),
                if service.watched { "yes" } else { "no" }.to_owned(),
            ]
        })
        .collect();
    table(&header, &rows)
}

fn of(counts: &ReadyOfTotal) -> String {
    format!("{}/{}", counts.ready, counts.total)
}

pub(super) fn endpoints(endpoints: &Endpoints, _wide: bool) -> String {
    let rows: Vec<_> = endpoints
        .localities
        .iter()
        .flat_map(|of| {
            of.endpoints.iter().map(|endpoint| {
                let health = match endpoint.health {
                    Health::Ready => "ready",
                    Health::NotReady => "not ready",
                    Health::Draining => "draining",
                };
                vec![
                    of.locality.to_string(),
                    endpoint.address.to_string(),
                    health.to_owned(),
                    endpoint.weight.to_string(),
                ]
            })
        })
        .collect();
    let mut text = table(&["LOCALITY", "ADDRESS", "HEALTH", "WEIGHT"], &rows);
    for locality in &endpoints.waiting {
        text.push_str(&format!(
            "! {locality}: its endpoints have not been fetched, because no client here subscribes to the service\n"
        ));
    }
    text
}

pub(super) fn explain(Extended { base: explained, extension }: &Extended<Explained, PlanBasis>, wide: bool) -> String {
    let mut header = vec!["TIER", "LOCALITY", "READY", "CARRIES", "SHARE", "BECAUSE"];
    if wide {
        header.splice(5..5, ["PRIORITY", "WEIGHT"]);
    }
    let plan = &explained.plan;
    let mut rows = Vec::new();
    for planned in plan.by_tier() {
        let mut row = vec![
            tier(&planned.tier),
            planned.locality.to_string(),
            format!("{}/{}", planned.ready, planned.total),
            carries(planned),
            percent(planned.share),
        ];
        if wide {
            let priority = plan.priorities.iter().position(|all| all.iter().any(|it| it.locality == planned.locality));
            row.push(priority.map_or(NONE.to_owned(), |priority| priority.to_string()));
            row.push(planned.weight.to_string());
        }
        row.push(basis::because(extension, &planned.locality, because(planned, plan)));
        rows.push(row);
    }
    let mut text = table(&header, &rows) + &basis::figures(extension);
    for note in &extension.notes {
        text.push_str(&format!("! {note}\n"));
    }
    for omitted in &plan.omitted {
        text.push_str(&format!("! {}: {}\n", omitted.cluster, omitted.because));
    }
    for locality in &explained.waiting {
        text.push_str(&format!("! {locality}: its endpoint list has not arrived yet\n"));
    }
    for duplicate in &explained.duplicates {
        text.push_str(&format!(
            "! duplicate address {} in {} and {}; served in {}\n",
            duplicate.address, duplicate.kept, duplicate.dropped, duplicate.kept
        ));
    }
    if explained.routes > 0 {
        let service = &explained.service;
        let routes = match explained.routes {
            1 => "1 route (HTTPRoute, GRPCRoute) decides".to_owned(),
            more => format!("{more} routes (HTTPRoute, GRPCRoute) decide"),
        };
        text.push_str(&format!(
            "! {routes} where calls to {service} go; this table covers the calls routed to the service itself\n"
        ));
    }
    if !explained.watched {
        text.push_str(
            "! no client in that locality subscribes to the service here; this is the plan that one would get\n",
        );
    }
    text
}

fn tier(tier: &Tier) -> String {
    match tier {
        Tier::Zone => "zone".to_owned(),
        Tier::ZoneElsewhere => "zone, elsewhere".to_owned(),
        Tier::Region => "region".to_owned(),
        Tier::Failover { percent } => format!("failover {percent}%"),
        Tier::Distant => "distant".to_owned(),
        Tier::Weighted { percent } => format!("weight {percent}%"),
    }
}

/// A tier as a clause names it.
fn tier_word(tier: &Tier) -> &'static str {
    match tier {
        Tier::Zone | Tier::ZoneElsewhere => "zone",
        Tier::Region => "region",
        Tier::Failover { .. } => "failover",
        Tier::Distant => "distant",
        Tier::Weighted { .. } => "weighted",
    }
}

fn carries(planned: &PlannedLocality) -> String {
    match planned.carries {
        Carries::RequestsPerSecond(rate) if rate > 0.0 => format!("{rate:.0} rps"),
        Carries::FractionOfLoad(fraction) if planned.share > 0.0 || fraction < 1.0 => percent(fraction),
        Carries::RequestsPerSecond(_) | Carries::FractionOfLoad(_) => NONE.to_owned(),
    }
}

fn because(planned: &PlannedLocality, plan: &Plan) -> String {
    match &planned.because {
        Reason::Nearest => "nearest, with enough capacity".to_owned(),
        Reason::Full { demand: Some(demand), target_utilization_percent: Some(target) } => {
            format!("full: demand {demand:.0} rps, target {target}%")
        }
        Reason::Full { .. } => format!("full: {} of {} ready", planned.ready, planned.total),
        Reason::TakesExcess => match full_before(planned, plan) {
            Some(tier) => format!("overflow from the {tier} tier"),
            None => "overflow from nearer tiers".to_owned(),
        },
        Reason::NearerHasRoom { tier } => format!("{tier} has spare capacity"),
        Reason::ByWeight => "by weight".to_owned(),
        Reason::Overload => "all tiers are overloaded: load is spread by ready capacity".to_owned(),
        Reason::NothingReady => "no ready endpoints".to_owned(),
        Reason::Drained { drain } => format!("drained by {drain}"),
        Reason::DrainedButLast { drain } => format!("drained by {drain}, but no other endpoints are ready"),
        Reason::ClusterFailed => "its cluster has failed".to_owned(),
        Reason::ClusterStale => "its cluster is stale, so its share does not grow".to_owned(),
        Reason::Ramping { from, to } => format!("ramping from {} to {}", percent(*from), percent(*to)),
        Reason::HeldDown => "recovered, in hold-down until it is stable".to_owned(),
    }
}

/// The farthest tier before `planned` that is full.
fn full_before(planned: &PlannedLocality, plan: &Plan) -> Option<&'static str> {
    let ordered = plan.by_tier();
    let before = ordered.iter().take_while(|other| other.locality != planned.locality);
    let full = before.filter(|other| other.share > 0.0 && other.tier != planned.tier);
    full.last().map(|other| tier_word(&other.tier))
}

pub(super) fn explain_cluster(
    Extended { base: explained, extension }: &Extended<ClusterExplained>,
    wide: bool,
) -> String {
    let mut text = table(&CLUSTER_COLUMNS, &[cluster_row(&explained.cluster, extension, wide)]);
    for because in &explained.because {
        text.push_str(&format!("{because}\n"));
    }
    if !explained.services.is_empty() {
        let rows: Vec<_> =
            explained.services.iter().map(|(service, counts)| vec![service.to_string(), of(counts)]).collect();
        text.push('\n');
        text.push_str(&table(&["SERVICE", "READY"], &rows));
    }
    text
}

#[cfg(test)]
mod tests;
