//! Deterministic subsetting: each client of a very large service connects to part of each locality, and together the
//! clients load the endpoints evenly. Pure and without randomness, so a restarted client gets the same subset.
//!
//! A client with an index uses *ringsteady* subsetting (Ward, Wankadia, Guliani, "Reinventing Backend Subsetting at
//! Google", ACM Queue 20(5), 2022). Clients are placed on a ring by the binary van der Corput sequence, every prefix of
//! which is evenly spread, and take the endpoints that follow. Endpoints have no index here, so they are ordered by
//! hash. The order differs for each [`LOT`] of clients, so that clients that share one endpoint do not all share the
//! next. A client without an index uses rendezvous hashing (gRFC A68, random subsetting): it takes the endpoints with
//! the lowest hashes of client name and address. The number of clients per endpoint then varies as with uniform random
//! choice.

use std::num::NonZeroUsize;
use std::sync::Arc;

use xxhash_rust::xxh64::xxh64;

use crate::xds::model::{AssignedEndpoint, Assignment, EndpointHealth, LocalityEndpoints};

/// The number of clients per ring.
const LOT: u64 = 64;

/// Selects the subset of each locality's endpoints that a client connects to.
///
/// Only healthy endpoints are selected, regardless of weight. A locality with no more healthy endpoints than the subset
/// size is used in full. Adding or removing one endpoint changes at most two members of a subset by index, and one
/// member of a subset by name.
///
/// ```
/// # use std::num::NonZeroUsize;
/// use portolan_client::channel::Subset;
///
/// let size = NonZeroUsize::new(20).unwrap();
/// let by_name = Subset::by_name(size, "checkout-7d9f"); // for example, the Pod name
/// let by_index = Subset::by_index(size, 17); // for example, a StatefulSet ordinal; spreads more evenly
/// # assert_ne!(by_name, by_index);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subset {
    size: usize,
    client: Client,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Client {
    Name(Arc<str>),
    Index(u64),
}

impl Subset {
    /// Selects `size` endpoints per locality by rendezvous hashing. `name` should be unique to the client and stable
    /// across restarts.
    pub fn by_name(size: NonZeroUsize, name: &str) -> Self {
        Self { size: size.get(), client: Client::Name(name.into()) }
    }

    /// Selects `size` endpoints per locality by client index. Indices should be consecutive from 0.
    pub fn by_index(size: NonZeroUsize, index: u64) -> Self {
        Self { size: size.get(), client: Client::Index(index) }
    }

    /// Restricts an assignment to this client's subset. Returns the same `Arc` if no locality exceeds the subset size.
    pub(crate) fn of(&self, assignment: &Arc<Assignment>) -> Arc<Assignment> {
        let is_large = |locality: &LocalityEndpoints| locality.endpoints.iter().filter(is_healthy).count() > self.size;
        if !assignment.priorities.iter().flatten().any(is_large) {
            return Arc::clone(assignment);
        }
        let mut part = Assignment::clone(assignment);
        for locality in part.priorities.iter_mut().flatten().filter(|locality| is_large(locality)) {
            locality.endpoints = self.chosen(&locality.endpoints);
        }
        Arc::new(part)
    }

    /// Selects this client's endpoints. Requires more healthy endpoints than the subset size.
    fn chosen(&self, endpoints: &[AssignedEndpoint]) -> Vec<AssignedEndpoint> {
        let order = match &self.client {
            Client::Name(name) => xxh64(name.as_bytes(), 0),
            Client::Index(index) => index / LOT,
        };
        let hash = |endpoint: &AssignedEndpoint| xxh64(endpoint.address.to_string().as_bytes(), order);
        let mut ring: Vec<_> = endpoints.iter().filter(is_healthy).map(|it| (hash(it), it.address, it)).collect();
        ring.sort_unstable_by_key(|(hash, address, _)| (*hash, *address));
        let start = match &self.client {
            Client::Name(_) => 0,
            Client::Index(index) => ((u128::from((index % LOT).reverse_bits()) * ring.len() as u128) >> 64) as usize,
        };
        let mine = ring.iter().cycle().skip(start).take(self.size);
        mine.map(|(_, _, endpoint)| AssignedEndpoint::clone(endpoint)).collect()
    }
}

