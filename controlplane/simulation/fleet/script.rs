//! The steps of scripts. Their system has three regions with one cluster and zone each, and the service `checkout.shop`.
//!
//! A cluster's name, such as `c0`, also stands for its first replica, `c0-0`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use portolan_federation::Federation;
use portolan_federation::model::{RemoteCluster, Role};
use portolan_federation::policy::Standing;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::PolicySet;
use portolan_topology::service::Health;
use portolan_topology::view::Liveness;
use serde_json::Value;

use super::caller::{Assignment, Caller};
use crate::history::{Call, Cluster, Event, History, Limit, Misbehavior, Name, PORTS, PodState, Scope, Stop};
use crate::layout::Layout;
use crate::system::System;
use crate::system::disk::SimDisk;
use crate::system::lease::SimLease;
use crate::system::net::host;
use crate::system::replica::Replica;

const SERVICE: &str = "checkout.shop";
/// The pods of each cluster.
const PODS: [usize; 3] = [3, 4, 2];
/// More seconds than any script takes.
const FOREVER: u64 = 86_400;

/// The number in the name of a cluster, its region or a replica of it.
pub fn cluster_of(name: &str) -> usize {
    name[1..2].parse().unwrap()
}

pub fn replica_of(name: &str) -> usize {
    name.split_once('-').map_or(0, |(_, number)| number.parse().unwrap())
}

pub fn host_of(replica: &str) -> String {
    host(cluster_of(replica), replica_of(replica))
}

/// Three voters, of which the first has so many `replicas`.
pub fn clusters(replicas: usize) -> Vec<Cluster> {
    let cluster = |(region, replicas)| Cluster { region, replicas, voter: true, one_zone: true, ..Cluster::default() };
    [replicas, 1, 1].into_iter().enumerate().map(cluster).collect()
}

pub struct Fleet {
    system: System,
    /// By host, the client there that watches `checkout.shop` and reports nothing.
    watchers: BTreeMap<String, Caller>,
    /// The Lease that selects the publisher of `c0`.
    pub lease: Arc<SimLease>,
    /// The endpoints that each region has at the start.
    pub endpoints: BTreeMap<String, BTreeSet<SocketAddr>>,
}

impl Fleet {
    /// Everything starts at once.
    pub fn of(seed: u64, clusters: Vec<Cluster>) -> Self {
        let mut system = System::start(&History { seed, clusters, steps: Vec::new() });
        for (cluster, pods) in PODS.into_iter().enumerate() {
            system.apply(&Event::Scale { service: SERVICE.to_owned(), cluster, pods });
        }
        let mut endpoints: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (address, pod) in &system.world.lock().pods {
            let address = SocketAddr::new(*address, 9000 + PORTS[0].1);
            endpoints.entry(format!("r{}", pod.locality.region)).or_default().insert(address);
        }
        Self { lease: system.replicas[0][0].lease.clone(), system, watchers: BTreeMap::new(), endpoints }
    }

    pub fn without_clients(seed: u64, replicas: usize) -> Self {
        Self::of(seed, clusters(replicas))
    }

    /// The same, with a watcher at each replica of `c0`.
    pub fn new(seed: u64, replicas: usize) -> Self {
        let mut fleet = Self::without_clients(seed, replicas);
        (0..replicas).for_each(|replica| fleet.connect(&host(0, replica)));
        fleet
    }

    /// A whole fleet without clients.
    pub fn unwatched(seed: u64, replicas: usize) -> Self {
        let mut fleet = Self::without_clients(seed, replicas);
        fleet.until("the fleet is whole", Self::is_whole);
        fleet
    }

    /// A whole fleet whose watcher has all endpoints.
    pub fn settled(seed: u64) -> Self {
        Self::settled_with(seed, 1)
    }

    pub fn settled_with(seed: u64, replicas: usize) -> Self {
        let mut fleet = Self::new(seed, replicas);
        fleet.until("the fleet is whole", |it| {
            it.is_whole() && it.watchers.values().all(|client| client.last().healthy == it.endpoints)
        });
        fleet
    }

