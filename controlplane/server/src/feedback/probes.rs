//! Probes: TCP connections from the control plane to a few ready endpoints of a destination.
//!
//! A result counts only for the ports with the same addresses, because a NetworkPolicy may block one service and admit another.
//! Routine probes rotate among services instead. When a destination stops answering one service, all others probe it.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use portolan_federation::net::Net;
use portolan_federation::{ProbeAnswer, first_answer, may_probe};
use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::topology::Topology;
use tokio::sync::watch;

use super::port::{Port, PortKey, Ports};

/// How many endpoints a probe tries.
const ENDPOINTS: usize = 4;
/// The interval between routine probes of each destination.
const ROUTINE_EVERY: Duration = Duration::from_secs(30);
/// A port that has probed a destination this recently does not probe it again when another port's probe fails.
/// A first probe takes such a recent result from a port with the same addresses.
const RECENT: Duration = Duration::from_secs(2);
/// The maximum number of concurrent probes, and how many of them may be routine.
const MAX_RUNNING: usize = 128;
const MAX_ROUTINE: usize = 32;
/// How many first probes connect in one step. After a restart, every destination of every port needs one.
const FIRST_PER_STEP: usize = 100;

type Target = (PortKey, Locality);
type SharedAnswer = Shared<BoxFuture<'static, Option<ProbeAnswer>>>;

/// A finished probe.
pub(super) struct Finished {
    pub(super) key: PortKey,
    pub(super) destination: Locality,
    pub(super) started: Duration,
    pub(super) answer: Option<ProbeAnswer>,
}

/// The probes that are waiting or running.
pub(super) struct Probes {
    net: Arc<dyn Net>,
    cluster: ClusterName,
    topology: watch::Receiver<Arc<Topology>>,
    urgent: VecDeque<Target>,
    routine: BTreeSet<Target>,
    /// The ports with destinations that they have never probed, and how many probes may still connect for them in this step.
    first: BTreeSet<PortKey>,
    first_allowed: usize,
    /// The start and result of the recent probes, by all the addresses that they chose from and whether those had to respond.
    recent: HashMap<(Vec<SocketAddr>, bool), (Duration, SharedAnswer)>,
    running: FuturesUnordered<BoxFuture<'static, Finished>>,
    /// The targets that are urgent or running.
    busy: BTreeSet<Target>,
    next_routine: Duration,
    /// A counter that rotates the endpoints to try.
    turn: usize,
}

impl Probes {
    pub(super) fn new(
        net: Arc<dyn Net>,
        cluster: ClusterName,
        topology: watch::Receiver<Arc<Topology>>,
        now: Duration,
    ) -> Self {
        Self {
            net,
            cluster,
            topology,
            urgent: VecDeque::new(),
            routine: BTreeSet::new(),
            first: BTreeSet::new(),
            first_allowed: FIRST_PER_STEP,
            recent: HashMap::new(),
            running: FuturesUnordered::new(),
            busy: BTreeSet::new(),
            next_routine: now + ROUTINE_EVERY,
            turn: 0,
        }
    }

    /// Queues the probes that a port's estimator has `asked` for, and those of destinations that the port has never probed.
    pub(super) fn request(&mut self, key: &PortKey, port: &mut Port, asked: BTreeSet<Locality>) {
        asked.into_iter().for_each(|destination| self.hurry((key.clone(), destination)));
        if port.lacks_probes() {
            self.first.insert(key.clone());
        }
    }

    /// Queues a probe of `destination` for every port that it has answered, after it stopped answering one of them.
    pub(super) fn suspect(&mut self, destination: &Locality, ports: &Ports, now: Duration) {
        for (key, port) in ports {
            let newest = port.probes().find(|(locality, _)| *locality == destination).and_then(|(_, probe)| probe);
            if newest.is_some_and(|probe| probe.answered && now >= probe.started + RECENT) {
                self.routine.insert((key.clone(), destination.clone()));
            }
        }
    }

    fn hurry(&mut self, target: Target) {
        self.routine.remove(&target);
        if self.busy.insert(target.clone()) {
            self.urgent.push_back(target);
        }
    }

