//! The second hop: from other clusters' gateways to the exported services. It calls their cluster-local names, so a call
//! never leaves this cluster again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::HttpProtocolOptions;
use envoy_types::pb::envoy::config::listener::v3::FilterChain;
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::upgrade_config::ConnectConfig;
use envoy_types::pb::envoy::config::route::v3::route_action::{ClusterSpecifier, UpgradeConfig};
use envoy_types::pb::envoy::config::route::v3::route_match::{ConnectMatcher, PathSpecifier};
use envoy_types::pb::envoy::config::route::v3::{Route, RouteAction, RouteConfiguration, RouteMatch};
use portolan_core::catalog::served::{NameScope, PortRef};
use portolan_core::gateway::plan::{Backend, Upstream};
use portolan_topology::names::ServicePort;
use portolan_topology::policy::EffectivePolicy;

use super::{DESTINATION, PREFIX, PROBE, PROTOCOL, http, mtls};
use crate::resources::class::ClientClass::Envoy;
use crate::resources::gateway::{GatewayResources, cluster_name};
use crate::resources::matching::exact_header;
use crate::resources::route::{duration, every_request, forwarding, hash_policy};
use crate::resources::{Kind, retry, shard};

/// After this time, a connection takes no new calls. Its replacement has its certificate checked, and may reach another
/// Envoy behind a load balancer.
const MAX_AGE: Duration = Duration::from_secs(300);

pub(super) fn add(resources: &mut GatewayResources, at: SocketAddr, ports: &BTreeMap<ServicePort, Option<String>>) {
    let name = format!("{PREFIX}inbound");
    let mut manager = http::manager("inbound", http::rds(&name), vec![shard::filter()]);
    manager.common_http_protocol_options =
        Some(HttpProtocolOptions { max_connection_duration: Some(duration(MAX_AGE)), ..Default::default() });
    let chain = FilterChain {
        transport_socket: Some(mtls::server()),
        transport_socket_connect_timeout: Some(duration(Duration::from_secs(10))),
        ..http::chain(manager)
    };
    resources.add(Kind::Lds, &name, &http::listener(&name, "inbound", at, vec![chain]));

    let mut virtual_hosts = vec![
        http::answered(PROBE, 200, "ok"),
        http::answered("*", 503, "the other cluster does not export this service"),
    ];
    for (port, hash_header) in ports {
        let backend =
            Backend { service: port.service.clone(), port: PortRef::Number(port.port), scope: NameScope::Cluster };
        let clusters = [false, true].map(|http2| cluster_name(&Upstream { backend: backend.clone(), http2 }));
        resources.clusters.extend(clusters.iter().map(|name| name.as_str().into()));
        virtual_hosts.push(http::host(vec![port.to_string()], routes(clusters, hash_header.clone())));
    }
    let routes = RouteConfiguration {
        name: name.clone(),
        vhost_header: DESTINATION.to_owned(),
        virtual_hosts,
        request_headers_to_remove: [DESTINATION, PROTOCOL].map(str::to_owned).into(),
        // From a pod, this header would make the first gateway stop using this one.
        response_headers_to_remove: vec!["x-envoy-immediate-health-check-fail".to_owned()],
        ..RouteConfiguration::default()
    };
    resources.add(Kind::Rds, &name, &routes);
}

/// The client applies the policy's timeout and retries, so these routes repeat only calls that reached no pod.
fn routes(clusters: [String; 2], hash_header: Option<String>) -> Vec<Route> {
    let policy = EffectivePolicy { hash_header, ..EffectivePolicy::default() };
    let [http1, http2] = clusters.map(|cluster| RouteAction {
        hash_policy: hash_policy(&policy),
        ..forwarding(ClusterSpecifier::Cluster(cluster), None, retry::policy(None, Envoy), Envoy)
    });
    let terminate = UpgradeConfig {
        upgrade_type: "CONNECT".to_owned(),
        enabled: None,
        connect_config: Some(ConnectConfig::default()),
    };
    let tunnel = RouteAction { upgrade_configs: vec![terminate], ..http1.clone() };
    let is_tunnel =
        RouteMatch { path_specifier: Some(PathSpecifier::ConnectMatcher(ConnectMatcher {})), ..Default::default() };
    let is_http2 = RouteMatch {
        path_specifier: Some(PathSpecifier::Prefix(String::new())),
        headers: vec![exact_header(PROTOCOL, "HTTP/2")],
        ..Default::default()
    };
    vec![
        Route { r#match: Some(is_tunnel), ..every_request(Action::Route(tunnel)) },
        Route { r#match: Some(is_http2), ..every_request(Action::Route(http2)) },
        every_request(Action::Route(http1)),
    ]
}
