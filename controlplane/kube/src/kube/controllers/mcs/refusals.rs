//! Exponential backoff for requests that the API server rejected. It resets when the request changes. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use crate::kube::api::mirror::Name;

/// The first wait; doubled each time.
const FIRST: Duration = Duration::from_secs(5);
const LONGEST: Duration = Duration::from_secs(600);

/// Identifies a request: the kind, optionally with `/status` or `/delete`, and the object's name.
pub(super) type Subject = (String, Name);

#[derive(Debug, Default)]
pub(super) struct Refusals {
    of: BTreeMap<Subject, Refused>,
}

#[derive(Debug)]
struct Refused {
    wanted: Value,
    wait: Duration,
    again: Instant,
}

impl Refusals {
    /// When the same request may be retried, or `None` if it may be sent immediately.
    pub(super) fn until(&self, subject: &Subject, wanted: &Value, now: Instant) -> Option<Instant> {
        let refused = self.of.get(subject).filter(|refused| refused.wanted == *wanted)?;
        (refused.again > now).then_some(refused.again)
    }

    /// Records a rejection, and returns the retry time.
    pub(super) fn add(&mut self, subject: Subject, wanted: &Value, now: Instant) -> Instant {
        // Drop the entries of requests that have not been retried.
        self.of.retain(|_, refused| refused.again + LONGEST > now);
        let before = self.of.get(&subject).filter(|refused| refused.wanted == *wanted);
        let wait = before.map_or(FIRST, |refused| (2 * refused.wait).min(LONGEST));
        let again = now + wait;
        self.of.insert(subject, Refused { wanted: wanted.clone(), wait, again });
        again
    }

    /// Clears the backoff after a successful request.
    pub(super) fn remove(&mut self, subject: &Subject) {
        self.of.remove(subject);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_same_is_asked_later_each_time_and_another_at_once() {
        let (mut refusals, start) = (Refusals::default(), Instant::now());
        let subject = || ("ServiceImport".to_owned(), ("shop".to_owned(), "checkout".to_owned()));
        let (one, other) = (json!({"port": 80}), json!({"port": 81}));
        let mut now = start;
        for seconds in [5, 10, 20, 40, 80, 160, 320, 600, 600] {
            assert_eq!(refusals.until(&subject(), &one, now), None);
            let again = refusals.add(subject(), &one, now);
            assert_eq!(again - now, Duration::from_secs(seconds));
            assert_eq!(refusals.until(&subject(), &one, now), Some(again));
            assert_eq!(refusals.until(&subject(), &other, now), None);
            now = again;
        }
        refusals.remove(&subject());
        assert_eq!(refusals.add(subject(), &one, now) - now, FIRST);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_no_longer_wanted_is_forgotten() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let subject = |name: &str| ("Service".to_owned(), ("shop".to_owned(), name.to_owned()));
        refusals.add(subject("old"), &json!(1), now);
        refusals.add(subject("new"), &json!(1), now + 2 * LONGEST);
        assert_eq!(refusals.of.len(), 1);
    }
}
