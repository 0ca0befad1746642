//! What a place has been through: lost, back, drained. It is what tells a recovery from any other change, and what
//! makes each flap cost more than the one before.

use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ramp::Ramp;
use crate::names::Locality;
use crate::policy::{ActiveDrain, Failback};

/// The hold-down doubles with each flap, this often at most: eight times.
const MAX_FLAPS: u32 = 3;

/// A lost place is remembered for this long after it was seen last.
const FORGET: Duration = Duration::from_secs(600);

/// One place's past, as far as it still matters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct History {
    pub(super) locality: Locality,
    /// `None`: never lost.
    recovery: Option<Recovery>,
    /// How often it was lost again before it had been well for as long as its hold-down.
    flaps: u32,
    /// The drains that were in force there when it was seen last, as in [`Sight`]. Earlier versions wrote none.
    #[serde(default)]
    in_force: Vec<ActiveDrain>,
    /// How they are taking it out, or have.
    draining: Option<Draining>,
    /// The last time that nothing there was ready. Earlier versions wrote none, and ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outage: Option<Outage>,
}

/// A time without ready endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Outage {
    /// Zero if the start was not seen.
    from: Duration,
    /// `None` while it lasts.
    until: Option<Duration>,
}

/// Where a recovery stands.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Recovery {
    /// It lost endpoints that it needs, and had got none back when it was seen last.
    Down { since: Duration },
    /// Better since then, and not trusted yet.
    Held { since: Duration },
    /// Taking its share back.
    Ramping(Ramp),
    /// As it was before, since then.
    Done { since: Duration },
}

/// A place on its way out.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Draining {
    /// The drain that began the ramp.
    by: ActiveDrain,
    ramp: Ramp,
    /// The load when the ramp began, and the least that could be borne since then, as in [`Sight`].
    load: f64,
    bore: f64,
}

impl Draining {
    /// Whether the ramp serves `drain`, too: it ends in time, and belongs to one of `drains`, which still stand.
    fn goes_on(&self, drain: &ActiveDrain, drains: &[&ActiveDrain], now: Duration) -> bool {
        let in_time = self.ramp.end() <= now.saturating_add(drain.over);
        in_time && drains.iter().any(|one| drains_alike(one, &self.by))
    }
}

/// Whether two drains take the same away as fast. The way back is another matter.
fn drains_alike(a: &ActiveDrain, b: &ActiveDrain) -> bool {
    (&a.name, &a.scope, a.percent, a.over) == (&b.name, &b.scope, b.percent, b.over)
}

/// How much `drains` take, in percent of a zone. Endpoints do not count: who comes or goes there changes no drain.
fn percent(drains: &[ActiveDrain]) -> u32 {
    drains.iter().map(|drain| drain.percent).sum()
}

/// Of `drains` the one whose `time` holds: one that is not among `others` and, of several, the slowest.
fn decisive<'a>(
    drains: &'a [ActiveDrain],
    others: &[ActiveDrain],
    time: fn(&ActiveDrain) -> Duration,
) -> Option<&'a ActiveDrain> {
    let differs = |drain: &ActiveDrain| !others.iter().any(|other| drains_alike(drain, other));
    drains.iter().max_by_key(|drain| (differs(drain), time(drain)))
}

/// What is seen of a place at one moment.
#[derive(Debug)]
pub(super) struct Sight<'a> {
    /// The share that is served now.
    pub(super) served: f64,
    /// Whether anything there takes traffic.
    pub(super) ready: bool,
    /// Whether it is not in the plan that is served.
    pub(super) new: bool,
    /// Whether it lost endpoints that cost it share.
    pub(super) worse: bool,
    /// How many endpoints' usual load its ready ones could bear at most…
    pub(super) bears: f64,
    /// …and how many's is theirs, drains aside.
    pub(super) load: f64,
    /// Whether more of its endpoints are ready than when it was seen last.
    pub(super) better: bool,
    /// For how long it has been back, if its own cluster says that it is recovering.
    pub(super) recovering: Option<Duration>,
    /// Whether the limit on the path to it was raised or lifted. That ends a hold-down or a recovery ramp.
    pub(super) released: bool,
    /// The drains that reach it.
    pub(super) drains: &'a [&'a ActiveDrain],
    /// Of these the one in force in each of its drained zones.
    pub(super) in_force: &'a [ActiveDrain],
    /// Whether a drain that is new here counts as complete: in a first plan, and after a restart.
    pub(super) drained_already: bool,
}

