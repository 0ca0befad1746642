//! A fleet of members that run the real gossip code on a simulated clock and network.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use indicatif::ProgressBar;
use portolan_controlplane::catalog::served::NameScope;
use portolan_controlplane::lrs::demand::{Meter, Rates};
use portolan_federation::model::Local;
use portolan_federation::{GossipMessage, SimulatedMember};
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::service::{Endpoint, Health, LocalService, LocalServices, Port};
use portolan_topology::topology::Topology;
use portolan_workload::backend::exponential;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::Arguments;

/// The one-way latency of a message, typical of links within and between continents.
const LATENCY: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(75);
/// Initial convergence is awaited in steps of this length, so that the random sequence resumes at the same point.
const INTRODUCTION: Duration = Duration::from_secs(10);
/// A change that takes this long to propagate counts as lost.
const LOST: Duration = Duration::from_secs(60);
const ENDPOINTS: u8 = 10;
/// How long demand is measured before the members start, so that it is steady.
const METERED: Duration = Duration::from_secs(60);
const REPORT: Duration = Duration::from_secs(1);

/// A scheduled event.
enum Event {
    /// A cluster's next round of gossip.
    Round(ClusterName),
    /// A cluster's clients report their calls.
    Report(ClusterName),
    /// A message arrives.
    Arrival(GossipMessage),
}

struct Member {
    gossip: SimulatedMember,
    services: LocalServices,
    meter: Meter,
}

impl Member {
    async fn publish(&mut self) {
        let demand = self.meter.demand().map(|((service, zone, _), rate)| ((service.clone(), zone.clone()), rate));
        let local = Local { services: Arc::new(self.services.clone()), demand: demand.collect(), ..Local::default() };
        self.gossip.tell(Arc::new(local)).await;
    }
}

/// A change that has not reached every cluster yet.
struct Spreading {
    ready: u8,
    since: Duration,
    waiting: BTreeSet<ClusterName>,
}

/// All members, with the simulated clock and network.
pub(super) struct Fleet {
    members: BTreeMap<ClusterName, Member>,
    services: Vec<ServiceId>,
    /// The mean calls per second to each service in each cluster.
    pub(super) demand: f64,
    /// Pending events, ordered by time and then by when they were scheduled.
    events: BTreeMap<(Duration, u64), Event>,
    planned: u64,
    now: Duration,
    rng: StdRng,
    spreading: BTreeMap<(ClusterName, ServiceId), Spreading>,
    /// How long each finished change took.
    times: Vec<Duration>,
    /// When the current measurement began, and the bytes of all messages and the changes of demand since.
    began: Duration,
    sent: usize,
    demand_changes: usize,
}

/// The results of one measurement.
pub(super) struct Measured {
    /// How long each change took to reach every cluster.
    pub(super) times: Vec<Duration>,
    /// Gossiped changes of demand per second, in the whole fleet.
    pub(super) demand_changes: f64,
    /// The bytes of gossip that a node sends per second. It receives as many.
    pub(super) gossip: f64,
    /// The heartbeat bytes that a node sends per second on its gossip streams.
    pub(super) heartbeats: f64,
}

