//! The task that follows the pipeline, fills the history and saves it.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use portolan_core::catalog::model::ServedService;
use portolan_core::catalog::observer::{Observer, Replanned};
use portolan_core::catalog::{LiveCatalog, PlanKey};
use portolan_core::overrides::Active;
use portolan_core::tasks;
use portolan_core::tasks::changed;
use portolan_federation::Federation;
use portolan_federation::clock;
use portolan_federation::disk::Disk;
use portolan_federation::fleet::VERSION;
use portolan_federation::simulation::spawn_blocking;
use portolan_topology::topology::Topology;
use portolan_xds::xds::nacks::Nacks;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::bursts::Bursts;
use super::cause::{self, Context};
use super::changes::{self, Clusters, Paths};
use super::history::History;
use super::model::{Event, kind};
use super::shifts::{Shifts, Step};
use super::store::Store;
use crate::feedback::paths::PathShown;

/// How often ongoing events are updated.
const UPDATE_EVERY: Duration = Duration::from_secs(1);
/// How long events are batched before they are saved.
const SAVE_AFTER: Duration = Duration::from_secs(2);

/// The inputs that the recorder watches.
pub(crate) struct Inputs {
    pub(crate) catalog: Arc<LiveCatalog>,
    pub(crate) federation: Arc<Federation>,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) overrides: watch::Receiver<Arc<Active>>,
    pub(crate) paths: watch::Receiver<Arc<Vec<PathShown>>>,
    pub(crate) outages: watch::Receiver<changes::Outages>,
    pub(crate) nacks: Arc<Nacks>,
    pub(crate) disk: Arc<dyn Disk>,
}

/// Loads the history and records events until `shutdown`. They are on disk when the task ends.
pub(crate) fn start(inputs: Inputs, shutdown: CancellationToken) -> (watch::Receiver<History>, AbortOnDropHandle<()>) {
    let (store, history) = Store::open(inputs.disk.clone());
    let (history, receiver) = watch::channel(history);
    let queue = Arc::new(Queue::default());
    inputs.catalog.observe(queue.clone());
    let (shifts, bursts, clusters, paths) = Default::default();
    let recorder = Recorder { history: history.clone(), queue, shifts, bursts, clusters, paths };
    recorder.put([Event::new(kind::START, format!("this replica started, version {VERSION}"), clock::now())]);
    let task = async move {
        let stopped = CancellationToken::new();
        let record = async {
            recorder.run(inputs, shutdown).await;
            stopped.cancel();
        };
        tokio::join!(record, save(store, history, &stopped));
    };
    (receiver, tasks::spawn("events", task))
}

/// The changes of plans since the last update.
#[derive(Default)]
struct Queue {
    steps: Mutex<Vec<Queued>>,
    filled: Notify,
}

struct Queued {
    key: PlanKey,
    before: Arc<ServedService>,
    after: Arc<ServedService>,
    at: Timestamp,
}

impl Observer for Queue {
    fn replanned(&self, changes: &[Replanned]) {
        for Replanned { key, before, after, .. } in changes {
            if let Some(before) = before.as_ref().filter(|before| cause::is_relevant(before, after)) {
                let (key, before, after) = (key.clone(), before.clone(), after.clone());
                self.steps.lock().push(Queued { key, before, after, at: clock::now() });
                self.filled.notify_one();
            }
        }
    }

    fn planned(&self, _: Duration) {}
}

struct Recorder {
    history: watch::Sender<History>,
    queue: Arc<Queue>,
    shifts: Shifts,
    bursts: Bursts,
    clusters: Clusters,
    paths: Paths,
}

