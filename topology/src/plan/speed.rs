//! How fast shares follow demand: out of overload as soon as the demand is known, away from a full locality in steps, and back
//! only slowly.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::balance::TOLERANCE;
use super::compose::nearness;
use super::{Carries, PlannedLocality, Reason, Tier};
use crate::names::Locality;
use crate::policy::EffectivePolicy;
use crate::view::{Liveness, ServiceView};

/// Shares that change by less than this stay where they are, unless the change lasts for a hold-down.
pub(super) const DEAD_BAND: f64 = 0.02;

/// Shares that differ by less than this are equal at the resolution of weights.
pub(super) const SAME: f64 = 0.002;

/// With known demand, each step closes this fraction of the gap to the target.
pub(super) const PART_OF_GAP: f64 = 0.25;

/// The minimum time between steps: three gossip delays, so that each step's effect is seen before the next.
pub(super) const BETWEEN_MOVES: Duration = Duration::from_millis(1500);

/// Spilled load returns only after there has been room for it for this long. That outlasts noise, and the time that a
/// restarted control plane needs to learn the demand again.
const RETURN_AFTER: Duration = Duration::from_secs(10);

/// After a step in demand, every client has reported its new rate within this time.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);

/// A locality of the target, and the change of its share that is due.
pub(super) type Change<'a> = (&'a PlannedLocality, f64);

/// Whether keeping the served shares would saturate a locality that the target relieves.
pub(super) fn relieves_overload(
    changes: &[Change<'_>],
    client: &Locality,
    view: &ServiceView,
    policy: &EffectivePolicy,
) -> bool {
    let target = f64::from(policy.locality.target_utilization_percent.max(1)) / 100.0;
    let Some(own) = view.demand.get(client) else { return false };
    // Outside its zone, a source shares its destinations with the others of its region, and they tend to move alike.
    let peers = view.demand.iter().filter(|(source, demand)| {
        source.region == client.region && **demand > 0.0 && view.liveness_of(&source.cluster) != Liveness::Failed
    });
    let region: f64 = peers.map(|(_, demand)| demand).sum();
    changes.iter().filter(|(_, change)| *change < -SAME).any(|(locality, change)| {
        let Carries::RequestsPerSecond(room) = locality.carries else { return false };
        let demand = if locality.tier == Tier::Zone { *own } else { region };
        // The second term is for a locality that the target itself leaves above the target utilization.
        let utilization =
            (target - change * demand * target / room).max((locality.share - change) * own * target / room);
        is_full(locality) && utilization > (target + TOLERANCE).max(1.0) && -change * demand * target / room > TOLERANCE
    })
}

/// Whether the changes take load off a full locality. Even small ones matter there, because those of all sources add up.
pub(super) fn relieves_full(changes: &[Change<'_>]) -> bool {
    changes.iter().any(|(locality, change)| *change < -SAME && is_full(locality))
}

fn is_full(locality: &PlannedLocality) -> bool {
    matches!(locality.because, Reason::Full { demand: Some(_), .. } | Reason::Overload)
}

/// Watches a source's demand for a rise. The demand of other sources tends to rise with it, but is reported at other moments.
/// Load that moved before then would go to localities that only seem to have room, and would have to move again.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(super) struct Surge {
    demand: f64,
    /// Until when reports of the latest rise are still arriving.
    until: Option<Duration>,
}

impl Surge {
    /// Records the demand at `now`.
    pub(super) fn see(self, client: &Locality, view: &ServiceView, now: Duration) -> Self {
        let demand = view.demand.get(client).copied().filter(|demand| *demand > 0.0).unwrap_or_default();
        let has_rivals = || view.demand.iter().any(|(source, demand)| source != client && *demand > 0.0);
        let until = match self.until {
            // Further rises do not extend the wait.
            Some(until) => (now < until).then_some(until),
            None => (demand > self.demand && has_rivals()).then(|| now.saturating_add(REPORTED_WITHIN)),
        };
        Self { demand, until }
    }

    /// The same demand, with nothing to wait for.
    pub(super) fn ended(self) -> Self {
        Self { until: None, ..self }
    }

    /// How much longer shares wait for the reports.
    pub(super) fn left(self, now: Duration) -> Option<Duration> {
        self.until.map(|until| until.saturating_sub(now))
    }
}

/// Whether the changes return spilled load, which is not urgent.
pub(super) fn is_return(changes: &[Change<'_>]) -> bool {
    let losers = || changes.iter().filter(|(_, change)| *change < -SAME).map(|(locality, _)| &locality.because);
    let outward: f64 = changes.iter().map(|(locality, change)| f64::from(nearness(&locality.tier).0) * change).sum();
    !losers().any(|because| matches!(because, Reason::Full { demand: Some(_), .. }))
        && (outward < -DEAD_BAND / 2.0 || losers().any(|because| *because == Reason::TakesExcess))
}

/// A return of spilled load, pending or under way.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Return {
    /// Since when there has been room.
    pub(super) since: Duration,
    /// The share for which there has been room all that time, less what has returned.
    share: f64,
}

impl Return {
    pub(super) fn new(now: Duration) -> Self {
        Self { since: now, share: 1.0 }
    }

    /// Records that there is room for `gap` now.
    pub(super) fn with_room_for(self, gap: f64) -> Self {
        Self { share: self.share.min(gap), ..self }
    }

    /// When load may start to return.
    pub(super) fn due(self) -> Duration {
        self.since.saturating_add(RETURN_AFTER)
    }

    /// The share that returns now, if any, and the state after that.
    pub(super) fn step(self, gap: f64, now: Duration) -> (Option<f64>, Self) {
        if self.share < DEAD_BAND {
            return (None, Self::new(now));
        }
        let share = self.share.min(gap * PART_OF_GAP);
        (Some(share), Self { share: self.share - share, ..self })
    }
}
