//! Computes the Gateway API status of GatewayClasses, Gateways and routes. Pure. Each `of_*` function for an object
//! returns the patch to apply to `before`, or `None` if that is up to date.

use std::net::IpAddr;

use jiff::Timestamp;
use portolan_core::gateway::conditions::{Condition, GatewayStatus, ListenerStatus, ParentStatus};
use portolan_core::gateway::objects::{CONTROLLER, GROUP, ParentRef};
use serde_json::{Map, Value, json};

use super::super::conditions::dated;

/// The features whose conformance tests pass, sorted as the API requires.
const FEATURES: [&str; 4] = ["GRPCRoute", "Gateway", "HTTPRoute", "ReferenceGrant"];

/// The status patch for one of this controller's GatewayClasses.
pub(super) fn of_class(parameters: bool, generation: Option<i64>, before: &Value, now: Timestamp) -> Option<Value> {
    let condition = if parameters {
        let message = "`parametersRef` is not supported".to_owned();
        Condition { r#type: "Accepted".into(), status: false, reason: "InvalidParameters".into(), message }
    } else {
        Condition::holds("Accepted", "Accepted")
    };
    let features = FEATURES.iter().map(|name| json!({"name": name})).collect();
    let wanted = conditions(&[condition], generation, &before["conditions"], now);
    // Two patches, so that an older CRD that refuses the features still gets the conditions.
    changed(before, [("conditions", wanted)])
        .or(changed(before, [("supportedFeatures", features)]).filter(|_| !parameters))
}

/// The status patch for one of this controller's Gateways.
pub(super) fn of_gateway(planned: &GatewayStatus, before: &Value, now: Timestamp) -> Option<Value> {
    let generation = planned.observed_generation;
    let wanted = conditions(&planned.conditions, generation, &before["conditions"], now);
    let listeners = planned.listeners.iter().map(|listener| of_listener(listener, generation, before, now)).collect();
    changed(before, [("conditions", wanted), ("listeners", listeners)])
}

/// The addresses of a Service: those of its load balancer, if it should have one.
pub(super) fn service_addresses(service: &Value) -> Vec<String> {
    let balanced = service["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
    let internal = service["spec"]["clusterIPs"].as_array().filter(|_| service["spec"]["type"] != "LoadBalancer");
    let all = balanced.flat_map(|it| [&it["ip"], &it["hostname"]]).chain(internal.into_iter().flatten());
    all.filter_map(Value::as_str).filter(|it| *it != "None").map(str::to_owned).collect()
}

/// The patch of a Gateway's addresses. Without any, another controller may be writing them.
pub(super) fn of_addresses(addresses: &[String], before: &Value) -> Option<Value> {
    let entry =
        |it: &String| json!({"type": if it.parse::<IpAddr>().is_ok() { "IPAddress" } else { "Hostname" }, "value": it});
    changed(before, [("addresses", addresses.iter().take(16).map(entry).collect())]).filter(|_| !addresses.is_empty())
}

fn of_listener(planned: &ListenerStatus, generation: Option<i64>, before: &Value, now: Timestamp) -> Value {
    let before = before["listeners"].as_array();
    let before = before.and_then(|all| all.iter().find(|listener| listener["name"] == planned.name.as_str()));
    let before = before.map_or(&Value::Null, |listener| &listener["conditions"]);
    let kinds: Vec<Value> = planned.supported_kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind})).collect();
    json!({
        "name": planned.name,
        "supportedKinds": kinds,
        "attachedRoutes": planned.attached_routes,
        "conditions": conditions(&planned.conditions, generation, before, now),
    })
}

/// The status patch for a route. `planned` has this controller's parents. Other controllers' entries are preserved.
pub(super) fn of_route(planned: &[ParentStatus], before: &Value, now: Timestamp) -> Option<Value> {
    of_parents(["parents", "parentRef"], planned, before, now)
}

/// The same for a policy.
pub(super) fn of_policy(planned: &[ParentStatus], before: &Value, now: Timestamp) -> Option<Value> {
    of_parents(["ancestors", "ancestorRef"], planned, before, now)
}

fn of_parents([list, reference]: [&str; 2], planned: &[ParentStatus], before: &Value, now: Timestamp) -> Option<Value> {
    let there = before[list].as_array().map_or(&[][..], Vec::as_slice);
    let (ours, others): (Vec<&Value>, Vec<&Value>) =
        there.iter().partition(|entry| entry["controllerName"] == CONTROLLER);
    let wanted = planned.iter().map(|planned| {
        let parent = parent(&planned.parent);
        let before = ours.iter().find(|entry| entry[reference] == parent);
        let before = before.map_or(&Value::Null, |entry| &entry["conditions"]);
        json!({
            reference: parent,
            "controllerName": CONTROLLER,
            "conditions": conditions(&planned.conditions, planned.observed_generation, before, now),
        })
    });
    let wanted: Vec<Value> = wanted.collect();
    if wanted.iter().eq(ours) {
        return None;
    }
    let parents: Vec<Value> = others.into_iter().cloned().chain(wanted).collect();
    Some(json!({list: parents}))
}

