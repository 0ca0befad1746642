//! Whole federations on loopback.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(unreachable_pub, reason = "a test binary exports nothing")]

mod common;
mod faults;
mod federation;
mod formation;
mod kill;
mod lists;
