//! Runs one reconnect task for each endpoint that the balancer wants connected.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::balancer::{Balancer, Endpoint};

/// Starts an endpoint's reconnect task, which ends when the receiver's sender is dropped.
pub(crate) type Keep<T> = Box<dyn Fn(Arc<Endpoint<T>>, oneshot::Receiver<()>) + Send>;

/// The reconnect tasks of one balancer. Dropping the pool stops them all.
pub(crate) struct Pool<T> {
    balancer: Arc<Balancer<T>>,
    keep: Keep<T>,
    kept: HashMap<SocketAddr, Kept<T>>,
    /// The balancer's `wanted_version` that `kept` reflects.
    version: Option<u64>,
}

struct Kept<T> {
    endpoint: Arc<Endpoint<T>>,
    /// Dropping this stops the task.
    _stop: oneshot::Sender<()>,
}

impl<T> Pool<T> {
    pub(crate) fn new(balancer: Arc<Balancer<T>>, keep: Keep<T>) -> Self {
        Self { balancer, keep, kept: HashMap::new(), version: None }
    }

    /// Starts and stops tasks so that exactly the wanted endpoints have one. Requires a tokio runtime.
    pub(crate) fn reconcile(&mut self) {
        // Read the version before the endpoints, so that a change in between is picked up next time.
        let version = Some(self.balancer.wanted_version());
        if std::mem::replace(&mut self.version, version) == version {
            return;
        }
        let mut before = std::mem::take(&mut self.kept);
        for endpoint in self.balancer.wanted() {
            let address = endpoint.address();
            let same = before.remove(&address).filter(|kept| Arc::ptr_eq(&kept.endpoint, &endpoint));
            self.kept.insert(address, same.unwrap_or_else(|| self.start(endpoint)));
        }
    }

    fn start(&self, endpoint: Arc<Endpoint<T>>) -> Kept<T> {
        let (stop, stopped) = oneshot::channel();
        (self.keep)(Arc::clone(&endpoint), stopped);
        Kept { endpoint, _stop: stop }
    }
}