impl Fleet {
    /// Starts a member for each cluster, and waits until each has the state of all others.
    pub(super) async fn start(arguments: &Arguments, progress: &ProgressBar) -> anyhow::Result<Self> {
        let topology = Arc::new(topology(arguments.clusters)?);
        let services = (0..arguments.services).map(|number| ServiceId::new(format!("service-{number}"), "shop"));
        let mut fleet = Self {
            members: BTreeMap::new(),
            services: services.collect::<Result<_, _>>()?,
            demand: arguments.demand.into(),
            events: BTreeMap::new(),
            planned: 0,
            now: METERED,
            rng: StdRng::seed_from_u64(arguments.seed),
            spreading: BTreeMap::new(),
            times: Vec::new(),
            began: Duration::ZERO,
            sent: 0,
            demand_changes: 0,
        };
        let services = fleet.services.iter().map(|id| (id.clone(), service(id, ENDPOINTS))).collect();
        let services = LocalServices { synced: true, services };
        for cluster in topology.clusters() {
            let rng = StdRng::seed_from_u64(fleet.rng.random());
            let gossip = SimulatedMember::start(cluster.name.clone(), topology.clone(), rng).await?;
            let mut member =
                Member { gossip, services: services.clone(), meter: Meter::new(Rates::new(), Duration::ZERO) };
            for second in 0..METERED.as_secs() {
                member.meter.update(fleet.calls(), Duration::from_secs(second));
            }
            member.publish().await;
            fleet.members.insert(cluster.name.clone(), member);
            let first = fleet.rng.random_range(Duration::ZERO..SimulatedMember::ROUND);
            fleet.plan(first, Event::Round(cluster.name.clone()));
            fleet.plan(2 * first, Event::Report(cluster.name.clone()));
            progress.inc(1);
        }
        while !fleet.members.values().all(|it| it.gossip.remote().clusters.values().all(|cluster| cluster.complete)) {
            ensure!(fleet.now < METERED + 10 * LOST, "the clusters did not learn each other's state");
            fleet.pass(INTRODUCTION).await;
        }
        fleet.begin();
        Ok(fleet)
    }

    /// Advances time by `pause`, then toggles the readiness of a random endpoint, which changes one gossiped value.
    pub(super) async fn change_after(&mut self, pause: Duration) -> anyhow::Result<()> {
        self.pass(pause).await;
        let cluster = self.members.keys().choose(&mut self.rng).cloned().context("the fleet is empty")?;
        let key = (cluster, self.services[self.rng.random_range(0..self.services.len())].clone());
        if self.spreading.contains_key(&key) {
            self.settle().await?;
        }
        let waiting = self.members.keys().filter(|name| **name != key.0).cloned().collect();
        let member = self.members.get_mut(&key.0).context("the cluster has left the fleet")?;
        let all_ready = member.services.services[&key.1] == service(&key.1, ENDPOINTS);
        let ready = ENDPOINTS - u8::from(all_ready);
        member.services.services.insert(key.1.clone(), service(&key.1, ready));
        member.publish().await;
        self.spreading.insert(key, Spreading { ready, since: self.now, waiting });
        Ok(())
    }

    /// Waits until all changes have propagated. Returns a pause that ends at a random point of a round, after all sent
    /// messages have arrived. Otherwise a message could carry two changes, which chitchat shuffles without a seed.
    pub(super) async fn settle(&mut self) -> anyhow::Result<Duration> {
        while let Some(((cluster, _), Spreading { since, waiting, .. })) = self.spreading.first_key_value() {
            ensure!(self.now - *since < LOST, "a change in {cluster} did not reach {waiting:?} within {LOST:?}");
            self.step().await;
        }
        Ok(*LATENCY.end() + self.rng.random_range(Duration::ZERO..SimulatedMember::ROUND))
    }

    /// Waits for the last change, ends the measurement and begins the next.
    pub(super) async fn measured(&mut self) -> anyhow::Result<Measured> {
        self.settle().await?;
        let (nodes, seconds) = (self.members.len() as f64, (self.now - self.began).as_secs_f64());
        let heartbeats = self.members.values().map(|member| member.gossip.heartbeats()).sum::<f64>() / nodes;
        let (gossip, demand_changes) = (self.sent as f64 / seconds / nodes, self.demand_changes as f64 / seconds);
        self.begin();
        Ok(Measured { times: std::mem::take(&mut self.times), demand_changes, gossip, heartbeats })
    }

    fn begin(&mut self) {
        (self.began, self.sent, self.demand_changes) = (self.now, 0, 0);
    }

