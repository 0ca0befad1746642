//! Summarizes this cluster's incidents for the other clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use portolan_core::incidents::{self, Incident, Lists, SOURCE_STALE};
use portolan_federation::clock;
use portolan_federation::remote_state::Remote;
use portolan_topology::estimate::PathState;
use portolan_topology::names::ClusterName;
use portolan_xds::resources::name::ResourceName;
use tokio::time::sleep;

use super::Admin;
use super::model::{PathShown, Problem};
use super::problems::outages::is_absent;

const INTERVAL: Duration = Duration::from_secs(2);
/// A shorter silence of the source is a reconnection.
const SILENCE: SignedDuration = SignedDuration::from_secs(10);
/// A path that is suspect for less time may have had a hiccup.
const LASTING_MS: u64 = 5_000;

const PATH_AVOIDED: &str = "path_avoided";
const PATH_UNHEALTHY: &str = "path_unhealthy";
const BACKEND_MISSING: &str = "backend_missing";

pub(super) async fn run(admin: Arc<Admin>) {
    let mut began = BTreeMap::new();
    loop {
        let (now, before) = (admin.policy.now(), std::mem::take(&mut began));
        let mut all = admin.own_incidents(group_by_destination);
        incidents::shorten(&mut all);
        for incident in all.iter_mut().flatten() {
            // A message starts with its subject, and its figures change.
            let key = (incident.kind.clone(), incident.message.split(' ').next().map(str::to_owned));
            incident.since = *began.entry(key.clone()).or_insert(before.get(&key).copied().unwrap_or(now));
        }
        incidents::gossip(admin.federation.exchange(), &all);
        sleep(INTERVAL).await;
    }
}

/// Unhealthy paths that make one incident.
type Group<'a> = Vec<&'a PathShown>;

