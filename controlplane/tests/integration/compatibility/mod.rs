//! Checks this version against the fixtures of each release (`tests/released/`), and the reference pages against this
//! version.

#![expect(clippy::unwrap_used, reason = "what a test cannot set up fails it")]

#[expect(dead_code, reason = "shared with other tests")]
#[path = "../common/mod.rs"]
mod common;
mod data;
mod fixture;
mod interface;
mod reference;
