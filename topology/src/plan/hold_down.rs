//! Decides when to override a hold-down. It protects callers from a flapping locality only while those in use cope, so
//! these shed their excess if they are saturated, or just returned from the same outage and are no more reliable.
//!
//! A held locality never gets more than its share in the target, so the limits on its path still apply.

use std::time::Duration;

use super::history::History;
use super::speed::SAME;
use super::{Carries, PlannedLocality, Route};
use crate::names::Locality;
use crate::policy::EffectivePolicy;
use crate::view::{Liveness, ServiceView};

/// How long a locality must be saturated before a hold-down is overridden.
const SATURATED_FOR: Duration = Duration::from_secs(3);

/// A locality of the target.
pub(super) struct Candidate<'a> {
    pub(super) target: &'a PlannedLocality,
    /// The share that is served now.
    pub(super) served: f64,
    pub(super) history: Option<&'a History>,
}

impl Candidate<'_> {
    fn is_usable(&self) -> bool {
        !self.target.unhealthy && !self.history.is_some_and(History::is_held)
    }

    /// Whether this is the own locality of the clients in `source`.
    fn is_home_of(&self, source: &Locality) -> bool {
        let own = &self.target.locality;
        own == source || (self.target.route == Route::Gateway && own.cluster == source.cluster)
    }
}

/// The load that the localities in use shed.
#[derive(Default)]
pub(super) struct Release {
    /// The index of each candidate that sheds load, and the largest share that it keeps.
    pub(super) keeps: Vec<(usize, f64)>,
    /// Since when a locality in use has been saturated, and (`next`) the time left until it sheds load.
    pub(super) saturated: Option<Duration>,
    pub(super) next: Option<Duration>,
}

/// `saturated` is from the previous result.
pub(super) fn release(
    all: &[Candidate<'_>],
    client: &Locality,
    view: &ServiceView,
    policy: &EffectivePolicy,
    saturated: Option<Duration>,
    now: Duration,
) -> Release {
    let waiting = all.iter().filter(|it| it.target.share > it.served + SAME);
    let held: Vec<_> = waiting.filter_map(|it| it.history.filter(|history| history.is_held())).collect();
    let mut release = Release::default();
    for (index, holder) in all.iter().enumerate().filter(|(_, it)| !held.is_empty() && it.served > it.target.share) {
        let failback = policy.locality.failback;
        if holder.history.is_some_and(|own| held.iter().any(|other| own.just_returned_with(other, failback, now))) {
            release.keeps.push((index, holder.target.share));
        } else if let Some(share) = share_if_saturated(holder, all, client, view, policy) {
            let since = saturated.unwrap_or(now);
            let left = since.saturating_add(SATURATED_FOR).saturating_sub(now);
            release.saturated = Some(since);
            if left.is_zero() {
                release.keeps.push((index, share));
            } else {
                release.next = Some(left);
            }
        }
    }
    release
}

/// If `holder` is saturated, the share that would bring it down to the target utilization.
///
/// Other sources' served shares are unknown here. Those that have lost their own locality are assumed to send it the same
/// share as `client`, unless they have a usable locality in a third region.
fn share_if_saturated(
    holder: &Candidate<'_>,
    all: &[Candidate<'_>],
    client: &Locality,
    view: &ServiceView,
    policy: &EffectivePolicy,
) -> Option<f64> {
    let Carries::RequestsPerSecond(room) = holder.target.carries else { return None };
    let is_displaced = |source: &Locality| {
        let nearby = source.region == client.region || source.region == holder.target.locality.region;
        let mut usable = all.iter().filter(|it| it.is_usable());
        !usable.any(|it| if nearby { it.is_home_of(source) } else { it.target.locality.region == source.region })
    };
    let (mut local, mut displaced) = (0.0, 0.0);
    for (source, demand) in &view.demand {
        if *demand > 0.0 && view.liveness_of(&source.cluster) != Liveness::Failed {
            if source != client && holder.is_home_of(source) {
                local += demand;
            } else if source == client || is_displaced(source) {
                displaced += demand;
            }
        }
    }
    // Its own clients spill what exceeds the target utilization.
    let local = room.min(local);
    let capacity = room * 100.0 / f64::from(policy.locality.target_utilization_percent.max(1));
    (local + holder.served * displaced > capacity).then(|| (room - local) / displaced)
}
