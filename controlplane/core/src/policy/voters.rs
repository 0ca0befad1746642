//! Raft membership compared with the voters that the topology marks.

use std::collections::BTreeSet;

use portolan_federation::policy::{Answers, Progress, Standing, VotersChanged, WriteError};
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;

use super::{PolicyService, Refusal, Writer};

impl PolicyService {
    /// Sets the Raft voters to exactly the clusters that the topology marks as voters.
    pub async fn set_voters_from_topology(&self, writer: &Writer) -> Result<VotersChanged, Refusal> {
        self.check_writer()?;
        let topology = self.topology.borrow().clone();
        if marked(&topology).is_empty() {
            return Err(Refusal::invalid(
                "no cluster has `voter: true` in the topology; Raft needs at least one voter",
            ));
        }
        let changed = self.raft().change_voters(topology.hash).await?;
        if changed != VotersChanged::default() {
            tracing::info!(by = writer.by, ?changed, "Raft voters set from the topology");
        }
        Ok(changed)
    }
}

pub fn marked(topology: &Topology) -> BTreeSet<ClusterName> {
    topology.voters().into_iter().map(|cluster| cluster.name.clone()).collect()
}

fn count(status: &Standing, answers: Answers) -> usize {
    status.voters.iter().filter(|voter| voter.answers == answers).count()
}

/// Says so if too few voters have kept their data to form a quorum again.
pub fn lost_quorum(status: &Standing) -> Option<String> {
    let (all, replaced) = (status.voters.len(), count(status, Answers::WithAnotherSeat));
    (all > 0 && (all - replaced) * 2 <= all)
        .then(|| format!("{replaced} of {all} voters lost their data directory, so the quorum cannot return"))
}

/// What is wrong with this cluster's Raft member or with the voters, and the fix.
pub fn trouble(status: &Standing, progress: &Progress, topology: &Topology) -> Option<String> {
    if let Some(why) = &status.ended {
        return Some(WriteError::Ended { why: why.clone() }.to_string());
    }
    let marked: Vec<String> = marked(topology).iter().map(ToString::to_string).collect();
    if marked.is_empty() {
        return None;
    }
    if status.group.is_none() || progress.unjoined {
        let has = if status.group.is_none() { "has no Drains or TrafficPolicies" } else { "cannot write policy" };
        return Some(format!(
            "this cluster has not joined a Raft group, so it {has}. The leader must be able \
             to reach it. A new group needs all voters ({}) running, with the same topology and no earlier group. If \
             most voters lost their data, run `portolan policy recover` against a cluster that kept its own",
            marked.join(", ")
        ));
    }
    // Changing the voters needs a quorum.
    if let Some(loss) = lost_quorum(status) {
        return Some(format!("{loss}. Next: portolan policy recover"));
    }
    let all = status.voters.len();
    if all > 0 && status.leader.is_none() && count(status, Answers::Yes) * 2 <= all {
        let missing = status.voters.iter().filter(|voter| voter.answers != Answers::Yes);
        let missing: Vec<&str> = missing.map(|voter| voter.cluster.as_str()).collect();
        return Some(format!(
            "unreachable Raft voters: {}. Bring them back; only if their data is lost for good, run \
             `portolan policy recover`",
            missing.join(", ")
        ));
    }
    let voters = status.voters.iter().map(|voter| match voter.answers {
        Answers::WithAnotherSeat => format!("{} (data directory lost)", voter.cluster),
        Answers::Yes | Answers::No => voter.cluster.clone(),
    });
    let voters: Vec<String> = voters.collect();
    // The list is empty until the first probe.
    (!voters.is_empty() && voters != marked).then(|| {
        let (voters, marked) = (voters.join(", "), marked.join(", "));
        format!(
            "the Raft voters are {voters}, but the topology marks {marked}. Next: portolan policy voters --as-topology"
        )
    })
}

#[cfg(test)]
mod tests {
    use portolan_federation::policy::Voter;

    use super::*;

    const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
    - name: east
      zones: [e1]
      clusters:
        - {name: a, controlPlane: {address: a.test, voter: true}}
        - {name: b, controlPlane: {address: b.test, voter: true}}
        - {name: c, controlPlane: {address: c.test}}
";

    fn problem(group: Option<&str>, voters: &[(&str, Answers)]) -> Option<String> {
        let (topology, _) = Topology::parse("topology.yaml", TOPOLOGY).unwrap();
        let voters = voters.iter().map(|&(cluster, answers)| Voter { cluster: cluster.to_owned(), answers });
        let status = Standing { group: group.map(str::to_owned), voters: voters.collect(), ..Standing::default() };
        trouble(&status, &Progress::default(), &topology)
    }

    #[test]
    fn voters_that_differ_from_the_topology_are_reported_with_the_fix() {
        assert_eq!(problem(Some("g"), &[("a", Answers::Yes), ("b", Answers::Yes)]), None);
        assert_eq!(problem(Some("g"), &[]), None, "not known yet");
        let next = "Next: portolan policy voters --as-topology";
        assert_eq!(
            problem(Some("g"), &[("a", Answers::Yes)]),
            Some(format!("the Raft voters are a, but the topology marks a, b. {next}"))
        );
        assert_eq!(
            problem(Some("g"), &[("a", Answers::WithAnotherSeat), ("b", Answers::Yes), ("c", Answers::Yes)]),
            Some(format!("the Raft voters are a (data directory lost), b, c, but the topology marks a, b. {next}"))
        );
    }

    #[test]
    fn without_a_quorum_the_advice_is_a_command_that_works() {
        let of = |a, b| problem(Some("g"), &[("a", a), ("b", b), ("c", Answers::Yes)]).unwrap();
        assert!(of(Answers::WithAnotherSeat, Answers::WithAnotherSeat).ends_with("Next: portolan policy recover"));
        assert!(
            of(Answers::WithAnotherSeat, Answers::No).starts_with("unreachable Raft voters: a, b. Bring them back")
        );
    }

    #[test]
    fn a_missing_group_or_a_broken_disk_is_reported() {
        assert!(problem(None, &[]).unwrap().contains("has not joined a Raft group"));
        let (topology, _) = Topology::parse("topology.yaml", TOPOLOGY).unwrap();
        let broken = Standing { ended: Some("no space left".to_owned()), ..Standing::default() };
        let message = trouble(&broken, &Progress::default(), &topology).unwrap();
        assert!(
            message.contains("has stopped (no space left)") && message.ends_with("restart the control plane"),
            "{message}"
        );
    }
}
