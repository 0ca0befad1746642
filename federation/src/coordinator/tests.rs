//! Real coordinators and real gossip in simulated time. Messages pass through memory, because an hour of TLS and HTTP/2
//! would take too long in a debug build.

mod records;
mod restarts;
mod status;

use std::sync::atomic::{AtomicBool, Ordering};

use portolan_topology::names::NodeName;
use portolan_topology::service::{LocalService, Port};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;
use rand::SeedableRng;
use rand::distr::{Alphanumeric, SampleString};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::disk::MemoryDisk;
use crate::fixtures;
use crate::fleet::Fleet;
use crate::net::TokioNet;
use crate::peers::{HEARTBEAT, Links};
use crate::remote_state::Remote;
use crate::replicas::Replicas;
use crate::supervisor::Supervisor;
use crate::tls::Refusals;

/// One way, as between continents.
const LATENCY: Duration = Duration::from_millis(80);
/// This many services fill about three deltas.
const LARGE: usize = 36;

fn name(cluster: &str) -> ClusterName {
    cluster.parse().unwrap()
}

fn minutes(minutes: u64) -> Duration {
    Duration::from_secs(60 * minutes)
}

/// Connects the clusters' publishers.
#[derive(Default)]
struct Network {
    running: Mutex<BTreeMap<ClusterName, Arc<Shared>>>,
    /// Drops gossip messages, but not heartbeats.
    drops_gossip: AtomicBool,
}

impl Network {
    /// Does the job of the gossip stream from `from` to `to`.
    async fn carry(self: Arc<Self>, from: Arc<Shared>, to: ClusterName) {
        let mut outbox = from.links.gather(std::slice::from_ref(&to));
        let (mut heartbeat, mut connected) = (interval(HEARTBEAT), None);
        loop {
            let message = tokio::select! {
                message = outbox.recv() => message,
                _ = heartbeat.tick() => None,
            };
            let Some(peer) = self.running.lock().get(&to).cloned() else { continue };
            let (cluster, remembered) = (from.cluster.clone(), (from.remembered)(&to));
            match message {
                Some(_) if self.drops_gossip.load(Ordering::Relaxed) => {}
                Some(message) => drop(tokio::spawn(async move {
                    sleep(LATENCY).await;
                    let _ = peer.gossip.try_send((cluster, message));
                })),
                None if connected.replace(peer.clone()).is_some_and(|before| Arc::ptr_eq(&before, &peer)) => {
                    let _ = peer.events.try_send(PeerEvent::Heard { cluster, remembered });
                }
                None => {
                    let hello = proto::Hello { topology_hash: 7, remembered, decompresses: false };
                    let _ = peer.events.try_send(PeerEvent::Hello { cluster, hello });
                }
            }
        }
    }
}

