//! Detects a sharp rise in the fraction of failed calls to a name, compared with that name's own past. Pure.

use std::collections::{HashMap, HashSet, VecDeque};

use portolan_core::catalog::served::PortRef;
use portolan_topology::names::ServiceId;
use portolan_xds::lrs::feed::Outcomes;
use portolan_xds::resources::name::ResourceName;

use crate::calls::Calls;

/// The recent calls are those of the fewest seconds, within these bounds, that hold [`RECENT_CALLS`].
const RECENT_SECONDS: (usize, usize) = (2, 30);
const RECENT_CALLS: f64 = 100.0;
/// A rise begins when the error ratio exceeds the usual one by this much, and ends below half of it.
const RISE: f64 = 0.1;
/// Fewer recent failures begin no rise.
const MIN_FAILED: f64 = 20.0;
/// The log-likelihood ratio that a rise needs. A steady error rate exceeds it in one of ten million windows.
const EVIDENCE: f64 = 14.0;
/// A rise is reported once this many of its seconds had more errors than usual. A failover takes less.
const CONFIRM_SECONDS: u32 = 4;
/// The time constant of the usual error ratio.
const USUAL_SECONDS: f64 = 600.0;
/// A new name is only observed for this long, unless all calls fail, because its callers reconnect one by one after a restart.
const LEARN_SECONDS: u32 = 30;
/// After this long, the risen ratio becomes the usual one, unless most calls fail.
const ACCEPT_SECONDS: u32 = 3600;
/// Failures without any success in this many seconds are reported, whatever is usual: a restarted replica has seen nothing else.
const ALL_FAILED_SECONDS: u32 = 20;

/// The error ratios of the names that this replica's clients call.
#[derive(Debug, Default)]
pub(crate) struct Errors(HashMap<ResourceName, History>);

/// A name whose recent error ratio is far above its usual one.
#[derive(Debug)]
pub(crate) struct Rise {
    pub(crate) name: ResourceName,
    pub(crate) recent: f64,
    pub(crate) usual: f64,
}

/// What is known of the calls to one name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seen {
    /// Since it was last idle.
    pub(crate) total: Calls,
    /// Without those of a rise.
    pub(crate) usual: Calls,
    pub(crate) latest: Calls,
    /// Per second: lately or usually, whichever is less.
    pub(crate) successes: f64,
}

impl Errors {
    pub(super) fn record(&mut self, name: ResourceName, Outcomes { succeeded, failed }: Outcomes) {
        let calls = Calls { succeeded: succeeded as f64, failed: failed as f64 };
        if calls.total() > 0.0 {
            let history = self.0.entry(name).or_default();
            history.current = Calls::sum([history.current, calls]);
            history.total = Calls::sum([history.total, calls]);
        }
    }

    pub(crate) fn seen(&self, is_wanted: impl Fn(&ServiceId) -> bool) -> impl Iterator<Item = (&ResourceName, Seen)> {
        self.0.iter().filter(move |(name, _)| is_wanted(&name.service)).map(|(name, history)| (name, history.seen()))
    }

    /// Tells whether a recent call to a name has succeeded. Reports have port numbers, so a name without one stands for any port.
    pub(crate) fn working(&self) -> impl Fn(&ResourceName) -> bool + use<> {
        let key = |name: &ResourceName, port| (name.service.clone(), name.scope, port);
        let number = |name: &ResourceName| if let PortRef::Number(port) = name.port { Some(port) } else { None };
        let works = self.0.iter().filter(|(_, history)| history.recent.iter().any(|calls| calls.succeeded > 0.0));
        let works: HashSet<_> = works.flat_map(|(name, _)| [key(name, number(name)), key(name, None)]).collect();
        move |name| works.contains(&key(name, number(name)))
    }