fn is_healthy(endpoint: &&AssignedEndpoint) -> bool {
    endpoint.health == EndpointHealth::Healthy
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap};
    use std::net::SocketAddr;

    use proptest::prelude::*;

    use super::*;

    fn endpoints(n: u32) -> Vec<AssignedEndpoint> {
        let address = |i: u32| SocketAddr::from((std::net::Ipv4Addr::from_bits(0x0a00_0000 + i), 8080));
        let endpoint = |i| AssignedEndpoint { address: address(i), weight: 1, health: EndpointHealth::Healthy };
        (0..n).map(endpoint).collect()
    }

    fn clients(size: usize, n: u64, by_index: bool) -> Vec<Subset> {
        let size = NonZeroUsize::new(size).unwrap();
        let client =
            |i| if by_index { Subset::by_index(size, i) } else { Subset::by_name(size, &format!("client-{i}")) };
        (0..n).map(client).collect()
    }

    fn addresses(subset: &Subset, of: &[AssignedEndpoint]) -> BTreeSet<SocketAddr> {
        subset.chosen(of).iter().map(|endpoint| endpoint.address).collect()
    }

    /// The minimum, maximum and mean number of clients per endpoint.
    fn spread(clients: &[Subset], endpoints: &[AssignedEndpoint]) -> (u32, u32, f64) {
        let mut loads: HashMap<SocketAddr, u32> = endpoints.iter().map(|endpoint| (endpoint.address, 0)).collect();
        for client in clients {
            let chosen = client.chosen(endpoints);
            chosen.iter().for_each(|endpoint| *loads.get_mut(&endpoint.address).unwrap() += 1);
        }
        let mean = f64::from(loads.values().sum::<u32>()) / loads.len() as f64;
        (*loads.values().min().unwrap(), *loads.values().max().unwrap(), mean)
    }

    #[test]
    fn what_is_not_healthy_is_not_chosen_and_what_is_not_large_is_whole() {
        let mut all = endpoints(30);
        all[..20].iter_mut().for_each(|endpoint| endpoint.health = EndpointHealth::Unhealthy);
        let locality = LocalityEndpoints { locality: Default::default(), weight: 1, endpoints: all };
        let assignment = Arc::new(Assignment { priorities: vec![vec![locality]], ..Assignment::default() });
        let of_size = |size| clients(size, 1, false)[0].of(&assignment);
        assert!(Arc::ptr_eq(&of_size(10), &assignment));
        let part = of_size(9);
        assert_eq!(part.priorities[0][0].endpoints.len(), 9);
        assert!(part.priorities[0][0].endpoints.iter().all(|endpoint| endpoint.health == EndpointHealth::Healthy));
    }

    #[test]
    fn a_full_lot_of_clients_by_index_loads_endpoints_within_one_of_the_mean() {
        for n in [100, 1000, 3333] {
            let (least, most, mean) = spread(&clients(50, LOT, true), &endpoints(n));
            assert!(f64::from(least) > mean - 1.0 && f64::from(most) < mean + 1.0, "{n}: {least} {most} {mean}");
        }
    }

    #[test]
    fn many_clients_by_index_load_more_evenly_than_by_name_and_those_as_in_fair_draws() {
        let endpoints = endpoints(500);
        let (least, most, mean) = spread(&clients(20, 2000, true), &endpoints);
        assert!(f64::from(least) > mean * 0.85 && f64::from(most) < mean * 1.15, "{least} {most} {mean}");
        let (least, most, mean) = spread(&clients(20, 2000, false), &endpoints);
        // Five standard deviations.
        let bound = 5.0 * mean.sqrt();
        assert!(f64::from(least) > mean - bound && f64::from(most) < mean + bound, "{least} {most} {mean}");
    }

    proptest! {
        /// Adding or removing one endpoint changes at most two members of a subset by index, and one by name.
        #[test]
        fn a_change_moves_few(n in 2u32..300, size in 1usize..60, client in 0u64..200, gone in any::<prop::sample::Index>(), by_index: bool) {
            prop_assume!(n as usize > size + 1);
            let all = endpoints(n);
            let mut fewer = all.clone();
            fewer.remove(gone.index(all.len()));
            let subset = clients(size, client + 1, by_index).pop().unwrap();
            let (before, after) = (addresses(&subset, &all), addresses(&subset, &fewer));
            prop_assert_eq!((before.len(), after.len()), (size, size));
            let most = if by_index { 2 } else { 1 };
            prop_assert!(before.difference(&after).count() <= most);
        }
    }
}
