//! The version, features and gossip lag of every cluster's control plane.
//!
//! Clusters are upgraded one at a time. Send a new kind of peer message only to a cluster that [supports](Fleet::supports)
//! it.

use std::collections::{BTreeMap, BTreeSet};

use portolan_topology::names::ClusterName;
use portolan_topology::policy::model::GATES;
use tokio::time::Instant;

use crate::proto;

/// The version that this control plane advertises.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The Raft member accepts a large append in several messages.
pub const POLICY_CHUNKED_APPEND: &str = "policy-chunked-append";
/// The Raft member can apply a restore of policy from a backup.
pub const POLICY_RESTORE: &str = "policy-restore";
/// A policy that sets `pathHealth` or `capacityEstimate` can be read.
pub const POLICY_FEEDBACK_FIELDS: &str = GATES[0].feature;
/// A Drain of a zone whose name is not a DNS label, or is qualified by its region, can be read.
pub const POLICY_ZONE_NAMES: &str = "policy-zone-names";
/// Replicas exchange messages and state by topic, and read the records that other clusters gossip.
pub const EXCHANGE: &str = "exchange";
/// Plans follow path health and capacity estimates, where these are enforced.
pub const FEEDBACK: &str = "feedback";
/// The peer port forwards connections between two clusters that cannot reach each other.
pub const TUNNEL: &str = "tunnel";
/// The cluster gossips its incidents.
#[doc(hidden)]
pub const INCIDENTS: &str = "incidents";
/// The features that this control plane advertises.
pub const FEATURES: &[&str] = &{
    const OTHERS: &[&str] =
        &[POLICY_CHUNKED_APPEND, POLICY_RESTORE, EXCHANGE, FEEDBACK, POLICY_ZONE_NAMES, TUNNEL, INCIDENTS];
    // Policy fields declare their own features.
    let (mut all, mut at) = ([""; GATES.len() + OTHERS.len()], 0);
    while at < all.len() {
        all[at] = if at < GATES.len() { GATES[at].feature } else { OTHERS[at - GATES.len()] };
        at += 1;
    }
    all
};

/// The only release that does not advertise its version.
const FIRST_RELEASE: &str = "0.1.0";

/// The control planes of the federation, as this replica knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fleet {
    /// Every cluster of the topology, including this one.
    pub clusters: BTreeMap<ClusterName, ClusterStatus>,
}

impl Fleet {
    /// Whether all replicas of `cluster` are known to support `feature`. This can turn false again: after a downgrade, or
    /// briefly while a restarted publisher waits for the other replicas to report.
    #[must_use]
    pub fn supports(&self, cluster: &ClusterName, feature: &str) -> bool {
        let build = self.clusters.get(cluster).and_then(|status| status.build.as_ref());
        build.is_some_and(|build| build.features.contains(feature))
    }

    /// The clusters that are not known to support `feature`, sorted by name.
    #[must_use]
    pub fn lacking(&self, feature: &str) -> Vec<ClusterName> {
        self.clusters.keys().filter(|cluster| !self.supports(cluster, feature)).cloned().collect()
    }
}

/// One cluster's control plane.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// What the cluster last advertised, or `None` if none of its state has ever arrived.
    pub build: Option<Build>,
    /// When the local copy of its gossiped state fell behind. Set only after 5 seconds of lag, and only while the cluster's
    /// heartbeats arrive.
    pub lagging_since: Option<Instant>,
    /// Whether a second control plane publishes under the cluster's name. Versions before 0.1.2 do not report this of their
    /// own cluster.
    pub duplicated: bool,
}

/// The software that a replica runs, or that all replicas of a cluster run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Build {
    /// The versions in use. There are several during a rolling upgrade.
    pub versions: BTreeSet<String>,
    /// The features that every replica supports. Empty until every replica has reported.
    pub features: BTreeSet<String>,
}

impl Build {
    /// This process's build.
    pub(crate) fn own() -> Self {
        Self { versions: [VERSION.to_owned()].into(), features: FEATURES.iter().map(ToString::to_string).collect() }
    }

    /// Adds another replica. `None` is one that has not reported, and may therefore lack any feature.
    pub(crate) fn with(mut self, replica: Option<&Self>) -> Self {
        self.versions.extend(replica.into_iter().flat_map(|replica| replica.versions.iter().cloned()));
        self.features.retain(|feature| replica.is_some_and(|replica| replica.features.contains(feature)));
        self
    }

    /// Reads the field of a peer's message, which the first release leaves out.
    pub(crate) fn from_proto(build: Option<proto::Build>) -> Self {
        let proto::Build { versions, features } =
            build.unwrap_or_else(|| proto::Build { versions: vec![FIRST_RELEASE.to_owned()], features: Vec::new() });
        Self { versions: versions.into_iter().collect(), features: features.into_iter().collect() }
    }

    pub(crate) fn to_proto(&self) -> proto::Build {
        proto::Build {
            versions: self.versions.iter().cloned().collect(),
            features: self.features.iter().cloned().collect(),
        }
    }
}
