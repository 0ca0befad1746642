//! The plan of a canary: a Service backend of a split that is not the stable one. Pure.
//!
//! Its calls leave the cluster as the stable backend's do, never on its own account. If they did, a broken release would
//! be served by other clusters, and look healthy to its controller.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;

use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::plan::{Plan, PlannedLocality, Reason};
use portolan_topology::policy::model::Effective;

use crate::catalog::answer::ServedService;

type Entries<'a> = Vec<&'a PlannedLocality>;

/// What the clients of a canary are served, given the answers for the `stable` backend and for its `own` name.
pub(super) fn serve(stable: &ServedService, own: &ServedService) -> ServedService {
    let (plan, borrowed) = follow(&stable.plan, &stable.limited, &own.plan.to_plan(), &own.policy);
    let endpoints = plan.priorities.iter().flatten().filter_map(|PlannedLocality { locality, .. }| {
        let owner = if borrowed.contains(locality) { stable } else { own };
        Some((locality.clone(), owner.endpoints.get(locality)?.clone()))
    });
    let warming = stable.warming.clone().into_iter().chain(own.warming.clone()).collect();
    ServedService {
        port: own.port,
        endpoints: Arc::new(endpoints.collect()),
        plan: plan.into(),
        dropped: own.dropped,
        policy: own.policy.clone(),
        warming,
        limited: own.limited.clone(),
    }
}

/// Gives each cluster the share that it has in the `stable` plan. Also returns the localities in which the stable backend
/// takes the calls, because the canary has nothing usable in that cluster. `limited`: see [`ServedService::limited`].
pub(in crate::catalog) fn follow(
    stable: &Plan,
    limited: &BTreeSet<Locality>,
    own: &Plan,
    policy: &Effective,
) -> (Plan, BTreeSet<Locality>) {
    let home = &own.client.cluster;
    let with = |priorities: Vec<Vec<PlannedLocality>>| Plan {
        priorities: priorities.into_iter().filter(|priority| !priority.is_empty()).collect(),
        ..own.clone()
    };
    let stays = in_use(stable).any(|it| it.locality.cluster == *home);
    if stays && is_broken_alone(stable, own) {
        return (with(vec![at_home(own).cloned().collect()]), BTreeSet::new());
    }
    // A restriction keeps its calls from its own pods and from those in use, so the stable backend's standbys take them.
    let is_barred = in_use(own).next().is_none() && !in_use(stable).any(|it| policy.allows(&own.client, &it.locality));
    let stays = stays && !is_barred;
    let mut unplaced: BTreeMap<&ClusterName, VecDeque<Entries<'_>>> = BTreeMap::new();
    for is_last in [false, true] {
        for priority in &own.priorities {
            let usable = priority.iter().filter(|it| is_usable(it, stable, limited) && is_ahead(it, stable) == is_last);
            for (cluster, entries) in by_cluster(usable) {
                unplaced.entry(cluster).or_default().push_back(entries);
            }
        }
    }
    let (mut priorities, mut borrowed) = (Vec::new(), BTreeSet::new());
    for (index, priority) in stable.priorities.iter().enumerate() {
        // Clients would use a standby in another cluster as soon as the canary refused their connections.
        let wanted = |it: &&PlannedLocality| !it.unhealthy && (index == 0 || !stays || it.locality.cluster == *home);
        let mut entries = Vec::new();
        for (cluster, theirs) in by_cluster(priority.iter().filter(wanted)) {
            let taken = unplaced.get_mut(cluster).map(|own| own.pop_front().unwrap_or_default()).unwrap_or_else(|| {
                let lent = theirs.iter().copied().filter(|it| policy.allows(&own.client, &it.locality));
                borrowed.extend(lent.clone().map(|it| it.locality.clone()));
                lent.collect()
            });
            let weights = scaled(&taken, &theirs);
            entries.extend(taken.into_iter().zip(weights).map(|(it, weight)| PlannedLocality {
                weight: NonZeroU32::new(weight.round() as u32).unwrap_or(NonZeroU32::MIN),
                share: 0.0,
                because: theirs[0].because.clone(),
                ..it.clone()
            }));
        }
        priorities.push(entries);
    }
    priorities.retain(|entries| !(is_barred && entries.is_empty()));
    let Some(first) = priorities.first_mut().filter(|first| !first.is_empty()) else {
        // There is nothing to follow: the stable backend is unusable, or used only where the canary's calls must not go.
        return (own.clone(), BTreeSet::new());
    };
    let sum = weight(&first.iter().collect::<Vec<_>>());
    first.iter_mut().for_each(|it| it.share = f64::from(it.weight.get()) / sum);
    let standbys = unplaced.remove(home).into_iter().flatten();
    let standby = |it: &PlannedLocality| PlannedLocality { share: 0.0, ..it.clone() };
    priorities.extend(standbys.map(|entries| entries.into_iter().map(standby).collect()));
    (with(priorities), borrowed)
}

