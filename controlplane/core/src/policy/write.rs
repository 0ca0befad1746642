//! Validates policy changes against the current state and writes them through Raft.

use std::ops::Range;

use jiff::Timestamp;
use portolan_federation::fleet::{Fleet, POLICY_ZONE_NAMES};
use portolan_federation::policy::Outcome;
use portolan_federation::policy::model::{Command, PolicyChange, Rollout};
use portolan_topology::document::decode;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::model::parse_with_warnings;
use portolan_topology::policy::model::{Guard, PolicyObject, PolicySet, StoredPolicy, conflicts};
use portolan_topology::policy::{Drain, Owner, Scope, Verified};
use portolan_topology::view::Liveness;
use serde::{Deserialize, Serialize};

use super::drain::problem::Problem;
use super::drain::reach::{stranded, unknown_services};
use super::edits::Edits;
use super::rollout::write::stage;
use super::{PolicyService, Refusal, status};
use crate::catalog::model::Inputs;
use crate::incidents;

/// The largest change, as JSON. Version 0.1.0 receives it in one message, and gRPC accepts 4 MB.
const LARGEST_CHANGE: usize = 2 << 20;

/// How many times a Drain or a rollout is validated when others commit first. One concurrent write succeeds in each round.
const ATTEMPTS: usize = 100;

/// The options of a policy write.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WriteOptions {
    /// Checks everything and writes nothing.
    pub dry_run: bool,
    /// The revision that every object must have; 0: it must not exist.
    pub expect_revision: Option<u64>,
    /// The body's name in messages.
    pub file: Option<String>,
    /// Writes a guarded policy despite predicted harm, or the first one despite lost restrictions.
    pub force: bool,
    /// Writes a guarded policy without stages.
    pub now: bool,
    /// Marks a rollback of this revision, which no guard stages or refuses.
    pub undoes: Option<u64>,
}

/// The identity behind a write.
#[derive(Clone)]
pub struct Writer {
    /// The owner of the written objects. No other owner may change them.
    pub owner: Owner,
    /// The requester, as recorded in the history.
    pub by: String,
    /// The name of the admin API token that was verified, if tokens are required.
    pub token: Option<String>,
}

/// The result of a write, or the predicted result of a dry run.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Written {
    /// The policy revision after the write.
    pub(super) revision: u64,
    dry_run: bool,
    objects: Vec<WrittenObject>,
    /// Problems that did not prevent the write.
    warnings: Vec<String>,
    /// Those of them that are predicted harm.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) harms: Vec<String>,
    /// The ID of the rollout that carries the staged objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    rollout: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct WrittenObject {
    key: String,
    change: &'static str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    staged: bool,
}

impl Written {
    pub(super) fn rolled_back(rollout: &Rollout, revision: u64, dry_run: bool) -> Self {
        let objects =
            rollout.edits.iter().map(|it| WrittenObject { key: it.key.clone(), change: "rolled back", staged: false });
        Self { revision, dry_run, objects: objects.collect(), ..Self::default() }
    }

    pub(super) fn followed_by(self, mut next: Self) -> Self {
        next.objects.splice(..0, self.objects);
        next.warnings.splice(..0, self.warnings);
        next.harms.splice(..0, self.harms);
        next
    }
}

impl PolicyService {
    /// Parses `body`, YAML or JSON, and writes all of its objects or none.
    pub async fn apply(&self, body: &[u8], options: &WriteOptions, writer: Writer) -> Result<Written, Refusal> {
        let (objects, warnings) = self.parse(body, options.file.as_deref().unwrap_or("body"))?;
        let mut written = self.write(PolicyChange::Apply(objects), options, writer).await?;
        written.warnings.extend(warnings);
        Ok(written)
    }

    /// The objects of a file, and the warnings about it.
    pub(super) fn parse(&self, body: &[u8], file: &str) -> Result<(Vec<PolicyObject>, Vec<String>), Refusal> {
        let text = decode(file, body)?;
        let topology = self.topology.borrow().clone();
        let (objects, warnings) = parse_with_warnings(file, &text, Some(&topology))?;
        if objects.is_empty() {
            return Err(Refusal::invalid(format!("{file}: no objects found; expected a TrafficPolicy or a Drain")));
        }
        Ok((objects, warnings.iter().map(|warning| warning.0.headline().replacen("warning: ", "", 1)).collect()))
    }

