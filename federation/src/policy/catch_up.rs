//! Gets committed policy to a replica that Raft does not reach: its member is down, has stopped or hears no leader.
//!
//! Such a replica asks other control planes for what they have applied, which needs no quorum. The newest answer is
//! served in place of the member's policy, and stored outside Raft, until the member has caught up.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use jiff::Timestamp;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::FullTopology;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use super::Policy;
use super::caller::SLOWEST_LINK;
use super::machine::{Machine, Update};
use super::record;
use super::status::{Outputs, Published};
use super::storage::blocking;
use super::transfer::FIRST_PART;
use crate::disk::Disk;

/// The record that holds the fetched policy.
const RECORD: &str = "policy-fetched";
/// The pause between two rounds of questions, and between two attempts to save.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a small answer may take.
const LIMIT: Duration = Duration::from_secs(2);

/// Another control plane that may have newer policy.
pub(crate) trait Source {
    /// Sends a question. Fails if there is no answer within `limit`.
    async fn fetch(&self, body: Vec<u8>, limit: Duration) -> io::Result<Vec<u8>>;
}

/// The `connected` voters, or else the writers that are ahead of the revision `own`. Both can decide all policy anyway.
///
/// A learner must have the newest of the `gossiped` revisions: a replica without policy keeps calls in their cluster, and an
/// outdated policy could lack a restriction.
pub(crate) fn clusters_to_ask<'a>(
    topology: &FullTopology,
    connected: impl Iterator<Item = &'a ClusterName>,
    gossiped: &BTreeMap<&ClusterName, u64>,
    own: u64,
) -> Vec<&'a ClusterName> {
    let (voters, mut learners): (Vec<_>, Vec<_>) =
        connected.partition(|name| topology.cluster(name).is_some_and(|it| it.control_plane.voter));
    let newest = gossiped.values().max().filter(|newest| **newest > own);
    learners.retain(|name| newest.is_some() && gossiped.get(name) == newest && topology.may_write_policy(name));
    if voters.is_empty() { learners } else { voters }
}

/// Committed policy that this replica's member has not applied.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Fetched {
    pub(super) group: String,
    /// The groups that this one has replaced.
    pub(super) replaces: Vec<String>,
    pub(super) machine: Arc<Machine>,
}

impl Fetched {
    /// `None` if there is no policy.
    pub(super) fn of(published: &Published) -> Option<Self> {
        let Published { machine, standing, replaces, .. } = published;
        Some(Self { group: standing.group.clone()?, replaces: replaces.clone(), machine: machine.clone() })
    }

    /// Whether it is a later state of the same policy, or that of a group which has replaced it.
    pub(super) fn follows(&self, earlier: &Version) -> bool {
        match &earlier.group {
            None => true,
            Some(group) if *group != self.group => self.replaces.contains(group),
            // A rolled-back volume gives the same revisions to other writes.
            Some(_) => {
                self.machine.policy().revision > earlier.revision
                    && earlier.written.is_none_or(|at| self.machine.may_contain(earlier.revision, at))
            }
        }
    }
}

/// Identifies a state of policy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Version {
    group: Option<String>,
    revision: u64,
    /// When that revision was written.
    written: Option<Timestamp>,
}

