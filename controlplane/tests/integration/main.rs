//! Whole control planes: in this process, as child processes, and in simulated time.
//!
//! All tests share one process. A test that sets the global log subscriber or signal handlers must run in a child process.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(unreachable_pub, reason = "a test binary exports nothing")]

mod benchmarks;
mod check;
mod cli;
mod common;
mod compatibility;
mod discovery;
mod events;
#[path = "../../benches/common/launch.rs"]
mod launch;
mod overrides;
mod policy_commands;
mod problems;
mod routes;
mod serve;
mod starting;
mod structure;
mod supervision;
mod what_if;
