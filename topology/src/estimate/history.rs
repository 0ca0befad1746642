//! The recent calls of one path and its baseline, and whether the two differ.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::tally::{Comparison, Counts, LATENCY_RATIO, Signal, Tally, binomial};

/// Seconds of calls that are kept apart from the baseline.
const WINDOW: u64 = 30;
/// The baseline forgets with this time constant, in seconds of traffic.
const MEMORY: f64 = 600.0;
/// The strength of a departure from the baseline. A path is tested millions of times a day.
const SUSPICION: f64 = 22.0;
/// The strength of a difference that is looked for because of a suspicion.
pub(super) const CLEARLY: f64 = 7.0;
/// A baseline with fewer calls is completed by the prior.
const ESTABLISHED: f64 = 200.0;
/// How many calls the prior counts for.
const PRIOR_CALLS: f64 = 500.0;
/// The latency that is assumed of a service that has never been measured, in seconds.
const PRIOR_LATENCY: f64 = 0.05;
/// A departure must still show in the last so many seconds.
const CURRENT: usize = 5;
/// High latency must show in each of the last so many seconds: one report may catch a burst.
pub(super) const PERSISTENT: usize = 3;
/// The least rise of the calls in progress. A client that calls at a fixed period can have one in progress at every
/// report, or at none.
const IN_PROGRESS_GAP: f64 = 1.5;
/// The largest part of two seconds' calls in progress that the later one has, once a fault has set in.
const STEADY: f64 = 0.85;
/// A higher mean time in progress, in seconds, means streams.
const LONGEST_CALL: f64 = 20.0;
/// In a locality with fewer endpoints, one bad endpoint cannot be told from a bad locality.
const OUTLIER_MINIMUM: u32 = 5;

/// A departure from the baseline.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Suspicion {
    /// The calls since it began.
    pub(super) bad: Tally,
    /// The calls before.
    pub(super) good: Tally,
    pub(super) comparison: Comparison,
    /// How many seconds `bad` covers.
    pub(super) seconds: usize,
    /// Whether `good` was measured on this path, and not assumed.
    pub(super) established: bool,
    /// Whether one bad endpoint would explain it. That is a job for the clients' outlier detection.
    pub(super) one_endpoint: bool,
}

/// What a path's calls are usually like.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Baseline {
    tally: Tally,
    seconds: f64,
    /// Whether it counts however small it is, because a trial found nothing better.
    adopted: bool,
}

/// The calls of one path.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct History {
    baseline: Baseline,
    /// The seconds with reports, oldest first.
    #[serde(skip)]
    window: VecDeque<(u64, Tally)>,
}

/// What is expected of a path that has no baseline: the `service`'s other paths, plus the path's round trip.
pub(super) fn prior(service: &Tally, round_trip: Duration) -> Tally {
    let assumed = Counts { issued: 1.0, finished: 1.0, failed: 0.0, open: PRIOR_LATENCY };
    service.zip(&Tally::uniform(assumed), |known, assumed| {
        let like = if known.issued >= 1.0 && known.finished >= 1.0 { known } else { assumed };
        Counts {
            issued: PRIOR_CALLS,
            finished: PRIOR_CALLS,
            failed: PRIOR_CALLS * like.failed / like.finished,
            open: PRIOR_CALLS * ((like.open / like.issued).max(PRIOR_LATENCY) + round_trip.as_secs_f64()),
        }
    })
}

impl History {
    pub(super) fn add(&mut self, calls: &Tally, now: Duration) {
        match self.window.back_mut() {
            Some((second, sum)) if *second == now.as_secs() => *sum += calls,
            _ => self.window.push_back((now.as_secs(), *calls)),
        }
    }

    /// Moves old seconds out of the window, and into the baseline if they were `usual_until` then.
    pub(super) fn age(&mut self, usual_until: Duration, now: Duration) {
        while let Some((second, calls)) = self.window.pop_front_if(|(second, _)| *second + WINDOW <= now.as_secs()) {
            if second < usual_until.as_secs() {
                self.learn(&calls);
                self.follow_improvement();
            }
        }
    }

    fn learn(&mut self, calls: &Tally) {
        let kept = 1.0 - 1.0 / MEMORY;
        self.baseline.tally = self.baseline.tally.scaled(kept);
        self.baseline.tally += calls;
        self.baseline.seconds = self.baseline.seconds * kept + 1.0;
    }

    /// A baseline from a bad time would hide the next fault for minutes.
    fn follow_improvement(&mut self) {
        let recent = self.last(self.window.len());
        let improved = |signal| self.baseline.tally.against(&recent, signal).is_worse(SUSPICION);
        if improved(Signal::Errors) || improved(Signal::Latency) {
            self.baseline = Baseline { tally: recent, seconds: self.window.len() as f64, adopted: true };
        }
    }

    /// Makes the window the baseline.
    pub(super) fn adopt(&mut self) {
        let seconds = self.window.len();
        if seconds > 0 {
            self.baseline = Baseline { tally: self.last(seconds), seconds: seconds as f64, adopted: true };
            self.window.clear();
        }
    }

    /// Empties the window, into the baseline as far as it was `usual_until` then.
    pub(super) fn restart(&mut self, usual_until: Duration) {
        let window = std::mem::take(&mut self.window);
        window.iter().filter(|(second, _)| *second < usual_until.as_secs()).for_each(|(_, calls)| self.learn(calls));
    }

    /// The calls of the last `seconds` that had reports.
    pub(super) fn last(&self, seconds: usize) -> Tally {
        self.window.iter().rev().take(seconds).map(|(_, calls)| calls).sum()
    }

