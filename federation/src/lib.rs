//! Communication between control planes: identity and mTLS, gossip, endpoint lists, policy in Raft, and failure detection.
//!
//! [`start`] runs all of it. The caller publishes this cluster's state and endpoint lists, and receives those of the other
//! clusters. The network, the disk and the random source are injected, and time comes from tokio. Wall clocks are never
//! compared. [`SimulatedMember`] runs only the gossip, for simulated fleets that are too large for real connections.

#[doc(hidden)]
pub mod addressing;
pub mod certs;
#[doc(hidden)]
pub mod clock;
mod compat;
mod coordinator;
pub mod disk;
mod error;
pub mod exchange;
mod federation;
#[cfg(test)]
mod fixtures;
pub mod fleet;
#[cfg(any(test, feature = "fuzz"))]
#[doc(hidden)]
pub mod fuzz;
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
#[doc(hidden)]
pub mod remote_state;
mod replicas;
#[doc(hidden)]
pub mod simulation;
mod store;
pub mod supervisor;
pub mod tls;
pub mod tracked;

pub use coordinator::simulated::{GossipMessage, SimulatedMember};
pub use error::StartError;
pub use federation::{Config, Federation, Options, PeerPort, start, start_with};
pub use probe::{ProbeAnswer, any_answers, first_answer, may_probe};
