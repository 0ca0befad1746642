//! The second hop: from other clusters' gateways to the exported services. It calls their cluster-local names, so a call
//! never leaves this cluster again.

use std::net::SocketAddr;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::HttpProtocolOptions;
use envoy_types::pb::envoy::config::listener::v3::{FilterChain, FilterChainMatch, Listener};
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::route_match::PathSpecifier;
use envoy_types::pb::envoy::config::route::v3::{Route, RouteAction, RouteConfiguration, RouteMatch};
use portolan_core::catalog::call::Routed;
use portolan_core::catalog::served::{NameScope, PortRef};
use portolan_core::gateway::plan::{Backend, Upstream};
use portolan_core::networks::EnvoySpec;
use portolan_topology::policy::EffectivePolicy;
use portolan_topology::topology::Topology;

use super::profile::{self, Party};
use super::{DESTINATION, DRAINING, Inbound, PREFIX, PROBE, PROTOCOL, READY_PATH, http, mtls};
use crate::resources::class::ClientClass::Envoy;
use crate::resources::gateway::listener::tls_inspector;
use crate::resources::gateway::{GatewayResources, cluster_name};
use crate::resources::matching::exact_header;
use crate::resources::name::with_route;
use crate::resources::route::{duration, every_request, forwarding, hash_policy};
use crate::resources::{Kind, retry, shard};

/// After this time, a connection takes no new calls. Its replacement has its certificate checked, and may reach another
/// Envoy behind a load balancer.
const MAX_AGE: Duration = Duration::from_secs(300);

pub(super) fn add(resources: &mut GatewayResources, envoy: &EnvoySpec, topology: &Topology, ports: &Inbound) {
    let name = format!("{PREFIX}inbound");
    let ready = http::readiness(vec![exact_header(DESTINATION, PROBE), exact_header(":path", READY_PATH)]);
    let mut manager = http::manager("inbound", Party::Gateway, http::rds(&name), vec![ready, shard::filter()]);
    manager.common_http_protocol_options =
        Some(HttpProtocolOptions { max_connection_duration: Some(duration(MAX_AGE)), ..profile::requests() });
    let requests = FilterChain {
        transport_socket_connect_timeout: Some(duration(Duration::from_secs(10))),
        ..http::chain(manager)
    };
    // Envoy closes the connections of a chain that is removed or changed, so each cluster has its own, and names it by SNI.
    let own = topology.clusters().map(|peer| FilterChain {
        filter_chain_match: Some(FilterChainMatch { server_names: vec![peer.name.to_string()], ..Default::default() }),
        transport_socket: Some(mtls::server(&topology.name, [peer])),
        ..requests.clone()
    });
    // The gateways of 0.1.2 send no name.
    let any =
        FilterChain { transport_socket: Some(mtls::server(&topology.name, topology.clusters())), ..requests.clone() };
    let chains = own.chain([any]).collect();
    let at = SocketAddr::new(envoy.address, envoy.inbound_port);
    let listener = Listener {
        additional_addresses: http::also_at(envoy, at.port()),
        listener_filters: vec![tls_inspector()],
        ..http::listener(&name, "inbound", at, chains)
    };
    resources.add(Kind::Lds, &name, &listener);

    let mut virtual_hosts = vec![
        http::answered(PROBE, 200, "ok"),
        http::answered("*", 503, "the other cluster does not export this service"),
    ];
    for ((port, dialed), hash_header) in ports {
        let backend =
            Backend { service: port.service.clone(), port: PortRef::Number(port.port), scope: NameScope::Cluster };
        let routed = dialed.clone().map(|dialed| Routed { dialed, stable: None });
        let clusters = [false, true]
            .map(|http2| with_route(cluster_name(&Upstream { backend: backend.clone(), http2 }), routed.as_ref()));
        resources.clusters.extend(clusters.iter().map(|name| name.as_str().into()));
        // A route that this cluster has not heard of still leads to its backend.
        let domains =
            dialed.as_ref().map_or(vec![port.to_string(), format!("{port}@*")], |it| vec![format!("{port}@{it}")]);
        virtual_hosts.push(http::host(domains, routes(clusters, hash_header.clone())));
    }
    let routes = RouteConfiguration {
        name: name.clone(),
        vhost_header: DESTINATION.to_owned(),
        virtual_hosts,
        request_headers_to_remove: [DESTINATION, PROTOCOL].map(str::to_owned).into(),
        // From a pod, this header would make the first gateway stop using this one.
        response_headers_to_remove: vec![DRAINING.to_owned()],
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
    let is_http2 = RouteMatch {
        path_specifier: Some(PathSpecifier::Prefix(String::new())),
        headers: vec![exact_header(PROTOCOL, "HTTP/2")],
        ..Default::default()
    };
    let http2 = Route { r#match: Some(is_http2), ..every_request(Action::Route(http2)) };
    let (tunnel, http1) = (http::tunnel(http1.clone()), every_request(Action::Route(http1)));
    [tunnel, http2].into_iter().chain(http::repeating(&http1)).chain([http1]).collect()
}
