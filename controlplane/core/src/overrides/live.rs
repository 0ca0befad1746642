//! Expires and persists this replica's overrides, and synchronizes them with other replicas and clusters.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_federation::Federation;
use portolan_federation::clock;
use portolan_federation::disk::Disk;
use portolan_federation::exchange::{Entries, Snapshot};
use portolan_federation::simulation::spawn_blocking;
use portolan_topology::names::{ClusterName, NodeName};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::model::{Active, LocalOverride, Override, Reset};
use super::set::{Millis, Record, Set};
use crate::tasks;
use crate::tasks::changed;

/// The topic in the exchange, and the record in the data directory.
const NAME: &str = "overrides";
/// How often the time left of active overrides is shared with the other replicas.
const SHARE_EVERY: Millis = 1_000;
/// How often the time left is gossiped to the other clusters.
const GOSSIP_EVERY: Millis = 10_000;
/// How often the time left is saved. A restart with the clock set back adds at most this plus the downtime.
const SAVE_EVERY: Millis = 60_000;
/// How long a failed write waits before it is retried.
const RETRY: Duration = Duration::from_secs(5);
/// How long a start or a request waits for the other replicas and the disk.
const WAIT: Duration = Duration::from_secs(2);

/// The local overrides of a running control plane.
#[derive(Clone)]
pub struct Overrides {
    inner: Arc<Inner>,
    _tasks: Arc<[AbortOnDropHandle<()>; 2]>,
}

/// How far a change has spread. It is in effect on this replica in any case.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The other replicas that have not confirmed it.
    pub unconfirmed: Vec<NodeName>,
    /// The error, if the change was not written to this replica's disk.
    pub unsaved: Option<String>,
}

struct Inner {
    cluster: ClusterName,
    federation: Arc<Federation>,
    started: Instant,
    state: Mutex<State>,
    active: watch::Sender<Arc<Active>>,
    /// Wakes the task that waits for the next expiry.
    edited: Notify,
    /// The version of the set that should be on disk.
    to_save: watch::Sender<u64>,
    /// The version that was written last, and the error if that failed.
    saved: watch::Sender<(u64, Option<String>)>,
}

struct State {
    set: Set,
    rng: StdRng,
    /// The set's IDs when it was last published, and whether each had ended.
    published: Vec<(String, bool)>,
    /// The resets of the suspensions seen since the last call of [`Overrides::take_resets`].
    resets: Vec<Reset>,
    gossiped_at: Millis,
    saved_at: Millis,
    /// The overrides of other clusters by ID, with their expiry.
    remote: BTreeMap<(ClusterName, String), (Override, Millis)>,
}

impl Overrides {
    /// Loads the stored overrides and starts to follow the other replicas. If any override is active, this first waits
    /// briefly for those replicas, which may have ended it while this one was down.
    pub async fn start(cluster: ClusterName, federation: Arc<Federation>, disk: Arc<dyn Disk>, rng: StdRng) -> Self {
        let set = load(&*disk).unwrap_or_else(|error| {
            tracing::warn!(error, "ignoring the unreadable local overrides in the data directory");
            Set::default()
        });
        let restored = set.active(0).next().is_some();
        let published = set.ids().map(|(id, ended)| (id.to_owned(), ended)).collect();
        let (resets, gossiped_at, saved_at, remote) = Default::default();
        let state = Mutex::new(State { set, rng, published, resets, gossiped_at, saved_at, remote });
        let (active, edited, to_save, saved) = Default::default();
        let started = Instant::now();
        let inner = Arc::new(Inner { cluster, federation, started, state, active, edited, to_save, saved });
        let tasks = [
            tasks::spawn("local overrides", inner.clone().follow()),
            tasks::spawn("local override writer", inner.clone().save(disk)),
        ];
        if restored {
            inner.wait_for_replicas(|shared, replica| shared.contains(replica)).await;
        }
        inner.merge_replicas();
        Self { inner, _tasks: Arc::new(tasks) }
    }

    /// The overrides in effect in this cluster. The value changes when one begins, ends or expires.
    pub fn active(&self) -> watch::Receiver<Arc<Active>> {
        self.inner.active.subscribe()
    }

    /// The resets of the suspensions that have become known since the last call. [`Overrides::active`] may never show one that
    /// ended at once.
    pub fn take_resets(&self) -> Vec<Reset> {
        std::mem::take(&mut self.inner.state.lock().resets)
    }

    /// The overrides of this cluster, then those that other clusters have gossiped.
    pub fn list(&self) -> Vec<LocalOverride> {
        let (state, now) = (self.inner.state.lock(), self.inner.now());
        let own = state.set.active(now).map(|(_, spec, left)| (&self.inner.cluster, spec, left));
        let remote = state.remote.iter().map(|((cluster, _), (spec, at))| (cluster, spec, at.saturating_sub(now)));
        let listed = own.chain(remote).filter(|(.., left)| *left > 0).map(|(cluster, spec, left)| LocalOverride {
            cluster: cluster.clone(),
            spec: spec.clone(),
            expires_in_seconds: left.unsigned_abs().div_ceil(1_000),
        });
        let mut listed: Vec<_> = listed.collect();
        listed.sort_by_cached_key(|it| (it.cluster != self.inner.cluster, it.cluster.clone(), it.spec.name.clone()));
        listed
    }

