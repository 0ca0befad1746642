//! Endpoint selection within the drawn locality: the trait that strategies implement, and the default strategy.

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use super::Candidates;
use crate::orca::OrcaReport;

/// Request attributes available to a strategy.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestInfo<'a> {
    /// The affinity key. Hashing strategies send equal keys to the same endpoint.
    pub hash: Option<u64>,
    /// The expected cost of the request.
    pub cost: Cost,
    /// Hashes of the prompt's prefixes, shortest first.
    pub prefix: &'a [u64],
    /// Endpoints where this request already failed. They are skipped while an alternative exists. If a strategy picks
    /// one, it is called again with a different hash and no prefix.
    pub avoid: &'a [SocketAddr],
}

/// The cost of a request, in a unit of the strategy's choice, such as tokens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// The cost until the first response byte.
    pub first: u32,
    /// The cost from the first response byte to the end.
    pub rest: u32,
}

/// The outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The endpoint handled the request.
    Success,
    /// The request failed because of the endpoint.
    Failure,
    /// The caller cancelled the request. This does not affect the endpoint's health.
    Cancelled,
}

/// A finished request, as passed to [`Strategy::ended`].
#[derive(Debug, Clone, Copy)]
pub struct End<'a> {
    /// The outcome.
    pub outcome: Outcome,
    /// The time since the request started, if the transport measured it.
    pub latency: Option<Duration>,
    /// The server's ORCA load report.
    pub report: Option<&'a OrcaReport>,
    /// The expected cost of the request.
    pub cost: Cost,
    /// Whether [`Strategy::answered`] was called for this request.
    pub answered: bool,
}

/// An endpoint of a locality, as passed to [`Strategy::table`].
#[derive(Debug, Clone, Copy)]
pub struct Member<N> {
    /// The endpoint's address.
    pub address: SocketAddr,
    /// The endpoint's weight, at least 1.
    pub weight: u32,
    /// The state returned by [`Strategy::node`].
    pub node: N,
}

/// The result of [`Strategy::choose`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// The index of the chosen candidate.
    pub at: usize,
    /// The index of the candidate that lost the comparison, if there was one.
    pub over: Option<usize>,
}

/// Chooses among the usable endpoints of a locality.
///
/// Most strategies only override [`Strategy::load`]: two candidates are drawn, and the one with less load per weight
/// wins. A strategy that overrides [`Strategy::choose`] should call [`Candidates::accepts`] for any candidate that it
/// did not [draw](Candidates::draw). Otherwise an endpoint gets its full share during slow start or while failing.
///
/// All methods except [`Strategy::node`] and [`Strategy::table`] run for every request, and should not lock or
/// allocate.
///
/// ```
/// use std::net::SocketAddr;
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
/// use portolan_client::balancer::{Cost, End, Member, RequestInfo, Strategy};
///
/// /// Picks the candidate with fewer outstanding tokens.
/// #[derive(Debug)]
/// struct FewestTokens;
///
/// impl Strategy for FewestTokens {
///     type Node = Arc<AtomicU32>;
///     type Table = ();
///
///     fn node(&self, _: SocketAddr) -> Self::Node {
///         Arc::default()
///     }
///     fn table(&self, _: &[Member<Self::Node>]) {}
///     fn load(&self, tokens: &Self::Node, _in_flight: u32, _: &RequestInfo<'_>) -> f64 {
///         f64::from(tokens.load(Relaxed))
///     }
///     fn started(&self, tokens: &Self::Node, request: &RequestInfo<'_>) {
///         tokens.fetch_add(request.cost.first + request.cost.rest, Relaxed);
///     }
///     fn ended(&self, tokens: &Self::Node, end: &End<'_>) {
///         tokens.fetch_sub(end.cost.first + end.cost.rest, Relaxed);
///     }
/// }
/// ```
pub trait Strategy: fmt::Debug + Send + Sync + 'static {
    /// Per-endpoint state, typically an `Arc` or `()`. It is kept while the endpoint is assigned, even if its locality
    /// or priority changes.
    type Node: Clone + Send + Sync + 'static;
    /// Per-locality state that is rebuilt when the endpoints change, such as a hash ring, or `()`.
    type Table: Send + Sync + 'static;

    /// Creates the state for a newly assigned endpoint.
    fn node(&self, address: SocketAddr) -> Self::Node;

    /// Builds the table for a locality. `members` is in candidate order.
    fn table(&self, members: &[Member<Self::Node>]) -> Self::Table;

    /// Like [`Strategy::table`], with the hashes of the keys that the control plane gives some members in place of their
    /// addresses.
    #[doc(hidden)]
    fn table_with_hash_keys(&self, members: &[Member<Self::Node>], _keys: &HashMap<SocketAddr, u64>) -> Self::Table {
        self.table(members)
    }

    /// Returns an endpoint's load, which must not be negative. Loads are divided by weight before they are compared.
    fn load(&self, node: &Self::Node, in_flight: u32, request: &RequestInfo<'_>) -> f64 {
        let _ = (node, request);
        f64::from(in_flight)
    }

    /// Chooses the candidate for a request. The default takes the better of two by [`Strategy::load`].
    fn choose(
        &self,
        candidates: &Candidates<'_, Self::Node>,
        table: &Self::Table,
        request: &RequestInfo<'_>,
    ) -> Choice {
        let _ = table;
        candidates.two_choices(|at| self.load(candidates.node(at), candidates.in_flight(at), request))
    }

    /// Returns a 64-bit value that replaces the random draw of a locality, so that equal requests reach the same
    /// locality. Values are mapped to localities by share. `None` draws at random.
    fn affinity(&self, request: &RequestInfo<'_>) -> Option<u64> {
        let _ = request;
        None
    }

    /// Called when a request starts at the endpoint.
    fn started(&self, node: &Self::Node, request: &RequestInfo<'_>) {
        let _ = (node, request);
    }

    /// Called at the first response byte, with the time since the request started.
    fn answered(&self, node: &Self::Node, after: Duration, cost: Cost) {
        let _ = (node, after, cost);
    }

    /// Called when the request ends, exactly once for each call to [`Strategy::started`].
    fn ended(&self, node: &Self::Node, end: &End<'_>) {
        let _ = (node, end);
    }
}

/// Least request, the default strategy. It draws a weighted random endpoint and uses it if it is idle and not slow.
/// Otherwise it compares up to 16 endpoints by `(in flight + 1) / weight × slowness` and picks the lowest.
///
/// Slowness is the endpoint's recent latency relative to its fastest peers, as measured by this client, with a
/// tolerance of 25%. The search stops at an idle endpoint that is not slow and has at least the weight of the first
/// draw, so shares follow the weights at any concurrency.
///
/// Two choices would suffice if a client knew each server's load. One client among a hundred sees only a few requests
/// and latencies, so the better of two is often poor (see `cargo bench --bench quality`). The strategy uses only local
/// measurements, never delayed or untrusted server reports. If the transport reports no latencies, it is plain least
/// request.
#[derive(Debug, Clone, Copy, Default)]
pub struct LeastRequest;

impl Strategy for LeastRequest {
    type Node = ();
    type Table = ();

    fn node(&self, _: SocketAddr) {}

    fn table(&self, _: &[Member<()>]) {}
}
