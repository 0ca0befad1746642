//! An endpoint list as an xDS resource: a `ClusterLoadAssignment` named like `checkout.shop:8080`, with the publisher's
//! sync status, its stamp and any hostnames in the resource's metadata.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;

use envoy_types::pb::envoy::config::core::v3::address::Address as AddressKind;
use envoy_types::pb::envoy::config::core::v3::socket_address::PortSpecifier;
use envoy_types::pb::envoy::config::core::v3::{Address, HealthStatus, Locality, Metadata, SocketAddress};
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterLoadAssignment, Endpoint as EnvoyEndpoint, LbEndpoint, LocalityLbEndpoints,
};
use envoy_types::pb::envoy::service::discovery::v3::Resource;
use envoy_types::pb::google::protobuf::value::Kind;
use envoy_types::pb::google::protobuf::{Any, Struct, UInt32Value, Value};
use portolan_topology::names::{ClusterName, RegionName, ServicePort, ZoneName};
use portolan_topology::service::{Endpoint, EndpointsByZone, Health, Shard};
use prost::Message;
use xxhash_rust::xxh3::Xxh3Default;

use crate::addressing::Hosts;
use crate::gossip::value::{ServiceStamp, Version};

/// The one type that control planes ask each other for.
pub(crate) const TYPE_URL: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
/// Our part of a resource's metadata.
pub(super) const METADATA: &str = "portolan.dev";
/// The metadata field with `HOSTNAME=ADDRESS` pairs, separated by spaces.
const HOSTS: &str = "hostnames";
/// The client feature of a subscriber that reads hostnames. Others could not verify a patch whose version covers them.
pub(super) const HOSTS_FEATURE: &str = "portolan.dev/list-hostnames";
/// The dynamic parameter of a subscription that names the subscriber's only IP family.
pub(super) const FAMILY: &str = "portolan.dev/ip-family";

/// The metadata namespace and key of an endpoint's shard, the same as in resources for clients.
const SHARD: (&str, &str) = ("envoy.lb", "shard");

/// An endpoint list, with its publisher's sync status and stamp at the time that it was built.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct List {
    /// Whether its source had been read completely.
    pub(crate) synced: bool,
    /// The stamp of the service's gossiped endpoint counts.
    pub(crate) stamp: ServiceStamp,
    pub(crate) endpoints: EndpointsByZone,
    pub(crate) hosts: Hosts,
}

/// Why a resource is not a valid list.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ListError {
    #[error("`{0}` does not name a service port")]
    Name(String),
    #[error("the assignment is malformed: {0}")]
    Malformed(String),
    #[error("the metadata `{METADATA}` has no {0}")]
    Metadata(&'static str),
    #[error("an endpoint has no usable address: {0}")]
    Address(String),
    #[error("`{0}` is not a zone")]
    Zone(String),
}

/// The region and cluster of a list's localities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Origin {
    /// Unknown once a cluster has left the topology.
    pub(crate) region: Option<RegionName>,
    pub(crate) cluster: ClusterName,
}

impl List {
    /// A hash of the content. It includes the stamp, because a receiver must also get a new stamp.
    pub(crate) fn version(&self) -> String {
        let mut hash = Xxh3Default::new();
        let ServiceStamp { version: Version { epoch, sequence }, count } = self.stamp;
        for number in [epoch, sequence, count, u64::from(self.synced)] {
            hash.update(&number.to_le_bytes());
        }
        for (zone, endpoints) in &self.endpoints {
            hash.update(zone.as_ref().map_or("", ZoneName::as_str).as_bytes());
            hash.update(&[0]);
            hash.update(&(endpoints.len() as u64).to_le_bytes());
            for Endpoint { address, weight, health, shard } in endpoints {
                match address.ip() {
                    IpAddr::V4(ip) => hash.update(&ip.to_ipv6_mapped().octets()),
                    IpAddr::V6(ip) => hash.update(&ip.octets()),
                }
                hash.update(&address.port().to_le_bytes());
                hash.update(&weight.get().to_le_bytes());
                hash.update(shard.as_deref().unwrap_or_default().as_bytes());
                hash.update(&[0, *health as u8]);
            }
        }
        hash.update(self.hosts_text().as_bytes());
        format!("{:016x}", hash.digest())
    }

    fn hosts_text(&self) -> String {
        self.hosts.iter().map(|(name, address)| format!("{name}={address}")).collect::<Vec<_>>().join(" ")
    }
}

