//! A model of one Envoy of a gateway between networks. It takes its listeners and routes from a replica of its cluster, and reports
//! the calls that it forwards to pods.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::config::listener::v3::Listener;
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::{Route, RouteConfiguration};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_connection_manager::RouteSpecifier;
use rustls::ClientConfig;

use super::client::node;
use super::net::ClusterNet;
use super::resources::{Backend, Group, decoded, groups, routes_of, socket};
use super::tally::Forwarded;
use super::xds::{self, Accepted, Names, Update, WILDCARD};
use crate::documents::HAND_WRITTEN;
use crate::history::Locality;

/// The port on which other clusters' gateways call.
pub const INBOUND_PORT: u16 = 15443;
/// The header in which the first Envoy names the service and port to the second.
const DESTINATION: &str = "x-portolan-destination";

/// What an Envoy's resources make it do.
#[derive(Debug, Default)]
pub struct Forwarding {
    pub listening: BTreeSet<u16>,
    /// By listening port, the cluster to which calls go, and their `SERVICE:PORT`.
    pub outbound: BTreeMap<u16, (usize, String)>,
    /// By `SERVICE:PORT`, or by host name in a hand-written gateway, where the calls from other networks go.
    pub inbound: BTreeMap<String, Backend>,
    /// The clusters whose gateways it can call.
    pub peers: BTreeSet<usize>,
}

impl Forwarding {
    /// A backend's own virtual host also matches it with any route.
    pub fn backend(&self, destination: &str) -> Option<&Backend> {
        self.inbound.get(destination).or_else(|| self.inbound.get(destination.split('@').next()?))
    }
}

pub struct Envoy {
    pub address: IpAddr,
    pub locality: Locality,
    pub net: ClusterNet,
    pub tls: Arc<ClientConfig>,
    pub forwarded: Rc<RefCell<Forwarded>>,
}

impl Envoy {
    /// Runs until its host crashes. Its resources outlive each connection.
    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        // Our bootstraps choose delta xDS, and users' own may not.
        let (mut resources, mut accepted) = (Resources::default(), Accepted::new(self.locality.zone == Some(0)));
        loop {
            let replica = self.net.backends.lock().next(self.net.cluster);
            if let Some(replica) = replica
                && let Ok(channel) = xds::connect(&self.net, replica, Some(self.tls.clone())).await
            {
                let subscribe = xds::subscribe(
                    channel.clone(),
                    self.node(),
                    &mut accepted,
                    || None,
                    |response| {
                        response.into_iter().for_each(|response| resources.accept(response));
                        self.net.world.lock().envoys.get_mut(&self.address).unwrap().forwarding =
                            resources.forwarding();
                        resources.subscriptions()
                    },
                );
                let calls = |_| self.forwarded.borrow_mut().remove(&self.address).unwrap_or_default().into_report();
                // The calls from before this connection are not reported.
                calls(0);
                let _ = tokio::try_join!(subscribe, xds::report(channel, self.node(), calls));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    fn node(&self) -> Node {
        let (id, address) = (self.net.host.clone(), self.address.to_string());
        if self.net.world.lock().clusters[self.net.cluster].hand_written {
            return node(id, "envoy", self.locality, [("gateway", HAND_WRITTEN)]);
        }
        let files = ["tls-cert", "tls-key", "tls-ca"].map(|key| (key, "/certificate"));
        node(id, "envoy", self.locality, files.into_iter().chain([("network-gateway", &*address)]))
    }
}

#[derive(Default)]
struct Resources {
    /// By port.
    listeners: BTreeMap<u16, RouteSpecifier>,
    routes: BTreeMap<String, RouteConfiguration>,
    /// The name of each cluster's assignment, unless it lists its endpoints itself.
    clusters: BTreeMap<String, Option<String>>,
    assignments: BTreeMap<String, Vec<Group>>,
}

impl Resources {
    fn accept(&mut self, response: &Update) {
        let listener = |it: Listener| (socket(it.address.as_ref()).port(), routes_of(it));
        let cluster = |it: Cluster| {
            let named = |name: String| if name.is_empty() { it.name.clone() } else { name };
            (it.name.clone(), it.eds_cluster_config.map(|eds| named(eds.service_name)))
        };
        match response.kind {
            0 => self.listeners = decoded(response).map(listener).collect(),
            1 => self.routes.extend(decoded::<RouteConfiguration>(response).map(|it| (it.name.clone(), it))),
            2 => self.clusters = decoded(response).map(cluster).collect(),
            _ => self.assignments.extend(decoded(response).map(groups)),
        }
    }

    /// Forgets the resources that it does not subscribe to.
    fn subscriptions(&mut self) -> Names {
        let named = |routes: &RouteSpecifier| match routes {
            RouteSpecifier::Rds(rds) => Some(rds.route_config_name.clone()),
            _ => None,
        };
        let routes: BTreeSet<_> = self.listeners.values().filter_map(named).collect();
        let assignments: BTreeSet<_> = self.clusters.values().flatten().cloned().collect();
        self.routes.retain(|name, _| routes.contains(name));
        self.assignments.retain(|name, _| assignments.contains(name));
        [[WILDCARD.to_owned()].into(), routes, [WILDCARD.to_owned()].into(), assignments]
    }

    fn forwarding(&self) -> Forwarding {
        let peers = self.clusters.keys().filter_map(|name| peer(name)).collect();
        let mut forwarding = Forwarding { peers, ..Forwarding::default() };
        for (port, routes) in &self.listeners {
            let routes = match routes {
                RouteSpecifier::Rds(rds) => self.routes.get(&rds.route_config_name),
                RouteSpecifier::RouteConfig(routes) => Some(routes),
                RouteSpecifier::ScopedRoutes(_) => panic!("the model has no scoped routes"),
            };
            // A listener starts once it has its routes.
            let Some(routes) = routes else { continue };
            forwarding.listening.insert(*port);
            for host in &routes.virtual_hosts {
                // A gRPC call is no CONNECT request, and matches the header of HTTP/2.
                let route = host.routes.iter().find(|it| it.r#match.as_ref().is_some_and(|it| !it.headers.is_empty()));
                if *port == INBOUND_PORT {
                    let backend = route.or(host.routes.first()).and_then(|it| self.backend(it));
                    forwarding
                        .inbound
                        .extend(host.domains.iter().filter_map(|it| Some((it.clone(), backend.clone()?))));
                } else {
                    forwarding.outbound.extend(host.routes.first().and_then(|it| Some((*port, destination(it)?))));
                }
            }
        }
        forwarding
    }

    fn backend(&self, route: &Route) -> Option<Backend> {
        let cluster = cluster_of(route)?.to_owned();
        let eds_name = self.clusters.get(&cluster)?.clone()?;
        Some(Backend { share: 1.0, groups: self.assignments.get(&eds_name)?.clone(), cluster, eds_name, retries: 0 })
    }
}

fn cluster_of(route: &Route) -> Option<&str> {
    let Some(Action::Route(action)) = &route.action else { return None };
    let Some(ClusterSpecifier::Cluster(name)) = &action.cluster_specifier else { return None };
    Some(name)
}

/// The number of the cluster whose gateways an xDS cluster lists.
fn peer(name: &str) -> Option<usize> {
    name.split_once("/peers/c")?.1.parse().ok()
}

fn destination(route: &Route) -> Option<(usize, String)> {
    let mut headers = route.request_headers_to_add.iter().filter_map(|it| it.header.as_ref());
    Some((peer(cluster_of(route)?)?, headers.find(|header| header.key == DESTINATION)?.value.clone()))
}
