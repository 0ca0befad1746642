//! Reports the source's problems with objects, and RBAC denials, as Events from the Lease holder. RBAC denials are
//! attached to the Lease, because it always exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Api, Client};
use tokio::sync::watch;

use crate::kube::api::Notes;
use crate::kube::events::Events;
use crate::kube::lease::Standing;

/// How often persistent problems are reported again, because Events expire after an hour.
const AGAIN_AFTER: Duration = Duration::from_secs(600);
/// The Event reason for a problem with an object. The note explains which parts of the object are used.
const REASON: &str = "Invalid";
/// The Event reason for an RBAC denial.
const FORBIDDEN: &str = "Forbidden";

/// The controller's inputs.
pub(super) struct Inputs {
    /// Reads the Lease, which is in the client's namespace.
    pub(super) client: Client,
    /// The Lease's name.
    pub(super) lease: String,
    /// The problems that the source found.
    pub(super) notes: watch::Receiver<Arc<Notes>>,
    /// The RBAC denials of other watches, by kind.
    pub(super) forbidden: watch::Receiver<BTreeMap<String, String>>,
}

/// Publishes the Events whenever this replica holds the Lease.
pub(super) async fn run(mut inputs: Inputs, events: Events, mut lease: watch::Receiver<Standing>) {
    while lease.wait_for(|lease_status| lease_status.mine).await.is_ok() {
        let now = inputs.notes.borrow_and_update().clone();
        for (about, note) in &now.objects {
            events.warn_in_turn(about.clone(), REASON, note).await;
        }
        let others = inputs.forbidden.borrow_and_update().clone();
        let others = others.iter().filter(|(kind, _)| !now.forbidden.contains_key(*kind)).map(|(_, note)| note);
        let forbidden: BTreeSet<&String> = now.forbidden.values().chain(others).collect();
        if !forbidden.is_empty() {
            let about = inputs.about().await;
            for note in forbidden {
                events.warn_in_turn(about.clone(), FORBIDDEN, note).await;
            }
        }
        tokio::select! {
            changed = inputs.notes.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Ok(()) = inputs.forbidden.changed() => {}
            () = tokio::time::sleep(AGAIN_AFTER) => {}
        }
    }
}

impl Inputs {
    /// A reference to the Lease. Without the UID, `kubectl describe` would not show the Event.
    async fn about(&self) -> ObjectReference {
        let namespace = self.client.default_namespace();
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), namespace);
        ObjectReference {
            api_version: Some("coordination.k8s.io/v1".to_owned()),
            kind: Some("Lease".to_owned()),
            namespace: Some(namespace.to_owned()),
            name: Some(self.lease.clone()),
            uid: leases.get(&self.lease).await.ok().and_then(|lease| lease.metadata.uid),
            ..ObjectReference::default()
        }
    }
}
