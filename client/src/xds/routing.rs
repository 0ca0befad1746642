//! A service's ordered routes and the clusters that they reference.
//!
//! The configuration is immutable, so routing a call takes no lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::hashing::HashPolicy;
use super::matching::{RequestHead, RouteMatch};
use super::model::{Assignment, HttpFailures, Retry};

/// The last complete configuration of a service.
#[derive(Debug, Clone, PartialEq)]
pub struct Routing {
    /// The routes. The first match wins.
    pub routes: Arc<[Route]>,
    /// Every cluster that a route references.
    pub clusters: BTreeMap<Arc<str>, Result<Arc<Assignment>, NoCluster>>,
    /// The timeout for calls whose route sets none. With `None`, only the caller's deadline applies.
    pub timeout: Option<Duration>,
}

/// The reason that a cluster is unusable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoCluster {
    /// The missing or invalid resource, such as ``Cluster `checkout` ``.
    pub resource: Arc<str>,
    /// The cause, without a trailing period.
    pub reason: Arc<str>,
}

/// A route.
#[derive(Debug, Clone, PartialEq)]
pub struct Route {
    /// The match conditions.
    pub matches: RouteMatch,
    /// The forwarding action. With `None`, matching calls fail (`non_forwarding_action`, or an action that clients do
    /// not support).
    pub forward: Option<Forward>,
}

/// A route's forwarding action.
#[derive(Debug, Clone, PartialEq)]
pub struct Forward {
    /// The weighted clusters, in order. There is at least one.
    pub clusters: Vec<Share>,
    /// The route's timeout, if set. Zero means no timeout.
    pub timeout: Option<Duration>,
    /// The gRPC retry policy. With `None`, only calls that reached no server are retried.
    pub retry: Option<Retry>,
    /// The HTTP retry policy. With `None`, only requests that reached no server are retried.
    pub http_retry: Option<Retry<HttpFailures>>,
    /// The hash policies, for hashing strategies. May be empty.
    pub hash: Vec<HashPolicy>,
}

/// A weighted cluster of a route.
#[derive(Debug, Clone, PartialEq)]
pub struct Share {
    /// The cluster's name.
    pub cluster: Arc<str>,
    /// The weight, at least 1. The sum for a route is less than 2³².
    pub weight: u32,
}

/// The reason that a call cannot be routed. The messages match gRPC's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoRoute {
    /// No route matches.
    #[error("No matching route found in xDS route config")]
    NoMatch,
    /// The matching route has no forwarding action.
    #[error("Matching route has inappropriate action")]
    NotForwarding,
}

/// The route and cluster selected for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Routed {
    /// The route's index.
    pub route: usize,
    /// The index of the cluster in [`Forward::clusters`].
    pub share: usize,
}

impl Forward {
    /// Forwards to one cluster, with no timeout, retry or hash policy.
    #[must_use]
    pub fn to(cluster: impl Into<Arc<str>>) -> Self {
        Self {
            clusters: vec![Share { cluster: cluster.into(), weight: 1 }],
            timeout: None,
            retry: None,
            http_retry: None,
            hash: Vec::new(),
        }
    }

    /// Selects a cluster's index at random, by weight.
    fn share(&self, draw: &mut impl FnMut() -> u64) -> usize {
        if self.clusters.len() == 1 {
            return 0;
        }
        let sum: u64 = self.clusters.iter().map(|share| u64::from(share.weight)).sum();
        // The upper 64 bits of the product are always less than `sum`.
        let at = ((u128::from(draw()) * u128::from(sum)) >> 64) as u64;
        let mut until = 0;
        let ends = self.clusters.iter().position(|share| {
            until += u64::from(share.weight);
            at < until
        });
        ends.unwrap_or_default()
    }
}

