//! The stage's two records in the data directory: the state of each port, and demand. Each is written only after it changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use portolan_federation::disk::Disk;
use portolan_federation::exchange::Entries;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::task::JoinHandle;

use super::port::{PortKey, State};
use crate::catalog::memory::{self, FORMAT, Record, logged};
use crate::lrs::demand::{DemandKey, Rates};

const PORTS: Record =
    Record { name: "feedback", lost: "after a restart, path health and capacity estimates are learned again" };
const DEMAND: Record = Record { name: "demand", lost: "after a restart, demand is unknown until clients report" };

/// The shortest time between two writes.
const WRITE_EVERY: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Ports<T> {
    format: u32,
    ports: T,
}

#[derive(Serialize, Deserialize)]
struct Demand {
    format: u32,
    demand: Vec<(DemandKey, f64)>,
}

pub(super) struct Records {
    disk: Arc<dyn Disk>,
    /// Whether the ports have changed since the last write.
    pub(super) ports_changed: bool,
    /// The demand, if it has changed since the last write.
    pub(super) demand: Option<Rates>,
    next_write: Duration,
    writing: Option<JoinHandle<()>>,
}

impl Records {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, ports_changed: false, demand: None, next_write: Duration::ZERO, writing: None }
    }

    pub(super) fn load_ports(&self) -> Vec<(PortKey, State)> {
        let record = logged(memory::read::<Ports<BTreeMap<String, State>>>(&*self.disk, PORTS)).flatten();
        let ports = record.into_iter().flat_map(|record| record.ports);
        ports.filter_map(|(name, state)| Some((PortKey::parse(&name)?, state))).collect()
    }

    pub(super) fn load_demand(&self) -> Rates {
        let record = logged(memory::read::<Demand>(&*self.disk, DEMAND)).flatten();
        record.into_iter().flat_map(|record| record.demand).filter(|(_, rate)| *rate >= 0.0).collect()
    }

    /// Starts to write what has changed, unless a write is recent or still running. `ports` has each state as JSON.
    pub(super) fn save(&mut self, ports: &Entries, now: Duration) {
        let is_free = now >= self.next_write && self.writing.as_ref().is_none_or(JoinHandle::is_finished);
        if !is_free || (!self.ports_changed && self.demand.is_none()) {
            return;
        }
        let ports = std::mem::take(&mut self.ports_changed).then(|| ports.clone());
        let (disk, demand) = (self.disk.clone(), self.demand.take());
        self.next_write = now + WRITE_EVERY;
        self.writing = Some(tokio::task::spawn_blocking(move || {
            if let Some(ports) = &ports {
                let ports: BTreeMap<_, _> =
                    ports.iter().filter_map(|(name, state)| Some((name, raw(state)?))).collect();
                logged(memory::write(&*disk, PORTS, &Ports { format: FORMAT, ports }));
            }
            if let Some(demand) = demand {
                logged(memory::write(&*disk, DEMAND, &Demand { format: FORMAT, demand: demand.into_iter().collect() }));
            }
        }));
    }

    /// Writes what is left, and waits for it.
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
