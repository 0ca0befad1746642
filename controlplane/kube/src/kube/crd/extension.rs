//! The schema of the fields that were added after 0.1.0, which the released
//! [`TrafficPolicySpec`](super::TrafficPolicySpec) lacks.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps,
};
use serde_json::json;

const MODES: [(&str, &str); 2] = [
    ("pathHealth", "Whether traffic moves away from localities that are unreachable, failing or slow"),
    ("capacityEstimate", "Whether traffic spills by estimated capacity where none is configured"),
];

const CHOICES: [(&str, &str, &[&str]); 2] = [
    (
        "stayWithin",
        "Calls never leave the client's cluster, region or boundary. The strictest value of any policy applies.",
        &["Cluster", "Region", "Boundary"],
    ),
    ("endpointHashKey", "What identifies an endpoint under RingHash and Maglev.", &["Address", "Hostname"]),
];

/// Adds the fields to the definition of TrafficPolicy.
pub(super) fn add_fields(mut crd: CustomResourceDefinition) -> CustomResourceDefinition {
    let schemas = crd.spec.versions.iter_mut().filter_map(|it| it.schema.as_mut()?.open_api_v3_schema.as_mut());
    for fields in schemas.filter_map(|schema| schema.properties.as_mut()?.get_mut("spec")?.properties.as_mut()) {
        fields.extend(MODES.map(|(name, purpose)| (name.to_owned(), mode(purpose))));
        fields.extend(CHOICES.map(|(name, description, values)| (name.to_owned(), choice(description, values))));
    }
    crd
}

fn choice(description: &str, values: &[&str]) -> JSONSchemaProps {
    JSONSchemaProps {
        description: Some(description.to_owned()),
        enum_: Some(values.iter().map(|value| JSON(json!(value))).collect()),
        type_: Some("string".to_owned()),
        ..JSONSchemaProps::default()
    }
}

/// kubectl sends an unquoted `Off` as `false`. To accept both, the field has no type, which Kubernetes allows only with
/// `x-kubernetes-preserve-unknown-fields`.
fn mode(purpose: &str) -> JSONSchemaProps {
    JSONSchemaProps {
        description: Some(format!("{purpose}: `Enforce`, `Observe` or `Off`. Defaults to each cluster's setting.")),
        enum_: Some([json!("Enforce"), json!("Observe"), json!("Off"), json!(false)].map(JSON).into()),
        x_kubernetes_preserve_unknown_fields: Some(true),
        ..JSONSchemaProps::default()
    }
}
