//! Decides whether a Kubernetes policy object is written, already applied or rejected. Pure.

use std::collections::HashSet;

use portolan_core::policy::rollout::RolloutShown;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::Owner;
use portolan_topology::policy::model::{PolicyObject, PolicySet};
use portolan_topology::topology::Topology;

/// The annotations that act as `--force` and `--now`.
pub(super) const FORCE: &str = "portolan.dev/force";
pub(super) const NOW: &str = "portolan.dev/now";

/// The parsed object, or the reason why it was rejected.
pub(super) type Read = Result<PolicyObject, Verdict>;

/// The reason for rejecting a Drain that would leave a service without endpoints.
pub(super) const LEAVES_NOTHING: &str = "LeavesNothing";

/// The reasons for rejecting a guarded edit before its rollout, and after.
pub(super) const PREDICTED_HARM: &str = "PredictedHarm";
pub(super) const REVERTED: &str = "Reverted";

/// The result that is reported in an object's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The object is stored as policy. The control plane supplies the rest of its status.
    Accepted,
    /// A rollout carries the object, and has come this far.
    RollingOut(String),
    /// The object was rejected.
    Refused {
        /// A one-word, machine-readable reason.
        reason: &'static str,
        /// A human-readable explanation.
        message: String,
    },
}

impl Verdict {
    pub(super) fn refused(reason: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        match reason {
            // The custom resources report an object with another owner as a conflict.
            "Owned" => Self::Refused { reason: "Conflicted", message },
            LEAVES_NOTHING | REVERTED => {
                Self::Refused { reason, message: message + "; it is retried when its spec changes" }
            }
            PREDICTED_HARM => Self::Refused {
                reason,
                message: message.replace("`--force`", &format!("the annotation `{FORCE}: \"true\"`")),
            },
            _ => Self::Refused { reason, message },
        }
    }

    /// Whether the policy store currently rejects all writes.
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::Refused { reason: "ReadOnly", .. })
    }
}

/// What to do about an object.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Evaluation {
    /// The stored policy matches the object, and this cluster owns it.
    Holds,
    /// It must be written.
    ToWrite(PolicyObject),
    /// The object is rejected.
    Not(Verdict),
}

/// Compares the object `key`, from the API server of `cluster`, with the stored policy.
pub(super) fn evaluate(
    key: &str,
    read: Read,
    set: &PolicySet,
    topology: &Topology,
    cluster: &ClusterName,
) -> Evaluation {
    if !topology.is_config(cluster) {
        return Evaluation::Not(not_config(topology, cluster));
    }
    let object = match read {
        Ok(object) => object,
        Err(verdict) => return Evaluation::Not(verdict),
    };
    match set.objects.get(key) {
        Some(stored) if stored.owner == Owner::Kubernetes(cluster.clone()) && stored.object == object => {
            Evaluation::Holds
        }
        _ => Evaluation::ToWrite(object),
    }
}

/// The same for an object that has a rollout, with that `candidate`. A write ends the rollout.
pub(super) fn in_rollout(object: PolicyObject, candidate: Option<&PolicyObject>, shown: &RolloutShown) -> Evaluation {
    match candidate.filter(|it| **it == object) {
        None => Evaluation::ToWrite(object),
        Some(_) if shown.is_running() => Evaluation::Not(Verdict::RollingOut(shown.progress())),
        Some(_) => Evaluation::Not(Verdict::refused(REVERTED, &shown.message)),
    }
}

/// The TrafficPolicies that replace lost ones in one write. That gives them one age, so those that yield to an older one are
/// left for later writes.
pub(super) fn without_conflicts(mut oldest_first: Vec<PolicyObject>) -> Vec<PolicyObject> {
    let mut taken = HashSet::new();
    oldest_first.retain(|object| {
        let targets = object
            .traffic()
            .into_iter()
            .flat_map(|it| it.spec.target_refs.iter().map(|target| (it.namespace.clone(), target.clone())));
        let targets = HashSet::from_iter(targets);
        let is_free = taken.is_disjoint(&targets);
        taken.extend(targets);
        is_free
    });
    oldest_first
}

fn not_config(topology: &Topology, cluster: &ClusterName) -> Verdict {
    let names: Vec<_> = topology.config_clusters().map(|it| it.name.as_str()).collect();
    let fix = match names.as_slice() {
        [] => "there is none: set `controlPlane: {config: true}` on one".to_owned(),
        names => format!("config clusters: {}", names.join(", ")),
    };
    Verdict::refused("NotAConfigCluster", format!("cluster {cluster} is not a config cluster of the topology; {fix}"))
}

/// The keys of stored objects that `cluster` owns and that are `gone` from its API server. A conflicting or invalid
/// object is not gone: its last accepted version remains in effect.
pub(super) fn gone(
    set: &PolicySet,
    topology: &Topology,
    cluster: &ClusterName,
    gone: impl Fn(&str) -> bool,
) -> Vec<String> {
    if !topology.is_config(cluster) {
        return Vec::new();
    }
    let ours = Owner::Kubernetes(cluster.clone());
    let keys = set.objects.iter().filter(|(_, stored)| stored.owner == ours).map(|(key, _)| key);
    keys.filter(|key| gone(key)).cloned().collect()
}
