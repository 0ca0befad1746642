//! Exchanges each service's [`Findings`] with the other clusters.

use std::sync::Arc;

use portolan_core::catalog::findings::Findings;
use portolan_federation::exchange::{Exchange, MAX_RECORD, Snapshot};
use portolan_topology::feedback::Limit;
use portolan_topology::names::{ClusterName, ServiceId};
use tokio::sync::watch;

use super::replicas::payload;

const TOPIC: &str = "feedback";
/// Shares are gossiped in steps of this size.
const SHARE_STEPS: f64 = 100.0;
/// A gossiped rate above this many requests per second is invalid.
const MAX_RATE: f64 = 1e12;

pub(super) struct Gossip {
    exchange: Exchange,
    records: watch::Receiver<Arc<Snapshot<ClusterName>>>,
    seen: Arc<Snapshot<ClusterName>>,
}

impl Gossip {
    pub(super) fn new(exchange: Exchange) -> Self {
        Self { records: exchange.records(), exchange, seen: Arc::default() }
    }

    /// Publishes this cluster's findings for some services.
    pub(super) fn publish<'a>(&self, findings: impl Iterator<Item = (&'a ServiceId, &'a Findings)>) {
        let edit = |(service, findings): (&ServiceId, _)| (service.to_string(), encode(findings).map(payload));
        self.exchange.gossip_edits(TOPIC, findings.map(edit).collect());
    }

    /// The findings of other clusters that have changed since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<(ClusterName, ServiceId, Findings)> {
        let before = std::mem::replace(&mut self.seen, self.records.borrow().clone());
        if Arc::ptr_eq(&before, &self.seen) {
            return Vec::new();
        }
        let changes = self.seen.changes(&before, TOPIC).into_iter().filter_map(|(cluster, service, payload)| {
            Some((cluster.clone(), service.parse().ok()?, payload.and_then(|it| decode(it)).unwrap_or_default()))
        });
        changes.collect()
    }
}

fn encode(findings: &Findings) -> Option<Vec<u8>> {
    let mut findings = (*findings != Findings::default()).then(|| findings.clone())?;
    for (_, limit) in findings.ports.iter_mut().flat_map(|port| &mut port.limits).flat_map(|(_, limits)| limits) {
        if let Limit::Degraded { share }
        | Limit::Recovering { share }
        | Limit::Failing { share }
        | Limit::Overloaded { share, .. } = limit
        {
            *share = (*share * SHARE_STEPS).round() / SHARE_STEPS;
        }
    }
    let fitting = |findings: &Findings| serde_json::to_vec(findings).ok().filter(|it| it.len() <= MAX_RECORD);
    // Without the names, predictions take the worst case.
    let without_names = |findings: &mut Findings| {
        (findings.names, findings.stranded) = Default::default();
        fitting(findings)
    };
    if let Some(payload) = fitting(&findings).or_else(|| without_names(&mut findings)) {
        return Some(payload);
    }
    // Drop the limits to fit: they only refine the view of our load, while all clusters must agree on the estimates.
    findings.ports.iter_mut().for_each(|port| port.limits.clear());
    serde_json::to_vec(&findings).ok()
}

/// `None` if the payload is malformed or has an out-of-range value. The cluster then counts as having no findings.
fn decode(payload: &[u8]) -> Option<Findings> {
    let findings: Findings = serde_json::from_slice(payload).ok()?;
    let mut limits = findings.ports.iter().flat_map(|port| &port.limits).flat_map(|(_, limits)| limits);
    let mut estimates = findings.ports.iter().flat_map(|port| &port.estimates);
    let by_zone = findings.names.iter().flat_map(|(_, rates)| rates).chain(&findings.local_demand);
    let mut rates = by_zone.map(|it| it.1).chain(findings.stranded.iter().map(|it| it.2));
    let valid = limits.all(|(_, limit)| (0.0..=1.0).contains(&limit.share()))
        && estimates.all(|(_, estimate)| (f64::MIN_POSITIVE..=MAX_RATE).contains(&estimate.per_endpoint))
        && rates.all(|rate| (0.0..=MAX_RATE).contains(&rate));
    valid.then_some(findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAYLOAD: &str = concat!(
        r#"{"ports":[{"port":80,"scope":"federation","followsEstimates":true,"#,
        r#""limits":[[{"region":"r","zone":"a","cluster":"c"},[[{"region":"r","zone":"b","cluster":"c"},"#,
        r#"{"state":"degraded","share":0.25}]]]],"#,
        r#""estimates":[[{"region":"r","zone":"a","cluster":"c"},{"perEndpoint":97.5,"source":"learned"}]]}],"#,
        r#""localDemand":[["a",12.0]],"names":[[{"scope":"cluster","port":80},[["a",7.0]]]],"#,
        r#""stranded":[["a",{"scope":"cluster","port":81},5.0]]}"#
    );

    #[test]
    fn the_format_is_stable_and_small_changes_of_a_share_are_not_gossiped() {
        let findings = decode(PAYLOAD.replace("0.25", "0.2512").as_bytes()).unwrap();
        assert_eq!(String::from_utf8(encode(&findings).unwrap()).unwrap(), PAYLOAD);
        assert_eq!(encode(&Findings::default()), None);
    }

    #[test]
    fn a_record_with_an_impossible_figure_is_ignored() {
        for (valid, invalid) in [
            ("0.25", "1.5"),
            ("97.5", "0"),
            ("97.5", "1e300"),
            ("12.0", "-1"),
            ("7.0", "-1"),
            ("5.0", "-1"),
            ("12.0", "null"),
        ] {
            assert_eq!(decode(PAYLOAD.replace(valid, invalid).as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn a_record_that_is_too_large_keeps_its_estimates() {
        let mut findings = decode(PAYLOAD.as_bytes()).unwrap();
        findings.ports[0].limits = vec![findings.ports[0].limits[0].clone(); 200];
        let gossiped = decode(&encode(&findings).unwrap()).unwrap();
        assert_eq!((gossiped.ports[0].limits.len(), gossiped.ports[0].estimates.len()), (0, 1));
    }
}
