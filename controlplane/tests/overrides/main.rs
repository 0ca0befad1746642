//! Local overrides in whole control planes: the commands on loopback, and replicas, restarts and expiry in simulated time.
#![allow(clippy::unwrap_used, reason = "a failure here is the test's failure")]
#![allow(unreachable_pub, reason = "modules of a test")]

mod commands;
#[allow(dead_code, reason = "shared with other tests")]
#[path = "../common/mod.rs"]
mod common;
#[path = "../fleet/net.rs"]
mod net;
mod replicas;
mod simulation;
