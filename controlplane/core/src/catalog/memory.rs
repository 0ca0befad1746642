//! The catalog's persistent state: each plan's ramp state, and the last known local services. Each is stored as a JSON
//! record with a format version, followed by its changes.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use portolan_federation::disk::{Disk, Journal};
use portolan_topology::changes::Selection;
use portolan_topology::names::{ServiceId, ZoneName};
use portolan_topology::service::{Endpoint, EndpointsByZone, LocalService, LocalServices, Port};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use super::core::{Key, Remembered};
use super::ramp::Ramp;

pub const FORMAT: u32 = 1;

/// A record's name, and the consequence of losing it.
#[derive(Debug, Clone, Copy)]
pub struct Record {
    pub name: &'static str,
    pub lost: &'static str,
}

pub(super) const PLANS: Record =
    Record { name: "plans", lost: "after a restart, traffic shifts in progress are not resumed" };
pub(super) const SERVICES: Record =
    Record { name: "services", lost: "after a restart, local endpoints are not served until the source has synced" };

/// Why a record cannot be used. The catalog continues without it.
#[derive(Debug, thiserror::Error)]
pub enum MemoryError {
    #[error("cannot read the record `{}` of the data directory; {}", .0.name, .0.lost)]
    Read(Record, #[source] io::Error),
    #[error("cannot write the record `{}` of the data directory; {}", .0.name, .0.lost)]
    Write(Record, #[source] io::Error),
    #[error("cannot parse the record `{}` of the data directory; {}", .0.name, .0.lost)]
    Malformed(Record, #[source] serde_json::Error),
    #[error("the record `{}` of the data directory has format {found}, but this version supports {FORMAT}; {}", .record.name, .record.lost)]
    Format { record: Record, found: u32 },
}

/// Logs the error of a record that cannot be used.
pub fn logged<T>(outcome: Result<T, MemoryError>) -> Option<T> {
    outcome.inspect_err(|error| tracing::warn!(error = error as &dyn std::error::Error, "{error}")).ok()
}

#[derive(Deserialize)]
struct Header {
    format: u32,
}

/// A record that a [`Writer`] wrote, followed by its changes.
pub fn read_all<T: DeserializeOwned>(disk: &dyn Disk, record: Record) -> Result<Vec<T>, MemoryError> {
    let parts = Journal::read(disk, record.name).map_err(|error| MemoryError::Read(record, error))?;
    parts.into_iter().map(|bytes| parse(record, &bytes)).collect()
}

fn parse<T: DeserializeOwned>(record: Record, bytes: &[u8]) -> Result<T, MemoryError> {
    let malformed = |error| MemoryError::Malformed(record, error);
    let Header { format: found } = serde_json::from_slice(bytes).map_err(malformed)?;
    if found != FORMAT {
        return Err(MemoryError::Format { record, found });
    }
    serde_json::from_slice(bytes).map_err(malformed)
}

fn to_json(file: &mut dyn io::Write, content: &impl Serialize) -> io::Result<()> {
    let mut file = io::BufWriter::new(file);
    serde_json::to_writer(&mut file, content)?;
    io::Write::flush(&mut file)
}

/// Writes a record whole or as changes; see [`Journal`].
#[derive(Debug)]
pub struct Writer {
    record: Record,
    journal: Journal,
}

impl Writer {
    pub fn new(record: Record) -> Self {
        Self { record, journal: Journal::new(record.name) }
    }

    pub fn needs_whole(&self) -> bool {
        self.journal.needs_whole()
    }

    pub fn write(&mut self, disk: &dyn Disk, whole: bool, content: &impl Serialize) -> Result<(), MemoryError> {
        let written = self.journal.write(disk, whole, &mut |file| to_json(file, content));
        written.map_err(|error| MemoryError::Write(self.record, error))
    }
}

/// All plans, or those that have changed.
#[derive(Serialize, Deserialize)]
pub(super) struct Plans {
    format: u32,
    plans: Vec<PlanEntry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<Key>,
    /// Every watched plan was in use at this time, including those of earlier writes.
    #[serde(default)]
    saved: Duration,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PlanEntry {
    key: Key,
    paced: Ramp,
    used: Duration,
    #[serde(default)]
    watched: bool,
}

impl Plans {
    /// A plan without a value was removed.
    pub(super) fn new(plans: impl IntoIterator<Item = (Key, Option<Remembered>)>, now: Duration) -> Self {
        let mut record = Self { format: FORMAT, plans: Vec::new(), removed: Vec::new(), saved: now };
        for (key, plan) in plans {
            match plan {
                Some(Remembered { paced, used }) => {
                    record.plans.push(PlanEntry { key, paced, used, watched: used == now })
                }
                None => record.removed.push(key),
            }
        }
        record
    }
}

pub(super) fn load_plans(disk: &dyn Disk) -> Result<HashMap<Key, Remembered>, MemoryError> {
    let (mut entries, mut last) = (HashMap::new(), Duration::ZERO);
    for Plans { plans, removed, saved, .. } in read_all(disk, PLANS)? {
        removed.iter().for_each(|key| drop(entries.remove(key)));
        entries.extend(plans.into_iter().map(|entry| (entry.key.clone(), entry)));
        last = saved;
    }
    let remembered =
        |PlanEntry { key, paced, used, watched }| (key, Remembered { paced, used: if watched { last } else { used } });
    Ok(entries.into_values().map(remembered).collect())
}

/// The local services as last stored.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Last {
    /// When they were written.
    pub(super) saved: Timestamp,
    pub(super) services: BTreeMap<ServiceId, Arc<LocalService>>,
}

#[derive(Deserialize)]
struct Services {
    saved: Timestamp,
    services: Vec<ServiceEntry>,
    #[serde(default)]
    removed: Vec<ServiceId>,
}

/// The write side of [`Services`], serialized one entry at a time: all services, or those that have changed.
#[derive(Serialize)]
pub(super) struct ServicesNow {
    format: u32,
    saved: Timestamp,
    #[serde(serialize_with = "entries")]
    services: Vec<Arc<LocalService>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    removed: Vec<ServiceId>,
}

impl ServicesNow {
    pub(super) fn new(local: &LocalServices, among: &Selection<ServiceId>, saved: Timestamp) -> Self {
        let all = &local.services;
        let (services, removed) = match among.keys() {
            Some(ids) => (
                ids.iter().filter_map(|id| all.get(id).cloned()).collect(),
                ids.iter().filter(|id| !all.contains_key(id)).cloned().collect(),
            ),
            None => (all.values().cloned().collect(), Vec::new()),
        };
        Self { format: FORMAT, saved, services, removed }
    }
}

fn entries<S: Serializer>(services: &[Arc<LocalService>], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(services.iter().map(|service| ServiceEntry::from(service.as_ref())))
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServiceEntry {
    id: ServiceId,
    ports: Vec<Port>,
    endpoints: BTreeMap<u16, Vec<ZoneEntry>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    capacity: Option<NonZeroU32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    warmup: Option<Duration>,
}

#[derive(Serialize, Deserialize)]
struct ZoneEntry {
    zone: Option<ZoneName>,
    endpoints: Vec<Endpoint>,
}

impl From<&LocalService> for ServiceEntry {
    fn from(service: &LocalService) -> Self {
        let LocalService { id, ports, endpoints, capacity, warmup } = service;
        let zone = |(zone, endpoints): (&Option<ZoneName>, &Vec<Endpoint>)| ZoneEntry {
            // Release 0.1.0 can read this form after a rollback.
            zone: zone.as_ref().map(ZoneName::to_dns_label),
            endpoints: endpoints.clone(),
        };
        let zones = |zones: &EndpointsByZone| zones.iter().map(zone).collect();
        let endpoints = endpoints.iter().map(|(port, all)| (*port, zones(all))).collect();
        Self { id: id.clone(), ports: ports.clone(), endpoints, capacity: *capacity, warmup: *warmup }
    }
}

impl From<ServiceEntry> for LocalService {
    fn from(entry: ServiceEntry) -> Self {
        let ServiceEntry { id, ports, endpoints, capacity, warmup } = entry;
        let zones = |zones: Vec<ZoneEntry>| zones.into_iter().map(|it| (it.zone, it.endpoints)).collect();
        let endpoints = endpoints.into_iter().map(|(port, all)| (port, zones(all))).collect();
        Self { id, ports, endpoints, capacity, warmup }
    }
}

/// The local services as they were stored last. An unreadable record counts as none, and the catalog logs it.
pub fn stored_services(disk: &dyn Disk) -> BTreeMap<ServiceId, Arc<LocalService>> {
    load_services(disk).ok().flatten().map(|last| last.services).unwrap_or_default()
}

/// When an earlier run last stored its local services.
pub fn last_saved(disk: &dyn Disk) -> Option<Timestamp> {
    load_services(disk).ok().flatten().map(|last| last.saved)
}

pub(super) fn load_services(disk: &dyn Disk) -> Result<Option<Last>, MemoryError> {
    let mut last: Option<Last> = None;
    for Services { saved, services, removed } in read_all(disk, SERVICES)? {
        let mut all = last.map(|last| last.services).unwrap_or_default();
        removed.iter().for_each(|id| drop(all.remove(id)));
        all.extend(services.into_iter().map(|entry| (entry.id.clone(), Arc::new(entry.into()))));
        last = Some(Last { saved, services: all });
    }
    Ok(last)
}