impl Recorder {
    async fn run(mut self, inputs: Inputs, shutdown: CancellationToken) {
        let Inputs { federation, mut topology, mut overrides, mut paths, mut outages, nacks, .. } = inputs;
        let (mut remote, mut fleet) = (federation.remote_state().snapshots(), federation.fleet());
        let mut policy = federation.policy().group_policy();
        let mut applied = policy.borrow().clone();
        let (mut active, mut hash) = (overrides.borrow().clone(), topology.borrow().short_hash());
        policy.mark_changed();
        let (mut update, mut ongoing) = (None, changes::Outages::default());
        loop {
            tokio::select! {
                () = shutdown.cancelled() => break,
                () = self.queue.filled.notified(), if update.is_none() => update = Some(Instant::now() + UPDATE_EVERY),
                () = sleep_until(update.unwrap_or_else(Instant::now)), if update.is_some() => {
                    self.update(false);
                    update = None;
                }
                () = either(&mut remote, &mut fleet) => {
                    // Do not keep a snapshot of the remote state: its next update would have to copy it.
                    let fleet = fleet.borrow().clone();
                    let events = self.clusters.update(&remote.borrow(), &fleet, clock::now());
                    self.put(events);
                }
                () = changed(&mut policy) => {
                    let before = std::mem::replace(&mut applied, policy.borrow().clone());
                    edit(&self.history, |history, now| {
                        for event in changes::policy(&applied.machine, &mut history.policy, now) {
                            history.put(event, now);
                        }
                    });
                    self.put(changes::group(&before, &applied, clock::now()));
                }
                () = changed(&mut overrides) => {
                    let before = std::mem::replace(&mut active, overrides.borrow().clone());
                    self.put(changes::overrides(&before, &active, clock::now()));
                }
                () = changed(&mut topology) => {
                    let before = std::mem::replace(&mut hash, topology.borrow().short_hash());
                    let message = (before != hash).then(|| format!("the topology changed from {before} to {hash}"));
                    self.put(message.map(|message| Event::new(kind::TOPOLOGY, message, clock::now())));
                }
                () = changed(&mut paths) => {
                    let (paths, now) = (paths.borrow().clone(), Instant::now());
                    for change in self.paths.update(&paths, clock::now(), now) {
                        self.bursts.add(change, now);
                    }
                }
                () = changed(&mut outages) => {
                    let before = std::mem::replace(&mut ongoing, outages.borrow().clone());
                    for change in changes::outages(&before, &ongoing, clock::now()) {
                        self.bursts.add(change, Instant::now());
                    }
                }
                nacks = nacks.next() => {
                    for nack in nacks {
                        self.bursts.add(changes::nack(nack, clock::now()), Instant::now());
                    }
                }
            }
            if !self.shifts.is_empty() || !self.bursts.is_empty() {
                update.get_or_insert_with(|| Instant::now() + UPDATE_EVERY);
            }
        }
        self.update(true);
    }

    /// Explains the queued steps and updates the ongoing events. The `last` update ends them.
    fn update(&mut self, last: bool) {
        let (steps, now) = (std::mem::take(&mut *self.queue.steps.lock()), Instant::now());
        for Queued { key, before, after, at } in &steps {
            let context = Context {
                has_failed: &|cluster| self.clusters.has_failed(cluster),
                is_limited: &|destination| self.paths.is_limited(key, destination),
            };
            self.shifts.add(Step { key, before, after, cause: cause::of(before, after, &context), at: *at }, now);
        }
        edit(&self.history, |history, wall| {
            self.bursts.flush(history, now, wall, last);
            self.shifts.flush(history, now, wall, last);
        });
    }

    fn put(&self, events: impl IntoIterator<Item = Event>) {
        edit(&self.history, |history, now| {
            for event in events {
                history.put(event, now);
            }
        });
    }
}

/// Wakes the history's readers if `change` adds or updates an event.
fn edit(history: &watch::Sender<History>, change: impl FnOnce(&mut History, Timestamp)) {
    history.send_if_modified(|history| {
        let before = history.cursor();
        change(history, clock::now());
        history.cursor() != before
    });
}

async fn either<A, B>(a: &mut watch::Receiver<A>, b: &mut watch::Receiver<B>) {
    tokio::select! {
        () = changed(a) => {}
        () = changed(b) => {}
    }
}

/// Saves events shortly after they begin and end, and the rest once `stopped`. A slow disk does not block recording.
async fn save(mut store: Store, history: watch::Sender<History>, stopped: &CancellationToken) {
    let (mut receiver, mut failing, mut running) = (history.subscribe(), false, true);
    while running {
        let gathered = async {
            let _ = receiver.wait_for(History::has_unsaved).await;
            sleep(SAVE_AFTER).await;
        };
        running = stopped.run_until_cancelled(gathered).await.is_some();
        let (mut entries, mut policy) = (Vec::new(), None);
        edit(&history, |history, _| (entries, policy) = (history.take_unsaved(), history.policy));
        if entries.is_empty() {
            continue;
        }
        let append = spawn_blocking(move || (store.append(entries, policy), store));
        let Ok((outcome, returned)) = append.await else { return };
        store = returned;
        if let Err(error) = &outcome
            && !failing
        {
            tracing::warn!(%error, "cannot save events; a restart will lose them");
        }
        failing = outcome.is_err();
    }
}
