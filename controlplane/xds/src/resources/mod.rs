//! Builds a service's xDS resources from the catalog, for each kind of client, and encodes each resource once.
//!
//! Everything except [`cache`] is a pure function. Streams, subscriptions and nonces belong to [`crate::xds`].

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use envoy_types::pb::envoy::config::route::v3::RouteConfiguration;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

#[doc(hidden)]
pub mod armeria;
mod backends;
mod balancing;
pub mod build;
pub mod cache;
#[cfg(test)]
mod cache_tests;
pub mod class;
mod cluster;
mod endpoints;
pub mod gateway;
pub(crate) mod groups;
mod hash_keys;
mod listener;
mod matching;
mod metadata;
pub mod name;
mod outages;
mod outliers;
#[cfg(test)]
mod policy_tests;
mod retry;
mod route;
mod server;
mod service_routes;
#[cfg(test)]
mod service_routes_tests;
mod shard;
#[doc(hidden)]
pub mod target;
#[cfg(test)]
mod tests;
pub(crate) mod variant;
#[cfg(test)]
mod variant_tests;

/// The resource types, in the order in which updates are sent: a route must not refer to a cluster before the client
/// has the cluster and its endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Kind {
    /// Cluster.
    Cds,
    /// ClusterLoadAssignment.
    Eds,
    /// Secret.
    Sds,
    /// Listener.
    Lds,
    /// RouteConfiguration.
    Rds,
}

impl Kind {
    /// All, in sending order.
    pub const ALL: [Kind; 5] = [Kind::Cds, Kind::Eds, Kind::Sds, Kind::Lds, Kind::Rds];

    /// The kinds that are built for a service.
    pub const OF_SERVICES: [Kind; 4] = [Kind::Cds, Kind::Eds, Kind::Lds, Kind::Rds];

    /// The type URL of its resources.
    #[must_use]
    pub fn type_url(self) -> &'static str {
        match self {
            Kind::Cds => "type.googleapis.com/envoy.config.cluster.v3.Cluster",
            Kind::Eds => "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
            Kind::Sds => "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret",
            Kind::Lds => "type.googleapis.com/envoy.config.listener.v3.Listener",
            Kind::Rds => "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
        }
    }

    /// The message's name: the type URL without its host.
    #[must_use]
    pub fn message(self) -> &'static str {
        self.type_url().rsplit('/').next().unwrap_or_default()
    }

    /// The kind of a type URL; `None` for what Portolan does not serve.
    #[must_use]
    pub fn of_type_url(url: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.type_url() == url)
    }

    /// Whether a response gives the whole subscription, so that leaving a resource out deletes it.
    #[must_use]
    pub fn is_complete(self) -> bool {
        matches!(self, Kind::Cds | Kind::Lds)
    }
}

impl Kind {
    /// The acronym of the discovery service, such as `CDS`.
    #[must_use]
    pub fn acronym(self) -> &'static str {
        match self {
            Kind::Cds => "CDS",
            Kind::Eds => "EDS",
            Kind::Sds => "SDS",
            Kind::Lds => "LDS",
            Kind::Rds => "RDS",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.acronym())
    }
}

/// The version of a resource: a hash of its bytes, so that it is the same on every control plane and after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u64);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl std::str::FromStr for Version {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

/// A resource in its wire form. Clones share the bytes.
#[derive(Debug, Clone)]
pub struct Encoded(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    kind: Kind,
    name: Arc<str>,
    /// See [`Encoded::assignment`].
    assignment: Arc<str>,
    version: Version,
    /// See [`Encoded::field`].
    field: Bytes,
    /// The resource itself, at the end of `field`.
    bytes: Bytes,
    /// See [`endpoints::unweighted_hash`]. Few clients need it.
    unweighted: OnceLock<Option<u64>>,
}

/// Protobuf field numbers: `type_url` and `value` in an `Any`, and the `Any` itself in both a state-of-the-world
/// `DiscoveryResponse` and a delta `Resource`.
const TYPE_URL: u32 = 1;
const VALUE: u32 = 2;
const ANY: u32 = 2;

