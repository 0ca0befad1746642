//! Failure detection for other clusters. A silent control plane does not mean that its cluster is down: a cluster is marked
//! failed only when probes of its endpoints fail, or when it reports a failure itself. Successful calls overrule the
//! probes, because a NetworkPolicy may admit the clients and block the control plane.
//!
//! Pure: heartbeats, probe results and successful calls go in with their times, and liveness states come out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portolan_topology::names::{ClusterName, RegionName};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;
use tokio::time::Instant;

/// Nothing for three gossip rounds and the time they may be late.
pub(crate) const SUSPECT_AFTER: Duration = Duration::from_secs(2);
/// Nothing for this long, and no evidence of death.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(60);
/// The second probe comes soon after the first; later ones watch.
const PROBE_AGAIN: Duration = Duration::from_millis(500);
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// Rounds in a row in which nothing answered that corroborate a death.
const CORROBORATED: u32 = 2;
/// How long a report of successful calls delays a failure: until the next report is overdue.
const NEXT_REPORT: Duration = Duration::from_millis(1500);
/// A success that is reported after this much silence happened during the silence, so the endpoints outlive their control
/// plane.
const OUTLIVES_AFTER: Duration = Duration::from_secs(3);
/// How long such a success overrules the probes. Calls may be sparse.
const OUTLIVES_FOR: Duration = Duration::from_secs(10);
/// Fewer clusters cannot tell a lost world from a lost self.
const ISOLATION_NEEDS: usize = 3;

/// What came of one round of connections to a cluster's endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Round {
    /// Connections that were accepted.
    pub(crate) answered: u32,
    /// Refused: the host lives, or the network says that it does not; the endpoint does not.
    pub(crate) refused: u32,
    /// Nothing came back.
    pub(crate) silent: u32,
}

impl Round {
    /// The same, where whatever accepts a connection is not worth one.
    fn refused_all(self) -> Self {
        Self { answered: 0, refused: self.refused + self.answered, ..self }
    }
}

/// How much a cluster is trusted, as a node tells others of its own cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StateOf {
    pub(crate) cluster: ClusterName,
    pub(crate) liveness: Liveness,
    /// For how long it has been silent.
    pub(crate) quiet: Duration,
    /// Whether it was ever heard.
    pub(crate) heard: bool,
    /// Whether clients' calls stayed open there when it was last probed.
    pub(crate) hangs: bool,
    /// For how long its gossiped state has been lagging, if it is.
    pub(crate) lagging: Option<Duration>,
}

#[derive(Debug, Clone)]
struct Peer {
    region: RegionName,
    /// When it was last heard, or when we began to listen.
    since: Instant,
    heard: Option<Instant>,
    says_failed: bool,
    /// Rounds in a row in which nothing answered.
    dead_rounds: u32,
    last_round: Option<Round>,
    /// Whether clients' calls stay open there, when it was last probed.
    hangs: bool,
    /// `None`: a round is under way.
    next_probe: Option<Instant>,
    failed: bool,
    /// Until when successful calls overrule the probes.
    serves_until: Option<Instant>,
}

impl Peer {
    fn new(region: RegionName, now: Instant) -> Self {
        Self {
            region,
            since: now,
            heard: None,
            says_failed: false,
            dead_rounds: 0,
            last_round: None,
            hangs: false,
            next_probe: Some(now + SUSPECT_AFTER),
            failed: false,
            serves_until: None,
        }
    }

    fn was_refused(&self) -> bool {
        self.last_round.is_some_and(|round| round.refused > 0)
    }

    fn quiet(&self, now: Instant) -> bool {
        now.duration_since(self.since) >= SUSPECT_AFTER
    }
}

/// The states of all other clusters.
#[derive(Debug, Clone, Default)]
pub(crate) struct Monitor {
    peers: BTreeMap<ClusterName, Peer>,
    /// Whether it was probably we who were cut off, when the states were last judged.
    isolated: bool,
}

impl Monitor {
    /// Follows the topology: new clusters begin now, those that left are forgotten.
    pub(crate) fn follow(&mut self, topology: &Topology, own: &ClusterName, now: Instant) {
        let others = topology.clusters().filter(|cluster| cluster.name != *own);
        let others: BTreeMap<_, _> = others.map(|cluster| (cluster.name.clone(), cluster.region.clone())).collect();
        self.peers.retain(|cluster, _| others.contains_key(cluster));
        for (cluster, region) in others {
            let peer = self.peers.entry(cluster).or_insert_with(|| Peer::new(region.clone(), now));
            peer.region = region;
        }
    }

    /// A heartbeat of `cluster` advanced. Says whether it is the first one ever.
    pub(crate) fn heard(&mut self, cluster: &ClusterName, now: Instant) -> bool {
        let Some(peer) = self.peers.get_mut(cluster) else { return false };
        let first = peer.heard.is_none();
        let (region, says_failed) = (peer.region.clone(), peer.says_failed);
        *peer = Peer { heard: Some(now), says_failed, ..Peer::new(region, now) };
        first
    }

    /// When `cluster` was last heard.
    pub(crate) fn last_heard(&self, cluster: &ClusterName) -> Option<Instant> {
        self.peers.get(cluster)?.heard
    }

    /// What the other nodes of ours are to know of `cluster`, which was judged to be `liveness`.
    pub(crate) fn state_of(&self, cluster: &ClusterName, liveness: Liveness, now: Instant) -> StateOf {
        let peer = self.peers.get(cluster);
        StateOf {
            cluster: cluster.clone(),
            liveness,
            quiet: peer.map(|peer| now.duration_since(peer.since)).unwrap_or_default(),
            heard: peer.is_some_and(|peer| peer.heard.is_some()),
            hangs: peer.is_some_and(|peer| peer.hangs),
            lagging: None,
        }
    }

