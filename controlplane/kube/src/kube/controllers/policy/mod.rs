//! Writes TrafficPolicy and Drain resources into policy if this is a config cluster, and writes their status back.
//!
//! Only the Lease holder does this. [`evaluate`] and [`status`] are pure, and this module does the I/O. A rejected
//! object gets a status with the reason, and does not block others.

mod evaluate;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::runtime::watcher;
use kube::{Api, Client, Resource};
use parking_lot::Mutex;
use portolan_core::policy::WriteOptions;
use portolan_federation::policy::model::PolicyChange;
use portolan_topology::policy::Owner;
use serde_json::Value;
use tokio::sync::watch;

use self::evaluate::{
    Evaluation, FORCE, NOW, PREDICTED_HARM, Read, Verdict, evaluate, gone, in_rollout, without_conflicts,
};
use super::Context;
use crate::kube::api::Causes;
use crate::kube::api::mirror::Mirror;
use crate::kube::events::Events;
use crate::kube::lease::Standing;
use crate::kube::{FIELD_MANAGER, crd};

/// How often statuses are refreshed without a change, because other clusters' progress arrives by gossip.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// A policy object as the API server has it.
#[derive(Debug)]
pub(super) struct Object {
    /// `TrafficPolicy/NAMESPACE/NAME` or `Drain/NAME`.
    key: String,
    kind: &'static str,
    namespace: Option<String>,
    name: String,
    uid: Option<String>,
    generation: Option<i64>,
    created: Option<Timestamp>,
    /// `apiVersion`, `kind`, `metadata` and `spec`, as input for the policy parser.
    document: Value,
    status: Value,
    /// From its annotations.
    options: WriteOptions,
}

/// Reconciles the cluster's policy objects whenever this replica holds the Lease.
pub(crate) async fn run(context: Context, client: Client, mut lease: watch::Receiver<Standing>, events: Events) {
    loop {
        if lease.wait_for(|lease| lease.mine).await.is_err() {
            return;
        }
        let writer = Writer::new(context.clone(), client.clone(), events.clone());
        tokio::select! {
            () = writer.run() => {}
            _ = lease.wait_for(|lease| !lease.mine) => {}
        }
    }
}

/// The writes of one reconciliation. Without a Raft leader each would time out, so the first such result is reused.
#[derive(Debug, Default)]
struct Writes {
    read_only: Option<Verdict>,
}

impl Writes {
    /// Runs `write`, unless an earlier write found the policy store read-only.
    async fn next(&mut self, write: impl Future<Output = Verdict>) -> Verdict {
        if let Some(verdict) = &self.read_only {
            return verdict.clone();
        }
        let verdict = write.await;
        if verdict.is_read_only() {
            self.read_only = Some(verdict.clone());
        }
        verdict
    }
}

struct Writer {
    context: Context,
    client: Client,
    events: Events,
    policies: Mirror<Object>,
    drains: Mirror<Object>,
    /// By key, the generation that was written last and its predicted harm. The mirror has that in the status only later.
    harms: Mutex<BTreeMap<String, (Option<i64>, String)>>,
}

impl Writer {
    fn new(context: Context, client: Client, events: Events) -> Self {
        let (policies, drains) = (ApiResource::erase::<crd::TrafficPolicy>(&()), ApiResource::erase::<crd::Drain>(&()));
        let config = watcher::Config::default;
        let policies = Mirror::start(&client, &policies, config(), &context.forbidden, |object| {
            Object::of("TrafficPolicy", object)
        });
        let drains =
            Mirror::start(&client, &drains, config(), &context.forbidden, |object| Object::of("Drain", object));
        Self { context, client, events, policies, drains, harms: Mutex::default() }
    }

    async fn run(mut self) {
        let mut set = self.context.policy.raft().applied();
        let mut topology = self.context.topology.clone();
        loop {
            set.borrow_and_update();
            topology.borrow_and_update();
            self.reconcile().await;
            tokio::select! {
                () = self.policies.changed() => {}
                () = self.drains.changed() => {}
                _ = set.changed() => {}
                _ = topology.changed() => {}
                () = tokio::time::sleep(LOOK_AGAIN) => {}
            }
        }
    }

