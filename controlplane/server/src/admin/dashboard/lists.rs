//! Searchable lists of services and clients, which are sent a page at a time. Pure.

use std::collections::BTreeSet;

use portolan_core::catalog::model::Inputs;
use portolan_topology::names::ClusterName;
use portolan_topology::view::Liveness;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::admin::model::{ClientShown, Clients, Extended, ServiceTotals, Services};

const PAGE: usize = 50;

/// An entry of a list.
pub(super) struct Row {
    /// What a search matches, in lower case.
    text: String,
    shown: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Search {
    /// Words that must all occur.
    search: String,
    offset: usize,
}

/// The page of the matching rows that contains the offset, or else the last one.
pub(super) fn page(rows: &[Row], Search { search, offset }: &Search) -> Value {
    let search = search.to_lowercase();
    let matching = rows.iter().filter(|row| search.split_whitespace().all(|word| row.text.contains(word)));
    let matching: Vec<&Value> = matching.map(|row| &row.shown).collect();
    let offset = matching.len().saturating_sub(1).min(*offset) / PAGE * PAGE;
    let items = &matching[offset..matching.len().min(offset + PAGE)];
    json!({"items": items, "offset": offset, "pageSize": PAGE, "matching": matching.len(), "total": rows.len()})
}

pub(super) fn failed_clusters(inputs: &Inputs) -> BTreeSet<ClusterName> {
    inputs.remote.clusters.values().filter(|it| it.liveness == Liveness::Failed).map(|it| it.name.clone()).collect()
}

/// Called services without a ready endpoint come first, then the busiest. A failed cluster has no ready endpoints.
pub(super) fn services(
    Extended { base, extension }: &Extended<Services, ServiceTotals>,
    failed: &BTreeSet<ClusterName>,
) -> Vec<Row> {
    let rows = base.services.iter().map(|service| {
        let ready: u64 =
            service.clusters.iter().filter(|(name, _)| !failed.contains(*name)).map(|(_, it)| it.ready).sum();
        let total = extension.totals.get(&service.service);
        let shown = json!({
            "service": service.service,
            "ready": ready,
            "total": service.clusters.values().map(|it| it.total).sum::<u64>(),
            "clusters": service.clusters.len(),
            "demand": total.map(|total| total.demand),
            "utilization": total.and_then(|total| Some(total.demand / total.capacity.filter(|it| *it > 0.0)?)),
        });
        let demand = total.map_or(0.0, |total| total.demand);
        (ready == 0 && demand > 0.0, demand, Row { text: service.service.to_string(), shown })
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by(|a, b| b.0.cmp(&a.0).then(b.1.total_cmp(&a.1)));
    rows.into_iter().map(|(_, _, row)| row).collect()
}

/// Clients that NACKed come first. Subscribed names are left out, because a client may have thousands.
pub(super) fn clients(Clients { mut clients, .. }: Clients) -> Vec<Row> {
    clients.sort_by_key(|client| client.subscriptions.values().all(|it| it.nack.is_none()));
    let row = |mut client: ClientShown| {
        client.subscriptions.values_mut().for_each(|it| it.names.clear());
        let ClientShown { node, user_agent, version, locality, address, identity, subscriptions, .. } = &client;
        let words = address.iter().chain(identity).chain(subscriptions.values().map(|it| &it.state));
        let words = Vec::from_iter(words.map(String::as_str)).join(" ");
        Row { text: format!("{node} {user_agent} {version} {locality} {words}").to_lowercase(), shown: json!(client) }
    };
    clients.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use portolan_core::policy::drain::fixtures::inputs;

    use super::*;

    #[test]
    fn a_page_has_the_rows_with_every_word() {
        let rows: Vec<Row> = (0..120).map(|n| Row { text: format!("api-{n}.shop"), shown: json!(n) }).collect();
        let found = |search: &str, offset| {
            let page = page(&rows, &Search { search: search.to_owned(), offset });
            json!([page["matching"], page["offset"], page["items"].as_array().unwrap().len(), page["items"][0]])
        };
        assert_eq!(found("", 0), json!([120, 0, 50, 0]));
        assert_eq!(found("", 70), json!([120, 50, 50, 50]));
        assert_eq!(found("", usize::MAX), json!([120, 100, 20, 100]));
        assert_eq!(found(" SHOP -11 ", 50), json!([11, 0, 11, 11]));
        assert_eq!(found("cart", 50), json!([0, 0, 0, null]));
    }

    #[test]
    fn a_called_service_that_is_ready_only_in_a_failed_cluster_comes_first() {
        let service = |name, cluster: &str| json!({"service": name, "ports": [], "watched": false, "clusters": {cluster: {"ready": 2, "total": 2}}});
        let all = json!({
            "services": [service("idle.shop", "usw1-a"), service("busy.shop", "use1-a"), service("lost.shop", "usw1-a")],
            "totals": {"busy.shop": {"demand": 90.0, "capacity": 180.0}, "lost.shop": {"demand": 1.0}},
        });
        let rows =
            services(&serde_json::from_value(all).unwrap(), &failed_clusters(&inputs(&["usw1-a/d"], &["usw1-a"])));
        let shown =
            rows.iter().map(|Row { shown, .. }| json!([shown["service"], shown["ready"], shown["utilization"]]));
        assert_eq!(
            Value::from_iter(shown),
            json!([["lost.shop", 0, null], ["busy.shop", 2, 0.5], ["idle.shop", 0, null]])
        );
    }
}
