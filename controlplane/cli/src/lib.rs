//! Part of Portolan's control plane: the command line and HTML reports.
//!
//! This crate is internal, and any release may change it. Depend on `portolan-controlplane` instead.

pub mod cli;
#[doc(hidden)]
pub mod report;