    async fn reconcile(&mut self) {
        let (policies, drains) = (self.policies.now(), self.drains.now());
        let objects: BTreeMap<&str, &Object> = policies
            .objects
            .values()
            .chain(drains.objects.values())
            .map(|object| (object.key.as_str(), &**object))
            .collect();
        // If two policies have the same target, the older one wins.
        let mut oldest_first: Vec<_> = objects.iter().collect();
        oldest_first.sort_by_key(|(_, object)| object.created);
        let topology = self.context.topology.borrow().clone();
        if policies.synced && topology.is_config(&self.context.cluster) && self.context.policy.has_lost_restrictions() {
            self.restore(oldest_first.iter().map(|(_, object)| **object)).await;
        }
        let set = self.context.policy.raft().applied().borrow().clone();
        let cluster = &self.context.cluster;
        let mut rollouts = self.context.policy.rollouts();
        rollouts.retain(|(it, _)| it.owner == Owner::Kubernetes(cluster.clone()) && topology.is_config(cluster));
        let edits = rollouts
            .iter()
            .flat_map(|(it, shown)| it.edits.iter().map(move |edit| (&*edit.key, (edit.object.as_ref(), shown))));
        let staged = BTreeMap::from_iter(edits);
        let mut verdicts = BTreeMap::new();
        let mut writes = Writes::default();
        for (key, object) in oldest_first {
            let read = self.context.policy.read_object(key, &object.document);
            let read: Read = read.map_err(|refusal| Verdict::refused(refusal.reason(), refusal.to_string()));
            let evaluation = match (staged.get(key), read) {
                (Some(_), Ok(new)) if object.options.now => Evaluation::ToWrite(new),
                (Some((candidate, shown)), Ok(new)) => in_rollout(new, *candidate, shown),
                (_, read) => evaluate(key, read, &set, &topology, cluster),
            };
            let verdict = match evaluation {
                Evaluation::Holds => Verdict::Accepted,
                Evaluation::Not(verdict) => verdict,
                Evaluation::ToWrite(_)
                    if let Some(refusal) =
                        status::final_refusal(&object.status, object.generation, &object.options) =>
                {
                    refusal
                }
                Evaluation::ToWrite(new) => writes.next(self.apply(object, PolicyChange::Apply(vec![new]))).await,
            };
            verdicts.insert(*key, verdict);
        }
        let synced = |key: &str| if key.starts_with("Drain/") { drains.synced } else { policies.synced };
        let is_gone = |key: &str| synced(key) && !objects.contains_key(key);
        // A deletion that is staged or was reverted is not repeated.
        let mut deleted = gone(&set, &topology, cluster, |key| is_gone(key) && !staged.contains_key(key));
        deleted
            .extend(staged.iter().filter(|(key, it)| it.0.is_some() && is_gone(key)).map(|(key, _)| (*key).to_owned()));
        for key in deleted {
            let verdict = writes.next(self.delete(key.clone())).await;
            if let Verdict::Refused { message, .. } = &verdict {
                tracing::warn!(%key, %message, "cannot delete the policy of a deleted Kubernetes object yet");
            }
            if verdict.is_read_only() {
                // The remaining deletions would fail too.
                break;
            }
        }
        self.harms.lock().retain(|key, it| objects.get(&**key).is_some_and(|object| object.generation == it.0));
        let statuses = self.context.policy.policy_statuses().await;
        for (key, object) in objects {
            self.publish_status(object, &verdicts[key], statuses.get(key)).await;
        }
    }

    /// Writes the TrafficPolicies together, because calls may leave their cluster from the first write on. If one is invalid,
    /// it writes none: the version that was in effect may have had a restriction.
    async fn restore(&self, oldest_first: impl Iterator<Item = &Object>) {
        let policy = &self.context.policy;
        let read = oldest_first.filter(|it| it.kind != "Drain").map(|it| policy.read_object(&it.key, &it.document));
        let Some(objects) = read.collect::<Result<Vec<_>, _>>().ok().filter(|it| !it.is_empty()) else { return };
        // Each object then reports the refusal of its own write.
        if let Err(error) = policy.restore_for_kubernetes(without_conflicts(objects)).await {
            tracing::debug!(%error, "cannot write the lost policies again");
        }
    }

