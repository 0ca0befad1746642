//! Errors that prevent a federation from starting.

use std::io;
use std::net::SocketAddr;

use portolan_topology::names::{ClusterName, NodeName};

use crate::model::MAX_NODES;
use crate::policy;
use crate::tls::CredentialsError;

/// Why a federation cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The cluster stands in no region of the topology.
    #[error("cluster `{cluster}` is not in the topology `{topology}`; it has: {known}")]
    UnknownCluster {
        /// Our cluster.
        cluster: ClusterName,
        /// The topology's name.
        topology: String,
        /// The clusters that it has.
        known: String,
    },
    /// This node is not among the cluster's.
    #[error("node `{node}` is not among the nodes of its cluster: {known}; see --node and --nodes")]
    UnknownNode {
        /// This node.
        node: NodeName,
        /// The nodes that there are.
        known: String,
    },
    /// Two nodes with one name.
    #[error("node `{node}` stands twice among the nodes of its cluster; see --nodes")]
    NodeTwice {
        /// The name.
        node: NodeName,
    },
    /// More than there are epochs for.
    #[error("a cluster has at most {MAX_NODES} nodes; --nodes names {nodes}")]
    TooManyNodes {
        /// How many.
        nodes: usize,
    },
    /// The certificate is not this cluster's, or cannot be used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The peer port cannot be opened.
    #[error("cannot listen for peers at {address}: {source}; another process may have the port, see --peer-addr")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// The peer port's address is not known.
    #[error("the peer port does not say its address")]
    Address(#[source] io::Error),
    /// A record in the data directory cannot be read or written.
    #[error("record `{record}` of the data directory: {source}")]
    Disk {
        /// The record.
        record: String,
        /// Why.
        source: io::Error,
    },
    /// Policy does not start.
    #[error(transparent)]
    Policy(#[from] policy::StartError),
}
