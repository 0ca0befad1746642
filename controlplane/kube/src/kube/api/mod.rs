//! Access to the Kubernetes API server, shared by the source and the controllers.

pub(crate) mod backoff;
mod causes;
pub mod client;
pub mod config;
pub(crate) mod kind;
pub mod mirror;
mod proxy;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};

pub use self::causes::Causes;

/// Selects the cluster's own Services and EndpointSlices, excluding those derived from ServiceImports.
pub(crate) const NOT_IMPORTED: &str = "!multicluster.kubernetes.io/service-name";

/// Problems with watched resources, to be reported to users.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Notes {
    /// The error or warning of each affected object.
    pub(crate) objects: Vec<(ObjectReference, String)>,
    /// A message for each kind that RBAC forbids watching.
    pub(crate) forbidden: BTreeMap<String, String>,
}

/// Whether the Pod's `Ready` condition is true.
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
