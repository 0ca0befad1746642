//! The incidents that each cluster gossips, so that any control plane can name them.

use bytes::Bytes;
use jiff::Timestamp;
use portolan_federation::exchange::{Entries, Exchange};
use portolan_federation::remote_state::Remote;
use portolan_topology::names::{ClusterName, Locality, NodeName, ServiceId};
use portolan_topology::view::Liveness;
use serde::{Deserialize, Serialize};

/// The topic of each of the [`Lists`]. Its keys are positions in the list, so that one change resends one incident.
const TOPICS: [&str; 2] = ["incidents", "missing-names"];
/// The topic of stalls, by replica. It is separate because the task that lists the other incidents may be stalled too.
const STALLS: &str = "stalls";
/// The most incidents in a list that is gossiped, and the longest message in characters.
pub const MAX_INCIDENTS: usize = 10;
const MAX_MESSAGE: usize = 300;

/// The kind of a cluster that does not know its own endpoints.
pub const SOURCE_STALE: &str = "source_stale";
/// The kind of a replica whose pipeline makes no progress.
pub const STALLED: &str = "stalled";
/// The kind of a name whose calls suddenly fail.
pub const ERRORS_RISING: &str = "errors_rising";
/// The kind of the last entry of a list that is too long, and its message in each of the [`Lists`].
const MORE: &str = "more";
const CUT: [&str; 2] = ["it has more incidents than it gossips", "it has more missing names than it gossips"];

/// A cluster's faults, and its missing names. One client can subscribe to thousands of those, so each list has its own limit.
pub type Lists = [Vec<Incident>; 2];

/// Something that is going wrong in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Incident {
    /// The cluster that sees it.
    pub cluster: ClusterName,
    /// A stable name. Later versions add kinds.
    pub kind: String,
    /// What is wrong.
    pub message: String,
    /// When that cluster first listed it.
    pub since: Timestamp,
    /// The service, if it concerns exactly one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceId>,
    /// The destination of the paths that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locality: Option<Locality>,
}

impl Incident {
    #[doc(hidden)]
    #[must_use]
    pub fn new(cluster: ClusterName, kind: &str, message: &str, since: Timestamp) -> Self {
        let printable = |text: &str| text.chars().filter(|it| !it.is_control()).take(MAX_MESSAGE).collect();
        Self { cluster, kind: printable(kind), message: printable(message), since, service: None, locality: None }
    }

    /// Whether it is about the paths to `locality`. A cluster behind gateways is one destination.
    #[doc(hidden)]
    #[must_use]
    pub fn is_at(&self, locality: &Locality) -> bool {
        self.locality.as_ref().is_some_and(|it| it == locality || (it.zone.is_none() && it.cluster == locality.cluster))
    }

    /// Whether calls to `service` may fail in `locality` because of it. The faults that were cut from a list may be anywhere.
    pub(crate) fn affects(&self, service: &ServiceId, locality: &Locality) -> bool {
        let is_there =
            self.cluster == locality.cluster && [STALLED, SOURCE_STALE, ERRORS_RISING].contains(&&*self.kind);
        let is_cut = self.kind == MORE && self.message == CUT[0];
        (is_there || is_cut || self.is_at(locality)) && self.service.as_ref().is_none_or(|it| it == service)
    }
}

/// Cuts `all` to what is gossiped.
pub fn shorten(all: &mut Lists) {
    for (list, message) in all.iter_mut().zip(CUT).filter(|it| it.0.len() > MAX_INCIDENTS) {
        list.truncate(MAX_INCIDENTS);
        let last = &mut list[MAX_INCIDENTS - 1];
        *last = Incident::new(last.cluster.clone(), MORE, message, last.since);
    }
}

/// Replaces this cluster's incidents. The most severe come first.
pub fn gossip(exchange: &Exchange, lists: &Lists) {
    let record =
        |(position, it): (usize, &Incident)| Some((position.to_string(), Bytes::from(serde_json::to_vec(it).ok()?)));
    for (topic, list) in TOPICS.into_iter().zip(lists) {
        exchange.gossip(topic, list.iter().take(MAX_INCIDENTS).enumerate().filter_map(record).collect());
    }
}

