//! Local overrides in whole control planes: the commands on loopback, and replicas, restarts and expiry in simulated time.

mod commands;
mod replicas;
mod simulation;
