//! What the catalog remembers over a restart: the pace of each plan, and what our own source showed last. Each is one
//! record with a format version.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use portolan_federation::disk::Disk;
use portolan_topology::names::{ServiceId, ZoneName};
use portolan_topology::plan::Paced;
use portolan_topology::service::{Endpoint, EndpointsByZone, LocalService, LocalServices, Port};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use super::core::{PlanKey, Remembered};

pub(crate) const FORMAT: u32 = 1;

/// A record, and what it means to be without.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Record {
    pub(crate) name: &'static str,
    pub(crate) lost: &'static str,
}

const PLANS: Record = Record { name: "plans", lost: "after a restart, traffic shifts in progress are not resumed" };
const SERVICES: Record =
    Record { name: "services", lost: "after a restart, local endpoints are not served until the source has synced" };

/// Why a record cannot be used. The catalog goes on without it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemoryError {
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
pub(crate) fn logged<T>(outcome: Result<T, MemoryError>) -> Option<T> {
    outcome.inspect_err(|error| tracing::warn!(error = error as &dyn std::error::Error, "{error}")).ok()
}

#[derive(Deserialize)]
struct Header {
    format: u32,
}

pub(crate) fn read<T: DeserializeOwned>(disk: &dyn Disk, record: Record) -> Result<Option<T>, MemoryError> {
    let Some(bytes) = disk.read(record.name).map_err(|error| MemoryError::Read(record, error))? else {
        return Ok(None);
    };
    let malformed = |error| MemoryError::Malformed(record, error);
    let Header { format: found } = serde_json::from_slice(&bytes).map_err(malformed)?;
    if found != FORMAT {
        return Err(MemoryError::Format { record, found });
    }
    serde_json::from_slice(&bytes).map(Some).map_err(malformed)
}

pub(crate) fn write(disk: &dyn Disk, record: Record, content: &impl Serialize) -> Result<(), MemoryError> {
    let mut written = |file: &mut dyn io::Write| serde_json::to_writer(file, content).map_err(io::Error::from);
    disk.write_from(record.name, &mut written).map_err(|error| MemoryError::Write(record, error))
}

#[derive(Serialize, Deserialize)]
struct Plans {
    format: u32,
    plans: Vec<PlanEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PlanEntry {
    key: PlanKey,
    paced: Paced,
    used: Duration,
}

pub(super) fn load_plans(disk: &dyn Disk) -> Result<HashMap<PlanKey, Remembered>, MemoryError> {
    let plans = read::<Plans>(disk, PLANS)?.map_or_else(Vec::new, |record| record.plans);
    let remembered = |entry: PlanEntry| (entry.key, Remembered { paced: entry.paced, used: entry.used });
    Ok(plans.into_iter().map(remembered).collect())
}

pub(super) fn save_plans(disk: &dyn Disk, plans: BTreeMap<PlanKey, Remembered>) -> Result<(), MemoryError> {
    let entry = |(key, Remembered { paced, used })| PlanEntry { key, paced, used };
    write(disk, PLANS, &Plans { format: FORMAT, plans: plans.into_iter().map(entry).collect() })
}

/// What our own source showed last.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Last {
    /// When that was written.
    pub(super) saved: Timestamp,
    pub(super) services: BTreeMap<ServiceId, Arc<LocalService>>,
}

#[derive(Deserialize)]
struct Services {
    saved: Timestamp,
    services: Vec<ServiceEntry>,
}

/// The same to be written, an entry at a time.
#[derive(Serialize)]
struct ServicesNow<'a> {
    format: u32,
    saved: Timestamp,
    #[serde(serialize_with = "entries")]
    services: &'a LocalServices,
}

fn entries<S: Serializer>(services: &&LocalServices, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(services.services.values().map(|service| ServiceEntry::from(service.as_ref())))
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

pub(super) fn load_services(disk: &dyn Disk) -> Result<Option<Last>, MemoryError> {
    let Some(Services { saved, services }) = read(disk, SERVICES)? else { return Ok(None) };
    let service = |entry: ServiceEntry| (entry.id.clone(), Arc::new(entry.into()));
    Ok(Some(Last { saved, services: services.into_iter().map(service).collect() }))
}

pub(super) fn save_services(disk: &dyn Disk, services: &LocalServices, saved: Timestamp) -> Result<(), MemoryError> {
    write(disk, SERVICES, &ServicesNow { format: FORMAT, saved, services })
}
