//! Raft membership compared with the voters that the topology marks.

use std::collections::BTreeSet;

use portolan_federation::policy::{Answers, Standing, VotersChanged, WriteError};
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;

use super::{PolicyService, Refusal, Writer};

impl PolicyService {
    /// Makes exactly the clusters that the topology marks the voters.
    pub(crate) async fn set_voters_from_topology(&self, writer: &Writer) -> Result<VotersChanged, Refusal> {
        let topology = self.topology.borrow().clone();
        if marked(&topology).is_empty() {
            return Err(Refusal::invalid("the topology marks no cluster `voter: true`, and policy needs one at least"));
        }
        let changed = self.raft().change_voters(topology.hash).await?;
        if changed != VotersChanged::default() {
            tracing::info!(by = writer.by, ?changed, "the voters of policy are those of the topology now");
        }
        Ok(changed)
    }
}

pub(crate) fn marked(topology: &Topology) -> BTreeSet<ClusterName> {
    topology.voters().into_iter().map(|cluster| cluster.name.clone()).collect()
}

/// What is amiss with our part in policy or with who votes on it, and what mends it.
pub(crate) fn trouble(standing: &Standing, topology: &Topology) -> Option<String> {
    if let Some(why) = &standing.ended {
        return Some(WriteError::Ended { why: why.clone() }.to_string());
    }
    let marked: Vec<String> = marked(topology).iter().map(ToString::to_string).collect();
    if marked.is_empty() {
        return None;
    }
    if standing.group.is_none() {
        return Some(format!(
            "this control plane has no policy yet, neither drains nor TrafficPolicies: the leader of the group must \
             reach it, and a first group needs all its voters ({}) with one topology, and nobody in an older group",
            marked.join(", ")
        ));
    }
    let voters = standing.voters.iter().map(|voter| match voter.answers {
        Answers::WithAnotherSeat => format!("{} (with a data directory that is gone)", voter.cluster),
        Answers::Yes | Answers::No => voter.cluster.clone(),
    });
    let voters: Vec<String> = voters.collect();
    // Who has just started does not know them yet.
    (!voters.is_empty() && voters != marked).then(|| {
        let (voters, marked) = (voters.join(", "), marked.join(", "));
        format!("on policy vote {voters}; the topology marks {marked}. Next: portolan policy voters --as-topology")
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

    fn told(group: Option<&str>, voters: &[(&str, Answers)]) -> Option<String> {
        let (topology, _) = Topology::parse("topology.yaml", TOPOLOGY).unwrap();
        let voters = voters.iter().map(|&(cluster, answers)| Voter { cluster: cluster.to_owned(), answers });
        let standing = Standing { group: group.map(str::to_owned), voters: voters.collect(), ..Standing::default() };
        trouble(&standing, &topology)
    }

    #[test]
    fn voters_other_than_the_topology_s_are_told_with_the_mend() {
        assert_eq!(told(Some("g"), &[("a", Answers::Yes), ("b", Answers::No)]), None);
        assert_eq!(told(Some("g"), &[]), None, "not known yet");
        let next = "Next: portolan policy voters --as-topology";
        assert_eq!(
            told(Some("g"), &[("a", Answers::Yes)]),
            Some(format!("on policy vote a; the topology marks a, b. {next}"))
        );
        assert_eq!(
            told(Some("g"), &[("a", Answers::WithAnotherSeat), ("b", Answers::Yes)]),
            Some(format!("on policy vote a (with a data directory that is gone), b; the topology marks a, b. {next}"))
        );
    }

    #[test]
    fn a_control_plane_without_a_group_or_with_a_broken_disk_says_so() {
        assert!(told(None, &[]).unwrap().contains("has no policy yet, neither drains nor TrafficPolicies"));
        let (topology, _) = Topology::parse("topology.yaml", TOPOLOGY).unwrap();
        let broken = Standing { ended: Some("no space left".to_owned()), ..Standing::default() };
        let said = trouble(&broken, &topology).unwrap();
        assert!(said.contains("has ended (no space left)") && said.ends_with("restart the control plane"), "{said}");
    }
}
