//! A region loses its backends and then its control plane, under load, while Prometheus scrapes the federation.

use anyhow::{Context, ensure};
use portolan_topology::policy::Scope;
use serde_json::Value;

use super::prometheus::{Prometheus, items};
use super::{DASHBOARD, read};
use crate::scenario::Target;
use crate::suites::checks::eventually;
use crate::suites::planes::{Lab, PATIENCE, Planes, VOTERS, report};

/// The control plane of the region that is lost, and one that survives.
const LOST: usize = 0;
const OTHER: usize = 1;

pub(super) async fn run(lab: Lab) -> anyhow::Result<()> {
    let mut planes = Planes::running(&lab, VOTERS.len()).await?;
    let prometheus = Prometheus::start(&planes, &lab.folder, lab.seed)?;
    planes.fleet.start().await?;
    let load = planes.load().await?;

    let holds = async |expression: &str| eventually(expression, PATIENCE, || prometheus.value(expression)).await;
    let rate = |tier: &str| format!("sum(rate(portolan_requests_total{{tier=\"{tier}\", result=\"succeeded\"}}[5s]))");
    // Each region's client makes 50 calls a second.
    holds("count(up == 1) == 3").await?;
    holds(&format!("{} > 120 < 180 and {} == 0", rate("zone"), rate("other_region"))).await?;
    let service = r#"{destination_service="checkout", destination_namespace="shop"}"#;
    holds(&format!("sum(rate(portolan_service_requests_total{service}[5s])) > 120 < 180")).await?;
    // A region gets its own calls, and at most those of one other.
    holds(&format!("max(portolan_failover_demand{service}) > 65 < 115")).await?;
    holds("absent(ALERTS)").await.context("a healthy federation has alerts")?;
    planes.barrier(&VOTERS).await?;

    let lost = planes.name(LOST).to_owned();
    planes.fleet.kill(&Target::Scope(Scope::Region(lost.parse()?)), true, false, None).await?;
    holds(&format!("{} > 40 < 60 and {} > 80 < 120", rate("other_region"), rate("zone"))).await?;
    let shift = eventually("the shift has ended", PATIENCE, || async { ended_shift(&planes, &lost).await }).await?;

    planes.kill(&[LOST]).await?;
    holds(r#"ALERTS{alertname="PortolanReplicaDown"}"#).await?;
    holds(&format!(r#"ALERTS{{alertname="PortolanClusterFailed", cluster="{lost}"}}"#)).await?;
    let failed = format!("cluster {lost} failed");
    let recorded = || async { Ok(planes.command(OTHER, &["events"]).await?.contains(&failed).then_some(())) };
    eventually("the events show the failed cluster", PATIENCE, recorded).await?;
    // This cluster's backends keep running, so it does not count as failed.
    planes.kill(&[OTHER]).await?;
    holds(&format!(r#"ALERTS{{alertname="PortolanClusterUnreachable", cluster="{}"}}"#, planes.name(OTHER))).await?;
    holds(r#"ALERTS{alertname="PortolanPolicyNoQuorum"}"#).await?;
    report(&format!("active alerts without two control planes: {:?}", prometheus.alerts().await?));

    planes.start(&[LOST, OTHER]).await?;
    let restored = planes.admin(LOST).list("events", "events").await?;
    ensure!(restored.iter().any(|it| it["id"] == shift["id"]), "SIGKILL lost the event {shift}");
    holds("absent(ALERTS)").await.context("alerts remain after the restart")?;
    load.stop().await;

    check_dashboard(&prometheus).await?;
    check_rules(&prometheus).await?;
    planes.check()
}

/// The event in which the region's clients left it, once it has ended.
async fn ended_shift(planes: &Planes, region: &str) -> anyhow::Result<Option<Value>> {
    let page: Value = serde_json::from_str(&planes.command(LOST, &["events", "checkout.shop", "-o", "json"]).await?)?;
    let left = |share: &Value| share["destination"] == format!("{region}-a/{region}") && share["after"] == 0;
    let mut shifts = items(&page["events"]).filter(|it| it["kind"] == "shift" && it["ongoing"] == false);
    // Readiness and path health race to notice the loss.
    let is_explained = |it: &Value| it["cause"] == "endpointsLost" || it["cause"] == "pathUnhealthy";
    Ok(shifts.find(|it| is_explained(it) && left(&it["moves"][0]["shares"][0])).cloned())
}

/// Every query, with Grafana's variables at their defaults, returns numbers.
async fn check_dashboard(prometheus: &Prometheus) -> anyhow::Result<()> {
    let dashboard: Value = serde_json::from_str(&read(DASHBOARD)?)?;
    let variables = items(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query");
    let mut queries = Vec::new();
    for variable in variables {
        let query = variable["query"].as_str().and_then(|query| query.strip_prefix("label_values(")?.strip_suffix(')'));
        let (selector, label) = query.and_then(|it| it.rsplit_once(", ")).context("expected label_values(…)")?;
        queries.push(format!("{selector} and {{{label}=~\".+\"}}"));
    }
    for panel in items(&dashboard["panels"]).filter(|panel| panel["type"] != "row") {
        let before = queries.len();
        queries.extend(items(&panel["targets"]).filter_map(|target| Some(target["expr"].as_str()?.to_owned())));
        ensure!(queries.len() > before, "the panel {} has no query", panel["title"]);
    }
    for query in &queries {
        let query = query.replace("$job", ".+").replace("$instance", ".+").replace("$__rate_interval", "5s");
        ensure!(!prometheus.history(&query).await?.is_empty(), "no data for the dashboard query {query}");
    }
    report(&format!("{} dashboard queries have data", queries.len()));
    Ok(())
}

/// Every expression evaluates, and names only metrics that were scraped.
async fn check_rules(prometheus: &Prometheus) -> anyhow::Result<()> {
    let groups = prometheus.get("rules").await?;
    let rules: Vec<_> = items(&groups["groups"]).flat_map(|group| items(&group["rules"])).collect();
    ensure!(!rules.is_empty(), "Prometheus loaded no rules");
    for rule in &rules {
        let (name, query) = (&rule["name"], rule["query"].as_str().context("a rule has no query")?);
        ensure!(rule["health"] == "ok", "{name} fails: {}", rule["lastError"]);
        prometheus.history(query).await?;
        let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for metric in words.filter(|word| word.starts_with("portolan_")) {
            ensure!(!prometheus.history(metric).await?.is_empty(), "{name} uses {metric}, which was never scraped");
        }
    }
    report(&format!("{} alert expressions evaluate on scraped metrics", rules.len()));
    Ok(())
}
