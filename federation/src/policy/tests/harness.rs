//! Runs the members of a Raft group over simulated links and disks.

use super::*;

/// Long, in simulated time.
pub(super) const LONG: Duration = Duration::from_secs(120);

pub(super) struct OneStore(pub(super) Arc<CrashStore>);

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

/// The simulated links between members, and which of them are cut.
#[derive(Default)]
pub(super) struct Wires {
    pub(super) nodes: Mutex<BTreeMap<String, Seat>>,
    pub(super) cut: Mutex<BTreeSet<String>>,
    /// How many of the next vote requests are dropped.
    pub(super) votes_lost: Mutex<usize>,
    /// Clusters whose calls vanish without an error, in both directions.
    pub(super) silent: Mutex<BTreeSet<String>>,
    /// Bytes per second and round-trip time of every link. `None`: calls take no time.
    pub(super) speed: Mutex<Option<(u32, Duration)>>,
    /// When each directed link has sent all that was queued on it.
    pub(super) busy_until: Mutex<BTreeMap<(String, String), Instant>>,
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

pub(super) struct Group {
    pub(super) wires: Arc<Wires>,
    pub(super) topology: watch::Sender<Arc<Topology>>,
    pub(super) extension: watch::Sender<Arc<Extension>>,
    pub(super) stores: BTreeMap<String, Arc<CrashStore>>,
    pub(super) heartbeat: Duration,
    pub(super) seed: u64,
}

/// The hash of every topology here.
pub(super) const HASH: u64 = 7;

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
    pub(super) fn of(clusters: &[(&str, bool)]) -> Self {
        let topology = watch::Sender::new(Arc::new(topology(clusters)));
        Self {
            wires: Arc::default(),
            topology,
            extension: watch::Sender::default(),
            stores: BTreeMap::new(),
            heartbeat: Duration::from_millis(500),
            seed: 0,
        }
    }

    pub(super) async fn start(&mut self, cluster: &str) -> Seat {
        let store = Arc::clone(self.stores.entry(cluster.to_owned()).or_default());
        self.start_on(cluster, &OneStore(store)).await.unwrap()
    }

    pub(super) async fn start_on(&mut self, cluster: &str, disk: &dyn Disk) -> Result<Seat, StartError> {
        let name = ClusterName::new(cluster).unwrap();
        self.seed += 1;
        let config =
            Config { cluster: name.clone(), topology: self.topology.subscribe(), heartbeat_floor: self.heartbeat };
        let wire = Arc::new(Wire { from: name, wires: Arc::clone(&self.wires) });
        let mut rng = StdRng::seed_from_u64(self.seed);
        let rights = Rights::Released(config.topology.clone(), self.extension.subscribe());
        let policy = Seat::start_with(config, rights, disk, wire, &mut rng).await?;
        self.wires.nodes.lock().insert(cluster.to_owned(), policy.clone());
        Ok(policy)
    }

    pub(super) async fn start_all(&mut self) -> Vec<Seat> {
        let clusters: Vec<String> = self.topology.borrow().clusters().map(|cluster| cluster.name.to_string()).collect();
        let mut nodes = Vec::new();
        for cluster in clusters {
            nodes.push(self.start(&cluster).await);
        }
        nodes
    }

    /// Marks exactly `voters` in the shared topology, and requests the change through `node`.
    pub(super) async fn change_voters(&self, node: &Seat, voters: &[&str]) -> Result<VotersChanged, WriteError> {
        let now = self.topology.borrow().clone();
        let names = now.clusters().map(|cluster| cluster.name.as_str());
        let marks: Vec<_> = names.map(|name| (name, voters.contains(&name))).collect();
        self.topology.send_replace(Arc::new(topology(&marks)));
        node.change_voters(HASH).await
    }

    pub(super) async fn stop(&self, cluster: &str) {
        let node = self.wires.nodes.lock().remove(cluster);
        if let Some(node) = node {
            node.stop().await;
        }
    }

    /// Stops a member as a power failure would.
    pub(super) async fn crash(&self, cluster: &str) {
        self.stop(cluster).await;
        self.stores[cluster].crash();
    }
}

pub(super) fn command(name: &str, percent: u32) -> Command {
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
pub(super) fn large_command(name: &str, percent: u32, bytes: usize) -> Command {
    let mut command = command(name, percent);
    if let PolicyChange::Apply(objects) = &mut command.change
        && let [PolicyObject::Drain(drain)] = objects.as_mut_slice()
    {
        drain.spec.reason = "x".repeat(bytes);
    }
    command
}

pub(super) const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// Starts [`THREE`]. Returns the group, its members and the leader's position among them.
pub(super) async fn three() -> (Group, Vec<Seat>, usize) {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    (group, nodes, NAMES.iter().position(|name| *name == leader).unwrap())
}

/// Waits until `node` serves the object `key`.
pub(super) async fn has(node: &Seat, key: &str) {
    let mut set = node.set();
    let found = timeout(LONG, set.wait_for(|set| set.objects.contains_key(key))).await.is_ok();
    assert!(found, "{key} never arrived");
}

pub(super) fn machine(node: &Seat) -> Arc<Machine> {
    Policy::Seat(node.clone()).machine()
}

pub(super) fn last_index(node: &Seat) -> u64 {
    node.instance().raft.metrics().borrow().last_log_index.unwrap()
}

/// Takes a snapshot and purges the whole log, so that a member that is behind needs the snapshot.
pub(super) async fn compact(node: &Seat) {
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

pub(super) fn term(policy: &Seat) -> u64 {
    policy.instance().raft.metrics().borrow().current_term
}

pub(super) async fn until(policy: &Seat, mut holds: impl FnMut(&Standing) -> bool) -> Standing {
    let mut standing = policy.standing();
    timeout(LONG, standing.wait_for(|standing| holds(standing))).await.expect("it never held").unwrap().clone()
}

pub(super) async fn joined(nodes: &[Seat]) -> Vec<Standing> {
    let mut standings = Vec::new();
    for node in nodes {
        standings.push(until(node, |standing| standing.leader.is_some() && standing.role.is_some()).await);
    }
    standings
}

/// Retries a write until it succeeds.
pub(super) async fn write_at_last(policy: &Seat, command: Command) -> Outcome {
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

pub(super) fn revision(outcome: &Outcome) -> u64 {
    match outcome {
        Outcome::Applied { revision } | Outcome::Unchanged { revision } => *revision,
        other => panic!("not written: {other:?}"),
    }
}

pub(super) const THREE: &[(&str, bool)] = &[("a", true), ("b", true), ("c", true), ("d", false)];

pub(super) async fn ask(policy: &Seat, from: &str, frame: &Frame<Request>) -> Reply {
    let body = record::encode(frame).unwrap();
    let answer = policy.answer(&ClusterName::new(from).unwrap(), &body).await.unwrap();
    record::decode::<Frame<Reply>>(&answer).unwrap().message
}