    /// Validates a change against the current state, and writes it.
    pub async fn write(
        &self,
        change: PolicyChange,
        options: &WriteOptions,
        writer: Writer,
    ) -> Result<Written, Refusal> {
        self.write_or_restore(change, options, writer, false).await
    }

    /// A write that `restores` has all policies of its owner, and may replace lost ones.
    pub(super) async fn write_or_restore(
        &self,
        change: PolicyChange,
        options: &WriteOptions,
        writer: Writer,
        restores: bool,
    ) -> Result<Written, Refusal> {
        self.check_writer()?;
        for _ in 0..ATTEMPTS {
            if let Some(written) = self.try_write(change.clone(), options, writer.clone(), restores).await? {
                return Ok(written);
            }
        }
        Err(Refusal::conflict("Conflict", "other objects keep changing, so this write cannot be checked; try again"))
    }

    /// `None`: nothing was written, because the change was checked against objects that have changed since.
    async fn try_write(
        &self,
        change: PolicyChange,
        options: &WriteOptions,
        writer: Writer,
        restores: bool,
    ) -> Result<Option<Written>, Refusal> {
        let (Writer { owner, by, token }, at) = (writer, self.now());
        let policy = self.raft();
        let machine = policy.machine();
        let before = machine.policy().clone();
        // The annotation that forces a custom resource may be older than the loss, so it is no consent.
        if before.revision == 0 && !(options.force && owner == Owner::Admin) {
            self.agreement.check_first_write(restores.then_some(&owner))?;
        }
        let (after, edits) = (preview(&before, &change), Edits::new(&before, &change));
        let (mut warnings, mut unforced) = (Vec::new(), Vec::new());
        if let PolicyChange::Apply(objects) = &change {
            warnings = self.check_reach(&after, objects, at)?;
            let overlapping = after.overlapping(objects);
            warnings.extend(super::warnings::of(&self.catalog.snapshot(), &overlapping, objects));
            unforced.extend(drains(objects).filter(|drain| !drain.spec.force).cloned());
            let conflicts = conflicts(&overlapping);
            for (key, conflict) in objects.iter().filter_map(|object| conflicts.get_key_value(&object.key())) {
                let messages = conflict.iter().map(status::conflict);
                warnings.extend(messages.map(|message| format!("{key} is Conflicted: {message}")));
            }
        }
        let unchanged = |key: &str| {
            let (old, new) = (before.objects.get(key), after.objects.get(key));
            old.zip(new).is_some_and(|(old, new)| old.object == new.object)
        };
        let fleet = self.federation.fleet().borrow().clone();
        if let PolicyChange::Apply(objects) = &change {
            let mut changed = objects.iter().filter(|object| !unchanged(&object.key()));
            changed.try_for_each(|object| {
                // A guard that is stored already must not block a rollback, or `--now`.
                let has_guard = before.objects.get(&object.key()).is_some_and(|it| it.object.guard().is_some());
                check_readable(&if has_guard { object.without_guard() } else { object.clone() }, &fleet)?;
                check_zone(object, &fleet)
            })?;
        }
        let objects = change.keys().into_iter().map(|key| {
            let change = match (before.objects.get(&key), after.objects.get(&key)) {
                (None, Some(_)) => "created",
                _ if unchanged(&key) => "unchanged",
                (_, Some(_)) => "changed",
                (_, None) => "deleted",
            };
            WrittenObject { key, change, staged: false }
        });
        let mut objects = Vec::from_iter(objects);
        let dry_run = options.dry_run;
        let take_over = self.are_abandoned(&before, &change, &owner);
        let expected_revision = options.expect_revision;
        // The leader adds the cluster's identity.
        let mut verified = Box::<Verified>::default();
        verified.token = token;
        let (verified, rollouts, undoes) = (Some(verified), Vec::new(), options.undoes);
        let mut command = Command { change, expected_revision, owner, take_over, by, at, verified, rollouts, undoes };
        let unstaged = machine.precheck(&command);
        let staged = stage(&mut command, &edits, options, &machine, &self.topology.borrow().clone())?;
        let (mut harms, is_in_rollout) = (Vec::new(), !command.rollouts.is_empty() || staged.joined.is_some());
        match unstaged {
            // The command of a rollout does not name its objects, so the machine would not check them.
            Some(Outcome::Owned { key, owner }) if is_in_rollout => return Err(owned(&key, &owner)),
            Some(Outcome::Conflict { key, found }) if is_in_rollout => {
                return Err(conflict(&key, found, expected_revision));
            }
            None if staged.joined.is_none() => harms = self.harms(&before, &edits).await?,
            _ => {}
        }
        if staged.is_guarded && !options.force && !harms.is_empty() {
            return Err(predicted_harm(harms));
        }
        if let Some(key) = staged.keys.first() {
            check_feature(key, Guard::FEATURE, "is staged by `rollout`", "apply it at once with `--now`", &fleet)?;
        }
        objects.iter_mut().for_each(|object| object.staged = staged.keys.contains(&object.key));
        warnings.extend(harms.iter().cloned().chain(staged.warnings));
        check_size(&command)?;
        let outcome = if dry_run {
            machine.precheck(&command).unwrap_or(Outcome::Unchanged { revision: before.revision })
        } else {
            let began = tokio::time::Instant::now();
            let outcome = if is_in_rollout {
                policy.submit_as_of(command, before.revision).await?
            } else {
                policy.submit(command, (!unforced.is_empty()).then_some(before.revision)).await?
            };
            if matches!(outcome, Outcome::Applied { .. }) {
                self.timings.commit.observe(began.elapsed().as_secs_f64());
            }
            outcome
        };
        match outcome {
            Outcome::Applied { revision } | Outcome::Unchanged { revision } => {
                warnings.extend(self.concurrent_drain_warning(&unforced, before.revision + 1..revision, at));
                warnings.extend(self.divergence_warning());
                let rollout = staged.joined.or((!staged.keys.is_empty() && !dry_run).then_some(revision));
                Ok(Some(Written { revision, dry_run, objects, warnings, harms, rollout }))
            }
            Outcome::Conflict { found, .. } if (is_in_rollout || !unforced.is_empty()) && found > before.revision => {
                Ok(None)
            }
            Outcome::NotFound { key } => Err(self.no_such(&key)),
            Outcome::Owned { key, owner } => Err(owned(&key, &owner)),
            Outcome::Conflict { key, found } => Err(conflict(&key, found, options.expect_revision)),
            Outcome::Nothing => {
                Err(Refusal::conflict("Nothing", "the Raft leader did not treat the request as a policy change"))
            }
        }
    }

