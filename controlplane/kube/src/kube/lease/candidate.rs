//! One replica's Lease election logic. Pure: the caller supplies the time and makes the API requests.

use std::time::Duration;

use tokio::time::Instant;

use super::Timing;

/// The fields of a Lease that the election uses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Record {
    /// The holder's identity, or `None` if the Lease was released.
    pub(super) holder: Option<String>,
    /// How long the Lease is valid without a renewal.
    pub(super) duration: Duration,
    /// How often the holder has changed.
    pub(super) transitions: u32,
    /// The renewal time. It is compared only for equality.
    pub(super) renewed: String,
}

/// A replica's next action on a Lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Act {
    /// The Lease does not exist. Create it with this replica as the holder.
    Create,
    /// The Lease is ours, free or expired. Write this replica as the holder, conditional on the version that was read.
    Take {
        /// The transition count to write.
        transitions: u32,
    },
    /// Another replica holds the Lease.
    Wait,
}

/// A replica that competes for a Lease.
#[derive(Debug)]
pub(super) struct Candidate {
    identity: String,
    timing: Timing,
    /// The last record read, and when it was first seen.
    seen: Option<(Record, Instant)>,
    /// When the last successful renewal was sent. That precedes the write, so the expiry is conservative.
    renewed: Option<Instant>,
}

impl Candidate {
    pub(super) fn new(identity: String, timing: Timing) -> Self {
        Self { identity, timing, seen: None, renewed: None }
    }

    /// The next action after reading `found`. `now` must be taken after the response, so that a record's age is never
    /// overestimated.
    pub(super) fn next(&mut self, found: Option<&Record>, now: Instant) -> Act {
        let Some(found) = found else {
            // The Lease was deleted, so the next replica to create it holds it.
            (self.seen, self.renewed) = (None, None);
            return Act::Create;
        };
        let since = match &self.seen {
            Some((seen, since)) if seen == found => *since,
            _ => {
                self.seen = Some((found.clone(), now));
                now
            }
        };
        match &found.holder {
            Some(holder) if *holder == self.identity => Act::Take { transitions: found.transitions },
            Some(_) => {
                self.renewed = None;
                // A Lease without a duration is not treated as expired. Assume the configured duration.
                let duration = if found.duration.is_zero() { self.timing.duration } else { found.duration };
                if now.duration_since(since) < duration {
                    return Act::Wait;
                }
                Act::Take { transitions: found.transitions.saturating_add(1) }
            }
            None => Act::Take { transitions: found.transitions.saturating_add(1) },
        }
    }

    /// Records that the API server accepted a write that was sent at `sent`.
    pub(super) fn wrote(&mut self, sent: Instant) {
        self.renewed = Some(sent);
    }

    /// Records that the Lease was released or has expired.
    pub(super) fn released(&mut self) {
        self.renewed = None;
    }

    /// When this replica's hold ends without a renewal, or `None` if it is not the holder.
    pub(super) fn until(&self) -> Option<Instant> {
        self.renewed.map(|renewed| renewed + self.timing.renew_limit)
    }

    /// Whether this replica holds the Lease at `now`.
    pub(super) fn holds(&self, now: Instant) -> bool {
        self.until().is_some_and(|until| now < until)
    }
}
