//! The gateway that an Envoy claims to belong to, and which of the gateway's resources it is served.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Node;
use portolan_core::gateway::objects::ObjectName;
use portolan_core::networks::{ADDRESS_KEY, Destination, EnvoySpec, Platform};
use portolan_federation::identity::SpiffeId;
use portolan_topology::names::{ClusterName, ZoneName};
use tokio::time::{Sleep, sleep};
use tonic::Status;

use super::clients::Identity;
use super::inbox::Inbox;
use super::protocol::holding::Holding;
use crate::resources::gateway::GatewayResources;
use crate::resources::gateway::book::{GatewayBook, GatewayWatch, GatewayWatcher};
use crate::resources::gateway::envoys::{Envoys, Registration, Role};
use crate::resources::gateway::network::assignment;
use crate::resources::{Kind, Lookup};
pub use crate::xds_common::GATEWAY;
use crate::xds_common::metadata;
use crate::xds_common::principal::Principal;

/// A reconnecting Envoy sends all its requests at once, so they arrive within this time.
const FIRST_REQUESTS: Duration = Duration::from_secs(10);

/// A client's claim to belong to a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Membership {
    role: Role,
    /// Whether it may have the gateway's private keys.
    keys: bool,
}

impl Membership {
    /// Reads the claim from `node`'s metadata. `None` if the node names no valid gateway.
    pub(super) fn of(node: &Node, identity: &Identity, principal: &Principal, trust_domain: &str) -> Option<Self> {
        let gateway: ObjectName = metadata(node, GATEWAY)?.parse().ok()?;
        let peer = &identity.peer;
        let keys = may_have_keys(&gateway, principal, trust_domain);
        if !keys {
            tracing::warn!(
                node = identity.node, %gateway, identity = peer.identity.as_deref(), address = peer.address.as_deref(),
                "withholding private keys from this client: its identity must be in the trust domain `{trust_domain}`, \
                 and name the gateway or its namespace",
            );
        }
        Some(Self { role: Role::Gateway(gateway), keys })
    }

    /// Reads a claim to belong to the network gateway of `cluster`. Clients would send their calls to such an Envoy, so
    /// it needs that gateway's identity.
    pub(super) fn of_network(
        node: &Node,
        principal: &Principal,
        trust_domain: &str,
        cluster: &ClusterName,
    ) -> Result<Option<Self>, Status> {
        if metadata(node, ADDRESS_KEY).is_none() {
            return Ok(None);
        }
        let expected = SpiffeId::of_network_gateway(trust_domain, cluster);
        if principal.identity.as_ref() != Some(&expected) {
            return Err(Status::permission_denied(format!(
                "a network gateway needs a client certificate for {expected}"
            )));
        }
        let spec = EnvoySpec::from_metadata(|key| metadata(node, key)).map_err(Status::invalid_argument)?;
        Ok(Some(Self { role: Role::Network(spec), keys: true }))
    }

    /// Subscribes `inbox` to changes of the gateway.
    pub(super) fn join(
        self,
        zone: Option<ZoneName>,
        book: &Arc<GatewayBook>,
        envoys: &Arc<Envoys>,
        inbox: &Arc<Inbox>,
    ) -> Box<Joined> {
        let watcher: Arc<dyn GatewayWatcher> = inbox.clone();
        let (resources, watch) = match &self.role {
            Role::Gateway(name) => Some(book.watch(name, &watcher)).unzip(),
            Role::Network(_) => (None, None),
        };
        let platform = if let Role::Network(spec) = &self.role { Some(spec.platform) } else { None };
        let (resources, registration) = (resources.flatten(), envoys.register(self.role, zone, watcher));
        let (keys, held, opening) = (self.keys, Arc::default(), Some(Box::pin(sleep(FIRST_REQUESTS))));
        Box::new(Joined { resources, is_acked: false, keys, held, opening, platform, registration, _watch: watch })
    }
}

/// Any client with a federation certificate may fetch routes and endpoints. Private keys need an identity in
/// `trust_domain`: `…/gateway/NAMESPACE/NAME`, a workload in the gateway's namespace (`…/ns/NAMESPACE/…`), or the trial
/// identity `…/client/dev`. A client without an identity must connect over loopback.
fn may_have_keys(gateway: &ObjectName, principal: &Principal, trust_domain: &str) -> bool {
    let Some(identity) = &principal.identity else {
        return principal.address.is_some_and(|address| address.ip().to_canonical().is_loopback());
    };
    let path = identity.path();
    identity.trust_domain() == trust_domain
        && (path == "/client/dev"
            || path == format!("/gateway/{gateway}")
            || path.starts_with(&format!("/ns/{}/", gateway.namespace)))
}