impl Version {
    pub(super) fn of(Published { machine, standing, .. }: &Published) -> Self {
        let revision = machine.policy().revision;
        let last = machine.changes().next_back().filter(|change| change.revision == revision);
        Self { group: standing.group.clone(), revision, written: last.map(|change| change.at) }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Question {
    after: Version,
    /// Whether the answer may be large. All sources are asked at once, and only one should send much.
    large: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    NothingNewer,
    Newer {
        group: String,
        replaces: Vec<String>,
        update: Update,
    },
    /// The size of an answer that was held back.
    Large(usize),
}

impl Policy {
    /// Answers a question of another control plane.
    pub(crate) async fn answer_fetch(&self, body: &[u8]) -> io::Result<Vec<u8>> {
        let Question { after, large } = record::decode(body)?;
        let ours = Fetched::of(&self.outputs().published.borrow()).filter(|ours| ours.follows(&after));
        let Some(Fetched { group, replaces, machine }) = ours else {
            return Ok(record::encode(&Answer::NothingNewer)?);
        };
        blocking(move || {
            let is_same = after.group.as_ref() == Some(&group);
            let update = if is_same { machine.since(after.revision) } else { Update::Whole(Machine::clone(&machine)) };
            let answer = record::encode(&Answer::Newer { group, replaces, update })?;
            Ok(if large || answer.len() <= FIRST_PART { answer } else { record::encode(&Answer::Large(answer.len()))? })
        })
        .await
    }

    /// Watches whether Raft does not reach this replica, so that it needs connections to the voters.
    pub(crate) fn cut_off(&self) -> watch::Receiver<bool> {
        self.outputs().cut_off.subscribe()
    }

    /// Serves the fetched policy on `disk` at once. The result fetches from `sources` and saves, for as long as it is polled.
    pub(crate) fn catch_up<S: Source, F: Fn() -> Vec<S>>(
        &self,
        disk: Arc<dyn Disk>,
        sources: F,
    ) -> impl Future<Output = ()> + use<S, F> {
        let outputs = self.outputs().clone();
        let mut fetched = outputs.fetched.subscribe();
        fetched.mark_changed();
        let is_stored =
            disk.read(RECORD).transpose().map(|bytes| match bytes.and_then(|it| Ok(record::decode(&it)?)) {
                Ok(stored) => drop(outputs.offer(stored)),
                Err(error) => tracing::warn!(record = RECORD, %error, "cannot read the fetched policy"),
            });
        async move {
            tokio::join!(keep_fetching(&outputs, sources), keep_saved(disk, fetched, is_stored.is_some()));
        }
    }
}

async fn keep_fetching<S: Source>(outputs: &Outputs, sources: impl Fn() -> Vec<S>) {
    let mut cut_off = outputs.cut_off.subscribe();
    while cut_off.wait_for(|cut_off| *cut_off).await.is_ok() {
        let (held, sources) = (outputs.published.borrow().clone(), sources());
        let after = &Version::of(&held);
        let mut answers = FuturesUnordered::new();
        for source in &sources {
            answers.push(async move { (source, ask(source, after, None).await) });
        }
        while let Some((source, mut answer)) = answers.next().await {
            if let Ok(Answer::Large(bytes)) = answer {
                // A leader that has just been found sends the same, and a slow link has no room for both.
                tokio::select! {
                    large = sleep(LIMIT).then(|()| ask(source, after, Some(bytes))) => answer = large,
                    _ = cut_off.wait_for(|cut_off| !cut_off) => break,
                }
            }
            let Ok(Answer::Newer { group, replaces, update }) = answer else { continue };
            let mut machine = Machine::clone(&held.machine);
            machine.update(update);
            let revision = machine.policy().revision;
            if outputs.offer(Fetched { group, replaces, machine: Arc::new(machine) }) {
                tracing::info!(revision, "Raft does not reach this replica; fetched policy from another control plane");
                break;
            }
        }
        drop(answers);
        sleep(PAUSE).await;
    }
}

/// Asks for a small answer, or for one of `size` bytes.
async fn ask(source: &impl Source, after: &Version, size: Option<usize>) -> io::Result<Answer> {
    let question = record::encode(&Question { after: after.clone(), large: size.is_some() })?;
    let limit = LIMIT + Duration::from_secs_f64(size.unwrap_or_default() as f64 / SLOWEST_LINK);
    Ok(record::decode(&source.fetch(question, limit).await?)?)
}

/// Keeps the record equal to `fetched`. A full disk is often why there is one, so a failed write is tried again.
async fn keep_saved(disk: Arc<dyn Disk>, mut fetched: watch::Receiver<Option<Fetched>>, mut may_exist: bool) {
    while fetched.changed().await.is_ok() {
        let (disk, now) = (disk.clone(), fetched.borrow_and_update().clone());
        may_exist |= now.is_some();
        if !may_exist {
            continue;
        }
        let saved = blocking(move || match now {
            Some(now) => disk.write(RECORD, &record::encode(&now)?),
            None => disk.remove(RECORD),
        });
        if let Err(error) = saved.await {
            tracing::warn!(%error, "cannot save the fetched policy; serving it from memory");
            fetched.mark_changed();
            sleep(20 * PAUSE).await;
        }
    }
}
