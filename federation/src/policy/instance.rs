//! One run of Raft on the store, and its background work. A recovery stops it and starts another.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::{LogId, Raft, RaftMetrics};
use parking_lot::Mutex;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use rand::rngs::StdRng;
use tokio::sync::{RwLock, watch};
use tokio::time::{Instant, timeout};

use super::caller::{Caller, Courier};
use super::elections::{self, Quorum};
use super::group::{Group, seat};
use super::log::LogStore;
use super::membership::Reconciler;
use super::network::Network;
use super::recovery;
use super::rights::Rights;
use super::rollback::{self, Evidence};
use super::seat::StartError;
use super::state::{Applied, StateMachine};
use super::status::Outputs;
use super::storage::Storage;
use super::timing::Timing;
use super::types::{Member, PolicyRaft};
use super::watermark::Watermark;
use crate::disk::Store;

/// A snapshot is taken whenever the log has grown by this many bytes. openraft also takes one every 1,000 entries.
const COMPACT_EVERY: usize = 4 << 20;
/// How much of the log remains after that: more than the largest write, so that a slow follower needs no snapshot for it.
const LOG_KEPT: usize = 3 << 20;

/// What stays the same from one instance to the next.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) own: ClusterName,
    pub(super) topology: watch::Receiver<Arc<Topology>>,
    pub(super) rights: Rights,
    pub(super) timing: Timing,
    pub(super) store: Arc<dyn Store>,
    pub(super) courier: Arc<dyn Courier>,
    /// The member id for a store that has none. Peers may learn it before a full disk has room for it.
    pub(super) first_id: u64,
}

pub(super) struct Instance {
    pub(super) context: Context,
    /// The member id.
    pub(super) seat: u64,
    pub(super) raft: Raft<PolicyRaft>,
    pub(super) caller: Caller,
    pub(super) log: LogStore,
    pub(super) applied: watch::Receiver<Arc<Applied>>,
    pub(super) quorum: watch::Sender<Quorum>,
    pub(super) evidence: watch::Sender<Evidence>,
    /// On the leader: shared by writes, and held alone by one that has a precondition.
    pub(super) writing: RwLock<()>,
    /// When a leader last sent it something. Heartbeats count only once it has joined.
    pub(super) heard: Mutex<Option<Instant>>,
    /// What the store held at the start, and the clusters that voted then.
    at_start: (Watermark, BTreeSet<String>),
    pub(super) storage: Storage,
}

impl Instance {
    /// Starts Raft. When this returns, everything that the store knows to be committed is applied. `restarted`: the
    /// store comes from an earlier process, so it may have been rolled back.
    pub(super) async fn start(context: Context, restarted: bool, rng: &mut StdRng) -> Result<Self, StartError> {
        let storage = Storage::new(Arc::clone(&context.store));
        let (log, machine) = open(&storage, rng).await?;
        let seat = seat(&storage, context.first_id).await?;
        let stored = Watermark::of(&storage)?;
        let current = stored.clone();
        // A full disk must not prevent the start. Raft's next write reports it.
        let _ = storage.mark(move |mark| mark.reset(&current)).await;
        let (courier, timing) = (Arc::clone(&context.courier), context.timing);
        let rights = context.rights.clone();
        let caller = Caller { courier, group: Group::open(storage.clone())?, rights, timing };
        let applied = machine.applied();
        let raft = Raft::new(seat, Arc::new(timing.config()), Network(caller.clone()), log.clone(), machine).await?;
        let members = raft.with_raft_state(|state| state.membership_state.effective().membership().clone()).await?;
        let voters = members.voter_ids().filter_map(|id| Some(members.get_node(&id)?.cluster.clone())).collect();
        let evidence = watch::Sender::new(Evidence::new(restarted && members.voter_ids().any(|id| id == seat)));
        let (quorum, writing, at_start) = (watch::Sender::default(), RwLock::default(), (stored, voters));
        Ok(Self {
            context,
            seat,
            raft,
            caller,
            log,
            applied,
            quorum,
            evidence,
            writing,
            heard: Mutex::default(),
            at_start,
            storage,
        })
    }

    /// Does the background work for as long as it is polled.
    pub(super) async fn work(&self, outputs: &Outputs, rng: StdRng) {
        let reconciler = Reconciler::new(self, rng).run();
        let check = rollback::check_after_restart(self, &self.at_start.1, &self.at_start.0);
        tokio::join!(check, reconciler, elections::guard(self), self.compact(), outputs.follow(self));
    }

    /// Stops Raft. Nothing of it writes to the store afterwards.
    pub(super) async fn stop(&self) {
        let _ = self.raft.shutdown().await;
        self.storage.close().await;
    }

    pub(super) fn metrics(&self) -> RaftMetrics<u64, Member> {
        self.raft.metrics().borrow().clone()
    }

    pub(super) fn hears_a_leader(&self) -> bool {
        self.heard.lock().is_some_and(|at| at.elapsed() < self.context.timing.election_min)
    }

    pub(super) fn last_applied(&self) -> Option<LogId<u64>> {
        self.applied.borrow().last
    }

    /// Compacts the log by size, until Raft stops.
    async fn compact(&self) -> Option<()> {
        let mut metrics = self.raft.metrics();
        loop {
            self.log.grown_by(COMPACT_EVERY).await;
            let applied = self.last_applied();
            // openraft ignores the trigger while it builds an earlier snapshot.
            while metrics.borrow().snapshot < applied {
                self.raft.trigger().snapshot().await.ok()?;
                let _ = timeout(Duration::from_secs(10), metrics.wait_for(|now| now.snapshot >= applied)).await;
            }
            if let Some(index) = self.log.purge_point(LOG_KEPT).ok()? {
                self.raft.trigger().purge_log(index).await.ok()?;
            }
        }
    }
}

/// Opens the log and the state machine, and deals with a crash during a snapshot install.
async fn open(storage: &Storage, rng: &mut StdRng) -> io::Result<(LogStore, StateMachine)> {
    loop {
        let machine = StateMachine::open(storage.clone())?;
        let mut log = LogStore::open(storage.clone(), machine.snapshot_index())?;
        let (snapshot, state) = (machine.applied().borrow().clone(), log.state()?);
        let index = |id: Option<openraft::LogId<u64>>| id.map(|id| id.index);
        if index(state.last_purged_log_id) > index(snapshot.last) {
            // Version 0.1.0 could purge first. Entries that this member acknowledged are gone, so it must not vote again.
            tracing::warn!(
                "the Raft log was purged before its snapshot was stored; rejoining as a new member without a vote. \
                 If this cluster was a voter, run `portolan policy voters --as-topology`"
            );
            recovery::start_over(storage, &snapshot.machine, rng).await?;
            continue;
        }
        if let Some(last) = snapshot.last.filter(|last| index(state.last_log_id) < Some(last.index)) {
            log.remove_up_to(last).await?;
        }
        return Ok((log, machine));
    }
}
