//! A client's locality, from its xDS node or the zone of its Kubernetes Node, validated against the topology.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use envoy_types::pb::envoy::config::core::v3::Node;
use portolan_topology::names::{ClusterName, Locality, ZoneName};
use portolan_topology::topology::Topology;
use tokio::sync::watch;

use super::principal::Principal;
use super::{KUBERNETES_NODE, metadata};

/// The zone of each Kubernetes Node of this cluster.
pub type NodeZones = watch::Receiver<Arc<HashMap<String, ZoneName>>>;

/// The longest name of a Kubernetes Node.
const MAX_NODE_NAME: usize = 253;

/// What a client says about its locality. Invalid names count as absent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeLocality {
    cluster: Option<ClusterName>,
    zone: Option<ZoneName>,
    kubernetes_node: Option<Box<str>>,
}

impl NodeLocality {
    pub(crate) fn of(node: &Node, principal: &Principal) -> Self {
        let zone = node.locality.as_ref().and_then(|locality| locality.zone.parse().ok());
        let kubernetes_node = principal.node.as_deref().or_else(|| metadata(node, KUBERNETES_NODE));
        let kubernetes_node = kubernetes_node.filter(|name| name.len() <= MAX_NODE_NAME).map(Box::from);
        Self { cluster: node.cluster.parse().ok(), zone, kubernetes_node }
    }

    /// The locality in the named cluster if `topology` has it, else in `own`. Without a zone of that cluster, a client in
    /// `own` gets the zone of its Kubernetes Node. `None`: `own` is not in the topology.
    pub(crate) fn locality(&self, topology: &Topology, own: &ClusterName, zones: &NodeZones) -> Option<Locality> {
        let cluster = self.cluster.as_ref().filter(|cluster| topology.cluster(cluster).is_some()).unwrap_or(own);
        let given = topology.locality(cluster, self.zone.as_ref())?;
        match &self.kubernetes_node {
            Some(name) if given.zone.is_none() && cluster == own => topology.locality(own, zones.borrow().get(&**name)),
            _ => Some(given),
        }
    }
}

/// The locality for which the calls of `client` are planned. Those that a network gateway has `forwarded` from another
/// network have no zone: their cluster counts on the capacity of all zones here, whichever Envoy they arrive at.
pub(crate) fn source_of(client: &Locality, forwarded: bool) -> Cow<'_, Locality> {
    if forwarded { Cow::Owned(Locality { zone: None, ..client.clone() }) } else { Cow::Borrowed(client) }
}
