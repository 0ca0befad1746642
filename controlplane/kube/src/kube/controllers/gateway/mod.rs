//! Writes the status of GatewayClasses, Gateways, routes and BackendTLSPolicies.
//!
//! [`status`] computes each status without I/O, and [`run`] writes it on the replica that holds the Lease. In a route's
//! `parents`, only this controller's entries are changed. A status that is up to date is not written.

mod status;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, select_all};
use jiff::Timestamp;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt as _};
use portolan_core::gateway::backend_tls::ancestors;
use portolan_core::gateway::conditions::Statuses;
use portolan_core::gateway::objects::{CONTROLLER, ObjectName, RouteKind};
use portolan_core::gateway::options::Options;
use portolan_core::gateway::snapshot::Snapshot;
use serde_json::{Value, json};
use tokio::sync::watch;

use self::status::{of_addresses, of_class, of_gateway, of_policy, of_route, service_addresses};
use crate::kube::api::Causes;
use crate::kube::api::kind::Kind;
use crate::kube::api::mirror::{Forbidden, Mirror, Mirrored, Name};
use crate::kube::lease::Standing;

/// Changes are batched for this long.
const GATHER: Duration = Duration::from_millis(200);
/// The delay before reconciling again after a failed write.
const AGAIN_AFTER: Duration = Duration::from_secs(5);
/// The standard label of the objects that are deployed for a Gateway.
const GATEWAY_LABEL: &str = "gateway.networking.k8s.io/gateway-name";

/// The name of the Gateway that a Service exposes, and its addresses.
type Exposed = (String, Vec<String>);

/// The fields of an object that are needed to write its status.
#[derive(Debug)]
struct Seen {
    version: Option<String>,
    generation: Option<i64>,
    /// Whether the object is a GatewayClass with `parametersRef`.
    parameters: bool,
    status: Value,
}

impl Seen {
    fn of(object: DynamicObject) -> Self {
        let (spec, status) = (object.data.get("spec"), object.data.get("status"));
        Self {
            version: object.metadata.resource_version,
            generation: object.metadata.generation,
            parameters: spec.is_some_and(|spec| !spec["parametersRef"].is_null()),
            status: status.cloned().unwrap_or_default(),
        }
    }
}

/// The controller's inputs.
pub(super) struct Inputs {
    pub(super) client: Client,
    /// The computed status of each object.
    pub(super) statuses: watch::Receiver<Arc<Statuses>>,
    pub(super) objects: watch::Receiver<Arc<Snapshot>>,
    /// Collects the kinds that RBAC forbids watching.
    pub(super) forbidden: Forbidden,
    /// Whether gateways are watched, in addition to the routes of Services.
    pub(super) gateways: bool,
}

/// Writes statuses whenever this replica holds the Lease.
pub(super) async fn run(inputs: Inputs, mut lease: watch::Receiver<Standing>) {
    while lease.wait_for(|lease_status| lease_status.mine).await.is_ok() {
        tokio::select! {
            () = Writer::new(&inputs).run() => {}
            _ = lease.wait_for(|lease_status| !lease_status.mine) => {}
        }
    }
}

/// The status to write to an object. `None` if it is up to date, or there is no status for the object.
fn wanted(
    statuses: &Statuses,
    objects: &Snapshot,
    kind: Kind,
    name: &Name,
    seen: &Seen,
    now: Timestamp,
) -> Option<Value> {
    let object = || ObjectName::new(&name.0, &name.1);
    let of = |route: RouteKind| {
        let planned = statuses.routes.get(&(route, object()));
        of_route(planned.map_or(&[], Vec::as_slice), &seen.status, now)
    };
    match kind {
        Kind::GatewayClass => of_class(seen.parameters, seen.generation, &seen.status, now),
        Kind::Gateway => of_gateway(statuses.gateways.get(&object())?, &seen.status, now),
        Kind::HttpRoute => of(RouteKind::Http),
        Kind::GrpcRoute => of(RouteKind::Grpc),
        Kind::BackendTlsPolicy => of_policy(&ancestors(&object(), objects, statuses), &seen.status, now),
        _ => None,
    }
}

/// The addresses of a Gateway's Services, or else those of its `spec`.
fn addresses(objects: &Snapshot, services: &Mirrored<Exposed>, (namespace, name): &Name) -> Vec<String> {
    let own = services.objects.iter().filter(|((of, _), it)| of == namespace && it.0 == *name);
    let mut found = Vec::from_iter(own.flat_map(|(_, it)| it.1.iter().cloned()));
    if found.is_empty() && services.synced {
        let bound = Options::of(&ObjectName::new(namespace, name), objects).addresses;
        found.extend(bound.iter().filter(|it| !it.is_unspecified()).map(ToString::to_string));
    }
    found
}

