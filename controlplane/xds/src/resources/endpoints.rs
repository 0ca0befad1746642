//! Converts a plan into a ClusterLoadAssignment.

use std::collections::HashSet;

use envoy_types::pb::envoy::config::core::v3::{HealthStatus, Locality};
use envoy_types::pb::envoy::config::endpoint::v3::cluster_load_assignment::Policy;
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterLoadAssignment, Endpoint as ProtoEndpoint, LbEndpoint, LocalityLbEndpoints,
};
use envoy_types::pb::google::protobuf::UInt32Value;
use portolan_core::catalog::model::ServedService;
use portolan_topology::names::ZoneName;
use portolan_topology::plan::{PlannedLocality, Reason};
use portolan_topology::service::{Endpoint, Health};

use super::class::ClientClass;
use super::groups::{self, Group};
use super::outages::Outages;
use super::server::socket_address;
use super::shard;

/// In percent. Only the planner spills traffic: while one in a thousand of a locality's endpoints is healthy, Envoy
/// neither discounts its weight nor moves load to the next priority. gRPC ignores this factor.
const OVERPROVISIONING: u32 = 100_000;
/// The sum of the weights in a priority that has groups, at which rounding does not matter.
const SPLIT_WEIGHT: f64 = 1e8;

/// The ClusterLoadAssignment `name`.
///
/// Priorities are contiguous from 0 and non-empty, and each locality and address appears once. Otherwise clients NACK
/// the whole assignment.
pub(super) fn present(
    name: &str,
    service: &ServedService,
    class: ClientClass,
    outages: &Outages,
) -> ClusterLoadAssignment {
    let mut seen = HashSet::new();
    let mut endpoints = Vec::new();
    let mut priority = 0;
    for planned in &service.plan.priorities {
        let mut localities = Vec::new();
        for planned in planned {
            let listed = service.endpoints.get(&planned.locality).map(|listed| listed.as_slice()).unwrap_or_default();
            // Clients NACK duplicate addresses, so only the first locality in plan order keeps one.
            let listed: Vec<_> = listed.iter().filter(|endpoint| seen.insert(endpoint.address)).collect();
            if !listed.is_empty() {
                localities.extend(groups::split(listed, service, class).into_iter().map(|group| (planned, group)));
            }
        }
        // grpc-java identifies a priority by its first locality. If that had been a standby, it would replace its
        // connections to all the others, and can lose a call while it does.
        localities.sort_by_key(|(planned, _)| matches!(planned.because, Reason::Ramping { from, to } if from < to));
        let weight = |(planned, group): &(&PlannedLocality, Group<'_>)| f64::from(planned.weight.get()) * group.share;
        let is_split = localities.iter().any(|(_, group)| !group.suffix.is_empty());
        let scale = if is_split { SPLIT_WEIGHT / localities.iter().map(weight).sum::<f64>() } else { 1.0 };
        endpoints.extend(localities.iter().map(|entry @ (planned, group)| LocalityLbEndpoints {
            locality: Some(Locality {
                region: outages.region(&planned.locality) + &group.suffix,
                zone: planned.locality.zone.as_ref().map(ZoneName::to_string).unwrap_or_default(),
                sub_zone: planned.locality.cluster.to_string(),
            }),
            lb_endpoints: group.endpoints.iter().map(|endpoint| lb_endpoint(endpoint, planned.unhealthy)).collect(),
            load_balancing_weight: Some(UInt32Value { value: ((scale * weight(entry)).round() as u32).max(1) }),
            priority,
            ..LocalityLbEndpoints::default()
        }));
        priority += u32::from(!localities.is_empty());
    }
    assignment(name, endpoints)
}

/// An empty ClusterLoadAssignment, for a service that does not exist or has no endpoints.
pub(super) fn absent(name: &str) -> ClusterLoadAssignment {
    assignment(name, Vec::new())
}

fn assignment(name: &str, endpoints: Vec<LocalityLbEndpoints>) -> ClusterLoadAssignment {
    ClusterLoadAssignment {
        cluster_name: name.to_owned(),
        endpoints,
        policy: Some(Policy {
            overprovisioning_factor: Some(UInt32Value { value: OVERPROVISIONING }),
            ..Policy::default()
        }),
        ..ClusterLoadAssignment::default()
    }
}

fn lb_endpoint(endpoint: &Endpoint, unhealthy: bool) -> LbEndpoint {
    let health = match endpoint.health {
        _ if unhealthy => HealthStatus::Unhealthy,
        Health::Ready => HealthStatus::Healthy,
        Health::NotReady => HealthStatus::Unhealthy,
        Health::Draining => HealthStatus::Draining,
    };
    LbEndpoint {
        health_status: health.into(),
        load_balancing_weight: Some(UInt32Value { value: endpoint.weight.get() }),
        host_identifier: Some(HostIdentifier::Endpoint(ProtoEndpoint {
            address: Some(socket_address(endpoint.address)),
            ..ProtoEndpoint::default()
        })),
        metadata: endpoint.shard.as_deref().map(shard::metadata),
    }
}
