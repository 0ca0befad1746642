//! Finds policy that is lost, or that differs between control planes.

use portolan_core::catalog::model::Inputs;
use portolan_core::policy::PolicyService;
use portolan_core::policy::agreement::Mismatch;
use portolan_topology::view::Liveness;

use super::{POLICY_DATA_LOST, POLICY_DIVERGED};
use crate::admin::model::Problem;

const RESTORE: &str = "run `portolan policy backup FILE` against a cluster whose policy is right, then `portolan policy \
                       restore FILE` while all clusters are reachable";

pub(super) fn find(policy: &PolicyService, inputs: &Inputs) -> Vec<Problem> {
    let own = &inputs.cluster;
    let lost = policy.raft().progress().data_loss;
    let lost = lost.map(|loss| POLICY_DATA_LOST.problem(loss, "see docs/disaster-recovery.md#a-rolled-back-volume"));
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