    /// Whether `change` touches objects of other owners, all of which have given up ownership.
    fn are_abandoned(&self, set: &PolicySet, change: &PolicyChange, writer: &Owner) -> bool {
        let inputs = self.catalog.snapshot();
        let abandoned = |owner: &Owner| match owner {
            Owner::Admin => false,
            Owner::Kubernetes(cluster) => has_released(&inputs, cluster),
        };
        let keys = change.keys();
        let owners = keys.iter().filter_map(|key| set.objects.get(key)).map(|stored| &stored.owner);
        let mut others = owners.filter(|owner| *owner != writer).peekable();
        // Request no takeover if there is nothing to take over, so that a concurrent write keeps its owner.
        others.peek().is_some() && others.all(abandoned)
    }

    /// Names the clusters that a write may not reach, because their policy is not a copy of this cluster's.
    fn divergence_warning(&self) -> Option<String> {
        let clusters = self.agreement.clusters();
        let names = Vec::from_iter(clusters.keys().map(ClusterName::as_str)).join(", ");
        (!clusters.is_empty()).then(|| {
            format!(
                "this may not take effect in {names}, whose policy differs from this cluster's; see `portolan status`"
            )
        })
    }

    /// Rejects Drains that would leave a service without ready endpoints. Forced Drains only get a warning.
    fn check_reach(&self, after: &PolicySet, objects: &[PolicyObject], now: Timestamp) -> Result<Vec<String>, Refusal> {
        let inputs = self.catalog.snapshot();
        let (forced, not_forced): (Vec<&Drain>, Vec<&Drain>) = drains(objects).partition(|drain| drain.spec.force);
        if let Some(problem) = self.stranded(after, &not_forced, now) {
            return Err(problem.refusal());
        }
        let mut warnings = Vec::from_iter(self.stranded(after, &forced, now).map(|problem| problem.to_string()));
        for drain in drains(objects) {
            let unknown = unknown_services(&inputs, &drain.spec);
            warnings.extend(unknown.iter().map(|service| format!("no cluster has a service {service}")));
            let is_left = |name: &ClusterName| match &drain.spec.scope {
                Scope::Region(region) => inputs.topology.cluster(name).is_some_and(|it| it.region == *region),
                scope => *scope == Scope::Cluster(name.clone()),
            };
            let doubts = incidents::doubts(self.federation.exchange(), &inputs.remote);
            warnings.extend(doubts.filter(|(cluster, _)| !is_left(cluster)).map(|(_, doubt)| doubt));
        }
        Ok(warnings)
    }

