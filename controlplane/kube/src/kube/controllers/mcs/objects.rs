//! Writes and deletes the plan's objects, one request at a time. Field ownership is forced only on objects that
//! Portolan manages. Failed requests are retried, and rejected ones with exponential backoff.

use std::borrow::Cow;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, Preconditions};
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::observed::Observed;
use super::refusals::Refusals;
use crate::kube::FIELD_MANAGER;
use crate::kube::api::Causes;
use crate::kube::api::mirror::Name;
use crate::kube::events::Events;

/// The retry delay after a failure other than a rejection.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The fields of a ServiceImport that older CRDs do not have. The API server then rejects the whole object.
const NEWER_FIELDS: [&str; 3] = ["ipFamilies", "internalTrafficPolicy", "trafficDistribution"];

pub(super) struct Objects {
    client: Client,
    events: Events,
    refusals: Refusals,
    again: Option<Instant>,
    /// Those of [`NEWER_FIELDS`] that the installed CRD lacks.
    undeclared: Vec<&'static str>,
}

impl Objects {
    pub(super) fn new(client: Client, events: Events) -> Self {
        Self { client, events, refusals: Refusals::default(), again: None, undeclared: Vec::new() }
    }

    /// Takes the earliest retry time of the requests since the last call.
    pub(super) fn again(&mut self) -> Option<Instant> {
        self.again.take()
    }

    fn api(&self, resource: &ApiResource, name: &Name) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &name.0, resource)
    }

    /// Applies `wanted`, unless the existing object already matches it.
    pub(super) async fn apply(
        &mut self,
        resource: &ApiResource,
        name: &Name,
        wanted: &Value,
        there: Option<&Observed>,
    ) {
        let mut wanted = Cow::Borrowed(wanted);
        for field in self.undeclared.iter().filter(|_| resource.kind == "ServiceImport") {
            wanted.to_mut()["spec"].as_object_mut().and_then(|spec| spec.remove(*field));
        }
        if there.is_some_and(|there| there.is(&wanted)) {
            return;
        }
        // The object may have another manager, so without `force` the apply fails with a conflict.
        let ours = there.is_some_and(|there| there.ours);
        let parameters = PatchParams { force: ours, ..PatchParams::apply(FIELD_MANAGER) };
        let uid = there.and_then(|there| there.uid.as_deref());
        self.patch(resource, "", name, uid, &wanted, &parameters).await;
    }

    /// Applies an object's status. Unless the object is `ours`, fields of other managers are not overwritten.
    pub(super) async fn write_status(
        &mut self,
        resource: &ApiResource,
        name: &Name,
        uid: Option<&str>,
        status: &Value,
        ours: bool,
    ) {
        let metadata = json!({"name": name.1, "namespace": name.0});
        let (version, kind) = (&resource.api_version, &resource.kind);
        let wanted = json!({"apiVersion": version, "kind": kind, "metadata": metadata, "status": status});
        let parameters = PatchParams { force: ours, ..PatchParams::apply(FIELD_MANAGER) };
        self.patch(resource, "/status", name, uid, &wanted, &parameters).await;
    }

    /// `uid` is that of the existing object, if any. Without it, `kubectl describe` would not show the Event.
    async fn patch(
        &mut self,
        resource: &ApiResource,
        part: &str,
        name: &Name,
        uid: Option<&str>,
        wanted: &Value,
        parameters: &PatchParams,
    ) {
        let subject = (format!("{}{part}", resource.kind), name.clone());
        // A rejected status write is assumed to fail regardless of its content, so its backoff ignores the content.
        let asked = if part.is_empty() { wanted } else { &Value::Null };
        if let Some(until) = self.refusals.until(&subject, asked, Instant::now()) {
            return self.later(until);
        }
        let (api, patch) = (self.api(resource, name), Patch::Apply(wanted));
        let written = match part {
            "" => api.patch(&name.1, parameters, &patch).await,
            _ => api.patch_status(&name.1, parameters, &patch).await,
        };
        let error = match written {
            Ok(_) => return self.refusals.remove(&subject),
            // The object has been deleted.
            Err(kube::Error::Api(status)) if status.code == 404 && !part.is_empty() => return,
            Err(error) => error,
        };
        let message = Causes(&error).to_string();
        let is_undeclared = |field: &&str| message.contains(&format!(".spec.{field}: field not declared in schema"));
        if let Some(field) = NEWER_FIELDS.into_iter().filter(is_undeclared).find(|it| !self.undeclared.contains(it)) {
            tracing::warn!(
                field,
                "the ServiceImport CRD lacks this field, so imports omit it; upgrade the CRD and restart"
            );
            self.undeclared.push(field);
            return self.later(Instant::now());
        }
        tracing::warn!(kind = subject.0, namespace = name.0, name = name.1, error = %Causes(&error), "cannot write MCS object");
        if is_refusal(&error) {
            // A rejected object (such as a slice with a disallowed address) does not block the others.
            let about = reference(resource, name, uid.map(str::to_owned));
            self.events.warn(about, "NotWritten", format!("rejected by the API server: {}", Causes(&error)));
            let again = self.refusals.add(subject, asked, Instant::now());
            self.later(again);
        } else {
            self.later(Instant::now() + AGAIN_AFTER);
        }
    }

    /// Deletes a managed object. The UID precondition protects a newer object with the same name.
    pub(super) async fn remove(&mut self, resource: &ApiResource, name: &Name, there: &Observed) {
        let subject = (format!("{}/delete", resource.kind), name.clone());
        if let Some(until) = self.refusals.until(&subject, &Value::Null, Instant::now()) {
            return self.later(until);
        }
        let this = Preconditions { uid: there.uid.clone(), resource_version: None };
        let parameters = DeleteParams { preconditions: Some(this), ..DeleteParams::default() };
        match self.api(resource, name).delete(&name.1, &parameters).await {
            Ok(_) => {
                self.refusals.remove(&subject);
                tracing::info!(
                    kind = resource.kind,
                    namespace = name.0,
                    name = name.1,
                    "deleted an MCS object that no export needs"
                );
            }
            // The object was already deleted or replaced.
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            Err(error) => {
                tracing::warn!(kind = resource.kind, namespace = name.0, name = name.1, error = %Causes(&error), "cannot delete MCS object");
                let refused = is_refusal(&error).then(|| self.refusals.add(subject, &Value::Null, Instant::now()));
                self.later(refused.unwrap_or_else(|| Instant::now() + AGAIN_AFTER));
            }
        }
    }

    fn later(&mut self, again: Instant) {
        self.again = Some(self.again.map_or(again, |before| before.min(again)));
    }
}

