//! Failure detection for other clusters. A silent control plane does not mean that its cluster is down: a cluster is marked
//! failed only when probes of its endpoints fail, when it had neither endpoints nor calls, or when it reports a failure itself.
//! Successful calls overrule the probes, because a NetworkPolicy may admit the clients and block the control plane.
//!
//! Pure: heartbeats, probe results and successful calls go in with their times, and liveness states come out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portolan_topology::names::{ClusterName, RegionName};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;
use tokio::time::Instant;

/// The silence after which a cluster is suspect: three gossip rounds, plus a margin for delay.
pub(crate) const SUSPECT_AFTER: Duration = Duration::from_secs(2);
/// The silence after which a cluster is stale, if there is no evidence of failure.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(60);
/// The second probe round follows the first quickly; later rounds only monitor.
const PROBE_AGAIN: Duration = Duration::from_millis(500);
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// The number of consecutive unanswered probe rounds that confirm a failure.
const CORROBORATED: u32 = 2;
/// How long a report of successful calls delays a failure: until the next report is overdue.
const NEXT_REPORT: Duration = Duration::from_millis(1500);
/// A success that is reported after this much silence happened during the silence, so the endpoints outlive their control
/// plane.
const OUTLIVES_AFTER: Duration = Duration::from_secs(3);
/// How long such a success overrules the probes. Calls may be sparse.
const OUTLIVES_FOR: Duration = Duration::from_secs(10);
/// With fewer clusters, this cluster's own isolation cannot be distinguished from the failure of the others.
const ISOLATION_NEEDS: usize = 3;

/// The results of one round of probe connections to a cluster's endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Round {
    /// Connections that were accepted.
    pub(crate) answered: u32,
    /// Connections that were refused: the host or the network responded, but the endpoint is down.
    pub(crate) refused: u32,
    /// Connections that timed out or failed in another way.
    pub(crate) silent: u32,
}

impl Round {
    /// The same round, with accepted connections counted as refused.
    fn refused_all(self) -> Self {
        Self { answered: 0, refused: self.refused + self.answered, ..self }
    }
}

/// A cluster's liveness, as the publisher reports it to the other replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LivenessReport {
    pub(crate) cluster: ClusterName,
    pub(crate) liveness: Liveness,
    /// For how long it has been silent.
    pub(crate) quiet: Duration,
    /// Whether a heartbeat was ever received from it.
    pub(crate) heard: bool,
    /// Whether clients' calls to it were hanging when it was last probed.
    pub(crate) hangs: bool,
    /// For how long its gossiped state has been lagging, if it is.
    pub(crate) lagging: Option<Duration>,
}

#[derive(Debug, Clone)]
struct Peer {
    region: RegionName,
    /// When its last heartbeat arrived, or when monitoring began.
    since: Instant,
    heard: Option<Instant>,
    reports_failure: bool,
    /// Whether its last state lists no endpoint and no demand.
    is_empty: bool,
    /// Consecutive probe rounds in which no endpoint answered.
    dead_rounds: u32,
    last_round: Option<Round>,
    /// Whether clients' calls to it were hanging when it was last probed.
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
            reports_failure: false,
            is_empty: false,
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
    /// Whether this cluster appeared to be isolated when liveness was last evaluated.
    isolated: bool,
}

impl Monitor {
    /// Applies the topology: starts monitoring new clusters, and drops removed ones.
    pub(crate) fn follow(&mut self, topology: &Topology, own: &ClusterName, now: Instant) {
        let others = topology.clusters().filter(|cluster| cluster.name != *own);
        let others: BTreeMap<_, _> = others.map(|cluster| (cluster.name.clone(), cluster.region.clone())).collect();
        self.peers.retain(|cluster, _| others.contains_key(cluster));
        for (cluster, region) in others {
            let peer = self.peers.entry(cluster).or_insert_with(|| Peer::new(region.clone(), now));
            peer.region = region;
        }
    }

    /// Records a heartbeat of `cluster`. Returns whether it is the first one.
    pub(crate) fn heard(&mut self, cluster: &ClusterName, now: Instant) -> bool {
        let Some(peer) = self.peers.get_mut(cluster) else { return false };
        let first = peer.heard.is_none();
        let (region, reports_failure) = (peer.region.clone(), peer.reports_failure);
        *peer = Peer { heard: Some(now), reports_failure, ..Peer::new(region, now) };
        first
    }

    /// When the last heartbeat of `cluster` arrived.
    pub(crate) fn last_heard(&self, cluster: &ClusterName) -> Option<Instant> {
        self.peers.get(cluster)?.heard
    }

