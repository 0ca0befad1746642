//! Probes the voters, to decide whether this member may start an election and whether the group has a quorum. Gossip
//! plays no part in either.
//!
//! openraft 0.9 has no pre-vote: a member that was cut off would come back with a higher term and depose a healthy leader.
//! So elections are enabled only while a majority of the voters replied within the last election timeout. A voter that is
//! in no group yet counts, because it learns of ours from a vote request, and the first ones may have been lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use openraft::RaftMetrics;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::instance::Instance;
use super::message::Report;
use super::recovery::awaited;
use super::rollback;
use super::types::Member;
use super::voters::{Answers, Voter};

/// What the probes have found.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Quorum {
    pub(super) voters: Vec<Voter>,
    /// This member cannot reach a majority of the voters.
    pub(super) in_minority: bool,
    /// The voters that are unreachable or in a minority themselves.
    pub(super) unable_to_lead: BTreeSet<u64>,
    /// That is true of every voter.
    pub(super) lost: bool,
    /// The leader's report.
    pub(super) lag: BTreeMap<String, u64>,
}

/// What is known of one voter.
struct Probed {
    /// When probing began. A voter is not given up before it had the time to reply.
    since: Instant,
    replied: Option<Instant>,
    /// Its cluster replies with another member id: the disk was replaced.
    replaced: bool,
    report: Option<Report>,
}

/// Whether a majority replied within `limit`. `answered` holds the time since each voter's last reply (zero for this
/// member). During joint consensus, both the old and the new voters need a majority.
pub(super) fn is_majority(answered: &[Vec<Option<Duration>>], limit: Duration) -> bool {
    let enough = |voters: &Vec<Option<Duration>>| {
        let recent = voters.iter().filter(|since| since.is_some_and(|since| since <= limit)).count();
        recent * 2 > voters.len()
    };
    !answered.is_empty() && answered.iter().all(enough)
}

/// Probes the voters once per heartbeat, enables or disables elections, and publishes the [`Quorum`].
pub(super) async fn guard(instance: &Instance) {
    let timing = instance.context.timing;
    let mut probed: BTreeMap<u64, Probed> = BTreeMap::new();
    let mut majority_since: Option<Instant> = None;
    let mut ticks = interval(timing.heartbeat);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let metrics = instance.metrics();
        let membership = metrics.membership_config.membership();
        let cluster_of = |seat| membership.get_node(&seat).map(|member| (seat, member.cluster.as_str()));
        let clusters: BTreeMap<u64, &str> = membership.voter_ids().filter_map(cluster_of).collect();
        probed.retain(|seat, _| clusters.contains_key(seat));
        for (seat, found) in join_all(clusters.iter().map(async |(seat, at)| (*seat, probe(instance, at).await))).await
        {
            let new = || Probed { since: Instant::now(), replied: None, replaced: false, report: None };
            let voter = probed.entry(seat).or_insert_with(new);
            if let Some((found, report)) = found {
                voter.replaced = found != seat;
                (voter.replied, voter.report) = ((!voter.replaced).then(Instant::now), report);
            }
        }

        let silence = |since: fn(&Probed) -> Option<Instant>| -> Vec<Vec<_>> {
            let of = |seat| probed.get(seat).and_then(since).map(|at| at.elapsed());
            membership.get_joint_config().iter().map(|voters| voters.iter().map(of).collect()).collect()
        };
        majority_since = is_majority(&silence(|voter| voter.replied), timing.election_min)
            .then(|| majority_since.unwrap_or_else(Instant::now));
        // A member that comes back must hear the leader first: its own timer ran out while it was cut off.
        let has_majority = majority_since.is_some_and(|since| since.elapsed() >= 2 * timing.heartbeat);
        let log_is_complete = rollback::may_lead(instance);
        instance.raft.runtime_config().elect(has_majority && log_is_complete && !instance.evidence.borrow().checking);

        let last_sign = |voter: &Probed| voter.replied.or(Some(voter.since));
        let in_minority = !probed.is_empty() && !is_majority(&silence(last_sign), timing.quorum_lost());
        let can_lead = |seat: &u64, voter: &Probed| {
            let own = (*seat == instance.seat).then_some(!in_minority && log_is_complete);
            let reported = own.or(voter.report.as_ref().map(|report| report.majority));
            last_sign(voter).is_some_and(|at| at.elapsed() <= timing.quorum_lost()) && reported.unwrap_or(!in_minority)
        };
        let unable_to_lead: BTreeSet<u64> =
            probed.iter().filter(|(seat, voter)| !can_lead(seat, voter)).map(|(seat, _)| *seat).collect();
        let answers = |voter: &Probed| match voter.replied {
            Some(at) if at.elapsed() <= timing.election_min => Answers::Yes,
            _ if voter.replaced => Answers::WithAnotherSeat,
            _ => Answers::No,
        };
        let voters = clusters.values().zip(probed.values());
        let mut voters: Vec<_> =
            voters.map(|(at, voter)| Voter { cluster: (*at).to_owned(), answers: answers(voter) }).collect();
        voters.sort_by(|a, b| a.cluster.cmp(&b.cluster));
        let leader = metrics.current_leader.filter(|seat| !unable_to_lead.contains(seat));
        let report = leader.and_then(|seat| probed.get(&seat)?.report.as_ref());
        let now = Quorum {
            voters,
            in_minority,
            lost: !probed.is_empty() && unable_to_lead.len() == probed.len(),
            unable_to_lead,
            lag: report.map(|report| report.lag.clone()).unwrap_or_default(),
        };
        let before = instance.quorum.send_replace(now.clone());
        log_changes(&before.voters, &now.voters);
        let Reach { voters, answering: reachable } = Reach::of(&now.voters);
        match (before.lost, now.lost) {
            (false, true) => tracing::warn!(reachable, voters, "no Raft quorum; policy is read-only"),
            (true, false) => tracing::info!(reachable, voters, "the Raft quorum is back"),
            _ => {}
        }
    }
}

