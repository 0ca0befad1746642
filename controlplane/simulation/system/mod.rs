//! The system under test: real control planes, and model clients and Envoys, on turmoil's hosts, in simulated time.

pub mod balancer;
mod certificates;
pub mod client;
mod clock;
pub mod disk;
pub mod envoy;
pub mod lease;
pub mod net;
pub mod replica;
pub mod resources;
mod tally;
pub mod transcript;
mod xds;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use portolan_federation::identity::SpiffeId;
use portolan_topology::names::ClusterName;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

use self::client::Client;
use self::envoy::Envoy;
use self::net::{Backends, ClusterNet, host};
use self::replica::Replica;
use self::tally::{Chance, Forwarded};
use crate::documents;
use crate::history::{Call, EnvoyState, Event, History, Stop};
use crate::world::World;

const TICK: Duration = Duration::from_millis(20);
/// The start of 2030.
const BEGINNING: Timestamp = Timestamp::constant(1_893_456_000, 0);

pub struct System {
    pub sim: turmoil::Sim<'static>,
    pub world: Arc<Mutex<World>>,
    /// By cluster.
    pub replicas: Vec<Vec<Rc<Replica>>>,
    pub clients: BTreeMap<usize, Rc<Client>>,
    /// The numbers of those that have left.
    left: Vec<usize>,
    envoys: Vec<Rc<Envoy>>,
    forwarded: Rc<RefCell<Forwarded>>,
    backends: Arc<Mutex<Backends>>,
    rng: StdRng,
}

impl System {
    /// Keeps its files in the current folder.
    pub fn start(history: &History) -> Self {
        let sim = turmoil::Builder::new()
            .rng_seed(history.seed)
            .simulation_duration(Duration::MAX)
            .tick_duration(TICK)
            .tcp_capacity(4096)
            .build();
        let (world, rng) = (Arc::new(Mutex::new(World::new(&history.clusters))), StdRng::seed_from_u64(history.seed));
        let (replicas, clients, left, envoys, forwarded, backends) = Default::default();
        let mut this = Self { sim, world, replicas, clients, left, envoys, forwarded, backends, rng };
        for (cluster, spec) in history.clusters.iter().enumerate() {
            let folder = PathBuf::from(format!("c{cluster}"));
            std::fs::create_dir_all(folder.join("manifests")).unwrap();
            let id = SpiffeId::of_cluster(documents::FEDERATION, &name(cluster)).unwrap();
            let lease = Arc::new(lease::SimLease::default());
            let replicas = (0..spec.replicas).map(|number| {
                let replica = Rc::new(Replica {
                    number,
                    net: this.net(cluster, host(cluster, number)),
                    folder: folder.clone(),
                    credentials: Arc::new(certificates::credentials(&id)),
                    lease: lease.clone(),
                    clock: Arc::default(),
                    disk: disk::SimDisk::default(),
                    seed: this.rng.random(),
                    state: replica::State::default(),
                });
                let running = replica.clone();
                this.sim.host(replica.host(), move || running.clone().run());
                replica
            });
            let replicas = replicas.collect();
            this.replicas.push(replicas);
        }
        this.start_envoys();
        this.write_files();
        this
    }

    fn start_envoys(&mut self) {
        let envoys = Vec::from_iter(self.world.lock().envoys.iter().map(|(address, it)| (*address, it.locality)));
        for (address, locality) in envoys {
            let id = SpiffeId::of_network_gateway(documents::FEDERATION, &name(locality.cluster));
            let server = self.replicas[locality.cluster][0].credentials.id().clone();
            let tls = certificates::credentials(&id).client(server).unwrap();
            let host = format!("envoy-c{}-{}", locality.cluster, locality.zone_name());
            let (net, forwarded) = (self.net(locality.cluster, host), self.forwarded.clone());
            let envoy = Rc::new(Envoy { address, locality, net, tls, forwarded });
            self.envoys.push(envoy.clone());
            self.sim.host(envoy.net.host.clone(), move || envoy.clone().run());
        }
    }

    fn net(&self, cluster: usize, host: String) -> ClusterNet {
        ClusterNet { cluster, host, world: self.world.clone(), backends: self.backends.clone() }
    }

    pub fn all_replicas(&self) -> impl Iterator<Item = &Rc<Replica>> {
        self.replicas.iter().flatten()
    }

    /// The replica that serves `client`, unless it has stopped.
    pub fn serving(&self, client: &Client) -> Option<&Rc<Replica>> {
        Some(&self.replicas[client.call.cluster][client.state.replica.get()?])
            .filter(|replica| replica.state.ready.get())
    }

    pub fn has_faults(&self) -> bool {
        self.world.lock().has_faults() || self.all_replicas().any(|replica| !replica.state.ready.get())
    }

