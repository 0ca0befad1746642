//! Tracks each locality's outages, recoveries and drains. The pacer uses this to distinguish a recovery from other
//! changes, and to lengthen the hold-down after each flap.

use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ramp::Ramp;
use crate::names::Locality;
use crate::policy::{ActiveDrain, Failback};

/// The hold-down doubles with each flap, at most this many times (a factor of eight).
const MAX_FLAPS: u32 = 3;

/// How long a failed locality is remembered after it was last seen.
const FORGET: Duration = Duration::from_secs(600);

/// The part of one locality's history that still affects pacing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct History {
    pub(super) locality: Locality,
    /// `None` if it never failed.
    recovery: Option<Recovery>,
    /// How often it failed again before it had been healthy for the length of its hold-down.
    flaps: u32,
    /// The drains in effect at the last observation, as in [`Sight`]. Earlier versions did not write this field.
    #[serde(default)]
    in_force: Vec<ActiveDrain>,
    /// The drain ramp, in progress or complete.
    draining: Option<Draining>,
    /// The latest outage. Earlier versions neither write nor read this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outage: Option<Outage>,
    /// When the last restoration after a drain began. Earlier versions ignore it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restored: Option<Duration>,
}

/// A period without ready endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Outage {
    /// Zero if the start was not seen.
    from: Duration,
    /// `None` while it lasts.
    until: Option<Duration>,
}

/// The phase of a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Recovery {
    /// It lost endpoints that it needs, and had regained none at the last observation.
    Down { since: Duration },
    /// It regained endpoints at `since`, and is in its hold-down.
    Held { since: Duration },
    /// Its share is ramping back up.
    Ramping(Ramp),
    /// The recovery completed at `since`.
    Done { since: Duration },
}

/// The state of a locality's drain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Draining {
    /// The drain that began the ramp.
    by: ActiveDrain,
    ramp: Ramp,
    /// [`Sight::load`] when the ramp began, and the minimum of [`Sight::bears`] since then.
    load: f64,
    bore: f64,
}

impl Draining {
    /// Whether the ramp can continue for `drain`: it ends in time, and the drain that began it is still in `drains`.
    fn goes_on(&self, drain: &ActiveDrain, drains: &[&ActiveDrain], now: Duration) -> bool {
        let in_time = self.ramp.end() <= now.saturating_add(drain.over);
        in_time && drains.iter().any(|one| drains_alike(one, &self.by))
    }
}

/// Whether two drains remove the same capacity at the same speed. The restore time is not compared.
fn drains_alike(a: &ActiveDrain, b: &ActiveDrain) -> bool {
    (&a.name, &a.scope, a.percent, a.over) == (&b.name, &b.scope, b.percent, b.over)
}

/// The total of `drains`, in percent of a zone. It ignores endpoint counts, so endpoint churn is not a drain change.
fn percent(drains: &[ActiveDrain]) -> u32 {
    drains.iter().map(|drain| drain.percent).sum()
}

/// The drain whose `time` applies. Drains that are not in `others` take precedence, then the slowest.
fn decisive<'a>(
    drains: &'a [ActiveDrain],
    others: &[ActiveDrain],
    time: fn(&ActiveDrain) -> Duration,
) -> Option<&'a ActiveDrain> {
    let differs = |drain: &ActiveDrain| !others.iter().any(|other| drains_alike(drain, other));
    drains.iter().max_by_key(|drain| (differs(drain), time(drain)))
}

/// One observation of a locality.
#[derive(Debug)]
pub(super) struct Sight<'a> {
    /// The share that is served now.
    pub(super) served: f64,
    /// Whether any of its endpoints takes traffic.
    pub(super) ready: bool,
    /// Whether it has no endpoints on purpose: policy excludes it, or they are removed, terminating or just added.
    pub(super) emptied: bool,
    /// Whether it is absent from the served plan.
    pub(super) new: bool,
    /// Whether it lost endpoints that cost it share.
    pub(super) worse: bool,
    /// The most load that its ready endpoints can carry, in units of one endpoint's normal load.
    pub(super) bears: f64,
    /// Its normal load in the same units, ignoring drains.
    pub(super) load: f64,
    /// Whether more of its endpoints are ready than at the last observation.
    pub(super) better: bool,
    /// The time since it came back, if its own cluster reports it as recovering.
    pub(super) recovering: Option<Duration>,
    /// Whether the path to it was avoided, and no longer is. That ends a hold-down or a recovery ramp, unlike a mere trial.
    pub(super) released: bool,
    /// The drains whose scope includes it.
    pub(super) drains: &'a [&'a ActiveDrain],
    /// Of those, the drain in effect in each of its drained zones.
    pub(super) in_force: &'a [ActiveDrain],
    /// Whether a newly seen drain counts as complete: true in a first plan and after a restart.
    pub(super) drained_already: bool,
}