    async fn apply(&self, object: &Object, change: PolicyChange) -> Verdict {
        let harms = match self.context.policy.write_for_kubernetes(change, object.options.clone()).await {
            Ok(harms) => harms.join("; "),
            Err(refusal) => return Verdict::refused(refusal.reason(), refusal.to_string()),
        };
        if !harms.is_empty() {
            self.events.warn(object.reference(object.uid.clone()), PREDICTED_HARM, harms.clone());
            self.harms.lock().insert(object.key.clone(), (object.generation, harms));
        }
        let mut rollouts = self.context.policy.rollouts().into_iter();
        let started = rollouts.find(|(it, shown)| shown.is_running() && it.edit(&object.key).is_some());
        started.map_or(Verdict::Accepted, |(_, shown)| Verdict::RollingOut(shown.progress()))
    }

    /// No object is left that could report a refusal, so predicted harm is left to the rollout.
    async fn delete(&self, key: String) -> Verdict {
        let options = WriteOptions { force: true, ..WriteOptions::default() };
        let written = self.context.policy.write_for_kubernetes(PolicyChange::Delete(vec![key]), options).await;
        written.map_or_else(|refusal| Verdict::refused(refusal.reason(), refusal.to_string()), |_| Verdict::Accepted)
    }

    /// Writes the object's status if it has changed.
    async fn publish_status(&self, object: &Object, verdict: &Verdict, stored_status: Option<&Value>) {
        if let Verdict::Refused { reason, message } = verdict {
            let uid = object.uid.clone();
            self.events.warn(object.reference(uid), "NotAccepted", format!("{reason}: {message}"));
        }
        let written = self.harms.lock().get(&object.key).map(|(_, harm)| harm.clone());
        let harm = written.or_else(|| status::harm(&object.status, object.generation));
        let status =
            status::of((verdict, harm.as_deref()), stored_status, object.generation, &object.status, Timestamp::now());
        let Some(status) = status else { return };
        let api: Api<DynamicObject> = match &object.namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &object.resource()),
            None => Api::all_with(self.client.clone(), &object.resource()),
        };
        let mut patch = object.document.clone();
        if let Some(fields) = patch.as_object_mut() {
            fields.remove("spec");
            fields.insert("status".to_owned(), status);
        }
        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        if let Err(error) = api.patch_status(&object.name, &parameters, &Patch::Apply(&patch)).await {
            // The object was deleted, or the next reconciliation retries the write.
            tracing::debug!(key = object.key, error = %Causes(&error), "cannot write status");
        }
    }
}

impl Object {
    fn of(kind: &'static str, object: DynamicObject) -> Option<Self> {
        let (namespace, name) = (object.metadata.namespace, object.metadata.name?);
        let key = match &namespace {
            Some(namespace) => format!("{kind}/{namespace}/{name}"),
            None => format!("{kind}/{name}"),
        };
        let mut metadata = serde_json::json!({"name": name});
        if let Some(namespace) = &namespace {
            metadata["namespace"] = namespace.as_str().into();
        }
        let version = crd::Drain::api_version(&());
        let spec = object.data.get("spec").cloned().unwrap_or_default();
        let document = serde_json::json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec});
        let status = object.data.get("status").cloned().unwrap_or_default();
        let (uid, generation) = (object.metadata.uid, object.metadata.generation);
        let created = object.metadata.creation_timestamp.map(|time| time.0);
        let annotations = object.metadata.annotations.unwrap_or_default();
        let [force, now] = [FORCE, NOW].map(|name| annotations.get(name).is_some_and(|value| value == "true"));
        let options = WriteOptions { force, now, ..WriteOptions::default() };
        Some(Self { key, kind, namespace, name, uid, generation, created, document, status, options })
    }

    fn resource(&self) -> ApiResource {
        match self.kind {
            "Drain" => ApiResource::erase::<crd::Drain>(&()),
            _ => ApiResource::erase::<crd::TrafficPolicy>(&()),
        }
    }

    fn reference(&self, uid: Option<String>) -> k8s_openapi::api::core::v1::ObjectReference {
        k8s_openapi::api::core::v1::ObjectReference {
            api_version: Some(crd::Drain::api_version(&()).into_owned()),
            kind: Some(self.kind.to_owned()),
            namespace: self.namespace.clone(),
            name: Some(self.name.clone()),
            uid,
            ..Default::default()
        }
    }
}
