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
    /// The cluster is not in any region of the topology.
    #[error("cluster `{cluster}` is not in the topology `{topology}`; its clusters are: {known}")]
    UnknownCluster {
        /// Our cluster.
        cluster: ClusterName,
        /// The topology's name.
        topology: String,
        /// The clusters that it has.
        known: String,
    },
    /// This replica is not in the cluster's replica list.
    #[error("replica `{node}` is not in the cluster's replica list ({known}); check --node and --nodes")]
    UnknownNode {
        /// This replica.
        node: NodeName,
        /// The listed replicas.
        known: String,
    },
    /// Two replicas have the same name.
    #[error("duplicate replica `{node}` in the cluster's replica list; check --nodes")]
    NodeTwice {
        /// The name.
        node: NodeName,
    },
    /// There are more replicas than the epoch numbering supports.
    #[error("a cluster can have at most {MAX_NODES} replicas, but --nodes lists {nodes}")]
    TooManyNodes {
        /// The number of replicas.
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
        /// The underlying error.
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
        /// The underlying error.
        source: io::Error,
    },
    /// The policy subsystem failed to start.
    #[error(transparent)]
    Policy(#[from] policy::StartError),
}
