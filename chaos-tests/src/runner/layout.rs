//! A run's [`Site`], with the kind and host of each client.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::{Locality, RegionName};
use portolan_topology::topology::{Distance, Topology};

use super::addresses::Addresses;
use super::gateways::Gateways;
use super::network::{Links, Pairs, Rule, ipv4};
use super::site::{ClientSite, Site};
use crate::clients::Kind;
use crate::scenario::{ClientGroup, Effect, Experiment, Fault, Impairment, Job, Part, localities};

#[derive(Debug)]
pub(crate) struct Layout {
    pub site: Arc<Site>,
    /// One for each of the site's clients.
    pub clients: Vec<ClientHost>,
    pub gateways: Gateways,
}

#[derive(Debug)]
pub(crate) struct ClientHost {
    pub kind: Kind,
    /// The name that it dials, without `xds:///`.
    pub dial: String,
    pub start: Duration,
    /// Multiplies its rates.
    pub scale: f64,
    pub job: Option<Job>,
    /// If it runs in its own process: its host's address, with the ports of an Envoy's listener and admin interface.
    pub process: Option<[SocketAddr; 2]>,
}

/// Each client of a scenario, with its group and its kind.
pub(super) fn clients<'a>(scenario: &'a Experiment, topology: &Topology) -> Vec<(ClientSite, &'a ClientGroup, Kind)> {
    let mut clients = Vec::new();
    for group in &scenario.clients {
        for locality in localities(topology, group.within.as_ref()) {
            for kind in group.kinds.iter().flat_map(|kind| std::iter::repeat_n(*kind, group.per_zone.into())) {
                clients.push((ClientSite { locality: locality.clone(), group: group.to_public() }, group, kind));
            }
        }
    }
    clients
}

/// A process with an address of its own.
#[derive(Debug, Clone, Copy)]
pub(super) struct Host<'a> {
    pub address: Ipv4Addr,
    locality: &'a Locality,
    pub part: Part,
    /// An index into the site's backends, control planes or clients.
    pub index: usize,
}

impl Layout {
    pub(crate) fn new(scenario: &Experiment, topology: &Topology, addresses: &mut Addresses) -> io::Result<Self> {
        let mut site = Site::of(scenario, topology, addresses)?;
        let mut hosts = Vec::new();
        for (_, group, kind) in clients(scenario, topology) {
            let mut process = None;
            if scenario.is_process(group, kind) {
                let host = addresses.host();
                process = Some([addresses.port(host, None)?, addresses.port(host, None)?]);
            }
            let dial = group.dial.clone();
            hosts.push(ClientHost { kind, dial, start: group.start, scale: group.scale, job: group.job, process });
        }
        // Some gRPC libraries cannot use mTLS to reach a control plane.
        for plane in site.control_planes.iter_mut().filter(|_| hosts.iter().any(|host| host.process.is_some())) {
            plane.plaintext = Some(addresses.port(plane.xds.ip(), None)?);
        }
        Ok(Self {
            site: Arc::new(site),
            clients: hosts,
            gateways: Gateways::new(scenario.networks, topology, addresses),
        })
    }

