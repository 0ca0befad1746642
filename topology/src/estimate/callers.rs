//! What each caller reports on one path, and which of its open calls are streams.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::STEP;
use super::counts::Counts;
use super::model::{ClientKind, Sample};
use super::parameters::*;
use crate::flat_map::FlatMap;

/// The callers that have reported lately.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Callers(FlatMap<u64, Box<Caller>>);

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
struct Caller {
    kind: ClientKind,
    never_ejects: bool,
    /// Its last report, when that came, and the time that it covered.
    last: Counts,
    seen: Duration,
    interval: Duration,
    in_progress: f64,
    /// The minimum of its calls in progress over the last two periods, and over the newer one with its start.
    minimum: f64,
    period: (f64, Duration),
    /// Its calls at the present shares. Old ones fade, so that a long comparison follows the present.
    run: Counts,
}

impl Caller {
    fn per_second(&self) -> Counts {
        self.last.scaled(1.0 / self.interval.as_secs_f64().max(1.0))
    }
}

impl Callers {
    /// Takes a report, and returns its calls. While the path is `troubled`, the caller's minimum can only fall.
    pub(super) fn observe(&mut self, sample: &Sample, troubled: bool, in_run: bool, now: Duration) -> Counts {
        let caller = self.0.get_or_insert_with(&sample.caller, Box::default);
        let (open, seconds) = (sample.in_progress as f64, sample.interval.as_secs_f64());
        if troubled || now >= caller.period.1 + 2 * PERSISTENCE {
            let earlier = if troubled { caller.minimum } else { caller.period.0 };
            (caller.minimum, caller.period) = (earlier, (if troubled { earlier } else { open }, now));
        }
        (caller.minimum, caller.period.0) = (caller.minimum.min(open), caller.period.0.min(open));
        caller.last = Counts {
            issued: sample.issued as f64,
            finished: sample.succeeded as f64 + sample.failed as f64,
            failed: sample.failed as f64,
            open: open * seconds,
            held: caller.minimum * seconds,
        };
        if in_run {
            caller.run = caller.run.scaled(1.0 - sample.interval.div_duration_f64(WINDOW / 3).min(1.0)) + caller.last;
        }
        (caller.seen, caller.interval, caller.in_progress) = (now, sample.interval, open);
        (caller.kind, caller.never_ejects) = (sample.kind, sample.never_ejects);
        caller.last
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, caller| now < caller.seen + 2 * PERSISTENCE);
    }

    /// The callers whose next report is not overdue. A client leaves out a path that it has not called.
    fn active(&self, now: Duration) -> impl Iterator<Item = &Caller> {
        self.0.values().map(Box::as_ref).filter(move |it| now < it.seen + REPORTED.max(it.interval) + STEP)
    }

    /// Whether all of them eject a bad endpoint by default.
    pub(super) fn all_eject(&self) -> bool {
        self.0.values().all(|caller| !caller.never_ejects)
    }

    /// The calls in progress above the callers' minimums.
    pub(super) fn unheld(&self, now: Duration) -> f64 {
        self.active(now).map(|caller| caller.in_progress - caller.minimum).sum()
    }

    /// Takes the calls that are now in progress for streams.
    pub(super) fn hold_open_calls(&mut self) {
        self.0.values_mut().for_each(|it| (it.minimum, it.period.0) = (it.in_progress, it.in_progress));
    }

    pub(super) fn restart(&mut self) {
        self.0.values_mut().for_each(|caller| caller.run = Counts::default());
    }

    /// Whether every active caller has reported on the present shares.
    pub(super) fn have_reported(&self, now: Duration) -> bool {
        self.active(now).all(|caller| caller.run != Counts::default())
    }

    /// Each caller's calls at the present shares.
    pub(super) fn runs(&self) -> impl Iterator<Item = (u64, Counts)> {
        self.0.iter().map(|(id, caller)| (*id, caller.run))
    }

    /// The same for the callers that count every failure. Envoy reports many as successes.
    pub(super) fn strict_runs(&self) -> impl Iterator<Item = Counts> {
        self.0.values().filter(|caller| caller.kind != ClientKind::Envoy).map(|caller| caller.run)
    }

    /// Calls per second, by the last report of each caller. Unlike the reports of one second, they have the usual mix of callers.
    pub(super) fn latest(&self, now: Duration) -> Counts {
        self.active(now).map(Caller::per_second).sum()
    }

    /// The same for those that have reported on an `other` path too.
    pub(super) fn latest_among(&self, other: &Self) -> Counts {
        self.0.iter().filter(|(id, _)| other.0.contains_key(*id)).map(|(_, caller)| caller.per_second()).sum()
    }
}
