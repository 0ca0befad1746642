//! The resources of a network gateway's Envoy. They come from the catalog, without Gateway API objects.
//!
//! A client's `:authority` may be a short name, or encrypted. So the port that it connects to selects the destination,
//! which the first gateway names to the second in a header. Between them, everything is HTTP/2 over mTLS: requests one
//! by one, and anything else, such as an application's own TLS, as a CONNECT stream.

mod http;
mod inbound;
mod mtls;
mod outbound;
pub mod profile;
mod proxy;
mod tunnels;
mod watched_routes;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use portolan_core::networks::{Destination, EnvoySpec, HEALTH_PORT};
use portolan_topology::names::{ClusterName, ServicePort};
use portolan_topology::topology::Topology;

pub(crate) use self::outbound::assignment;
pub use self::proxy::Proxied;
pub use self::tunnels::Tunnels;
pub use self::watched_routes::{Pods, WatchedRoutes};
use super::GatewayResources;
use super::envoys::Carried;

/// The start of every resource name. No namespace has a dot, so no Gateway's resources have it.
pub(super) const PREFIX: &str = "portolan.network/";
/// The path on the health port at which an Envoy answers unless it is draining.
pub const READY_PATH: &str = "/ready";
/// The cluster of Envoy's own admin interface, in its bootstrap.
pub const ADMIN_CLUSTER: &str = "portolan.network/admin";

/// The headers in which the first gateway sends [`Destination::header`], and the HTTP version that its client used.
const DESTINATION: &str = "x-portolan-destination";
const PROTOCOL: &str = "x-portolan-protocol";
/// The response header with which a draining Envoy makes other gateways leave it.
const DRAINING: &str = "x-envoy-immediate-health-check-fail";
/// The destination that the second gateway answers itself.
const PROBE: &str = "probe";

/// The path on the health port that is answered by the gateway of `cluster`.
pub fn probe_path(cluster: &ClusterName) -> String {
    format!("/clusters/{cluster}")
}

/// The exported ports, also with each port whose routes lead to them in other clusters, and the header by which those calls
/// are hashed.
pub type Inbound = BTreeMap<(ServicePort, Option<ServicePort>), Option<String>>;

/// What all Envoys of a cluster's network gateway forward.
#[derive(Debug, Clone, PartialEq)]
pub struct NetworkPlan {
    pub topology: Arc<Topology>,
    pub cluster: ClusterName,
    /// How often the open connections of an Envoy to a peer have stopped answering.
    pub stalls: BTreeMap<(IpAddr, ClusterName), u32>,
    /// The other networks' clusters that have a network gateway.
    pub peers: Vec<ClusterName>,
    pub inbound: Inbound,
    /// The destination of each listening port.
    pub outbound: BTreeMap<u16, Destination>,
    /// The names that the forward proxy serves. `None` while their routes are unknown.
    pub proxied: Option<Vec<Proxied>>,
}

impl NetworkPlan {
    pub fn resources(&self, envoy: &EnvoySpec) -> GatewayResources {
        let (mut resources, at) = (GatewayResources::default(), |port| SocketAddr::new(envoy.address, port));
        mtls::add_secrets(&mut resources, &envoy.files);
        inbound::add(&mut resources, envoy, &self.topology, &self.inbound);
        for peer in self.peers.iter().filter_map(|name| self.topology.cluster(name)) {
            let stalls = self.stalls.get(&(envoy.address, peer.name.clone())).copied().unwrap_or_default();
            outbound::add_peer(&mut resources, &self.topology.name, &self.cluster, peer, stalls);
        }
        outbound::add_health(&mut resources, at(HEALTH_PORT), &self.peers);
        let inherited = self.inbound.keys().filter_map(|(port, dialed)| Some((port.clone(), dialed.clone()?)));
        let mut carried = Carried { inherited: inherited.collect(), ..Carried::default() };
        carried.inbound.insert(envoy.inbound_port, self.inbound.keys().map(|(port, _)| port.clone()).collect());
        for (port, destination) in self.outbound.iter().filter(|(_, to)| self.peers.contains(&to.cluster)) {
            outbound::add(&mut resources, at(*port), destination);
            carried.outbound.insert(*port);
        }
        if let Some(port) = envoy.proxy_port {
            proxy::add(&mut resources, envoy, port, self.proxied.as_deref());
        }
        GatewayResources { carried: Arc::new(carried), ..resources }
    }
}
