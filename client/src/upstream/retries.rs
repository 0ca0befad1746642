//! Limits a request's retries and computes their backoff.

use std::time::Duration;

use crate::routing::{Cluster, Passed};
use crate::xds::model::Retry;

/// Attempts of one request that reached no server. Each means that an endpoint had just died; so many at once mean something
/// else.
const UNTOUCHED: u32 = 16;

/// Why no server has done anything for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Untouched {
    /// No byte of it reached a living one.
    Unsent,
    /// One refused it, which has too much to do.
    Refused,
}

/// What one request has had of them.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    untouched: u32,
    /// A refusal was forgiven.
    refused: bool,
    paid: u32,
    /// Among those of its cluster that are tried again, from its first retry on.
    among: Option<Passed>,
}

impl Retries {
    /// Whether another may follow for nothing. After a refusal it may once, as with every gRPC client; what follows the next one
    /// is a retry, which the route allows and the budget pays for.
    pub(crate) fn is_free(&self, untouched: Untouched) -> bool {
        self.untouched < UNTOUCHED && !(self.refused && untouched == Untouched::Refused)
    }

    /// The same, and it does follow.
    pub(crate) fn untouched(&mut self, untouched: Untouched) -> bool {
        let free = self.is_free(untouched);
        self.untouched += 1;
        self.refused |= untouched == Untouched::Refused;
        free
    }

    /// How long to wait before another, which the cluster's budget pays for; `None`: there have been enough, of this request or
    /// of all.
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

/// Whether an HTTP/2 server says that it did nothing for a request: it refused the stream, or left before it came to it.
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