/// Whether the same request would be rejected again. Other errors may be retried soon.
fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if (400..500).contains(&status.code) && status.code != 429)
}

pub(super) fn reference(resource: &ApiResource, name: &Name, uid: Option<String>) -> ObjectReference {
    ObjectReference {
        api_version: Some(resource.api_version.clone()),
        kind: Some(resource.kind.clone()),
        namespace: Some(name.0.clone()),
        name: Some(name.1.clone()),
        uid,
        ..ObjectReference::default()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Method, Request, Response};
    use http_body_util::BodyExt as _;
    use kube::client::Body;
    use tokio::sync::mpsc;

    use super::super::{MANAGED_BY, US, observed, service_import};
    use super::*;

    /// An API server that accepts Events and rejects all other requests, with the path as the error message.
    async fn refusing(
        request: Request<Body>,
        events: mpsc::UnboundedSender<Value>,
    ) -> Result<Response<Body>, Infallible> {
        let (head, body) = request.into_parts();
        let (code, answer) = if head.method == Method::POST {
            let event: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
            events.send(event.clone()).unwrap();
            (201_u16, event)
        } else {
            let message = head.uri.path();
            (422, json!({"kind": "Status", "status": "Failure", "reason": "Invalid", "message": message, "code": 422}))
        };
        let body = Body::from(serde_json::to_vec(&answer).unwrap());
        Ok(Response::builder().status(code).body(body).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_about_a_refused_write_names_the_object_that_is_there() {
        let (sender, mut events) = mpsc::unbounded_channel();
        let client = Client::new(tower::service_fn(move |request| refusing(request, sender.clone())), "default");
        let mut objects = Objects::new(client.clone(), Events::start(client, "node".to_owned()));
        let (resource, name) = (service_import(), ("shop".to_owned(), "checkout".to_owned()));
        let metadata = json!({"name": "checkout", "namespace": "shop", "uid": "u1", "labels": {MANAGED_BY: US}});
        let import = json!({"apiVersion": resource.api_version, "kind": "ServiceImport", "metadata": metadata});
        let import = observed::import(serde_json::from_value(import).unwrap()).unwrap();
        objects.apply(&resource, &name, &json!({"spec": {"type": "Headless"}}), Some(&import)).await;
        objects.write_status(&resource, &name, import.uid.as_deref(), &json!({"clusters": []}), true).await;
        for part in ["checkout", "checkout/status"] {
            let event = events.recv().await.unwrap();
            assert_eq!(event["regarding"]["uid"], "u1", "{event}");
            assert!(event["note"].as_str().unwrap().ends_with(&format!("/{part}")), "{event}");
        }
    }
}
