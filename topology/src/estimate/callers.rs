//! What each caller reports on one path: how many of its calls stay open, and whether it fails more than the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::counts::{Counts, Signal};
use super::model::{ClientKind, Sample};
use super::parameters::{P, REPORTED};

/// The callers that have reported lately.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Callers(BTreeMap<u64, Caller>);

#[derive(Debug, Clone, PartialEq, Default)]
struct Caller {
    kind: ClientKind,
    seen: Duration,
    in_progress: f64,
    /// The recent minimum of `in_progress`.
    minimum: f64,
    /// Its calls of the last few seconds.
    recent: Counts,
    /// Its calls at the present shares.
    run: Counts,
    /// The part of `run.open` that its variation between reports accounts for.
    turnover: f64,
}

impl Callers {
    /// Takes a report, and returns its calls. While `frozen`, the caller's minimum can only fall.
    pub(super) fn observe(&mut self, sample: &Sample, frozen: bool, in_run: bool, now: Duration) -> Counts {
        let caller = self.0.entry(sample.caller).or_default();
        let (in_progress, seconds) = (sample.in_progress as f64, sample.interval.as_secs_f64());
        let rise = if frozen { 0.0 } else { sample.interval.div_duration_f64(P.patience) };
        caller.minimum = in_progress.min(caller.minimum + (in_progress - caller.minimum).max(0.0) * rise);
        let counts = Counts {
            issued: sample.issued as f64,
            finished: sample.succeeded as f64 + sample.failed as f64,
            failed: sample.failed as f64,
            open: in_progress * seconds,
            held: caller.minimum.floor() * seconds,
        };
        let kept = (-now.saturating_sub(caller.seen).div_duration_f64(P.persistence)).exp();
        caller.recent = caller.recent.scaled(kept) + counts;
        caller.run += counts.scaled(f64::from(in_run));
        // A batch of streams that opens or ends at once is a far larger jump than chance makes.
        let jump = (in_progress - caller.in_progress).powi(2) / 2.0;
        let by_chance = P.verdict * (1.0 + in_progress.min(caller.in_progress) - caller.minimum.floor()).max(1.0);
        caller.turnover += f64::from(in_run && jump <= 2.0 * by_chance) * jump * seconds;
        (caller.kind, caller.seen, caller.in_progress) = (sample.kind, now, in_progress);
        counts
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, caller| now < caller.seen + 2 * P.persistence);
    }

    /// The calls in progress, as last reported.
    pub(super) fn in_progress(&self) -> f64 {
        self.0.values().map(|caller| caller.in_progress).sum()
    }

    /// Those of them that are above the callers' minimums.
    pub(super) fn unheld(&self) -> f64 {
        self.0.values().map(|caller| caller.in_progress - caller.minimum.floor()).sum()
    }

    /// Takes the calls that are now in progress for streams.
    pub(super) fn hold_open_calls(&mut self) {
        self.0.values_mut().for_each(|caller| caller.minimum = caller.in_progress);
    }

    pub(super) fn restart(&mut self) {
        self.0.values_mut().for_each(|caller| (caller.run, caller.turnover) = (Counts::default(), 0.0));
    }

    /// Whether every active caller has reported on the present shares.
    pub(super) fn have_reported(&self, now: Duration) -> bool {
        self.0.values().all(|caller| caller.run != Counts::default() || now > caller.seen + REPORTED)
    }

    /// The seconds in progress, at the present shares, of calls that end between two reports. Their number varies like a
    /// Poisson count, whereas that of streams hardly changes.
    pub(super) fn turnover(&self) -> f64 {
        self.0.values().map(|caller| caller.turnover).sum()
    }

    /// Each caller's calls at the present shares.
    pub(super) fn runs(&self) -> impl Iterator<Item = (u64, Counts)> {
        self.0.iter().map(|(id, caller)| (*id, caller.run))
    }

    /// The callers that have a symptom, if others clearly do not. Envoy reports many failures as successes, so it shows nothing.
    pub(super) fn affected_alone(&self, signal: Signal) -> Option<BTreeSet<u64>> {
        let all: Counts = self.0.values().map(|caller| caller.recent).sum();
        // The others may have errors of their own, so they are compared with the caller that stands out most.
        let strength = |calls: &Counts| calls.against(all, signal).strength;
        let worst = self.0.values().map(|caller| caller.recent).max_by(|a, b| strength(a).total_cmp(&strength(b)));
        let all = worst.filter(|worst| strength(worst) >= P.hint + (self.0.len() as f64).ln()).unwrap_or(all);
        let is_spared = |caller: &Caller| caller.recent.level(signal) < all.level(signal) / 3.0;
        let spared = self.0.values().filter(|caller| is_spared(caller) && caller.kind != ClientKind::Envoy);
        let strength: f64 = spared.map(|caller| all.against(caller.recent, signal).strength).sum();
        let affected = self.0.iter().filter(|(_, caller)| !is_spared(caller)).map(|(id, _)| *id);
        // Chance adds about one half for each caller.
        (strength >= P.hint + self.0.len() as f64 / 2.0).then(|| affected.collect())
    }
}
