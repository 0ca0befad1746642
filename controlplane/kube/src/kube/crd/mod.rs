//! The custom resource definitions for policy. They are derived from the types here, and printed by `portolan crds`.
//!
//! These types define the schema and the rules that an API server can check by itself. Semantic validation is left to
//! [`portolan_topology::policy::document`], which parses the raw object. Unsupported fields are in the schema too, so
//! that the API server stores them and Portolan can reject them by name. The API server would silently drop a field
//! that is not in the schema.

mod drain;
mod extension;
mod format;
mod status;
#[cfg(test)]
mod tests;
mod traffic_policy;

pub use drain::{Drain, DrainSpec, DrainStatus};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt as _;
pub use status::{ClusterStatus, Condition};
pub use traffic_policy::{TrafficPolicy, TrafficPolicySpec, TrafficPolicyStatus};

/// A duration as the policy parser accepts it, with units from large to small: `500ms`, `5s`, `1m30s`.
const DURATION: &str = "^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$";
/// A DNS label.
const LABEL: &str = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";

/// All definitions, by name.
#[must_use]
pub fn all() -> Vec<CustomResourceDefinition> {
    let mut all = vec![Drain::crd(), extension::add_fields(TrafficPolicy::crd())];
    for schema in all.iter_mut().flat_map(|crd| &mut crd.spec.versions).filter_map(|version| version.schema.as_mut()) {
        schema.open_api_v3_schema.iter_mut().for_each(format::known);
    }
    all
}

/// Each definition's file name in `deploy/crds/`, and its content.
pub fn files() -> Result<Vec<(String, String)>, serde_saphyr::ser::Error> {
    let file = |crd: &CustomResourceDefinition| {
        let name = format!("{}.yaml", crd.spec.names.plural);
        Ok((name, serde_saphyr::to_string(crd)?))
    };
    all().iter().map(file).collect()
}
