//! Whole groups in one process, over a courier of our own: birth, writes from anywhere, crashes and partitions.
//!
//! Time is paused: what waits here, waits in simulated time.

mod compaction;
mod crashes;
mod damaged;
mod extensions;
mod quorum;
mod recovery;
mod slow_link;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use parking_lot::Mutex;
use portolan_topology::names::{ClusterName, NetworkName, RegionName};
use portolan_topology::policy::{Drain, DrainSpec, PolicyObject, Scope};
use portolan_topology::topology::{Cluster, ControlPlane, DEFAULT_PEER_PORT, Region, Topology};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::store::CrashStore;
use super::message::{Frame, Refusal, Reply, Request};
use super::*;
use crate::disk::{Disk, Store};
use crate::model::Role;

/// Long, in simulated time.
const LONG: Duration = Duration::from_secs(120);

struct OneStore(Arc<CrashStore>);

impl Disk for OneStore {
    fn read(&self, _: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }
    fn write(&self, record: &str, _: &[u8]) -> io::Result<()> {
        Err(io::Error::other(format!("policy keeps {record} in its store")))
    }
    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
    fn list(&self, _: &str) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }
    fn open_store(&self) -> io::Result<Arc<dyn Store>> {
        Ok(Arc::clone(&self.0) as Arc<dyn Store>)
    }
}

/// The wires between the nodes, and which of them are cut.
#[derive(Default)]
struct Wires {
    nodes: Mutex<BTreeMap<String, Seat>>,
    cut: Mutex<BTreeSet<String>>,
    /// So many of the next votes get lost.
    votes_lost: Mutex<usize>,
    /// Clusters whose calls vanish without an error, in both directions.
    silent: Mutex<BTreeSet<String>>,
    /// Bytes per second and round-trip time of every link. `None`: calls take no time.
    speed: Mutex<Option<(u32, Duration)>>,
    /// When each directed link has sent all that was queued on it.
    busy_until: Mutex<BTreeMap<(String, String), Instant>>,
}

impl Wires {
    /// Waits until `bytes` have crossed a link. As with a socket buffer, they occupy it even if the caller gives up.
    async fn carry(&self, from: &ClusterName, to: &ClusterName, bytes: usize) {
        if [from, to].iter().any(|end| self.silent.lock().contains(end.as_str())) {
            std::future::pending::<()>().await;
        }
        let Some((rate, round_trip)) = *self.speed.lock() else { return };
        let sent = {
            let mut links = self.busy_until.lock();
            let busy = links.entry((from.to_string(), to.to_string())).or_insert_with(Instant::now);
            *busy = Instant::now().max(*busy) + Duration::from_secs_f64(bytes as f64 / f64::from(rate));
            *busy
        };
        tokio::time::sleep_until(sent + round_trip / 2).await;
    }
}

struct Wire {
    from: ClusterName,
    wires: Arc<Wires>,
}

