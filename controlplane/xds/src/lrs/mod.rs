//! The load reporting service (LRS). [`service`] receives client reports. [`store`] keeps the last seconds of them, for
//! `portolan loads` and as evidence of cluster failures. Those of subscribed clients also feed path health and demand.

#[doc(hidden)] // For `portolan-chaos simulate`.
pub mod demand;
#[doc(hidden)]
pub mod evidence;
#[doc(hidden)]
pub mod feed;
mod identity;
pub mod known;
pub mod service;
pub mod store;
mod traffic;
mod window;
