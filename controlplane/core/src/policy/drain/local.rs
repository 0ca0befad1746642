//! Validates a local drain like a Drain, and builds the command that retries a rejected Drain as a local drain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use portolan_federation::policy::model::PolicyChange;
use portolan_topology::diagnostic::nearest;
use portolan_topology::duration::DurationText;
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::policy::model::{PolicyObject, PolicySet};
use portolan_topology::policy::{Drain, DrainSpec};
use portolan_topology::view::Liveness;
use serde_json::{Value, json};

use super::problem::Problem;
use super::reach::{Callers, Stranded, stranded, stranded_at};
use super::spec_of;
use crate::catalog::model::Inputs;
use crate::overrides::{Active, Effect, MAX_DURATION, MAX_REASON, Override, one_line};
use crate::policy::write::preview;
use crate::policy::{PolicyService, Refusal};

impl PolicyService {
    /// The local drain whose Drain `spec` is `body`, and warnings about it. `active` are the overrides in effect.
    pub fn local_drain(&self, body: &[u8], by: String, active: &Active) -> Result<(Override, Vec<String>), Refusal> {
        let mut spec = spec_of(body)?;
        let reason = spec["reason"].as_str().unwrap_or_default().trim().to_owned();
        if let Some(fields) = spec.as_object_mut() {
            if let Some(field) = ["startTime", "endTime"].into_iter().find(|field| fields.contains_key(*field)) {
                let error = format!("a local drain has no `{field}`: it starts at once, and ends after `duration`");
                return Err(Refusal::invalid(error));
            }
            // A local drain is for emergencies, so unlike a Drain it needs no reason and has no ramp by default.
            if fields.get("reason").is_none_or(Value::is_string) {
                fields.insert("reason".to_owned(), json!("none"));
            }
            fields.entry("over").or_insert(json!("0s"));
        }
        let Drain { name, spec } = self.parse_drain(&spec)?;
        let drain = Drain { name: format!("local/{name}"), spec };
        let services = Vec::from_iter(BTreeSet::from_iter(drain.spec.services.iter().flatten().cloned()));
        self.require_services(&services)?;
        let warnings = self.check_local_reach(&drain, active)?;
        let Drain { name, spec: DrainSpec { scope, percent, over, restore_over, .. } } = drain;
        let effect =
            Effect::Drain { scope, percent, over: DurationText(over), restore_over: DurationText(restore_over) };
        Ok((Override { name, effect, services, reason, by, at: self.now() }, warnings))
    }

    /// Rejects a service that no cluster is known to have.
    pub fn require_services(&self, services: &[ServiceId]) -> Result<(), Refusal> {
        let inputs = self.catalog.snapshot();
        let remote = inputs.remote.clusters.values().flat_map(|cluster| cluster.services.keys());
        let known: BTreeSet<_> = inputs.local.services.keys().chain(remote).collect();
        let Some(unknown) = services.iter().find(|service| !known.contains(service)) else { return Ok(()) };
        let known: Vec<_> = known.iter().map(ToString::to_string).collect();
        let fix = match nearest(&unknown.to_string(), known.iter().map(String::as_str)) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => "`portolan services` lists the known services".to_owned(),
        };
        Err(Refusal::not_found(format!("unknown service `{unknown}`; {fix}")))
    }

    /// Rejects a drain that leaves this cluster's clients without endpoints for a service. A forced drain only warns.
    fn check_local_reach(&self, drain: &Drain, active: &Active) -> Result<Vec<String>, Refusal> {
        let set = self.raft().applied().borrow().clone();
        let after = with_drains(&set, active.0.iter().filter_map(as_drain).chain([drain.clone()]));
        let inputs = self.catalog.snapshot();
        let callers = self.callers(&inputs);
        let mut stranded = stranded_at(&inputs, &callers, &after, &[drain], self.now());
        stranded.retain(|it| affects(it, &inputs, &self.cluster));
        match Problem::new(&stranded, BTreeMap::new()) {
            None => Ok(Vec::new()),
            Some(problem) if drain.spec.force => Ok(vec![problem.to_string()]),
            Some(problem) => Err(problem.refusal()),
        }
    }

    /// The services that `drains` leave without endpoints for the clients of a cluster, together with its local drains.
    pub(in crate::policy) fn stranded_beside_local_drains(
        &self,
        (inputs, callers): (&Inputs, &Callers),
        after: &PolicySet,
        drains: &[&Drain],
        now: Timestamp,
    ) -> BTreeMap<ServiceId, ClusterName> {
        let mut by_cluster: BTreeMap<ClusterName, Vec<Drain>> = BTreeMap::new();
        for local in self.overrides.list() {
            if let Some(mut drain) = as_drain(&local.spec) {
                drain.spec.end_time = now.checked_add(Duration::from_secs(local.expires_in_seconds)).ok();
                by_cluster.entry(local.cluster).or_default().push(drain);
            }
        }
        let remote = &inputs.remote.clusters;
        // A cluster that has failed has no clients.
        by_cluster.retain(|cluster, _| remote.get(cluster).is_none_or(|it| it.liveness != Liveness::Failed));
        let is_federated = |service: &ServiceId| {
            callers.exported.services.contains_key(service)
                || remote.values().any(|it| it.services.contains_key(service))
        };
        let mut found = BTreeMap::new();
        for (cluster, local) in by_cluster {
            for it in stranded(inputs, callers, &with_drains(after, local), drains, now) {
                if affects(&it, inputs, &cluster) && (cluster == self.cluster || is_federated(&it.service)) {
                    found.entry(it.service).or_insert_with(|| cluster.clone());
                }
            }
        }
        found
    }
}

