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
    #[error("cluster `{cluster}` is not in the topology `{topology}`; its clusters are: {known}")]
    UnknownCluster {
        /// Our cluster.
        cluster: ClusterName,
        /// The topology's name.
        topology: String,
        /// The clusters that it has.
        known: String,
    },
    /// This node is not among the cluster's.
    #[error("replica `{node}` is not in the cluster's replica list ({known}); check --node and --nodes")]
    UnknownNode {
        /// This node.
        node: NodeName,
        /// The nodes that there are.
        known: String,
    },
    /// Two nodes with one name.
    #[error("duplicate replica `{node}` in the cluster's replica list; check --nodes")]
    NodeTwice {
        /// The name.
        node: NodeName,
    },
    /// More than there are epochs for.
    #[error("a cluster can have at most {MAX_NODES} replicas, but --nodes lists {nodes}")]
    TooManyNodes {
        /// How many.
        nodes: usize,
    },
    /// The certificate is not this cluster's, or cannot be used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The peer port cannot be opened.
    #[error(
        "cannot listen for peers at {address}: {source}; stop the process that uses the port, or change --peer-addr"
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// The peer port's address is not known.
    #[error("cannot get the peer port's local address")]
    Address(#[source] io::Error),
    /// A record in the data directory cannot be read or written.
    #[error("cannot read record `{record}` in the data directory: {source}")]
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
