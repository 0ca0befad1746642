//! The standby set: the regions that a client uses, and those it needs to fail over without a control plane.
//! Only these are served and have their endpoint lists fetched. The set grows as standbys come into use. Pure.

use std::collections::{BTreeMap, BTreeSet};

use portolan_topology::feedback::Limit;
use portolan_topology::names::{Locality, RegionName};
use portolan_topology::plan::{Plan, PlannedLocality, Reason, Tier};
use portolan_topology::view::{Liveness, ServiceView};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The minimum number of usable standby regions, besides those in use and the named failover targets.
const STANDBY_REGIONS: usize = 2;

pub(super) type StandbySet = BTreeSet<RegionName>;

/// The standby set of `plan`. A region with a limited path stays in it, so that the estimator keeps watching that path.
pub(super) fn of(plan: &Plan, view: &ServiceView, limits: Option<&BTreeMap<Locality, Limit>>) -> StandbySet {
    let (home, entries) = (&plan.client.region, || plan.priorities.iter().flatten());
    let is_limited = |entry: &PlannedLocality| limits.is_some_and(|limits| limits.contains_key(&entry.locality));
    let fixed = entries().filter(|entry| entry.share > 0.0 || entry.tier != Tier::Distant || is_limited(entry));
    let mut standby_set: StandbySet = fixed.map(|entry| &entry.locality.region).chain([home]).cloned().collect();

    let is_lost = |entry: &PlannedLocality| entry.share > 0.0 || entry.locality.region == *home;
    let mut usable: BTreeMap<&RegionName, u64> = BTreeMap::new();
    for entry in entries().filter(|entry| !is_lost(entry) && !entry.unhealthy && !is_limited(entry)) {
        if view.liveness_of(&entry.locality.cluster) != Liveness::Stale
            && !matches!(entry.because, Reason::Drained { .. })
        {
            *usable.entry(&entry.locality.region).or_default() += u64::from(entry.ready);
        }
    }
    // The standbys must be able to replace the client's region and everything else in use.
    let needed: u64 = entries().filter(|entry| is_lost(entry)).map(|entry| u64::from(entry.ready)).sum();
    let (mut ready, mut standbys) = (standby_set.iter().filter_map(|region| usable.get(region)).sum::<u64>(), 0);
    let seed = xxh3_64(home.as_str().as_bytes());
    for priority in &plan.priorities {
        let mut regions: Vec<&RegionName> = priority.iter().map(|entry| &entry.locality.region).collect();
        // The hash is seeded by the client's region, so that regions choose different standbys among equidistant ones.
        regions.sort_by_cached_key(|region| xxh3_64_with_seed(region.as_str().as_bytes(), seed));
        for region in regions {
            if standbys >= STANDBY_REGIONS && ready >= needed {
                return standby_set;
            }
            if standby_set.insert(region.clone())
                && let Some(more) = usable.get(region).filter(|more| **more > 0)
            {
                (ready, standbys) = (ready + more, standbys + 1);
            }
        }
    }
    standby_set
}

/// `plan` with only the localities to `keep`.
pub(super) fn trim(plan: &Plan, keep: impl Fn(&Locality) -> bool) -> Plan {
    let kept = |priority: &Vec<PlannedLocality>| -> Vec<_> {
        // Collecting twice leaves no spare capacity.
        Vec::from_iter(priority.iter().filter(|it| keep(&it.locality))).into_iter().cloned().collect()
    };
    let priorities = plan.priorities.iter().map(kept).filter(|priority| !priority.is_empty()).collect();
    Plan { service: plan.service.clone(), client: plan.client.clone(), priorities, omitted: plan.omitted.clone() }
}