    /// Ends the current second, and returns the rises.
    pub(crate) fn step(&mut self) -> Vec<Rise> {
        let mut rises = Vec::new();
        self.0.retain(|name, history| {
            let recent = history.step();
            let all_fail = history.failing_for >= ALL_FAILED_SECONDS && recent.failed > 0.0;
            if all_fail || history.risen_for >= Some(CONFIRM_SECONDS) {
                rises.push(Rise { name: name.clone(), recent: recent.ratio(), usual: history.usual.ratio() });
            }
            recent.total() + history.usual.total() >= 1.0
        });
        rises
    }
}

#[derive(Debug, Default)]
struct History {
    total: Calls,
    current: Calls,
    /// By second, oldest first.
    recent: VecDeque<Calls>,
    /// The decaying sum of the calls before `recent`, without those during a rise.
    usual: Calls,
    /// In seconds.
    age: u32,
    /// During a rise, how many of its seconds had more errors than usual.
    risen_for: Option<u32>,
    /// How many seconds since the last success had failures.
    failing_for: u32,
}

impl History {
    fn seen(&self) -> Seen {
        let latest = Calls::sum(self.recent.iter().copied());
        let usual = if self.risen_for.is_some() { self.usual } else { Calls::sum([self.usual, latest]) };
        let usual_seconds = USUAL_SECONDS * (1.0 - (-f64::from(self.age.max(1)) / USUAL_SECONDS).exp());
        let successes = f64::min(latest.succeeded / self.recent.len().max(1) as f64, usual.succeeded / usual_seconds);
        Seen { total: self.total, usual, latest, successes }
    }

    /// Ends the current second, and returns the recent calls.
    fn step(&mut self) -> Calls {
        self.age = self.age.saturating_add(1);
        let newest = std::mem::take(&mut self.current);
        self.failing_for =
            if newest.succeeded > 0.0 { 0 } else { self.failing_for.saturating_add(u32::from(newest.failed > 0.0)) };
        self.recent.push_back(newest);
        let expired = Calls::sum(std::iter::from_fn(|| {
            let (seconds, rest) = (self.recent.len(), Calls::sum(self.recent.iter().skip(1).copied()));
            let is_spare = seconds > RECENT_SECONDS.0 && rest.total() >= RECENT_CALLS;
            self.recent.pop_front_if(|_| is_spare || seconds > RECENT_SECONDS.1)
        }));
        let recent = Calls::sum(self.recent.iter().copied());
        let elevated = self.usual.ratio() + RISE / 2.0;
        self.risen_for = match self.risen_for {
            None => {
                let kept = 1.0 - 1.0 / USUAL_SECONDS;
                let decayed = Calls { succeeded: kept * self.usual.succeeded, failed: kept * self.usual.failed };
                self.usual = Calls::sum([decayed, expired]);
                ((self.age > LEARN_SECONDS || recent.succeeded == 0.0) && has_risen(self.usual, recent)).then_some(1)
            }
            Some(_) if recent.ratio() < elevated => None,
            Some(ACCEPT_SECONDS..) if recent.ratio() < 0.5 => {
                *self = Self::default();
                None
            }
            Some(seconds) => Some(seconds.saturating_add(u32::from(newest.ratio() >= elevated))),
        };
        recent
    }
}

/// A G-test of whether the two samples have different error ratios, for differences that are large enough to matter.
fn has_risen(usual: Calls, recent: Calls) -> bool {
    recent.failed >= MIN_FAILED
        && recent.ratio() >= usual.ratio() + RISE
        && log_likelihood(usual) + log_likelihood(recent) - log_likelihood(Calls::sum([usual, recent])) >= EVIDENCE
}

