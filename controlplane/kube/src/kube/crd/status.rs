//! The status types shared by the policy resources.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One aspect of the object's current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The condition type: `Accepted`, `Programmed`, `Drained` or `ResolvedRefs`.
    #[serde(rename = "type")]
    #[schemars(length(min = 1, max = 316))]
    pub kind: String,
    /// `True`, `False` or `Unknown`.
    #[schemars(extend("enum" = ["True", "False", "Unknown"]))]
    pub status: String,
    /// A machine-readable reason for the status.
    #[schemars(length(min = 1, max = 1024))]
    pub reason: String,
    /// A human-readable explanation.
    #[schemars(length(max = 32768))]
    pub message: String,
    /// When `status` last changed.
    #[schemars(extend("format" = "date-time"))]
    pub last_transition_time: String,
    /// The object generation that this condition describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
}

/// The policy state of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The cluster's name.
    pub name: String,
    /// The policy revision that the cluster has applied. Absent until it reports one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The number of the cluster's xDS clients that NACKed their configuration. Absent until the cluster reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nacked: Option<u32>,
}
