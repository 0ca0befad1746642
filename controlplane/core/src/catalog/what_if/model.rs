//! The answer to a what-if question, as the admin API returns it.

use portolan_topology::feedback::CapacitySource;
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use serde::{Deserialize, Serialize};

/// What becomes of the calls of clients in a lost scope.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "camelCase")]
pub enum LostDemand {
    /// They continue, and go where those clients would fail over
    #[default]
    Moves,
    /// They end, because the clients are lost too
    Ends,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Prediction {
    /// The cluster whose view of the federation was used.
    pub cluster: ClusterName,
    pub assumptions: Vec<String>,
    pub cases: Vec<Case>,
}

/// The result of one set of changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Case {
    pub name: String,
    /// All services together. The utilization is that of the busiest.
    pub localities: Vec<Row>,
    /// The worst outcome first.
    pub services: Vec<ServicePrediction>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServicePrediction {
    pub service: ServiceId,
    pub(crate) port: u16,
    pub before: Summary,
    pub after: Summary,
    /// The least trusted source of its localities' capacities; `None` if they are unknown.
    pub capacity_source: Option<CapacitySource>,
    pub(crate) target_utilization: f64,
    /// The additional pods that would serve all demand at the target utilization; `None` if capacity is unknown.
    pub pods_needed: Option<u32>,
    pub localities: Vec<Row>,
    pub flows: Vec<Flow>,
    /// Why it may do worse than predicted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub doubts: Vec<String>,
    /// A port without calls at the moment that would lose its endpoints.
    #[serde(skip)]
    pub(crate) lost_idle_port: Option<u16>,
}

/// The most common of [`ServicePrediction::doubts`].
pub const UNKNOWN_CAPACITY: &str = "its capacity is unknown";

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub outcome: Outcome,
    /// Requests per second.
    pub demand: f64,
    /// The part of the demand that has no endpoints.
    pub(crate) unserved: f64,
    /// The utilization of the busiest locality.
    pub utilization: Option<f64>,
}

/// The predicted result for a service, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    Ok,
    /// A locality is further above the target utilization than the planner tolerates.
    AboveTarget,
    /// Calls stay in the drained scope, because they have nowhere else to go.
    NotDrained,
    /// A locality gets more calls than it can serve.
    OverCapacity,
    /// Some clients have no endpoints.
    NoEndpoints,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Ok => "ok",
            Self::AboveTarget => "above target",
            Self::NotDrained => "not drained",
            Self::OverCapacity => "over capacity",
            Self::NoEndpoints => "no endpoints",
        })
    }
}

/// One destination.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    pub locality: Locality,
    pub before: Figures,
    pub after: Figures,
    pub pods_needed: u32,
}

impl Row {
    pub(super) fn empty(locality: Locality) -> Self {
        Self { locality, before: Figures::default(), after: Figures::default(), pods_needed: 0 }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    pub requests_per_second: f64,
    /// Its fraction of the demand.
    pub share: f64,
    pub utilization: Option<f64>,
    pub ready: u32,
}

impl Figures {
    /// 0 if there is no `total`.
    pub fn share_of(part: f64, total: f64) -> f64 {
        if part > 0.0 && total > 0.0 { part / total } else { 0.0 }
    }
}

/// The requests per second from one locality to another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Flow {
    pub source: Locality,
    pub destination: Locality,
    pub before: f64,
    pub after: f64,
}