/// Routes a call. `draw` returns 64 random bits and is called only when a random choice is needed.
///
/// # Errors
/// Fails if no route matches or the matching route has no forwarding action.
pub fn route(routes: &[Route], call: &impl RequestHead, draw: &mut impl FnMut() -> u64) -> Result<Routed, NoRoute> {
    let at = routes.iter().position(|route| route.matches.is_for(call, draw)).ok_or(NoRoute::NoMatch)?;
    let forward = routes[at].forward.as_ref().ok_or(NoRoute::NotForwarding)?;
    Ok(Routed { route: at, share: forward.share(draw) })
}

impl Routing {
    /// Routes every call to one cluster. `change` adjusts the forwarding action.
    #[must_use]
    pub fn with(assignment: Assignment, change: impl FnOnce(&mut Forward)) -> Self {
        let mut forward = Forward::to(Arc::clone(&assignment.cluster));
        change(&mut forward);
        let clusters = [(Arc::clone(&assignment.cluster), Ok(Arc::new(assignment)))].into();
        let route = Route { matches: RouteMatch::everything(), forward: Some(forward) };
        Self { routes: [route].into(), clusters, timeout: None }
    }

    /// Returns the assignments of the resolved clusters.
    pub fn assignments(&self) -> impl Iterator<Item = &Arc<Assignment>> {
        self.clusters.values().filter_map(|cluster| cluster.as_ref().ok())
    }
}

impl From<Assignment> for Routing {
    /// Routes every call to one cluster.
    fn from(assignment: Assignment) -> Self {
        Self::with(assignment, |_| ())
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use proptest::prelude::*;

    use super::super::matching::{Pattern, TextMatch};
    use super::*;

    struct Path(&'static str);

    impl RequestHead for Path {
        fn path(&self) -> &str {
            self.0
        }
        fn header(&self, _: &str) -> Option<Cow<'_, str>> {
            None
        }
    }

    fn exact(path: &str, forward: Option<Forward>) -> Route {
        let path = TextMatch { pattern: Pattern::Exact(path.to_owned()), ignore_case: false };
        Route { matches: RouteMatch { path, ..RouteMatch::everything() }, forward }
    }

    #[test]
    fn the_first_route_that_fits_takes_the_call() {
        let everything = |name| Route { matches: RouteMatch::everything(), forward: Some(Forward::to(name)) };
        let routes = [exact("/s/A", Some(Forward::to("a"))), exact("/s/B", None), everything("rest"), everything("x")];
        let to = |path| route(&routes, &Path(path), &mut || unreachable!("nothing here is left to chance"));
        assert_eq!(to("/s/A"), Ok(Routed { route: 0, share: 0 }));
        assert_eq!(to("/s/B"), Err(NoRoute::NotForwarding));
        assert_eq!(to("/s/C"), Ok(Routed { route: 2, share: 0 }));
        assert_eq!(route(&routes[..2], &Path("/s/C"), &mut || 0), Err(NoRoute::NoMatch));
    }

    proptest! {
        #[test]
        fn a_split_is_by_weight_and_whole(weights in proptest::collection::vec(1u32..1000, 1..6)) {
            let clusters = weights.iter().map(|weight| Share { cluster: "c".into(), weight: *weight }).collect();
            let forward = Forward { clusters, ..Forward::to("c") };
            let mut seen = vec![0u32; weights.len()];
            // With evenly spaced draws, each cluster must get its share to within one draw at either end.
            const DRAWS: u64 = 1 << 14;
            for i in 0..DRAWS {
                seen[forward.share(&mut || i * (u64::MAX / DRAWS))] += 1;
            }
            let sum: u32 = weights.iter().sum();
            for (seen, weight) in seen.iter().zip(&weights) {
                let part = f64::from(*weight) / f64::from(sum);
                prop_assert!((f64::from(*seen) / DRAWS as f64 - part).abs() <= 2.0 / DRAWS as f64, "{seen:?}");
            }
            prop_assert_eq!(forward.share(&mut || u64::MAX), weights.len() - 1);
        }
    }
}