/// The reference as written in the route, with the API server's defaults.
fn parent(of: &ParentRef) -> Value {
    let mut parent = Map::new();
    let mut put = |field: &str, value: Option<Value>| parent.extend(value.map(|value| (field.to_owned(), value)));
    let object = &of.object;
    put("group", Some(object.group.as_deref().unwrap_or(GROUP).into()));
    put("kind", Some(object.kind.as_deref().unwrap_or("Gateway").into()));
    put("namespace", object.namespace.as_deref().map(Value::from));
    put("name", Some(object.name.as_str().into()));
    put("sectionName", of.section_name.as_deref().map(Value::from));
    put("port", of.port.map(Value::from));
    Value::Object(parent)
}

/// The existing conditions of other types, followed by `ours`.
fn conditions(ours: &[Condition], generation: Option<i64>, before: &Value, now: Timestamp) -> Value {
    let is_ours = |entry: &&Value| ours.iter().any(|condition| entry["type"] == condition.r#type.as_str());
    let others = before.as_array().into_iter().flatten().filter(|entry| !is_ours(entry)).cloned();
    let ours = ours.iter().map(|condition| {
        let status = if condition.status { "True" } else { "False" };
        let fields = json!({"type": condition.r#type, "status": status, "reason": condition.reason,
            "message": condition.message});
        dated(fields, generation, before, now)
    });
    others.chain(ours).collect()
}

/// The `wanted` fields that differ from `before`.
fn changed<const N: usize>(before: &Value, wanted: [(&str, Value); N]) -> Option<Value> {
    let other = wanted.into_iter().filter(|(field, value)| before[*field] != *value);
    let other: Map<String, Value> = other.map(|(field, value)| (field.to_owned(), value)).collect();
    (!other.is_empty()).then_some(Value::Object(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn planned(status: bool, generation: i64) -> ParentStatus {
        let parent: ParentRef = serde_json::from_value(json!({"name": "edge", "sectionName": "web"})).unwrap();
        let condition = Condition { status, message: "so".into(), ..Condition::holds("Accepted", "Accepted") };
        ParentStatus { parent, observed_generation: Some(generation), conditions: vec![condition] }
    }

    #[test]
    fn entries_of_other_controllers_stay_and_ours_go_with_the_reference() {
        let other = json!({"parentRef": {"name": "edge"}, "controllerName": "example.com/other", "conditions": []});
        let before = json!({"parents": [other]});
        let first = of_route(&[planned(true, 1)], &before, at(5)).unwrap();
        assert_eq!(first["parents"][0], other);
        let ours = &first["parents"][1];
        let parent = json!({"group": GROUP, "kind": "Gateway", "name": "edge", "sectionName": "web"});
        assert_eq!((&ours["parentRef"], &ours["controllerName"]), (&parent, &json!(CONTROLLER)));
        assert_eq!(ours["conditions"][0]["observedGeneration"], 1);
        // The position of other controllers' entries must not cause a write.
        let turned = json!({"parents": [ours, other]});
        assert_eq!(of_route(&[planned(true, 1)], &turned, at(9)), None, "nothing has changed");
        assert_eq!(of_route(&[], &first, at(9)).unwrap(), json!({"parents": [other]}));
        assert_eq!(of_route(&[], &before, at(9)), None);
    }

    #[test]
    fn a_condition_keeps_its_time_while_its_status_stays() {
        let first = of_route(&[planned(true, 1)], &Value::Null, at(5)).unwrap();
        let time = |status: &Value| status["parents"][0]["conditions"][0]["lastTransitionTime"].clone();
        let second = of_route(&[planned(true, 2)], &first, at(9)).unwrap();
        assert_eq!(time(&second), time(&first));
        let third = of_route(&[planned(false, 2)], &second, at(9)).unwrap();
        assert_eq!(time(&third), "1970-01-01T00:00:09Z");
    }

    #[test]
    fn a_gateway_is_reported_whole_and_its_listeners_once() {
        let listener = ListenerStatus {
            name: "web".into(),
            supported_kinds: vec!["HTTPRoute".into()],
            attached_routes: 2,
            conditions: vec![Condition::holds("Programmed", "Programmed")],
        };
        let planned = GatewayStatus {
            observed_generation: Some(4),
            conditions: vec![Condition::holds("Accepted", "Accepted")],
            listeners: vec![listener],
        };
        let foreign = json!({"type": "example.com/Seen", "status": "True"});
        let waiting = json!({"type": "Accepted", "status": "Unknown", "reason": "Pending"});
        let written = of_gateway(&planned, &json!({"conditions": [foreign, waiting]}), at(5)).unwrap();
        assert_eq!(written["conditions"][0], foreign);
        assert_eq!(
            (&written["conditions"][1]["status"], written["conditions"].as_array().unwrap().len()),
            (&json!("True"), 2)
        );
        assert_eq!(written["listeners"][0]["attachedRoutes"], 2);
        assert_eq!(written["listeners"][0]["supportedKinds"][0], json!({"group": GROUP, "kind": "HTTPRoute"}));
        assert_eq!(of_gateway(&planned, &written, at(9)), None);
    }

    #[test]
    fn a_class_with_parameters_is_not_accepted() {
        let written = of_class(true, Some(1), &Value::Null, at(5)).unwrap();
        assert_eq!(
            (&written["conditions"][0]["status"], &written["conditions"][0]["reason"]),
            (&json!("False"), &json!("InvalidParameters"))
        );
        assert_eq!(of_class(true, Some(1), &written, at(9)), None);
    }
}