/// Logs each voter that stops or resumes answering. openraft's own log, which has a line for every retry, is off by default.
fn log_changes(before: &[Voter], now: &[Voter]) {
    for Voter { cluster, answers } in now {
        let old = before.iter().find(|old| old.cluster == *cluster).map_or(Answers::Yes, |old| old.answers);
        match answers {
            _ if *answers == old => {}
            Answers::Yes => tracing::info!(%cluster, "the Raft voter is reachable"),
            Answers::No => tracing::warn!(%cluster, "the Raft voter is unreachable"),
            Answers::WithAnotherSeat => {
                tracing::warn!(%cluster, "the Raft voter has lost its data; `portolan policy voters` shows the next step");
            }
        }
    }
}

/// The member id that `cluster` has in our group now, and its report.
async fn probe(instance: &Instance, cluster: &str) -> Option<(u64, Option<Report>)> {
    if cluster == instance.context.own.as_str() {
        return Some((instance.seat, Some(report(instance))));
    }
    let found = instance.caller.introduction(cluster, instance.context.timing.heartbeat).await?;
    rollback::observe(instance, cluster, &found);
    instance.caller.is_ours(&found).then_some((found.seat, found.report))
}

/// This member's reply to a probe.
pub(super) fn report(instance: &Instance) -> Report {
    let majority = !instance.quorum.borrow().in_minority && rollback::may_lead(instance);
    let (metrics, applied) = (instance.metrics(), instance.last_applied());
    let rejected_leader = instance.evidence.borrow().rejected_leader(applied);
    let awaited = awaited(metrics.membership_config.membership()).map(str::to_owned).collect();
    Report { majority, lag: lag(&metrics), applied, rejected_leader, awaited }
}

/// On the leader: how many entries each cluster lacks. A cluster with a replaced disk counts by its new member.
fn lag(metrics: &RaftMetrics<u64, Member>) -> BTreeMap<String, u64> {
    let length = |last: Option<u64>| last.map_or(0, |index| index + 1);
    let mut lag = BTreeMap::new();
    for (seat, matched) in metrics.replication.iter().flatten() {
        let Some(member) = metrics.membership_config.membership().get_node(seat) else { continue };
        let behind = length(metrics.last_log_index).saturating_sub(length(matched.map(|id| id.index)));
        lag.entry(member.cluster.clone()).and_modify(|least| *least = behind.min(*least)).or_insert(behind);
    }
    lag.retain(|_, behind| *behind > 0);
    lag
}

/// How many voters are reachable, this member included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Reach {
    /// Voters in the group.
    pub voters: usize,
    /// Those that replied to a probe within the last election timeout.
    pub answering: usize,
}

impl Reach {
    pub(super) fn of(voters: &[Voter]) -> Self {
        let answering = voters.iter().filter(|voter| voter.answers == Answers::Yes).count();
        Self { voters: voters.len(), answering }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_more_than_half_and_counts_only_recent_answers() {
        let limit = Duration::from_secs(2);
        let own = Some(Duration::ZERO);
        let old = Some(Duration::from_secs(3));
        let of = |answered: &[Option<Duration>]| is_majority(&[answered.to_vec()], limit);
        assert!(of(&[own]));
        assert!(!of(&[own, None]));
        assert!(!of(&[own, old, None]));
        assert!(of(&[own, Some(limit), None]));
        assert!(!of(&[own, Some(limit), None, old]));
        assert!(!of(&[]));
        assert!(!is_majority(&[], limit));
    }

    #[test]
    fn while_the_voters_change_it_takes_a_majority_of_the_old_and_of_the_new_ones() {
        let limit = Duration::from_secs(2);
        let own = Some(Duration::ZERO);
        assert!(is_majority(&[vec![own, own, None], vec![own, own, None]], limit), "two of four, and enough of either");
        assert!(!is_majority(&[vec![None], vec![None, own, own]], limit), "two of three, and none of the old ones");
    }
}
