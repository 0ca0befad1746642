//! Local overrides in whole control planes: the commands on loopback, and replicas, restarts and expiry in simulated time.
#![allow(clippy::unwrap_used, reason = "a failure here is the test's failure")]
#![allow(unreachable_pub, reason = "a test binary exports nothing")]

mod commands;
#[allow(dead_code, reason = "other test binaries use the rest of this module")]
#[path = "../common/mod.rs"]
mod common;
#[path = "../fleet/net.rs"]
mod net;
mod replicas;
mod simulation;
