//! The answer to a what-if question, as the admin API returns it.

use portolan_topology::feedback::CapacitySource;
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use serde::{Deserialize, Serialize};

/// What becomes of the calls of clients in a lost scope.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "camelCase")]
pub(crate) enum LostDemand {
    /// They continue, and go where those clients would fail over
    #[default]
    Moves,
    /// They end, because the clients are lost too
    Ends,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Prediction {
    /// The cluster whose view of the federation was used.
    pub(crate) cluster: ClusterName,
    pub(crate) assumptions: Vec<String>,
    pub(crate) cases: Vec<Case>,
}

/// The result of one set of changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Case {
    pub(crate) name: String,
    /// All services together. The utilization is that of the busiest.
    pub(crate) localities: Vec<Row>,
    /// The worst outcome first.
    pub(crate) services: Vec<ServicePrediction>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServicePrediction {
    pub(crate) service: ServiceId,
    pub(crate) port: u16,
    pub(crate) before: Summary,
    pub(crate) after: Summary,
    /// The least trusted source of its localities' capacities; `None` if they are unknown.
    pub(crate) capacity_source: Option<CapacitySource>,
    pub(crate) target_utilization: f64,
    /// The additional pods that would serve all demand at the target utilization; `None` if capacity is unknown.
    pub(crate) pods_needed: Option<u32>,
    pub(crate) localities: Vec<Row>,
    pub(crate) flows: Vec<Flow>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    pub(crate) outcome: Outcome,
    /// Requests per second.
    pub(crate) demand: f64,
    /// The part of the demand that has no endpoints.
    pub(crate) unserved: f64,
    /// The utilization of the busiest locality.
    pub(crate) utilization: Option<f64>,
}

/// The predicted result for a service, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Outcome {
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
pub(crate) struct Row {
    pub(crate) locality: Locality,
    pub(crate) before: Figures,
    pub(crate) after: Figures,
    pub(crate) pods_needed: u32,
}

impl Row {
    pub(super) fn empty(locality: Locality) -> Self {
        Self { locality, before: Figures::default(), after: Figures::default(), pods_needed: 0 }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Figures {
    pub(crate) requests_per_second: f64,
    /// Its fraction of the demand.
    pub(crate) share: f64,
    pub(crate) utilization: Option<f64>,
    pub(crate) ready: u32,
}

impl Figures {
    /// 0 if there is no `total`.
    pub(crate) fn share_of(part: f64, total: f64) -> f64 {
        if part > 0.0 && total > 0.0 { part / total } else { 0.0 }
    }
}

/// The requests per second from one locality to another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Flow {
    pub(crate) source: Locality,
    pub(crate) destination: Locality,
    pub(crate) before: f64,
    pub(crate) after: f64,
}
