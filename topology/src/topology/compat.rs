//! The released form of a [`FullTopology`]. Programs construct [`Topology`] with struct literals, so it cannot get new
//! fields, and version 0.1.1 put its one into an [`Extension`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use super::{FullTopology, Topology};
use crate::diagnostic::{Diagnostics, Warning};
use crate::names::ClusterName;

/// The additional fields of a topology file. [`Topology::hash`] covers them.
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

impl Topology {
    /// Reads and checks a topology file, YAML or JSON. `file` is its name in messages.
    pub fn parse(file: &str, text: &str) -> Result<(Self, Vec<Warning>), Diagnostics> {
        Self::parse_extended(file, text).map(|(topology, _, warnings)| (topology, warnings))
    }

    /// Like [`Topology::parse`], and also returns the fields that a `Topology` cannot hold.
    pub fn parse_extended(file: &str, text: &str) -> Result<(Self, Extension, Vec<Warning>), Diagnostics> {
        let (topology, warnings) = FullTopology::parse(file, text)?;
        let extension = topology.extension();
        Ok((Arc::unwrap_or_clone(topology.base), extension, warnings))
    }
}

impl From<Arc<Topology>> for FullTopology {
    fn from(base: Arc<Topology>) -> Self {
        Self::from_released(base, &Extension::default())
    }
}

impl FullTopology {
    /// Joins the released values. They have no boundaries, so `stayWithin: Boundary` keeps calls in their region.
    #[must_use]
    pub fn from_released(base: Arc<Topology>, extension: &Extension) -> Self {
        Self { base, policy_writers: extension.policy_writers.clone(), boundaries: BTreeMap::new() }
    }

    /// The field that 0.1.1 added.
    #[must_use]
    pub fn extension(&self) -> Extension {
        Extension { policy_writers: self.policy_writers.clone() }
    }
}
