//! The load summaries that clusters gossip during a drill, and the admin API's drill status.

use portolan_federation::exchange::MAX_RECORD;
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use serde::{Deserialize, Serialize};

/// A reported rate above this many requests per second is invalid.
const MAX_RATE: f64 = 1e12;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The drill that is running.
    #[doc(hidden)]
    pub id: Option<u64>,
    /// Every cluster of the topology.
    #[doc(hidden)]
    pub clusters: Vec<ClusterLoad>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterLoad {
    pub cluster: ClusterName,
    /// The time since `load` arrived.
    pub age_ms: Option<u64>,
    pub load: Option<LoadSummary>,
    /// Why its clients may have calls in the scope although they report no new ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<String>,
}

/// What the clients of some replicas reported in the last 10 seconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LoadSummary {
    /// The drill's ID.
    pub drill: u64,
    /// Makes each summary differ from the last, so that receivers can determine its age.
    pub sequence: u64,
    pub replicas: u32,
    /// The requests per second to the drilled services.
    pub destinations: Vec<(Locality, f64)>,
    /// The rate at which those requests fail.
    pub failed_per_second: f64,
    /// The largest significant rise of an error ratio since the drill began, in any service.
    pub added_errors: Option<AddedErrors>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AddedErrors {
    /// `None` for all services together.
    pub service: Option<ServiceId>,
    pub baseline: f64,
    pub ratio: f64,
}

impl AddedErrors {
    pub fn added(&self) -> f64 {
        self.ratio - self.baseline
    }

    /// The largest rise, or the first one on a tie.
    pub(super) fn worst(all: impl Iterator<Item = Self>) -> Option<Self> {
        all.reduce(|worst, next| if next.added() > worst.added() { next } else { worst })
    }
}

impl LoadSummary {
    pub fn rate(&self) -> f64 {
        self.destinations.iter().fold(0.0, |sum, (_, rate)| sum + rate)
    }

    pub(super) fn add(&mut self, destination: &Locality, rate: f64) {
        match self.destinations.iter_mut().find(|(known, _)| known == destination) {
            Some((_, sum)) => *sum += rate,
            None => self.destinations.push((destination.clone(), rate)),
        }
    }

    /// Adds the summary of another replica.
    pub(super) fn merge(&mut self, other: Self) {
        other.destinations.iter().for_each(|(destination, rate)| self.add(destination, *rate));
        self.replicas = self.replicas.saturating_add(other.replicas);
        self.failed_per_second += other.failed_per_second;
        self.added_errors = AddedErrors::worst(self.added_errors.take().into_iter().chain(other.added_errors));
    }

    /// Encodes the summary as a gossip record. The smallest destinations are dropped until it fits.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut summary = self.clone();
        summary.destinations.iter_mut().for_each(|(_, rate)| *rate = (*rate * 100.0).round() / 100.0);
        summary.destinations.sort_by(|a, b| b.1.total_cmp(&a.1));
        loop {
            let bytes = serde_json::to_vec(&summary).unwrap_or_default();
            if bytes.len() <= MAX_RECORD {
                return bytes;
            }
            summary.destinations.truncate(summary.destinations.len() * 9 / 10);
        }
    }

    pub(super) fn decode(payload: &bytes::Bytes) -> Option<Self> {
        let summary: Self = serde_json::from_slice(payload).ok()?;
        let is_possible = |rate: &f64| (0.0..=MAX_RATE).contains(rate);
        let valid = is_possible(&summary.failed_per_second) && summary.destinations.iter().all(|it| is_possible(&it.1));
        valid.then_some(summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locality(cluster: usize) -> Locality {
        Locality { region: "r".parse().unwrap(), zone: None, cluster: format!("cluster-{cluster}").parse().unwrap() }
    }

    #[test]
    fn replicas_add_their_rates_and_keep_the_worst_errors() {
        let replica = |cluster, ratio| LoadSummary {
            replicas: 1,
            destinations: vec![(locality(0), 10.0), (locality(cluster), 1.0)],
            added_errors: Some(AddedErrors { service: None, baseline: 0.1, ratio }),
            ..LoadSummary::default()
        };
        let mut summary = replica(1, 0.2);
        summary.merge(replica(2, 0.4));
        assert_eq!((summary.replicas, summary.destinations.len(), summary.rate()), (2, 3, 22.0));
        assert_eq!(summary.added_errors.unwrap().ratio, 0.4);
    }

    #[test]
    fn a_record_keeps_its_largest_destinations_and_has_no_impossible_rate() {
        let destinations = (1..=1000).map(|cluster| (locality(cluster), cluster as f64)).collect();
        let bytes = LoadSummary { destinations, ..LoadSummary::default() }.encode();
        assert!((MAX_RECORD * 8 / 10..=MAX_RECORD).contains(&bytes.len()));
        assert_eq!(LoadSummary::decode(&bytes.into()).unwrap().destinations[0], (locality(1000), 1000.0));
        assert_eq!(LoadSummary::decode(&br#"{"failedPerSecond": -1}"#[..].into()), None);
    }
}
