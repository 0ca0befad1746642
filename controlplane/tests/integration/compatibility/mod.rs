//! Checks this version against the fixtures of each release (`tests/released/`), and the reference pages against this
//! version.

#[path = "../../released/commands.rs"]
mod commands;
mod data;
mod fixture;
mod interface;
mod reference;
