//! Reconciles ServiceImports, their derived Services and their EndpointSlices with the plan. Objects that Portolan does
//! not manage are left unchanged.

use std::collections::BTreeSet;

use kube::Client;
use kube::runtime::watcher;
use portolan_topology::names::ServicePort;
use serde_json::json;
use tokio::sync::watch;

use super::objects::{Objects, reference};
use super::observed::{self, Observed, service_resource, slice_resource};
use super::plan::{Given, Plan, Seen, plan, wanted};
use super::{MANAGED_BY, SLICE_MANAGED_BY, SOURCE_CLUSTER, US, service_import};
use crate::kube::api::mirror::{Forbidden, Mirror, Mirrored, Name};
use crate::kube::events::Events;

/// The Event message for a ServiceImport that Portolan does not manage.
const NOT_OURS: &str = "this ServiceImport is not managed by Portolan, which leaves it unchanged and writes no \
                        EndpointSlices for it; delete it to let Portolan create its own";

pub(super) struct Imports {
    /// All ServiceImports, including unmanaged ones, because their names may collide with planned ones.
    imports: Mirror<Observed>,
    services: Mirror<Observed>,
    slices: Mirror<Observed>,
    events: Events,
    wanted: watch::Sender<BTreeSet<ServicePort>>,
}

impl Imports {
    /// Starts watching the existing objects. The endpoint lists that the plan needs are sent to `wanted`.
    pub(super) fn new(
        client: &Client,
        forbidden: &Forbidden,
        events: Events,
        wanted: watch::Sender<BTreeSet<ServicePort>>,
    ) -> Self {
        let ours = |label: &str| watcher::Config::default().labels(&format!("{label}={US}"));
        let everybody_s = watcher::Config::default();
        Self {
            imports: Mirror::start(client, &service_import(), everybody_s, forbidden, observed::import),
            services: Mirror::start(client, &service_resource(), ours(MANAGED_BY), forbidden, observed::service),
            slices: Mirror::start(client, &slice_resource(), ours(SLICE_MANAGED_BY), forbidden, observed::slice),
            events,
            wanted,
        }
    }

    /// Waits until a watched object changes.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            () = self.imports.changed() => {}
            () = self.services.changed() => {}
            () = self.slices.changed() => {}
        }
    }

    /// Writes what differs from the plan.
    pub(super) async fn reconcile(&mut self, seen: &Seen<'_>, objects: &mut Objects) {
        let (imports, services, slices) = (self.imports.now(), self.services.now(), self.slices.now());
        // Wait until all three kinds are listed. That never happens without the ServiceImport CRD.
        if !(imports.synced && services.synced && slices.synced) {
            return;
        }
        let wanted = wanted(seen.remote, seen.namespaces);
        self.wanted.send_if_modified(|before| {
            let changed = *before != wanted;
            *before = wanted;
            changed
        });
        let mut given = Given::default();
        for (name, import) in &imports.objects {
            if let Some(uid) = import.uid.as_ref().filter(|_| import.ours) {
                given.owners.insert(name.clone(), uid.clone());
            } else {
                given.others.insert(name.clone());
            }
        }
        let addresses = services.objects.iter().map(|(name, service)| (name.clone(), service.addresses()));
        given.addresses = addresses.filter(|(_, addresses)| !addresses.is_empty()).collect();
        let plan = plan(seen, &given);
        for name in &plan.left {
            let uid = imports.objects.get(name).and_then(|import| import.uid.clone());
            self.events.warn(reference(&service_import(), name, uid), "NotOurs", NOT_OURS);
        }
        write(&plan, objects, &imports, &services, &slices).await;
        remove(&plan, objects, &imports, &services, &slices).await;
    }
}

async fn write(
    plan: &Plan,
    objects: &mut Objects,
    imports: &Mirrored<Observed>,
    services: &Mirrored<Observed>,
    slices: &Mirrored<Observed>,
) {
    // A writer that has just started may not yet have the state of every cluster behind an import.
    let known = |name: &Name| imports.objects.get(name).is_none_or(|import| plan.may_write(name, &import.clusters()));
    for (name, (import, wanted)) in &plan.services {
        match services.objects.get(name).map(AsRef::as_ref) {
            _ if !known(import) => {}
            Some(there) if there.needs_replacing(wanted) => objects.remove(&service_resource(), name, there).await,
            there => objects.apply(&service_resource(), name, wanted, there).await,
        }
    }
    for (name, wanted) in plan.imports.iter().filter(|(name, _)| known(name)) {
        let there = imports.objects.get(name);
        objects.apply(&service_import(), name, wanted, there.map(AsRef::as_ref)).await;
        let (Some(there), Some(clusters)) = (there, plan.clusters.get(name)) else { continue };
        if there.clusters() != *clusters {
            let clusters: Vec<_> = clusters.iter().map(|name| json!({"cluster": name})).collect();
            let (uid, status) = (there.uid.as_deref(), json!({"clusters": clusters}));
            objects.write_status(&service_import(), name, uid, &status, true).await;
        }
    }
    for (name, wanted) in &plan.slices {
        objects.apply(&slice_resource(), name, wanted, slices.objects.get(name).map(AsRef::as_ref)).await;
    }
}

/// Deletes managed objects that are not in the plan, where the plan confirms that this is safe.
async fn remove(
    plan: &Plan,
    objects: &mut Objects,
    imports: &Mirrored<Observed>,
    services: &Mirrored<Observed>,
    slices: &Mirrored<Observed>,
) {
    for (name, slice) in slices.objects.iter().filter(|(name, _)| !plan.slices.contains_key(*name)) {
        let service = (name.0.clone(), slice.service().to_owned());
        if plan.may_remove_slice(slice.label(SOURCE_CLUSTER), &service) {
            objects.remove(&slice_resource(), name, slice).await;
        }
    }
    for (name, service) in services.objects.iter().filter(|(name, _)| !plan.services.contains_key(*name)) {
        let import = imports.objects.get(&(name.0.clone(), service.service().to_owned()));
        if plan.may_remove_import(&import.map(|import| import.clusters()).unwrap_or_default()) {
            objects.remove(&service_resource(), name, service).await;
        }
    }
    let ours = imports.objects.iter().filter(|(_, import)| import.ours);
    for (name, import) in ours.filter(|(name, _)| !plan.imports.contains_key(*name)) {
        if plan.may_remove_import(&import.clusters()) {
            objects.remove(&service_import(), name, import).await;
        }
    }
}
