//! Compares two sets of a source's paths, within the same callers and the same seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::estimate::STEP;
use crate::estimate::counts::{Counts, Signal};
use crate::estimate::history::Symptom;
use crate::estimate::parameters::*;
use crate::estimate::path::{MISSING, Path};

pub(super) type ByCaller = BTreeMap<u64, Counts>;

/// Each caller's calls on `paths` at the present shares.
pub(super) fn by_caller(paths: &[&Path]) -> ByCaller {
    let mut all = ByCaller::new();
    paths.iter().flat_map(|path| path.callers.runs()).for_each(|(id, run)| *all.entry(id).or_default() += run);
    all
}

/// The calls `here` and `there` at the present shares. A caller that does not follow the shares is left out: it may have an old
/// plan, or be unable to connect.
pub(super) fn sides(here: &[&Path], there: &[&Path]) -> (Counts, Counts) {
    let (share, present) = (there.iter().map(|path| path.share).sum::<f64>(), by_caller(there));
    let is_absent = |(id, run): &(u64, Counts)| {
        *id != MISSING && run.issued * share >= VERDICT && present.get(id).is_none_or(|run| run.issued == 0.0)
    };
    let absent: Counts = by_caller(here).into_iter().filter(is_absent).map(|(_, run)| run).sum();
    let all = |paths: &[&Path]| paths.iter().map(|path| path.run).sum::<Counts>();
    (all(here) + absent.scaled(-1.0), all(there))
}

/// The strength with which the calls `there` are clearly worse than those `here`, rather than alike. If their path was left
/// for a [fault](Path::fault), worse means that most of it remains.
pub(super) fn lag(here: Counts, there: Counts, fault: Option<(Signal, f64, f64)>) -> f64 {
    let (signal, usual, left_at) = fault.unwrap_or_default();
    let level = here.level(signal);
    let worse = match signal {
        Signal::Errors => (2.0 * level / (1.0 + level)).max(level + 0.05),
        Signal::Latency => LATENCY_RATIO * level,
    };
    there.at_worst().favors(signal, level, worse.max(usual + 0.7 * (left_at - usual)))
}

/// Whether some caller fails more `here` than `there`, with this `strength`.
pub(super) fn is_paying(here: &ByCaller, there: &ByCaller, strength: f64) -> bool {
    let needed = strength + (here.len() as f64).ln();
    let pairs = here.iter().filter_map(|(id, run)| Some((*run, *there.get(id)?)));
    let all = (here.values().copied().sum(), there.values().copied().sum());
    pairs.chain([all]).any(|(here, there)| here.at_best().against(there, Signal::Errors).is_worse(needed))
}

/// Whether `symptom` clearly spares the callers that make a fifth of the calls `here`, and no other fails nearly every call.
pub(in crate::estimate) fn is_partial(here: &[&Path], symptom: &Symptom) -> bool {
    // A caller whose hung calls have yet to reach their deadline is not spared.
    let runs = || here.iter().flat_map(|path| path.callers.strict_runs()).map(Counts::at_worst);
    let spared: Counts = runs().filter(|run| symptom.shows_in(*run) <= -DECISION).sum();
    let (all, worst) =
        (runs().sum::<Counts>(), runs().max_by(|a, b| a.failed.total_cmp(&b.failed)).unwrap_or_default());
    let rest = Some(all + worst.scaled(-1.0)).filter(|rest| symptom.shows_in(*rest) <= -VERDICT).unwrap_or_default();
    5.0 * spared.issued.max(rest.issued) > all.issued && !runs().any(Counts::fails_altogether)
}

/// The calls `here` and `there` in the last 2, 4, 8, 16 and 32 seconds, as far as their shares have been the same.
pub(super) fn newest_spans(here: &[&Path], there: &[&Path], now: Duration) -> impl Iterator<Item = (Counts, Counts)> {
    let settled = here.iter().chain(there).map(|path| path.settled).min().unwrap_or_default() + STEP;
    (1..=5).map(move |doublings| {
        // The newest reports began a second ago.
        let since = now.saturating_sub(Duration::from_secs(1 + (1 << doublings))).max(settled);
        let all = |paths: &[&Path]| paths.iter().map(|path| path.history.since(since)).sum();
        (all(here), all(there))
    })
}

/// The greatest strength with which `path` has lately done better than `others`.
pub(super) fn lead(others: &[&Path], path: &Path, signal: Signal, now: Duration) -> f64 {
    let own = [path];
    let compared = newest_spans(others, &own, now).map(|(others, own)| others.after_move(own, signal));
    compared.filter(|it| it.is_worse(0.0)).map(|it| it.strength).fold(0.0, f64::max)
}