impl History {
    pub(super) fn new(locality: Locality) -> Self {
        Self { locality, recovery: None, flaps: 0, in_force: Vec::new(), draining: None, outage: None, restored: None }
    }

    /// Whether this history must still be kept.
    pub(super) fn matters(&self, failback: Failback, now: Duration) -> bool {
        let recovery = match self.recovery {
            None => false,
            Some(Recovery::Down { since }) => now < since.saturating_add(FORGET),
            Some(Recovery::Held { .. } | Recovery::Ramping(_)) => true,
            Some(Recovery::Done { since }) => now < since.saturating_add(self.hold(failback)),
        };
        recovery || self.draining.is_some()
    }

    /// The hold-down, doubled for each flap.
    fn hold(&self, failback: Failback) -> Duration {
        failback.hold_down.saturating_mul(1 << self.flaps.min(MAX_FLAPS))
    }

    /// Updates the history with a new observation.
    pub(super) fn see(&mut self, sight: &Sight<'_>, failback: Failback, now: Duration) {
        if sight.emptied && !matches!(self.recovery, Some(Recovery::Down { .. } | Recovery::Held { .. })) {
            self.recovery = None;
        } else if sight.ready && !sight.worse {
            self.see_healthy(sight, failback, now);
        } else {
            self.see_lost(now);
        }
        self.see_outage(sight, now);
        self.see_drain(sight, now);
    }