    /// The services that `drains` leave without endpoints, if there are any.
    fn stranded(&self, after: &PolicySet, drains: &[&Drain], now: Timestamp) -> Option<Problem> {
        if drains.is_empty() {
            return None;
        }
        let inputs = self.catalog.snapshot();
        let callers = self.callers(&inputs);
        let local = self.stranded_beside_local_drains((&inputs, &callers), after, drains, now);
        Problem::new(&stranded(&inputs, &callers, after, drains, now), local)
    }

    /// A leader that runs 0.1.0 or 0.1.1 commits `drains` although another Drain was written at a revision `between` their
    /// check and their commit. They are then checked again.
    fn concurrent_drain_warning(&self, drains: &[Drain], between: Range<u64>, now: Timestamp) -> Option<String> {
        let set = self.raft().applied().borrow().clone();
        let mut all = set.objects.iter().filter(|(_, it)| matches!(it.object, PolicyObject::Drain(_)));
        let (other, _) = all.find(|(_, stored)| between.contains(&stored.revision))?;
        let problem = self.stranded(&set, &Vec::from_iter(drains), now)?;
        Some(format!("{other} was written at the same time, and with it {problem}; end one of them"))
    }

    pub fn no_such(&self, key: &str) -> Refusal {
        let set = self.raft().applied().borrow().clone();
        let nearest = portolan_topology::diagnostic::nearest(key, set.objects.keys().map(String::as_str));
        let hint = nearest.map_or(String::new(), |nearest| format!("; did you mean `{nearest}`?"));
        Refusal::not_found(format!("{key} not found{hint}"))
    }
}

/// Whether `cluster` has stopped being a config cluster and knows it. A live cluster with a different topology may
/// still act as one, and the two owners would take the objects from each other until their topologies match.
fn has_released(inputs: &Inputs, cluster: &ClusterName) -> bool {
    let topology = &inputs.topology;
    let agrees = || match inputs.remote.clusters.get(cluster) {
        _ if *cluster == inputs.cluster => true,
        Some(other) => other.liveness == Liveness::Failed || other.topology_hash == Some(topology.hash),
        None => false,
    };
    !topology.is_config(cluster) && (topology.cluster(cluster).is_none() || agrees())
}

fn drains(objects: &[PolicyObject]) -> impl Iterator<Item = &Drain> {
    objects.iter().filter_map(|object| match object {
        PolicyObject::Drain(drain) => Some(drain),
        PolicyObject::TrafficPolicy(_) => None,
    })
}

/// The set after `change`. A new object counts as newer than all existing ones.
pub(super) fn preview(before: &PolicySet, change: &PolicyChange) -> PolicySet {
    let mut after = before.clone();
    match change {
        PolicyChange::Apply(objects) => {
            for object in objects {
                let created = before.objects.get(&object.key()).map_or(u64::MAX, |stored| stored.created);
                let (by, at) = (String::new(), Timestamp::UNIX_EPOCH);
                let (key, object, owner) = (object.key(), object.clone(), Owner::default());
                let stored = StoredPolicy { object, owner, created, revision: u64::MAX, by, at };
                after.objects.insert(key, stored.into());
            }
        }
        PolicyChange::Delete(keys) => {
            for key in keys {
                after.objects.remove(key);
            }
        }
    }
    after
}

