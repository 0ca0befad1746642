//! What the network does with each packet. Does no I/O.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use super::packet::Packet;
use crate::scenario::Impairment;

/// Directed links, as source and destination.
pub(crate) type Pairs = BTreeSet<(Ipv4Addr, Ipv4Addr)>;

/// An impairment of some links.
#[derive(Debug, Clone)]
pub(crate) struct Rule {
    pub pairs: Arc<Pairs>,
    pub impairment: Impairment,
}

/// The state of the network.
#[derive(Debug)]
pub(crate) struct Links {
    pub hosts: HashSet<Ipv4Addr>,
    /// The topology's delays, and the borders between its networks.
    pub distances: Vec<Rule>,
    /// The active faults.
    pub faults: Vec<Rule>,
    /// Hosts that are partitioned from everything, including their Kubernetes API server.
    pub isolated: HashSet<Ipv4Addr>,
    /// The address at which each client reaches its cluster's replicas, like a Service's cluster IP.
    service: Ipv4Addr,
    /// Each client's replicas, starting with the one that its latest connection used.
    pub replicas: HashMap<Ipv4Addr, Vec<Ipv4Addr>>,
    /// The replica of each connection to `service`.
    connections: HashMap<SocketAddrV4, Ipv4Addr>,
}

impl Links {
    pub(super) fn new(service: Ipv4Addr) -> Self {
        let (hosts, isolated, replicas, connections) = Default::default();
        Self { hosts, distances: Vec::new(), faults: Vec::new(), isolated, service, replicas, connections }
    }

    /// The combined effect of all rules on one link.
    pub(super) fn impairment(&self, from: Ipv4Addr, to: Ipv4Addr) -> Impairment {
        let rules = self.distances.iter().chain(&self.faults).filter(|rule| rule.pairs.contains(&(from, to)));
        rules.fold(Impairment::default(), |sum, rule| Impairment {
            loss: 1.0 - (1.0 - sum.loss) * (1.0 - rule.impairment.loss),
            delay: sum.delay + rule.impairment.delay,
        })
    }

    /// Translates the packet's addresses and returns its delay, or `None` to drop it. `draw` is uniform in `0..1`.
    pub(super) fn route(&mut self, packet: &mut Packet, draw: f64) -> Option<Duration> {
        if *packet.destination().ip() == self.service {
            packet.set_destination(self.replica(packet.source())?);
        }
        let (from, to) = (*packet.source().ip(), *packet.destination().ip());
        if self.connections.get(&packet.destination()) == Some(&from) {
            packet.set_source(self.service);
        }
        let Impairment { loss, delay } = self.impairment(from, to);
        (self.hosts.contains(&from) && self.hosts.contains(&to) && draw >= loss).then_some(delay)
    }

    /// Without a fault, a client stays with one replica. During one, each new connection goes to the next replica,
    /// whether or not that is reachable.
    fn replica(&mut self, connection: SocketAddrV4) -> Option<Ipv4Addr> {
        if let Some(replica) = self.connections.get(&connection) {
            return Some(*replica);
        }
        let replicas = self.replicas.get_mut(connection.ip()).filter(|replicas| !replicas.is_empty())?;
        if !self.faults.is_empty() {
            replicas.rotate_left(1);
        }
        self.connections.insert(connection, replicas[0]);
        Some(replicas[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ms;

    fn ip(host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, host)
    }

    fn links() -> Links {
        Links { hosts: [1, 2, 3].map(ip).into(), ..Links::new(ip(99)) }
    }

    fn rule(from: u8, to: u8, loss: f64, delay: u64) -> Rule {
        Rule { pairs: Arc::new([(ip(from), ip(to))].into()), impairment: Impairment { loss, delay: ms(delay) } }
    }

    #[test]
    fn rules_add_up_in_their_direction_and_only_hosts_are_reached() {
        let mut links = links();
        links.distances = vec![rule(1, 2, 0.0, 30)];
        links.faults = vec![rule(1, 2, 0.5, 10), rule(1, 2, 0.5, 0), rule(3, 1, 1.0, 0)];
        let mut route = |from, to, draw| links.route(&mut Packet::sample(from, to), draw);
        assert_eq!(route("10.0.0.1:5", "10.0.0.2:6", 0.74), None);
        assert_eq!(route("10.0.0.1:5", "10.0.0.2:6", 0.75), Some(ms(40)));
        assert_eq!(route("10.0.0.2:6", "10.0.0.1:5", 0.0), Some(ms(0)));
        assert_eq!(route("10.0.0.3:5", "10.0.0.1:6", 0.999), None);
        assert_eq!(route("10.0.0.1:5", "10.0.0.4:6", 0.5), None);
    }

    #[test]
    fn a_connection_keeps_its_replica_and_a_new_one_moves_on_during_a_fault() {
        let mut links = links();
        links.replicas.insert(ip(1), vec![ip(2), ip(3)]);
        let send = |links: &mut Links, from, to| {
            let mut packet = Packet::sample(from, to);
            links.route(&mut packet, 0.5).map(|_| format!("{} {}", packet.source().ip(), packet.destination().ip()))
        };
        assert_eq!(send(&mut links, "10.0.0.1:5", "10.0.0.99:7").unwrap(), "10.0.0.1 10.0.0.2");
        assert_eq!(send(&mut links, "10.0.0.2:7", "10.0.0.1:5").unwrap(), "10.0.0.99 10.0.0.1");
        assert_eq!(send(&mut links, "10.0.0.1:6", "10.0.0.99:7").unwrap(), "10.0.0.1 10.0.0.2");
        links.faults = vec![rule(1, 2, 1.0, 0)];
        assert_eq!(send(&mut links, "10.0.0.1:5", "10.0.0.99:7"), None);
        assert_eq!(send(&mut links, "10.0.0.1:8", "10.0.0.99:7").unwrap(), "10.0.0.1 10.0.0.3");
        assert_eq!(send(&mut links, "10.0.0.1:9", "10.0.0.99:7"), None);
    }
}