struct Writer {
    client: Client,
    statuses: watch::Receiver<Arc<Statuses>>,
    objects: watch::Receiver<Arc<Snapshot>>,
    mirrors: Vec<(Kind, Mirror<Seen>)>,
    services: Option<Mirror<Exposed>>,
}

impl Writer {
    fn new(inputs: &Inputs) -> Self {
        let Inputs { client, statuses, objects, forbidden, gateways } = inputs;
        let all = |object: DynamicObject| Some(Seen::of(object));
        let ours = |object: DynamicObject| {
            let ours = object.data.get("spec").is_some_and(|spec| spec["controllerName"] == CONTROLLER);
            ours.then(|| Seen::of(object))
        };
        let mirror = |kind: Kind| {
            let project = if kind == Kind::GatewayClass { ours } else { all };
            (kind, Mirror::start(client, &kind.api_resource(), watcher::Config::default(), forbidden, project))
        };
        let kinds: &[Kind] = if *gateways { &[Kind::GatewayClass, Kind::Gateway, Kind::BackendTlsPolicy] } else { &[] };
        let mirrors = kinds.iter().chain(&[Kind::HttpRoute, Kind::GrpcRoute]).map(|kind| mirror(*kind)).collect();
        let exposed = |it: DynamicObject| Some((it.labels().get(GATEWAY_LABEL)?.clone(), service_addresses(&it.data)));
        let (resource, labelled) = (Kind::Service.api_resource(), watcher::Config::default().labels(GATEWAY_LABEL));
        let services = gateways.then(|| Mirror::start(client, &resource, labelled, forbidden, exposed));
        Self { client: client.clone(), statuses: statuses.clone(), objects: objects.clone(), mirrors, services }
    }

    async fn run(mut self) {
        loop {
            let done = self.reconcile().await;
            let seen = select_all(self.mirrors.iter_mut().map(|(_, mirror)| Box::pin(mirror.changed())));
            tokio::select! {
                () = tokio::time::sleep(AGAIN_AFTER), if !done => {}
                changed = self.statuses.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                _ = seen => {}
                () = portolan_core::tasks::changed(&mut self.objects) => {}
                Some(_) = OptionFuture::from(self.services.as_mut().map(Mirror::changed)) => {}
            }
            tokio::time::sleep(GATHER).await;
        }
    }

    /// Returns `false` if a write must be retried.
    async fn reconcile(&mut self) -> bool {
        let statuses = self.statuses.borrow_and_update().clone();
        let (objects, now) = (self.objects.borrow_and_update().clone(), Timestamp::now());
        let services = self.services.as_mut().map(Mirror::now).unwrap_or_default();
        let mut done = true;
        let seen: Vec<_> = self.mirrors.iter_mut().map(|(kind, mirror)| (*kind, mirror.now())).collect();
        for (kind, mirrored) in seen {
            // Until the first plan, only the status of GatewayClasses is known.
            if !statuses.synced && kind != Kind::GatewayClass {
                continue;
            }
            for (name, seen) in &mirrored.objects {
                let is_ours =
                    kind == Kind::Gateway && statuses.gateways.contains_key(&ObjectName::new(&name.0, &name.1));
                let addresses =
                    || is_ours.then(|| of_addresses(&addresses(&objects, &services, name), &seen.status))?;
                if let Some(status) = wanted(&statuses, &objects, kind, name, seen, now).or_else(addresses) {
                    done &= self.write(kind, name, seen, status).await;
                }
            }
        }
        done
    }

    /// Writes a status if the object's resource version is unchanged. A merge patch replaces whole lists, and another
    /// controller may have added an entry.
    async fn write(&self, kind: Kind, name: &Name, seen: &Seen, status: Value) -> bool {
        let api: Api<DynamicObject> = match name.0.as_str() {
            "" => Api::all_with(self.client.clone(), &kind.api_resource()),
            namespace => Api::namespaced_with(self.client.clone(), namespace, &kind.api_resource()),
        };
        let patch = json!({"metadata": {"resourceVersion": seen.version}, "status": status});
        match api.patch_status(&name.1, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => true,
            // The object was changed or deleted. The watch event triggers another reconciliation.
            Err(kube::Error::Api(answer)) if matches!(answer.code, 404 | 409) => true,
            Err(error) => {
                tracing::warn!(kind = kind.type_().1, namespace = name.0, name = name.1, error = %Causes(&error), "cannot write status");
                false
            }
        }
    }
}
