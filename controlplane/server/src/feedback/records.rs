//! The stage's records in the data directory: the state of each port, demand, and its names. Only what has changed is written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_core::catalog::call::names::CalledName;
use portolan_core::catalog::memory::{self, FORMAT, Record, Writer, logged};
use portolan_federation::disk::Disk;
use portolan_federation::exchange::Entries;
use portolan_federation::simulation::spawn_blocking;
use portolan_topology::changes::{Selection, differing};
use portolan_xds::lrs::demand::{DemandKey, Rates};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::task::JoinHandle;

use super::port::{PortKey, State};

const PORTS: Record =
    Record { name: "feedback", lost: "after a restart, path health and capacity estimates are learned again" };
const DEMAND: Record = Record { name: "demand", lost: "after a restart, demand is unknown until clients report" };
const NAMES: Record = Record { name: "demand-names", lost: "after a restart, demand is not held during an outage" };

/// The shortest time between two writes.
const WRITE_EVERY: Duration = Duration::from_secs(2);

/// All states, or those that have changed; `null` removes one.
#[derive(Serialize, Deserialize)]
struct Ports<T> {
    format: u32,
    ports: BTreeMap<String, Option<T>>,
}

/// All demand, or the series that have changed.
#[derive(Serialize, Deserialize)]
struct Demand<N> {
    format: u32,
    demand: Vec<(DemandKey<N>, f64)>,
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    removed: Vec<DemandKey<N>>,
}

pub(super) struct Records {
    disk: Arc<dyn Disk>,
    /// The ports that have changed since the last write.
    pub(super) ports_changed: BTreeSet<String>,
    /// The demand, if it has changed since the last write.
    pub(super) demand: Option<Rates>,
    /// The same by name.
    pub(super) names: Option<Rates<CalledName>>,
    next_write: Duration,
    /// Locked by the write in progress.
    written: Arc<Mutex<Written>>,
    writing: Option<JoinHandle<()>>,
}

/// Each record's writer, and the demand that was written.
struct Written {
    ports: Writer,
    demand: (Writer, Rates),
    names: (Writer, Rates<CalledName>),
}

impl Written {
    fn write_ports(&mut self, disk: &dyn Disk, whole: bool, states: Vec<(String, Option<Bytes>)>) {
        let ports = states.iter().map(|(name, state)| (name.clone(), state.as_ref().and_then(raw)));
        logged(self.ports.write(disk, whole, &Ports { format: FORMAT, ports: ports.collect() }));
    }
}

fn write_demand<N: Ord + Clone + Serialize>((writer, before): &mut (Writer, Rates<N>), disk: &dyn Disk, all: Rates<N>) {
    let whole = writer.needs_whole();
    let keys = if whole { all.keys().cloned().collect() } else { differing(before, &all, &Selection::all()) };
    let demand = keys.iter().filter_map(|key| Some((key.clone(), *all.get(key)?))).collect();
    let removed = keys.into_iter().filter(|key| !all.contains_key(key)).collect();
    logged(writer.write(disk, whole, &Demand { format: FORMAT, demand, removed }));
    *before = all;
}

impl Records {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        let written = Written {
            ports: Writer::new(PORTS),
            demand: (Writer::new(DEMAND), Rates::new()),
            names: (Writer::new(NAMES), Rates::new()),
        };
        let written = Arc::new(Mutex::new(written));
        Self {
            disk,
            ports_changed: BTreeSet::new(),
            demand: None,
            names: None,
            next_write: Duration::ZERO,
            written,
            writing: None,
        }
    }

    pub(super) fn load_ports(&self) -> Vec<(PortKey, State)> {
        let records = logged(memory::read_all::<Ports<State>>(&*self.disk, PORTS)).unwrap_or_default();
        let mut ports = BTreeMap::new();
        records.into_iter().for_each(|record| ports.extend(record.ports));
        ports.into_iter().filter_map(|(name, state)| Some((PortKey::parse(&name)?, state?))).collect()
    }

    pub(super) fn load_demand(&self) -> (Rates, Rates<CalledName>) {
        (self.load_rates(DEMAND), self.load_rates(NAMES))
    }

    fn load_rates<N: Ord + DeserializeOwned>(&self, record: Record) -> Rates<N> {
        let mut rates = Rates::new();
        for Demand { demand, removed, .. } in logged(memory::read_all(&*self.disk, record)).unwrap_or_default() {
            removed.iter().for_each(|key| _ = rates.remove(key));
            rates.extend(demand.into_iter().filter(|(_, rate)| *rate >= 0.0));
        }
        rates
    }

    /// Starts to write what has changed, unless a write is recent or still running. `ports` has each state as JSON.
    pub(super) fn save(&mut self, ports: &Entries, now: Duration) {
        let is_free = now >= self.next_write && self.writing.as_ref().is_none_or(JoinHandle::is_finished);
        if !is_free || (self.ports_changed.is_empty() && self.demand.is_none() && self.names.is_none()) {
            return;
        }
        let (changed, whole) = (std::mem::take(&mut self.ports_changed), self.written.lock().ports.needs_whole());
        let state = |name: &String| (name.clone(), ports.get(name).cloned());
        let ports = (!changed.is_empty())
            .then(|| if whole { ports.keys().map(state).collect() } else { changed.iter().map(state).collect() });
        let (disk, written) = (self.disk.clone(), self.written.clone());
        let (demand, names) = (self.demand.take(), self.names.take());
        self.next_write = now + WRITE_EVERY;
        self.writing = Some(spawn_blocking(move || {
            let mut written = written.lock();
            ports.into_iter().for_each(|ports| written.write_ports(&*disk, whole, ports));
            demand.into_iter().for_each(|demand| write_demand(&mut written.demand, &*disk, demand));
            names.into_iter().for_each(|names| write_demand(&mut written.names, &*disk, names));
        }));
    }

    /// Writes the remaining changes, and waits for the write to finish.
    pub(super) async fn close(mut self, ports: &Entries) {
        self.finish().await;
        self.save(ports, self.next_write);
        self.finish().await;
    }

    async fn finish(&mut self) {
        if let Some(writing) = self.writing.take()
            && let Err(error) = writing.await
        {
            tracing::error!(%error, "cannot save path health and demand");
        }
    }
}

fn raw(json: &Bytes) -> Option<&RawValue> {
    serde_json::from_slice(json).ok()
}