    pub fn apply(&mut self, event: &Event) {
        self.system.apply(event);
    }

    /// Starts a client of the replica `at` that makes 200 calls a second to `dialed`. Clients are numbered from 1.
    pub fn call(&mut self, at: &str, dialed: &str) -> Caller {
        let (name, port) = dialed.split_once(':').unwrap();
        let port = PORTS.iter().position(|(_, number)| number.to_string() == port).unwrap();
        let (service, name) =
            name.strip_suffix(".svc.cluster.local").map_or((name, Name::Namespaced), |it| (it, Name::ClusterLocal));
        let call = Call { cluster: cluster_of(at), service: service.to_owned(), name, port, ..Call::default() };
        let client = self.system.clients.len() + 1;
        self.apply(&Event::Call { client, call, rate: 200 });
        let caller = Caller(self.system.clients[&client].clone());
        caller.0.chance.borrow_mut().is_steady = true;
        caller.move_to(at);
        caller
    }

    fn watch(&mut self, at: &str, dialed: &str) -> Caller {
        let watcher = self.call(at, dialed);
        watcher.0.state.is_mute.set(true);
        watcher
    }

    /// Starts a watcher at the replica `at`, in place of any earlier one.
    pub fn connect(&mut self, at: &str) {
        let watcher = self.watch(at, "checkout.shop:80");
        self.watchers.insert(host_of(at), watcher);
    }

    /// Runs a client of the replica `at` that subscribes to `dialed`, and leaves before its first load report.
    pub fn run_job(&mut self, at: &str, dialed: &str) {
        let job = self.watch(at, dialed);
        self.until("the job has endpoints", |_| job.seen() > 0);
        job.leave();
    }

    /// Makes the watchers NACK responses, or ACK them again on the same stream.
    pub fn set_nacking(&self, is_nacking: bool) {
        for Caller(client) in self.watchers.values() {
            client.state.misbehavior.send_if_modified(|misbehavior| {
                *misbehavior = is_nacking.then_some(Misbehavior::Rejects);
                false
            });
        }
    }

    /// Reads from the admin API of the replica `at`.
    pub fn get(&mut self, at: &str, path: &str) -> Value {
        self.request(at, "GET", path, "")
    }

    /// Sends a request that must succeed.
    pub fn request(&mut self, at: &str, method: &str, path: &str, body: &str) -> Value {
        let (status, answer) = self.try_request(at, method, path, body);
        assert_eq!(status, 200, "{answer}");
        answer
    }

    /// Returns the HTTP status and the body.
    pub fn try_request(&mut self, at: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
        let response =
            self.replica(at).send(&format!("{method} {}", path.trim_start_matches("/api/v1/")), body).unwrap();
        self.until("the admin API answers", |_| response.borrow().is_some());
        response.take().unwrap()
    }

    /// Writes a policy object at the replica `at`, and returns the revision once it is applied there.
    pub fn write(&mut self, at: &str, yaml: &str) -> u64 {
        self.request(at, "POST", "/api/v1/policies", yaml)["revision"].as_u64().unwrap()
    }

    fn replica(&self, name: &str) -> &Rc<Replica> {
        &self.system.replicas[cluster_of(name)][replica_of(name)]
    }

    /// `None` unless that replica is ready.
    pub fn federation(&self, of: &str) -> Option<Arc<Federation>> {
        Some(self.replica(of).state.parts.borrow().as_ref()?.1.clone())
    }

    /// Whether each cluster has the full gossiped state of all others, and all are in one Raft group with a leader.
    pub fn is_whole(&self) -> bool {
        let hosts = Vec::from_iter(self.system.all_replicas().map(|it| it.host()));
        let Some(statuses) = hosts.iter().map(|it| self.raft_status(it)).collect::<Option<Vec<_>>>() else {
            return false;
        };
        let knows_all = |of: &String| {
            let mut others = ["c0", "c1", "c2"].into_iter().filter(|other| !of.starts_with(other));
            others.all(|other| self.remote(of, other).is_some_and(|it| it.complete && it.liveness == Liveness::Fresh))
        };
        // Replicas share their cluster's Raft status.
        let leaders =
            hosts.iter().zip(&statuses).filter(|(host, it)| replica_of(host) == 0 && it.role == Some(Role::Leader));
        leaders.count() == 1
            && statuses.iter().all(|it| it.role.is_some() && it.group.is_some() && it.group == statuses[0].group)
            && hosts.iter().all(knows_all)
    }