    /// Whether a replica of `cluster` has lost data, and none runs that could replace it.
    pub fn is_losing_history(&self, cluster: usize) -> bool {
        let all = &self.replicas[cluster];
        all.iter().any(|it| it.state.has_lost_data.get()) && !all.iter().any(|it| it.state.ready.get())
    }

    /// The true time of day.
    pub fn wall(&self) -> Timestamp {
        BEGINNING + self.sim.elapsed()
    }

    /// Lets a second pass. Fails if a control plane has failed.
    pub fn second(&mut self) -> Result<(), String> {
        let now = self.world.lock().now;
        while self.world.lock().now == now {
            self.tick()?;
        }
        Ok(())
    }

    /// Lets the shortest time pass.
    pub fn tick(&mut self) -> Result<(), String> {
        if self.sim.elapsed().subsec_nanos() == 0 {
            self.begin_second();
        }
        for replica in self.all_replicas() {
            let skew = self.world.lock().skews.get(&replica.net.cluster).unwrap_or(&0) + replica.state.skew.get();
            replica.clock.set(self.wall() + SignedDuration::from_secs(skew));
        }
        self.sim.step().map_err(|error| error.to_string())?;
        self.world.lock().now = self.sim.elapsed().as_secs();
        Ok(())
    }

    fn begin_second(&mut self) {
        let now = self.world.lock().now;
        for replica in Vec::from_iter(self.all_replicas().filter(|it| it.state.has_exited.take()).cloned()) {
            self.sim.crash(replica.host());
        }
        let is_due = |replica: &&Rc<Replica>| replica.state.down.get().is_some_and(|(until, _)| until <= now);
        Vec::from_iter(self.all_replicas().filter(is_due).cloned()).iter().for_each(|replica| self.bounce(replica));
        let ready = |all: &Vec<Rc<Replica>>| all.iter().filter(|it| it.state.ready.get()).map(|it| it.number).collect();
        self.backends.lock().ready = self.replicas.iter().map(ready).collect();
        let (mut world, mut loads) = (self.world.lock(), BTreeMap::new());
        (0..self.replicas.len()).filter(|it| self.is_losing_history(*it)).for_each(|it| world.lose_history(it));
        self.clients.values().for_each(|client| client.keep_streams(&world));
        for (pod, rate) in self.clients.values().filter(|_| !world.limits.is_empty()).flat_map(|it| it.loads(&world)) {
            *loads.entry(pod).or_default() += rate;
        }
        world.loads = loads;
    }

    /// Starts a replica that has stopped.
    pub fn bounce(&mut self, replica: &Replica) {
        replica.state.down.set(None);
        self.wire();
        self.sim.bounce(replica.host());
    }

    /// Carries out an event that needs no admin request.
    pub fn apply(&mut self, event: &Event) {
        let stopped = |world: &World| Vec::from_iter(world.envoys.values().map(|it| it.state == EnvoyState::Stopped));
        let before = stopped(&self.world.lock());
        self.world.lock().apply(event);
        let now = stopped(&self.world.lock());
        for (envoy, change) in self.envoys.iter().zip(before.into_iter().zip(now)) {
            match change {
                (false, true) => self.sim.crash(envoy.net.host.as_str()),
                (true, false) => self.sim.bounce(envoy.net.host.as_str()),
                _ => {}
            }
        }
        match event {
            Event::Call { client, call, rate } => self.call(*client, call, *rate),
            Event::Leave { client } => {
                self.left.extend(self.clients.remove(client).inspect(|it| it.leave.cancel()).map(|it| it.number));
            }
            Event::Misbehave { client, how } => {
                self.clients.get(client).into_iter().for_each(|it| _ = it.state.misbehavior.send_replace(Some(*how)));
            }
            Event::Restart { cluster, replica, how, seconds } => self.stop(*cluster, *replica, *how, *seconds),
            Event::Heal => {
                self.all_replicas().for_each(|it| it.state.down.update(|down| down.map(|(_, off)| (0, off))));
                self.clients
                    .values()
                    .for_each(|it| _ = it.state.misbehavior.send_if_modified(|it| it.take().is_some()));
            }
            _ => {}
        }
        for replica in self.all_replicas() {
            replica.disk.set_full(self.world.lock().full_disks.contains(&(replica.net.cluster, replica.number)));
        }
        self.follow_world();
    }

    /// Applies a change of the world to files and links.
    pub fn follow_world(&self) {
        self.write_files();
        self.wire();
    }

    /// The next ready replica of `cluster`, as its Service chooses.
    pub fn any_replica(&self, cluster: usize) -> Option<Rc<Replica>> {
        Some(self.replicas[cluster][self.backends.lock().next(cluster)?].clone())
    }

    /// Has every replica read again within a second.
    pub fn read_replicas(&self) {
        self.all_replicas().for_each(|replica| replica.state.needs_reading.set(true));
    }

