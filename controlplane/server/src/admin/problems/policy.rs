//! Finds policy that is lost, differs between control planes, was reverted, or may have caused an outage.

use portolan_core::catalog::model::Inputs;
use portolan_core::policy::PolicyService;
use portolan_core::policy::agreement::Mismatch;
use portolan_core::policy::voters::lost_quorum;
use portolan_topology::policy::Owner;
use portolan_topology::view::Liveness;
use portolan_xds::resources::name::ResourceName;

use super::{POLICY_DATA_LOST, POLICY_DIVERGED, ROLLOUT_REVERTED};
use crate::admin::model::Problem;

const RESTORE: &str = "run `portolan policy backup FILE` against a cluster whose policy is right, then `portolan policy \
                       restore FILE` while all clusters are reachable";
const RECOVER: &str = "run `portolan policy recover` against a cluster that has kept its data";

/// Puts a recent change of the service's policy first among the possible causes. A message starts with its name.
pub(super) fn suspect(policy: &PolicyService, outage: &mut Problem) {
    let name = outage.message.split(' ').next().and_then(|name| name.parse::<ResourceName>().ok());
    if let Some(change) = name.and_then(|name| policy.suspected_change(&name.service)) {
        outage.fix = format!("{change}; otherwise {}", outage.fix);
    }
}

pub(super) fn reverts(policy: &PolicyService) -> impl Iterator<Item = Problem> {
    policy.rollouts().into_iter().filter(|(_, shown)| shown.state == "Reverted").map(|(rollout, shown)| {
        let fix = match (&rollout.owner, rollout.edits.iter().all(|it| it.object.is_none())) {
            (Owner::Admin, _) => "apply a corrected version, or the stable one to end this report",
            (Owner::Kubernetes(_), false) => "correct the custom resource, or take back its change",
            (Owner::Kubernetes(_), true) => "create the custom resource again, because its policy is still needed",
        };
        ROLLOUT_REVERTED.problem(shown.message, fix)
    })
}

pub(super) fn find(policy: &PolicyService, inputs: &Inputs) -> Vec<Problem> {
    let own = &inputs.cluster;
    let lost = policy.raft().progress().data_loss;
    let lost = lost.map(|loss| POLICY_DATA_LOST.problem(loss, "see docs/disaster-recovery.md#a-rolled-back-volume"));
    let quorum = lost_quorum(&policy.raft().standing().borrow());
    let lost = lost.or(quorum.map(|loss| POLICY_DATA_LOST.problem(loss, RECOVER)));
    let clusters = policy.agreement.clusters().into_iter().filter_map(|(cluster, mismatch)| {
        // A cluster that was down during a restore joins the new group when it returns, so only fresh ones count.
        let is_up = inputs.remote.clusters.get(&cluster)?.liveness == Liveness::Fresh;
        match mismatch {
            Mismatch::Diverged(revision) => Some(format!("{cluster} and {own} have different policy at r{revision}")),
            Mismatch::OtherGroup => {
                is_up.then(|| format!("{cluster} and {own} have the policy of different Raft groups"))
            }
        }
    });
    let replicas = policy.agreement.diverged_replicas().into_iter();
    let replicas =
        replicas.map(|(replica, at)| format!("replica {replica} and this one have different policy at r{at}"));
    lost.into_iter().chain(clusters.chain(replicas).map(|message| POLICY_DIVERGED.problem(message, RESTORE))).collect()
}