    /// The report on `cluster` for the other replicas, given its evaluated `liveness`.
    pub(crate) fn report_of(&self, cluster: &ClusterName, liveness: Liveness, now: Instant) -> LivenessReport {
        let peer = self.peers.get(cluster);
        LivenessReport {
            cluster: cluster.clone(),
            liveness,
            quiet: peer.map(|peer| now.duration_since(peer.since)).unwrap_or_default(),
            heard: peer.is_some_and(|peer| peer.heard.is_some()),
            hangs: peer.is_some_and(|peer| peer.hangs),
            lagging: None,
        }
    }

    /// Adopts another replica's evaluation of a cluster as if it had been observed here.
    pub(crate) fn adopt(&mut self, state: &LivenessReport, now: Instant) {
        let Some(peer) = self.peers.get_mut(&state.cluster) else { return };
        let since = now.checked_sub(state.quiet).unwrap_or(now);
        let failed = state.liveness == Liveness::Failed && !peer.reports_failure;
        *peer = Peer {
            since,
            heard: state.heard.then_some(since),
            reports_failure: peer.reports_failure,
            dead_rounds: if failed { CORROBORATED } else { 0 },
            hangs: state.hangs,
            failed,
            ..Peer::new(peer.region.clone(), now)
        };
    }

    /// Takes over monitoring from another replica. Clusters that were heard from and have not failed count as live now.
    pub(crate) fn resume(&mut self, now: Instant) {
        for peer in self.peers.values_mut().filter(|peer| peer.heard.is_some() && !peer.failed) {
            peer.since = now;
            peer.next_probe = Some(now + SUSPECT_AFTER);
        }
    }

    /// Records whether the cluster reports itself as failed.
    pub(crate) fn reports_failure(&mut self, cluster: &ClusterName, failed: bool) {
        if let Some(peer) = self.peers.get_mut(cluster) {
            peer.reports_failure = failed;
        }
    }

    /// Records whether a silent cluster has nothing to probe, and no clients that could still be calling.
    pub(crate) fn set_empty(&mut self, cluster: &ClusterName, is_empty: bool) {
        if let Some(peer) = self.peers.get_mut(cluster) {
            peer.is_empty = is_empty;
        }
    }

    /// Records a probe round that [`Monitor::due`] requested. A round without endpoints is inconclusive. `hangs` means
    /// that clients' calls to the cluster never complete. Accepted connections then prove nothing, because the kernel
    /// accepts them for an unresponsive process too.
    pub(crate) fn probed(&mut self, cluster: &ClusterName, round: Round, hangs: bool, now: Instant) {
        let Some(peer) = self.peers.get_mut(cluster) else { return };
        // A heartbeat arrived meanwhile, so the result is stale.
        if !peer.quiet(now) {
            return;
        }
        // A cluster that failed this way gets no traffic, so no call can show that it is healthy. It needs a heartbeat.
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

    /// The clusters to probe now. A cluster is not returned again until its round has ended.
    pub(crate) fn due(&mut self, now: Instant) -> Vec<ClusterName> {
        let due =
            self.peers.iter_mut().filter(|(_, peer)| peer.quiet(now) && peer.next_probe.is_some_and(|at| at <= now));
        due.map(|(cluster, peer)| {
            peer.next_probe = None;
            cluster.clone()
        })
        .collect()
    }

    /// Evaluates the liveness of every cluster.
    pub(crate) fn states(&mut self, now: Instant) -> BTreeMap<ClusterName, Liveness> {
        let isolated = self.isolated(now);
        if isolated != self.isolated {
            self.isolated = isolated;
            // Timeouts during isolation do not count against a cluster that reconnects later than others: probe again.
            for peer in self.peers.values_mut().filter(|peer| !peer.was_refused()) {
                peer.dead_rounds = 0;
                peer.next_probe = peer.next_probe.map(|at| at.min(now));
            }
        }
        let states = self.peers.iter_mut().map(|(cluster, peer)| {
            let serves = peer.serves_until.is_some_and(|until| now < until);
            let quiet_for = now.duration_since(peer.since);
            let is_gone = peer.dead_rounds >= CORROBORATED || (peer.is_empty && quiet_for >= STALE_AFTER);
            if !isolated && !serves && peer.quiet(now) && is_gone {
                peer.failed = true;
            }
            let state = if peer.reports_failure || peer.failed {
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

    /// Whether this cluster is probably the isolated one: most regions are silent, and no probe of a silent cluster got
    /// any response, not even a refusal.
    fn isolated(&self, now: Instant) -> bool {
        // The count includes this cluster.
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
