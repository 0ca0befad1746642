//! Converts the control plane's status of a policy object to its Kubernetes status. Pure.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::super::conditions::dated;
use super::evaluate::{LEAVES_NOTHING, Verdict};

/// Fields that the control plane reports but the Kubernetes status omits.
const OMITTED_FIELDS: [&str; 4] = ["createdRevision", "by", "at", "owner"];

/// The status to write, or `None` if `before` is up to date. `stored_status` is the control plane's status of the
/// stored object, which may be an older version if the current one is rejected.
pub(super) fn of(
    verdict: &Verdict,
    stored_status: Option<&Value>,
    generation: Option<i64>,
    before: &Value,
    now: Timestamp,
) -> Option<Value> {
    let mut status = match (stored_status, verdict) {
        (Some(Value::Object(stored_status)), Verdict::Accepted) => stored_status.clone(),
        _ => Map::new(),
    };
    for field in OMITTED_FIELDS {
        status.remove(field);
    }
    let mut conditions: Vec<Value> = status.get("conditions").and_then(Value::as_array).cloned().unwrap_or_default();
    if let Verdict::Refused { reason, message } = verdict {
        conditions = vec![json!({"type": "Accepted", "status": "False", "reason": reason, "message": message})];
    }
    let conditions = conditions.into_iter().map(|condition| dated(condition, generation, &before["conditions"], now));
    status.insert("conditions".to_owned(), conditions.collect());
    let revision = status.get("revision").and_then(Value::as_u64);
    let clusters = status.get("clusters").and_then(Value::as_array).cloned().unwrap_or_default();
    let clusters = clusters.into_iter().map(|cluster| reached(cluster, revision)).collect();
    status.insert("clusters".to_owned(), clusters);
    let status = Value::Object(status);
    (status != *before).then_some(status)
}

/// The rejection in `status` that is final for this generation. A Drain that would have left a service without
/// endpoints must not start by itself days later, when that service happens to have no ready endpoint to lose.
pub(super) fn final_refusal(status: &Value, generation: Option<i64>) -> Option<Verdict> {
    let is_final = |it: &&Value| it["reason"] == LEAVES_NOTHING && it["observedGeneration"].as_i64() == generation;
    let message = status["conditions"].as_array()?.iter().find(is_final)?["message"].as_str()?;
    Some(Verdict::Refused { reason: LEAVES_NOTHING, message: message.to_owned() })
}

/// Caps a cluster's applied revision at the object's, so that changes to other objects do not change this status.
fn reached(mut cluster: Value, revision: Option<u64>) -> Value {
    if let (Some(applied), Some(revision)) = (cluster["revision"].as_u64(), revision) {
        cluster["revision"] = applied.min(revision).into();
    }
    cluster
}
