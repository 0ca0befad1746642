//! Keeps each address in only one locality of an assignment: the one in the nearer tier. gRPC clients NACK an
//! assignment that lists an address twice. Duplicates are reported, because they mean that two clusters have
//! overlapping address ranges.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;

use portolan_topology::names::Locality;
use portolan_topology::plan::{Plan, Route};
use portolan_topology::service::{Endpoint, EndpointCounts};
use serde::{Deserialize, Serialize};

use super::assemble::Assembled;

/// An address that two localities list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Duplicate {
    /// The address.
    pub address: SocketAddr,
    /// The nearer locality, which keeps it.
    pub kept: Locality,
    /// The farther one, which is served without it.
    pub dropped: Locality,
}

/// Whether any address is listed in two localities.
pub(super) fn has_duplicates(endpoints: &BTreeMap<Locality, Vec<Endpoint>>) -> bool {
    let mut seen = HashSet::with_capacity(endpoints.values().map(Vec::len).sum());
    !endpoints.values().flatten().all(|endpoint| seen.insert(endpoint.address))
}

/// Removes each duplicate address from the farther locality, as ranked by `plan`, and updates the counts.
pub(super) fn keep_nearest(assembled: &mut Assembled, plan: &Plan) -> Vec<Duplicate> {
    let mut ranked: Vec<_> =
        plan.priorities.iter().flatten().map(|planned| (&planned.tier, &planned.locality)).collect();
    ranked.sort();
    // Localities that the plan omits rank last.
    let omitted = assembled.endpoints.keys().filter(|locality| !ranked.iter().any(|(_, ranked)| ranked == locality));
    let order: Vec<Locality> = ranked.iter().map(|(_, locality)| *locality).chain(omitted).cloned().collect();
    let mut holders: HashMap<SocketAddr, Locality> = HashMap::new();
    let mut duplicates = Vec::new();
    for locality in order {
        let Some(endpoints) = assembled.endpoints.get_mut(&locality) else { continue };
        let mut dropped = Vec::new();
        endpoints.retain(|endpoint| match holders.get(&endpoint.address) {
            None => {
                holders.insert(endpoint.address, locality.clone());
                true
            }
            Some(kept) => {
                let (address, kept) = (endpoint.address, kept.clone());
                duplicates.push(Duplicate { address, kept, dropped: locality.clone() });
                dropped.push(endpoint.clone());
                false
            }
        });
        if dropped.is_empty() {
            continue;
        }
        // Gateways are not counted as endpoints, and they represent all zones of their cluster.
        let gateways =
            plan.priorities.iter().flatten().any(|one| one.locality == locality && one.route == Route::Gateway);
        let is_affected = |candidate: &Locality| {
            if gateways { candidate.cluster == locality.cluster } else { *candidate == locality }
        };
        let localities = &mut assembled.view.localities;
        if endpoints.is_empty() {
            assembled.endpoints.remove(&locality);
            localities.retain(|candidate, _| !is_affected(candidate));
        } else if !gateways && let Some(state) = localities.get_mut(&locality) {
            state.recount(without(state.endpoints, EndpointCounts::of(&dropped)));
        }
    }
    duplicates.sort();
    duplicates
}

fn without(counts: EndpointCounts, dropped: EndpointCounts) -> EndpointCounts {
    EndpointCounts {
        total: counts.total.saturating_sub(dropped.total),
        ready: counts.ready.saturating_sub(dropped.ready),
        draining: counts.draining.saturating_sub(dropped.draining),
        ready_weight: counts.ready_weight.saturating_sub(dropped.ready_weight),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use portolan_topology::plan::target;
    use portolan_topology::policy::EffectivePolicy;
    use portolan_topology::view::{LocalityFacts, ServiceView};

    use super::*;
    use crate::fixtures::{place, place_in, ready, topology};

    /// A service with these localities and addresses. Each endpoint can serve 100 requests per second.
    fn assembled(localities: &[(Locality, &[&str])]) -> Assembled {
        let state = |endpoints: &Vec<Endpoint>| {
            let capacity = Some(100.0 * endpoints.len() as f64);
            LocalityFacts { endpoints: EndpointCounts::of(endpoints), capacity, ..LocalityFacts::default() }
        };
        let listed = |addresses: &[&str]| -> Vec<Endpoint> { addresses.iter().map(|address| ready(address)).collect() };
        let endpoints: BTreeMap<_, _> =
            localities.iter().map(|(locality, addresses)| (locality.clone(), listed(addresses))).collect();
        let view = ServiceView {
            service: "checkout.shop".parse().unwrap(),
            localities: endpoints.iter().map(|(locality, endpoints)| (locality.clone(), state(endpoints))).collect(),
            demand: BTreeMap::new(),
            liveness: BTreeMap::new(),
        };
        Assembled {
            view,
            endpoints,
            waiting: BTreeSet::new(),
            awaits_serving: false,
            other_ports: BTreeSet::new(),
            warming: [].into(),
        }
    }

    #[test]
    fn a_duplicate_address_counts_as_capacity_only_in_the_nearer_locality() {
        let (own, other) = (place("a"), place_in("use1-b", "a"));
        let mut assembled =
            assembled(&[(own.clone(), &["10.0.0.1:80"]), (other.clone(), &["10.0.0.1:80", "10.0.0.2:80"])]);
        let plan = target(&assembled.view, &own, &topology(), &EffectivePolicy::default());
        assert_eq!(keep_nearest(&mut assembled, &plan).len(), 1);
        let state = &assembled.view.localities[&other];
        assert_eq!((state.endpoints.ready, state.capacity), (1, Some(100.0)));
    }

    #[test]
    fn a_cluster_without_a_gateway_of_its_own_has_no_zone_left() {
        let mut topology = topology();
        let other = &mut topology.regions[0].clusters[1];
        other.network = "other".parse().unwrap();
        other.gateways = vec!["10.0.0.1:80".to_owned()];
        let [own, one, two] = [place("a"), place_in("use1-b", "a"), place_in("use1-b", "b")];
        let mut assembled = assembled(&[
            (own.clone(), &["10.0.0.1:80"]),
            (one.clone(), &["192.168.0.1:80"]),
            (two.clone(), &["192.168.0.2:80"]),
        ]);
        assembled.endpoints.retain(|locality, _| *locality == own);
        assembled.endpoints.insert(place_in("use1-b", ""), vec![ready("10.0.0.1:80")]);
        let plan = target(&assembled.view, &own, &topology, &EffectivePolicy::default());
        assert_eq!(keep_nearest(&mut assembled, &plan).len(), 1);
        assert_eq!(assembled.view.localities.keys().collect::<Vec<_>>(), [&own]);
    }
}
