//! Converts a plan into a ClusterLoadAssignment.

use std::collections::{BTreeMap, HashSet};

use envoy_types::pb::envoy::config::core::v3::{HealthStatus, Locality};
use envoy_types::pb::envoy::config::endpoint::v3::Endpoint as ProtoEndpoint;
use envoy_types::pb::envoy::config::endpoint::v3::cluster_load_assignment::Policy;
use envoy_types::pb::envoy::config::endpoint::v3::cluster_load_assignment::policy::DropOverload;
use envoy_types::pb::envoy::r#type::v3::FractionalPercent;
use envoy_types::pb::envoy::r#type::v3::fractional_percent::DenominatorType;
use envoy_types::pb::google::protobuf::value::Kind;
use envoy_types::pb::google::protobuf::{UInt32Value, Value};
use portolan_core::catalog::model::ServedService;
use portolan_topology::names::ZoneName;
use portolan_topology::plan::{PlannedLocality, Reason};
use portolan_topology::service::{Endpoint, Health};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use super::build::Recipient;
use super::groups::{self, Group};
use super::metadata::OrderedMetadata;
use super::server::socket_address;
use super::shard;
use super::variant::Variant;

/// In percent. Only the planner spills traffic: while one in a thousand of a locality's endpoints is healthy, Envoy
/// neither discounts its weight nor moves load to the next priority. gRPC ignores this factor.
const OVERPROVISIONING: u32 = 100_000;
/// The sum of the weights in a priority that has groups, at which rounding does not matter.
const SPLIT_WEIGHT: f64 = 1e8;
/// Multiplies the endpoint weights that carry a warm-up, so that each percent of it is a whole number.
const WARM_WEIGHT: f64 = 100.0;
/// A client that ignores weights gets no locality with less than this fraction of the largest weight. It would send a
/// failing path, which keeps a trickle of calls, as many as a healthy one.
const NEGLIGIBLE: f64 = 0.1;
/// Clients name it in the error of a dropped call, and in their load reports.
const DROP_CATEGORY: &str = "portolan_overload";

/// The served fields of Envoy's message. This and the next two types exist to hold [`OrderedMetadata`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct ClusterLoadAssignment {
    #[prost(string, tag = "1")]
    cluster_name: String,
    #[prost(message, repeated, tag = "2")]
    endpoints: Vec<LocalityLbEndpoints>,
    #[prost(message, optional, tag = "4")]
    policy: Option<Policy>,
}

#[derive(Clone, PartialEq, Message)]
struct LocalityLbEndpoints {
    #[prost(message, optional, tag = "1")]
    locality: Option<Locality>,
    #[prost(message, repeated, tag = "2")]
    lb_endpoints: Vec<LbEndpoint>,
    #[prost(message, optional, tag = "3")]
    load_balancing_weight: Option<UInt32Value>,
    #[prost(uint32, tag = "5")]
    priority: u32,
}

#[derive(Clone, PartialEq, Message)]
struct LbEndpoint {
    #[prost(message, optional, tag = "1")]
    endpoint: Option<ProtoEndpoint>,
    #[prost(int32, tag = "2")]
    health_status: i32,
    #[prost(message, optional, tag = "3")]
    metadata: Option<OrderedMetadata>,
    #[prost(message, optional, tag = "4")]
    load_balancing_weight: Option<UInt32Value>,
}

