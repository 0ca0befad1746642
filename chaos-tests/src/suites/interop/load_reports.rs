//! Compares a client's load reports with the calls that it made.

use std::time::Duration;

use portolan_controlplane::admin::model::Loads;
use portolan_workload::backend::load_report::IN_FLIGHT;

use super::subject::{Kind, Lack, Subject};
use super::tally::Counts;

/// The tolerance of the reported rate, in percent.
const RATE_WITHIN: f64 = 15.0;
/// The tolerance of each locality's share, in percentage points.
const SHARE_WITHIN: f64 = 5.0;

/// The calls that a client made in a period.
#[derive(Debug)]
pub(super) struct Called {
    /// The call counts.
    pub counts: Counts,
    /// The length of the period.
    pub over: Duration,
}

/// Returns whether `reported` matches `called`, and a description. The report must include backend metrics if the
/// client supports them, and every endpoint if the client is Envoy.
#[expect(clippy::cast_precision_loss, reason = "counts of one run")]
pub(super) fn evaluate(reported: &Loads, called: &Called, subject: &Subject) -> (bool, String) {
    let rate = called.counts.answers() as f64 / called.over.as_secs_f64();
    let reported_rate: f64 = reported.loads.iter().map(|load| load.total.requests_per_second).sum();
    let mut held = (reported_rate - rate).abs() <= rate * RATE_WITHIN / 100.0;
    let mut shares = Vec::new();
    for load in &reported.loads {
        let zone = load.upstream.zone.as_ref().map_or("", |zone| zone.as_str());
        let real = called.counts.percent_from(&format!("echo-{}-{zone}", load.upstream.cluster));
        let share = 100.0 * load.total.requests_per_second / reported_rate.max(1.0);
        held &= (share - real).abs() <= SHARE_WITHIN;
        shares.push(format!("{share:.0}% to {}", load.upstream));
    }
    let mut detail = format!("{reported_rate:.0} of {rate:.0} calls per second, {}", shares.join(", "));
    let mut metrics = reported.loads.iter().flat_map(|load| &load.total.metrics);
    let in_flight = metrics.find(|(name, _)| name.ends_with(IN_FLIGHT));
    held &= subject.lacks(Lack::ServerMetrics) || in_flight.is_some_and(|(_, mean)| *mean >= 1.0);
    detail.push_str(&match in_flight {
        Some((name, mean)) => format!(", {name} {mean:.1}"),
        None => ", no backend metrics".to_owned(),
    });
    if matches!(subject.kind, Kind::Envoy { .. }) {
        let endpoints: usize = reported.loads.iter().map(|load| load.endpoints.len()).sum();
        held &= endpoints == called.counts.answered.len();
        detail.push_str(&format!(", {endpoints} endpoints"));
    }
    (held, detail)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::suites::interop::subject;

    /// Evaluates a report of 100 calls a second, with `west` percent remote, against an actual 80/20 split over 20 s.
    fn holds(client: &str, west: f64, metrics: &serde_json::Value) -> bool {
        let locality =
            |region: &str, zone: &str, cluster: &str| json!({"region": region, "zone": zone, "cluster": cluster});
        let load = |upstream: serde_json::Value, rate: f64| {
            json!({"source": locality("us-east", "us-east-1a", "use1"), "upstream": upstream, "endpoints": {},
                   "total": {"requestsPerSecond": rate, "succeeded": 9, "failed": 0, "inProgress": 0, "hangs": false,
                             "metrics": metrics}})
        };
        let reported = serde_json::from_value(json!({"service": "echo.interop", "loads": [
            load(locality("us-east", "us-east-1a", "use1"), 100.0 - west), load(locality("us-west", "us-west-2a", "usw2"), west)]}));
        let answered =
            [("echo-use1-us-east-1a-0".to_owned(), 1_600), ("echo-usw2-us-west-2a-0".to_owned(), 400)].into();
        let counts = Counts { answered, ..Counts::default() };
        let subject = subject::ALL.iter().find(|subject| subject.client == client).unwrap();
        evaluate(&reported.unwrap(), &Called { counts, over: Duration::from_secs(20) }, subject).0
    }

    #[test]
    fn a_report_holds_if_it_matches_the_calls() {
        let metrics = json!({"named_metrics.in_flight": 1.0});
        assert!(holds("grpc-go", 21.0, &metrics));
        assert!(!holds("grpc-go", 40.0, &metrics), "other shares");
        assert!(!holds("grpc-go", 21.0, &json!({})), "nothing of the servers");
        assert!(holds("grpc-js", 21.0, &json!({})), "which it never says");
        assert!(!holds("envoy", 21.0, &metrics), "no endpoints");
    }
}
