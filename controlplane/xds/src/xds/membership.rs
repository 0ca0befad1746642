//! The gateway that an Envoy claims to belong to, and which of the gateway's resources it is served.

use std::sync::Arc;

use envoy_types::pb::envoy::config::core::v3::Node;
use portolan_core::gateway::objects::ObjectName;

use super::clients::Identity;
use super::inbox::Inbox;
use crate::resources::gateway::GatewayResources;
use crate::resources::gateway::book::{GatewayBook, GatewayWatch, GatewayWatcher};
use crate::resources::{Kind, Lookup};
pub use crate::xds_common::GATEWAY;
use crate::xds_common::metadata;
use crate::xds_common::principal::Principal;

/// A client's claim to belong to a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Membership {
    gateway: ObjectName,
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
        Some(Self { gateway, keys })
    }

    /// Subscribes `inbox` to changes of the gateway.
    pub(super) fn join(self, book: &Arc<GatewayBook>, inbox: &Arc<Inbox>) -> Joined {
        let watcher: Arc<dyn GatewayWatcher> = inbox.clone();
        let (resources, watch) = book.watch(&self.gateway, &watcher);
        Joined { resources, keys: self.keys, _watch: watch }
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
#[derive(Debug)]
pub(super) struct Joined {
    /// `None`: not known yet.
    resources: Option<Arc<GatewayResources>>,
    keys: bool,
    _watch: GatewayWatch,
}

impl Joined {
    /// The gateway's current resources, or `None` if they are not known yet.
    pub(super) fn resources(&self) -> Option<Arc<GatewayResources>> {
        self.resources.clone()
    }

    /// Replaces the gateway's resources.
    pub(super) fn take(&mut self, resources: Arc<GatewayResources>) {
        self.resources = Some(resources);
    }

    /// Looks up a gateway resource. Secrets are absent for a client that may not have private keys.
    pub(super) fn lookup(&self, kind: Kind, name: &Arc<str>) -> Lookup {
        match &self.resources {
            None => Lookup::Unknown,
            Some(_) if kind == Kind::Sds && !self.keys => Lookup::Absent(None),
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