    /// Starts an override, in place of those with the same name.
    pub async fn begin(&self, spec: Override, duration: Duration) -> Outcome {
        let duration = Millis::try_from(duration.as_millis()).unwrap_or(Millis::MAX);
        let edit = |state: &mut State, now: Millis| {
            // The creation time keeps IDs apart even if a restart repeats the random numbers.
            let id = format!("{:x}-{:016x}", spec.at.as_microsecond(), state.rng.random::<u64>());
            let mut ids = state.set.end(|old| old.name == spec.name);
            state.set.add(id.clone(), spec, now.saturating_add(duration));
            ids.push(id);
            ids
        };
        self.inner.edit(edit).await
    }

    /// Ends the overrides that `matches` selects.
    pub async fn end(&self, matches: impl Fn(&Override) -> bool) -> Outcome {
        self.inner.edit(|state, _| state.set.end(matches)).await
    }
}

impl Inner {
    fn now(&self) -> Millis {
        Millis::try_from(self.started.elapsed().as_millis()).unwrap_or(Millis::MAX)
    }

    /// Applies `edit`, which returns the IDs that it changed, and waits for the disk and the other replicas.
    async fn edit(&self, edit: impl FnOnce(&mut State, Millis) -> Vec<String>) -> Outcome {
        let (changed, version) = {
            let (mut state, now) = (self.state.lock(), self.now());
            let ids = edit(&mut state, now);
            self.publish(&mut state, now);
            let changed = state.published.iter().filter(|(id, _)| ids.contains(id));
            (changed.cloned().collect::<Vec<_>>(), *self.to_save.borrow())
        };
        self.edited.notify_one();
        let confirmed = self.wait_for_replicas(|shared, replica| {
            changed.iter().all(|(id, ended)| {
                let record = shared.get(replica, NAME).and_then(|entries| decode(entries.get(id)?));
                record.is_some_and(|record| !ended || record.spec.is_none())
            })
        });
        let saved = async {
            match timeout(WAIT, self.saved.subscribe().wait_for(|(saved, _)| *saved >= version)).await {
                Ok(Ok(saved)) => saved.1.clone(),
                _ => Some(format!("the write has not finished after {WAIT:?}")),
            }
        };
        let (unconfirmed, unsaved) = tokio::join!(confirmed, saved);
        Outcome { unconfirmed, unsaved }
    }

    /// Waits until `done` holds for every other replica. Returns those for which it does not after [`WAIT`].
    async fn wait_for_replicas(&self, done: impl Fn(&Snapshot<NodeName>, &NodeName) -> bool) -> Vec<NodeName> {
        let others = self.federation.nodes().into_iter().filter(|node| !node.own);
        let mut waiting: Vec<_> = others.map(|node| node.name).collect();
        let mut shared = self.federation.exchange().shared();
        let all_done = shared.wait_for(|shared| {
            waiting.retain(|replica| !done(shared, replica));
            waiting.is_empty()
        });
        drop(timeout(WAIT, all_done).await);
        waiting
    }

    /// Follows the clock, the other replicas and the other clusters.
    async fn follow(self: Arc<Self>) {
        let exchange = self.federation.exchange();
        let (mut shared, mut records) = (exchange.shared(), exchange.records());
        let (mut last_shared, mut last_records) = (Arc::<Snapshot<_>>::default(), Arc::<Snapshot<_>>::default());
        let mut due = self.merge_replicas();
        records.mark_changed();
        loop {
            let wait = Duration::from_millis(u64::try_from(due - self.now()).unwrap_or_default());
            // Both watches carry other topics too, and change far more often than the overrides.
            tokio::select! {
                () = sleep(wait) => {}
                () = self.edited.notified() => {}
                () = changed(&mut shared) => {
                    let before = std::mem::replace(&mut last_shared, shared.borrow_and_update().clone());
                    if !self.has_start_or_end(&last_shared, &before) {
                        continue;
                    }
                }
                () = changed(&mut records) => {
                    let before = std::mem::replace(&mut last_records, records.borrow_and_update().clone());
                    self.follow_clusters(&last_records, &before);
                    continue;
                }
            }
            due = self.merge_replicas();
        }
    }

    /// Whether another replica has begun or ended an override. An update of only the time left waits for the next
    /// regular merge, because merging it at once would make the replicas trigger each other endlessly.
    fn has_start_or_end(&self, shared: &Snapshot<NodeName>, before: &Snapshot<NodeName>) -> bool {
        let state = self.state.lock();
        shared.changes(before, NAME).into_iter().any(|(replica, id, payload)| {
            let Some(record) = payload.and_then(decode) else { return false };
            let known = state.published.iter().find(|(known, _)| known == id);
            !before.contains(replica) || known.is_none_or(|(_, ended)| !ended && record.spec.is_none())
        })
    }

