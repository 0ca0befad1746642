//! What each caller reports on one path: which of its open calls are streams, and whether it has the path's symptom.

use std::f64::consts::LN_2;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Counts, Signal};
use super::model::{ClientKind, Sample};
use super::parameters::{P, REPORTED};
use super::stored::object;
use crate::flat_map::FlatMap;

/// The callers that have reported lately.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Callers {
    #[serde(with = "object")]
    by_id: FlatMap<u64, Box<Caller>>,
    /// The variance of their calls in progress around a trend, and those calls, summed over reports. The two are about
    /// equal for slow calls, which end between reports. Streams add almost no variance.
    pub(super) turnover: (f64, f64),
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
struct Caller {
    kind: ClientKind,
    never_ejects: bool,
    seen: Duration,
    /// Its calls in progress in the last two reports, newest first.
    in_progress: [f64; 2],
    /// Their minimum over the last two periods, and over the newer one with its start.
    minimum: f64,
    period: (f64, Duration),
    /// Its last report, and the earlier ones by whether the path was in trouble after them.
    last: Counts,
    usual: Counts,
    troubled: Counts,
    /// Its calls at the present shares, and at those before.
    run: Counts,
    earlier_run: Counts,
    /// The time that `run` covers.
    seconds: f64,
}

impl Callers {
    /// Takes a report, and returns its calls. While the path is `troubled`, the caller's minimum can only fall.
    pub(super) fn observe(&mut self, sample: &Sample, troubled: bool, in_run: bool, now: Duration) -> Counts {
        let caller = self.by_id.get_or_insert_with(&sample.caller, Box::default);
        let (open, seconds) = (sample.in_progress as f64, sample.interval.as_secs_f64());
        let weight = if troubled { 0.0 } else { sample.interval.div_duration_f64(P.patience).min(1.0) };
        if troubled || now >= caller.period.1 + 2 * P.persistence {
            let earlier = if troubled { caller.minimum } else { caller.period.0 };
            (caller.minimum, caller.period) = (earlier, (if troubled { earlier } else { open }, now));
        }
        (caller.minimum, caller.period.0) = (caller.minimum.min(open), caller.period.0.min(open));
        let counts = Counts {
            issued: sample.issued as f64,
            finished: sample.succeeded as f64 + sample.failed as f64,
            failed: sample.failed as f64,
            open: open * seconds,
            held: caller.minimum * seconds,
        };
        let last = std::mem::replace(&mut caller.last, counts);
        caller.usual = caller.usual.scaled(1.0 - weight) + last.scaled(f64::from(!troubled));
        let kept = (-sample.interval.div_duration_f64(2 * P.persistence)).exp();
        caller.troubled = caller.troubled.scaled(kept) + last.scaled(f64::from(troubled));
        if in_run {
            (caller.run, caller.seconds) = (caller.run + counts, caller.seconds + seconds);
        }
        let [last, earlier] = std::mem::replace(&mut caller.in_progress, [open, 0.0]);
        // The second difference of independent counts has six times their variance. Streams that end together add little.
        let bound = P.hint * (1.0 + open.min(last).min(earlier) - caller.minimum).max(1.0);
        self.turnover.0 += bound.min((open - 2.0 * last + earlier).powi(2) / 6.0);
        self.turnover.1 += open - caller.minimum;
        (caller.kind, caller.seen, caller.in_progress[1]) = (sample.kind, now, last);
        caller.never_ejects = sample.never_ejects;
        counts
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.by_id.retain(|_, caller| now < caller.seen + 2 * P.persistence);
    }

    /// Whether all of them eject a bad endpoint by default.
    pub(super) fn all_eject(&self) -> bool {
        self.by_id.values().all(|caller| !caller.never_ejects)
    }

    /// The calls in progress above the callers' minimums.
    pub(super) fn unheld(&self) -> f64 {
        self.by_id.values().map(|caller| caller.in_progress[0] - caller.minimum).sum()
    }

    /// Their mean number at the present shares.
    pub(super) fn mean_unheld(&self) -> f64 {
        let mean = |caller: &Caller| caller.run.of(Signal::Latency).0 / caller.seconds;
        self.by_id.values().map(Box::as_ref).filter(|caller| caller.seconds > 0.0).map(mean).sum()
    }

    /// Takes the calls that are now in progress for streams.
    pub(super) fn hold_open_calls(&mut self) {
        self.by_id
            .values_mut()
            .for_each(|caller| (caller.minimum, caller.period.0) = (caller.in_progress[0], caller.in_progress[0]));
    }

    pub(super) fn restart(&mut self) {
        self.by_id
            .values_mut()
            .for_each(|caller| (caller.earlier_run, caller.seconds) = (std::mem::take(&mut caller.run), 0.0));
    }

    /// Whether every active caller has reported on the present shares.
    pub(super) fn have_reported(&self, now: Duration) -> bool {
        self.by_id.values().all(|caller| caller.run != Counts::default() || now > caller.seen + REPORTED)
    }

    /// Each caller's calls at the present shares.
    pub(super) fn runs(&self) -> impl Iterator<Item = (u64, Counts)> {
        self.by_id.iter().map(|(id, caller)| (*id, caller.run))
    }

    /// The last report of each caller. Unlike the calls of one second, they have the usual mix of callers.
    pub(super) fn latest(&self, now: Duration) -> Counts {
        self.by_id.values().filter(|caller| now < caller.seen + REPORTED).map(|caller| caller.last).sum()
    }

    /// The strength with which the callers that had errors at the earlier shares now have fewer.
    pub(super) fn shrinkage(&self) -> f64 {
        let failing = || self.by_id.values().filter(|caller| caller.earlier_run.failed >= P.decision);
        let earlier: Counts = failing().map(|caller| caller.earlier_run).sum();
        earlier.against(failing().map(|caller| caller.run).sum(), Signal::Errors).strength
    }

    /// Whether all callers have risen from the path's `reference` level, or only some, once their calls show that. Envoy
    /// reports many failures as successes, so it shows nothing.
    pub(super) fn are_all_affected(&self, signal: Signal, reference: f64) -> Option<bool> {
        let callers = || self.by_id.values().map(Box::as_ref).filter(|caller| caller.kind != ClientKind::Envoy);
        let level = |of: fn(&Caller) -> Counts| callers().map(of).sum::<Counts>().level(signal);
        // The first seconds of a symptom count as usual for a caller, but not for the path.
        let (offset, excess) = (level(|it| it.usual) - reference, level(|it| it.troubled + it.last) - reference);
        // The strength with which each caller is affected only with a chance of one half.
        let evidence = callers().map(|caller| {
            let usual = (caller.usual.level(signal) - offset).max(0.0);
            let spared = -(caller.troubled + caller.last).favors(signal, usual, usual + excess);
            spared.max(0.0) + (-spared.abs()).exp().ln_1p() - LN_2
        });
        let (strength, most) = (evidence.sum::<f64>(), LN_2 * callers().count() as f64);
        (strength >= P.hint || strength <= -P.hint.min(most / 2.0)).then_some(strength <= 0.0)
    }
}