#[async_trait]
impl Courier for Wire {
    async fn call(&self, cluster: &ClusterName, body: Vec<u8>, limit: Duration) -> io::Result<Vec<u8>> {
        let cut = {
            let cut = self.wires.cut.lock();
            cut.contains(self.from.as_str()) || cut.contains(cluster.as_str())
        };
        if body.len() < 1_000
            && matches!(record::decode::<Frame<Request>>(&body), Ok(Frame { message: Request::Vote { .. }, .. }))
        {
            let mut left = self.wires.votes_lost.lock();
            if let Some(fewer) = left.checked_sub(1) {
                *left = fewer;
                return Err(io::Error::from(io::ErrorKind::TimedOut));
            }
        }
        let node = self.wires.nodes.lock().get(cluster.as_str()).cloned();
        let (Some(node), false) = (node, cut) else {
            return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
        };
        let call = async {
            self.wires.carry(&self.from, cluster, body.len()).await;
            let answer = node.answer(&self.from, &body).await.map_err(io::Error::other)?;
            self.wires.carry(cluster, &self.from, answer.len()).await;
            Ok(answer)
        };
        timeout(limit, call).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}

struct Group {
    wires: Arc<Wires>,
    topology: watch::Sender<Arc<Topology>>,
    stores: BTreeMap<String, Arc<CrashStore>>,
    heartbeat: Duration,
    seed: u64,
}

/// The hash of every topology here.
const HASH: u64 = 7;

pub(super) fn topology(clusters: &[(&str, bool)]) -> Topology {
    let region = RegionName::new("us-east").unwrap();
    let clusters = clusters
        .iter()
        .map(|(name, voter)| Cluster {
            name: ClusterName::new(name).unwrap(),
            region: region.clone(),
            zones: Vec::new(),
            network: NetworkName::new("default").unwrap(),
            gateways: Vec::new(),
            control_plane: ControlPlane {
                host: "localhost".to_owned(),
                port: DEFAULT_PEER_PORT,
                voter: *voter,
                config: false,
            },
        })
        .collect();
    let regions = vec![Region { name: region, zones: Vec::new(), clusters }];
    Topology { name: "test".to_owned(), regions, links: Vec::new(), failover: BTreeMap::new(), hash: HASH }
}

impl Group {
    fn of(clusters: &[(&str, bool)]) -> Self {
        let topology = watch::Sender::new(Arc::new(topology(clusters)));
        Self {
            wires: Arc::default(),
            topology,
            stores: BTreeMap::new(),
            heartbeat: Duration::from_millis(500),
            seed: 0,
        }
    }

    async fn start(&mut self, cluster: &str) -> Seat {
        let store = Arc::clone(self.stores.entry(cluster.to_owned()).or_default());
        let name = ClusterName::new(cluster).unwrap();
        self.seed += 1;
        let config =
            Config { cluster: name.clone(), topology: self.topology.subscribe(), heartbeat_floor: self.heartbeat };
        let wire = Arc::new(Wire { from: name, wires: Arc::clone(&self.wires) });
        let mut rng = StdRng::seed_from_u64(self.seed);
        let policy = Seat::start(config, &OneStore(store), wire, &mut rng).await.unwrap();
        self.wires.nodes.lock().insert(cluster.to_owned(), policy.clone());
        policy
    }

    async fn start_all(&mut self) -> Vec<Seat> {
        let clusters: Vec<String> = self.topology.borrow().clusters().map(|cluster| cluster.name.to_string()).collect();
        let mut nodes = Vec::new();
        for cluster in clusters {
            nodes.push(self.start(&cluster).await);
        }
        nodes
    }

    /// Marks `voters` alone in everybody's topology, and lets `node` ask for them.
    async fn change_voters(&self, node: &Seat, voters: &[&str]) -> Result<VotersChanged, WriteError> {
        let now = self.topology.borrow().clone();
        let names = now.clusters().map(|cluster| cluster.name.as_str());
        let marks: Vec<_> = names.map(|name| (name, voters.contains(&name))).collect();
        self.topology.send_replace(Arc::new(topology(&marks)));
        node.change_voters(HASH).await
    }

