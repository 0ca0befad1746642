//! Reduces Envoy's resources to what Armeria supports. Pure.
//!
//! From version 1.41, Armeria NACKs a resource with any field that it does not implement. Clusters and route actions are
//! therefore rebuilt from a list of fields, so that a new field for Envoy cannot reach it.

use std::cmp::Reverse;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::cluster::v3::cluster::CommonLbConfig;
use envoy_types::pb::envoy::config::cluster::v3::cluster::common_lb_config::{
    LocalityConfigSpecifier, LocalityWeightedLbConfig,
};
use envoy_types::pb::envoy::config::core::v3::{HealthStatus, Node};
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::{RetryPolicy, Route, RouteAction, RouteConfiguration};
use envoy_types::pb::envoy::r#type::v3::Percent;
use prost::Message;

use super::{Encoded, Kind, Lookup};

/// Starts the node ID of an Armeria client. Before 1.42, its bootstrap can have neither a user agent nor metadata.
pub const NODE_PREFIX: &str = "armeria-";

pub(crate) fn is_client(node: &Node) -> bool {
    match node.user_agent_name.as_str() {
        "" => node.id.starts_with(NODE_PREFIX),
        agent => agent.eq_ignore_ascii_case("armeria"),
    }
}

pub(super) fn reduce(lookup: Lookup) -> Lookup {
    match lookup {
        Lookup::Present(encoded) => Lookup::Present(resource(&encoded)),
        Lookup::Absent(placeholder) => Lookup::Absent(placeholder.as_ref().map(resource)),
        Lookup::Unknown => Lookup::Unknown,
    }
}

fn resource(encoded: &Encoded) -> Encoded {
    fn edit<M: Message + Default>(encoded: &Encoded, change: fn(M) -> M) -> Encoded {
        let bytes = change(M::decode(&encoded.bytes()[..]).expect("it was encoded from this type")).encode_to_vec();
        Encoded::wrap(encoded.kind(), encoded.name().clone(), encoded.assignment().clone(), &bytes)
    }
    match encoded.kind() {
        Kind::Cds => edit(encoded, cluster),
        Kind::Eds => edit(encoded, endpoints),
        Kind::Rds => edit(encoded, routes),
        Kind::Lds | Kind::Sds => encoded.clone(),
    }
}

/// Round robin by weight. Without protocol options, Armeria tries HTTP/2 and falls back to HTTP/1.1.
fn cluster(Cluster { name, cluster_discovery_type, eds_cluster_config, connect_timeout, .. }: Cluster) -> Cluster {
    let common_lb_config = Some(CommonLbConfig {
        healthy_panic_threshold: Some(Percent { value: 0.0 }),
        locality_config_specifier: Some(LocalityConfigSpecifier::LocalityWeightedLbConfig(LocalityWeightedLbConfig {})),
        ..CommonLbConfig::default()
    });
    Cluster {
        name,
        cluster_discovery_type,
        eds_cluster_config,
        connect_timeout,
        common_lb_config,
        ..Cluster::default()
    }
}

fn endpoints(mut assignment: ClusterLoadAssignment) -> ClusterLoadAssignment {
    assignment.policy.iter_mut().for_each(|policy| policy.drop_overloads.clear());
    for endpoint in assignment.endpoints.iter_mut().flat_map(|locality| &mut locality.lb_endpoints) {
        // Version 1.35 takes a draining endpoint for a healthy one.
        if endpoint.health_status() == HealthStatus::Draining {
            endpoint.set_health_status(HealthStatus::Unhealthy);
        }
    }
    assignment
}

fn routes(mut configuration: RouteConfiguration) -> RouteConfiguration {
    for host in &mut configuration.virtual_hosts {
        host.routes = std::mem::take(&mut host.routes).into_iter().filter_map(route).collect();
    }
    configuration
}

/// `None` for the final route that rejects requests, which Armeria does by itself.
fn route(Route { r#match, action, .. }: Route) -> Option<Route> {
    let Action::Route(RouteAction { cluster_specifier, timeout, retry_policy, .. }) = action? else { return None };
    let cluster_specifier = Some(match cluster_specifier? {
        // Before 1.41, every request to weighted clusters fails, and Armeria does not report its version.
        ClusterSpecifier::WeightedClusters(split) => ClusterSpecifier::Cluster(
            split.clusters.into_iter().min_by_key(|it| Reverse(it.weight.map(|weight| weight.value)))?.name,
        ),
        single => single,
    });
    let retry_policy =
        retry_policy.map(|RetryPolicy { retry_on, num_retries, per_try_timeout, retry_back_off, .. }| RetryPolicy {
            retry_on,
            num_retries,
            per_try_timeout,
            retry_back_off,
            ..RetryPolicy::default()
        });
    let action = RouteAction { cluster_specifier, timeout, retry_policy, ..RouteAction::default() };
    Some(Route { r#match, action: Some(Action::Route(action)), ..Route::default() })
}

#[cfg(test)]
mod tests {
    use envoy_types::pb::envoy::config::route::v3::WeightedCluster;
    use envoy_types::pb::envoy::config::route::v3::weighted_cluster::ClusterWeight;

    use super::*;
    use crate::resources::class::ClientClass::Envoy;
    use crate::resources::{cluster, retry, route};

    #[test]
    fn a_cluster_has_no_field_that_newer_versions_reject() {
        let full = cluster::present(
            &"a.b:1".into(),
            "a.b:2".into(),
            false,
            true,
            &Default::default(),
            Envoy,
            Default::default(),
        );
        let reduced = resource(&full);
        let it = Cluster::decode(&reduced.bytes()[..]).unwrap();
        assert_eq!(&**reduced.assignment(), "a.b:2");
        assert_eq!((it.circuit_breakers, it.lrs_server, it.outlier_detection), (None, None, None));
        assert_eq!((it.load_balancing_policy, it.common_lb_config.unwrap().update_merge_window), (None, None));
    }

    #[test]
    fn a_split_goes_to_its_heaviest_backend() {
        let backend = |(name, weight): (&str, u32)| ClusterWeight {
            name: name.to_owned(),
            weight: cluster::u32_value(weight),
            ..ClusterWeight::default()
        };
        let split =
            WeightedCluster { clusters: [("next", 20), ("main", 80)].map(backend).into(), ..Default::default() };
        let full =
            route::forwarding(ClusterSpecifier::WeightedClusters(split), None, retry::policy(None, Envoy), Envoy);
        let Some(Action::Route(it)) = route(route::every_request(Action::Route(full))).unwrap().action else {
            panic!()
        };
        assert_eq!(it.cluster_specifier, Some(ClusterSpecifier::Cluster("main".to_owned())));
        assert_eq!(it.retry_policy.unwrap().retry_priority, None);
    }

    #[test]
    fn another_library_in_a_pod_of_that_name_is_not_armeria() {
        let node = |agent: &str| Node { id: "armeria-0".into(), user_agent_name: agent.into(), ..Node::default() };
        assert!(is_client(&node("")) && !is_client(&node("gRPC Java")) && !is_client(&Node::default()));
    }
}
