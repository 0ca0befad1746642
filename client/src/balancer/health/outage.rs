//! Detects that calls fail in every locality, as after a bad release. Ejecting localities then only moves the failures
//! away from the caller, so it is suspended. Pure: the caller passes the time.

use std::time::Duration;

use super::Counts;

/// A failure ratio is measured over at least this many calls and this time. That is longer than it takes to eject the
/// next locality if it fails too, so a healthy one behind it is still reached.
const WINDOW_CALLS: u32 = 50;
const WINDOW: Duration = Duration::from_secs(3);
/// Failure ratios that differ by less than this are alike.
const MARGIN: f64 = 0.25;
/// A lower failure ratio is no outage.
const LEAST_RATIO: f64 = 0.3;
/// Other localities are tried again after this time.
const SUSPENSION: Duration = Duration::from_secs(300);

/// Compares the calls after a locality's ejection with those before it.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::balancer) struct Outage {
    phase: Phase,
    window: Counts,
    measured: Duration,
}

#[derive(Debug, Clone, Copy, Default)]
enum Phase {
    #[default]
    None,
    /// Localities are ejected. The worst had this failure ratio.
    Ejected(f64),
    /// Calls failed at this ratio elsewhere too.
    Suspended { ratio: f64, left: Duration },
}

impl Outage {
    /// Whether no locality may be ejected as a whole.
    pub(in crate::balancer) fn is_suspended(&self) -> bool {
        matches!(self.phase, Phase::Suspended { .. })
    }

    /// Records the ejection of a locality with these `calls` in its last interval.
    pub(in crate::balancer) fn locality_ejected(&mut self, calls: Counts) {
        let before = if let Phase::Ejected(ratio) = self.phase { ratio } else { 0.0 };
        *self = Self { phase: Phase::Ejected(before.max(calls.failure_ratio())), ..Self::default() };
    }

    /// Records the `calls` of the serving localities over `passed`, and whether another is still `ejected`. Returns true if
    /// the ejections do not help and must end.
    pub(in crate::balancer) fn observe(&mut self, calls: Counts, passed: Duration, ejected: bool) -> bool {
        self.window += calls;
        self.measured += passed;
        let complete = self.window.total() >= WINDOW_CALLS && self.measured >= WINDOW;
        let now = complete.then(|| self.window.failure_ratio());
        if complete {
            (self.window, self.measured) = Default::default();
        }
        let was_suspended = self.is_suspended();
        self.phase = match (self.phase, now) {
            (Phase::Ejected(before), Some(ratio)) if ratio >= LEAST_RATIO.max(before - MARGIN) => {
                Phase::Suspended { ratio, left: SUSPENSION }
            }
            (Phase::Ejected(_), _) if !ejected => Phase::None,
            // The outage is over, or this locality is worse than the others were.
            (Phase::Suspended { ratio, .. }, Some(now)) if now < LEAST_RATIO || now > ratio + MARGIN => Phase::None,
            (Phase::Suspended { ratio, left }, _) => {
                left.checked_sub(passed).map_or(Phase::None, |left| Phase::Suspended { ratio, left })
            }
            (phase, _) => phase,
        };
        self.is_suspended() && !was_suspended
    }
}