impl Encoded {
    /// Wraps the encoded message `bytes` of the resource `name`.
    #[must_use]
    pub fn new(kind: Kind, name: Arc<str>, bytes: &[u8]) -> Self {
        Self::wrap(kind, name.clone(), name, bytes)
    }

    /// Wraps the encoded Cluster `name`, whose endpoints are the ClusterLoadAssignment `assignment`.
    #[must_use]
    pub fn cluster(name: Arc<str>, assignment: Arc<str>, bytes: &[u8]) -> Self {
        Self::wrap(Kind::Cds, name, assignment, bytes)
    }

    fn wrap(kind: Kind, name: Arc<str>, assignment: Arc<str>, bytes: &[u8]) -> Self {
        let url = kind.type_url();
        // Every key here is one byte.
        let any_len = 1 + encoded_len_varint(url.len() as u64) + url.len() + 1 + encoded_len_varint(bytes.len() as u64);
        let any_len = any_len + bytes.len();
        let mut field = Vec::with_capacity(1 + encoded_len_varint(any_len as u64) + any_len);
        encode_key(ANY, WireType::LengthDelimited, &mut field);
        encode_varint(any_len as u64, &mut field);
        encode_key(TYPE_URL, WireType::LengthDelimited, &mut field);
        encode_varint(url.len() as u64, &mut field);
        field.extend_from_slice(url.as_bytes());
        encode_key(VALUE, WireType::LengthDelimited, &mut field);
        encode_varint(bytes.len() as u64, &mut field);
        field.extend_from_slice(bytes);
        let field = Bytes::from(field);
        let version = Version(xxh3_64(bytes));
        let bytes = field.slice(field.len() - bytes.len()..);
        Self(Arc::new(Inner { kind, name, assignment, version, field, bytes, unweighted: OnceLock::new() }))
    }

    /// Its kind.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.0.kind
    }

    /// The name under which it was asked for.
    #[must_use]
    pub fn name(&self) -> &Arc<str> {
        &self.0.name
    }

    /// The name of a Cluster's ClusterLoadAssignment. Defaults to the resource's own name.
    #[must_use]
    pub fn assignment(&self) -> &Arc<str> {
        &self.0.assignment
    }

    /// Its version.
    #[must_use]
    pub fn version(&self) -> Version {
        self.0.version
    }

    /// The encoded message, without the `Any` around it.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0.bytes
    }

    /// The message wrapped in an `Any` and encoded as field 2, ready to be written into a state-of-the-world response
    /// or a delta `Resource`.
    #[must_use]
    pub fn field(&self) -> &Bytes {
        &self.0.field
    }

    /// Whether two ClusterLoadAssignments have the same endpoints in the same priorities, whatever their weights.
    pub(crate) fn has_endpoints_of(&self, other: &Self) -> bool {
        let hash = |it: &Self| *it.0.unweighted.get_or_init(|| endpoints::unweighted_hash(it.bytes()));
        hash(self).is_some() && hash(self) == hash(other)
    }

    /// Whether a ClusterLoadAssignment is the empty one.
    pub(crate) fn has_no_endpoints(&self) -> bool {
        *self.bytes() == endpoints::absent(self.name()).encode_to_vec()
    }

    /// The clusters that a RouteConfiguration forwards to.
    pub(crate) fn routed_clusters(&self) -> BTreeSet<String> {
        let mut hosts = RouteConfiguration::decode(self.bytes().clone()).unwrap_or_default().virtual_hosts;
        hosts.iter_mut().flat_map(|host| &mut host.routes).flat_map(route::clusters).map(std::mem::take).collect()
    }
}

impl PartialEq for Encoded {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (self.0.kind == other.0.kind
                && self.0.version == other.0.version
                && self.0.name == other.0.name
                && self.0.bytes == other.0.bytes)
    }
}

/// The result of looking up a resource.
#[derive(Debug, Clone, PartialEq)]
pub enum Lookup {
    /// Whether the resource exists is not known yet. The request stays unanswered, and clients keep what they have.
    Unknown,
    /// The resource is known not to exist. Clients that cannot be sent a deletion get the placeholder, if there is one.
    Absent(Option<Encoded>),
    /// The resource exists.
    Present(Encoded),
}
