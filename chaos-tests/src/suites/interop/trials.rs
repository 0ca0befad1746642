//! Trials that show that a policy takes effect. Each has a policy, a fault in one of the three backends in a client's
//! zone, and the expected effect.

use super::faulty::{Fault, LATE};
use super::subject::Lack;
use super::tally::Counts;

/// The policies' `maxRequests`. Without it, a slow backend has about twenty or more calls in flight.
const MAX_REQUESTS: usize = 4;
/// The policies' `consecutiveErrors`: more than the five after which Envoy ejects without a policy.
const ERRORS: u64 = 10;
/// Keeps Envoy from ejecting the backend in trials of other features.
const NO_EJECTION: &str = "  outlierDetection: {consecutiveErrors: 1000000}\n";
/// The default of stock clients. A package's picker would avoid the faulty backend before the feature under test could act.
const STOCK: &str = "  loadBalancer: {leastRequest: {choiceCount: 2}}\n";
/// Enough calls to rule out chance.
const MANY: u64 = 40;
/// An Envoy with a static cluster ejects the backend after this many timeouts.
const TIMEOUTS: u64 = 5;
/// Enough calls that a share of a third does not measure as a fifth by chance.
const DRAWS: u64 = 250;

/// A test of one policy feature against one fault.
pub(super) struct Trial {
    /// The name of the check.
    pub check: &'static str,
    /// Lines of a `spec`. Each trial has a distinct timeout, so a new route version shows that a client has the policy.
    pub policy: String,
    /// The fault of the backend.
    pub fault: Fault,
    /// Clients that lack one of these features skip the trial.
    pub unless: &'static [Lack],
    /// The condition that must become true.
    pub holds: fn(&Effect) -> bool,
}

/// An observation of one client and its faulty backend.
pub(super) struct Effect {
    /// The client's calls since the fault began.
    pub since: Counts,
    /// The client's most recent calls.
    pub now: Counts,
    /// How many calls the fault has hit.
    pub hit: u64,
    /// How many calls are in flight at the backend.
    pub open: usize,
}

/// All trials, ordered so that no client needs a backend that it has already ejected.
pub(super) fn all() -> [Trial; 5] {
    [retry(), timeout(), two_choices(), limit(), ejection()]
}

fn retry() -> Trial {
    let retry = "{attempts: 4, on: [UNAVAILABLE], backoff: {base: 2ms, max: 10ms}, budgetPercent: 100}";
    Trial {
        check: "a policy's retries hide a failing backend",
        policy: format!("  timeout: 10s\n  retry: {retry}\n{STOCK}{NO_EJECTION}"),
        fault: Fault::FailsByTurns,
        unless: &[],
        // Without retries, every hit would fail. With them, a few still may: gRPC can pick the same backend each time,
        // and a burst can exceed Envoy's budget. The answer count ensures that the client has reported those calls.
        holds: |it| it.hit >= MANY && it.since.answers() >= 3 * it.hit && it.since.failures() * 20 <= it.hit,
    }
}

fn timeout() -> Trial {
    Trial {
        check: "a policy's timeout ends calls to a slow backend",
        policy: format!("  timeout: 500ms\n{STOCK}{NO_EJECTION}"),
        fault: Fault::Slow,
        unless: &[],
        holds: |it| {
            // Envoy's error says "timeout", as does the backend's if it notices the deadline first.
            let ended = failed_with(&it.since, &["deadline", "timeout"]);
            it.hit >= TIMEOUTS && ended >= TIMEOUTS && !it.since.answered.contains_key(LATE)
        },
    }
}

fn two_choices() -> Trial {
    Trial {
        check: "least-request balancing avoids a backend that hangs",
        policy: format!("  timeout: 13s\n  loadBalancer: {{type: LeastRequest}}\n{NO_EJECTION}"),
        fault: Fault::Slow,
        unless: &[Lack::ServedCluster, Lack::TwoChoices],
        // Round robin sends it a third of the calls, two choices a ninth. A late answer shows that it is in use.
        holds: |it| {
            let late = it.since.answered.get(LATE).copied().unwrap_or_default();
            let calls = it.since.answers() - late + it.hit;
            late > 0 && calls >= DRAWS && it.hit * 5 <= calls
        },
    }
}

fn limit() -> Trial {
    Trial {
        check: "a policy's maxRequests limits concurrent calls",
        policy: format!("  timeout: 11s\n  connection: {{maxRequests: {MAX_REQUESTS}}}\n{STOCK}{NO_EJECTION}"),
        fault: Fault::Slow,
        unless: &[Lack::ServedCluster, Lack::Limits],
        // Check the current count, not the peak: gRPC lets calls that start together exceed the limit.
        holds: |it| it.open == MAX_REQUESTS && failed_with(&it.since, &["unavailable"]) >= MANY,
    }
}

fn ejection() -> Trial {
    let detection = format!("{{consecutiveErrors: {ERRORS}, interval: 1s, baseEjectionTime: 30s}}");
    Trial {
        check: "a policy's outlier detection ejects a failing backend",
        policy: format!("  timeout: 12s\n  outlierDetection: {detection}\n{STOCK}"),
        fault: Fault::Fails,
        unless: &[Lack::ServedCluster, Lack::Limits],
        holds: |it| it.hit.min(it.since.failures()) >= ERRORS && it.now.failures() == 0 && it.now.answers() >= MANY,
    }
}

/// How many calls failed with one of `words`. Ignores case, which differs between languages.
fn failed_with(counts: &Counts, words: &[&str]) -> u64 {
    let has_one = |error: &str| words.iter().any(|word| error.to_lowercase().contains(*word));
    counts.failed.iter().filter(|(error, _)| has_one(error.as_str())).map(|(_, count)| count).sum()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use portolan_topology::policy::{PolicyObject, document::parse};

    use super::*;
    use crate::suites::interop::policies::document;

    #[test]
    fn neither_round_robin_nor_an_unused_backend_passes_for_two_choices() {
        let holds = |hit: u64| {
            let answered = [("other".to_owned(), 900 - hit), (LATE.to_owned(), hit / 2)].into();
            let since = Counts { answered, ..Counts::default() };
            (two_choices().holds)(&Effect { since, now: Counts::default(), hit, open: 0 })
        };
        assert_eq!([0, 100, 300].map(holds), [false, true, false]);
    }

    #[test]
    fn every_trial_has_a_policy_with_a_timeout_of_its_own() {
        let mut timeouts = HashSet::new();
        for trial in all() {
            let text = document("{preference: Zone}", &trial.policy);
            let read = parse("policy.yaml", &text, None).unwrap_or_else(|refused| panic!("{refused}"));
            let [PolicyObject::TrafficPolicy(policy)] = read.as_slice() else { panic!("{read:?}") };
            assert!(timeouts.insert(policy.spec.timeout.unwrap()), "{text}");
        }
    }
}
