//! Renders policy objects with their status. Unknown values are omitted, never guessed. Pure.

use std::collections::BTreeMap;

use jiff::Timestamp;
use portolan_federation::policy::model::Change;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::model::parse;
use portolan_topology::policy::model::{PolicyObject, PolicySet, StoredPolicy, conflicts};
use portolan_topology::policy::{Conflict, DrainSpec, Owner, TargetRef};
use portolan_topology::view::Liveness;
use serde::Serialize;
use serde_json::Value;

use super::agreement::Mismatch;
use super::drain::arrivals::WriteTimes;
use super::drain::progress::{Measured, Phase, Progress, drains_since, progress};
use super::drain::reach::{Callers, Stranded};
use super::rollout::RolloutShown;
use crate::catalog::model::Inputs;
use crate::measurement::Findings;

/// What an object's status is made from.
pub struct Known<'a> {
    /// The policy that this cluster has applied.
    #[doc(hidden)]
    pub set: &'a PolicySet,
    /// The changes of an object, by its key, oldest first.
    pub(super) history: &'a dyn Fn(&str) -> Vec<Change>,
    pub(super) times: &'a WriteTimes,
    pub(super) rollouts: &'a [RolloutShown],
    pub(super) measured: Measured<'a>,
    pub(super) inputs: &'a Inputs,
    /// Computed only for a Drain.
    pub(super) callers: &'a dyn Fn() -> &'a Callers,
    /// The clusters whose revisions do not identify the same policy as this cluster's.
    pub(super) mismatches: &'a BTreeMap<ClusterName, Mismatch>,
    /// By feature, the clusters that lack it.
    pub(super) too_old: &'a BTreeMap<&'static str, Vec<ClusterName>>,
    /// The number of this cluster's clients that NACK their configuration.
    pub(super) nacked: u32,
    pub(super) now: Timestamp,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    revision: u64,
    created_revision: u64,
    by: String,
    at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    #[serde(flatten)]
    drain: Option<DrainStatus>,
    conditions: Vec<Condition>,
    clusters: Vec<ClusterStatus>,
}

/// The progress of a Drain.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DrainStatus {
    phase: Phase,
    percent: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    remaining_requests_per_second: Option<u64>,
}

#[derive(Serialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: &'static str,
    status: &'static str,
    reason: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

/// A cluster's applied policy revision, and the number of its clients that NACK their configuration. Each is omitted
/// until the cluster has reported it.
#[derive(Serialize)]
struct ClusterStatus {
    name: ClusterName,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    nacked: Option<u32>,
}

