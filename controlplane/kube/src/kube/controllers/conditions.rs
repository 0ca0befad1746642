//! Builds status conditions that follow the Kubernetes API conventions. Pure.

use jiff::Timestamp;
use serde_json::Value;

/// Fills in a condition's standard fields. `lastTransitionTime` is kept while `status` is unchanged.
pub(super) fn dated(mut condition: Value, generation: Option<i64>, before: &Value, now: Timestamp) -> Value {
    let same = |old: &&Value| old["type"] == condition["type"] && old["status"] == condition["status"];
    let since = before.as_array().and_then(|before| before.iter().find(same));
    let since = since.map(|old| old["lastTransitionTime"].clone()).filter(Value::is_string);
    // An API server writes whole seconds.
    let now = now.round(jiff::Unit::Second).unwrap_or(now);
    condition["lastTransitionTime"] = since.unwrap_or_else(|| now.to_string().into());
    if condition["message"].is_null() {
        condition["message"] = "".into();
    }
    if let Some(generation) = generation {
        condition["observedGeneration"] = generation.into();
    }
    condition
}
