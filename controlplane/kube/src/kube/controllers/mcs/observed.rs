//! The projection of an existing object: its manager, and the fields that the plan may set. Pure.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ApiResource, DynamicObject};
use serde_json::{Map, Value, json};

use super::{MANAGED_BY, SERVICE_NAME, SLICE_MANAGED_BY, US};

/// An existing ServiceImport, derived Service or EndpointSlice.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Observed {
    /// Whether Portolan manages the object. If not, only its UID is kept.
    pub(super) ours: bool,
    pub(super) uid: Option<String>,
    /// Labels, owners, and the fields of its kind.
    fields: Value,
}

/// Derived Services.
pub(super) fn service_resource() -> ApiResource {
    ApiResource::erase::<Service>(&())
}

pub(super) fn slice_resource() -> ApiResource {
    ApiResource::erase::<EndpointSlice>(&())
}

pub(super) fn import(object: DynamicObject) -> Option<Observed> {
    Some(Observed::of(object, MANAGED_BY, &["spec", "status"]))
}

pub(super) fn service(object: DynamicObject) -> Option<Observed> {
    Some(Observed::of(object, MANAGED_BY, &["spec"]))
}

pub(super) fn slice(object: DynamicObject) -> Option<Observed> {
    Some(Observed::of(object, SLICE_MANAGED_BY, &["addressType", "ports", "endpoints"]))
}

impl Observed {
    fn of(mut object: DynamicObject, whose: &str, fields: &[&str]) -> Self {
        let metadata = object.metadata;
        let ours = metadata.labels.as_ref().and_then(|labels| labels.get(whose)).is_some_and(|it| it == US);
        let mut kept = Map::new();
        if let Some(data) = object.data.as_object_mut().filter(|_| ours) {
            kept.extend(fields.iter().filter_map(|field| data.remove_entry(*field)));
            let (labels, owners) = (&metadata.labels, &metadata.owner_references);
            kept.insert("metadata".to_owned(), json!({"labels": labels, "ownerReferences": owners}));
        }
        Self { ours, uid: metadata.uid, fields: kept.into() }
    }

    /// Whether the object matches `wanted`. Name, namespace and type are skipped, because they were the lookup key.
    pub(super) fn is(&self, wanted: &Value) -> bool {
        let type_ = ["apiVersion", "kind"];
        let mut fields = wanted.as_object().into_iter().flatten().filter(|(name, _)| !type_.contains(&name.as_str()));
        fields.all(|(name, wanted)| match name.as_str() {
            "metadata" => ["labels", "ownerReferences"]
                .iter()
                .filter_map(|part| Some((part, wanted.get(part)?)))
                .all(|(part, wanted)| contains(&self.fields["metadata"][part], wanted)),
            // Of an import, this field can be removed, and the API server gives it no default.
            "spec"
                if self.fields["spec"]["trafficDistribution"] != wanted["trafficDistribution"]
                    && wanted.get("type").is_some() =>
            {
                false
            }
            name => contains(&self.fields[name], wanted),
        })
    }

    /// A label's value, or an empty string if it is absent.
    pub(super) fn label(&self, label: &str) -> &str {
        self.fields["metadata"]["labels"][label].as_str().unwrap_or_default()
    }

    /// The imported service that a slice or a derived Service belongs to.
    pub(super) fn service(&self) -> &str {
        self.label(SERVICE_NAME)
    }

    /// The source clusters in an import's status.
    pub(super) fn clusters(&self) -> Vec<String> {
        let clusters = self.fields["status"]["clusters"].as_array().into_iter().flatten();
        clusters.filter_map(|cluster| cluster["cluster"].as_str().map(str::to_owned)).collect()
    }

    /// Whether `wanted` changes a Service's first IP family, which is immutable.
    pub(super) fn needs_replacing(&self, wanted: &Value) -> bool {
        wanted["spec"]["ipFamilies"]
            .get(0)
            .zip(self.fields["spec"]["ipFamilies"].get(0))
            .is_some_and(|(new, old)| new != old)
    }

    /// The cluster IPs assigned to a Service.
    pub(super) fn addresses(&self) -> Vec<String> {
        let addresses = self.fields["spec"]["clusterIPs"].as_array().into_iter().flatten();
        addresses.filter_map(|address| address.as_str().map(str::to_owned)).collect()
    }
}

/// Whether `there` has every field of `wanted`. The API server adds fields to objects, but not to list elements.
fn contains(there: &Value, wanted: &Value) -> bool {
    match (there, wanted) {
        (Value::Object(there), Value::Object(wanted)) => {
            wanted.iter().all(|(name, wanted)| there.get(name).is_some_and(|there| contains(there, wanted)))
        }
        (there, wanted) => there == wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(labels: Value) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": "x", "labels": labels},
            "spec": {"ports": [{"port": 80, "protocol": "TCP"}], "sessionAffinity": "None"},
        })
    }

    /// The object with the fields that the API server adds.
    fn there(mut object: Value) -> Observed {
        object["metadata"]["uid"] = "1".into();
        object["metadata"]["managedFields"] = json!([{"manager": "somebody"}]);
        object["spec"]["clusterIPs"] = json!(["10.0.0.1"]);
        service(serde_json::from_value(object).unwrap()).unwrap()
    }

    #[test]
    fn what_the_api_server_adds_is_no_difference() {
        let wanted = object(json!({MANAGED_BY: US, SERVICE_NAME: "x"}));
        let there = there(wanted.clone());
        assert!(there.is(&wanted) && there.ours);
        assert_eq!((there.service(), there.addresses()), ("x", vec!["10.0.0.1".to_owned()]));
        assert!(!there.fields.to_string().contains("somebody"), "{}", there.fields);
    }

    #[test]
    fn what_is_wanted_otherwise_or_not_any_more_is_one() {
        let before = object(json!({MANAGED_BY: US}));
        let there = there(before.clone());
        for (path, value) in [
            ("/spec/sessionAffinity", json!("ClientIP")),
            ("/spec/ports/0/port", json!(81)),
            ("/spec/ports/0", json!({"port": 80})),
            ("/spec/ports", json!([])),
            ("/metadata/labels", json!({SERVICE_NAME: "x"})),
        ] {
            let mut wanted = before.clone();
            *wanted.pointer_mut(path).unwrap() = value;
            assert!(!there.is(&wanted), "{path}");
        }
    }

    #[test]
    fn nothing_is_kept_of_another_controllers_object() {
        let theirs = there(object(json!({MANAGED_BY: "Helm"})));
        assert_eq!((theirs.ours, theirs.uid.as_deref(), theirs.fields), (false, Some("1"), json!({})));
    }
}
