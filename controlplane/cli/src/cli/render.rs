//! Renders admin API responses as tables. Pure, so that each has a golden test.

mod basis;
mod loads;
mod routes;

use std::collections::BTreeSet;

pub(super) use loads::loads;
use portolan_federation::model::NodeShown;
use portolan_server::admin::model::{
    Clients, ClusterExplained, ClusterShown, Endpoints, Explained, Extended, Extension, PlanBasis, ReadyOfTotal,
    ServiceTotals, Services, Status,
};
use portolan_server::admin::words::plan::{because, because_of_path, caveats, tier};
use portolan_server::admin::words::status::{outages, problems};
use portolan_server::admin::words::{age, state};
use portolan_server::feedback::paths::percent;
use portolan_topology::plan::{Carries, Plan, PlannedLocality};
use portolan_topology::service::Health;
pub(super) use routes::explain_gateway;

use super::format::table;

/// The placeholder for an empty cell.
const NONE: &str = "–";

const CLUSTER_COLUMNS: [&str; 9] =
    ["CLUSTER", "REGION", "STATE", "HEARD", "READY", "UTIL", "POLICY", "TOPOLOGY", "VERSION"];

pub(super) fn status(Extended { base: status, extension, .. }: &Extended<Status>, wide: bool) -> String {
    let mut header = CLUSTER_COLUMNS.to_vec();
    if wide {
        header.extend(["SERVICES", "COMPLETE", "NACKED", "FEATURES"]);
    }
    let rows: Vec<_> = status.clusters.iter().map(|cluster| cluster_row(cluster, extension, wide)).collect();
    let mut text: String = outages(extension, wide).iter().flat_map(|outage| ["! ", outage, "\n"]).collect();
    if !text.is_empty() {
        text.push('\n');
    }
    text.push_str(&table(&header, &rows));
    if status.nodes.len() > 1 {
        text.push('\n');
        text.push_str(&table(
            &["REPLICA", "ROLE", "REACHABLE", "ADDRESS"],
            &status.nodes.iter().map(node_row).collect::<Vec<_>>(),
        ));
    }
    for note in problems(status, extension, wide) {
        text.push_str(&format!("! {note}\n"));
    }
    if wide {
        text.push_str(&details(status));
    }
    text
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
        // A server before 0.1.3 only has the figure for the cluster's own demand.
        extension
            .received
            .get(&cluster.name)
            .map(|it| it.percent)
            .or(cluster.utilization_percent)
            .map_or(NONE.to_owned(), |percent| format!("{percent}%")),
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
    Extended { base: services, extension, .. }: &Extended<Services, ServiceTotals>,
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

pub(super) fn explain(
    Extended { base: explained, extension, .. }: &Extended<Explained, PlanBasis>,
    wide: bool,
) -> String {
    let (mut text, notes) = if extension.rules.is_empty() {
        (plan_table(&explained.plan, extension, wide) + &basis::figures(extension), caveats(explained, extension))
    } else {
        // The service's own plan would mislead: it is shown only where a rule leads to it.
        (routes::rules(&extension.rules, wide), caveats(&Explained { routes: 0, ..explained.clone() }, extension))
    };
    for note in notes {
        text.push_str(&format!("! {note}\n"));
    }
    text
}

fn plan_table(plan: &Plan, extension: &PlanBasis, wide: bool) -> String {
    let mut header = vec!["TIER", "LOCALITY", "READY", "CARRIES", "SHARE", "BECAUSE"];
    if wide {
        header.splice(5..5, ["PRIORITY", "WEIGHT"]);
    }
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
        row.push(because_of_path(extension, &planned.locality, because(planned, plan)));
        rows.push(row);
    }
    table(&header, &rows)
}

fn carries(planned: &PlannedLocality) -> String {
    match planned.carries {
        Carries::RequestsPerSecond(rate) if rate > 0.0 => format!("{rate:.0} rps"),
        Carries::FractionOfLoad(fraction) if planned.share > 0.0 || fraction < 1.0 => percent(fraction),
        Carries::RequestsPerSecond(_) | Carries::FractionOfLoad(_) => NONE.to_owned(),
    }
}

pub(super) fn explain_cluster(
    Extended { base: explained, extension, .. }: &Extended<ClusterExplained>,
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