    /// Begins a step. Queues the routine probes if they are due. Each destination gets up to two: from the port with the oldest
    /// successful probe, and from the port with the oldest failed one.
    pub(super) fn schedule(&mut self, ports: &Ports, now: Duration) {
        self.first_allowed = FIRST_PER_STEP;
        self.recent.retain(|_, (started, _)| now < *started + RECENT);
        if now < self.next_routine {
            return;
        }
        self.next_routine = now + ROUTINE_EVERY;
        let mut oldest = BTreeMap::new();
        for (key, port) in ports {
            for (destination, probe) in port.probes().filter_map(|(it, probe)| Some((it, probe?))) {
                let first = oldest.entry((destination, probe.answered)).or_insert((probe.started, key));
                *first = (probe.started, key).min(*first);
            }
        }
        self.routine.extend(oldest.into_iter().map(|((destination, _), (_, key))| (key.clone(), destination.clone())));
    }

    /// Starts waiting probes, up to the concurrency limits.
    pub(super) fn start(&mut self, ports: &Ports, now: Duration) {
        while self.running.len() < MAX_RUNNING {
            if let Some(target) = self.urgent.pop_front() {
                self.run(target, ports, false, now);
            } else if self.running.len() >= MAX_ROUTINE {
                return;
            } else if let Some(target) = self.routine.pop_first() {
                self.hurry(target);
            } else if self.first_allowed > 0
                && let Some(key) = self.first.pop_first()
            {
                let new = ports.get(&key).into_iter().flat_map(|port| port.probes()).filter(|(_, it)| it.is_none());
                for destination in BTreeSet::from_iter(new.map(|(destination, _)| destination)) {
                    let target = (key.clone(), destination.clone());
                    if self.busy.insert(target.clone()) {
                        self.run(target, ports, true, now);
                    }
                }
            } else {
                return;
            }
        }
    }

    /// Starts the probe of a busy target, or joins one of the same addresses.
    fn run(&mut self, target: Target, ports: &Ports, is_first: bool, now: Duration) {
        let mut addresses = ports.get(&target.0).map(|port| port.ready_addresses(&target.1)).unwrap_or_default();
        if target.1.cluster != self.cluster {
            let topology = self.topology.borrow();
            addresses.retain(|address| may_probe(&topology, &target.1.cluster, address.ip()));
        }
        if addresses.is_empty() {
            self.busy.remove(&target);
            return;
        }
        let must_respond = ports.get(&target.0).is_some_and(|port| port.must_respond(&target.1));
        let asked = (addresses, must_respond);
        let same = self.recent.get(&asked).filter(|(_, answer)| is_first || answer.peek().is_none()).cloned();
        let (started, answer) = same.unwrap_or_else(|| {
            self.first_allowed = self.first_allowed.saturating_sub(usize::from(is_first));
            let new = (now, first_answer(self.net.clone(), self.sample(&asked.0), must_respond).boxed().shared());
            self.recent.insert(asked, new.clone());
            new
        });
        let (key, destination) = target;
        self.running.push(answer.map(move |answer| Finished { key, destination, started, answer }).boxed());
    }

    /// The next few of `addresses` to try.
    fn sample(&mut self, addresses: &[SocketAddr]) -> Vec<String> {
        self.turn = self.turn.wrapping_add(1);
        let (earlier, later) = addresses.split_at(self.turn % addresses.len());
        // Neighboring addresses are often on one node.
        let stride = (addresses.len() / ENDPOINTS).max(1);
        later.iter().chain(earlier).step_by(stride).take(ENDPOINTS).map(ToString::to_string).collect()
    }

