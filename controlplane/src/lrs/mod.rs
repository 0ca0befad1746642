//! The load reporting service (LRS). [`service`] receives client reports, and [`store`] aggregates them into demand by
//! source locality and evidence of cluster failures.

pub(crate) mod demand;
mod evidence;
pub mod known;
pub mod service;
pub mod store;
mod window;