/// A list as a resource.
pub(crate) fn encode(name: &ServicePort, list: &List, origin: &Origin) -> Resource {
    let assignment = ClusterLoadAssignment {
        cluster_name: name.to_string(),
        endpoints: list.endpoints.iter().map(|(zone, endpoints)| locality(zone.as_ref(), endpoints, origin)).collect(),
        ..ClusterLoadAssignment::default()
    };
    let body = assignment.encode_to_vec();
    let ServiceStamp { version: Version { epoch, sequence }, count } = list.stamp;
    // Numbers are encoded as strings: a Struct's numbers are doubles, which cannot hold every epoch.
    let text = |number: u64| Kind::StringValue(number.to_string());
    let fields = [
        ("epoch", text(epoch)),
        ("sequence", text(sequence)),
        ("count", text(count)),
        ("synced", Kind::BoolValue(list.synced)),
    ];
    let hosts = (!list.hosts.is_empty()).then(|| (HOSTS, Kind::StringValue(list.hosts_text())));
    let fields = fields.into_iter().chain(hosts).map(|(key, kind)| (key.to_owned(), Value { kind: Some(kind) }));
    let metadata = Struct { fields: fields.collect() };
    Resource {
        name: name.to_string(),
        version: list.version(),
        resource: Some(Any { type_url: TYPE_URL.to_owned(), value: body }),
        metadata: Some(Metadata { filter_metadata: [(METADATA.to_owned(), metadata)].into(), ..Metadata::default() }),
        ..Resource::default()
    }
}

/// Reads a resource.
pub(crate) fn decode(resource: &Resource) -> Result<(ServicePort, List), ListError> {
    let name = resource.name.parse().map_err(|_| ListError::Name(resource.name.clone()))?;
    let body = resource.resource.as_ref().ok_or_else(|| ListError::Malformed("the resource is empty".to_owned()))?;
    let mut list = List { endpoints: endpoints(body)?, ..List::default() };
    let metadata = resource.metadata.as_ref().and_then(|metadata| metadata.filter_metadata.get(METADATA));
    let field = |key| metadata.and_then(|metadata| metadata.fields.get(key)?.kind.as_ref());
    let number = |key| match field(key) {
        Some(Kind::StringValue(text)) => text.parse().map_err(|_| ListError::Metadata(key)),
        _ => Err(ListError::Metadata(key)),
    };
    list.stamp.version = Version { epoch: number("epoch")?, sequence: number("sequence")? };
    list.stamp.count = number("count")?;
    list.synced = match field("synced") {
        Some(Kind::BoolValue(synced)) => *synced,
        _ => return Err(ListError::Metadata("synced")),
    };
    if let Some(Kind::StringValue(hosts)) = field(HOSTS) {
        let pairs = hosts.split(' ').filter_map(|pair| pair.split_once('='));
        list.hosts = pairs.filter_map(|(name, address)| Some((name.into(), address.parse().ok()?))).collect();
    }
    Ok((name, list))
}

/// The endpoints of an assignment, each zone's sorted by address and free of duplicates.
pub(crate) fn endpoints(body: &Any) -> Result<EndpointsByZone, ListError> {
    let assignment =
        ClusterLoadAssignment::decode(&*body.value).map_err(|error| ListError::Malformed(error.to_string()))?;
    let mut by_zone: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for locality in assignment.endpoints {
        let zone = locality.locality.map(|locality| locality.zone).filter(|zone| !zone.is_empty());
        let zone = zone.map(|zone| ZoneName::new(&zone).map_err(|_| ListError::Zone(zone))).transpose()?;
        let endpoints = by_zone.entry(zone).or_default();
        for endpoint in locality.lb_endpoints {
            endpoints.push(self::endpoint(endpoint)?);
        }
    }
    for endpoints in by_zone.values_mut() {
        endpoints.sort_by_key(|endpoint| endpoint.address);
        endpoints.dedup_by_key(|endpoint| endpoint.address);
    }
    Ok(by_zone.into())
}

fn locality(zone: Option<&ZoneName>, endpoints: &[Endpoint], origin: &Origin) -> LocalityLbEndpoints {
    LocalityLbEndpoints {
        locality: Some(Locality {
            region: origin.region.as_ref().map(ToString::to_string).unwrap_or_default(),
            zone: zone.map(ToString::to_string).unwrap_or_default(),
            sub_zone: origin.cluster.to_string(),
        }),
        lb_endpoints: endpoints.iter().map(lb_endpoint).collect(),
        load_balancing_weight: NonZeroU32::new(1).map(|weight| UInt32Value { value: weight.get() }),
        ..LocalityLbEndpoints::default()
    }
}

fn lb_endpoint(endpoint: &Endpoint) -> LbEndpoint {
    let health = match endpoint.health {
        Health::Ready => HealthStatus::Healthy,
        Health::NotReady => HealthStatus::Unhealthy,
        Health::Draining => HealthStatus::Draining,
    };
    let socket = SocketAddress {
        address: endpoint.address.ip().to_string(),
        port_specifier: Some(PortSpecifier::PortValue(endpoint.address.port().into())),
        ..SocketAddress::default()
    };
    let address = Address { address: Some(AddressKind::SocketAddress(socket)) };
    LbEndpoint {
        health_status: health.into(),
        load_balancing_weight: Some(UInt32Value { value: endpoint.weight.get() }),
        host_identifier: Some(HostIdentifier::Endpoint(EnvoyEndpoint {
            address: Some(address),
            ..EnvoyEndpoint::default()
        })),
        metadata: endpoint.shard.as_deref().map(shard_metadata),
    }
}

