//! Load reports from clients (LRS): taken in by [`service`], kept in [`store`] as demand by source and as evidence of
//! which cluster is dead.

pub(crate) mod demand;
mod evidence;
pub mod known;
pub mod service;
pub mod store;
mod window;