/// The weights at which the canary's entries in a cluster get as much as the stable backend's do there. Those that a drain or
/// a failback paces keep their shares, if the others can make up the difference.
fn scaled(own: &[&PlannedLocality], stable: &[&PlannedLocality]) -> Vec<f64> {
    let share = |entries: &[&PlannedLocality]| entries.iter().map(|it| it.share).sum::<f64>();
    let is_steady =
        |it: &&PlannedLocality| !is_limited(it) && !is_drained(it) && !matches!(it.because, Reason::Ramping { .. });
    let is_paced = |it: &PlannedLocality| match it.because {
        Reason::Ramping { from, to } => to < from || own.iter().any(is_steady),
        _ => matches!(it.because, Reason::Drained { .. }) && it.share > 0.0,
    };
    let (paced, rest): (Entries<'_>, Entries<'_>) = own.iter().partition(|it| is_paced(it));
    if paced.is_empty() || rest.is_empty() || share(stable) == 0.0 {
        let scale = weight(stable) / weight(own);
        return own.iter().map(|it| scale * weight(&[it])).collect();
    }
    // They shrink with the cluster's share, but not below what the stable backend has in the same zones.
    let theirs = stable.iter().filter(|it| paced.iter().any(|own| own.locality == it.locality)).map(|it| it.share);
    let part = (share(stable) / share(own)).max(theirs.sum::<f64>() / share(&paced)).min(1.0);
    let per_share = part * weight(stable) / share(stable);
    let scale = (weight(stable) - per_share * share(&paced)) / weight(&rest);
    own.iter().map(|it| if is_paced(it) { per_share * it.share } else { scale * weight(&[it]) }).collect()
}

/// Whether the canary has no ready pod in the client's cluster, for a reason that does not affect the stable backend.
fn is_broken_alone(stable: &Plan, own: &Plan) -> bool {
    let home = &own.client.cluster;
    let leaves = in_use(stable).any(|it| it.locality.cluster != *home);
    let shares_fault = at_home(stable).any(|theirs| {
        let lost_zone = theirs.ready == 0 && at_home(own).any(|it| it.locality == theirs.locality);
        lost_zone || (leaves && theirs.ready < theirs.total)
    });
    // The calls that only test its paths do not keep the stable backend at home.
    let has_left = at_home(stable).all(|it| it.share == 0.0 || is_limited(it))
        && at_home(stable).map(|it| it.share).sum::<f64>() < 0.5;
    at_home(own).all(|it| it.ready == 0)
        && own.omitted.iter().all(|it| it.cluster != *home)
        && !shares_fault
        && !has_left
}

/// Whether an entry of the canary's own plan may take calls. A drained one may until the stable backend has left too.
fn is_usable(entry: &PlannedLocality, stable: &Plan, limited: &BTreeSet<Locality>) -> bool {
    let is_leaving = |it: &PlannedLocality| {
        it.locality.cluster == entry.locality.cluster
            && matches!(it.because, Reason::Drained { .. } | Reason::DrainedButLast { .. } | Reason::Ramping { .. })
    };
    match entry.because {
        _ if entry.unhealthy || entry.ready == 0 || is_avoided(&entry.locality, stable, limited) => false,
        Reason::Drained { .. } if entry.share > 0.0 => true,
        Reason::Drained { .. } | Reason::DrainedButLast { .. } => in_use(stable).any(is_leaving),
        _ => true,
    }
}

/// Whether the stable backend still uses other zones of that cluster after an outage of the zone of `entry`. Only its calls can
/// show that the zone works. A canary that is on a ramp of its own returns with it.
fn is_ahead(entry: &PlannedLocality, stable: &Plan) -> bool {
    let is_away = |it: &PlannedLocality| match it.because {
        Reason::HeldDown => it.share == 0.0,
        Reason::Ramping { from, to } => {
            from == 0.0 && it.share < to / 2.0 && !matches!(entry.because, Reason::Ramping { .. })
        }
        _ => false,
    };
    stable.priorities.iter().flatten().any(|it| it.locality == entry.locality && is_away(it))
        && in_use(stable).any(|it| it.locality.cluster == entry.locality.cluster && !is_away(it))
}

/// Whether the stable backend has ready pods in `locality`, but has moved most calls to other zones of that cluster.
fn is_avoided(locality: &Locality, stable: &Plan, limited: &BTreeSet<Locality>) -> bool {
    let siblings = || in_use(stable).filter(|it| it.locality.cluster == locality.cluster);
    let cluster: f64 = siblings().map(|it| it.share).sum();
    stable.priorities.iter().flatten().filter(|it| it.locality == *locality && it.ready > 0).any(|it| {
        // A limit can lapse while a drain leaves no calls to test the path.
        let has_left = it.share == 0.0 && siblings().any(|to| to.share > 0.0 && to.tier >= it.tier);
        // Without a limit, it is full only because its tier lacks pods.
        let is_held_back = limited.contains(locality) && (is_limited(it) || is_drained(it));
        (is_held_back || (is_drained(it) && has_left)) && it.share < cluster / 2.0
    })
}

/// Whether a fault keeps its share down.
fn is_limited(entry: &PlannedLocality) -> bool {
    matches!(entry.because, Reason::Full { demand: None, .. } | Reason::NothingReady)
}

fn is_drained(entry: &PlannedLocality) -> bool {
    match entry.because {
        Reason::Ramping { from, to } => to < from || to == 0.0,
        _ => matches!(entry.because, Reason::Drained { .. } | Reason::DrainedButLast { .. }),
    }
}

fn in_use(plan: &Plan) -> impl Iterator<Item = &PlannedLocality> {
    plan.priorities.iter().take(1).flatten().filter(|it| !it.unhealthy)
}

fn at_home(plan: &Plan) -> impl Iterator<Item = &PlannedLocality> {
    plan.priorities.iter().flatten().filter(|it| it.locality.cluster == plan.client.cluster)
}

fn by_cluster<'a>(entries: impl Iterator<Item = &'a PlannedLocality>) -> BTreeMap<&'a ClusterName, Entries<'a>> {
    let mut clusters: BTreeMap<_, Entries<'a>> = BTreeMap::new();
    entries.for_each(|entry| clusters.entry(&entry.locality.cluster).or_default().push(entry));
    clusters
}

fn weight(entries: &[&PlannedLocality]) -> f64 {
    entries.iter().map(|it| f64::from(it.weight.get())).sum()
}