/// Replaces the stall of this replica, `node`, and gossips it with those of the cluster's other replicas.
pub fn gossip_stall(exchange: &Exchange, node: &NodeName, stall: Option<&Incident>) {
    let record = stall.and_then(|it| Some((node.to_string(), Bytes::from(serde_json::to_vec(it).ok()?))));
    exchange.share(STALLS, record.clone().into_iter().collect());
    let shared = exchange.shared().borrow().clone();
    let others = shared.topic(STALLS).flat_map(|(_, entries)| entries.iter());
    exchange.gossip(STALLS, others.map(|(key, record)| (key.clone(), record.clone())).chain(record).collect());
}

/// The stalls of the other replicas of this `cluster`.
pub fn of_replicas(exchange: &Exchange, cluster: &ClusterName) -> Vec<Incident> {
    let shared = exchange.shared().borrow().clone();
    shared.topic(STALLS).flat_map(|(_, entries)| read(cluster, entries)).collect()
}

/// The incidents of the other clusters. Those of a silent one are left out, because they may have ended.
pub fn elsewhere(exchange: &Exchange, remote: &Remote) -> Vec<Incident> {
    let records = exchange.records().borrow().clone();
    let is_heard = |name| remote.clusters.get(name).is_some_and(|it| it.liveness == Liveness::Fresh);
    let all = [STALLS].into_iter().chain(TOPICS).flat_map(|topic| records.topic(topic));
    all.filter(|(name, _)| is_heard(*name)).flat_map(|(name, entries)| read(name, entries)).collect()
}

/// A cluster speaks only for itself, and its text is shown in terminals.
fn read(cluster: &ClusterName, entries: &Entries) -> impl Iterator<Item = Incident> {
    let incidents = entries.values().take(MAX_INCIDENTS).filter_map(|record| serde_json::from_slice(record).ok());
    incidents.map(|Incident { kind, message, since, service, locality, .. }| Incident {
        service,
        locality,
        ..Incident::new(cluster.clone(), &kind, &message, since)
    })
}

/// For each other cluster whose endpoints are not known to be current, why a prediction about it may be wrong.
pub fn doubts(exchange: &Exchange, remote: &Remote) -> impl Iterator<Item = (ClusterName, String)> + use<> {
    elsewhere(exchange, remote).into_iter().filter_map(|Incident { cluster, kind, .. }| {
        let cause = match kind.as_str() {
            SOURCE_STALE => "cannot read its source",
            STALLED => "has a stalled replica",
            _ => return None,
        };
        let doubt = format!("{cluster} {cause}, so its last known endpoints count, and may be gone");
        Some((cluster, doubt))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cluster_reports_a_bounded_list_of_plain_text_about_itself() {
        let message = format!("\u{1b}[2J\n{}", "é".repeat(1000));
        let record = json!({"cluster": "other", "kind": "new", "message": message, "since": Timestamp::UNIX_EPOCH});
        let entries = (0..100).map(|key| (key.to_string(), Bytes::from(record.to_string()))).collect();
        let incidents = Vec::from_iter(read(&"sender".parse().unwrap(), &entries));
        assert_eq!((incidents.len(), incidents[0].cluster.as_str()), (MAX_INCIDENTS, "sender"));
        assert_eq!(incidents[0].message, format!("[2J{}", "é".repeat(MAX_MESSAGE - 3)));
    }

    #[test]
    fn a_fault_that_is_cut_from_its_list_still_counts_and_a_missing_name_does_not() {
        let (cluster, region): (ClusterName, _) = ("a".parse().unwrap(), "r".parse().unwrap());
        let locality = Locality { region, zone: None, cluster: cluster.clone() };
        let service = |n: usize| format!("s{n}.shop").parse::<ServiceId>().unwrap();
        let counts = |list: usize, kind| {
            let incident = Incident::new(cluster.clone(), kind, "", Timestamp::UNIX_EPOCH);
            let mut all = Lists::default();
            all[list].extend((0..=MAX_INCIDENTS).map(|n| Incident { service: Some(service(n)), ..incident.clone() }));
            shorten(&mut all);
            all.iter().flatten().any(|it| it.affects(&service(MAX_INCIDENTS), &locality))
        };
        assert_eq!([counts(0, ERRORS_RISING), counts(1, "no_endpoints")], [true, false]);
    }
}
