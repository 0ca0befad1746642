//! Finds a bootstrap that a container gets through `envFrom`, which an injected variable would override. Pure.

use serde_json::Value;

/// The variables that hold a bootstrap.
pub(super) const BOOTSTRAPS: [&str; 2] = ["GRPC_XDS_BOOTSTRAP", "GRPC_XDS_BOOTSTRAP_CONFIG"];

/// Whether the `envFrom` of `container` sets a bootstrap. An error names a source that is not among `objects`.
pub(super) fn sets_bootstrap(container: &Value, namespace: &Value, objects: &[&Value]) -> Result<bool, String> {
    let mut result = Ok(false);
    for source in container["envFrom"].as_array().into_iter().flatten() {
        let prefix = source["prefix"].as_str().unwrap_or_default();
        let keys = Vec::from_iter(BOOTSTRAPS.iter().filter_map(|name| name.strip_prefix(prefix)));
        let (kind, reference) =
            source.get("secretRef").map_or(("ConfigMap", &source["configMapRef"]), |it| ("Secret", it));
        let found = objects.iter().find(|it| {
            it["kind"] == kind
                && it["metadata"]["name"] == reference["name"]
                && it["metadata"]["namespace"] == *namespace
        });
        match found {
            Some(it) if keys.iter().any(|key| it["data"].get(key).or(it["stringData"].get(key)).is_some()) => {
                return Ok(true);
            }
            None if !keys.is_empty() => result = Err(format!("{kind} {}", reference["name"])),
            _ => {}
        }
    }
    result
}
