//! The per-service state shared by the gRPC channel and the HTTP layer: resolution, routing, in-flight tracking,
//! retries, metrics and explanations.

pub(crate) mod explain;
pub(crate) mod in_flight;
pub(crate) mod metrics;
pub(crate) mod picked;
pub(crate) mod reason;
pub(crate) mod replay;
pub(crate) mod retries;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use futures::future::select_ok;
use tokio::sync::watch;
use tokio::time::Instant;

use self::explain::{ClusterExplanation, Explanation, LastPick};
use self::metrics::{ClusterMetrics, Metrics};
use self::picked::Picked;
use self::reason::Reason;
use crate::ads::XdsClient;
use crate::balancer::{Pick, PickError};
use crate::connection::{Cause, Tallied};
use crate::routing::{AbortOnDrop, PATIENCE, Parts, Router, follow};
use crate::xds::model::{Assignment, Resolution};

/// Returns a constant resolution for a service with fixed addresses.
pub(crate) fn fixed(service: &str, addresses: impl IntoIterator<Item = SocketAddr>) -> watch::Receiver<Resolution> {
    // The receiver keeps the value after the sender is dropped.
    let (_source, resolutions) = watch::channel(Resolution::from(Assignment::of(service, addresses)));
    resolutions
}

/// The state shared by all handles to a service. Dropping it releases the clusters.
#[derive(Debug)]
pub(crate) struct Upstream<T> {
    /// The service name used in messages.
    pub(crate) service: Arc<str>,
    pub(crate) router: Arc<Router<T>>,
    /// The ADS client that resolves the service, if known.
    pub(crate) xds: Option<XdsClient>,
    last: Mutex<Option<LastPick>>,
    _driver: AbortOnDrop,
}

impl<T: Default + Send + Sync + 'static> Upstream<T> {
    /// Starts following `resolutions`. Requires a tokio runtime.
    pub(crate) fn new(
        service: &str,
        resolutions: watch::Receiver<Resolution>,
        xds: Option<XdsClient>,
        parts: Parts<T>,
    ) -> Self {
        // Invert the seed, so that the router's random sequence differs from those of its clusters.
        let router = Arc::new(Router::new(!parts.seed));
        let driver = AbortOnDrop::spawn(follow(resolutions, &router, parts));
        Self { service: service.into(), router, xds, last: Mutex::new(None), _driver: driver }
    }

    pub(crate) fn explain(&self) -> Explanation {
        let now = Instant::now();
        let clusters = self.router.clusters().iter().map(|cluster| ClusterExplanation::of(cluster, now)).collect();
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let nothing = self.router.nothing().map(|why| why.to_string());
        Explanation { service: Arc::clone(&self.service), clusters, last, nothing }
    }

    /// Waits until the target is resolved.
    ///
    /// # Errors
    /// Fails if the target cannot be resolved or no control plane responds in time.
    pub(crate) async fn known(&self) -> Result<(), PickError> {
        self.router.known(Instant::now() + PATIENCE).await?;
        self.router.nothing().map_or(Ok(()), Err)
    }

    /// Waits until an endpoint of any cluster is ready.
    ///
    /// # Errors
    /// Fails if no endpoint can become ready.
    pub(crate) async fn ready(&self) -> Result<(), PickError> {
        let mut changed = self.router.changes();
        loop {
            self.known().await?;
            let clusters = self.router.clusters();
            if clusters.is_empty() {
                // Either the clusters were just removed, and `known` will return the reason, or there are none yet.
                let _ = changed.changed().await;
                continue;
            }
            let ready = select_ok(clusters.iter().map(|cluster| cluster.balancer.serves().boxed()));
            tokio::select! {
                ready = ready => return ready.map(|((), _others)| ()),
                // The set of clusters changed, so wait on the new set.
                _ = changed.changed() => {}
            }
        }
    }
}

impl<T: Tallied> Upstream<T> {
    /// Records the start of attempt number `attempts` in the picked endpoint's counters, and saves the pick for
    /// `explain`.
    pub(crate) fn begin(&self, pick: &Pick<T>, attempts: u32, cause: Cause) -> (Picked, Reason) {
        let endpoint = pick.endpoint();
        endpoint.transport().tally().count(cause);
        let (address, locality) = (endpoint.address(), endpoint.place().locality.clone());
        let picked = Picked { address, locality, priority: pick.priority(), attempts };
        let pick = LastPick::new(pick, picked.clone());
        let reason = Reason::new(cause, &pick);
        // Skip the update under contention, since either of two concurrent picks will do.
        if let Ok(mut last) = self.last.try_lock() {
            *last = Some(pick);
        }
        (picked, reason)
    }

    pub(crate) fn metrics(&self) -> Metrics {
        let now = Instant::now();
        let clusters = self.router.clusters().iter().map(|cluster| ClusterMetrics::of(cluster, now)).collect();
        Metrics { service: Arc::clone(&self.service), clusters }
    }
}
