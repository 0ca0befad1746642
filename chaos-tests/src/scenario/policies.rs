//! Turns the `policies` of a scenario, and the `policy` of a step, into TrafficPolicy documents.

use std::collections::BTreeSet;

use portolan_topology::diagnostic::Report;
use portolan_topology::document::{self, Document, Spanned};
use portolan_topology::names::ServiceId;
use portolan_topology::policy::document::parse_model;
use serde_json::{Value, json};

use super::document as doc;
use super::roles::Roles;

pub(super) struct Policies<'a> {
    /// The scenario's file.
    pub(super) source: &'a Document,
    pub(super) services: &'a [ServiceId],
    /// Those of them whose clients retry.
    pub(super) retried: BTreeSet<ServiceId>,
    pub(super) roles: &'a Roles<'a>,
}

impl Policies<'_> {
    /// The documents for `specs`, and for each retried service that they do not name.
    pub(super) fn initial(&self, specs: &[Spanned<Value>], report: &mut Report) -> Vec<String> {
        let mut policies = Vec::from_iter(specs.iter().filter_map(|spec| self.document(spec, report)));
        for service in &self.retried {
            let name = service.name();
            let spec = json!({"targetRefs": [{"group": "", "kind": "Service", "name": name}], "retry": {}});
            let begins = format!("\"name\":\"chaos-{name}\",\"namespace\":\"{}\"", service.namespace());
            if !policies.iter().any(|policy| policy.contains(&begins)) {
                policies.push(wrap(name, service.namespace(), &spec));
            }
        }
        policies
    }

    /// Its name is derived from the target, so that a later policy for the same target replaces the earlier one.
    pub(super) fn document(&self, spec: &Spanned<Value>, report: &mut Report) -> Option<String> {
        let mut value = spec.value.clone();
        self.roles.substitute(&mut value, spec.span, report);
        let target = value.get("targetRefs").and_then(|targets| targets.get(0)).cloned().unwrap_or_default();
        let text = |field: &str| target.get(field).and_then(Value::as_str);
        let service = match (text("kind"), text("name")) {
            (Some("Service"), Some(name)) => self.services.iter().find(|id| id.name() == name),
            (Some("Namespace"), Some(name)) => self.services.iter().find(|id| id.namespace() == name),
            _ => None,
        };
        let (Some(service), Some(name)) = (service, text("name")) else {
            report
                .error(spec.span, "the policy targets no service of this scenario")
                .expected("`targetRefs` that name a Service or Namespace from `services`");
            return None;
        };
        if let Some(fields) = value.as_object_mut().filter(|_| self.retried.contains(service)) {
            fields.entry("retry").or_insert_with(|| json!({}));
        }
        let text = wrap(name, service.namespace(), &value);
        let Err(refused) = parse_model("the policy", &text, Some(self.roles.topology())) else { return Some(text) };
        let copy = document::parse_one("the policy", &text);
        for error in refused.iter() {
            let span = copy.as_ref().map_or(spec.span, |copy| self.source.original_span(spec.span, copy, error.span));
            let reported = report.error(span, error.message.clone());
            (reported.expected, reported.suggestion) = (error.expected.clone(), error.suggestion.clone());
        }
        None
    }
}

/// A TrafficPolicy as JSON, which is YAML too.
fn wrap(name: &str, namespace: &str, spec: &Value) -> String {
    json!({
        "apiVersion": super::API_VERSION,
        "kind": "TrafficPolicy",
        "metadata": {"name": format!("chaos-{name}"), "namespace": namespace},
        "spec": spec,
    })
    .to_string()
}

/// The services whose clients retry. Retries are set by a service's policy, so all of its clients must agree.
pub(super) fn retried(list: &[doc::Clients], report: &mut Report) -> BTreeSet<ServiceId> {
    for raw in list {
        if list.iter().any(|other| *other.service == *raw.service && other.retries != raw.retries) {
            report
                .error(raw.service.span, format!("some clients of `{}` retry and others do not", *raw.service))
                .expected(
                    "the same `retries` for all clients of a service, because retries are set by its TrafficPolicy",
                );
        }
    }
    list.iter().filter(|raw| raw.retries).filter_map(|raw| raw.service.parse().ok()).collect()
}
