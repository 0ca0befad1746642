//! The Multi-Cluster Services writer, which runs on the Lease holder. It writes the conditions of the cluster's
//! ServiceExports and, if enabled, [`Imports`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use kube::Client;
use kube::runtime::watcher;
use portolan_topology::names::{ServiceId, ServicePort};
use portolan_topology::service::LocalServices;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::super::Context;
use super::super::conditions::dated;
use super::exports::{Declared, Shape, declarations, readiness, services, validity};
use super::imports::Imports;
use super::objects::{Objects, reference};
use super::plan::{Conflict, Seen, conflicts};
use super::properties;
use super::service_export;
use crate::kube::api::mirror::{Mirror, Name};
use crate::kube::events::Events;
use crate::kube::lease::Standing;

/// Changes are batched for this long, so that a rolling restart is not written pod by pod.
const GATHER: Duration = Duration::from_millis(200);

/// The writer's inputs.
pub(crate) struct Inputs {
    pub(crate) context: Context,
    pub(crate) client: Client,
    pub(crate) events: Events,
    /// Whether imports are written.
    pub(crate) imports: bool,
    /// Receives the set of endpoint lists that the imports need.
    pub(crate) wanted: watch::Sender<BTreeSet<ServicePort>>,
}

/// Runs the writer whenever this replica holds the Lease.
pub(crate) async fn run(inputs: Inputs, mut lease: watch::Receiver<Standing>) {
    loop {
        if lease.wait_for(|lease_status| lease_status.mine).await.is_err() {
            return;
        }
        tokio::select! {
            () = Writer::new(&inputs).run() => {}
            _ = lease.wait_for(|lease_status| !lease_status.mine) => {}
        }
        inputs.wanted.send_replace(BTreeSet::new());
    }
}

struct Writer<'a> {
    inputs: &'a Inputs,
    objects: Objects,
    namespaces: Mirror<()>,
    services: Mirror<Shape>,
    declared: Mirror<Declared>,
    imports: Option<Imports>,
}

impl<'a> Writer<'a> {
    fn new(inputs: &'a Inputs) -> Self {
        let (client, forbidden) = (&inputs.client, &inputs.context.forbidden);
        let imports = || Imports::new(client, forbidden, inputs.events.clone(), inputs.wanted.clone());
        Self {
            inputs,
            objects: Objects::new(client.clone(), inputs.events.clone()),
            namespaces: Mirror::start(client, &(), watcher::Config::default(), forbidden, |_: Namespace| Some(())),
            services: services(client, forbidden),
            declared: declarations(client, forbidden),
            imports: inputs.imports.then(imports),
        }
    }

    async fn run(mut self) {
        let mut remote = self.inputs.context.remote.clone();
        let mut local = self.inputs.context.local.clone();
        let mut topology = self.inputs.context.topology.clone();
        let mut exports = self.inputs.context.exports.clone();
        let mut records = self.inputs.context.policy.federation.exchange().records();
        loop {
            let gossiped = records.borrow().clone();
            remote.borrow_and_update();
            local.borrow_and_update();
            topology.borrow_and_update();
            exports.borrow_and_update();
            self.reconcile(&properties::read(&gossiped)).await;
            let (again, imports) = (self.objects.again(), &mut self.imports);
            tokio::select! {
                () = async {
                    match again {
                        Some(again) => tokio::time::sleep_until(again).await,
                        None => std::future::pending().await,
                    }
                } => {}
                () = async {
                    match imports {
                        Some(imports) => imports.changed().await,
                        None => std::future::pending().await,
                    }
                } => {}
                () = properties::changed_since(&mut records, &gossiped) => {}
                _ = remote.changed() => {}
                _ = local.changed() => {}
                _ = topology.changed() => {}
                _ = exports.changed() => {}
                () = self.namespaces.changed() => {}
                () = self.services.changed() => {}
                () = self.declared.changed() => {}
            }
            tokio::time::sleep(GATHER).await;
        }
    }

    async fn reconcile(&mut self, properties: &properties::ByCluster) {
        let (namespaces, services, declared) = (self.namespaces.now(), self.services.now(), self.declared.now());
        if !namespaces.synced {
            return;
        }
        let names: BTreeSet<String> = namespaces.objects.keys().map(|(_, name)| name.clone()).collect();
        let context = &self.inputs.context;
        let (topology, remote) = (context.topology.borrow().clone(), context.remote.borrow().clone());
        let (exports, local) = (self.inputs.context.exports.borrow().clone(), context.local.borrow().clone());
        let seen = Seen {
            cluster: &context.cluster,
            topology: &topology,
            namespaces: &names,
            exports: &exports,
            local: &local,
            remote: &remote,
            properties,
        };
        if let Some(imports) = &mut self.imports {
            imports.reconcile(&seen, &mut self.objects).await;
        }
        if services.synced && !declared.objects.is_empty() {
            let conflicts = conflicts(&seen);
            for (name, export) in &declared.objects {
                self.report_export(name, export, services.objects.get(name).map(AsRef::as_ref), (&local, &conflicts))
                    .await;
            }
        }
    }

    /// Writes the conditions of a local ServiceExport.
    async fn report_export(
        &mut self,
        name: &Name,
        export: &Declared,
        service: Option<&Shape>,
        (local, conflicts): (&LocalServices, &BTreeMap<ServiceId, Conflict>),
    ) {
        let (valid, reason, message) = validity(service);
        let id: Option<ServiceId> = format!("{}.{}", name.1, name.0).parse().ok();
        let published = id.as_ref().is_some_and(|id| local.services.contains_key(id));
        let (ready, ready_reason, ready_message) = readiness(valid, published);
        let conflict = id.and_then(|id| conflicts.get(&id));
        let (conflict_reason, conflict_message) =
            conflict.map_or(("NoConflicts", ""), |conflict| (conflict.reason.as_str(), conflict.message.as_str()));
        if !valid || conflict.is_some() {
            let messages = [message.as_str(), conflict_message].into_iter().filter(|messages| !messages.is_empty());
            let about = reference(&service_export(), name, export.uid.clone());
            let note = messages.collect::<Vec<_>>().join("; ");
            self.inputs.events.warn(about, if valid { "Conflict" } else { "Invalid" }, note);
        }
        let condition = |kind: &str, is: bool, reason: &str, message: &str| {
            let status = if is { "True" } else { "False" };
            json!({"type": kind, "status": status, "reason": reason, "message": message})
        };
        let conditions = [
            condition("Valid", valid, reason, &message),
            condition("Ready", ready, ready_reason, ready_message),
            condition("Conflict", conflict.is_some(), conflict_reason, conflict_message),
        ];
        let before = &export.status["conditions"];
        let now = Timestamp::now();
        let conditions: Vec<Value> = conditions.into_iter().map(|it| dated(it, None, before, now)).collect();
        let there = before.as_array().into_iter().flatten();
        if !conditions.iter().all(|wanted| there.clone().any(|there| there == wanted)) {
            // Do not force the write: another MCS implementation may own these conditions.
            let (uid, status) = (export.uid.as_deref(), json!({"conditions": conditions}));
            self.objects.write_status(&service_export(), name, uid, &status, false).await;
        }
    }
}