    /// Waits for a probe to finish.
    pub(super) async fn next(&mut self) -> Finished {
        let Some(finished) = self.running.next().await else { return pending().await };
        self.busy.remove(&(finished.key.clone(), finished.destination.clone()));
        finished
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use async_trait::async_trait;
    use parking_lot::Mutex;
    use portolan_core::catalog::Subscription;
    use portolan_core::catalog::model::Served;
    use portolan_core::catalog::served::NameScope;
    use portolan_core::fixtures::{place, served, topology};
    use portolan_federation::net::{BoxStream, Listener};
    use portolan_topology::feedback::Modes;
    use tokio::io::DuplexStream;
    use tokio::time::Instant;

    use super::*;
    use crate::feedback::port::Probed;

    /// Accepts connections to the `open` addresses, and drops all other packets.
    struct Fake {
        open: Mutex<Vec<String>>,
        dialed: Mutex<Vec<String>>,
        /// While it is set, the other ends of the connections stay open in it.
        frozen: Mutex<Option<Vec<DuplexStream>>>,
    }

    fn fake(open: &[&str]) -> Arc<Fake> {
        Arc::new(Fake {
            open: Mutex::new(open.iter().map(ToString::to_string).collect()),
            dialed: Mutex::default(),
            frozen: Mutex::default(),
        })
    }

    #[async_trait]
    impl Net for Fake {
        async fn dial(&self, address: &str) -> io::Result<BoxStream> {
            self.dialed.lock().push(address.to_owned());
            let is_open = self.open.lock().iter().any(|open| open == address);
            let (stream, other_end) = tokio::io::duplex(1);
            if let Some(kept) = &mut *self.frozen.lock() {
                kept.push(other_end);
            } else {
                drop(other_end);
            }
            if is_open { Ok(Box::new(stream)) } else { pending().await }
        }

        async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    /// The prober of `cluster`, in a topology that has the control plane of `use1-a` at `host`.
    fn probes_of(cluster: &str, host: &str, net: &Arc<Fake>) -> Probes {
        let mut topology = topology();
        topology.regions[0].clusters[0].control_plane.host = host.to_owned();
        Probes::new(net.clone(), cluster.parse().unwrap(), watch::channel(Arc::new(topology)).1, Duration::ZERO)
    }

    /// A port with endpoints in `use1-a`.
    fn port_with(port: u16, addresses: &[&str]) -> (PortKey, Box<Port>) {
        let key = PortKey { service: "checkout.shop".parse().unwrap(), port, scope: NameScope::Federation };
        let Served::Present(served) = served(addresses).to_model() else { panic!("it has an endpoint") };
        let subscription = Subscription {
            query: key.name().query(place("a")),
            via: None,
            is_unmatched: false,
            served,
            modes: Modes::default(),
            is_own: true,
        };
        let mut port = Port::new(Duration::ZERO);
        port.serve([&subscription].into_iter(), Duration::ZERO);
        (key, port)
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_of_this_host_in_another_clusters_list_are_not_probed() {
        let local = ["0.0.0.0:80", "127.0.0.1:80", "169.254.0.1:80", "[::ffff:127.0.0.1]:80"];
        for (cluster, host, listed, expected) in [
            ("use1-b", "a.test", &local[..], &[][..]),
            ("use1-b", "a.test", &["[fe80::1]:80", "192.0.2.1:80"][..], &["192.0.2.1:80"][..]),
            ("use1-b", "127.0.0.1", &local[..], &[local[1], local[3]][..]),
            ("use1-a", "a.test", &local[..], &local[..]),
        ] {
            let (net, (key, mut port)) = (fake(&[]), port_with(80, listed));
            let mut probes = probes_of(cluster, host, &net);
            probes.request(&key, &mut port, BTreeSet::new());
            probes.start(&[(key, port)].into(), Duration::ZERO);
            assert_eq!(probes.running.next().await.is_some(), !expected.is_empty(), "no probe is no evidence");
            net.dialed.lock().sort();
            assert_eq!(*net.dialed.lock(), expected, "from {cluster}, with the peer at {host}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_ends_with_the_first_connection_or_the_timeout() {
        let addresses: Vec<String> = (1..=9).map(|last| format!("10.0.0.{last}:80")).collect();
        // The first probe tries every second address, from the second.
        for (open, expected) in [("10.0.0.4:80", (true, 50, 2)), ("10.0.0.1:80", (false, 700, 4))] {
            let (net, start) = (fake(&[open]), Instant::now());
            let (key, mut port) = port_with(80, &Vec::from_iter(addresses.iter().map(String::as_str)));
            let mut probes = probes_of("use1-a", "127.0.0.1", &net);
            probes.request(&key, &mut port, BTreeSet::new());
            probes.start(&[(key, port)].into(), Duration::ZERO);
            let answered = probes.next().await.answer.is_some();
            assert_eq!((answered, start.elapsed().as_millis(), net.dialed.lock().len()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_only_accepts_fails_its_probes_if_it_has_responded_before() {
        let (net, (key, port)) = (fake(&["10.0.0.1:80"]), port_with(80, &["10.0.0.1:80"]));
        let (mut probes, mut ports) = (probes_of("use1-a", "127.0.0.1", &net), Ports::from([(key.clone(), port)]));
        let mut answers = Vec::new();
        for is_frozen in [true, true, false, true, true, false] {
            *net.frozen.lock() = is_frozen.then(Vec::new);
            let port = ports.get_mut(&key).unwrap();
            let asked = port.probes().map(|(it, _)| it.clone()).collect();
            probes.request(&key, port, asked);
            probes.start(&ports, Duration::ZERO);
            let Finished { destination, started, answer, .. } = probes.next().await;
            ports.get_mut(&key).unwrap().probed(&destination, started, answer);
            answers.push(answer.is_some());
            probes.first.clear();
        }
        assert_eq!(answers, [true, true, true, false, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn first_probes_are_spread_over_steps_and_delay_no_urgent_one() {
        let addresses = Vec::from_iter((1..=250).map(|last| format!("10.0.0.{last}:80")));
        let net = fake(&Vec::from_iter(addresses.iter().map(String::as_str)));
        let mut probes = probes_of("use1-a", "127.0.0.1", &net);
        let mut ports: Ports = (1..).zip(&addresses).map(|(port, address)| port_with(port, &[address])).collect();
        for (key, port) in &mut ports {
            let urgent = port.probes().map(|(it, _)| it.clone()).filter(|_| key.port > 240).collect();
            probes.request(key, port, urgent);
        }
        for dialed in [110, 210, 250] {
            probes.schedule(&ports, Duration::ZERO);
            probes.start(&ports, Duration::ZERO);
            while !probes.running.is_empty() {
                probes.next().await;
                probes.start(&ports, Duration::ZERO);
            }
            assert_eq!(net.dialed.lock().len(), dialed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn ports_with_the_same_addresses_share_a_probe_unless_it_ended_before_their_symptoms() {
        let net = fake(&["10.0.0.1:80"]);
        let mut probes = probes_of("use1-a", "127.0.0.1", &net);
        let address = |port| if port == 200 { "10.0.0.2:80" } else { "10.0.0.1:80" };
        let mut ports: Ports = (1..=200).map(|port| port_with(port, &[address(port)])).collect();
        // How many ports are answered, and how many connections were tried so far.
        let mut round = async |urgent: bool| {
            for (key, port) in ports.iter_mut().take(if urgent { 100 } else { 200 }) {
                let asked = port.probes().map(|(it, _)| it.clone()).filter(|_| urgent).collect();
                probes.request(key, port, asked);
            }
            probes.first.retain(|_| !urgent);
            probes.start(&ports, Duration::ZERO);
            let mut answered = 0;
            while !probes.running.is_empty() {
                answered += usize::from(probes.next().await.answer.is_some());
                probes.start(&ports, Duration::ZERO);
            }
            (answered, net.dialed.lock().len())
        };
        assert_eq!(round(false).await, (199, 2));
        net.open.lock().clear();
        assert_eq!(round(true).await, (0, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn ports_take_turns_and_all_probe_a_destination_that_stops_answering() {
        let addresses = ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80", "10.0.0.4:80"];
        let net = fake(&addresses[..3]);
        let (mut probes, mut ports) = (probes_of("use1-a", "127.0.0.1", &net), BTreeMap::new());
        for (port, address) in (1..).zip(addresses) {
            let (key, mut port) = port_with(port, &[address]);
            probes.request(&key, &mut port, BTreeSet::new());
            ports.insert(key, port);
        }
        // The ports that probe in a round, and whether each has ever been answered.
        let mut round = async |number| {
            let (now, mut probed) = (ROUTINE_EVERY * number, BTreeMap::new());
            probes.schedule(&ports, now);
            probes.start(&ports, now);
            while !probes.running.is_empty() {
                let Finished { key, destination, started, answer } = probes.next().await;
                if ports.get_mut(&key).unwrap().probed(&destination, started, answer) == Probed::StoppedAnswering {
                    probes.suspect(&destination, &ports, now);
                }
                probed.insert(
                    key.port,
                    answer.is_some() || ports[&key].probes().any(|(_, it)| it.unwrap().answered_before),
                );
                probes.start(&ports, now);
            }
            Vec::from_iter(probed)
        };
        let all = [(1, true), (2, true), (3, true), (4, false)];
        assert_eq!(round(0).await, all);
        assert_eq!(round(1).await, [(1, true), (4, false)]);
        assert_eq!(round(2).await, [(2, true), (4, false)]);
        net.open.lock().clear();
        assert_eq!(round(3).await, all);
    }
}
