//! The forward proxy, for callers without xDS. It has the routes that an Envoy sidecar would get, for every known name, and
//! fetches a cluster at the first request that needs it.

use std::net::SocketAddr;

use envoy_types::pb::envoy::config::core::v3::Http1ProtocolOptions;
use envoy_types::pb::envoy::config::listener::v3::{FilterChain, FilterChainMatch, Listener};
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::{Route, RouteConfiguration};
use envoy_types::pb::envoy::extensions::filters::http::on_demand::v3::{OnDemand, OnDemandCds};
use envoy_types::pb::google::protobuf::BoolValue;
use envoy_types::util::pack_any;
use portolan_core::gateway::plan::Backend;
use portolan_core::networks::EnvoySpec;
use prost::Message;

use super::profile::{self, Party};
use super::{PREFIX, http};
use crate::resources::class::ClientClass::Envoy;
use crate::resources::gateway::GatewayResources;
use crate::resources::listener::over_ads;
use crate::resources::name::{NOWHERE, clusters_of};
use crate::resources::route::{clusters, forwarding};
use crate::resources::{Encoded, Kind, Lookup, retry, shard};

/// One port of a service or of a Pod, under its federated or its cluster-local names.
#[derive(Debug, Clone, PartialEq)]
pub struct Proxied {
    pub(super) domains: Vec<String>,
    pub(super) routes: Encoded,
    /// Set if a subscription to its endpoints shows that it has callers.
    pub(super) called: Option<Backend>,
}

pub(super) fn add(resources: &mut GatewayResources, envoy: &EnvoySpec, port: u16, proxied: Option<&[Proxied]>) {
    // A pod is called with the HTTP version that its caller used.
    let chains = [("http1", None), ("http2", Some("h2c".to_owned()))].map(|(version, protocol)| {
        let name = format!("{PREFIX}proxy/{version}");
        match proxied {
            Some(proxied) => resources.add(Kind::Rds, &name, &configuration(&name, proxied, protocol.is_none())),
            None => drop(resources.own.insert((Kind::Rds, name.as_str().into()), Lookup::Unknown)),
        }
        let on_demand = OnDemand { odcds: Some(OnDemandCds { source: Some(over_ads()), ..OnDemandCds::default() }) };
        let mut manager = http::manager(
            "proxy",
            Party::Caller,
            http::rds(&name),
            vec![shard::filter(), http::filter("on_demand", pack_any(on_demand))],
        );
        manager.strip_trailing_host_dot = true;
        manager.http_protocol_options =
            Some(Http1ProtocolOptions { allow_absolute_url: Some(BoolValue { value: true }), ..profile::http1() });
        let requests = FilterChainMatch { application_protocols: Vec::from_iter(protocol), ..Default::default() };
        FilterChain { filter_chain_match: Some(requests), ..http::chain(manager) }
    });
    let name = format!("{PREFIX}proxy");
    let listener = Listener {
        additional_addresses: http::also_at(envoy, port),
        listener_filters: vec![http::inspector()],
        continue_on_listener_filters_timeout: true,
        ..http::listener(&name, "proxy", SocketAddr::new(envoy.address, port), chains.into())
    };
    resources.add(Kind::Lds, &name, &listener);
    resources.is_proxy = true;
    resources.weighted.extend(proxied.into_iter().flatten().filter_map(|it| it.called.clone()));
}

fn configuration(name: &str, proxied: &[Proxied], http1: bool) -> RouteConfiguration {
    let host = |it: &Proxied| {
        let hosts = RouteConfiguration::decode(it.routes.bytes().clone()).unwrap_or_default().virtual_hosts;
        let mut routes = Vec::from_iter(hosts.into_iter().flat_map(|host| host.routes));
        for cluster in routes.iter_mut().flat_map(clusters).filter(|name| http1 && *name != NOWHERE) {
            let [_, over_http1] = clusters_of(cluster);
            *cluster = over_http1.to_string();
        }
        let repeating = |route: Route| http1.then(|| http::repeating(&route)).flatten().into_iter().chain([route]);
        // Routes cannot see into a tunnel, so it leads to the service itself.
        let [_, own] = clusters_of(it.routes.name());
        let tunnel = forwarding(ClusterSpecifier::Cluster(own.to_string()), None, retry::policy(None, Envoy), Envoy);
        http::host(it.domains.clone(), routes.into_iter().flat_map(repeating).chain([http::tunnel(tunnel)]).collect())
    };
    let unknown = http::answered(
        "*",
        502,
        "this proxy serves only known services, as NAME.NAMESPACE:PORT; add other hosts to NO_PROXY",
    );
    RouteConfiguration {
        name: name.to_owned(),
        virtual_hosts: proxied.iter().map(host).chain([unknown]).collect(),
        ..Default::default()
    }
}
