//! Gossiped cluster state: what a cluster publishes, how it spreads, and how received values are merged.
//!
//! [`publish`], [`state`], [`digest`] and [`lag`] are pure. [`transport`] carries chitchat's messages over the peer port, and
//! [`node`] runs chitchat.

mod digest;
pub(crate) mod key;
pub(crate) mod lag;
pub(crate) mod node;
pub(crate) mod publish;
pub(crate) mod state;
mod transport;
pub(crate) mod value;
mod values;

#[cfg(any(test, feature = "fuzz"))]
pub(crate) use transport::fuzz_message;
