//! Policy on a replica that is not its cluster's Raft member: a copy of what the member has applied, also kept on disk.
//! Writes are forwarded to the member.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use portolan_topology::names::NodeName;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::access::{Reason, WriteError};
use super::caller::{CallError, was_not_sent};
use super::elections::Reach;
use super::machine::{Machine, Update};
use super::message::Proposal;
use super::record::{self, RecordError};
use super::recovery::{Recovery, RecoveryError};
use super::seat::Seat;
use super::status::{Outputs, Progress, Published, Standing};
use super::storage::blocking;
use super::types::Outcome;
use super::voters::{Answers, VotersChanged};
use crate::disk::Disk;

/// The record that holds the copy.
pub(super) const RECORD: &str = "policy-copy";
/// How long changes gather before they are saved.
const SAVE_AFTER: Duration = Duration::from_secs(1);
/// How long this replica waits for a committed write to reach it.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

/// The connection to the replica that is the Raft member.
#[async_trait]
pub(crate) trait ToSeat: Send + Sync + 'static {
    /// Sends one request and returns its reply.
    async fn call(&self, body: Vec<u8>) -> io::Result<Vec<u8>>;
}

/// A replica's request to the Raft member.
#[derive(Debug, Serialize, Deserialize)]
enum Question {
    Write(Proposal),
    Barrier,
    Voters { topology_hash: u64 },
    Recover { backup: Option<Arc<Machine>>, dry_run: bool },
    ReplacedPolicy,
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    /// A replica that has applied `revision` sees the result.
    Done {
        outcome: Outcome,
        revision: u64,
        #[serde(default)]
        voters: VotersChanged,
    },
    Refused {
        reason: Reason,
        said: String,
    },
    Recovered(Result<Recovery, RecoveryError>),
    ReplacedPolicy(Result<Option<Machine>, RecoveryError>),
}

/// What changed at the Raft member since its last message.
#[derive(Debug, Serialize, Deserialize)]
struct News {
    standing: Standing,
    #[serde(default)]
    progress: Progress,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaces: Vec<String>,
    update: Update,
}

/// The record on disk.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    group: Option<String>,
    machine: Arc<Machine>,
}

/// The messages from the Raft member to one replica.
pub(crate) struct Feed {
    published: watch::Receiver<Published>,
    /// The group and the revision of the last message.
    sent: Option<(Option<String>, u64)>,
}

impl Feed {
    /// The next message; the first comes at once. Cancel safe.
    pub(crate) async fn next(&mut self) -> io::Result<Vec<u8>> {
        let stopped = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the Raft member has stopped");
        self.published.changed().await.map_err(stopped)?;
        let Published { machine, standing, progress, replaces, .. } = self.published.borrow_and_update().clone();
        let update = match self.sent.replace((standing.group.clone(), standing.revision)) {
            Some((group, revision)) if group == standing.group => machine.since(revision),
            // Revisions of different groups cannot be compared.
            _ => Update::Whole(Machine::clone(&machine)),
        };
        Ok(record::encode(&News { standing, progress, replaces, update })?)
    }
}

impl Seat {
    /// The messages for one more replica.
    #[must_use]
    pub(crate) fn feed(&self) -> Feed {
        let mut published = self.outputs.published.subscribe();
        published.mark_changed();
        Feed { published, sent: None }
    }

    /// Handles a request of another replica of this cluster.
    pub(crate) async fn answer_node(&self, body: &[u8]) -> Result<Vec<u8>, RecordError> {
        let done = |result: Result<_, WriteError>| match result {
            Ok((outcome, voters)) => Answer::Done { outcome, revision: self.outputs.policy.borrow().revision, voters },
            Err(error) => Answer::Refused { reason: error.reason(), said: error.to_string() },
        };
        record::encode(&match record::decode(body)? {
            Question::Write(proposal) => {
                done(self.propose(proposal).await.map(|outcome| (outcome, VotersChanged::default())))
            }
            Question::Barrier => done(self.read_barrier().await.map(|()| Default::default())),
            Question::Voters { topology_hash } => {
                done(self.change_voters(topology_hash).await.map(|voters| (Outcome::Nothing, voters)))
            }
            Question::Recover { backup, dry_run } => Answer::Recovered(self.recover(backup, dry_run).await),
            Question::ReplacedPolicy => Answer::ReplacedPolicy(self.replaced_policy().map_err(Into::into)),
        })
    }
}

