//! Probes of a silent cluster: which of its endpoints are probed, and when.

use portolan_topology::names::ClusterName;
use tokio::time::Instant;

use super::Coordinator;
use crate::{probe, remote};

impl Coordinator {
    /// Begins the rounds of probes that are due.
    pub(super) fn probe(&mut self, now: Instant) {
        for cluster in self.detector.due_probes(now) {
            self.detector.monitor.set_empty(&cluster, self.merger.gossip().get(&cluster).is_some_and(remote::is_empty));
            let addresses = self.addresses_of(&cluster);
            let net = self.net.clone();
            self.probes.spawn(async move { (cluster, probe::round(net, addresses).await) });
        }
    }

    /// The addresses to probe: a sample of the cluster's endpoints, or its gateways if it is on another network.
    fn addresses_of(&mut self, cluster: &ClusterName) -> Vec<String> {
        let topology = self.shared.topology.borrow().clone();
        let network = |cluster| topology.cluster(cluster).map(|cluster| &cluster.network);
        if network(cluster) == network(&self.shared.cluster) {
            let shuffled = self.lists.sample(cluster, usize::MAX, &mut self.rng);
            let allowed = shuffled.iter().filter(|address| probe::may_probe(&topology, cluster, address.ip()));
            allowed.take(probe::SAMPLE).map(ToString::to_string).collect()
        } else {
            topology.cluster(cluster).map(|cluster| cluster.gateways.clone()).unwrap_or_default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::io;
    use std::net::SocketAddr;
    use std::num::NonZeroU32;
    use std::sync::Arc;

    use parking_lot::Mutex;
    use portolan_topology::service::{Endpoint, Health};
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use tokio::sync::mpsc;

    use super::super::simulated::unconnected;
    use super::*;
    use crate::disk::MemoryDisk;
    use crate::fixtures;
    use crate::lists::resource::List;
    use crate::lists::subscribe::ListEvent;
    use crate::liveness::SUSPECT_AFTER;
    use crate::net::{BoxStream, Listener, Net};

    /// Records what is dialed, and opens no socket.
    #[derive(Default)]
    struct Recorder(Mutex<BTreeSet<String>>);

    #[async_trait::async_trait]
    impl Net for Recorder {
        async fn dial(&self, address: &str) -> io::Result<BoxStream> {
            self.0.lock().insert(address.to_owned());
            Err(io::ErrorKind::ConnectionRefused.into())
        }

        async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_of_this_host_in_another_clusters_list_are_not_probed() {
        let ordinary = ["192.0.2.1:80", "[2001:db8::1]:80"];
        let loopback = ["127.0.0.9:80", "[::1]:80", "[::ffff:127.0.0.1]:80"];
        let never = [
            "169.254.0.1:80",
            "[::ffff:169.254.0.1]:80",
            "[fe80::1]:80",
            "0.0.0.0:80",
            "[::]:80",
            "[::ffff:0.0.0.0]:80",
        ];
        for (host, is_local) in
            [("b.test", false), ("192.0.2.9", false), ("127.0.0.2", true), ("::1", true), ("localhost", true)]
        {
            let mut topology = fixtures::topology(&["a", "b"]);
            topology.regions[1].clusters[0].control_plane.host = host.to_owned();
            let (disk, rng, net) = (MemoryDisk::default(), StdRng::seed_from_u64(1), Arc::new(Recorder::default()));
            let (mut a, _) = unconnected("a".parse().unwrap(), topology.into(), disk, mpsc::channel(1).0, rng).unwrap();
            a.net = net.clone();
            let endpoints = ordinary.iter().chain(&loopback).chain(&never).map(|address| Endpoint {
                address: address.parse().unwrap(),
                weight: NonZeroU32::MIN,
                health: Health::Ready,
                shard: None,
            });
            let list =
                List { endpoints: BTreeMap::from([(None, Vec::from_iter(endpoints))]).into(), ..List::default() };
            let (cluster, port) = ("b".parse().unwrap(), "cart.shop:80".parse().unwrap());
            a.lists.receive(ListEvent { cluster, port, list: Some((list, "1".to_owned())) }, None, Instant::now());
            a.probe(Instant::now() + SUSPECT_AFTER);
            a.probes.join_next().await.unwrap().unwrap();
            let expected = ordinary.iter().chain(loopback.iter().filter(|_| is_local)).map(ToString::to_string);
            assert_eq!(*net.0.lock(), BTreeSet::from_iter(expected), "{host}");
        }
    }
}