    /// One second of Poisson arrivals at each service.
    fn calls(&mut self) -> Rates {
        let mut count = || {
            let mut elapsed = 0.0;
            let arrivals = std::iter::repeat_with(|| {
                elapsed += exponential(&mut self.rng);
                elapsed
            });
            arrivals.take_while(|at| *at < self.demand).count() as f64
        };
        let calls = self.services.iter().map(|id| ((id.clone(), None, NameScope::Federation), count()));
        calls.filter(|(_, calls)| *calls > 0.0).collect()
    }

    /// Records which pending changes have reached `member`.
    fn reached(&mut self, member: &ClusterName) {
        let remote = self.members[member].gossip.remote();
        self.spreading.retain(|(cluster, service), Spreading { ready, since, waiting }| {
            let zones = || remote.clusters.get(cluster)?.services.get(service).map(|service| service.zones.values());
            if waiting.contains(member)
                && zones().into_iter().flatten().any(|it| it.endpoints.ready == u32::from(*ready))
            {
                waiting.remove(member);
            }
            self.times.extend(waiting.is_empty().then(|| self.now - *since));
            !waiting.is_empty()
        });
    }

    /// Advances the clock by `time`, and processes the events that are due.
    async fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.events.first_key_value().is_some_and(|((at, _), _)| *at <= until) {
            self.step().await;
        }
        self.now = until;
    }

    /// Processes the next event.
    async fn step(&mut self) -> Option<()> {
        let ((now, _), event) = self.events.pop_first()?;
        self.now = now;
        match event {
            Event::Round(of) => {
                for message in self.members.get_mut(&of)?.gossip.round().await {
                    self.send(message);
                }
                self.plan(SimulatedMember::ROUND, Event::Round(of));
            }
            Event::Report(of) => {
                let calls = self.calls();
                let member = self.members.get_mut(&of)?;
                let before: Vec<f64> = member.meter.demand().map(|(_, rate)| rate).collect();
                if member.meter.update(calls, now) {
                    self.demand_changes +=
                        member.meter.demand().zip(before).filter(|((_, now), was)| now != was).count();
                    member.publish().await;
                }
                self.plan(REPORT, Event::Report(of));
            }
            Event::Arrival(message) => {
                let to = message.to.clone();
                if let Some(answer) = self.members.get_mut(&to)?.gossip.take(message).await {
                    self.send(answer);
                }
                self.reached(&to);
            }
        }
        Some(())
    }

    fn send(&mut self, message: GossipMessage) {
        self.sent += message.size;
        let latency = self.rng.random_range(LATENCY);
        self.plan(latency, Event::Arrival(message));
    }

    fn plan(&mut self, after: Duration, event: Event) {
        self.planned += 1;
        self.events.insert((self.now + after, self.planned), event);
    }
}

/// A topology with one cluster per region. Cluster names are in every message, so they are as long as `use1-a`.
fn topology(clusters: u16) -> anyhow::Result<Topology> {
    let mut text =
        "apiVersion: portolan.dev/v1alpha1\nkind: Topology\nmetadata: {name: fleet}\nspec:\n  regions:\n".to_owned();
    for n in 0..clusters {
        let cluster = format!("{{name: c-{n:04}, controlPlane: {{address: c-{n:04}.example.com, voter: true}}}}");
        writeln!(text, "    - {{name: r-{n:04}, zones: [z-{n:04}], clusters: [{cluster}]}}")?;
    }
    Ok(Topology::parse("fleet", &text)?.0)
}

/// A service with `ready` of its endpoints ready.
fn service(id: &ServiceId, ready: u8) -> Arc<LocalService> {
    let endpoint = |n: u8| Endpoint {
        address: ([10, 0, 0, n], 8080).into(),
        weight: NonZeroU32::MIN,
        health: if n < ready { Health::Ready } else { Health::NotReady },
        shard: None,
    };
    Arc::new(LocalService {
        id: id.clone(),
        ports: vec![Port { number: 8080, name: None }],
        endpoints: [(8080, [(None, (0..ENDPOINTS).map(endpoint).collect())].into())].into(),
        capacity: NonZeroU32::new(200),
        warmup: None,
    })
}
