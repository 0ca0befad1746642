//! What control planes are to each other: identity, gossip, policy, endpoint lists and evidence of failure.
//!
//! [`start`] is the whole of it: facts and lists of this cluster go in, those of the others come out. Sockets, disk and
//! randomness are handed in; time is tokio's. Wall clocks are never compared. [`SimulatedMember`] is the gossiping part of it
//! alone, for fleets that are too large for connections.

pub mod certs;
mod coordinator;
pub mod disk;
mod error;
mod federation;
#[cfg(test)]
mod fixtures;
pub mod fleet;
mod gossip;
pub mod identity;
mod lists;
mod liveness;
pub mod model;
pub mod net;
pub mod nodes;
mod peers;
pub mod policy;
#[allow(missing_docs, unreachable_pub, dead_code, clippy::all, clippy::pedantic, reason = "generated")]
mod proto {
    tonic::include_proto!("portolan.peer.v1");
}
mod probe;
mod remote;
mod replicas;
mod store;
pub mod supervisor;
pub mod tls;

pub use coordinator::simulated::{GossipMessage, SimulatedMember};
pub use error::StartError;
pub use federation::{Config, Federation, PeerPort, start};