    /// The calls that were reported since `since`, to the second.
    pub(super) fn since(&self, since: Duration) -> Tally {
        self.window.iter().rev().take_while(|(second, _)| *second >= since.as_secs()).map(|(_, calls)| calls).sum()
    }

    pub(super) fn baseline(&self) -> &Tally {
        &self.baseline.tally
    }

    /// Everything that was measured before the last `seconds`.
    pub(super) fn before(&self, seconds: usize) -> Tally {
        let earlier = self.window.iter().rev().skip(seconds).map(|(_, calls)| calls);
        earlier.chain([&self.baseline.tally]).sum()
    }

    /// The baseline, completed by `prior` where it is too small.
    pub(super) fn usual(&self, prior: &Tally) -> Tally {
        self.baseline.tally.completed(prior, self.enough())
    }

    fn enough(&self) -> f64 {
        if self.baseline.adopted { 1.0 } else { ESTABLISHED }
    }

    /// Finds the second since which calls differ most clearly from all before, if they are worse. `ready` is the number of
    /// the destination's endpoints. An `ongoing` suspicion outlasts a single good second.
    pub(super) fn suspicion(&self, prior: &Tally, ready: u32, ongoing: bool) -> Option<Suspicion> {
        let current = self.last(CURRENT);
        let Counts { failed, open, .. } = current.total();
        if !ongoing && failed == 0.0 && open < IN_PROGRESS_GAP * PERSISTENT as f64 {
            return None;
        }
        let splits =
            || self.splits().map(|(seconds, bad, before)| (seconds, bad, before.completed(prior, self.enough())));
        let strongest = |signal: Signal, holds: &dyn Fn(&Suspicion) -> bool| {
            let all = splits().filter(|(_, bad, good)| bad.level(signal) > good.level(signal));
            let all = all.map(|(seconds, bad, good)| Suspicion {
                bad,
                good,
                comparison: bad.against(&good, signal),
                seconds,
                established: false,
                one_endpoint: false,
            });
            let worse = all.filter(|found| found.comparison.is_worse(SUSPICION) && holds(found));
            worse.max_by(|a, b| a.comparison.strength.total_cmp(&b.comparison.strength))
        };
        let goes_on = |found: &Suspicion| {
            current.against(&found.good, Signal::Errors).excess() >= found.comparison.excess() / 4.0
        };
        let errors = strongest(Signal::Errors, &goes_on);
        let found = errors.or_else(|| strongest(Signal::Latency, &|found| self.is_slow(found, ongoing)))?;
        let established = self.before(found.seconds).total().issued >= self.enough();
        let one_endpoint = ready >= OUTLIER_MINIMUM && fits_one_endpoint(&found, ready);
        Some(Suspicion { established, one_endpoint, ..found })
    }

    /// For each length of a suffix of the window: that length, its calls, and all calls before it.
    fn splits(&self) -> impl Iterator<Item = (usize, Tally, Tally)> {
        let mut earlier = self.baseline.tally;
        let before: Vec<Tally> = self
            .window
            .iter()
            .map(|(_, calls)| {
                let before = earlier;
                earlier += calls;
                before
            })
            .collect();
        let mut suffix = Tally::default();
        self.window.iter().rev().zip(before.into_iter().rev()).zip(1..).map(move |(((_, calls), before), seconds)| {
            suffix += calls;
            (seconds, suffix, before)
        })
    }

    /// Long streams stay in progress when the rate falls, so the number in progress must have risen as well.
    fn is_slow(&self, found: &Suspicion, ongoing: bool) -> bool {
        let Counts { issued, finished, .. } = self.last(PERSISTENT).total();
        let streams = finished < 0.7 * issued || found.comparison.level > LONGEST_CALL;
        if found.seconds < PERSISTENT || streams {
            return false;
        }
        let seconds_before = self.baseline.seconds + (self.window.len() - found.seconds) as f64;
        let usually_open = self.before(found.seconds).total().open / seconds_before.max(1.0);
        let mut slow = self.window.iter().rev().take(PERSISTENT).map(|(_, calls)| {
            let Counts { issued, open, .. } = calls.total();
            let expected = usually_open.max(issued * found.comparison.reference);
            open >= LATENCY_RATIO * expected && open >= expected + IN_PROGRESS_GAP
        });
        // A trial compares with the last seconds, so they must not be from before the slowness began.
        let steady = || self.last(1).total().open <= STEADY * self.last(2).total().open;
        if ongoing { slow.any(|slow| slow) } else { slow.all(|slow| slow) && steady() }
    }
}

fn fits_one_endpoint(found: &Suspicion, ready: u32) -> bool {
    /// The strength with which errors must exceed what one endpoint explains.
    const EXCEEDS: f64 = 3.0;
    /// One slow endpoint among several raises the mean by less than this factor, or it also causes timeouts.
    const SLOWER: f64 = 4.0;
    // Least-request balancing sends up to twice its share to an endpoint that fails fast.
    let share = (2.0 / f64::from(ready)).min(0.2);
    let errors = found.bad.against(&found.good, Signal::Errors);
    let explained = errors.reference + share * (1.0 - errors.reference);
    let exceeds = errors.level > explained && binomial(errors.level * errors.calls, errors.calls, explained) >= EXCEEDS;
    match found.comparison.signal {
        Signal::Errors => !exceeds,
        Signal::Latency => errors.is_worse(EXCEEDS) || found.comparison.level < SLOWER * found.comparison.reference,
    }
}