impl Known<'_> {
    /// All objects, by key.
    #[doc(hidden)]
    pub fn all(&self) -> Vec<Value> {
        let conflicts = conflicts(self.set);
        self.set.objects.iter().map(|(key, stored)| self.object(key, stored, &conflicts)).collect()
    }

    /// One object, or `None` if it does not exist.
    #[doc(hidden)]
    pub fn one(&self, key: &str) -> Option<Value> {
        Some(self.object(key, self.set.objects.get(key)?, &conflicts(self.set)))
    }

    fn object(&self, key: &str, stored: &StoredPolicy, conflicts: &BTreeMap<String, Vec<Conflict>>) -> Value {
        let clusters = self.clusters();
        let mut conditions = vec![accepted(conflicts.get(key).map(Vec::as_slice).unwrap_or_default())];
        conditions.extend(self.unknown_names(&stored.object));
        let applied = programmed(stored.revision, clusters.iter(), self.mismatches);
        conditions.push(self.unsupported(&stored.object).filter(|_| applied.status == "True").unwrap_or(applied));
        conditions.extend(self.rollouts.iter().find(|it| it.keys.iter().any(|it| it == key)).map(|it| Condition {
            kind: "RolledOut",
            status: "False",
            reason: if it.is_running() { "RollingOut" } else { "Reverted" },
            message: Some(it.progress()),
        }));
        let mut drain_status = None;
        if let PolicyObject::Drain(drain) = &stored.object {
            let since = drains_since(drain, self.times.correct((stored.revision, stored.at)), &(self.history)(key));
            let progress = progress(self.inputs, (self.callers)(), self.set, drain, self.measured, since, self.now);
            let live = clusters.iter().filter(|cluster| !self.has_failed(&cluster.name));
            conditions.push(drained(&drain.spec, &progress, &programmed(stored.revision, live, self.mismatches)));
            drain_status = Some(DrainStatus {
                phase: progress.phase,
                percent: progress.percent,
                // Rounded up, so that 0 means no calls.
                remaining_requests_per_second: progress.remaining.map(|rate| (rate - 1e-6).ceil() as u64),
            });
        }
        let status = Status {
            revision: stored.revision,
            created_revision: stored.created,
            by: stored.by.clone(),
            at: stored.at,
            owner: (stored.owner != Owner::Admin).then(|| stored.owner.to_string()),
            drain: drain_status,
            conditions,
            clusters,
        };
        let mut object = stored.object.to_json();
        object["status"] = serde_json::to_value(status).unwrap_or_default();
        object
    }

    fn clusters(&self) -> Vec<ClusterStatus> {
        let reported = |name: &ClusterName| match self.inputs.remote.clusters.get(name) {
            _ if *name == self.inputs.cluster => (Some(self.set.revision), Some(self.nacked)),
            Some(other) => (other.policy.map(|status| status.revision), other.nacked),
            None => (None, None),
        };
        let status = |name: &ClusterName| {
            let (revision, nacked) = reported(name);
            let revision = revision.filter(|_| self.mismatches.get(name) != Some(&Mismatch::OtherGroup));
            ClusterStatus { name: name.clone(), revision, nacked }
        };
        self.inputs.topology.clusters().map(|cluster| status(&cluster.name)).collect()
    }

    fn has_failed(&self, cluster: &ClusterName) -> bool {
        self.inputs.remote.clusters.get(cluster).is_some_and(|other| other.liveness == Liveness::Failed)
    }

    /// A cluster may have been added or downgraded since the object was written.
    fn unsupported(&self, object: &PolicyObject) -> Option<Condition> {
        object.gates().into_iter().find_map(|(gate, fields)| {
            let clusters = self.too_old.get(gate.feature).filter(|clusters| !clusters.is_empty())?;
            let clusters = Vec::from_iter(clusters.iter().map(ClusterName::as_str)).join(", ");
            let message =
                format!("`{}` may be ignored in {clusters}; upgrade all replicas there", fields.join("` and `"));
            Some(Condition {
                kind: "Programmed",
                status: "Unknown",
                reason: "UnsupportedField",
                message: Some(message),
            })
        })
    }

    /// The topology may have changed since the object was checked.
    fn unknown_names(&self, object: &PolicyObject) -> Option<Condition> {
        let diagnostics = parse(&object.key(), &object.to_yaml(), Some(&self.inputs.topology)).err()?;
        let messages: Vec<_> = diagnostics.iter().map(|diagnostic| diagnostic.message.clone()).collect();
        Some(Condition {
            kind: "ResolvedRefs",
            status: "False",
            reason: "NotInTopology",
            message: Some(messages.join("; ")),
        })
    }
}

fn accepted(conflicts: &[Conflict]) -> Condition {
    if conflicts.is_empty() {
        return Condition { kind: "Accepted", status: "True", reason: "Accepted", message: None };
    }
    let messages: Vec<_> = conflicts.iter().map(conflict).collect();
    Condition { kind: "Accepted", status: "False", reason: "Conflicted", message: Some(messages.join("; ")) }
}

/// Describes a conflict for a status message.
pub(super) fn conflict(conflict: &Conflict) -> String {
    let target = match &conflict.target {
        TargetRef::Service { name, section_name: None } => format!("Service {name}"),
        TargetRef::Service { name, section_name: Some(port) } => format!("port {port} of Service {name}"),
        TargetRef::Namespace { name } => format!("Namespace {name}"),
    };
    format!("{} is older and takes precedence for {target}", conflict.winner)
}