/// A client's subscription to its gateway, for the lifetime of its stream.
pub(super) struct Joined {
    /// `None`: not known yet.
    resources: Option<Arc<GatewayResources>>,
    keys: bool,
    /// Whether the Envoy has ACKed all of `resources`.
    is_acked: bool,
    registration: Registration,
    /// `None` for a network gateway, whose Envoys each get their own resources.
    _watch: Option<GatewayWatch>,
    /// Set for a network gateway.
    pub(super) platform: Option<Platform>,
    /// The outbound ports that it had when it connected. Clients may still call them, so none gets another destination.
    held: Arc<BTreeMap<u16, Destination>>,
    /// Ends after [`FIRST_REQUESTS`].
    opening: Option<Pin<Box<Sleep>>>,
}

impl Joined {
    /// Returns true once, when the Envoy has had time to request everything that it holds.
    pub(super) fn has_just_opened(&mut self, cx: &mut Context<'_>) -> bool {
        self.opening.take_if(|timer| timer.as_mut().poll(cx).is_ready()).is_some()
    }

    /// The gateway's current resources, or `None` if they are not known yet.
    pub(super) fn resources(&self) -> Option<Arc<GatewayResources>> {
        self.resources.clone()
    }

    /// Replaces the gateway's resources.
    pub(super) fn take(&mut self, resources: Arc<GatewayResources>) {
        (self.resources, self.is_acked) = (Some(resources), false);
    }

    pub(super) fn is_network(&self) -> bool {
        self.platform.is_some()
    }

    /// Notes the `listeners` that the Envoy has from an earlier stream.
    pub(super) fn holds<'a>(&mut self, listeners: impl Iterator<Item = &'a String>) {
        let held = BTreeMap::from_iter(listeners.filter_map(|name| assignment(name)));
        if self.is_network() && !held.is_empty() {
            self.held = Arc::new(held);
            self.registration.holds(&self.held);
        }
    }

    fn is_reassigned(&self, listener: &str) -> bool {
        assignment(listener).is_some_and(|(port, to)| self.held.get(&port).is_some_and(|held| *held != to))
    }

    /// Records when the Envoy has ACKed all listeners, routes and clusters, and every Secret that it asked for.
    pub(super) fn check_acks(&mut self, holdings: impl Fn(Kind) -> Vec<Holding>) {
        let Some(resources) = self.resources.as_ref().filter(|_| !self.is_acked) else { return };
        self.is_acked = [Kind::Sds, Kind::Rds, Kind::Lds, Kind::Cds].into_iter().all(|kind| {
            let held = BTreeMap::from_iter(holdings(kind).into_iter().map(|it| (it.name, it.accepted)));
            resources.members(kind).iter().all(|name| match (self.lookup(kind, name), held.get(name)) {
                (Lookup::Present(current), Some(accepted)) => accepted.as_ref() == Some(&current),
                _ if kind == Kind::Sds => true,
                // Only the forward proxy's routes are withheld from a network gateway.
                (Lookup::Unknown, _) => self.is_network(),
                (_, accepted) => accepted.is_some_and(Option::is_some),
            })
        });
        if self.is_acked {
            self.registration.acked(resources);
        }
    }

    /// Looks up a gateway resource. Secrets are absent for a client that may not have private keys.
    pub(super) fn lookup(&self, kind: Kind, name: &Arc<str>) -> Lookup {
        match &self.resources {
            None => Lookup::Unknown,
            Some(_) if kind == Kind::Sds && !self.keys => Lookup::Absent(None),
            Some(_) if kind == Kind::Lds && self.is_reassigned(name) => Lookup::Absent(None),
            Some(resources) => resources.lookup(kind, name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_for_the_gateways_own_envoys() {
        let gateway = "shop/edge".parse().unwrap();
        let of = |identity: Option<&str>, address: &str| {
            let (address, identity) = (address.parse().ok(), identity.map(|it| it.parse().unwrap()));
            may_have_keys(&gateway, &Principal { address, identity, ..Principal::default() }, "test")
        };
        for identity in ["gateway/shop/edge", "ns/shop/sa/envoy", "client/dev"] {
            assert!(of(Some(&format!("spiffe://test/{identity}")), "10.0.0.1:1"), "{identity}");
            assert!(!of(Some(&format!("spiffe://other/{identity}")), "127.0.0.1:1"), "{identity}");
        }
        for identity in ["gateway/shop/edge2", "gateway/other/edge", "ns/shopping/sa/envoy", "client/x", "cluster/a"] {
            assert!(!of(Some(&format!("spiffe://test/{identity}")), "127.0.0.1:1"), "{identity}");
        }
        assert!(of(None, "127.0.0.1:1") && of(None, "[::1]:1") && of(None, "[::ffff:127.0.0.1]:1"));
        assert!(!of(None, "10.0.0.1:1"));
    }
}
