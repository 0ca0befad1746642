//! Reports the picked endpoint to the caller.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::xds::model::LocalityName;

/// The endpoint that an attempt of a call was sent to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Picked {
    /// The endpoint's address.
    pub address: SocketAddr,
    /// The endpoint's locality.
    pub locality: LocalityName,
    /// The priority that it was picked from; 0 is the highest.
    pub priority: u32,
    /// The attempt number, from 1. Transparent retries count.
    pub attempts: u32,
}

/// A callback that runs before each attempt of a call. Insert it into the request's extensions.
///
/// ```
/// # use portolan_client::channel::CallObserver;
/// let mut request = tonic::Request::new(());
/// request.extensions_mut().insert(CallObserver::new(|picked| println!("to {}", picked.address)));
/// ```
#[derive(Clone)]
pub struct CallObserver(Arc<dyn Fn(&Picked) + Send + Sync>);

impl CallObserver {
    /// Creates an observer from a callback, which must not block.
    pub fn new(callback: impl Fn(&Picked) + Send + Sync + 'static) -> Self {
        Self(Arc::new(callback))
    }

    pub(crate) fn notify(&self, picked: &Picked) {
        (self.0)(picked);
    }
}

impl std::fmt::Debug for CallObserver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CallObserver")
    }
}
