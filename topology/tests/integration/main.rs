//! The estimator and planner in a closed loop, and the JSON Schemas.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(unreachable_pub, reason = "a test binary exports nothing")]

mod closed_loop;
mod schemas;