/// The ClusterLoadAssignment `name`.
///
/// Priorities are contiguous from 0 and non-empty, and each locality and address appears once. Otherwise clients NACK
/// the whole assignment.
pub(super) fn present(name: &str, service: &ServedService, to: Recipient<'_>) -> ClusterLoadAssignment {
    let mut seen = HashSet::new();
    let mut endpoints = Vec::new();
    let mut priority = 0;
    for planned in &service.plan.priorities {
        let mut localities = Vec::new();
        for planned in planned {
            let listed = service.endpoints.get(&planned.locality).map(|listed| listed.as_slice()).unwrap_or_default();
            // Clients NACK duplicate addresses, so only the first locality in plan order keeps one.
            let mut listed: Vec<_> = listed.iter().filter(|endpoint| seen.insert(endpoint.address)).collect();
            if let Some(keys) = to.hash_keys {
                // How many places an endpoint gets on a ring can depend on its position in the list.
                listed.sort_by_key(|endpoint| keys.get(&endpoint.address));
            }
            if !listed.is_empty() {
                localities.extend(groups::split(listed, service, to).into_iter().map(|group| (planned, group)));
            }
        }
        // grpc-java identifies a priority by its first locality. If that had been a standby, it would replace its
        // connections to all the others, and can lose a call while it does.
        localities.sort_by_key(|(planned, _)| matches!(planned.because, Reason::Ramping { from, to } if from < to));
        let weight = |(planned, group): &(&PlannedLocality, Group<'_>)| f64::from(planned.weight.get()) * group.share;
        if to.variant == Variant::TonicXds {
            let largest = localities.iter().map(weight).fold(0.0, f64::max);
            localities.retain(|entry| priority == 0 && weight(entry) >= NEGLIGIBLE * largest);
        }
        let is_split = localities.iter().any(|(_, group)| !group.suffix.is_empty());
        let scale = if is_split { SPLIT_WEIGHT / localities.iter().map(weight).sum::<f64>() } else { 1.0 };
        endpoints.extend(localities.iter().map(|entry @ (planned, group)| LocalityLbEndpoints {
            locality: Some(Locality {
                region:
                    to.outages.map_or_else(|| planned.locality.region.to_string(), |it| it.region(&planned.locality))
                        + &group.suffix,
                zone: planned.locality.zone.as_ref().map(ZoneName::to_string).unwrap_or_default(),
                sub_zone: planned.locality.cluster.to_string(),
            }),
            lb_endpoints: group.endpoints.iter().map(|it| lb_endpoint(it, planned.unhealthy, service, to)).collect(),
            load_balancing_weight: Some(UInt32Value { value: ((scale * weight(entry)).round() as u32).max(1) }),
            priority,
        }));
        priority += u32::from(!localities.is_empty());
    }
    assignment(name, endpoints, service.dropped)
}

/// An empty ClusterLoadAssignment, for a service that does not exist or has no endpoints.
pub(super) fn absent(name: &str) -> ClusterLoadAssignment {
    assignment(name, Vec::new(), 0.0)
}

fn assignment(name: &str, endpoints: Vec<LocalityLbEndpoints>, dropped: f64) -> ClusterLoadAssignment {
    let drops = (dropped > 0.0).then(|| DropOverload {
        category: DROP_CATEGORY.to_owned(),
        drop_percentage: Some(FractionalPercent {
            numerator: (dropped * 1e6).round() as u32,
            denominator: DenominatorType::Million.into(),
        }),
    });
    ClusterLoadAssignment {
        cluster_name: name.to_owned(),
        endpoints,
        policy: Some(Policy {
            overprovisioning_factor: Some(UInt32Value { value: OVERPROVISIONING }),
            drop_overloads: drops.into_iter().collect(),
            ..Policy::default()
        }),
    }
}

fn lb_endpoint(endpoint: &Endpoint, unhealthy: bool, service: &ServedService, to: Recipient<'_>) -> LbEndpoint {
    let health = match endpoint.health {
        _ if unhealthy => HealthStatus::Unhealthy,
        Health::Ready => HealthStatus::Healthy,
        Health::NotReady => HealthStatus::Unhealthy,
        Health::Draining => HealthStatus::Draining,
    };
    let mut weight = endpoint.weight.get();
    if !service.warming.is_empty() && to.variant.uses_picker(&service.policy) {
        let fraction = service.warming.get(&endpoint.address).map_or(1.0, |it| it.fraction);
        weight = ((f64::from(weight) * fraction * WARM_WEIGHT).round() as u32).max(1);
    }
    let hash_key = to.hash_keys.and_then(|keys| keys.get(&endpoint.address)).map(String::as_str);
    let mut fields = BTreeMap::new();
    for (name, text) in [(shard::KEY, endpoint.shard.as_deref()), ("hash_key", hash_key)] {
        fields.extend(text.map(|text| (name.to_owned(), Value { kind: Some(Kind::StringValue(text.to_owned())) })));
    }
    LbEndpoint {
        health_status: health.into(),
        load_balancing_weight: Some(UInt32Value { value: weight }),
        endpoint: Some(ProtoEndpoint { address: Some(socket_address(endpoint.address)), ..ProtoEndpoint::default() }),
        metadata: (!fields.is_empty()).then(|| OrderedMetadata::new(shard::NAMESPACE, fields)),
    }
}

/// A hash of an encoded assignment without its weights, and without the order of its localities, which may follow them.
pub(super) fn unweighted_hash(bytes: &[u8]) -> Option<u64> {
    let mut assignment = ClusterLoadAssignment::decode(bytes).ok()?;
    let localities = std::mem::take(&mut assignment.endpoints).into_iter().map(|mut locality| {
        locality.load_balancing_weight = None;
        locality.lb_endpoints.iter_mut().for_each(|it| it.load_balancing_weight = None);
        xxh3_64(&locality.encode_to_vec())
    });
    Some(localities.fold(xxh3_64(&assignment.encode_to_vec()), u64::wrapping_add))
}
