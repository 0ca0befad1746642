//! What the clients of a replica or cluster still send to a drained scope, according to their load reports. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::policy::model::{PolicyObject, PolicySet};
use portolan_topology::policy::{DrainSpec, Scope};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// The time that a measurement covers.
pub const WINDOW: Duration = Duration::from_secs(10);
/// An older measurement does not count. This is less than [`WINDOW`], so those that are read from disk at a start have
/// expired when the first local one is complete.
pub const MAX_AGE: Duration = Duration::from_secs(5);
/// So few findings of each kind fit a gossip record.
const MAX_FINDINGS: usize = 4;

/// The latest measurements and their arrival times, by [key](Subject::key) and cluster.
pub type Measurements = BTreeMap<(String, ClusterName), (Instant, Measurement)>;

/// The calls that a Drain should move.
#[derive(Debug, Clone)]
pub struct Subject {
    pub scope: Scope,
    services: Option<BTreeSet<ServiceId>>,
    /// Whether no call may remain.
    pub is_full: bool,
}

impl Subject {
    pub fn of(spec: &DrainSpec) -> Self {
        let services = spec.services.as_ref().map(|all| all.iter().cloned().collect());
        Self { scope: spec.scope.clone(), services, is_full: spec.percent == 100 }
    }

    /// The subjects of the Drains that are in effect at `now`, by key.
    pub fn all(set: &PolicySet, now: Timestamp) -> BTreeMap<String, Self> {
        let specs = set.objects.values().filter_map(|stored| match &stored.object {
            PolicyObject::Drain(drain) => Some(&drain.spec),
            PolicyObject::TrafficPolicy(_) => None,
        });
        let active =
            specs.filter(|it| it.start_time.is_none_or(|at| at <= now) && it.end_time.is_none_or(|at| now < at));
        let mut subjects = Vec::from_iter(active.map(Self::of));
        // Of two with one key, the last is kept.
        subjects.sort_by_key(|subject| subject.is_full);
        subjects.into_iter().map(|subject| (subject.key(), subject)).collect()
    }

    /// Identifies the subject in all clusters. Other edits of a Drain do not restart its measurement.
    pub fn key(&self) -> String {
        let services = Vec::from_iter(self.services.iter().flatten().map(ToString::to_string));
        format!("{}/{:x}", self.scope, xxh3_64(services.join(" ").as_bytes()))
    }

    pub fn covers(&self, service: &ServiceId) -> bool {
        self.services.as_ref().is_none_or(|all| all.contains(service))
    }
}

/// The calls of one [`Subject`] in the last [`WINDOW`]. No field has a default, because a missing one is no evidence.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Measurement {
    /// Makes each measurement differ from the last, so that receivers can determine its age.
    pub sequence: u64,
    /// Whether it covers less than a window, or clients may still be reconnecting after a restart.
    pub provisional: bool,
    /// Calls per second to the drained services anywhere, and to those in the scope.
    pub total: f64,
    pub inside: f64,
    /// Who calls the scope by a name that cannot leave it, and who by another name.
    pub bound: Findings,
    pub calling: Findings,
    /// Who has calls open in the scope.
    pub open: Findings,
    /// Whose calls are not known.
    pub unmeasured: Findings,
}

impl Measurement {
    /// Why the scope may have calls although none is counted.
    pub fn doubts(&self) -> Option<String> {
        let provisional = || self.provisional.then(|| "the measurement has just begun".to_owned());
        Findings::message(&[&self.open, &self.unmeasured]).or_else(provisional)
    }

    pub fn merge(&mut self, other: Self) {
        self.provisional |= other.provisional;
        self.total += other.total;
        self.inside += other.inside;
        self.bound.merge(other.bound);
        self.calling.merge(other.calling);
        self.open.merge(other.open);
        self.unmeasured.merge(other.unmeasured);
    }
}

/// The first few clauses of a status message. They are sorted, so that the message changes only when they do.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Findings {
    first: BTreeSet<String>,
    more: bool,
}

impl Findings {
    pub fn add(&mut self, finding: String) {
        self.first.insert(finding);
        if self.first.len() > MAX_FINDINGS {
            self.first.pop_last();
            self.more = true;
        }
    }

    fn merge(&mut self, other: Self) {
        self.more |= other.more;
        other.first.into_iter().for_each(|finding| self.add(finding));
    }

    /// `None` if all are empty.
    pub(crate) fn message(all: &[&Self]) -> Option<String> {
        let more = all.iter().any(|it| it.more).then_some("and more");
        let clauses = Vec::from_iter(all.iter().flat_map(|it| &it.first).map(String::as_str).chain(more));
        (!clauses.is_empty()).then(|| clauses.join("; "))
    }
}
