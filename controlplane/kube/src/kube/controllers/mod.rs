//! Kubernetes controllers: they write policy, statuses, Events and imports, on the replica that holds the Lease.

mod conditions;
mod gateway;
pub mod mcs;
mod notes;
mod policy;

use std::collections::BTreeSet;
use std::sync::Arc;

use portolan_core::catalog::exports::Exports;
use portolan_core::gateway::conditions::Statuses;
use portolan_core::gateway::snapshot::Snapshot;
use portolan_core::policy::PolicyService;
use portolan_core::tasks;
use portolan_federation::remote_state::Remote;
use portolan_topology::names::{ClusterName, NodeName, ServicePort};
use portolan_topology::service::LocalServices;
use portolan_topology::topology::Topology;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::api::Notes;
use super::api::config::KubeConfig;
use super::api::mirror::Forbidden;
use super::events::Events;
use super::lease::{Claim, Lease, Timing};

/// The inputs of the controllers.
#[derive(Clone)]
pub struct Context {
    pub cluster: ClusterName,
    pub node: NodeName,
    pub topology: watch::Receiver<Arc<Topology>>,
    pub local: watch::Receiver<Arc<LocalServices>>,
    pub remote: watch::Receiver<Arc<Remote>>,
    pub exports: watch::Receiver<Arc<Exports>>,
    pub gateways: watch::Receiver<Arc<Statuses>>,
    pub gateway_objects: watch::Receiver<Arc<Snapshot>>,
    pub forbidden: Forbidden,
    pub policy: PolicyService,
}

/// The running controllers; dropping this stops them.
pub struct Controllers {
    lease: Lease,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Controllers {
    /// Starts the controllers. The endpoint lists that imports need are sent to `wanted`. `notes` has the problems to
    /// report as Events.
    pub fn start(
        context: &Context,
        config: &KubeConfig,
        wanted: watch::Sender<BTreeSet<ServicePort>>,
        notes: watch::Receiver<Arc<Notes>>,
        rng: &mut StdRng,
    ) -> Self {
        let KubeConfig { client, lease: name, imports, gateways, .. } = config;
        let identity = format!("{}-{:08x}", context.node, rng.random::<u32>());
        let events = Events::start(client.clone(), identity.clone());
        let namespace = client.default_namespace().to_owned();
        let claim = Claim { namespace, name: name.clone(), identity, timing: Timing::default() };
        let lease = Lease::start(client.clone(), claim);
        let policy = policy::run(context.clone(), client.clone(), lease.standing(), events.clone());
        let note_events =
            notes::Inputs { client: client.clone(), lease: name.clone(), notes, forbidden: context.forbidden.kinds() };
        let note_events = notes::run(note_events, events.clone(), lease.standing());
        let inputs =
            mcs::writer::Inputs { context: context.clone(), client: client.clone(), events, imports: *imports, wanted };
        let services = mcs::writer::run(inputs, lease.standing());
        let (statuses, forbidden) = (context.gateways.clone(), context.forbidden.clone());
        let inputs = gateway::Inputs {
            client: client.clone(),
            statuses,
            objects: context.gateway_objects.clone(),
            forbidden,
            gateways: *gateways,
        };
        let routes = gateway::run(inputs, lease.standing());
        let properties = mcs::properties::gossip(context.policy.federation.exchange().clone(), context.exports.clone());
        let tasks = vec![
            tasks::spawn("export properties", properties),
            tasks::spawn("policy controller", policy),
            tasks::spawn("Event controller", note_events),
            tasks::spawn("Multi-Cluster Services controller", services),
            tasks::spawn("Gateway status controller", routes),
        ];
        Self { lease, tasks }
    }

    /// Stops the controllers, and then releases the Lease.
    pub async fn stop(self) {
        drop(self.tasks);
        self.lease.release().await;
    }
}
