//! The reason for an attempt and its pick, as recorded in the attempt's tracing span.

use std::fmt;
use std::net::SocketAddr;

use super::explain::{Burden, LastPick};
use super::picked::Picked;
use crate::connection::Cause;

/// The cause of an attempt, and the endpoint that its pick was compared with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reason {
    cause: Cause,
    load: Burden,
    preferred_to: Option<(SocketAddr, Burden)>,
}

impl Reason {
    pub(crate) fn new(cause: Cause, pick: &LastPick) -> Self {
        Self { cause, load: pick.burden, preferred_to: pick.preferred_to }
    }

    /// Creates the attempt's tracing span.
    pub(crate) fn span(&self, service: &str, picked: &Picked) -> tracing::Span {
        let Picked { address, locality, priority, attempts } = picked;
        tracing::debug_span!("attempt", service, %address, %locality, priority, attempts, reason = %self)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self.cause {
            Cause::First => "first attempt",
            Cause::Retry => "retry",
            Cause::Untouched => "transparent retry",
            Cause::Hedge => "hedged attempt",
        };
        write!(f, "{cause}: {}", self.load)?;
        match &self.preferred_to {
            Some((other, theirs)) => write!(f, "; preferred to {other} with {theirs}"),
            None => write!(f, "; no other endpoint compared"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_why_there_is_an_attempt_and_why_there() {
        let load = |in_flight| Burden { in_flight, slowness: 1.0 };
        let other = (SocketAddr::from(([10, 0, 0, 1], 2)), load(3));
        let reason = Reason { cause: Cause::Hedge, load: load(1), preferred_to: Some(other) };
        assert_eq!(reason.to_string(), "hedged attempt: 1 in flight; preferred to 10.0.0.1:2 with 3 in flight");
        let reason = Reason { cause: Cause::First, preferred_to: None, ..reason };
        assert_eq!(reason.to_string(), "first attempt: 1 in flight; no other endpoint compared");
    }
}