fn shard_metadata(shard: &str) -> Metadata {
    let value = Value { kind: Some(Kind::StringValue(shard.to_owned())) };
    let fields = Struct { fields: [(SHARD.1.to_owned(), value)].into() };
    Metadata { filter_metadata: [(SHARD.0.to_owned(), fields)].into(), ..Metadata::default() }
}

/// The shard that the metadata names. A peer's shards are trusted, like its addresses.
fn shard(metadata: Option<&Metadata>) -> Option<Shard> {
    match metadata?.filter_metadata.get(SHARD.0)?.fields.get(SHARD.1)?.kind.as_ref()? {
        Kind::StringValue(shard) => Some(shard.as_str().into()),
        _ => None,
    }
}

fn endpoint(endpoint: LbEndpoint) -> Result<Endpoint, ListError> {
    let health = match endpoint.health_status() {
        HealthStatus::Healthy | HealthStatus::Unknown => Health::Ready,
        HealthStatus::Draining => Health::Draining,
        _ => Health::NotReady,
    };
    let weight = endpoint.load_balancing_weight.map_or(1, |weight| weight.value);
    let shard = shard(endpoint.metadata.as_ref());
    let unusable = |what: &str| ListError::Address(what.to_owned());
    let Some(HostIdentifier::Endpoint(endpoint)) = endpoint.host_identifier else {
        return Err(unusable("the address is missing"));
    };
    let Some(AddressKind::SocketAddress(socket)) = endpoint.address.and_then(|address| address.address) else {
        return Err(unusable("it is not a socket address"));
    };
    let ip: IpAddr = socket.address.parse().map_err(|_| unusable(&socket.address))?;
    let Some(PortSpecifier::PortValue(port)) = socket.port_specifier else {
        return Err(unusable("it has no port number"));
    };
    let port = u16::try_from(port).map_err(|_| unusable(&format!("port {port}")))?;
    Ok(Endpoint {
        address: SocketAddr::new(ip, port),
        weight: NonZeroU32::new(weight).unwrap_or(NonZeroU32::MIN),
        health,
        shard,
    })
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(in crate::lists) fn origin() -> Origin {
        Origin { region: RegionName::new("us").ok(), cluster: ClusterName::new("a").unwrap() }
    }

    pub(in crate::lists) fn lists() -> impl Strategy<Value = List> {
        let health = prop_oneof![Just(Health::Ready), Just(Health::NotReady), Just(Health::Draining)];
        let shard = prop::option::of("[a-z]{1,3}".prop_map(|name| Shard::from(name.as_str())));
        let endpoint = (any::<u16>(), 1u32.., health, shard).prop_map(|(port, weight, health, shard)| Endpoint {
            address: ([10, 0, 0, 1], port).into(),
            weight: NonZeroU32::new(weight).unwrap(),
            health,
            shard,
        });
        let endpoints = prop::collection::btree_map(any::<u16>(), endpoint, 0..9).prop_map(|endpoints| {
            let mut endpoints: Vec<_> = endpoints.into_values().collect();
            endpoints.sort_by_key(|endpoint| endpoint.address);
            endpoints.dedup_by_key(|endpoint| endpoint.address);
            endpoints
        });
        let zone = prop::option::of("[a-z]{1,3}").prop_map(|zone| zone.map(|zone| ZoneName::new(zone).unwrap()));
        let zones = prop::collection::btree_map(zone, endpoints, 0..3);
        let hosts = prop::collection::vec(("[a-z]{1,3}".prop_map(String::into_boxed_str), any::<IpAddr>()), 0..3);
        (any::<bool>(), any::<[u64; 3]>(), zones, hosts).prop_map(
            |(synced, [epoch, sequence, count], endpoints, hosts)| List {
                hosts: hosts.into(),
                synced,
                stamp: ServiceStamp { version: Version { epoch, sequence }, count },
                endpoints: endpoints.into(),
            },
        )
    }

    proptest! {
        #[test]
        fn lists_round_trip(list in lists()) {
            let name: ServicePort = "checkout.shop:8080".parse().unwrap();
            let resource = encode(&name, &list, &origin());
            prop_assert_eq!(decode(&resource), Ok((name, list)));
        }

        #[test]
        fn different_lists_have_different_versions(a in lists(), b in lists()) {
            let name: ServicePort = "checkout.shop:8080".parse().unwrap();
            let version = |list| encode(&name, list, &origin()).version;
            prop_assert_eq!(version(&a) == version(&b), a == b);
        }

        #[test]
        fn no_bytes_make_it_panic(value in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = endpoints(&Any { type_url: TYPE_URL.into(), value });
        }
    }

    #[test]
    fn a_resource_without_our_metadata_is_refused() {
        let name: ServicePort = "checkout.shop:8080".parse().unwrap();
        let resource = Resource { metadata: None, ..encode(&name, &List::default(), &origin()) };
        assert_eq!(decode(&resource), Err(ListError::Metadata("epoch")));
    }
}
