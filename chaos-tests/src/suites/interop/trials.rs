//! That a policy takes effect: what it says, what is wrong with one of the three backends of a client's zone, and what must
//! then be seen.

use super::faulty::{Fault, LATE};
use super::subject::Lack;
use super::tally::Counts;

/// The policies' `maxRequests`. Without it some twenty calls or more are open at a slow backend.
const MAX_REQUESTS: usize = 4;
/// Their `consecutiveErrors`: more than the five after which an Envoy ejects without a policy.
const ERRORS: u64 = 10;
/// Keeps an Envoy from ejecting the backend where something else is to be shown.
const NO_EJECTION: &str = "  outlierDetection: {consecutiveErrors: 1000000}\n";
/// So many calls are no chance.
const MANY: u64 = 40;
/// After so many timeouts an Envoy with a cluster of its own ejects the backend.
const TIMEOUTS: u64 = 5;
/// Among so many calls a third does not look like a fifth by chance.
const DRAWS: u64 = 250;

/// One part of a policy against one fault.
pub(super) struct Trial {
    /// The name of the check.
    pub check: &'static str,
    /// Lines of a `spec`. Each has a timeout of its own: new routes tell that a client has taken it.
    pub policy: String,
    /// What is wrong with the backend.
    pub fault: Fault,
    /// It is not for clients that lack one of these.
    pub unless: &'static [Lack],
    /// What must come to hold.
    pub holds: fn(&Effect) -> bool,
}

/// What is seen of one client and its faulty backend.
pub(super) struct Effect {
    /// The client's calls since the fault began.
    pub since: Counts,
    /// The last of them.
    pub now: Counts,
    /// How many calls the fault has hit.
    pub hit: u64,
    /// How many are open at the backend.
    pub open: usize,
}

/// All of them, in an order in which no client needs a backend that it has ejected.
pub(super) fn all() -> [Trial; 5] {
    [retry(), timeout(), two_choices(), limit(), ejection()]
}

fn retry() -> Trial {
    let retry = "{attempts: 4, on: [UNAVAILABLE], backoff: {base: 2ms, max: 10ms}, budgetPercent: 100}";
    Trial {
        check: "a policy's retries hide a failing backend",
        policy: format!("  timeout: 10s\n  retry: {retry}\n{NO_EJECTION}"),
        fault: Fault::FailsByTurns,
        unless: &[],
        // Without retries each would fail. With them a few may: gRPC can draw the same backend every time, and a burst can be
        // beyond Envoy's budget. The answers make sure that the client has told of those calls.
        holds: |it| it.hit >= MANY && it.since.answers() >= 3 * it.hit && it.since.failures() * 20 <= it.hit,
    }
}

fn timeout() -> Trial {
    Trial {
        check: "a policy's timeout ends calls to a slow backend",
        policy: format!("  timeout: 500ms\n{NO_EJECTION}"),
        fault: Fault::Slow,
        unless: &[],
        holds: |it| {
            // Envoy speaks of a timeout, and so does the backend if it is the first to see the deadline pass.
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
        // Round robin gives it a third; two choices a ninth, when both fall on it. A late answer shows that it is in use.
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
        policy: format!("  timeout: 11s\n  connection: {{maxRequests: {MAX_REQUESTS}}}\n{NO_EJECTION}"),
        fault: Fault::Slow,
        unless: &[Lack::ServedCluster],
        // Not the most that were ever open: gRPC lets calls that begin together pass the limit.
        holds: |it| it.open == MAX_REQUESTS && failed_with(&it.since, &["unavailable"]) >= MANY,
    }
}

fn ejection() -> Trial {
    let detection = format!("{{consecutiveErrors: {ERRORS}, interval: 1s, baseEjectionTime: 30s}}");
    Trial {
        check: "a policy's outlier detection ejects a failing backend",
        policy: format!("  timeout: 12s\n  outlierDetection: {detection}\n"),
        fault: Fault::Fails,
        unless: &[Lack::ServedCluster],
        holds: |it| it.hit.min(it.since.failures()) >= ERRORS && it.now.failures() == 0 && it.now.answers() >= MANY,
    }
}

/// How many calls failed with one of these words, which each language writes in a case of its own.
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
