//! The load that clients report, as a table.

use portolan_server::admin::model::{Extended, LoadFigures, Loads, LoadsCoverage};

use super::NONE;
use crate::cli::format::table;

/// One row per source and destination. `wide` adds ORCA metrics and a row for each reported endpoint.
pub(crate) fn loads(Extended { base: loads, extension, .. }: &Extended<Loads, LoadsCoverage>, wide: bool) -> String {
    let mut header = vec!["FROM", "TO", "REQUESTS", "OK", "FAILED", "OPEN"];
    if wide {
        header.insert(2, "ENDPOINT");
        header.push("METRICS");
    }
    let row = |from: &str, to: &str, endpoint: &str, load: &LoadFigures| {
        let mut row = vec![
            from.to_owned(),
            to.to_owned(),
            format!("{:.0} rps", load.requests_per_second),
            load.succeeded.to_string(),
            load.failed.to_string(),
            load.in_progress.to_string(),
        ];
        if wide {
            row.insert(2, endpoint.to_owned());
            row.push(metrics(load));
        }
        row
    };
    let mut rows = Vec::new();
    let mut hanging = String::new();
    for load in &loads.loads {
        let (from, to) = (load.source.to_string(), load.upstream.to_string());
        rows.push(row(&from, &to, "all", &load.total));
        if wide {
            rows.extend(load.endpoints.iter().map(|(endpoint, load)| row(&from, &to, &endpoint.to_string(), load)));
        }
        if load.total.hangs {
            hanging.push_str(&format!("! {to}: requests from {from} are in flight, and none completes\n"));
        }
    }
    let mut text = table(&header, &rows) + &hanging;
    for replica in &extension.missing_replicas {
        text.push_str(&format!("! replica {replica} did not answer, so the calls of its clients are missing\n"));
    }
    if loads.loads.is_empty() && extension.missing_replicas.is_empty() {
        text.push_str(&format!("! no client has reported requests to {}\n", loads.service));
    }
    text
}

fn metrics(load: &LoadFigures) -> String {
    if load.metrics.is_empty() {
        return NONE.to_owned();
    }
    load.metrics.iter().map(|(name, mean)| format!("{name}={mean:.2}")).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn reported() -> Extended<Loads, LoadsCoverage> {
        let locality =
            |region: &str, zone: &str, cluster: &str| json!({"region": region, "zone": zone, "cluster": cluster});
        let here = locality("us-east", "us-east-1a", "use1-a");
        let figures = |rate: f64, ended: (u64, u64), open: u64, metrics: serde_json::Value| {
            json!({"requestsPerSecond": rate, "succeeded": ended.0, "failed": ended.1, "inProgress": open,
                   "hangs": open > 0 && ended == (0, 0), "metrics": metrics})
        };
        serde_json::from_value(json!({"service": "checkout.shop", "loads": [
            {"source": here, "upstream": here,
             "total": figures(204.5, (2041, 4), 3, json!({"cpu_utilization": 0.314, "named_metrics.queue": 1.5})),
             "endpoints": {"10.0.0.7:8080": figures(102.0, (1020, 0), 1, json!({}))}},
            {"source": here, "upstream": locality("us-west", "us-west-2a", "usw2-a"),
             "total": figures(0.4, (0, 0), 4, json!({})), "endpoints": {}}]}))
        .unwrap()
    }

    #[test]
    fn load_by_source_and_destination() {
        assert_eq!(
            loads(&reported(), false),
            "\
FROM               TO                 REQUESTS  OK    FAILED  OPEN
us-east-1a/use1-a  us-east-1a/use1-a  204 rps   2041  4       3
us-east-1a/use1-a  us-west-2a/usw2-a  0 rps     0     0       4
! us-west-2a/usw2-a: requests from us-east-1a/use1-a are in flight, and none completes
"
        );
        let mut nothing = reported();
        nothing.base.loads.clear();
        assert!(loads(&nothing, false).ends_with("OPEN\n! no client has reported requests to checkout.shop\n"));
        nothing.extension.missing_replicas.push("portolan-1".parse().unwrap());
        assert!(
            loads(&nothing, false)
                .ends_with("OPEN\n! replica portolan-1 did not answer, so the calls of its clients are missing\n")
        );
    }

    #[test]
    fn load_wide_has_endpoints_and_server_reports() {
        let text = loads(&reported(), true);
        let lines: Vec<_> = text.lines().take(3).collect();
        assert_eq!(
            lines,
            [
                "FROM               TO                 ENDPOINT       REQUESTS  OK    FAILED  OPEN  METRICS",
                "us-east-1a/use1-a  us-east-1a/use1-a  all            204 rps   2041  4       3     cpu_utilization=0.31,named_metrics.queue=1.50",
                "us-east-1a/use1-a  us-east-1a/use1-a  10.0.0.7:8080  102 rps   1020  0       1     –",
            ]
        );
    }
}