/// The log-likelihood of these outcomes under their own ratio.
fn log_likelihood(calls: Calls) -> f64 {
    let outcomes = [calls.succeeded, calls.failed].into_iter().filter(|count| *count > 0.0);
    outcomes.map(|count| count * (count.ln() - calls.total().ln())).sum()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Reports `calls` and `failed` in each of `seconds`, and returns in how many of them there was a rise.
    fn run(errors: &mut Errors, seconds: u32, calls: u64, failed: u64) -> usize {
        let second = |_: &u32| {
            errors.record("checkout.shop:8080".parse().unwrap(), Outcomes { succeeded: calls - failed, failed });
            !errors.step().is_empty()
        };
        (0..seconds).filter(second).count()
    }

    #[test]
    fn a_rise_is_found_within_seconds_and_ends_with_its_errors() {
        for (calls, usual, risen, found_in, ends_in) in
            [(1000, 0, 150, 5, 2), (100, 30, 80, 5, 2), (30, 0, 15, 5, 4), (5, 0, 5, 7, 20), (1, 0, 1, 23, 30)]
        {
            let errors = &mut Errors::default();
            assert_eq!(run(errors, 120, calls, usual), 0, "{calls}");
            assert!(run(errors, found_in, calls, risen) > 0, "{calls}");
            assert_eq!(run(errors, 1800, calls, risen), 1800, "{calls}");
            run(errors, ends_in, calls, usual);
            assert_eq!(run(errors, 60, calls, usual), 0, "{calls}");
        }
    }

    #[test]
    fn calls_that_have_all_failed_since_the_start_are_reported_until_one_succeeds() {
        let errors = &mut Errors::default();
        assert_eq!(run(errors, 19, 50, 50), 0);
        assert_eq!(run(errors, 4000, 50, 50), 4000);
        assert_eq!(run(errors, 60, 50, 0), 0);
    }

    #[test]
    fn a_new_name_whose_calls_all_begin_to_fail_is_a_rise() {
        let errors = &mut Errors::default();
        run(errors, 10, 50, 0);
        assert!(run(errors, 6, 50, 50) > 0);
    }

    #[test]
    fn a_steady_error_rate_is_no_rise() {
        let mut rng = StdRng::seed_from_u64(1);
        for (calls, ratio) in [(2, 0.5), (10, 0.1), (50, 0.3), (50, 0.8), (50, 0.98)] {
            let errors = &mut Errors::default();
            for second in 0..3600 {
                let failed = (0..calls).map(|_| u64::from(rng.random_bool(ratio))).sum();
                assert_eq!(run(errors, 1, calls, failed), 0, "{calls} calls, {ratio} failing, second {second}");
            }
        }
    }

    #[test]
    fn a_handful_of_failures_a_failover_and_a_caller_that_reconnects_late_are_no_rise() {
        let errors = &mut Errors::default();
        run(errors, 60, 1000, 0);
        assert_eq!(run(errors, 60, 0, 0) + run(errors, 9, 2, 2) + run(errors, 60, 0, 0), 0);

        for calls in [10, 1000] {
            let errors = &mut Errors::default();
            assert_eq!(run(errors, 60, calls, 0) + run(errors, 3, calls, calls) + run(errors, 60, calls, 0), 0);
        }

        let errors = &mut Errors::default();
        assert_eq!(run(errors, 10, 100, 0) + run(errors, 120, 200, 40), 0);
    }

    #[test]
    fn a_lasting_rise_becomes_usual_unless_most_calls_fail() {
        for (failed, remaining) in [(30, 0), (90, 100)] {
            let errors = &mut Errors::default();
            run(errors, 60, 100, 0);
            run(errors, ACCEPT_SECONDS + 5, 100, failed);
            assert_eq!(run(errors, 100, 100, failed), remaining);
        }
    }

    #[test]
    fn a_name_without_calls_has_no_rise_and_is_forgotten() {
        let errors = &mut Errors::default();
        run(errors, 60, 100, 0);
        assert_eq!(run(errors, 5, 100, 100), 2);
        assert_eq!(run(errors, 3 * 3600, 0, 0), RECENT_SECONDS.1 - 1);
        assert!(errors.0.is_empty());
    }
}
