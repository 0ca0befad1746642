//! The `portolan-chaos` binary, drills under its load, the scenario schema and the Dockerfile.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod drill;
mod image;
mod program;
mod schema;

const PROGRAM: &str = env!("CARGO_BIN_EXE_portolan-chaos");