/// Whether the clients of `cluster` are among those left without endpoints.
fn affects(stranded: &Stranded, inputs: &Inputs, cluster: &ClusterName) -> bool {
    if !stranded.clusters.is_empty() {
        return stranded.clusters.contains(cluster);
    }
    let cluster = inputs.topology.cluster(cluster);
    stranded.networks.is_empty() || cluster.is_some_and(|cluster| stranded.networks.contains(&cluster.network))
}

fn with_drains(set: &PolicySet, drains: impl IntoIterator<Item = Drain>) -> PolicySet {
    preview(set, &PolicyChange::Apply(drains.into_iter().map(PolicyObject::Drain).collect()))
}

fn as_drain(local: &Override) -> Option<Drain> {
    let Effect::Drain { scope, percent, over, restore_over } = local.effect.clone() else { return None };
    let spec = DrainSpec {
        scope,
        services: (!local.services.is_empty()).then(|| local.services.clone()),
        percent,
        over: over.0,
        restore_over: restore_over.0,
        start_time: None,
        end_time: None,
        force: true,
        reason: local.reason.clone(),
    };
    Some(Drain { name: local.name.clone(), spec })
}

/// The `drain --local` command equivalent to `spec`, starting at `now`. `given` is the spec as sent, without defaults.
pub(super) fn command(spec: &DrainSpec, given: &Value, now: Timestamp) -> String {
    let mut flags: Vec<_> = spec.services.iter().flatten().map(|service| ("service", service.to_string())).collect();
    flags.extend((spec.percent < 100).then(|| ("percent", spec.percent.to_string())));
    flags.extend((!spec.over.is_zero()).then(|| ("over", DurationText(spec.over).to_string())));
    flags.extend(
        given["restoreOver"].is_string().then(|| ("restore-over", DurationText(spec.restore_over).to_string())),
    );
    if let Some(end) = spec.end_time {
        let minutes = u64::try_from(end.as_second() - now.as_second()).unwrap_or_default().div_ceil(60).max(1);
        flags.push(("for", DurationText(Duration::from_secs(60 * minutes).min(MAX_DURATION)).to_string()));
    }
    flags.push(("reason", one_line(spec.reason.trim()).chars().take(MAX_REASON).collect()));
    let flags: String = flags.iter().map(|(name, value)| shell_flag(name, value)).collect();
    format!("portolan drain {} --local{}{flags}", spec.scope, if spec.force { " --force" } else { "" })
}

/// ` --NAME VALUE`, quoted for a POSIX shell.
pub fn shell_flag(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    if !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:/@".contains(c)) {
        format!(" --{name}{separator}{value}")
    } else {
        format!(" --{name}{separator}'{}'", value.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_command_keeps_every_setting_and_quotes_the_reason() {
        let now = Timestamp::UNIX_EPOCH;
        let mut spec = DrainSpec {
            scope: "region=us-east".parse().unwrap(),
            services: None,
            percent: 100,
            over: Duration::ZERO,
            restore_over: Duration::from_secs(30),
            start_time: None,
            end_time: None,
            force: false,
            reason: "INC-7".to_owned(),
        };
        assert_eq!(command(&spec, &json!({}), now), "portolan drain region=us-east --local --reason INC-7");
        spec.services = Some(vec!["cart.shop".parse().unwrap(), "pay.shop".parse().unwrap()]);
        (spec.percent, spec.over, spec.force) = (40, Duration::from_secs(300), true);
        spec.reason = "-it's $down\nagain".to_owned();
        for (seconds, duration) in [(5_399, "90m"), (-5, "1m"), (99_999_999, "168h")] {
            spec.end_time = Some(Timestamp::from_second(seconds).unwrap());
            let expected = format!(
                "portolan drain region=us-east --local --force --service cart.shop --service pay.shop --percent 40 \
                 --over 5m --restore-over 30s --for {duration} --reason='-it'\\''s $down again'"
            );
            assert_eq!(command(&spec, &json!({"restoreOver": "30s"}), now), expected);
        }
    }
}