impl History {
    pub(super) fn new(locality: Locality) -> Self {
        Self { locality, recovery: None, flaps: 0, in_force: Vec::new(), draining: None, outage: None }
    }

    /// Whether there is anything left to remember.
    pub(super) fn matters(&self, failback: Failback, now: Duration) -> bool {
        let recovery = match self.recovery {
            None => false,
            Some(Recovery::Down { since }) => now < since.saturating_add(FORGET),
            Some(Recovery::Held { .. } | Recovery::Ramping(_)) => true,
            Some(Recovery::Done { since }) => now < since.saturating_add(self.hold(failback)),
        };
        recovery || self.draining.is_some()
    }

    /// The hold-down, as long as the flaps have made it.
    fn hold(&self, failback: Failback) -> Duration {
        failback.hold_down.saturating_mul(1 << self.flaps.min(MAX_FLAPS))
    }

    /// Takes in what is seen now.
    pub(super) fn see(&mut self, sight: &Sight<'_>, failback: Failback, now: Duration) {
        if sight.ready && !sight.worse {
            self.see_well(sight, failback, now);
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
        // Only a loss that undoes a recovery is a flap: one within the hold-down moved nothing.
        if matches!(self.recovery, Some(Recovery::Ramping(_) | Recovery::Done { .. })) {
            self.flaps = (self.flaps + 1).min(MAX_FLAPS);
        }
        self.recovery = Some(Recovery::Down { since: now });
    }

    fn see_well(&mut self, sight: &Sight<'_>, failback: Failback, now: Duration) {
        let back = now.saturating_sub(sight.recovering.unwrap_or_default());
        self.recovery = match self.recovery {
            Some(Recovery::Down { .. }) if sight.better => Some(Recovery::Held { since: back }),
            Some(Recovery::Down { .. }) => Some(Recovery::Down { since: now }),
            None if sight.recovering.is_some() => Some(Recovery::Held { since: back }),
            // What its own cluster says of it beats when the news reached us.
            Some(Recovery::Held { since }) if sight.recovering.is_some() => {
                Some(Recovery::Held { since: since.min(back) })
            }
            // While its cluster calls it recovering, it is not forgotten: it would begin again.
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
            self.recovery = Some(Recovery::Ramping(ramp));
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

    /// The most that it may be served now on its way up to `to`, given what it is served.
    pub(super) fn ceiling(&self, served: f64, to: f64, now: Duration) -> Option<f64> {
        match self.recovery? {
            Recovery::Held { .. } => Some(served),
            Recovery::Ramping(ramp) if ramp.from < to => Some(ramp.share(to, now)),
            _ => None,
        }
    }

    /// The least that it is served now on its way down to `to`.
    pub(super) fn floor(&self, to: f64, now: Duration) -> Option<f64> {
        let Draining { ramp, load, bore, .. } = self.draining.as_ref()?;
        // What its endpoints could not bear has left at once, and does not come back.
        (ramp.from > to && !ramp.is_done(now)).then(|| ramp.share(to, now).min(ramp.from * bore / load))
    }

    /// The share that its ramp began at; `None` while it is on none.
    pub(super) fn ramping_from(&self, now: Duration) -> Option<f64> {
        match (self.recovery, &self.draining) {
            (Some(Recovery::Ramping(ramp)), _) => Some(ramp.from),
            (_, Some(draining)) if !draining.ramp.is_done(now) => Some(draining.ramp.from),
            _ => None,
        }
    }

    /// How long until time alone changes what this place may be served.
    pub(super) fn next(&self, failback: Failback, now: Duration) -> Option<Duration> {
        let recovery = match self.recovery {
            Some(Recovery::Held { since }) => Some(since.saturating_add(self.hold(failback)).saturating_sub(now)),
            Some(Recovery::Ramping(ramp)) => ramp.next(now),
            _ => None,
        };
        let draining = self.draining.as_ref().and_then(|draining| draining.ramp.next(now));
        recovery.into_iter().chain(draining).min()
    }

    /// After a restart the clock is another: drains that were on their way count as complete, a hold-down begins
    /// again, and a ramp starts at its floor.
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