    /// Stops a node as a power failure would.
    async fn crash(&self, cluster: &str) {
        let node = self.wires.nodes.lock().remove(cluster);
        if let Some(node) = node {
            node.stop().await;
        }
        self.stores[cluster].crash();
    }
}

fn command(name: &str, percent: u32) -> Command {
    let drain = Drain {
        name: name.to_owned(),
        spec: DrainSpec {
            scope: Scope::Region("us-east".parse().unwrap()),
            services: None,
            percent,
            over: Duration::ZERO,
            restore_over: Duration::ZERO,
            start_time: None,
            end_time: None,
            force: false,
            reason: "a test".to_owned(),
        },
    };
    Command {
        change: PolicyChange::Apply(vec![PolicyObject::Drain(drain)]),
        expected_revision: None,
        owner: Default::default(),
        take_over: false,
        by: "ada".to_owned(),
        at: Timestamp::UNIX_EPOCH,
    }
}

/// A write of one Drain whose reason has `bytes` characters.
fn large_command(name: &str, percent: u32, bytes: usize) -> Command {
    let mut command = command(name, percent);
    if let PolicyChange::Apply(objects) = &mut command.change
        && let [PolicyObject::Drain(drain)] = objects.as_mut_slice()
    {
        drain.spec.reason = "x".repeat(bytes);
    }
    command
}

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// Starts [`THREE`]. Returns the group, its members and the leader's position among them.
async fn three() -> (Group, Vec<Seat>, usize) {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    (group, nodes, NAMES.iter().position(|name| *name == leader).unwrap())
}

/// Waits until `node` serves the object `key`.
async fn has(node: &Seat, key: &str) {
    let mut set = node.set();
    let found = timeout(LONG, set.wait_for(|set| set.objects.contains_key(key))).await.is_ok();
    assert!(found, "{key} never arrived");
}

fn last_index(node: &Seat) -> u64 {
    node.instance().raft.metrics().borrow().last_log_index.unwrap()
}

/// Takes a snapshot and purges the whole log, so that a member that is behind needs the snapshot.
async fn compact(node: &Seat) {
    let (raft, last) = (node.instance().raft.clone(), last_index(node));
    let covers = move |id: Option<openraft::LogId<u64>>| id.is_some_and(|id| id.index >= last);
    let done = async {
        raft.wait(Some(LONG)).applied_index_at_least(Some(last), "applied").await.ok()?;
        raft.trigger().snapshot().await.ok()?;
        raft.metrics().wait_for(|now| covers(now.snapshot)).await.ok()?;
        raft.trigger().purge_log(last).await.ok()?;
        raft.metrics().wait_for(|now| covers(now.purged)).await.ok().map(drop)
    };
    // A member whose disk has failed cannot do it, which the crash tests intend.
    let _ = timeout(LONG, done).await;
}

fn term(policy: &Seat) -> u64 {
    policy.instance().raft.metrics().borrow().current_term
}

async fn until(policy: &Seat, mut holds: impl FnMut(&Standing) -> bool) -> Standing {
    let mut standing = policy.standing();
    timeout(LONG, standing.wait_for(|standing| holds(standing))).await.expect("it never held").unwrap().clone()
}

async fn joined(nodes: &[Seat]) -> Vec<Standing> {
    let mut standings = Vec::new();
    for node in nodes {
        standings.push(until(node, |standing| standing.leader.is_some() && standing.role.is_some()).await);
    }
    standings
}

/// Writes until it works, as a person would.
async fn write_at_last(policy: &Seat, command: Command) -> Outcome {
    let tries = async {
        loop {
            match policy.write(command.clone()).await {
                Ok(outcome) => return outcome,
                Err(error) => tracing::info!(%error, "again"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(LONG, tries).await.expect("writes never worked again")
}

fn revision(outcome: &Outcome) -> u64 {
    match outcome {
        Outcome::Applied { revision } | Outcome::Unchanged { revision } => *revision,
        other => panic!("not written: {other:?}"),
    }
}

const THREE: &[(&str, bool)] = &[("a", true), ("b", true), ("c", true), ("d", false)];

#[tokio::test(start_paused = true)]
async fn the_group_is_born_once_and_every_cluster_has_its_part() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let standings = joined(&nodes).await;
    assert!(standings.iter().all(|standing| standing.group == standings[0].group));
    assert_eq!(standings[3].role, Some(Role::Learner));
    assert_eq!(standings.iter().filter(|standing| standing.role == Some(Role::Leader)).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_founding_election_whose_votes_are_lost_is_held_again() {
    let mut group = Group::of(THREE);
    *group.wires.votes_lost.lock() = 2;
    let nodes = group.start_all().await;
    joined(&nodes).await;
    assert_eq!(*group.wires.votes_lost.lock(), 0);
}

#[tokio::test(start_paused = true)]
async fn no_group_is_born_before_every_voter_answers_with_the_same_topology() {
    let mut group = Group::of(THREE);
    let a = group.start("a").await;
    let _b = group.start("b").await;
    let found =
        timeout(Duration::from_secs(30), a.standing().wait_for(|standing| standing.group.is_some())).await.is_ok();
    assert!(!found, "founded without c");
    group.start("c").await;
    until(&a, |standing| standing.leader.is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_at_any_node_is_applied_there_when_it_returns_and_everywhere_soon() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    for (number, node) in nodes.iter().enumerate() {
        let outcome = node.write(command(&format!("drain-{number}"), 100)).await.unwrap();
        assert_eq!(node.set().borrow().revision, revision(&outcome));
    }
    for node in &nodes {
        let mut set = node.set();
        timeout(LONG, set.wait_for(|set| set.objects.len() == 4)).await.unwrap().unwrap();
        let history = node.history(Some("Drain/drain-1"));
        assert_eq!((history.len(), history[0].by.as_str()), (1, "ada"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_expected_revision_that_is_not_the_objects_is_a_conflict() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    let written = revision(&nodes[3].write(command("x", 10)).await.unwrap());
    let stale = Command { expected_revision: Some(written + 1), ..command("x", 20) };
    let outcome = nodes[1].write(stale).await.unwrap();
    assert_eq!(outcome, Outcome::Conflict { key: "Drain/x".to_owned(), found: written });
    let fresh = Command { expected_revision: Some(written), ..command("x", 20) };
    assert!(matches!(nodes[1].write(fresh).await.unwrap(), Outcome::Applied { .. }));
}

#[tokio::test(start_paused = true)]
async fn after_a_leaders_death_writes_work_again_within_fifteen_seconds() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let acknowledged = revision(&nodes[3].write(command("before", 10)).await.unwrap());
    group.crash(&leader).await;
    let died = Instant::now();
    write_at_last(&nodes[3], command("after", 10)).await;
    assert!(died.elapsed() < Duration::from_secs(15), "{:?}", died.elapsed());
    assert!(nodes[3].history(None).iter().any(|change| change.revision == acknowledged));
}

/// Acknowledges some writes, crashes every node at once, and says whether each is still there afterwards.
async fn acknowledged_survives(stores: impl Fn() -> CrashStore) -> bool {
    let mut group = Group::of(THREE);
    for cluster in ["a", "b", "c", "d"] {
        group.stores.insert(cluster.to_owned(), Arc::new(stores()));
    }
    let nodes = group.start_all().await;
    joined(&nodes).await;
    let mut acknowledged = Vec::new();
    for number in 0..10 {
        acknowledged.push(revision(&nodes[number % 4].write(command(&format!("drain-{number}"), 50)).await.unwrap()));
    }
    for cluster in ["a", "b", "c", "d"] {
        group.crash(cluster).await;
    }
    let nodes = group.start_all().await;
    joined(&nodes).await;
    let last = write_at_last(&nodes[0], command("after", 50)).await;
    let history = nodes[0].history(None);
    acknowledged.iter().all(|revision| history.iter().any(|change| change.revision == *revision))
        && acknowledged.iter().all(|old| *old < revision(&last))
}

#[tokio::test(start_paused = true)]
async fn a_crash_of_every_node_loses_nothing_acknowledged() {
    assert!(acknowledged_survives(CrashStore::default).await);
}

#[tokio::test(start_paused = true)]
async fn without_the_flush_a_crash_loses_what_was_acknowledged_and_the_check_sees_it() {
    assert!(!acknowledged_survives(CrashStore::that_does_not_flush).await);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_cut_off_comes_back_without_a_new_term() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let standings = joined(&nodes).await;
    let leader = standings[0].leader.clone().unwrap();
    let cut = ["a", "b", "c"].into_iter().position(|name| name != leader).unwrap();
    let name = ["a", "b", "c"][cut].to_owned();
    let before = term(&nodes[cut]);
    group.wires.cut.lock().insert(name.clone());
    until(&nodes[cut], |standing| standing.reach.answering == 1).await;
    // Long enough for many elections, were they on.
    let mut standing = nodes[cut].standing();
    let stands = timeout(Duration::from_secs(60), standing.wait_for(|standing| standing.role == Some(Role::Leader)));
    assert!(stands.await.is_err());
    group.wires.cut.lock().clear();
    until(&nodes[cut], |standing| standing.reach.answering == 3).await;
    write_at_last(&nodes[cut], command("after", 10)).await;
    assert_eq!(term(&nodes[cut]), before);
    assert_eq!(nodes[cut].standing().borrow().leader, Some(leader));
}

#[tokio::test(start_paused = true)]
async fn a_minority_reads_the_last_policy_and_says_that_it_is_read_only() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[0], command("before", 10)).await;
    let mut set = nodes[2].set();
    timeout(LONG, set.wait_for(|set| set.objects.len() == 1)).await.unwrap().unwrap();
    group.crash("a").await;
    group.crash("b").await;
    let error = loop {
        match nodes[2].write(command("after", 10)).await {
            Err(error @ WriteError::ReadOnly { .. }) => break error,
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            Ok(outcome) => panic!("a minority wrote: {outcome:?}"),
        }
    };
    assert!(error.to_string().starts_with("no quorum, read-only: 1 of 3 voters"), "{error}");
    assert!(nodes[2].set().borrow().objects.contains_key("Drain/before"));
}

#[tokio::test(start_paused = true)]
async fn a_first_voter_whose_disk_was_wiped_founds_no_second_group_and_votes_again_when_asked_to() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let id = joined(&nodes).await[0].group.clone();
    write_at_last(&nodes[1], command("before", 10)).await;
    group.crash("a").await;
    group.stores.remove("a");
    let wiped = group.start("a").await;
    write_at_last(&nodes[1], command("without-a", 10)).await;
    let standing = until(&wiped, |standing| standing.leader.is_some() && standing.role.is_some()).await;
    assert_eq!((standing.group, standing.role), (id, Some(Role::Learner)), "a seat without its log has no vote");
    let mut set = wiped.set();
    timeout(LONG, set.wait_for(|set| set.objects.len() == 2)).await.unwrap().unwrap();
    let lost = |voter: &Voter| voter.cluster == "a" && voter.answers == Answers::WithAnotherSeat;
    until(&nodes[1], |standing| standing.reach.answering == 2 && standing.voters.iter().any(lost)).await;

    let changed = group.change_voters(&wiped, &["a", "b", "c"]).await.unwrap();
    assert_eq!(changed, VotersChanged { added: ["a".to_owned()].into(), removed: ["a".to_owned()].into() });
    assert_eq!(group.change_voters(&nodes[2], &["a", "b", "c"]).await.unwrap(), VotersChanged::default());
    until(&wiped, |standing| standing.reach == Reach { voters: 3, answering: 3 }).await;
    group.crash("c").await;
    write_at_last(&wiped, command("by-a-and-b", 10)).await;
}

#[tokio::test(start_paused = true)]
async fn one_voter_becomes_three_and_the_first_may_go() {
    let mut group = Group::of(&[("a", true), ("b", false), ("c", false)]);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[2], command("before", 10)).await;
    let changed = group.change_voters(&nodes[2], &["a", "b", "c"]).await.unwrap();
    assert_eq!(changed, VotersChanged { added: ["b".to_owned(), "c".to_owned()].into(), removed: [].into() });
    group.crash("a").await;
    write_at_last(&nodes[1], command("after", 10)).await;
    assert!(nodes[1].set().borrow().objects.contains_key("Drain/before"));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_to_vote_no_more_follows_the_next_one() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let others: Vec<&str> = ["a", "b", "c", "d"].into_iter().filter(|name| *name != leader).collect();
    let changed = group.change_voters(&nodes[3], &others).await.unwrap();
    assert_eq!(changed, VotersChanged { added: ["d".to_owned()].into(), removed: [leader.clone()].into() });
    let old = ["a", "b", "c"].into_iter().position(|name| name == leader).unwrap();
    let elected = |standing: &Standing| standing.leader.as_ref().is_some_and(|now| *now != leader);
    until(&nodes[old], |standing| elected(standing) && standing.role == Some(Role::Learner)).await;
    write_at_last(&nodes[old], command("after", 10)).await;
}

#[tokio::test(start_paused = true)]
async fn who_loses_its_vote_together_with_the_leader_knows_it_before_the_next_one_leads() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let names = ["a", "b", "c"];
    let at = names.into_iter().position(|name| name == leader).unwrap();
    let (other, stays) = ((at + 1) % 3, (at + 2) % 3);
    let before = term(&nodes[other]);
    group.change_voters(&nodes[3], &[names[stays], "d"]).await.unwrap();
    until(&nodes[other], |standing| standing.role == Some(Role::Learner)).await;
    assert_eq!(term(&nodes[other]), before, "until now it could have stood for election");
    until(&nodes[at], |standing| standing.role == Some(Role::Learner)).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_voters_that_was_broken_off_half_way_is_ended() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let names = ["a", "b", "c", "d"];
    let at = names.into_iter().position(|name| name == leader).unwrap();
    let gone = (at + 1) % 3;
    let stay =
        nodes.iter().enumerate().filter(|(number, _)| *number != gone).map(|(_, node)| node.instance().seat).collect();
    let raft = nodes[at].instance().raft.clone();
    let mut metrics = raft.metrics();
    tokio::select! {
        biased;
        _ = metrics.wait_for(|now| now.membership_config.membership().get_joint_config().len() == 2) => {}
        _ = raft.change_membership(openraft::ChangeMembers::ReplaceAllVoters(stay), true) => panic!("not broken off"),
    }
    until(&nodes[gone], |standing| standing.voters.len() == 4).await;
    let voters = until(&nodes[gone], |standing| standing.voters.len() == 3).await.voters;
    assert!(voters.iter().all(|voter| voter.cluster != names[gone]), "{voters:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_left_leaves_a_new_cluster_to_the_next_one() {
    // It leads on for up to one and a half heartbeats: for several looks at who is there.
    let heartbeat = Duration::from_secs(2);
    let mut group = Group { heartbeat, ..Group::of(&[("a", true), ("b", false), ("c", false)]) };
    let nodes = [group.start("a").await, group.start("b").await];
    joined(&nodes).await;
    group.change_voters(&nodes[1], &["b"]).await.unwrap();
    let mut metrics = nodes[0].instance().raft.metrics();
    let left = metrics.wait_for(|now| now.membership_config.membership().get_node(&now.id).is_none());
    timeout(LONG, left).await.unwrap().unwrap();
    let c = group.start("c").await;
    until(&c, |standing| standing.leader.as_deref() == Some("b")).await;
    until(&nodes[0], |standing| standing.leader.as_deref() == Some("b")).await;
}

#[tokio::test(start_paused = true)]
async fn the_voters_stay_if_the_asker_has_another_topology_or_a_new_one_another_group() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    let refused = nodes[3].change_voters(HASH + 1).await.unwrap_err().to_string();
    assert!(refused.contains("it runs a different topology"), "{refused}");

    // Another seed, or it would make the same group.
    let mut other = Group { seed: 100, ..Group::of(&[("d", true)]) };
    let alone = other.start("d").await;
    until(&alone, |standing| standing.leader.is_some()).await;
    other.crash("d").await;
    group.crash("d").await;
    group.stores.extend(other.stores);
    group.start("d").await;
    let refused = group.change_voters(&nodes[0], &["a", "b", "c", "d"]).await.unwrap_err().to_string();
    assert!(refused.contains("d cannot become a voter because it belongs to another Raft group"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn the_voters_stay_while_a_new_one_or_a_majority_is_silent() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let at = ["a", "b", "c"].into_iter().position(|name| name == leader).unwrap();
    group.crash("d").await;
    let refused = group.change_voters(&nodes[at], &["a", "b", "c", "d"]).await.unwrap_err().to_string();
    assert!(refused.ends_with("d cannot become a voter because it is unreachable; nothing was changed"), "{refused}");
    for other in ["a", "b", "c"].into_iter().filter(|name| *name != leader) {
        group.crash(other).await;
    }
    let refused = group.change_voters(&nodes[at], &[leader.as_str()]).await.unwrap_err().to_string();
    assert!(refused.contains("1 of 3 voters are reachable"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_alone_serves_the_last_write_that_it_had_applied() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[1], command("before", 10)).await;
    for cluster in ["a", "b", "c", "d"] {
        group.crash(cluster).await;
    }
    let mut set = group.start("b").await.set();
    timeout(LONG, set.wait_for(|set| set.objects.contains_key("Drain/before"))).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_voter_whose_disk_is_full_says_so_and_is_not_counted_until_it_is_restarted() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let (full, other) = if leader == "a" { (1, 0) } else { (0, 1) };
    let name = ["a", "b"][full];
    group.stores[name].fill(true);
    write_at_last(&nodes[other], command("meanwhile", 10)).await;
    let ended = until(&nodes[full], |standing| standing.ended.is_some()).await;
    assert_eq!((ended.role, ended.leader), (None, None));
    assert!(matches!(nodes[full].write(command("here", 10)).await, Err(WriteError::Ended { .. })));
    until(&nodes[other], |standing| standing.reach.answering == 2).await;

    group.crash(name).await;
    group.stores[name].fill(false);
    let restarted = group.start(name).await;
    let mut set = restarted.set();
    timeout(LONG, set.wait_for(|set| set.objects.contains_key("Drain/meanwhile"))).await.unwrap().unwrap();
    until(&nodes[other], |standing| standing.reach.answering == 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_whose_disk_was_wiped_follows_again_under_a_new_seat() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[0], command("before", 10)).await;
    group.crash("d").await;
    group.stores.remove("d");
    let wiped = group.start("d").await;
    let mut set = wiped.set();
    timeout(LONG, set.wait_for(|set| set.objects.contains_key("Drain/before"))).await.unwrap().unwrap();
}

async fn ask(policy: &Seat, from: &str, frame: &Frame<Request>) -> Reply {
    let body = record::encode(frame).unwrap();
    let answer = policy.answer(&ClusterName::new(from).unwrap(), &body).await.unwrap();
    record::decode::<Frame<Reply>>(&answer).unwrap().message
}

#[tokio::test(start_paused = true)]
async fn another_group_another_seat_and_another_clusters_seat_are_refused() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let ours = joined(&nodes).await[0].group.clone();
    let seat = nodes[0].instance().seat;
    let b = nodes[1].instance().seat;
    let vote = |to, candidate| Request::Vote {
        seat: to,
        request: openraft::raft::VoteRequest::new(openraft::Vote::new(99, candidate), None),
    };

    let frame = |group, message| Frame { group, ..Frame::new(None, message) };

    let foreign = frame(Some("another".to_owned()), Request::ReadIndex);
    assert!(matches!(ask(&nodes[0], "b", &foreign).await, Reply::Refused(Refusal::AnotherGroup { .. })));
    let none = frame(None, Request::ReadIndex);
    assert!(matches!(ask(&nodes[0], "b", &none).await, Reply::Refused(Refusal::AnotherGroup { .. })));
    let misdirected = frame(ours.clone(), vote(seat + 1, b));
    assert!(matches!(ask(&nodes[0], "b", &misdirected).await, Reply::Refused(Refusal::AnotherSeat { .. })));
    let impostor = frame(ours, vote(seat, b));
    let refused = ask(&nodes[0], "d", &impostor).await;
    assert!(matches!(refused, Reply::Refused(Refusal::NotYourSeat { owner, .. }) if owner == "b"));
}

#[tokio::test]
async fn what_is_not_a_frame_is_an_error_and_no_panic() {
    let mut group = Group::of(&[("a", true)]);
    let node = group.start("a").await;
    let from = ClusterName::new("b").unwrap();
    for body in [&b""[..], b"\xff\xff\xff", b"\x08\x01\x12\x02{}"] {
        assert!(node.answer(&from, body).await.is_err());
    }
}