/// Rejects a field unless every cluster is known to read it. An older one would store the object without it.
pub(super) fn check_readable(object: &PolicyObject, fleet: &Fleet) -> Result<(), Refusal> {
    object.gates().into_iter().try_for_each(|(gate, fields)| {
        let what = format!("sets `{}`", fields.join("` and `"));
        check_feature(&object.key(), gate.feature, &what, gate.instead, fleet)
    })
}

/// Rejects a Drain of a zone whose name some cluster may be unable to read. Its Raft log would stop at that entry.
fn check_zone(object: &PolicyObject, fleet: &Fleet) -> Result<(), Refusal> {
    let PolicyObject::Drain(drain) = object else { return Ok(()) };
    match &drain.spec.scope {
        Scope::Zone(zone) if !zone.is_dns_label() => {
            let what = format!("names the zone `{zone}`");
            check_feature(&object.key(), POLICY_ZONE_NAMES, &what, "drain a cluster or a region", fleet)
        }
        _ => Ok(()),
    }
}

fn check_feature(key: &str, feature: &str, what: &str, instead: &str, fleet: &Fleet) -> Result<(), Refusal> {
    let lacking = fleet.lacking(feature);
    if lacking.is_empty() {
        return Ok(());
    }
    let describe = |cluster: &ClusterName| match fleet.clusters.get(cluster).and_then(|status| status.build.as_ref()) {
        Some(build) => format!("{cluster} (version {})", Vec::from_iter(build.versions.iter().cloned()).join(" and ")),
        None => format!("{cluster} (not heard from)"),
    };
    let error = format!(
        "{key} {what}, which these clusters are not known to support: {}. Nothing was written. Upgrade all of their \
         replicas, or {instead}",
        lacking.iter().map(describe).collect::<Vec<_>>().join(", ")
    );
    let clusters: Vec<String> = lacking.iter().map(ToString::to_string).collect();
    Err(Refusal::conflict("UnsupportedField", error).with("key", key).with("clusters", clusters))
}

fn check_size(command: &Command) -> Result<(), Refusal> {
    if serde_json::to_vec(command).map_err(Refusal::invalid)?.len() <= LARGEST_CHANGE {
        return Ok(());
    }
    Err(Refusal::invalid(format!("the change is larger than {} MiB: split the file", LARGEST_CHANGE >> 20)))
}

fn predicted_harm(harms: Vec<String>) -> Refusal {
    let error = format!(
        "{}. Nothing was written, because `rollout` guards this policy; `--force` overrides that",
        harms.join("; ")
    );
    Refusal::conflict("PredictedHarm", error).with("harms", harms)
}

pub(super) fn owned(key: &str, owner: &Owner) -> Refusal {
    let fix = match owner {
        Owner::Admin => format!("release it with `portolan policy delete {key}`"),
        Owner::Kubernetes(_) => "change or delete the object there, with kubectl".to_owned(),
    };
    let error = format!("{key} is owned by {owner} and can be changed only there: {fix}");
    Refusal::conflict("Owned", error).with("key", key).with("owner", owner.to_string())
}

fn conflict(key: &str, found: u64, expected: Option<u64>) -> Refusal {
    let is = if found == 0 { format!("{key} does not exist") } else { format!("{key} is at revision {found}") };
    let wanted = match expected {
        Some(0) => "but was expected not to exist".to_owned(),
        Some(expected) => format!("but revision {expected} was expected"),
        None => "but another was expected".to_owned(),
    };
    let error = format!("{is}, {wanted}; nothing was written. Read the object again and retry");
    Refusal::conflict("Conflict", error).with("key", key).with("found", found)
}

#[cfg(test)]
mod tests {
    use portolan_topology::policy::model::parse;
    use std::sync::Arc;

    use portolan_federation::fleet::{Build, ClusterStatus, FEATURES};