    fn see_outage(&mut self, sight: &Sight<'_>, now: Duration) {
        self.outage = match self.outage {
            Some(Outage { from, until: None }) => Some(Outage { from, until: sight.ready.then_some(now) }),
            _ if !sight.ready => Some(Outage { from: if sight.new { Duration::ZERO } else { now }, until: None }),
            None => sight.recovering.map(|age| Outage { from: Duration::ZERO, until: Some(now.saturating_sub(age)) }),
            ended => ended,
        };
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.recovery, Some(Recovery::Held { .. }))
    }

    /// Whether it returned less than a hold-down ago, from an outage that `other` shared.
    pub(super) fn just_returned_with(&self, other: &Self, failback: Failback, now: Duration) -> bool {
        let (Some(Outage { from, until: Some(until) }), Some(other)) = (self.outage, other.outage) else {
            return false;
        };
        let overlaps = other.from <= until && other.until.is_none_or(|until| from <= until);
        overlaps && now < until.saturating_add(self.hold(failback))
    }

    fn see_lost(&mut self, now: Duration) {
        // Only a failure that undoes a recovery is a flap. One during the hold-down shifts no traffic.
        if matches!(self.recovery, Some(Recovery::Ramping(_) | Recovery::Done { .. })) {
            self.flaps = (self.flaps + 1).min(MAX_FLAPS);
        }
        self.recovery = Some(Recovery::Down { since: now });
    }

    fn see_healthy(&mut self, sight: &Sight<'_>, failback: Failback, now: Duration) {
        let back = now.saturating_sub(sight.recovering.unwrap_or_default());
        self.recovery = match self.recovery {
            Some(Recovery::Down { .. }) if sight.better => Some(Recovery::Held { since: back }),
            Some(Recovery::Down { .. }) => Some(Recovery::Down { since: now }),
            None if sight.recovering.is_some() => Some(Recovery::Held { since: back }),
            // Prefer the recovery time that its own cluster reports, if that is earlier than ours.
            Some(Recovery::Held { since }) if sight.recovering.is_some() => {
                Some(Recovery::Held { since: since.min(back) })
            }
            // Keep the history while its cluster reports it as recovering, or the recovery would restart.
            Some(Recovery::Done { .. }) if sight.recovering.is_some() => Some(Recovery::Done { since: now }),
            other => other,
        };
        if let Some(Recovery::Held { since }) = self.recovery {
            let since = since.saturating_add(self.hold(failback));
            if now >= since {
                self.recovery = Some(Recovery::Ramping(Ramp { since, over: failback.ramp, from: sight.served }));
            }
        }
        let done = match self.recovery {
            Some(Recovery::Ramping(ramp)) => sight.released || ramp.is_done(now),
            Some(Recovery::Held { .. }) => sight.released,
            _ => false,
        };
        if done {
            self.recovery = Some(Recovery::Done { since: now });
        }
    }

    fn see_drain(&mut self, sight: &Sight<'_>, now: Duration) {
        let before = mem::replace(&mut self.in_force, sight.in_force.to_vec());
        let (took, takes) = (percent(&before), percent(sight.in_force));
        if takes < took
            && sight.ready
            && let Some(ended) = decisive(&before, sight.in_force, |drain| drain.restore_over)
        {
            let ramp = Ramp { since: now, over: ended.restore_over, from: sight.served };
            (self.recovery, self.restored) = (Some(Recovery::Ramping(ramp)), Some(now));
        }
        if takes > took && matches!(self.recovery, Some(Recovery::Ramping(_))) {
            self.recovery = None;
        }
        let old = self.draining.take();
        self.draining = decisive(sight.in_force, &before, |drain| drain.over).map(|drain| {
            let goes_on = |old: &Draining| takes == took && old.goes_on(drain, sight.drains, now);
            let mut draining = old.filter(goes_on).unwrap_or_else(|| {
                let over = if sight.drained_already { Duration::ZERO } else { drain.over };
                let ramp = Ramp { since: now, over, from: sight.served };
                Draining { by: drain.clone(), ramp, load: sight.load, bore: sight.bears }
            });
            if !sight.ready {
                draining.ramp.over = Duration::ZERO;
            }
            draining.bore = draining.bore.min(sight.bears);
            draining
        });
    }

    /// The upper bound on its share while it recovers toward `to`. `served` is its current share.
    pub(super) fn ceiling(&self, served: f64, to: f64, now: Duration) -> Option<f64> {
        match self.recovery? {
            Recovery::Held { .. } => Some(served),
            Recovery::Ramping(ramp) if ramp.from < to => Some(ramp.share(to, now)),
            _ => None,
        }
    }

    /// The lower bound on its share while it drains toward `to`.
    pub(super) fn floor(&self, to: f64, now: Duration) -> Option<f64> {
        let Draining { ramp, load, bore, .. } = self.draining.as_ref()?;
        // Load that the remaining endpoints could not carry left immediately, and does not return.
        (ramp.from > to && !ramp.is_done(now)).then(|| ramp.share(to, now).min(ramp.from * bore / load))
    }

    /// The most that it keeps for a recovering locality while it drains. `left` is what the complete drain leaves it.
    pub(super) fn keeps_draining(&self, left: f64, now: Duration) -> Option<f64> {
        Some(self.draining.as_ref()?.ramp.share(left, now).max(left))
    }

    /// The share at the start of its ramp; `None` if it is not ramping.
    pub(super) fn ramping_from(&self, now: Duration) -> Option<f64> {
        match (self.recovery, &self.draining) {
            (Some(Recovery::Ramping(ramp)), _) => Some(ramp.from),
            (_, Some(draining)) if !draining.ramp.is_done(now) => Some(draining.ramp.from),
            _ => None,
        }
    }

    /// The time until its bounds next change without new input.
    pub(super) fn next(&self, failback: Failback, now: Duration) -> Option<Duration> {
        let recovery = match self.recovery {
            Some(Recovery::Held { since }) => Some(since.saturating_add(self.hold(failback)).saturating_sub(now)),
            Some(Recovery::Ramping(ramp)) => ramp.next(now),
            _ => None,
        };
        let draining = self.draining.as_ref().and_then(|draining| draining.ramp.next(now));
        recovery.into_iter().chain(draining).min()
    }

    /// Takes over the ramps of a drain and its restoration from `before`, unless the clock has gone back since they began.
    pub(super) fn continue_drain(&mut self, before: &Self, now: Duration) {
        if before.draining.as_ref().is_some_and(|draining| draining.ramp.since <= now) {
            self.draining.clone_from(&before.draining);
        }
        if matches!(before.recovery, Some(Recovery::Ramping(it)) if Some(it.since) == before.restored && it.since <= now)
        {
            self.recovery = before.recovery;
        }
    }

    /// Converts its times to another clock.
    pub(super) fn convert(&mut self, convert: impl Fn(&mut Duration)) {
        let recovery = self.recovery.as_mut().map(|recovery| match recovery {
            Recovery::Down { since } | Recovery::Held { since } | Recovery::Done { since } => since,
            Recovery::Ramping(ramp) => &mut ramp.since,
        });
        let outage = self
            .outage
            .iter_mut()
            .flat_map(|Outage { from, until }| Some(from).filter(|from| !from.is_zero()).into_iter().chain(until));
        let draining = self.draining.as_mut().map(|draining| &mut draining.ramp.since);
        recovery.into_iter().chain(outage).chain(draining).chain(&mut self.restored).for_each(convert);
    }

    /// Rebases the history on the new process's clock: drains in progress count as complete, a hold-down restarts, and
    /// a recovery ramp starts at its floor.
    pub(super) fn after_restart(&mut self, now: Duration) {
        self.recovery = self.recovery.map(|recovery| match recovery {
            Recovery::Down { .. } => Recovery::Down { since: now },
            Recovery::Held { .. } => Recovery::Held { since: now },
            Recovery::Ramping(ramp) => Recovery::Ramping(Ramp { since: now, from: 0.0, ..ramp }),
            Recovery::Done { .. } => Recovery::Done { since: now },
        });
        self.outage = self.outage.map(|outage| Outage { from: Duration::ZERO, until: outage.until.map(|_| now) });
        if let Some(draining) = &mut self.draining {
            draining.ramp = Ramp { since: now, over: Duration::ZERO, from: draining.ramp.from };
        }
    }
}