    pub(super) fn hosts(&self) -> Vec<Host<'_>> {
        let host = |part, index, address: IpAddr, locality| Host { address: ipv4(address), locality, part, index };
        let planes = self.site.control_planes.iter().enumerate();
        let backends = self.site.backends.iter().enumerate();
        let clients = self.site.clients.iter().zip(&self.clients).enumerate();
        let gateways = self.gateways.envoys.iter().enumerate();
        planes
            .map(|(index, plane)| host(Part::ControlPlane, index, plane.xds.ip(), &plane.locality))
            .chain(
                backends.map(|(index, backend)| host(Part::Backends, index, backend.address.ip(), &backend.locality)),
            )
            .chain(clients.filter_map(|(index, (client, own))| {
                Some(host(Part::Clients, index, own.process?[0].ip(), &client.locality))
            }))
            .chain(gateways.map(|(index, (locality, address))| host(Part::Gateways, index, *address, locality)))
            .collect()
    }

    /// The plaintext xDS addresses of a locality's control plane. The replica in its zone is first.
    pub(super) fn replicas(&self, client: &Locality) -> Vec<SocketAddr> {
        let mut own: Vec<_> = self.site.control_planes.iter().filter(|plane| plane.cluster == client.cluster).collect();
        own.sort_by_key(|plane| plane.locality.zone != client.zone);
        own.into_iter().filter_map(|plane| plane.plaintext).collect()
    }

    /// Gives the network the clients' replicas, the borders between networks and, with `rtt`, the topology's delays.
    pub(super) fn wire(&self, topology: &Topology, rtt: bool, links: &mut Links) {
        let hosts = self.hosts();
        let is_exposed = |host: &Host<'_>| matches!(host.part, Part::ControlPlane | Part::Gateways);
        let all = hosts.iter().flat_map(|from| hosts.iter().map(move |to| (from, to)));
        let blocked = all.filter(|(from, to)| self.are_apart(from, to) && !(is_exposed(from) && is_exposed(to)));
        let pairs: Arc<Pairs> = Arc::new(blocked.map(|(from, to)| (from.address, to.address)).collect());
        if !pairs.is_empty() {
            links.distances.push(Rule { pairs, impairment: Impairment { loss: 1.0, delay: Duration::ZERO } });
        }
        for client in hosts.iter().filter(|host| matches!(host.part, Part::Clients | Part::Gateways)) {
            let replicas = self.replicas(client.locality).iter().map(|replica| ipv4(replica.ip())).collect();
            links.replicas.insert(client.address, replicas);
        }
        let within = |region: &RegionName| -> Vec<Ipv4Addr> {
            hosts.iter().filter(|host| host.locality.region == *region).map(|host| host.address).collect()
        };
        let regions = || topology.regions.iter().map(|region| &region.name).filter(|_| rtt);
        for (from, to) in regions().flat_map(|from| regions().map(move |to| (from, to))) {
            if let Distance::Linked { rtt, .. } = topology.distance(from, to) {
                let pairs = within(from)
                    .into_iter()
                    .flat_map(|from| within(to).into_iter().map(move |to| (from, to)))
                    .collect();
                links
                    .distances
                    .push(Rule { pairs: Arc::new(pairs), impairment: Impairment { loss: 0.0, delay: rtt / 2 } });
            }
        }
    }

    fn are_apart(&self, a: &Host<'_>, b: &Host<'_>) -> bool {
        self.gateways.are_apart(&a.locality.cluster, &b.locality.cluster)
    }

    /// The hosts in a fault's scope that it affects.
    pub(super) fn affected(&self, fault: &Fault) -> Vec<Host<'_>> {
        let backends = &self.site.backends;
        let is_chosen = |index: usize| {
            let own = &backends[index];
            let rank = backends[..index].iter().filter(|it| it.service == own.service && it.locality == own.locality);
            fault.service.as_ref().is_none_or(|service| *service == own.service)
                && fault.count.is_none_or(|count| rank.count() < count.into())
        };
        let mut hosts = self.hosts();
        hosts.retain(|host| {
            let as_peer = host.part == Part::ControlPlane && fault.what.contains(&Part::Peers);
            // Other networks reach a scope's backends through its gateways.
            let as_backend = host.part == Part::Gateways
                && fault.is_in_network()
                && fault.what.contains(&Part::Backends)
                && fault.count.is_none();
            (fault.what.contains(&host.part) || as_peer || as_backend)
                && fault.scope.contains(host.locality)
                && (host.part != Part::Backends || is_chosen(host.index))
        });
        hosts
    }

    /// The rule of a network fault.
    pub(super) fn rule(&self, fault: &Fault) -> Option<Rule> {
        let Effect::Network { from, one_way, impairment } = &fault.effect else { return None };
        let (mut pairs, affected) = (Pairs::new(), self.affected(fault));
        for source in self.hosts().iter().filter(|host| from.contains(host.locality)) {
            for target in affected.iter().filter(|target| target.address != source.address) {
                let peers = source.part == Part::ControlPlane && source.locality.cluster != target.locality.cluster;
                if fault.what.contains(&target.part) || target.part == Part::Gateways || peers {
                    pairs.insert((source.address, target.address));
                    pairs.extend((!one_way).then_some((target.address, source.address)));
                }
            }
        }
        Some(Rule { pairs: Arc::new(pairs), impairment: *impairment })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{experiment, small_topology};
    use crate::runner::network::Subnet;

    /// The links that a partition cuts, by the kind and zone of their ends.
    fn cut(partition: &str) -> Vec<String> {
        let scenario = experiment(&format!("steps: [{{name: cut, at: 1s, partition: {partition}}}]")).unwrap();
        let layout = Layout::new(&scenario, &small_topology(), &mut Addresses::within(Subnet(1))).unwrap();
        let hosts = layout.hosts();
        let name = |address| {
            let host = hosts.iter().find(|host| host.address == address).unwrap();
            format!("{:?}{} {}", host.part, host.index, host.locality.zone.as_ref().unwrap())
        };
        let rule = layout.rule(scenario.steps[0].fault().unwrap()).unwrap();
        rule.pairs.iter().map(|(from, to)| format!("{} > {}", name(*from), name(*to))).collect()
    }

    #[test]
    fn a_partition_from_pods_also_cuts_the_probes_of_the_control_plane() {
        let cut = cut("{from: $home, scope: {zone: us-west-2b}, what: [backends], count: 1, oneWay: true}");
        let sources = ["ControlPlane0", "Backends0", "Backends1", "Clients0", "Clients1"];
        assert_eq!(cut, sources.map(|source| format!("{source} us-east-1a > Backends6 us-west-2b")));
    }

    #[test]
    fn a_partition_of_peers_cuts_nothing_else() {
        let cut = cut("{from: $home, scope: {region: us-west}, what: [peers]}");
        let (east, west) = ("ControlPlane0 us-east-1a", "ControlPlane1 us-west-2a");
        assert_eq!(cut, [format!("{east} > {west}"), format!("{west} > {east}")]);
    }
}
