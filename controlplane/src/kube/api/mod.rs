//! Access to the Kubernetes API server, shared by the source and the controllers.

pub(crate) mod backoff;
mod causes;
pub mod client;
pub(crate) mod config;
pub(crate) mod kind;
pub(crate) mod mirror;
mod proxy;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};

pub(crate) use self::causes::Causes;

/// Selects the cluster's own Services and EndpointSlices: those that stand for imports show what the others have.
pub(crate) const NOT_IMPORTED: &str = "!multicluster.kubernetes.io/service-name";

/// What people should be told of what is watched.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Notes {
    /// Objects, and what is wrong with or odd about each.
    pub(crate) objects: Vec<(ObjectReference, String)>,
    /// What RBAC does not allow to be watched, by kind.
    pub(crate) forbidden: BTreeMap<String, String>,
}

/// Whether its condition `Ready` is true.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
