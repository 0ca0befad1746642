//! HTTP/2 connections to endpoints, with optional TLS. They are opened before traffic arrives and reopened when they
//! close.
//!
//! One task per endpoint maintains its connections, adds more near the server's stream limit, and reports connectivity
//! to the balancer. PINGs detect dead peers. This module does not pick endpoints or retry requests.

pub(crate) mod backoff;
mod connector;
mod counters;
pub mod dial;
mod growth;
mod held;
mod http2;
mod liveness;
#[cfg(test)]
pub(crate) mod memory;
mod pem;
mod pool;
mod reconnect;
mod sent;
mod slot;
mod tls;
mod wire;

pub(crate) use self::connector::Connector;
pub(crate) use self::counters::{Cause, Tallied, Tally};
pub use self::dial::{Dial, Tcp, Transport};
pub(crate) use self::http2::Owed;
pub(crate) use self::pool::{Keep, Pool};
pub use self::slot::Slot;
pub(crate) use self::tls::server_name;
pub use self::tls::{Tls, TlsError};

use std::sync::Arc;

use crate::balancer::Balancer;

/// Starts the tasks that keep endpoints connected over HTTP/2.
pub(crate) fn reconnector(connector: Arc<Connector>, balancer: &Arc<Balancer<Slot>>) -> Keep<Slot> {
    let balancer = Arc::clone(balancer);
    Box::new(move |endpoint, stop| {
        tokio::spawn(reconnect::keep(endpoint, Arc::clone(&balancer), Arc::clone(&connector), stop));
    })
}

/// For tests: lets runnable tasks make progress without advancing the clock.
#[cfg(test)]
async fn settle() {
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
}
