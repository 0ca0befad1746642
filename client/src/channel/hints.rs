//! Per-call hints from the caller.

use std::sync::Arc;

use super::Hedge;
use crate::balancer::Cost;

/// Per-request options. Insert them into the request's extensions. The strategy receives them in its
/// [`RequestInfo`](crate::balancer::RequestInfo).
///
/// ```
/// # use portolan_client::channel::RequestHints;
/// let mut request = tonic::Request::new(());
/// request.extensions_mut().insert(RequestHints { hash: Some(42), ..RequestHints::default() });
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestHints {
    /// The affinity key. Hashing strategies send equal keys to the same endpoint. `None` uses the route's hash policy.
    pub hash: Option<u64>,
    /// The expected cost of the request.
    pub cost: Cost,
    /// Hashes of the prompt's prefixes, shortest first.
    pub prefix: Option<Arc<[u64]>>,
    /// The hedging policy. `None` uses the channel's. The HTTP layer never hedges.
    pub hedge: Option<Hedge>,
}
