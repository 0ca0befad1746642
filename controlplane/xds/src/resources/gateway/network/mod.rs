//! The resources of a network gateway's Envoy. They come from the catalog, without Gateway API objects.
//!
//! A client's `:authority` may be a short name, or encrypted. So the port that it connects to selects the destination,
//! which the first gateway names to the second in a header. Between them, everything is HTTP/2 over mTLS: requests one
//! by one, and an application's own TLS as a CONNECT stream.

mod http;
mod inbound;
mod mtls;
mod outbound;
mod proxy;
mod watched_routes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use portolan_core::networks::{Destination, EnvoySpec, HEALTH_PORT};
use portolan_topology::names::{ClusterName, ServicePort};
use portolan_topology::topology::Topology;

pub use self::proxy::Proxied;
pub use self::watched_routes::WatchedRoutes;
use super::GatewayResources;
use super::envoys::Carried;

/// The start of every resource name. No namespace has a dot, so no Gateway's resources have it.
pub(super) const PREFIX: &str = "portolan.network/";
/// The path on the health port at which an Envoy answers unless it is draining.
pub const READY_PATH: &str = "/ready";

/// The headers in which the first gateway sends `SERVICE:PORT`, and the HTTP version that its client used.
const DESTINATION: &str = "x-portolan-destination";
const PROTOCOL: &str = "x-portolan-protocol";
/// The destination that the second gateway answers itself.
const PROBE: &str = "probe";

/// The path on the health port that is answered by the gateway of `cluster`.
pub fn probe_path(cluster: &ClusterName) -> String {
    format!("/clusters/{cluster}")
}

/// What all Envoys of a cluster's network gateway forward.
#[derive(Debug, Clone, PartialEq)]
pub struct NetworkPlan {
    pub topology: Arc<Topology>,
    /// The other networks' clusters that have a network gateway.
    pub peers: Vec<ClusterName>,
    /// The exported ports, each with the header by which its calls are hashed.
    pub inbound: BTreeMap<ServicePort, Option<String>>,
    /// The destination of each listening port.
    pub outbound: BTreeMap<u16, Destination>,
    /// The names that the forward proxy serves. `None` while their routes are unknown.
    pub proxied: Option<Vec<Proxied>>,
}

impl NetworkPlan {
    pub fn resources(&self, envoy: &EnvoySpec) -> GatewayResources {
        let (mut resources, at) = (GatewayResources::default(), |port| SocketAddr::new(envoy.address, port));
        mtls::add_secrets(&mut resources, &self.topology, &envoy.files);
        inbound::add(&mut resources, at(envoy.inbound_port), &self.inbound);
        for peer in self.peers.iter().filter_map(|name| self.topology.cluster(name)) {
            outbound::add_peer(&mut resources, &self.topology.name, peer);
        }
        outbound::add_health(&mut resources, at(HEALTH_PORT), &self.peers);
        let mut carried = Carried::default();
        carried.inbound.insert(envoy.inbound_port, self.inbound.keys().cloned().collect());
        for (port, destination) in self.outbound.iter().filter(|(_, to)| self.peers.contains(&to.cluster)) {
            outbound::add(&mut resources, at(*port), destination);
            carried.outbound.insert(*port);
        }
        if let Some(port) = envoy.proxy_port {
            proxy::add(&mut resources, at(port), self.proxied.as_deref());
        }
        GatewayResources { carried: Arc::new(carried), ..resources }
    }
}
