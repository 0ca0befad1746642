//! The routing table: the routes, and the cluster for each of their weighted destinations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Cluster;
use crate::balancer::PickError;
use crate::xds::hashing::hash;
use crate::xds::matching::RequestHead;
use crate::xds::routing::{Forward, NoCluster, NoRoute, Route, Routing, route};

/// Immutable. Updates replace the whole table.
#[derive(Debug)]
pub(super) enum Table<T> {
    /// The target is not resolved yet, for this reason.
    Pending(PickError),
    /// The target cannot be resolved.
    NotFound(NoCluster),
    Routes(Routes<T>),
}

#[derive(Debug)]
pub(super) struct Routes<T> {
    routes: Arc<[Route]>,
    timeout: Option<Duration>,
    clusters: BTreeMap<Arc<str>, Target<T>>,
    /// The clusters, indexed by route and then by weighted destination.
    targets: Box<[Box<[Target<T>]>]>,
}

/// A cluster, or why there is none.
pub(super) type Target<T> = Result<Arc<Cluster<T>>, NoCluster>;

/// Why a request cannot be routed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RoutingError {
    /// No route forwards the request.
    #[error(transparent)]
    Route(#[from] NoRoute),
    /// There is no endpoint.
    #[error(transparent)]
    Pick(#[from] PickError),
}

impl RoutingError {
    /// Whether the error is transient because the target is still pending.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self, Self::Pick(why) if why.may_pass())
    }
}

/// A request's cluster and route settings. Keeps the cluster and its connections alive.
#[derive(Debug)]
pub(crate) struct Routed<T> {
    pub(crate) cluster: Arc<Cluster<T>>,
    /// The route's timeout, or else the Listener's. `None` means no timeout.
    pub(crate) timeout: Option<Duration>,
    /// The request's hash from the route's hash policy.
    pub(crate) hash: Option<u64>,
    routes: Arc<[Route]>,
    route: usize,
}

impl<T> Routed<T> {
    /// The route's forwarding action.
    pub(crate) fn forward(&self) -> Option<&Forward> {
        self.routes[self.route].forward.as_ref()
    }
}

impl<T> Table<T> {
    pub(super) fn of(routing: &Routing, clusters: BTreeMap<Arc<str>, Target<T>>) -> Self {
        let unknown = |name: &Arc<str>| {
            let reason = "not referenced by any served route".into();
            Err(NoCluster { resource: format!("Cluster `{name}`").into(), reason })
        };
        let targets = |route: &Route| {
            let shares = route.forward.iter().flat_map(|forward| &forward.clusters);
            shares
                .map(|share| clusters.get(&share.cluster).cloned().unwrap_or_else(|| unknown(&share.cluster)))
                .collect()
        };
        let targets = routing.routes.iter().map(targets).collect();
        Self::Routes(Routes { routes: Arc::clone(&routing.routes), timeout: routing.timeout, clusters, targets })
    }

    pub(super) fn clusters(&self) -> impl Iterator<Item = &Arc<Cluster<T>>> {
        let clusters = match self {
            Self::Routes(table) => Some(&table.clusters),
            Self::Pending(_) | Self::NotFound(_) => None,
        };
        clusters.into_iter().flat_map(BTreeMap::values).filter_map(|target| target.as_ref().ok())
    }

    /// Returns the reason that the target is pending, if it is.
    pub(super) fn pending(&self) -> Option<PickError> {
        if let Self::Pending(why) = self { Some(why.clone()) } else { None }
    }

    pub(super) fn nothing(&self) -> Option<PickError> {
        match self {
            Self::Pending(why) => Some(why.clone()),
            Self::NotFound(why) => Some(none(why)),
            Self::Routes(table) if table.clusters.values().any(Result::is_ok) => None,
            Self::Routes(table) => table.clusters.values().find_map(|target| target.as_ref().err()).map(none),
        }
    }
}

impl<T: Default + Send + Sync + 'static> Table<T> {
    #[inline]
    pub(super) fn route(
        &self,
        request: &impl RequestHead,
        channel: u64,
        draw: &mut impl FnMut() -> u64,
    ) -> Result<Routed<T>, RoutingError> {
        let table = match self {
            Self::Routes(table) => table,
            Self::Pending(why) => return Err(why.clone().into()),
            Self::NotFound(why) => return Err(none(why).into()),
        };
        let at = route(&table.routes, request, draw)?;
        let cluster = table.targets[at.route][at.share].as_ref().map_err(none)?;
        let forward = table.routes[at.route].forward.as_ref();
        let route_timeout = forward.and_then(|forward| forward.timeout);
        let timeout = route_timeout.or(table.timeout).filter(|timeout| !timeout.is_zero());
        let hash = forward.and_then(|forward| hash(&forward.hash, request, channel));
        let cluster = cluster.shard(request).unwrap_or_else(|| Arc::clone(cluster));
        Ok(Routed { cluster, timeout, hash, routes: Arc::clone(&table.routes), route: at.route })
    }
}

fn none(why: &NoCluster) -> PickError {
    PickError::NotFound { resource: Arc::clone(&why.resource), reason: Arc::clone(&why.reason) }
}
