//! The topology fields that were added after 0.1.0. Programs construct [`Topology`](super::Topology) with struct literals,
//! so it cannot get new fields.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::names::ClusterName;

/// The additional fields of a topology file. [`Topology::hash`](super::Topology::hash) covers them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Extension {
    /// The clusters that may write policy: those with `writer: true` or `config: true`. `None` if no cluster has
    /// `writer: true`, which allows every cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_writers: Option<BTreeSet<ClusterName>>,
}

impl Extension {
    /// Whether `cluster` may write policy. This does not check that the cluster is in the topology.
    #[must_use]
    pub fn may_write_policy(&self, cluster: &ClusterName) -> bool {
        self.policy_writers.as_ref().is_none_or(|writers| writers.contains(cluster))
    }
}
