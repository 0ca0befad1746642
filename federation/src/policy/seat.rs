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
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::caller::Courier;
use super::group::new_member_id;
use super::instance::{Context, Instance};
use super::record::RecordError;
use super::recovery::{self, Transition};
use super::rights::Rights;
use super::server;
use super::status::{Outputs, Published, Standing};
use super::storage::{Storage, blocking};
use super::timing::Timing;
use super::transfer::Reassembly;
use super::watermark::find_loss;
use crate::disk::{Disk, Store, is_shortage};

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

/// The pause before a member that ran out of space or file descriptors tries again.
const REOPEN_AFTER: Duration = Duration::from_secs(3);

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
        let (own, topology, first_id) = (config.cluster, config.topology, new_member_id(rng));
        let context = Context { own, topology, rights, timing, store, courier, first_id };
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

/// Runs one instance after the other, until the disk fails for another reason than a shortage.
async fn run(
    current: watch::Sender<Arc<Instance>>,
    outputs: Outputs,
    mut requests: mpsc::Receiver<Requested>,
    mut rng: StdRng,
) {
    let mut is_short = false;
    loop {
        let instance = current.borrow().clone();
        let (transition, done) = tokio::select! {
            // Otherwise `work` may first report a shortage as a failure of Raft.
            biased;
            Some(error) = instance.storage.shortage(), if !is_short => {
                instance.stop().await;
                outputs.end(&error);
                is_short = true;
                continue;
            }
            Some(lineage) = instance.caller.group.successor(), if !is_short => (Some(Transition::Join(lineage)), None),
            Some((transition, done)) = requests.recv() => (Some(transition), Some(done)),
            () = instance.work(&outputs, StdRng::seed_from_u64(rng.random())), if !is_short => return,
            () = sleep(REOPEN_AFTER), if is_short => (None, None),
        };
        instance.stop().await;
        let next = async {
            match transition {
                Some(transition) => recovery::carry_out(&instance, transition, &mut rng).await?,
                None => reopen(&instance.context.store).await?,
            }
            let started = Instance::start(instance.context.clone(), done.is_none() && is_short, &mut rng).await;
            let next = started.map_err(io::Error::other)?;
            outputs.publish(Published::of(&next));
            current.send_replace(Arc::new(next));
            Ok(())
        };
        let result: io::Result<()> = next.await;
        let was_short = std::mem::replace(&mut is_short, result.as_ref().is_err_and(is_shortage));
        match &result {
            Ok(()) if was_short => tracing::info!("the policy store was reopened; the Raft member has resumed"),
            Err(error) if !was_short || (!is_short && error.kind() != io::ErrorKind::Unsupported) => outputs.end(error),
            _ => {}
        }
        let failed = result.is_err() && !is_short;
        if let Some(done) = done {
            let _ = done.send(result);
        }
        if failed {
            return;
        }
    }
}

/// Opens the store again, and checks it as a start does.
async fn reopen(store: &Arc<dyn Store>) -> io::Result<()> {
    let store = Arc::clone(store);
    blocking(move || {
        store.reopen()?;
        find_loss(&Storage::new(store))?.map_or(Ok(()), |loss| {
            Err(io::Error::new(io::ErrorKind::InvalidData, format!("the policy store is damaged: {loss}")))
        })
    })
    .await
}