    /// Merges what the other replicas share and publishes the result. Returns when this is due again.
    fn merge_replicas(&self) -> Millis {
        let shared = self.federation.exchange().shared().borrow().clone();
        let (mut state, now) = (self.state.lock(), self.now());
        for (id, payload) in shared.topic(NAME).flat_map(|(_, entries)| entries.iter()) {
            if let Some(record) = decode(payload) {
                state.set.merge(id, record, now);
            }
        }
        self.publish(&mut state, now);
        now + state.set.active(now).map(|(.., left)| left.min(SHARE_EVERY)).min().unwrap_or(SAVE_EVERY)
    }

    fn follow_clusters(&self, records: &Snapshot<ClusterName>, before: &Snapshot<ClusterName>) {
        let (mut state, now) = (self.state.lock(), self.now());
        for (cluster, id, payload) in records.changes(before, NAME) {
            let key = (cluster.clone(), id.to_owned());
            match payload.and_then(decode) {
                Some(Record { spec: Some(spec), left_ms, .. }) => {
                    state.remote.insert(key, (spec, now.saturating_add(left_ms)))
                }
                _ => state.remote.remove(&key),
            };
        }
    }

    /// Publishes the set to the catalog, the other replicas, the other clusters and the disk.
    fn publish(&self, state: &mut State, now: Millis) {
        state.set.expire(now);
        let new = state.set.resets(now).filter(|(id, _)| state.published.iter().all(|(known, _)| known != id));
        state.resets.extend(new.map(|(_, reset)| reset.clone()));
        let mut active: Vec<_> = state.set.active(now).map(|(_, spec, _)| spec.clone()).collect();
        active.sort_by(|a, b| a.name.cmp(&b.name));
        let (any_active, before) = (!active.is_empty(), self.active.borrow().clone());
        let differs = before.0 != active;
        if differs {
            for spec in before.0.iter().filter(|spec| !active.contains(spec)) {
                tracing::info!(name = spec.name, "local override ended: {spec}");
            }
            for spec in active.iter().filter(|spec| !before.0.contains(spec)) {
                tracing::warn!(name = spec.name, by = ?spec.by, reason = ?spec.reason, "local override in effect: {spec}");
            }
            self.active.send_replace(Arc::new(Active(active)));
        }
        let exchange = self.federation.exchange();
        exchange.share(NAME, encode(state.set.records(now)));
        if differs || now - state.gossiped_at >= GOSSIP_EVERY {
            let active = state.set.records(now).filter(|(_, record)| record.spec.is_some() && record.left_ms > 0);
            exchange.gossip(NAME, encode(active));
            state.gossiped_at = now;
        }
        let ids: Vec<_> = state.set.ids().map(|(id, ended)| (id.to_owned(), ended)).collect();
        if differs || ids != state.published || (any_active && now - state.saved_at >= SAVE_EVERY) {
            self.to_save.send_modify(|version| *version += 1);
            (state.published, state.saved_at) = (ids, now);
        }
    }

    /// Writes each new version of the set, so that a slow disk delays nothing else.
    async fn save(self: Arc<Self>, disk: Arc<dyn Disk>) {
        let mut to_save = self.to_save.subscribe();
        loop {
            let (version, failed) = {
                let saved = self.saved.borrow();
                (saved.0, saved.1.is_some())
            };
            let newer = async { drop(to_save.wait_for(|wanted| *wanted > version).await) };
            tokio::select! {
                () = newer => {}
                () = sleep(RETRY), if failed => {}
            }
            let (version, bytes) = {
                let state = self.state.lock();
                (*self.to_save.borrow(), state.set.save(self.now(), clock::now()))
            };
            let disk = disk.clone();
            let written = spawn_blocking(move || disk.write(NAME, &bytes?)).await;
            let error = written.map_err(io::Error::other).flatten().err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| !failed) {
                tracing::warn!(error, "cannot write the local overrides to the data directory; retrying");
            }
            self.saved.send_replace((version, error));
        }
    }
}

fn load(disk: &dyn Disk) -> Result<Set, String> {
    let bytes = disk.read(NAME).map_err(|error| error.to_string())?;
    bytes.map_or_else(|| Ok(Set::default()), |bytes| Set::load(&bytes, 0, clock::now()))
}

fn encode<'a>(records: impl Iterator<Item = (&'a str, Record)>) -> Entries {
    records.filter_map(|(id, record)| Some((id.to_owned(), serde_json::to_vec(&record).ok()?.into()))).collect()
}

/// `None` for a kind of override that only a later version knows.
fn decode(payload: &Bytes) -> Option<Record> {
    serde_json::from_slice(payload).ok()
}