    /// Another node of ours has judged a cluster: what it knows first-hand counts as ours.
    pub(crate) fn adopt(&mut self, state: &StateOf, now: Instant) {
        let Some(peer) = self.peers.get_mut(&state.cluster) else { return };
        let since = now.checked_sub(state.quiet).unwrap_or(now);
        let failed = state.liveness == Liveness::Failed && !peer.says_failed;
        *peer = Peer {
            since,
            heard: state.heard.then_some(since),
            says_failed: peer.says_failed,
            dead_rounds: if failed { CORROBORATED } else { 0 },
            hangs: state.hangs,
            failed,
            ..Peer::new(peer.region.clone(), now)
        };
    }

    /// Begins to listen where another node ended: whoever has not failed was heard until now.
    pub(crate) fn resume(&mut self, now: Instant) {
        for peer in self.peers.values_mut().filter(|peer| peer.heard.is_some() && !peer.failed) {
            peer.since = now;
            peer.next_probe = Some(now + SUSPECT_AFTER);
        }
    }

    /// What the cluster says of itself.
    pub(crate) fn says_failed(&mut self, cluster: &ClusterName, failed: bool) {
        if let Some(peer) = self.peers.get_mut(cluster) {
            peer.says_failed = failed;
        }
    }

    /// A round of probes that [`Monitor::due`] asked for has ended; without any endpoint to probe it says nothing. `hangs`:
    /// clients' calls there stay open, none ends. Then connections that are accepted prove nothing: a host does that for a
    /// process that answers no more.
    pub(crate) fn probed(&mut self, cluster: &ClusterName, round: Round, hangs: bool, now: Instant) {
        let Some(peer) = self.peers.get_mut(cluster) else { return };
        // Heard meanwhile: what the probe found is about the past.
        if !peer.quiet(now) {
            return;
        }
        // One that failed by this has no share, so that no call can show that it is well: it must be heard.
        peer.hangs = hangs || (peer.hangs && peer.failed);
        let round = if peer.hangs { round.refused_all() } else { round };
        if round.answered > 0 {
            peer.dead_rounds = 0;
            peer.failed = false;
        } else if round.refused > 0 || (round.silent > 0 && !self.isolated) {
            peer.dead_rounds = peer.dead_rounds.saturating_add(1);
        }
        peer.last_round = (round != Round::default()).then_some(round);
        let wait = if (1..CORROBORATED).contains(&peer.dead_rounds) { PROBE_AGAIN } else { PROBE_EVERY };
        peer.next_probe = Some(now + wait);
    }

    /// Clients have just reported successful calls to `cluster`.
    pub(crate) fn succeeded(&mut self, cluster: &ClusterName, now: Instant) {
        let Some(peer) = self.peers.get_mut(cluster) else { return };
        let outlives = now.duration_since(peer.since) >= OUTLIVES_AFTER;
        peer.serves_until = Some(now + if outlives { OUTLIVES_FOR } else { NEXT_REPORT });
        if outlives {
            (peer.failed, peer.hangs) = (false, false);
        }
    }

    /// The clusters that are to be probed now. Each is named once, until its round has ended.
    pub(crate) fn due(&mut self, now: Instant) -> Vec<ClusterName> {
        let due =
            self.peers.iter_mut().filter(|(_, peer)| peer.quiet(now) && peer.next_probe.is_some_and(|at| at <= now));
        due.map(|(cluster, peer)| {
            peer.next_probe = None;
            cluster.clone()
        })
        .collect()
    }

    /// The states now.
    pub(crate) fn states(&mut self, now: Instant) -> BTreeMap<ClusterName, Liveness> {
        let isolated = self.isolated(now);
        if isolated != self.isolated {
            self.isolated = isolated;
            // Silence while we were cut off says nothing of who is heard a moment later than others: they are probed anew.
            for peer in self.peers.values_mut().filter(|peer| !peer.was_refused()) {
                peer.dead_rounds = 0;
                peer.next_probe = peer.next_probe.map(|at| at.min(now));
            }
        }
        let states = self.peers.iter_mut().map(|(cluster, peer)| {
            let serves = peer.serves_until.is_some_and(|until| now < until);
            if !isolated && !serves && peer.quiet(now) && peer.dead_rounds >= CORROBORATED {
                peer.failed = true;
            }
            let quiet_for = now.duration_since(peer.since);
            let state = if peer.says_failed || peer.failed {
                Liveness::Failed
            } else if isolated && peer.quiet(now) {
                Liveness::Isolated
            } else if quiet_for >= STALE_AFTER {
                Liveness::Stale
            } else if quiet_for >= SUSPECT_AFTER || peer.heard.is_none() {
                Liveness::Suspect
            } else {
                Liveness::Fresh
            };
            (cluster.clone(), state)
        });
        states.collect()
    }

    /// Whether it is probably we who are cut off: most regions are quiet, and no probe of a quiet cluster came back
    /// with anything, not even a refusal.
    fn isolated(&self, now: Instant) -> bool {
        // Ours counts.
        if self.peers.len() + 1 < ISOLATION_NEEDS {
            return false;
        }
        let all: BTreeSet<_> = self.peers.values().map(|peer| &peer.region).collect();
        let heard: BTreeSet<_> = self.peers.values().filter(|peer| !peer.quiet(now)).map(|peer| &peer.region).collect();
        let reached = self
            .peers
            .values()
            .filter(|peer| peer.quiet(now))
            .any(|peer| peer.last_round.is_some_and(|round| round.answered + round.refused > 0));
        (all.len() - heard.len()) * 2 > all.len() && !reached
    }
}

#[cfg(test)]
mod tests;