fn programmed<'a>(
    revision: u64,
    clusters: impl Iterator<Item = &'a ClusterStatus> + Clone,
    mismatches: &BTreeMap<ClusterName, Mismatch>,
) -> Condition {
    let condition = |status, reason, message| Condition { kind: "Programmed", status, reason, message };
    let differs = |cluster: &ClusterStatus| match mismatches.get(&cluster.name)? {
        Mismatch::OtherGroup => Some(format!("{} has the policy of another Raft group", cluster.name)),
        Mismatch::Diverged(revision) => Some(format!("{} has different policy at r{revision}", cluster.name)),
    };
    let different: Vec<_> = clusters.clone().filter_map(differs).collect();
    if !different.is_empty() {
        return condition("False", "Diverged", Some(different.join(", ")));
    }
    let behind: Vec<_> = clusters.clone().filter(|cluster| cluster.revision.is_some_and(|r| r < revision)).collect();
    let unreported: Vec<_> = clusters.filter(|cluster| cluster.revision.is_none()).collect();
    if !behind.is_empty() {
        let at = |cluster: &&ClusterStatus| match cluster.revision {
            Some(revision) => format!("{} is at r{revision}", cluster.name),
            None => cluster.name.to_string(),
        };
        let message = behind.iter().map(at).collect::<Vec<_>>().join(", ");
        return condition("False", "Pending", Some(message));
    }
    if !unreported.is_empty() {
        let names: Vec<_> = unreported.iter().map(|cluster| cluster.name.to_string()).collect();
        return condition("Unknown", "NotHeard", Some(format!("no status received from {}", names.join(", "))));
    }
    condition("True", "AllClusters", None)
}