    /// What the replica `of` knows of the cluster `other`.
    pub fn remote(&self, of: &str, other: &str) -> Option<Arc<RemoteCluster>> {
        self.federation(of)?.remote().borrow().clusters.get(&ClusterName::new(other).unwrap()).cloned()
    }

    /// The number of NACKing clients in the whole cluster, as the replica `of` sees it.
    pub fn nacked(&self, of: &str) -> Option<u32> {
        Some(self.federation(of)?.nacked())
    }

    pub fn liveness(&self, of: &str, other: &str) -> Option<Liveness> {
        Some(self.remote(of, other)?.liveness)
    }

    pub fn raft_status(&self, of: &str) -> Option<Standing> {
        Some(self.federation(of)?.policy().standing().borrow().clone())
    }

    /// The policy that the replica `of` has applied.
    pub fn policy(&self, of: &str) -> Option<Arc<PolicySet>> {
        Some(self.federation(of)?.policy().set().borrow().clone())
    }

    pub fn revision(&self, of: &str) -> Option<u64> {
        Some(self.policy(of)?.revision)
    }

    /// The replicas that consider themselves the publisher of `c0`.
    pub fn publishers(&self) -> Vec<&'static str> {
        let publishes =
            |name: &&str| self.federation(name).is_some_and(|it| it.nodes().iter().any(|it| it.own && it.publisher));
        super::replicas::REPLICAS.into_iter().take(self.system.replicas[0].len()).filter(publishes).collect()
    }

    /// The number of non-empty endpoint lists that the replica `of` holds.
    pub fn lists(&self, of: &str) -> Option<usize> {
        Some(self.federation(of)?.remote().borrow().lists.values().filter(|list| !list.endpoints.is_empty()).count())
    }

    /// The ready endpoints of `other` that the replica `of` has cached.
    pub fn held(&self, of: &str, other: &str) -> BTreeSet<SocketAddr> {
        let Some(remote) = self.federation(of).map(|it| it.remote().borrow().clone()) else { return BTreeSet::new() };
        let lists = remote.lists.iter().filter(|((cluster, _), _)| cluster.as_str() == other);
        let endpoints = lists.flat_map(|(_, list)| list.endpoints.values().flatten());
        endpoints.filter(|endpoint| endpoint.health == Health::Ready).map(|endpoint| endpoint.address).collect()
    }

    /// Every assignment that the watcher at the replica `at` received.
    pub fn received_at(&self, at: &str) -> Vec<Assignment> {
        self.watchers[&host_of(at)].received()
    }

    /// Those at `c0` after the first `seen`.
    pub fn received_since(&self, seen: usize) -> Vec<Assignment> {
        self.received_at("c0").split_off(seen)
    }

    pub fn last_received(&self) -> Option<Assignment> {
        self.received_at("c0").pop()
    }

    pub fn received_count(&self) -> usize {
        self.received_at("c0").len()
    }

    /// Advances time until `holds` returns true, for at most a simulated minute.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let limit = self.elapsed() + Duration::from_secs(60);
        while !holds(self) {
            let statuses = || Vec::from_iter(self.system.all_replicas().map(|it| self.raft_status(&it.host())));
            assert!(self.elapsed() < limit, "never: {what}; {:?} publish; {:?}", self.publishers(), statuses());
            self.step();
        }
    }

    pub fn pass(&mut self, time: Duration) {
        let end = self.elapsed() + time;
        while self.elapsed() < end {
            self.step();
        }
    }

    fn step(&mut self) {
        self.system.tick().unwrap();
        for replica in self.system.all_replicas() {
            let repairs =
                replica.state.parts.borrow().as_ref().map_or(0, |(catalog, _)| catalog.reconciliation_repairs());
            assert_eq!(repairs, 0, "the catalog of {} missed an update", replica.host());
        }
        for (at, Caller(client)) in &self.watchers {
            assert_eq!(client.state.disconnects.get(), 0, "{at} disconnected its client");
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.system.sim.elapsed()
    }

    /// The true time of day.
    pub fn now(&self) -> jiff::Timestamp {
        self.system.wall()
    }

    /// Sets the clock of the replica `of` so many seconds ahead.
    pub fn set_clock(&self, of: &str, seconds: i64) {
        self.replica(of).state.skew.set(seconds);
    }

    /// Drops all packets between the host `one` and the hosts `others`.
    pub fn partition(&self, one: &str, others: &[&str]) {
        self.system.world.lock().cuts.extend(links(one, others));
        self.system.follow_world();
    }

    pub fn repair(&self, one: &str, others: &[&str]) {
        self.system.world.lock().cuts.retain(|cut| !links(one, others).contains(cut));
        self.system.follow_world();
    }

    /// Kills the replica `of`. A watcher that is connected to it ends.
    pub fn crash(&mut self, of: &str) {
        self.watchers
            .get(&host_of(of))
            .filter(|it| it.0.state.replica.get().is_some())
            .into_iter()
            .for_each(Caller::leave);
        self.apply(&Event::Restart {
            cluster: cluster_of(of),
            replica: replica_of(of),
            how: Stop::Kill,
            seconds: FOREVER,
        });
    }

    /// Starts the replica `of` again, on the same disk.
    pub fn bounce(&mut self, of: &str) {
        self.system.bounce(&self.replica(of).clone());
    }

    /// Kills the replica `of`, and starts it again two seconds later.
    pub fn restart(&mut self, of: &str) {
        self.crash(of);
        self.pass(Duration::from_secs(2));
        self.bounce(of);
    }

    pub fn disk(&self, of: &str) -> &SimDisk {
        &self.replica(of).disk
    }

    /// Makes the replica `of` list only so many `replicas` from its next start.
    pub fn list(&self, of: &str, replicas: usize) {
        self.replica(of).state.listed.set(Some(replicas));
    }

    /// Gives the replica `of` a topology without these clusters.
    pub fn omit(&self, of: &str, clusters: &[&str]) {
        let omitted = clusters.iter().map(|it| Scope::Cluster(cluster_of(it))).collect();
        self.replica(of).state.topology.replace(Some(Layout { omitted, ..self.system.world.lock().layout.clone() }));
        self.system.follow_world();
    }

    /// Removes the other pods of the cluster `of` from its source. They keep running.
    pub fn replace_endpoints(&self, of: &str, kept: &BTreeSet<SocketAddr>) {
        for (address, pod) in &mut self.system.world.lock().pods {
            if pod.locality.cluster == cluster_of(of) && kept.iter().all(|it| it.ip() != *address) {
                pod.removed = Some(FOREVER);
            }
        }
        self.system.follow_world();
    }

    /// Sets the state of all pods of the cluster `of`, or removes them from its source.
    pub fn set_health(&mut self, of: &str, state: Option<PodState>) {
        match state {
            Some(state) => self.apply(&Event::Pods { service: None, scope: Scope::Cluster(cluster_of(of)), state }),
            None => self.replace_endpoints(of, &BTreeSet::new()),
        }
    }

    /// Makes pods report their utilization, which is full at so many calls a second, or stop that.
    pub fn report_utilization(&self, per_second: Option<u32>) {
        let limit = per_second.map(|per_second| (SERVICE.to_owned(), Limit { per_second, reported: true }));
        self.system.world.lock().limits = limit.into_iter().collect();
    }
}

/// Both directions between `one` and each of `others`.
fn links(one: &str, others: &[&str]) -> Vec<(String, String)> {
    others
        .iter()
        .flat_map(|other| [(one, *other), (*other, one)])
        .map(|(from, to)| (from.to_owned(), to.to_owned()))
        .collect()
}