fn group_by_destination(paths: Group<'_>) -> Vec<Group<'_>> {
    group(paths, |path| (!is_avoided(path), path.status.destination.clone()))
}

fn group_by_service(paths: Group<'_>) -> Vec<Group<'_>> {
    group(paths, |path| (!is_avoided(path), path.status.destination.clone(), path.service.clone()))
}

fn group<K: Ord>(paths: Group<'_>, key: fn(&PathShown) -> K) -> Vec<Group<'_>> {
    let mut groups: BTreeMap<K, Group<'_>> = BTreeMap::new();
    paths.into_iter().for_each(|path| groups.entry(key(path)).or_default().push(path));
    groups.into_values().collect()
}

pub(super) fn is_incident(PathShown { status, .. }: &PathShown) -> bool {
    match status.state {
        PathState::Suspect => status.for_ms >= LASTING_MS,
        state => matches!(state, PathState::Degraded | PathState::Unreachable),
    }
}

fn is_avoided(PathShown { status, .. }: &PathShown) -> bool {
    status.enforced && status.state != PathState::Suspect
}

impl Admin {
    /// The incidents of this cluster, without a limit, and those that the others gossip.
    pub(super) fn all_incidents(&self) -> Vec<Incident> {
        let others = self.catalog.with_inputs(|inputs| self.incidents_elsewhere(&inputs.remote));
        self.own_incidents(group_by_service).into_iter().flatten().chain(others).collect()
    }

    /// Those that other replicas and clusters report.
    pub(super) fn incidents_elsewhere(&self, remote: &Remote) -> Vec<Incident> {
        let exchange = self.federation.exchange();
        [incidents::of_replicas(exchange, &self.cluster), incidents::elsewhere(exchange, remote)].concat()
    }

    /// Most severe first.
    fn own_incidents(&self, group: fn(Group<'_>) -> Vec<Group<'_>>) -> Lists {
        let (source, paths) = (self.source_status.borrow().clone(), self.feedback.paths.borrow().clone());
        let is_silent = source.silent_since.is_some_and(|since| clock::now().duration_since(since) >= SILENCE);
        let stale = is_silent.then(|| format!("{} is unreachable, so its endpoints may be outdated", source.source));
        let problems = self.wrong_clock().into_iter().chain(self.outages.problems()).collect();
        let paths = paths.iter().filter(|it| is_incident(it));
        let now = self.policy.now();
        let missing = self.gateways.borrow().missing_backends();
        list(&self.cluster, stale, problems, group(paths.collect()), &missing, now)
    }
}

fn list(
    cluster: &ClusterName,
    stale_source: Option<String>,
    problems: Vec<Problem>,
    paths: Vec<Group<'_>>,
    missing_backends: &[String],
    now: Timestamp,
) -> Lists {
    let incident = |kind: &str, message: &str| Incident::new(cluster.clone(), kind, message, now);
    let of_problem = |Problem { kind, message, .. }| {
        let mut incident = incident(&kind, &message);
        incident.service = message.split(' ').next().and_then(|it| Some(it.parse::<ResourceName>().ok()?.service));
        incident
    };
    let of_paths = |paths: Group<'_>| {
        let (first, services) = (paths.first()?, BTreeSet::from_iter(paths.iter().map(|it| &it.service)).len());
        let more = if services > 1 { format!(" and {} more services", services - 1) } else { String::new() };
        let message = format!("{} for {}{more} is {}", first.status.destination, first.service, first.verdict());
        let mut incident = incident(if is_avoided(first) { PATH_AVOIDED } else { PATH_UNHEALTHY }, &message);
        incident.service = (services == 1).then(|| first.service.clone());
        incident.locality = Some(first.status.destination.clone());
        Some(incident)
    };
    let (absent, problems): (Vec<_>, Vec<_>) = problems.into_iter().partition(|it| is_absent(&it.message));
    let [problems, absent] = [problems, absent].map(|all| all.into_iter().map(of_problem));
    // Predictions depend on the first, so it is never cut off.
    let stale_source = stale_source.map(|message| incident(SOURCE_STALE, &message));
    let faults = stale_source.into_iter().chain(problems).chain(paths.into_iter().filter_map(of_paths));
    let backends = missing_backends.iter().map(|message| incident(BACKEND_MISSING, message));
    [faults.collect(), backends.chain(absent).collect()]
}

#[cfg(test)]
mod tests {
    use portolan_core::incidents::MAX_INCIDENTS;

    use super::*;
    use crate::admin::model::Severity;

    /// The kinds that are gossiped for a stale source, a missing backend, and so many failing and missing names.
    fn gossiped(failing: usize, missing: usize) -> Vec<String> {
        let problem = |kind: &str, message| Problem {
            kind: kind.to_owned(),
            severity: Severity::Error,
            message,
            fix: String::new(),
        };
        let missing = (0..missing).map(|n| problem("no_endpoints", format!("a{n}.shop does not exist, and clients")));
        let failing = (0..failing).map(|n| problem("errors_rising", format!("z{n}.shop fails")));
        let (cluster, outages) = ("a".parse().unwrap(), missing.chain(failing).collect());
        let mut found =
            list(&cluster, Some("silent".to_owned()), outages, Vec::new(), &[String::new()], Timestamp::MIN);
        incidents::shorten(&mut found);
        found.into_iter().flatten().map(|it| it.kind).collect()
    }

    #[test]
    fn missing_names_displace_nothing_and_a_long_list_says_that_it_is_cut() {
        let kinds = gossiped(1, 10_000);
        assert_eq!(kinds[..4], [SOURCE_STALE, "errors_rising", BACKEND_MISSING, "no_endpoints"]);
        assert_eq!(kinds[1 + MAX_INCIDENTS..], ["more"]);
    }

    #[test]
    fn other_incidents_do_not_displace_a_missing_name() {
        assert_eq!(gossiped(100, 1)[MAX_INCIDENTS - 1..], ["more", BACKEND_MISSING, "no_endpoints"]);
    }
}
