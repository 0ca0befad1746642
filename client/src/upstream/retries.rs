//! Limits a request's retries and computes their backoff.

use std::time::Duration;

use crate::routing::{Cluster, Passed};
use crate::xds::model::Retry;

/// The limit on transparent retries per request. Each one suggests an endpoint that has just died; this many in a row
/// indicate another problem.
const UNTOUCHED: u32 = 16;

/// Why no server processed an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Untouched {
    /// No byte of the request reached a live server.
    Unsent,
    /// An overloaded server refused the stream.
    Refused,
}

/// The retry state of one request.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    untouched: u32,
    /// Whether the one transparent retry of a refused stream was used.
    refused: bool,
    paid: u32,
    /// The cluster's retry permit, held from the first retry on.
    among: Option<Passed>,
}

impl Retries {
    /// Whether a transparent retry is allowed. As in all gRPC clients, a refused stream gets one. After a second
    /// refusal, a retry needs the route's retry policy and is charged to the budget.
    pub(crate) fn is_free(&self, untouched: Untouched) -> bool {
        self.untouched < UNTOUCHED && !(self.refused && untouched == Untouched::Refused)
    }

    /// Like `is_free`, but also counts the attempt.
    pub(crate) fn untouched(&mut self, untouched: Untouched) -> bool {
        let free = self.is_free(untouched);
        self.untouched += 1;
        self.refused |= untouched == Untouched::Refused;
        free
    }

    /// Charges a retry to the cluster's budget and returns its backoff. Returns `None` if the request's or the
    /// cluster's retries are exhausted.
    pub(crate) fn wait<T, On>(&mut self, retry: &Retry<On>, cluster: &Cluster<T>) -> Option<Duration> {
        if self.paid >= retry.attempts {
            return None;
        }
        let among = match self.among.take() {
            Some(among) => among,
            None => cluster.retry()?,
        };
        if !cluster.budget.spend() {
            return None;
        }
        self.among = Some(among);
        let most = retry.base.saturating_mul(1 << self.paid.min(20)).min(retry.max);
        self.paid += 1;
        Some(most.mul_f64(cluster.balancer.rng().fraction()))
    }
}

/// Whether an HTTP/2 server indicated that it did not process a request, by REFUSED_STREAM or GOAWAY.
pub(crate) fn is_unprocessed(error: &h2::Error) -> bool {
    let refused = error.is_reset() && error.reason() == Some(h2::Reason::REFUSED_STREAM);
    error.is_remote() && (refused || error.is_go_away())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_refusal_is_forgiven_whatever_came_before_it() {
        let mut retries = Retries::default();
        assert!(retries.untouched(Untouched::Unsent));
        assert!(retries.untouched(Untouched::Refused));
        assert!(!retries.untouched(Untouched::Refused));
        assert!(retries.untouched(Untouched::Unsent));
    }
}
