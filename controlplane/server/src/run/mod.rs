//! Starts and stops a control plane: opens the listeners, starts the pipeline, then serves.

mod listeners;
mod local_state;
mod pipeline;
mod servers;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use portolan_core::catalog::LiveCatalog;
use portolan_core::overrides::Overrides;
use portolan_core::readiness::Readiness;
use portolan_core::tasks::{self, Tasks};
use portolan_federation::Federation;
use portolan_federation::disk::Disk;
use portolan_federation::net::Net;
use portolan_federation::nodes::Nodes;
use portolan_federation::supervisor::TaskFailure;
use portolan_federation::tls::CredentialsError;
use portolan_kube::kube::controllers::Controllers;
use portolan_kube::publishing::Publishing;
use portolan_kube::source::files::FilesError;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::listeners::Listeners;
use self::pipeline::{Inputs, Pipeline};
use crate::admin::liveness::Liveness;
use crate::config::ports::{Addresses, PortError};
use crate::config::{Config, Options};
use crate::topology_file::TopologyError;

/// The grace period for open streams at shutdown.
const FAREWELL: Duration = Duration::from_millis(500);

/// The longest time that stopping may take after a task failed.
const STOP_AFTER_FAILURE: Duration = Duration::from_secs(3);

/// Why a control plane cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The topology cannot be used.
    #[error(transparent)]
    Topology(#[from] TopologyError),
    /// The source cannot be read.
    #[error(transparent)]
    Source(#[from] FilesError),
    /// A port cannot be opened.
    #[error(transparent)]
    Port(#[from] PortError),
    /// The certificate cannot be used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The gRPC reflection descriptors are invalid.
    #[error("cannot start gRPC reflection: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// The federation layer cannot start.
    #[error(transparent)]
    Federation(#[from] portolan_federation::StartError),
}

/// A running control plane. Dropping it aborts it; [`Running::stop`] stops it gracefully.
pub struct Running {
    addresses: Addresses,
    pipeline: Pipeline,
    publishing: Publishing,
    shutdown: CancellationToken,
    servers: Vec<AbortOnDropHandle<()>>,
    controllers: Option<Controllers>,
    _stall_reports: AbortOnDropHandle<()>,
}

impl Running {
    /// The listening addresses.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// The pending readiness conditions.
    #[must_use]
    pub fn readiness(&self) -> &Readiness {
        &self.pipeline.readiness
    }

    /// The catalog of served services.
    #[must_use]
    pub fn catalog(&self) -> &Arc<LiveCatalog> {
        &self.pipeline.catalog
    }

    /// The federation layer.
    #[must_use]
    pub fn federation(&self) -> &Arc<Federation> {
        &self.pipeline.federation
    }

    #[doc(hidden)]
    pub fn liveness(&self) -> Liveness {
        self.pipeline.liveness()
    }

    /// Serves until `shutdown` completes or a core task panics or exits, then stops the control plane. After a failure the
    /// process should exit: its clients then reconnect to a replica whose endpoints are current.
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<(), TaskFailure> {
        let failure = tokio::select! {
            biased;
            failure = self.pipeline.tasks.failed() => failure,
            failure = self.pipeline.federation.failed() => failure,
            () = shutdown => {
                self.stop().await;
                return Ok(());
            }
        };
        tracing::error!(task = failure.task, "stopping the control plane: {failure}");
        // A graceful stop releases the Leases at once, but needs a timeout because it may wait for the failed task.
        let _ = tokio::time::timeout(STOP_AFTER_FAILURE, self.stop()).await;
        Err(failure)
    }

    /// Stops gracefully: saves the plans, closes the ports and releases the Leases.
    pub async fn stop(self) {
        self.shutdown.cancel();
        let _ = self.pipeline.catalog_task.await;
        let _ = self.pipeline.feedback_task.await;
        let _ = self.pipeline.events_task.await;
        let servers = async {
            for server in self.servers {
                let _ = server.await;
            }
        };
        if let Some(controllers) = self.controllers {
            controllers.stop().await;
        }
        // xDS streams never end by themselves, so those still open after the grace period are aborted.
        let _ = tokio::time::timeout(FAREWELL, servers).await;
        // Stop publishing before the Raft member stops, because the next publisher relays to that member.
        self.publishing.stop(&self.pipeline.federation).await;
        self.pipeline.federation.policy().stop().await;
    }
}

/// Runs a control plane until `shutdown`.
///
/// # Panics
///
/// If a core task panics or exits. To get that as an error, use [`start`] and [`Running::run_until`].
pub async fn run(
    config: Config,
    net: Arc<dyn Net>,
    disk: Arc<dyn Disk>,
    rng: StdRng,
    shutdown: CancellationToken,
) -> Result<(), StartError> {
    let running = start(config, net, disk, rng).await?;
    if let Err(failure) = running.run_until(shutdown.cancelled()).await {
        panic!("the control plane stopped: {failure}");
    }
    Ok(())
}

/// Starts a control plane. When this returns, its ports are open and every stage is running. Call [`Running::run_until`]
/// next, or a failed task goes unnoticed.
pub async fn start(config: Config, net: Arc<dyn Net>, disk: Arc<dyn Disk>, rng: StdRng) -> Result<Running, StartError> {
    start_with(config, Options::default(), net, disk, rng).await
}

/// Like [`start`], with `options`.
pub async fn start_with(
    config: Config,
    options: Options,
    net: Arc<dyn Net>,
    disk: Arc<dyn Disk>,
    rng: StdRng,
) -> Result<Running, StartError> {
    start_boxed(config, options, net, disk, rng).await
}

/// The compiler generates an `async fn`'s code in every crate that awaits it. A trait object keeps all stages in this crate.
#[inline(never)]
fn start_boxed(
    config: Config,
    options: Options,
    net: Arc<dyn Net>,
    disk: Arc<dyn Disk>,
    rng: StdRng,
) -> BoxFuture<'static, Result<Running, StartError>> {
    Box::pin(Tasks::default().scope(Box::pin(start_stages(config, options, net, disk, rng))))
}

async fn start_stages(
    config: Config,
    options: Options,
    net: Arc<dyn Net>,
    disk: Arc<dyn Disk>,
    mut rng: StdRng,
) -> Result<Running, StartError> {
    let started = Instant::now();
    let mut kube_rng = StdRng::seed_from_u64(rng.random());
    let overrides_rng = StdRng::seed_from_u64(rng.random());
    let Config {
        cluster,
        node,
        topology,
        source,
        credentials,
        peers,
        xds,
        plaintext,
        nodes,
        publisher,
        admin,
        metrics,
    } = config;
    let inputs = Inputs::start(&cluster, topology, source, &credentials, disk.clone(), &mut rng).await?;
    // Ports open before the federation starts, so that a port in use fails the start and no peer has seen this replica.
    let listeners = Listeners::open(&*net, xds, plaintext, admin, metrics).await?;

    let (publishing, election) = Publishing::start(publisher, nodes.len() < 2);
    let federation = portolan_federation::Config {
        cluster: cluster.clone(),
        node: node.clone(),
        topology: inputs.topology.clone(),
        credentials: credentials.clone(),
        port: peers,
        nodes: Nodes { all: nodes, election },
    };
    let mut federation_options = portolan_federation::Options::default();
    federation_options.full_topology = inputs.full_topology.clone();
    federation_options.addressing = inputs.source.addressing.clone();
    let federation = portolan_federation::start_with(federation, federation_options, net.clone(), disk.clone(), rng);
    let federation = Arc::new(within(options.federation_runtime.as_ref(), Box::pin(federation)).await?);
    let shutdown = CancellationToken::new();
    let overrides = Overrides::start(cluster.clone(), federation.clone(), disk.clone(), overrides_rng).await;
    let pipeline = Pipeline::start(cluster, node, &options, inputs, federation, overrides, net, disk, &shutdown);

    let addresses = listeners.addresses(pipeline.federation.peer_addr());
    let servers = servers::start(listeners, &pipeline, &credentials, &options.admin, started, &shutdown).await?;
    let controllers = pipeline.start_controllers(&mut kube_rng);
    let reports = pipeline.liveness().report(pipeline.cluster.clone(), pipeline.node.clone(), Handle::current());
    let _entered = options.federation_runtime.as_ref().map(Handle::enter);
    let _stall_reports = tasks::spawn("stall reports", reports);
    Ok(Running { addresses, pipeline, publishing, shutdown, servers, controllers, _stall_reports })
}

/// Awaits `future`, whose tasks, sockets and timers then belong to `runtime`.
async fn within<T>(runtime: Option<&Handle>, mut future: BoxFuture<'_, T>) -> T {
    poll_fn(|context| {
        let _entered = runtime.map(Handle::enter);
        future.as_mut().poll(context)
    })
    .await
}
