//! Allocates loopback addresses, so that each process has its own and concurrent runs do not collide.
//!
//! Each process gets an address in a random block of 127.0.0.0/8. If only 127.0.0.1 can be bound, all processes share
//! it and use different ports. Ports are chosen below the kernel's ephemeral range, so that a restarted process can
//! bind its port again.

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::network::Subnet;
use crate::sockets;

/// The number of addresses used in each /24, which excludes .0 and .255.
const PER_BLOCK: u16 = 250;
/// The range that ports are chosen from.
const PORTS: std::ops::Range<u16> = 10_000..32_000;
/// How many random ports are tried before giving up.
const TRIES: usize = 1_000;

/// Hands out addresses.
#[derive(Debug)]
pub struct Addresses {
    /// The second and third octets of the first block; `None`: only 127.0.0.1 can be bound.
    block: Option<(u8, u8)>,
    /// How many hosts were handed out.
    hosts: u16,
    /// What was handed out. Nothing listens there until the processes start.
    taken: HashSet<SocketAddr>,
    random: StdRng,
    /// If each host gets a network namespace: their subnet, and the next port of each.
    subnet: Option<(Subnet, HashMap<IpAddr, u16>)>,
}

impl Addresses {
    /// Draws a block; `seed` should differ from run to run.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with(seed, sockets::has(Ipv4Addr::new(127, 0, 0, 2).into()))
    }

    fn with(seed: u64, many: bool) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        // Four blocks are enough for the largest scenario.
        let block = many.then(|| (random.random_range(16..240), random.random_range(1..250)));
        Self { block, hosts: 0, taken: HashSet::new(), random, subnet: None }
    }

    /// For hosts in new network namespaces, where every port is free. Hosts of one type get the same ports.
    pub(crate) fn within(subnet: Subnet) -> Self {
        Self { subnet: Some((subnet, HashMap::new())), ..Self::with(0, true) }
    }

    /// An address for one more process.
    pub fn host(&mut self) -> IpAddr {
        let Some((second, third)) = self.block else { return Ipv4Addr::LOCALHOST.into() };
        let [block, host] =
            [self.hosts / PER_BLOCK, self.hosts % PER_BLOCK].map(|part| u8::try_from(part).unwrap_or(0));
        self.hosts += 1;
        match &self.subnet {
            Some((Subnet(subnet), _)) => Ipv4Addr::new(10, *subnet, block, host + 1).into(),
            None => Ipv4Addr::new(127, second, third.saturating_add(block), host + 1).into(),
        }
    }

    /// A free port on `host`. Prefers `wanted` if it is free and not already allocated.
    pub fn port(&mut self, host: IpAddr, wanted: Option<u16>) -> io::Result<SocketAddr> {
        if let Some((_, ports)) = &mut self.subnet {
            let next = ports.entry(host).and_modify(|port| *port += 1).or_insert(PORTS.start);
            return Ok(SocketAddr::new(host, wanted.unwrap_or(*next)));
        }
        let drawn = std::iter::repeat_with(|| self.random.random_range(PORTS)).take(TRIES);
        for port in wanted.into_iter().chain(drawn) {
            let address = SocketAddr::new(host, port);
            if sockets::is_free(address) && self.taken.insert(address) {
                return Ok(address);
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrInUse, format!("no free port on {host}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_process_has_an_address_of_its_own_where_there_are_many() {
        let mut addresses = Addresses::with(1, true);
        let hosts: HashSet<_> = (0..600).map(|_| addresses.host()).collect();
        assert_eq!(hosts.len(), 600);
        assert!(hosts.iter().all(IpAddr::is_loopback));
    }

    #[test]
    fn two_runs_draw_different_blocks() {
        let blocks: HashSet<_> = (0..20).map(|seed| Addresses::with(seed, true).host()).collect();
        assert!(blocks.len() > 15, "{blocks:?}");
    }

    #[test]
    fn with_one_address_every_port_is_handed_out_once() {
        let mut addresses = Addresses::with(7, false);
        let host = addresses.host();
        assert_eq!(host, IpAddr::from(Ipv4Addr::LOCALHOST));
        let first = addresses.port(host, None).unwrap();
        let second = addresses.port(host, Some(first.port())).unwrap();
        assert_ne!(first, second, "the wanted port was handed out before");
    }

    #[test]
    fn no_port_of_a_host_is_handed_out_twice() {
        let mut addresses = Addresses::new(7);
        let host = addresses.host();
        let given: HashSet<_> = (0..1000).map(|_| addresses.port(host, None).unwrap()).collect();
        assert_eq!(given.len(), 1000);
    }

    #[test]
    fn a_port_in_use_is_passed_over() {
        let held = StdHeld::new();
        let mut addresses = Addresses::with(7, false);
        let given = addresses.port(held.0.ip(), Some(held.0.port())).unwrap();
        assert_ne!(given, held.0);
    }

    struct StdHeld(SocketAddr, #[expect(dead_code, reason = "held open")] std::net::TcpListener);

    impl StdHeld {
        fn new() -> Self {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            Self(listener.local_addr().unwrap(), listener)
        }
    }
}
