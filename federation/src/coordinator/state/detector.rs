//! The liveness and gossip lag of the other clusters. On a follower, the publisher's report overrides local evidence.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;
use tokio::time::Instant;

use crate::gossip::lag::Lag;
use crate::gossip::node::Seen;
use crate::gossip::state::GossipStates;
use crate::liveness::{LivenessReport, Monitor, SUSPECT_AFTER};
use crate::proto;

/// How long a silent publisher's liveness report remains in effect: longer than another replica needs to take over.
const REPORT_EXPIRES_AFTER: Duration = Duration::from_secs(20);

/// The methods that re-evaluate liveness return the clusters whose liveness changed.
#[derive(Default)]
pub(crate) struct Detector {
    /// Collects the evidence, which takes effect at the next [`Detector::evaluate`].
    pub(crate) monitor: Monitor,
    states: BTreeMap<ClusterName, Liveness>,
    /// The last gossip heartbeat seen from each cluster.
    heartbeats: BTreeMap<ClusterName, (proto::Publisher, u64)>,
    /// The publisher's last report, and when it arrived.
    report: Option<(BTreeMap<ClusterName, Liveness>, Instant)>,
    /// The lag of each cluster whose heartbeats arrive.
    lags: BTreeMap<ClusterName, Lag>,
}

impl Detector {
    /// The liveness of every other cluster of the topology, as last evaluated.
    pub(crate) fn states(&self) -> &BTreeMap<ClusterName, Liveness> {
        &self.states
    }

    /// Whether `cluster` is another cluster of the topology.
    pub(crate) fn monitors(&self, cluster: &ClusterName) -> bool {
        self.states.contains_key(cluster)
    }

    pub(crate) fn is_fresh(&self, cluster: &ClusterName) -> bool {
        self.states.get(cluster) == Some(&Liveness::Fresh)
    }

    pub(crate) fn evaluate(&mut self, now: Instant) -> Vec<ClusterName> {
        let mut states = self.monitor.states(now);
        if let Some(reported) = self.report(now) {
            for (cluster, state) in &mut states {
                *state = reported.get(cluster).copied().unwrap_or(*state);
            }
        }
        let mut changed = Vec::new();
        for (cluster, state) in &states {
            if self.states.get(cluster) != Some(state) {
                tracing::info!(%cluster, ?state, "cluster liveness changed");
                changed.push(cluster.clone());
            }
        }
        self.states = states;
        changed
    }

    /// Monitors the clusters of `topology` other than `own`.
    pub(crate) fn follow(&mut self, topology: &Topology, own: &ClusterName, now: Instant) -> Vec<ClusterName> {
        self.monitor.follow(topology, own, now);
        let changed = self.evaluate(now);
        self.lags.retain(|cluster, _| self.states.contains_key(cluster));
        changed
    }

    /// Records a heartbeat of `cluster`.
    pub(crate) fn heard(&mut self, cluster: &ClusterName, now: Instant) -> Vec<ClusterName> {
        if self.monitor.heard(cluster, now) || !self.is_fresh(cluster) { self.evaluate(now) } else { Vec::new() }
    }

    /// Reads another cluster's gossip heartbeat, and returns whether it shows that the cluster is alive.
    pub(crate) fn observe(&mut self, seen: &Seen) -> bool {
        let newest = self.heartbeats.get(&seen.cluster).copied();
        let (publisher, heartbeat) = (seen.publisher, seen.heartbeat);
        if newest
            .is_some_and(|(known, beat)| publisher.epoch < known.epoch || (publisher == known && heartbeat <= beat))
        {
            return false;
        }
        self.heartbeats.insert(seen.cluster.clone(), (publisher, heartbeat));
        // A publisher seen for the first time may be a dead one that peers still remember.
        newest.is_some_and(|(known, _)| known == publisher)
    }

    /// The newest publisher of `cluster` whose gossip heartbeat has been seen.
    pub(crate) fn publisher(&self, cluster: &ClusterName) -> Option<proto::Publisher> {
        self.heartbeats.get(cluster).map(|(publisher, _)| *publisher)
    }

    /// Applies the publisher's report.
    pub(crate) fn adopt(&mut self, report: Vec<LivenessReport>, now: Instant) -> Vec<ClusterName> {
        report.iter().for_each(|state| self.monitor.adopt(state, now));
        self.report = Some((report.into_iter().map(|state| (state.cluster, state.liveness)).collect(), now));
        self.evaluate(now)
    }

    /// Returns to local evidence, when this replica becomes the publisher.
    pub(crate) fn take_over(&mut self, now: Instant) {
        self.monitor.resume(now);
        self.report = None;
    }

    /// The publisher's report, unless it has expired.
    fn report(&self, now: Instant) -> Option<&BTreeMap<ClusterName, Liveness>> {
        let (states, at) = self.report.as_ref()?;
        (now.duration_since(*at) < REPORT_EXPIRES_AFTER).then_some(states)
    }

    /// The clusters to probe now. A follower leaves probing to its publisher.
    pub(crate) fn due_probes(&mut self, now: Instant) -> Vec<ClusterName> {
        if self.report(now).is_some() { Vec::new() } else { self.monitor.due(now) }
    }

    /// Samples every cluster's lag, and returns since when each has been lagging, if it is. A follower has no gossip of
    /// its own, so it returns nothing while its publisher's report is in effect.
    pub(crate) fn sample_lag(
        &mut self,
        seen: &[Seen],
        gossip: &GossipStates,
        now: Instant,
    ) -> Vec<(ClusterName, Option<Instant>)> {
        let mut lagging = Vec::new();
        if self.report(now).is_some() {
            self.lags.clear();
            return lagging;
        }
        let mut seen: Vec<_> = seen.iter().collect();
        seen.sort_by_key(|seen| seen.publisher.epoch);
        let newest: BTreeMap<_, _> = seen.into_iter().map(|seen| (&seen.cluster, seen)).collect();
        for cluster in self.states.keys() {
            let heard = self.monitor.last_heard(cluster).is_some_and(|at| now.duration_since(at) < SUSPECT_AFTER);
            let since = if heard {
                let seen = newest.get(cluster).copied();
                let merged = seen.filter(|seen| seen.version > 0).is_none_or(|seen| {
                    let gossip = gossip.get(cluster);
                    gossip.is_some_and(|gossip| {
                        gossip.publisher() == Some(seen.publisher) && !gossip.contradicts_inventory()
                    })
                });
                self.lags.entry(cluster.clone()).or_insert_with(|| Lag::new(now)).sample(seen, merged, now)
            } else {
                self.lags.remove(cluster);
                None
            };
            lagging.push((cluster.clone(), since));
        }
        lagging
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn a_report_suspends_probes_until_it_expires_or_this_replica_takes_over() {
        for takes_over in [false, true] {
            let (mut detector, now, b) = (Detector::default(), Instant::now(), ["b".parse().unwrap()]);
            assert_eq!(detector.follow(&fixtures::topology(&["a", "b"]), &"a".parse().unwrap(), now), b);
            let report = LivenessReport { heard: true, ..detector.monitor.report_of(&b[0], Liveness::Fresh, now) };
            assert_eq!(detector.adopt(vec![report], now), b);
            let silent = now + SUSPECT_AFTER;
            assert!(detector.evaluate(silent).is_empty() && detector.due_probes(silent).is_empty());
            let later = if takes_over {
                detector.take_over(silent);
                silent + SUSPECT_AFTER
            } else {
                now + REPORT_EXPIRES_AFTER
            };
            assert_eq!(detector.evaluate(later), b);
            assert_eq!(detector.due_probes(later), b);
        }
    }
}
