//! Test-only seeded bugs. Each breaks one planner stage in one way that a property test must catch.
//!
//! Each such stage passes its result through [`spoilt`].

use std::cell::Cell;
use std::num::NonZeroU32;
use std::time::Duration;

use super::Plan;
use super::balance::Levels;
use super::destinations::Destination;
use super::history::Sight;
use super::pace::{Decision, Step};
use super::speed::PART_OF_GAP;

/// A seeded bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bug {
    /// Endpoints count as ready when they are listed.
    CountsUnready,
    /// The load split is inverted: a locality with fewer ready endpoints gets more.
    PrefersTheSick,
    /// Drains are ignored.
    IgnoresDrains,
    /// Endpoints that are warming up get their full share.
    OverlooksTheCold,
    /// Destinations may be a tenth hotter than they need to be.
    SettlesForLess,
    /// Levels are rounded up to a multiple of 25 points.
    RoundsLevels,
    /// The last locality with a share is dropped, and its share with it.
    ForgetsAShare,
    /// The first priority has no locality.
    LeavesAGap,
    /// The nearest locality is a fallback for itself.
    LocalityTwice,
    /// The last priority is left out.
    LosesAPriority,
    /// The order depends on how often the planner was called.
    CountsItsCalls,
    /// Weights are not scaled.
    HugeWeights,
    /// Unusable localities are not marked unhealthy.
    ForgetsTheUnhealthy,
    /// Losses go unnoticed, so that no recovery follows them.
    OverlooksLosses,
    /// A recovering locality counts as having recovered long ago.
    TrustsAtOnce,
    /// A drain counts as complete from its start.
    DrainsAtOnce,
    /// A shift that must be immediate is only partial.
    Dawdles,
    /// Every shift goes straight to the target.
    GoesAllTheWay,
}

thread_local! {
    static SEEDED: Cell<Option<Bug>> = const { Cell::new(None) };
    static CALLS: Cell<u32> = const { Cell::new(0) };
}

/// Runs `test` with `bug` in the planner of this thread.
pub(super) fn with<T>(bug: Option<Bug>, test: impl FnOnce() -> T) -> T {
    struct Cure;
    impl Drop for Cure {
        fn drop(&mut self) {
            SEEDED.set(None);
        }
    }
    SEEDED.set(bug);
    let _cure = Cure;
    test()
}

/// Applies the seeded bug to `result`, if the bug belongs to that stage.
pub(super) fn spoilt<T: Spoil>(mut result: T) -> T {
    if let Some(bug) = SEEDED.get() {
        result.apply(bug);
    }
    result
}

/// A stage result that a seeded bug can corrupt.
pub(super) trait Spoil {
    /// Corrupts the result if `bug` applies to this stage.
    fn apply(&mut self, bug: Bug);
}

impl Spoil for Vec<Destination<'_>> {
    fn apply(&mut self, bug: Bug) {
        for destination in self {
            match bug {
                Bug::CountsUnready => destination.weight = f64::from(destination.total),
                Bug::PrefersTheSick if destination.weight > 0.0 => {
                    destination.weight = 1.0 / destination.weight;
                    destination.capacity = destination.capacity.map(f64::recip);
                }
                Bug::IgnoresDrains => destination.drain = None,
                Bug::OverlooksTheCold if destination.weight > 0.0 => destination.weight = f64::from(destination.ready),
                _ => {}
            }
        }
    }
}

impl Spoil for Levels {
    fn apply(&mut self, bug: Bug) {
        for level in &mut self.0 {
            match bug {
                Bug::SettlesForLess => *level *= 1.1,
                Bug::RoundsLevels => *level = (*level * 4.0).ceil() / 4.0,
                _ => {}
            }
        }
    }
}

impl Spoil for Plan {
    fn apply(&mut self, bug: Bug) {
        match bug {
            Bug::ForgetsAShare => {
                self.priorities.first_mut().map(Vec::pop);
                self.priorities.retain(|priority| !priority.is_empty());
            }
            Bug::LeavesAGap => self.priorities.insert(0, Vec::new()),
            Bug::LocalityTwice => {
                let again = self.priorities.first().cloned();
                self.priorities.extend(again);
            }
            Bug::LosesAPriority => {
                self.priorities.pop();
            }
            Bug::CountsItsCalls => {
                CALLS.set(CALLS.get() + 1);
                if CALLS.get().is_multiple_of(3) {
                    self.priorities.iter_mut().for_each(|priority| priority.reverse());
                }
            }
            Bug::HugeWeights => {
                self.priorities.iter_mut().flatten().for_each(|place| place.weight = NonZeroU32::MAX);
            }
            Bug::ForgetsTheUnhealthy => {
                self.priorities.iter_mut().flatten().for_each(|place| place.unhealthy = false);
            }
            _ => {}
        }
    }
}

impl Spoil for Sight<'_> {
    fn apply(&mut self, bug: Bug) {
        match bug {
            Bug::OverlooksLosses => (self.ready, self.worse) = (true, false),
            Bug::TrustsAtOnce => self.recovering = Some(Duration::from_secs(100_000)),
            Bug::DrainsAtOnce => self.drained_already = true,
            _ => {}
        }
    }
}

impl Spoil for Decision {
    fn apply(&mut self, bug: Bug) {
        match bug {
            Bug::Dawdles if matches!(self.step, Step::All) => self.step = Step::Part(PART_OF_GAP),
            Bug::GoesAllTheWay => self.step = Step::All,
            _ => {}
        }
    }
}
