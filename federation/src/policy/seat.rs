//! The cluster's Raft member: starts and stops it, and serves reads from what it has applied.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use openraft::error::Fatal;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::caller::Courier;
use super::instance::{Context, Instance};
use super::record::RecordError;
use super::recovery::{self, Transition};
use super::rights::Rights;
use super::server;
use super::status::{Outputs, Published, Standing};
use super::storage::Storage;
use super::timing::Timing;
use super::transfer::Reassembly;
use super::watermark::find_loss;
use crate::disk::{Disk, Store};

/// The settings of a Raft member.
pub struct Config {
    /// Our cluster.
    pub cluster: ClusterName,
    /// The current topology.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// The shortest heartbeat interval: [`HEARTBEAT_FLOOR`] in production, less in a test on one machine.
    pub heartbeat_floor: Duration,
}

/// The shortest heartbeat interval between regions.
pub const HEARTBEAT_FLOOR: Duration = Duration::from_millis(500);

/// Why the Raft member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store cannot be opened or read.
    #[error("cannot read the policy store: {0}")]
    Store(#[from] io::Error),
    /// A voter's store is damaged.
    #[error(
        "the policy store is damaged ({source}). It is not reset automatically, because {cluster} is a voter and could \
         vote twice. To repair it, move the folder `store` out of the data directory and restart. If the other voters \
         have a quorum, then run `portolan policy voters --as-topology`. Otherwise run `portolan policy recover` against \
         a cluster that has its data, or `portolan policy restore` with a backup"
    )]
    DamagedVoter {
        /// The cluster.
        cluster: ClusterName,
        /// What is wrong.
        source: io::Error,
    },
    /// openraft cannot start.
    #[error("cannot start Raft: {0}")]
    Raft(#[source] Box<Fatal<u64>>),
}

impl From<Fatal<u64>> for StartError {
    fn from(error: Fatal<u64>) -> Self {
        Self::Raft(Box::new(error))
    }
}

type Requested = (Transition, oneshot::Sender<io::Result<()>>);

/// The cluster's Raft member. Clones share it, and it stops when the last is dropped.
#[derive(Clone)]
pub struct Seat {
    pub(super) outputs: Outputs,
    instance: watch::Receiver<Arc<Instance>>,
    parts: Arc<Reassembly>,
    transitions: mpsc::Sender<Requested>,
    panicked: CancellationToken,
    task: Arc<AbortOnDropHandle<()>>,
}

/// Opens the store. A learner sets a damaged one aside, and receives the group's snapshot into a new one.
fn open_store(disk: &dyn Disk, config: &Config) -> Result<Arc<dyn Store>, StartError> {
    let source = match disk.open_store() {
        Ok(store) => match find_loss(&Storage::new(Arc::clone(&store)))? {
            Some(loss) => io::Error::new(io::ErrorKind::InvalidData, loss),
            None => return Ok(store),
        },
        Err(error) if error.kind() == io::ErrorKind::InvalidData => error,
        Err(error) => return Err(error.into()),
    };
    if config.topology.borrow().voters().iter().any(|voter| voter.name == config.cluster) {
        return Err(StartError::DamagedVoter { cluster: config.cluster.clone(), source });
    }
    let kept = disk.set_store_aside()?;
    tracing::warn!(error = %source, kept, "the policy store is damaged; moved it aside and rejoining with an empty one");
    Ok(disk.open_store()?)
}

impl Seat {
    /// Starts the member. It serves the policy on its disk at once, and joins or forms the group as peers become reachable.
    pub async fn start(
        config: Config,
        disk: &dyn Disk,
        courier: Arc<dyn Courier>,
        rng: &mut StdRng,
    ) -> Result<Self, StartError> {
        let rights = Rights::Released(config.topology.clone(), watch::Sender::default().subscribe());
        Self::start_with(config, rights, disk, courier, rng).await
    }

    /// Like [`Self::start`], with the topology's limit on which clusters may write.
    pub(crate) async fn start_with(
        config: Config,
        rights: Rights,
        disk: &dyn Disk,
        courier: Arc<dyn Courier>,
        rng: &mut StdRng,
    ) -> Result<Self, StartError> {
        let store = open_store(disk, &config)?;
        let timing = Timing::new(&config.topology.borrow(), config.heartbeat_floor);
        let context = Context { own: config.cluster, topology: config.topology, rights, timing, store, courier };
        let first = Instance::start(context, true, rng).await?;
        let outputs = Outputs::default();
        outputs.publish(Published::of(&first));
        let (current, instance) = watch::channel(Arc::new(first));
        let (transitions, requests) = mpsc::channel(1);
        let running = run(current, outputs.clone(), requests, StdRng::seed_from_u64(rng.random()));
        let panicked = CancellationToken::new();
        let on_panic = panicked.clone();
        let task = tokio::spawn(async move {
            if AssertUnwindSafe(running).catch_unwind().await.is_err() {
                on_panic.cancel();
            }
        });
        let task = Arc::new(AbortOnDropHandle::new(task));
        Ok(Self { outputs, instance, parts: Arc::default(), transitions, panicked, task })
    }

    /// Watches this member's Raft status.
    #[must_use]
    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.outputs.standing.subscribe()
    }

    /// Handles a request of another control plane. `from` is the cluster in its certificate.
    pub async fn answer(&self, from: &ClusterName, body: &[u8]) -> Result<Vec<u8>, RecordError> {
        server::answer(&self.instance(), &self.parts, from, body).await
    }

    /// Stops the member. Its data stays on disk.
    pub async fn stop(&self) {
        self.task.abort();
        self.instance().stop().await;
    }

    /// Returns when the member's background work has panicked.
    pub(super) async fn panicked(&self) {
        self.panicked.cancelled().await;
    }

    pub(super) fn instance(&self) -> Arc<Instance> {
        self.instance.borrow().clone()
    }

    /// Leaves the group. Returns when the next instance runs.
    pub(super) async fn transition(&self, transition: Transition) -> io::Result<()> {
        let stopped = || io::Error::other("the Raft member has stopped; restart the control plane");
        let (done, result) = oneshot::channel();
        self.transitions.send((transition, done)).await.map_err(|_| stopped())?;
        result.await.map_err(|_| stopped())?
    }
}

/// Runs one instance after the other, until the disk fails between two of them.
async fn run(
    current: watch::Sender<Arc<Instance>>,
    outputs: Outputs,
    mut requests: mpsc::Receiver<Requested>,
    mut rng: StdRng,
) {
    loop {
        let instance = current.borrow().clone();
        let (transition, done) = tokio::select! {
            Some(lineage) = instance.caller.group.successor() => (Transition::Join(lineage), None),
            Some((transition, done)) = requests.recv() => (transition, Some(done)),
            () = instance.work(&outputs, StdRng::seed_from_u64(rng.random())) => return,
        };
        instance.stop().await;
        let next = async {
            recovery::carry_out(&instance, transition, &mut rng).await?;
            let next = Instance::start(instance.context.clone(), false, &mut rng).await.map_err(io::Error::other)?;
            outputs.publish(Published::of(&next));
            current.send_replace(Arc::new(next));
            Ok(())
        };
        let result: io::Result<()> = next.await;
        let failed = result.as_ref().inspect_err(|error| outputs.end(error)).is_err();
        if let Some(done) = done {
            let _ = done.send(result);
        }
        if failed {
            return;
        }
    }
}