/// The `Drained` condition: whether the scope can be shut down. A cluster that has not applied the Drain may still send
/// its clients there, so `programmed` must cover every cluster that has not failed.
fn drained(spec: &DrainSpec, progress: &Progress, programmed: &Condition) -> Condition {
    let no = |reason, message| Condition { kind: "Drained", status: "False", reason, message };
    let unknown = |reason, message| Condition { kind: "Drained", status: "Unknown", reason, message };
    let yes = |reason, message| Condition { kind: "Drained", status: "True", reason, message };
    let (measured, partial) = (&progress.measured, spec.percent < 100);
    match progress.phase {
        Phase::Complete if !progress.stranded.is_empty() => {
            let with_reasons =
                |it: &Stranded| it.obstacles.iter().fold(it.to_string(), |text, why| format!("{text}: {why}"));
            let services: Vec<_> = progress.stranded.iter().map(with_reasons).collect();
            no(
                "NothingElse",
                Some(format!("still serving, for lack of other ready endpoints: {}", services.join(", "))),
            )
        }
        Phase::Complete if progress.still_called => {
            no("StillCalled", Findings::message(&[&measured.bound, &measured.calling]))
        }
        Phase::Complete if measured.provisional && programmed.status != "False" => {
            unknown("Measuring", Some("the drain has just begun, or a control plane has just restarted".to_owned()))
        }
        Phase::Complete if programmed.status != "True" => Condition {
            kind: "Drained",
            status: programmed.status,
            reason: "NotProgrammed",
            message: programmed.message.clone(),
        },
        Phase::Complete if !partial && Findings::message(&[&measured.open]).is_some() => {
            unknown("OpenCalls", Findings::message(&[&measured.open, &measured.unmeasured]))
        }
        Phase::Complete => match Findings::message(&[&measured.unmeasured]) {
            Some(message) => unknown("NotMeasured", Some(message)),
            None if partial => yes("Partial", Some(format!("drains only {}%", spec.percent))),
            None => yes("Drained", None),
        },
        Phase::Pending => no("Pending", None),
        Phase::Ramping => no("Ramping", None),
        Phase::Restoring => no("Restoring", None),
        Phase::Ended => no("Ended", None),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use portolan_federation::model::{PolicyStanding, Role};
    use portolan_federation::remote_state::{Remote, RemoteCluster};
    use portolan_topology::topology::FullTopology;
    use serde_json::json;

    use super::*;

    const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
    - name: us-east
      zones: [a]
      clusters:
        - {name: use1-a, controlPlane: {address: 127.0.0.1, voter: true}}
        - {name: use1-b, controlPlane: {address: 127.0.0.2}}
";

    fn policy(name: &str) -> String {
        format!(
            "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: {name}, namespace: shop}}, \
             spec: {{targetRefs: [{{group: '', kind: Service, name: checkout}}], timeout: 2s}}}}"
        )
    }

    fn drain(spec: &str) -> String {
        format!(
            "{{apiVersion: portolan.dev/v1alpha1, kind: Drain, metadata: {{name: d}}, spec: {{reason: x, {spec}}}}}"
        )
    }

    /// The statuses of `texts`, written at revisions 1, 2, …, when `use1-b` has applied the revision `reported`.
    fn statuses(texts: &[String], reported: Option<u64>) -> Vec<Value> {
        statuses_while(Liveness::Fresh, texts, reported)
    }

    /// Like `statuses`, with `use1-b` in the state `liveness`.
    fn statuses_while(liveness: Liveness, texts: &[String], reported: Option<u64>) -> Vec<Value> {
        let (topology, _) = FullTopology::parse("topology", TOPOLOGY).unwrap();
        let mut set = PolicySet::default();
        for text in texts {
            set.revision += 1;
            let object = parse("test", text, None).unwrap().remove(0);
            let (by, at) = ("ada".to_owned(), Timestamp::UNIX_EPOCH);
            let stored = StoredPolicy {
                object,
                owner: Default::default(),
                created: set.revision,
                revision: set.revision,
                by,
                at,
            };
            set.objects.insert(stored.object.key(), stored.into());
        }
        let other = RemoteCluster {
            name: "use1-b".parse().unwrap(),
            liveness,
            heard: None,
            complete: true,
            version: (1, 1),
            topology_hash: None,
            policy: reported.map(|revision| PolicyStanding { revision, role: Role::Learner }),
            services: BTreeMap::new(),
            demand: BTreeMap::new(),
            nacked: reported.map(|_| 3),
        };
        let clusters = [(other.name.clone(), Arc::new(other))].into();
        let inputs = Inputs {
            cluster: "use1-a".parse().unwrap(),
            topology: Arc::new(topology),
            local: Arc::default(),
            remote: Arc::new(Remote { clusters, lists: BTreeMap::new() }),
            policy: None,
            demand: Arc::default(),
            gateways: Arc::default(),
            networks: Arc::default(),
        };
        let now = Timestamp::UNIX_EPOCH + Duration::from_secs(1_000);
        let callers = Callers::default();
        let known = Known {
            set: &set,
            history: &|_| Vec::new(),
            times: &WriteTimes::default(),
            rollouts: &[],
            measured: &|_, _| Some(Default::default()),
            inputs: &inputs,
            mismatches: &BTreeMap::new(),
            too_old: &[("stay-within", vec!["use1-b".parse().unwrap()])].into(),
            callers: &|| &callers,
            nacked: 1,
            now,
        };
        known.all().into_iter().map(|object| object["status"].clone()).collect()
    }

    fn condition(status: &Value, kind: &str) -> Value {
        let all = status["conditions"].as_array().unwrap();
        let mut found = all.iter().find(|one| one["type"] == kind).cloned().unwrap_or_default();
        found.as_object_mut().map(|found| found.remove("type"));
        found
    }

    #[test]
    fn a_revision_that_all_clusters_have_is_programmed() {
        let status = statuses(&[policy("a")], Some(1)).remove(0);
        assert_eq!(
            status,
            json!({
                "revision": 1, "createdRevision": 1, "by": "ada", "at": "1970-01-01T00:00:00Z",
                "conditions": [
                    {"type": "Accepted", "status": "True", "reason": "Accepted"},
                    {"type": "Programmed", "status": "True", "reason": "AllClusters"},
                ],
                "clusters": [
                    {"name": "use1-a", "revision": 1, "nacked": 1}, {"name": "use1-b", "revision": 1, "nacked": 3},
                ],
            })
        );
    }

    #[test]
    fn a_missing_revision_is_pending_and_an_unreported_one_is_unknown() {
        let two = [policy("a"), drain("scope: {region: us-east}")];
        let [drain, policy] = &statuses(&two, Some(1))[..] else { panic!() };
        assert_eq!(condition(policy, "Programmed"), json!({"status": "True", "reason": "AllClusters"}));
        assert_eq!(
            condition(drain, "Programmed"),
            json!({"status": "False", "reason": "Pending", "message": "use1-b is at r1"})
        );
        let status = statuses(&two, None).remove(0);
        assert_eq!(
            condition(&status, "Programmed"),
            json!({"status": "Unknown", "reason": "NotHeard", "message": "no status received from use1-b"})
        );
        assert_eq!(status["clusters"][1], json!({"name": "use1-b"}));
    }

    #[test]
    fn a_field_that_a_cluster_cannot_read_is_not_programmed() {
        let status = statuses(&[policy("a").replace("timeout: 2s", "stayWithin: Region")], Some(1)).remove(0);
        let message = "`stayWithin` may be ignored in use1-b; upgrade all replicas there";
        let wanted = json!({"status": "Unknown", "reason": "UnsupportedField", "message": message});
        assert_eq!(condition(&status, "Programmed"), wanted);
    }

    #[test]
    fn the_younger_of_two_on_one_target_is_conflicted() {
        let [older, younger] = &statuses(&[policy("old"), policy("a-younger")], Some(2))[..] else { panic!() };
        let (older, younger) = if older["revision"] == 1 { (older, younger) } else { (younger, older) };
        assert_eq!(condition(older, "Accepted"), json!({"status": "True", "reason": "Accepted"}));
        assert_eq!(
            condition(younger, "Accepted"),
            json!({"status": "False", "reason": "Conflicted", "message": "old is older and takes precedence for Service checkout"})
        );
    }

    #[test]
    fn a_name_that_left_the_topology_is_reported() {
        let status = statuses(&[drain("scope: {region: eu-west}")], Some(1)).remove(0);
        let wanted = json!({"status": "False", "reason": "NotInTopology", "message": "unknown region `eu-west`"});
        assert_eq!(condition(&status, "ResolvedRefs"), wanted);
    }

    #[test]
    fn a_drain_reports_its_progress_and_whether_it_is_done() {
        for (spec, phase, percent, status, reason) in [
            ("", "Complete", 100, "True", "Drained"),
            ("percent: 50, ", "Complete", 50, "True", "Partial"),
            ("over: 2000s, ", "Ramping", 50, "False", "Ramping"),
            ("startTime: '1970-01-01T00:16:41Z', ", "Pending", 0, "False", "Pending"),
            ("endTime: '1970-01-01T00:16:40Z', restoreOver: 0s, ", "Ended", 0, "False", "Ended"),
        ] {
            let found = statuses(&[drain(&format!("{spec}scope: {{region: us-east}}"))], Some(1)).remove(0);
            assert_eq!((&found["phase"], &found["percent"]), (&json!(phase), &json!(percent)), "{spec}");
            let drained = condition(&found, "Drained");
            assert_eq!((&drained["status"], &drained["reason"]), (&json!(status), &json!(reason)), "{spec}");
            assert!(found.get("remainingRequestsPerSecond").is_none(), "nobody tells of demand");
        }
    }

    #[test]
    fn a_drain_is_done_only_once_every_cluster_is_known_to_have_it() {
        for (reported, status, message) in
            [(Some(0), "False", "use1-b is at r0"), (None, "Unknown", "no status received from use1-b")]
        {
            let found = statuses(&[drain("scope: {region: us-east}")], reported).remove(0);
            assert_eq!(found["phase"], "Complete");
            let wanted = json!({"status": status, "reason": "NotProgrammed", "message": message});
            assert_eq!(condition(&found, "Drained"), wanted);
        }
    }

    #[test]
    fn a_drain_does_not_wait_for_a_dead_cluster() {
        for reported in [Some(0), None] {
            let found = statuses_while(Liveness::Failed, &[drain("scope: {region: us-east}")], reported).remove(0);
            assert_ne!(condition(&found, "Programmed")["status"], "True");
            assert_eq!(condition(&found, "Drained"), json!({"status": "True", "reason": "Drained"}));
        }
    }
}
