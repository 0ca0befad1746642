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

/// What a service comes to whose addresses do not change.
pub(crate) fn fixed(service: &str, addresses: impl IntoIterator<Item = SocketAddr>) -> watch::Receiver<Resolution> {
    // A source that is gone leaves its last word.
    let (_source, resolutions) = watch::channel(Resolution::from(Assignment::of(service, addresses)));
    resolutions
}

/// What all handles to a service share. Dropped, it lets go of the clusters.
#[derive(Debug)]
pub(crate) struct Upstream<T> {
    /// The service, as messages name it.
    pub(crate) service: Arc<str>,
    pub(crate) router: Arc<Router<T>>,
    /// What resolves its name, if that is known.
    pub(crate) xds: Option<XdsClient>,
    last: Mutex<Option<LastPick>>,
    _driver: AbortOnDrop,
}

impl<T: Default + Send + Sync + 'static> Upstream<T> {
    /// Follows whatever `resolutions` holds. In a runtime only.
    pub(crate) fn new(
        service: &str,
        resolutions: watch::Receiver<Resolution>,
        xds: Option<XdsClient>,
        parts: Parts<T>,
    ) -> Self {
        // Other draws than its clusters make.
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

    /// Waits until it is known what the name comes to.
    ///
    /// # Errors
    /// It comes to nothing, or no control plane has said in time.
    pub(crate) async fn known(&self) -> Result<(), PickError> {
        self.router.known(Instant::now() + PATIENCE).await?;
        self.router.nothing().map_or(Ok(()), Err)
    }

    /// Waits until an endpoint of any cluster can be sent to.
    ///
    /// # Errors
    /// None can be.
    pub(crate) async fn ready(&self) -> Result<(), PickError> {
        let mut changed = self.router.changes();
        loop {
            self.known().await?;
            let clusters = self.router.clusters();
            if clusters.is_empty() {
                // They have just gone, and it is known why; or there are none yet.
                let _ = changed.changed().await;
                continue;
            }
            let ready = select_ok(clusters.iter().map(|cluster| cluster.balancer.serves().boxed()));
            tokio::select! {
                ready = ready => return ready.map(|((), _others)| ()),
                // Other clusters may be those that get ready.
                _ = changed.changed() => {}
            }
        }
    }
}

impl<T: Tallied> Upstream<T> {
    /// An attempt begins at the endpoint that was picked for it: the `attempts`th of its request. It is counted there, and
    /// remembered to be explained.
    pub(crate) fn begin(&self, pick: &Pick<T>, attempts: u32, cause: Cause) -> (Picked, Reason) {
        let endpoint = pick.endpoint();
        endpoint.transport().tally().count(cause);
        let (address, locality) = (endpoint.address(), endpoint.place().locality.clone());
        let picked = Picked { address, locality, priority: pick.priority(), attempts };
        let pick = LastPick::new(pick, picked.clone());
        let reason = Reason::new(cause, &pick);
        // When two requests do so at the same moment, one of them is as good as the other.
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
