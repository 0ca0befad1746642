//! The `Drain` custom resource.

#![allow(
    unreachable_pub,
    clippy::duplicated_attributes,
    reason = "the derive writes a copy of each type inside of a function, and two columns may be of one type"
)]

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, DURATION, LABEL};

/// A label value, optionally after a region and a colon.
const ZONE: &str = "^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?:)?[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?$";

/// Takes a region, cluster or zone out of service, and restores it afterwards.
#[derive(Debug, Clone, PartialEq, CustomResource, KubeSchema, Serialize, Deserialize)]
#[kube(
    group = "portolan.dev",
    version = "v1alpha1",
    kind = "Drain",
    status = "DrainStatus",
    category = "portolan",
    derive = "PartialEq",
    doc = "Takes a region, cluster or zone out of service, and restores it afterwards.",
    printcolumn(name = "Scope", type_ = "string", json_path = ".spec.scope"),
    printcolumn(name = "Accepted", type_ = "string", json_path = ".status.conditions[?(@.type=='Accepted')].status"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Percent", type_ = "integer", json_path = ".status.percent"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".spec.reason"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.startTime) || !has(self.endTime) || timestamp(self.startTime) < timestamp(self.endTime)")
    .message("`endTime` is not after `startTime`"))]
pub struct DrainSpec {
    /// What to drain. Set exactly one of `region`, `cluster` and `zone`.
    pub scope: Scope,
    /// The services to drain, each as `NAME.NAMESPACE`. Defaults to all services.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1000), inner(length(max = 127)))]
    pub services: Option<Vec<String>>,
    /// The percentage of capacity to remove. Defaults to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub percent: Option<u32>,
    /// The time over which traffic moves away. Defaults to `5m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION), length(min = 2, max = 32))]
    pub over: Option<String>,
    /// The time over which traffic returns after the drain ends. Defaults to `10m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION), length(min = 2, max = 32))]
    pub restore_over: Option<String>,
    /// When the drain starts. Defaults to immediately.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"), length(max = 64))]
    pub start_time: Option<String>,
    /// When the drain ends. By default, it lasts until it is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"), length(max = 64))]
    pub end_time: Option<String>,
    /// Whether to accept the drain even if it leaves a service without other endpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
    /// A note that explains the drain to other operators.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self.matches('[^\\\\s]')").message("the reason is empty"))]
    pub reason: String,
}

/// What to drain.
#[derive(Debug, Clone, PartialEq, Eq, KubeSchema, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("[has(self.region), has(self.cluster), has(self.zone)].filter(given, given).size() == 1")
    .message("`scope` must set exactly one of `region`, `cluster` and `zone`"))]
pub struct Scope {
    /// A whole region.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = LABEL), length(max = 63))]
    pub region: Option<String>,
    /// A whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = LABEL), length(max = 63))]
    pub cluster: Option<String>,
    /// A zone, in every cluster that spans it. Write `REGION:ZONE` if several regions have a zone of that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = ZONE), length(max = 127))]
    pub zone: Option<String>,
}

/// The observed state of a Drain.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainStatus {
    /// The policy revision of the last change to this object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// `Pending`, `Ramping`, `Complete`, `Restoring` or `Ended`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// The percentage of capacity removed so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
    /// The request rate that clients still send to the drained scope.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_requests_per_second: Option<u64>,
    /// The object's conditions.
    pub conditions: Vec<Condition>,
    /// The policy state of each cluster.
    pub clusters: Vec<super::ClusterStatus>,
}