    /// Takes the volume snapshots that a later rollback returns to.
    pub fn snapshot_disks(&self) {
        self.all_replicas().for_each(|replica| _ = replica.state.snapshot.replace(replica.disk.durable()));
    }

    fn call(&mut self, number: usize, call: &Call, rate: u32) {
        if let Some(client) = self.clients.get(&number) {
            return client.rate.set(rate);
        }
        // The host of an earlier client with this number stays.
        let host = format!("client-{number}{}", "-again".repeat(self.left.iter().filter(|it| **it == number).count()));
        let chance =
            Chance { rng: StdRng::seed_from_u64(self.rng.random()), is_steady: false, errors: BTreeMap::new() };
        let client = Rc::new(Client {
            number,
            call: call.clone(),
            locality: self.world.lock().locality(call.cluster, call.zone),
            net: self.net(call.cluster, host.clone()),
            rate: rate.into(),
            leave: CancellationToken::new(),
            chance: chance.into(),
            forwarded: self.forwarded.clone(),
            state: client::State { wanted_streams: call.streams.into(), ..Default::default() },
        });
        self.sim.client(host, client.clone().run());
        self.clients.insert(number, client);
    }

    fn stop(&mut self, cluster: usize, replica: usize, how: Stop, seconds: u64) {
        let replica = self.replicas[cluster][replica.min(self.replicas[cluster].len() - 1)].clone();
        let (state, disk) = (&replica.state, &replica.disk);
        state.down.set(Some((self.world.lock().now + seconds, !matches!(how, Stop::Graceful | Stop::Kill))));
        // A machine without power is cut off first, so that it closes no connection.
        self.wire();
        if how == Stop::Graceful {
            state.stop.borrow().cancel()
        } else {
            self.sim.crash(replica.host())
        }
        state.ready.set(false);
        state.has_lost_data.update(|lost| lost || how.loses_data());
        state.shown.take();
        state.parts.take();
        state.requests.take();
        match how {
            Stop::Graceful | Stop::Kill => {}
            Stop::PowerCut => disk.replace(disk.durable()),
            Stop::Wiped => disk.replace(disk::Contents::default()),
            Stop::Damaged => disk.damage(),
            Stop::RolledBack => disk.replace(state.snapshot.borrow().clone()),
        }
    }

    /// Makes turmoil's links match the world.
    fn wire(&self) {
        let world = self.world.lock();
        let replicas =
            self.all_replicas().map(|it| (it.host(), it.net.cluster, it.state.down.get().is_some_and(|it| it.1)));
        let clients = self.clients.values().map(|it| (it.net.host.clone(), it.call.cluster, false));
        let is_silent = |envoy: &Envoy| world.envoys[&envoy.address].state == EnvoyState::Silent;
        let envoys = self.envoys.iter().map(|it| (it.net.host.clone(), it.net.cluster, is_silent(it)));
        let hosts = Vec::from_iter(replicas.chain(clients).chain(envoys));
        let are_split = |cluster: usize, pair: [&str; 2]| {
            let ends = Vec::from_iter(self.replicas[cluster].iter().filter(|it| pair.contains(&it.host().as_str())));
            ends.len() == 2 && ends.iter().any(|it| world.isolated.contains(&(cluster, it.number)))
        };
        for (from, source, is_off) in &hosts {
            for (to, destination, other_is_off) in hosts.iter().filter(|(to, ..)| to != from) {
                let is_host_cut = world.cuts.contains(&(from.clone(), to.clone()));
                let (from, to) = (from.as_str(), to.as_str());
                let is_cut = world.partitions.contains_key(&(*source, *destination)) || are_split(*source, [from, to]);
                if *is_off || *other_is_off || is_cut || is_host_cut {
                    self.sim.partition_oneway(from, to);
                } else {
                    self.sim.repair_oneway(from, to);
                }
                let slow = [[*source, *destination], [*destination, *source]].map(|it| world.slow_links.get(&it));
                self.sim.set_link_latency(from, to, Duration::from_millis(*slow[0].or(slow[1]).unwrap_or(&10)));
            }
        }
    }

    fn write_files(&self) {
        let replace = |file: &Path, text: String| {
            if std::fs::read_to_string(file).ok().as_ref() != Some(&text) {
                std::fs::write(file.with_extension("new"), text).unwrap();
                std::fs::rename(file.with_extension("new"), file).unwrap();
            }
        };
        let world = self.world.lock();
        for (cluster, replicas) in self.replicas.iter().enumerate() {
            for replica in replicas {
                let own = replica.state.topology.borrow();
                replace(
                    &replica.topology_file(),
                    documents::topology(&world, own.as_ref().unwrap_or(&world.files[cluster])),
                );
            }
            replace(&replicas[0].folder.join("manifests/all.json"), documents::manifests(&world, cluster));
        }
    }
}

fn name(cluster: usize) -> ClusterName {
    ClusterName::new(format!("c{cluster}")).unwrap()
}
