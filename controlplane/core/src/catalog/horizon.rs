//! The standby set (`Horizon`): the regions that a client uses, and those it needs to fail over without a control
//! plane. Only these are served and have their endpoint lists fetched. The set grows as standbys come into use. Pure.

use std::collections::{BTreeMap, BTreeSet};

use portolan_topology::feedback::Limit;
use portolan_topology::names::{Locality, RegionName};
use portolan_topology::plan::{Plan, PlannedLocality, Reason, Tier};
use portolan_topology::view::{Liveness, ServiceView};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The minimum number of usable standby regions, besides those in use and the named failover targets.
const STANDBY_REGIONS: usize = 2;

pub(super) type Horizon = BTreeSet<RegionName>;

/// The standby set of `plan`. A region with a limited path stays in it, so that the estimator keeps watching that path.
pub(super) fn of(plan: &Plan, view: &ServiceView, limits: Option<&BTreeMap<Locality, Limit>>) -> Horizon {
    let (home, places) = (&plan.client.region, || plan.priorities.iter().flatten());
    let is_limited = |place: &PlannedLocality| limits.is_some_and(|limits| limits.contains_key(&place.locality));
    let fixed = places().filter(|place| place.share > 0.0 || place.tier != Tier::Distant || is_limited(place));
    let mut horizon: Horizon = fixed.map(|place| &place.locality.region).chain([home]).cloned().collect();

    let is_lost = |place: &PlannedLocality| place.share > 0.0 || place.locality.region == *home;
    let mut usable: BTreeMap<&RegionName, u64> = BTreeMap::new();
    for place in places().filter(|place| !is_lost(place) && !place.unhealthy && !is_limited(place)) {
        if view.liveness_of(&place.locality.cluster) != Liveness::Stale
            && !matches!(place.because, Reason::Drained { .. })
        {
            *usable.entry(&place.locality.region).or_default() += u64::from(place.ready);
        }
    }
    // The standbys must be able to replace the client's region and everything else in use.
    let needed: u64 = places().filter(|place| is_lost(place)).map(|place| u64::from(place.ready)).sum();
    let (mut ready, mut standbys) = (horizon.iter().filter_map(|region| usable.get(region)).sum::<u64>(), 0);
    let seed = xxh3_64(home.as_str().as_bytes());
    for priority in &plan.priorities {
        let mut regions: Vec<&RegionName> = priority.iter().map(|place| &place.locality.region).collect();
        // The hash is seeded by the client's region, so that regions choose different standbys among equidistant ones.
        regions.sort_by_cached_key(|region| xxh3_64_with_seed(region.as_str().as_bytes(), seed));
        for region in regions {
            if standbys >= STANDBY_REGIONS && ready >= needed {
                return horizon;
            }
            if horizon.insert(region.clone())
                && let Some(more) = usable.get(region).filter(|more| **more > 0)
            {
                (ready, standbys) = (ready + more, standbys + 1);
            }
        }
    }
    horizon
}

/// `plan` with only the localities to `keep`.
pub(super) fn trim(plan: &Plan, keep: impl Fn(&Locality) -> bool) -> Plan {
    let kept = |priority: &Vec<PlannedLocality>| -> Vec<_> {
        priority.iter().filter(|it| keep(&it.locality)).cloned().collect()
    };
    let priorities = plan.priorities.iter().map(kept).filter(|priority| !priority.is_empty()).collect();
    Plan { service: plan.service.clone(), client: plan.client.clone(), priorities, omitted: plan.omitted.clone() }
}