/// A copy of what the cluster's Raft member has applied. Clones share it.
#[derive(Clone)]
pub struct Copy {
    pub(super) outputs: Outputs,
    /// The replica that is the Raft member.
    seat: NodeName,
    way: Arc<dyn ToSeat>,
    disk: Arc<dyn Disk>,
    _saving: Arc<AbortOnDropHandle<()>>,
}

impl Copy {
    /// Starts with the copy on disk.
    pub(crate) fn open(seat: NodeName, way: Arc<dyn ToSeat>, disk: Arc<dyn Disk>) -> io::Result<Self> {
        let stored = disk.read(RECORD).transpose().map(|bytes| io::Result::Ok(record::decode(&bytes?)?));
        let Stored { group, machine } = match stored {
            Some(Ok(stored)) => stored,
            Some(Err(error)) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
            Some(Err(error)) => {
                tracing::warn!(record = RECORD, %error, "cannot read the cached policy; waiting for the Raft member's");
                Stored::default()
            }
            None => Stored::default(),
        };
        let standing = Standing { group, revision: machine.policy().revision, ..Standing::default() };
        let outputs = Outputs::default();
        outputs.publish(Published { machine, standing, ..Published::default() });
        let saved = outputs.published.borrow().clone();
        let saving = tokio::spawn(keep_saved(disk.clone(), outputs.published.subscribe(), saved));
        Ok(Self { outputs, seat, way, disk, _saving: Arc::new(AbortOnDropHandle::new(saving)) })
    }