/// A running replica.
struct Replica {
    shared: Arc<Shared>,
    remote: watch::Receiver<Arc<Remote>>,
    nodes: mpsc::Sender<ReplicaEvent>,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Replica {
    fn fleet(&self) -> Arc<Fleet> {
        self.shared.fleet.borrow().clone()
    }

    fn lagging_since(&self, cluster: &str) -> Option<Instant> {
        self.fleet().clusters[&name(cluster)].lagging_since
    }
}

/// What outlives a cluster's process.
#[derive(Default)]
struct Cluster {
    disk: MemoryDisk,
    local: watch::Sender<Arc<Local>>,
    /// The names of its replicas; empty for a single one.
    replicas: Vec<&'static str>,
    /// Whether it gossips as release 0.1.0 does.
    released: bool,
}

struct Simulation {
    topology: Arc<Topology>,
    network: Arc<Network>,
    clusters: BTreeMap<&'static str, Cluster>,
    running: BTreeMap<&'static str, Replica>,
    rng: StdRng,
    changes: u32,
}

impl Simulation {
    /// Stopped clusters with the given numbers of services. Long random port names fill a delta with few keys, which keeps
    /// the simulation fast.
    fn new(seed: u64, clusters: &[(&'static str, usize)]) -> Self {
        let names: Vec<_> = clusters.iter().map(|(name, _)| *name).collect();
        let mut this = Self {
            topology: Arc::new(fixtures::topology(&names)),
            network: Arc::default(),
            clusters: names.iter().map(|name| (*name, Cluster::default())).collect(),
            running: BTreeMap::new(),
            rng: StdRng::seed_from_u64(seed),
            changes: 0,
        };
        for (cluster, services) in clusters {
            for number in 0..*services {
                let port = |number| Port { number, name: Some(Alphanumeric.sample_string(&mut this.rng, 200)) };
                let ports = (1..=30).map(port).collect();
                this.edit(cluster, |services| add(services, format!("large-{number}.shop").parse().unwrap(), ports));
            }
        }
        this
    }

    fn cluster(&mut self, cluster: &str) -> &mut Cluster {
        self.clusters.get_mut(cluster).unwrap()
    }

    fn edit(&self, cluster: &str, edit: impl FnOnce(&mut LocalServices)) {
        self.clusters[cluster].local.send_modify(|local| edit(Arc::make_mut(&mut Arc::make_mut(local).services)));
    }

    /// Starts a replica that is not connected to anything.
    fn replica(&mut self, cluster: &str, node: &str, election: Election) -> Replica {
        let setup = &self.clusters[cluster];
        let node: NodeName = node.parse().unwrap();
        let all = setup.replicas.iter().map(|name| (name.parse().unwrap(), String::new())).collect();
        let ((events, peers), (gossip, messages)) = (mpsc::channel(256), mpsc::channel(256));
        let memory = Memory::default();
        let shared = Arc::new(Shared {
            addressing: crate::addressing::unknown(),
            cluster: name(cluster),
            replicas: Replicas::new(node.clone(), all).unwrap(),
            node,
            topology: watch::channel(self.topology.clone()).1,
            links: Links::default(),
            events,
            gossip,
            refusals: Arc::new(Refusals::new("peer")),
            usage: Arc::default(),
            clock: Default::default(),
            remembered: memory.lookup(),
            stop: CancellationToken::new(),
            fleet: watch::Sender::default(),
            supervisor: Supervisor::default(),
            progress: Default::default(),
        });
        let (records, rng) = (Records::new(Arc::new(setup.disk.clone())), StdRng::seed_from_u64(self.rng.random()));
        let (coordinator, remote) = Coordinator::new(shared.clone(), Arc::new(TokioNet), records, memory, rng).unwrap();
        let ((publish, commands), (replica_events, nodes)) = (mpsc::unbounded_channel(), mpsc::channel(256));
        publish.send(Command::Publish(setup.local.subscribe())).unwrap();
        let mut gossip = GossipContext::new(shared.clone(), messages);
        gossip.0.first_release = setup.released;
        let inputs = Inputs { commands, peers, gossip, nodes, election: watch::channel(election).1 };
        let tasks = vec![shared.supervisor.spawn("coordinator", coordinator.run(inputs))];
        Replica { shared, remote: remote.subscribe().snapshots(), nodes: replica_events, tasks }
    }

    /// Starts or restarts a cluster's publisher.
    fn start(&mut self, cluster: &'static str) {
        let mut replica = self.replica(cluster, "0", Election::Us { until: None });
        for other in self.clusters.keys().filter(|other| **other != cluster) {
            let carry = self.network.clone().carry(replica.shared.clone(), name(other));
            replica.tasks.push(AbortOnDropHandle::new(tokio::spawn(carry)));
        }
        self.network.running.lock().insert(name(cluster), replica.shared.clone());
        self.running.insert(cluster, replica);
    }

    fn start_all(&mut self) {
        self.clusters.keys().copied().collect::<Vec<_>>().into_iter().for_each(|cluster| self.start(cluster));
    }

    fn stop(&mut self, cluster: &str) {
        self.network.running.lock().remove(&name(cluster));
        self.running.remove(cluster);
    }

    /// Adds a service to every cluster and removes the one added before.
    fn change(&mut self) -> ServiceId {
        let id = |number| format!("new-{number}.shop").parse().unwrap();
        self.changes += 1;
        for cluster in self.clusters.keys() {
            self.edit(cluster, |services| {
                services.services.remove(&id(self.changes - 1));
                add(services, id(self.changes), vec![Port { number: 80, name: None }]);
            });
        }
        id(self.changes)
    }

    /// Makes a change, and returns the (sender, receiver) pairs between which it has not arrived 5 seconds later.
    async fn late(&mut self) -> Vec<(&'static str, &'static str)> {
        let added = self.change();
        sleep(Duration::from_secs(5)).await;
        let pairs = self.running.keys().flat_map(|from| self.running.keys().map(move |to| (*from, *to)));
        let arrived = |from: &str, to: &str| {
            let known = self.running[to].remote.borrow().clusters[&name(from)].clone();
            known.services.contains_key(&added)
                && known.services.keys().eq(self.clusters[from].local.borrow().services.services.keys())
        };
        pairs.filter(|(from, to)| from != to && !arrived(from, to)).collect()
    }

    /// Runs for at least `time`. Checks every 15 seconds that changes arrive, and that nothing is lagging or stalled.
    async fn check_for(&mut self, time: Duration, context: &str) {
        let start = Instant::now();
        loop {
            assert_eq!(self.late().await, [], "{context}: changes are late after {:?}", start.elapsed());
            for (cluster, replica) in &self.running {
                let lagging = self.clusters.keys().find(|other| replica.lagging_since(other).is_some());
                assert_eq!(lagging, None, "{context}: false alarm at {cluster} after {:?}", start.elapsed());
                assert!(replica.shared.progress.stalled_for() <= LOOK, "{context}: {cluster} has stalled");
            }
            if start.elapsed() >= time {
                return;
            }
            sleep(Duration::from_secs(10)).await;
        }
    }
}

fn add(services: &mut LocalServices, id: ServiceId, ports: Vec<Port>) {
    let service = LocalService { id: id.clone(), ports, endpoints: [].into(), capacity: None, warmup: None };
    services.services.insert(id, Arc::new(service));
    services.synced = true;
}
