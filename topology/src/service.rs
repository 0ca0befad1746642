//! A service within one cluster: its ports and its endpoints by zone. Discovery sources produce these types and
//! endpoint lists carry them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::changes::{Selection, catch_up};
use crate::flat_map::FlatMap;
use crate::names::{ServiceId, ZoneName};

/// Whether an endpoint may take traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Health {
    /// Takes traffic.
    Ready,
    /// Listed by the source, but not ready.
    NotReady,
    /// Terminating but still serving: finishes its requests and takes no new ones.
    Draining,
}

/// One address of a service's port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// Where it listens: the pod's address and target port.
    pub address: SocketAddr,
    /// Its weight relative to the other endpoints of its locality; 1 unless the discovery source sets it.
    pub weight: NonZeroU32,
    /// Whether it may take traffic.
    pub health: Health,
    /// The shard that it serves, if the discovery source sets one. Requests that name a shard go to its endpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<Shard>,
}

/// The name of a partition of a service's data. It is a thin pointer to save space, as few endpoints have one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Shard(Arc<Box<str>>);

impl From<&str> for Shard {
    fn from(name: &str) -> Self {
        Self(Arc::new(name.into()))
    }
}

impl Deref for Shard {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// Endpoints of one service port in one cluster, by zone (`None`: the source names no zone), each list sorted by
/// address and free of duplicates.
pub type EndpointsByZone = FlatMap<Option<ZoneName>, Vec<Endpoint>>;

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Port {
    /// The Service's port number.
    pub number: u16,
    /// Its name, if it has one; a service with several ports names each.
    pub name: Option<String>,
}

/// One service as reported by its own cluster's discovery source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalService {
    /// The service's ID.
    pub id: ServiceId,
    /// Its ports, in the Service's order. A name without a port resolves to the first.
    pub ports: Vec<Port>,
    /// Endpoints by port number. Every port of `ports` has an entry.
    pub endpoints: FlatMap<u16, EndpointsByZone>,
    /// Requests per second that a ready endpoint of weight 1 can serve, if the discovery source sets it.
    pub capacity: Option<NonZeroU32>,
    /// The slow start window of new endpoints for clients in the same cluster, if the discovery source sets it.
    pub warmup: Option<Duration>,
}

impl LocalService {
    /// The endpoints of its first port. Other ports may have other pods.
    #[must_use]
    pub fn of_first_port(&self) -> Option<&EndpointsByZone> {
        self.endpoints.get(&self.ports.first()?.number)
    }

    /// The counts of each zone for all ports together: those of the port with the most ready endpoints there, and the
    /// largest total. No port has more ready or listed endpoints.
    #[must_use]
    pub fn counts_by_zone(&self) -> BTreeMap<&Option<ZoneName>, EndpointCounts> {
        let mut zones: BTreeMap<_, EndpointCounts> = BTreeMap::new();
        for (zone, endpoints) in self.ports.iter().filter_map(|port| self.endpoints.get(&port.number)).flatten() {
            let (counts, most) = (EndpointCounts::of(endpoints), zones.entry(zone).or_default());
            let best = if (counts.ready, counts.draining) > (most.ready, most.draining) { counts } else { *most };
            *most = EndpointCounts { total: counts.total.max(most.total), ..best };
        }
        zones
    }

    /// Requests per second that the endpoints in `counts` can serve, if the capacity per endpoint is set.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a sum of weights is far below 2⁵²")]
    pub fn capacity_of(&self, counts: EndpointCounts) -> Option<f64> {
        self.capacity.map(|each| f64::from(each.get()) * counts.ready_weight as f64)
    }
}

/// A service that a cluster exports (KEP-1645). The other clusters build a ServiceImport from it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Export {
    /// When the export was created, in Unix seconds by its own API server's clock. If exports conflict, the oldest
    /// wins.
    pub since: i64,
    /// Whether the service is headless, so that its name resolves to the individual endpoints.
    pub headless: bool,
    /// The client IP session affinity timeout in seconds, if affinity is enabled.
    pub affinity: Option<u32>,
    /// Its ports, in the Service's order.
    pub ports: Vec<ExportedPort>,
}

/// A port of an exported service.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ExportedPort {
    /// The Service's port number.
    pub number: u16,
    /// Its name, if it has one.
    pub name: Option<String>,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The application protocol, if the Service sets one.
    pub app_protocol: Option<String>,
}

/// An immutable snapshot of all services of a discovery source.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LocalServices {
    /// Whether the first complete listing has been read. Until then, a missing service may still exist.
    pub synced: bool,
    /// The services by id.
    pub services: BTreeMap<ServiceId, Arc<LocalService>>,
}

impl LocalServices {
    /// Updates this copy from `original`, which differs only `among` the selected services. Returns those that changed, or
    /// all if [`LocalServices::synced`] did.
    pub fn catch_up(&mut self, original: &Self, among: &Selection<ServiceId>) -> Selection<ServiceId> {
        let changed = catch_up(&mut self.services, &original.services, among);
        if std::mem::replace(&mut self.synced, original.synced) != original.synced {
            return Selection::all();
        }
        changed.into_iter().map(|(id, _)| id).collect()
    }
}

/// The endpoint counts of one locality, as sent in gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointCounts {
    /// All listed endpoints, including unready and draining ones.
    pub total: u32,
    /// The endpoints that take traffic.
    pub ready: u32,
    /// The endpoints that are terminating but still serving.
    pub draining: u32,
    /// The sum of the ready endpoints' weights.
    pub ready_weight: u64,
}

impl EndpointCounts {
    /// Counts `endpoints`.
    #[must_use]
    pub fn of(endpoints: &[Endpoint]) -> Self {
        endpoints.iter().fold(Self::default(), |mut counts, endpoint| {
            counts.total += 1;
            match endpoint.health {
                Health::Ready => {
                    counts.ready += 1;
                    counts.ready_weight += u64::from(endpoint.weight.get());
                }
                Health::Draining => counts.draining += 1,
                Health::NotReady => {}
            }
            counts
        })
    }

    /// The endpoints that are not terminating, ready or not. The ready fraction is measured against them, so that a
    /// scale-down does not count as a failure.
    pub(crate) fn not_terminating(&self) -> u32 {
        // Gossiped counts and endpoint lists arrive separately and may disagree. A ready endpoint is never terminating.
        self.total.saturating_sub(self.draining).max(self.ready.min(self.total))
    }
}
