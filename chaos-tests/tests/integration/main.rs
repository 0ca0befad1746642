//! The `portolan-chaos` binary, drills under its load, the scenario schema, the Dockerfile and the features of builds.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[cfg(feature = "suites")]
#[path = "../../../controlplane/tests/released/commands.rs"]
mod commands;
mod drill;
mod features;
mod image;
mod program;
mod schema;

const PROGRAM: &str = env!("CARGO_BIN_EXE_portolan-chaos");