    use super::super::drain::fixtures::inputs;
    use super::*;

    #[test]
    fn a_cluster_has_released_its_objects_once_it_knows_that_it_is_not_a_config_cluster() {
        let mut inputs = inputs(&["use1-b/a", "usw1-a/d"], &["usw1-a"]);
        let released = |inputs: &Inputs| {
            let names = ["use1-a", "use1-b", "euw1-a", "usw1-a", "gone"];
            names.into_iter().filter(|name| has_released(inputs, &name.parse().unwrap())).collect::<Vec<_>>()
        };
        // The local cluster, a failed one, and one that is not in the topology.
        assert_eq!(released(&inputs), ["use1-a", "usw1-a", "gone"]);
        let hash = Some(inputs.topology.hash);
        for other in Arc::make_mut(&mut inputs.remote).clusters.values_mut() {
            Arc::make_mut(other).topology_hash = hash;
        }
        assert_eq!(released(&inputs), ["use1-a", "use1-b", "usw1-a", "gone"]);
    }

    #[test]
    fn a_field_is_refused_until_every_cluster_is_known_to_read_it() {
        let status = |build: Option<(&str, &[&str])>| {
            let mut status = ClusterStatus::default();
            status.build = build.map(|(version, features)| {
                let mut build = Build::default();
                build.versions.insert(version.to_owned());
                build.features.extend(features.iter().map(ToString::to_string));
                build
            });
            status
        };
        let text = "{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {name: p, namespace: shop}, \
                    spec: {targetRefs: [{kind: Namespace, name: shop}], pathHealth: Off}}";
        let object = parse("test", text, None).unwrap().remove(0);
        let mut fleet = Fleet::default();
        fleet.clusters.insert("new".parse().unwrap(), status(Some(("0.2.0", FEATURES))));
        check_readable(&object, &fleet).unwrap();
        fleet.clusters.insert("old".parse().unwrap(), status(Some(("0.1.0", &[]))));
        fleet.clusters.insert("silent".parse().unwrap(), status(None));
        let refusal = check_readable(&object, &fleet).unwrap_err();
        let wanted = "TrafficPolicy/shop/p sets `pathHealth`, which these clusters are not known to support: \
                      old (version 0.1.0), silent (not heard from).";
        assert!(refusal.to_string().starts_with(wanted), "{refusal}");
        assert_eq!(refusal.details[1], ("clusters", ["old", "silent"].as_slice().into()));
    }

    #[test]
    fn a_zone_name_that_is_no_dns_label_is_refused_while_a_cluster_may_not_read_it() {
        let check = |zone: &str, fleet: &Fleet| {
            let text = format!(
                "{{apiVersion: portolan.dev/v1alpha1, kind: Drain, metadata: {{name: d}}, \
                 spec: {{scope: {{zone: '{zone}'}}, reason: r}}}}"
            );
            check_zone(&parse("test", &text, None).unwrap()[0], fleet).map_err(|refusal| refusal.reason())
        };
        let mut fleet = Fleet::default();
        assert_eq!(check("AD_1", &fleet), Ok(()));
        fleet.clusters.insert("silent".parse().unwrap(), ClusterStatus::default());
        let checked = ["ad-1", "AD_1", "east:ad-1"].map(|zone| check(zone, &fleet));
        assert_eq!(checked, [Ok(()), Err("UnsupportedField"), Err("UnsupportedField")]);
    }

    #[test]
    fn a_change_that_does_not_fit_into_one_message_is_refused() {
        let check = |length| {
            let change = PolicyChange::Delete(vec!["x".repeat(length)]);
            let (by, at) = (String::new(), Timestamp::UNIX_EPOCH);
            let command = Command {
                change,
                expected_revision: None,
                owner: Owner::Admin,
                take_over: false,
                by,
                at,
                verified: None,
                rollouts: Vec::new(),
                undoes: None,
            };
            check_size(&command).map_err(|refused| refused.to_string())
        };
        assert_eq!(check(LARGEST_CHANGE - 1_000), Ok(()));
        assert_eq!(check(LARGEST_CHANGE), Err("the change is larger than 2 MiB: split the file".to_owned()));
    }
}
