//! The fleet: members that really gossip, and a clock and a network between them that are made up here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use indicatif::ProgressBar;
use portolan_federation::model::Local;
use portolan_federation::{GossipMessage, SimulatedMember};
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::service::{Endpoint, Health, LocalService, LocalServices, Port};
use portolan_topology::topology::Topology;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

/// How long a message is on its way: as between regions, of one continent or of several.
const LATENCY: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(75);
/// How long the members have to get to know each other. Always the same, so that chance goes on from the same place.
const INTRODUCTION: Duration = Duration::from_secs(10);
/// A change that takes this long will never arrive.
const LOST: Duration = Duration::from_secs(60);
const ENDPOINTS: u8 = 10;

/// Something that will happen.
enum Event {
    /// A cluster's next round of gossip.
    Round(ClusterName),
    /// A message arrives.
    Arrival(GossipMessage),
}

struct Member {
    gossip: SimulatedMember,
    /// How many endpoints of the service are ready there.
    ready: u8,
}

/// All members, and what is between them.
pub(super) struct Fleet {
    members: BTreeMap<ClusterName, Member>,
    service: ServiceId,
    /// By time; at one moment, in the order in which it was planned.
    events: BTreeMap<(Duration, u64), Event>,
    planned: u64,
    now: Duration,
    rng: StdRng,
    /// The bytes of all messages since the members know each other.
    sent: usize,
}

/// What a node sends in a second, and receives as well, in bytes.
pub(super) struct Traffic {
    /// Messages of gossip.
    pub(super) gossip: f64,
    /// Heartbeats of the streams that carry them.
    pub(super) heartbeats: f64,
}

impl Fleet {
    /// Starts a member for each of so many clusters, and waits until they know each other.
    pub(super) async fn start(clusters: u16, seed: u64, progress: &ProgressBar) -> anyhow::Result<Self> {
        let topology = Arc::new(topology(clusters)?);
        let mut fleet = Self {
            members: BTreeMap::new(),
            service: ServiceId::new("checkout", "shop")?,
            events: BTreeMap::new(),
            planned: 0,
            now: Duration::ZERO,
            rng: StdRng::seed_from_u64(seed),
            sent: 0,
        };
        for cluster in topology.clusters() {
            let rng = StdRng::seed_from_u64(fleet.rng.random());
            let mut gossip = SimulatedMember::start(cluster.name.clone(), topology.clone(), rng).await?;
            gossip.tell(local(&fleet.service, ENDPOINTS)).await;
            fleet.members.insert(cluster.name.clone(), Member { gossip, ready: ENDPOINTS });
            let first = fleet.rng.random_range(Duration::ZERO..SimulatedMember::ROUND);
            fleet.plan(first, Event::Round(cluster.name.clone()));
            progress.inc(1);
        }
        fleet.pass(INTRODUCTION).await;
        fleet.sent = 0;
        Ok(fleet)
    }

    /// An endpoint somewhere turns unready, or ready again: its cluster's health and capacity change. Gives how long it takes
    /// until every other cluster has that.
    pub(super) async fn change(&mut self) -> anyhow::Result<Duration> {
        // At any moment between two rounds, once all that was sent before the last change was everywhere has arrived. Otherwise
        // a message could carry both changes: chitchat shuffles these by chance of its own, and the compressed size would vary.
        let pause = *LATENCY.end() + self.rng.random_range(Duration::ZERO..SimulatedMember::ROUND);
        self.pass(pause).await;
        let changed = self.members.keys().choose(&mut self.rng).cloned().context("the fleet is empty")?;
        let member = self.members.get_mut(&changed).context("the cluster has left the fleet")?;
        member.ready = if member.ready == ENDPOINTS { ENDPOINTS - 1 } else { ENDPOINTS };
        let ready = member.ready;
        member.gossip.tell(local(&self.service, ready)).await;
        let begun = self.now;
        let mut waiting: BTreeSet<_> = self.members.keys().filter(|name| **name != changed).cloned().collect();
        while !waiting.is_empty() {
            ensure!(self.now - begun < LOST, "a change in {changed} did not reach {waiting:?} within {LOST:?}");
            if let Some(reached) = self.step().await
                && waiting.contains(&reached)
                && self.knows(&reached, &changed, ready)
            {
                waiting.remove(&reached);
            }
        }
        Ok(self.now - begun)
    }

    /// What a node has sent a second, on average, since the members know each other.
    pub(super) fn traffic(&self) -> Traffic {
        let nodes = self.members.len() as f64;
        let heartbeats = self.members.values().map(|member| member.gossip.heartbeats()).sum::<f64>();
        let seconds = (self.now - INTRODUCTION).as_secs_f64();
        Traffic { gossip: self.sent as f64 / seconds / nodes, heartbeats: heartbeats / nodes }
    }

    /// Whether `member` has heard that so many endpoints are ready in cluster `of`.
    fn knows(&self, member: &ClusterName, of: &ClusterName, ready: u8) -> bool {
        let remote = self.members[member].gossip.remote();
        let service = remote.clusters.get(of).and_then(|cluster| cluster.services.get(&self.service));
        service.is_some_and(|service| service.zones.values().any(|fact| fact.endpoints.ready == u32::from(ready)))
    }

    /// Lets time pass.
    async fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.events.first_key_value().is_some_and(|((at, _), _)| *at <= until) {
            self.step().await;
        }
        self.now = until;
    }

    /// Has the next thing happen. Gives the cluster that a message reached, if it was that.
    async fn step(&mut self) -> Option<ClusterName> {
        let ((now, _), event) = self.events.pop_first()?;
        self.now = now;
        match event {
            Event::Round(of) => {
                for message in self.members.get_mut(&of)?.gossip.round().await {
                    self.send(message);
                }
                self.plan(SimulatedMember::ROUND, Event::Round(of));
                None
            }
            Event::Arrival(message) => {
                let to = message.to.clone();
                if let Some(answer) = self.members.get_mut(&to)?.gossip.take(message).await {
                    self.send(answer);
                }
                Some(to)
            }
        }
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

/// So many clusters, each in a region of its own. Their names, which are in every message, are as long as `use1-a`.
fn topology(clusters: u16) -> anyhow::Result<Topology> {
    let mut text =
        "apiVersion: portolan.dev/v1alpha1\nkind: Topology\nmetadata: {name: fleet}\nspec:\n  regions:\n".to_owned();
    for n in 0..clusters {
        let cluster = format!("{{name: c-{n:04}, controlPlane: {{address: c-{n:04}.example.com, voter: true}}}}");
        writeln!(text, "    - {{name: r-{n:04}, zones: [z-{n:04}], clusters: [{cluster}]}}")?;
    }
    Ok(Topology::parse("fleet", &text)?.0)
}

/// A cluster with one service, of whose endpoints so many are ready.
fn local(service: &ServiceId, ready: u8) -> Arc<Local> {
    let endpoint = |n: u8| Endpoint {
        address: ([10, 0, 0, n], 8080).into(),
        weight: NonZeroU32::MIN,
        health: if n < ready { Health::Ready } else { Health::NotReady },
        shard: None,
    };
    let there = LocalService {
        id: service.clone(),
        ports: vec![Port { number: 8080, name: None }],
        endpoints: [(8080, [(None, (0..ENDPOINTS).map(endpoint).collect())].into())].into(),
        capacity: NonZeroU32::new(200),
        warmup: None,
    };
    let services = LocalServices { synced: true, services: [(service.clone(), Arc::new(there))].into() };
    Arc::new(Local { services: Arc::new(services), ..Local::default() })
}