    /// Watches the cluster's Raft status, as far as this replica knows it.
    #[must_use]
    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.outputs.standing.subscribe()
    }

    /// Applies a message of the [`Feed`].
    pub(crate) fn take(&self, body: &[u8]) -> Result<(), RecordError> {
        let News { standing, mut progress, replaces, update } = record::decode(body)?;
        let Published { mut machine, standing: Standing { group: ours, .. }, .. } = self.outputs.own();
        progress.unjoined |= standing.group.is_none();
        let takes = match &update {
            Update::Since { changes, .. } => !changes.is_empty(),
            // A member that has just started may not know yet how much of its log is committed.
            // A copy that version 0.1.0 has saved lacks the newer fields of its revision.
            Update::Whole(whole) if standing.group == ours => {
                whole.policy().revision >= machine.policy().revision && *whole != *machine
            }
            Update::Whole(_) => standing.group.is_some(),
        };
        if takes {
            Arc::make_mut(&mut machine).update(update);
        }
        let standing = Standing { group: standing.group.or(ours), revision: machine.policy().revision, ..standing };
        self.outputs.publish(Published { machine, applied: None, standing, progress, replaces });
        Ok(())
    }

    /// Records that the Raft member's replica is unreachable. The copy remains in effect.
    pub(crate) fn away(&self) {
        let mut now = self.outputs.own();
        now.standing.voters.iter_mut().for_each(|voter| voter.answers = Answers::No);
        now.standing = Standing { leader: None, reach: Reach { answering: 0, ..now.standing.reach }, ..now.standing };
        self.outputs.publish(Published { progress: Progress { unheard: true, ..Progress::default() }, ..now });
    }

    /// Writes through the Raft member, and returns once this replica has the write.
    pub(super) async fn propose(&self, proposal: Proposal) -> Result<Outcome, WriteError> {
        self.ask_and_wait(Question::Write(proposal)).await.map(|(outcome, _)| outcome)
    }

    /// Changes the voters through the Raft member.
    pub async fn change_voters(&self, topology_hash: u64) -> Result<VotersChanged, WriteError> {
        self.ask_and_wait(Question::Voters { topology_hash }).await.map(|(_, voters)| voters)
    }

    /// Returns once this replica has every write that was acknowledged before the call.
    pub async fn read_barrier(&self) -> Result<(), WriteError> {
        self.ask_and_wait(Question::Barrier).await.map(drop)
    }

    pub(super) async fn recover(&self, backup: Option<Arc<Machine>>, dry_run: bool) -> Result<Recovery, RecoveryError> {
        match self.ask(Question::Recover { backup, dry_run }).await {
            Ok(Answer::Recovered(result)) => result,
            other => Err(self.recovery_failed(other.err())),
        }
    }

    pub(super) async fn replaced_policy(&self) -> Result<Option<Machine>, RecoveryError> {
        match self.ask(Question::ReplacedPolicy).await {
            Ok(Answer::ReplacedPolicy(result)) => result,
            other => Err(self.recovery_failed(other.err())),
        }
    }

    fn recovery_failed(&self, error: Option<CallError>) -> RecoveryError {
        let cause = error.map_or_else(|| "unexpected reply".to_owned(), |error| error.to_string());
        let replica = &self.seat;
        RecoveryError::Failed(format!(
            "this needs replica {replica}, the cluster's Raft member, running this version: {cause}"
        ))
    }

    async fn ask(&self, question: Question) -> Result<Answer, CallError> {
        let garbled = |source| CallError::Garbled { cluster: self.seat.to_string(), source };
        let answer = self.way.call(record::encode(&question).map_err(garbled)?).await;
        let answer = answer.map_err(|source| CallError::Unreachable { cluster: self.seat.to_string(), source })?;
        record::decode(&answer).map_err(garbled)
    }

    async fn ask_and_wait(&self, question: Question) -> Result<(Outcome, VotersChanged), WriteError> {
        let leader = self.seat.to_string();
        match self.ask(question).await {
            Ok(Answer::Done { outcome, revision, voters }) => {
                let mut published = self.outputs.published.subscribe();
                match timeout(APPLIED_WITHIN, published.wait_for(|now| now.standing.revision >= revision)).await {
                    Ok(Ok(_)) => Ok((outcome, voters)),
                    _ => Err(WriteError::NotAppliedHere { index: revision }),
                }
            }
            Ok(Answer::Refused { reason, said }) => Err(WriteError::AtSeat { reason, said }),
            Ok(_) => Err(WriteError::Failed { leader, why: "the reply does not match the request".to_owned() }),
            Err(CallError::Unreachable { source, .. }) if was_not_sent(&source) => {
                Err(WriteError::SeatAway { node: self.seat.clone(), why: source.to_string() })
            }
            Err(source) => Err(WriteError::Unknown { leader, source }),
        }
    }

    /// Saves the copy a last time.
    pub(crate) async fn stop(&self) {
        let last = self.outputs.published.borrow().clone();
        save(self.disk.clone(), &last).await;
    }
}

async fn keep_saved(disk: Arc<dyn Disk>, mut published: watch::Receiver<Published>, mut saved: Published) {
    let differs =
        |a: &Published, b: &Published| a.standing.group != b.standing.group || !Arc::ptr_eq(&a.machine, &b.machine);
    while published.wait_for(|now| differs(now, &saved)).await.is_ok() {
        tokio::time::sleep(SAVE_AFTER).await;
        saved = published.borrow().clone();
        save(disk.clone(), &saved).await;
    }
}

async fn save(disk: Arc<dyn Disk>, published: &Published) {
    let stored = Stored { group: published.standing.group.clone(), machine: Arc::clone(&published.machine) };
    if let Err(error) = blocking(move || disk.write(RECORD, &record::encode(&stored)?)).await {
        tracing::warn!(%error, "cannot save the cached policy; serving it from memory");
    }
}
