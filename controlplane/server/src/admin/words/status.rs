//! The problems that `portolan status` and the dashboard list.

use std::collections::{BTreeMap, BTreeSet};

use portolan_core::gateway::conditions::{Condition, Trouble};
use portolan_federation::fleet::INCIDENTS;
use portolan_federation::model::NodeShown;
use portolan_topology::names::ClusterName;
use portolan_topology::view::Liveness;

use super::{age, not_fresh};
use crate::admin::incidents::is_incident;
use crate::admin::model::{CurrentDrain, Extension, Incident, PathShown, Problem, RolloutShown, Severity, Status};
use crate::admin::problems::{CERTIFICATE_REJECTED, ERRORS_RISING, NO_ENDPOINTS};

/// A certificate needs attention if it expires within this many seconds.
pub const EXPIRES_SOON: i64 = 3 * 24 * 3600;

/// An unreachable control plane is reported only after this many seconds, to allow for a restart.
const RESTARTS: u64 = 10;

/// The maximum number of unhealthy paths that `status` lists without `-o wide`.
const MAX_PATHS: usize = 20;

/// The maximum number of outages that `status` lists without `-o wide`.
const MAX_OUTAGES: usize = 5;

/// The outages of this cluster and then of the others, one sentence each. The list is truncated unless `wide` is set.
pub fn outages(extension: &Extension, wide: bool) -> Vec<String> {
    let mut lines: Vec<String> = extension.problems.iter().filter(|it| is_outage(&it.kind)).map(problem).collect();
    lines.extend(extension.incidents.iter().filter(|it| is_outage(&it.kind)).map(incident));
    if !wide && lines.len() > MAX_OUTAGES {
        lines.truncate(MAX_OUTAGES);
        lines.push("there are more outages. Next: portolan status -o wide".to_owned());
    }
    lines
}

fn is_outage(kind: &str) -> bool {
    [NO_ENDPOINTS.name, ERRORS_RISING.name].contains(&kind)
}

/// Another cluster's incident, in one sentence.
pub fn incident(Incident { cluster, kind, message, since, .. }: &Incident) -> String {
    format!("{cluster} reports {kind}: {message}, since {}", since.strftime("%F %T UTC"))
}

/// A sentence about something that needs attention.
#[derive(Debug)]
pub(crate) struct Note {
    pub(crate) text: String,
    /// Whether it is about configuration, and not about something that is going wrong now.
    pub(crate) is_advice: bool,
    /// For how long it has been so, if its source knows.
    pub(crate) for_ms: Option<u64>,
}

impl Note {
    pub(crate) fn incident(text: String) -> Self {
        Self::lasting(text, None)
    }

    fn lasting(text: String, for_ms: Option<u64>) -> Self {
        Self { text, is_advice: false, for_ms }
    }

    fn advice(text: String) -> Self {
        Self { text, is_advice: true, for_ms: None }
    }
}

/// Everything but [`outages`] that needs attention, one sentence each. Long lists are truncated unless `wide` is set.
pub fn problems(status: &Status, extension: &Extension, wide: bool) -> Vec<String> {
    all_notes(status, extension, wide).into_iter().map(|note| note.text).collect()
}

pub(crate) fn all_notes(status: &Status, extension: &Extension, wide: bool) -> Vec<Note> {
    let overrides = extension.overrides.iter().map(|it| Note::incident(format!("local override in {it}")));
    let listed = extension.problems.iter().filter(|it| !is_outage(&it.kind));
    let listed = listed.map(|it| Note { is_advice: it.severity == Severity::Warning, ..Note::incident(problem(it)) });
    let elsewhere = incidents_elsewhere(extension, wide).into_iter().map(Note::incident);
    let rollouts = extension.rollouts.iter().filter(|it| it.is_running()).map(RolloutShown::progress);
    let drains = rollouts.chain(extension.drains.iter().map(drain)).chain(overloads(extension)).map(Note::incident);
    let problems = listed.chain(path_notes(extension, wide)).chain(elsewhere).chain(drains).chain(overrides);
    let problems = problems.chain(notes(status, extension)).chain(blind_spots(extension).map(Note::advice));
    problems.chain(service_notes(extension, wide).into_iter().map(Note::advice)).collect()
}

/// Those that are no outages. Every cluster with clients reports a failing zone, so the paths have a limit.
fn incidents_elsewhere(extension: &Extension, wide: bool) -> Vec<String> {
    let all = extension.incidents.iter().filter(|it| !is_outage(&it.kind));
    let (paths, others): (Vec<_>, Vec<_>) = all.partition(|it| it.locality.is_some());
    let listed = if wide { paths.len() } else { paths.len().min(MAX_PATHS) };
    let more = (listed < paths.len())
        .then(|| format!("other clusters report {} more paths. Next: portolan status -o wide", paths.len() - listed));
    others.into_iter().chain(paths.into_iter().take(listed)).map(incident).chain(more).collect()
}

fn drain(CurrentDrain { scope, services, phase, percent, reason, .. }: &CurrentDrain) -> String {
    let services = match &services[..] {
        [] => String::new(),
        [only] => format!(" for {only}"),
        [first, rest @ ..] => format!(" for {first} and {} more", rest.len()),
    };
    let state = match phase.as_str() {
        "Ramping" => format!("is being drained{services}, {percent}% so far"),
        "Restoring" => format!("is being restored{services}, and is still {percent}% drained"),
        _ => format!("has a drain of {percent}%{services}"),
    };
    format!("{scope} {state}: {}", reason.replace('\n', " "))
}

/// The clusters that get more calls than they can serve, one sentence each.
pub fn overloads(extension: &Extension) -> impl Iterator<Item = String> {
    let overloaded = extension.received.iter().filter(|(_, it)| it.percent > 100);
    overloaded.map(|(cluster, it)| format!("{cluster}: {} receives {}% of its capacity", it.service, it.percent))
}

/// Names the clusters that run a version which gossips no incidents.
pub fn blind_spots(extension: &Extension) -> Option<String> {
    let names = Vec::from_iter(extension.without_incidents().map(ClusterName::as_str)).join(", ");
    // An older server lists none of any cluster.
    let is_known = extension.fleet.values().any(|it| it.features.contains(INCIDENTS));
    (is_known && !names.is_empty())
        .then(|| format!("incidents in {names} are unknown here, because 0.1.2 and earlier do not gossip them"))
}

fn problem(Problem { kind, severity, message, fix }: &Problem) -> String {
    let severity = match severity {
        Severity::Error => "ERROR",
        Severity::Warning => "WARNING",
    };
    format!("{severity} {kind}: {message}. Fix: {fix}")
}

/// One sentence for each destination of this cluster's unhealthy paths. It has no figures, so all replicas give the same.
pub fn unhealthy_destinations(extension: &Extension) -> impl Iterator<Item = String> {
    let destinations = extension.paths.iter().filter(|it| is_incident(it)).map(|it| &it.status.destination);
    BTreeSet::from_iter(destinations).into_iter().map(|to| format!("calls to {to} have failed or been slow"))
}

fn path_notes(Extension { paths, .. }: &Extension, wide: bool) -> Vec<Note> {
    let mut zones: BTreeMap<_, (&PathShown, BTreeSet<_>)> = BTreeMap::new();
    for path in paths.iter().filter(|path| path.status.zone_wide) {
        zones.entry(&path.status.destination).or_insert((path, BTreeSet::new())).1.insert(&path.service);
    }
    let zone = |(zone, (path, services)): (_, (&PathShown, BTreeSet<_>))| {
        let text = format!("zone {zone} is {}; services affected: {}", path.verdict(), services.len());
        Note::lasting(text, Some(path.status.for_ms))
    };
    let paths: Vec<_> = paths.iter().filter(|path| wide || !path.status.zone_wide).collect();
    let listed = if wide { paths.len() } else { paths.len().min(MAX_PATHS) };
    let mut notes: Vec<Note> = zones.into_iter().map(zone).collect();
    notes.extend(paths[..listed].iter().map(|path| Note::lasting(path.to_string(), Some(path.status.for_ms))));
    if listed < paths.len() {
        let more = paths.len() - listed;
        notes.push(Note::incident(format!("{more} more paths are not healthy. Next: portolan status -o wide")));
    }
    notes
}

/// One line for each note, with the services that have it.
fn service_notes(extension: &Extension, wide: bool) -> Vec<String> {
    let mut by_note: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (service, notes) in &extension.service_notes {
        for note in notes {
            by_note.entry(note).or_default().push(service.to_string());
        }
    }
    let (most_services, most_notes) = if wide { (usize::MAX, usize::MAX) } else { (3, MAX_PATHS) };
    let line = |(note, services): (&&str, &Vec<String>)| match services.split_at_checked(most_services) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more: {note}", first.join(", "), rest.len()),
        _ => format!("{}: {note}", services.join(", ")),
    };
    let mut lines: Vec<String> = by_note.iter().take(most_notes).map(line).collect();
    if lines.len() < by_note.len() {
        lines.push(format!("{} more notes about services. Next: portolan status -o wide", by_note.len() - lines.len()));
    }
    lines
}

/// Warnings about the control plane's own certificate.
fn certificate(status: &Status, extension: &Extension) -> Vec<String> {
    let own = &status.certificate;
    // Servers before 0.1.2 do not list it as a problem.
    let unlisted = extension.problems.iter().all(|problem| problem.kind != CERTIFICATE_REJECTED.name);
    let in_force = own
        .error
        .iter()
        .filter(|_| unlisted)
        .map(|error| format!("{}; the previous certificate remains in use", first_line(error)));
    let interval = age(own.expires_in_seconds.unsigned_abs().saturating_mul(1_000));
    let when = match own.expires_in_seconds {
        ..0 => Some(format!("the certificate of {} expired {interval} ago", status.cluster)),
        0..EXPIRES_SOON => Some(format!("the certificate of {} expires in {interval}", status.cluster)),
        _ => None,
    };
    in_force.chain(when).collect()
}

/// Warnings about the replicas of the local cluster.
fn node_notes(nodes: &[NodeShown]) -> Vec<String> {
    let mut notes = Vec::new();
    for node in nodes.iter().filter(|node| !node.reachable) {
        let consequence = if node.seat { "; this cluster rejects policy writes until it returns" } else { "" };
        notes.push(format!("replica {} is unreachable{consequence}", node.name));
    }
    match nodes.iter().filter(|node| node.publisher).count() {
        0 if !nodes.is_empty() => {
            notes.push("this cluster has no publisher, so other clusters get no updates from it".to_owned())
        }
        0 | 1 => {}
        // This happens briefly during a handover, or while the replicas are partitioned from each other.
        _ => notes.push("this cluster has several publishers; other clusters use the newest".to_owned()),
    }
    notes
}

/// Warnings about clusters, replicas, the topology, the source, clients and policy.
fn notes(status: &Status, extension: &Extension) -> Vec<Note> {
    let mut notes = Vec::new();
    for cluster in status.clusters.iter().filter(|cluster| !cluster.own) {
        if let Some(used) = not_fresh(cluster, extension) {
            notes.push(Note::lasting(
                format!("{}: {used}. Next: portolan explain cluster={}", cluster.name, cluster.name),
                cluster.heard_ms,
            ));
        }
        // A cluster without heartbeats was reported above, so report failed connections only for a fresh one.
        let unreachable = status.unreachable.get(&cluster.name).filter(|it| it.seconds >= RESTARTS);
        if let Some(it) = unreachable.filter(|_| cluster.state == Liveness::Fresh) {
            let since = age(it.seconds.saturating_mul(1_000));
            let tunnel = extension.tunnels.get(&cluster.name);
            let lists = tunnel.map_or("are not updated".to_owned(), |via| format!("come through {via}"));
            notes.push(Note::incident(format!(
                "{}: heartbeats arrive, but {} has been unreachable for {since}, so its endpoint lists {lists}: \
                 {}. Check its controlPlane.address in the topology, and that firewalls allow connections from this cluster",
                cluster.name,
                it.address,
                first_line(&it.why)
            )));
        }
        if cluster.topology.as_ref().is_some_and(|theirs| *theirs != status.topology.hash) {
            notes.push(Note::advice(format!("{}: its topology differs from the local one", cluster.name)));
        }
    }
    for cluster in &status.clusters {
        // The responding replica's NACKs are reported separately below.
        let here = if cluster.own { status.clients_refusing } else { 0 };
        if let Some(refusing) = cluster.nacked.filter(|refusing| *refusing > here) {
            // Each replica lists only its own clients.
            let whose = if cluster.own { "--pod" } else { "--context" };
            notes.push(Note::incident(format!(
                "{}: {refusing} of its clients NACKed their configuration. Next: portolan clients {whose} NAME",
                cluster.name
            )));
        }
    }
    notes.extend(node_notes(&status.nodes).into_iter().map(Note::incident));
    for task in &status.not_ready {
        notes.push(Note::incident(format!("not ready: {task}")));
    }
    let topology = &status.topology.file;
    notes.extend(
        topology
            .error
            .iter()
            .map(|error| {
                format!(
                    "the topology file was rejected, and the previous version remains in effect: {}",
                    first_line(error)
                )
            })
            .map(Note::incident),
    );
    notes.extend(topology.warnings.iter().map(|warning| first_line(warning).to_owned()).map(Note::advice));
    notes.extend(
        status
            .source_silent_seconds
            .map(|seconds| {
                let silence = age(seconds.saturating_mul(1_000));
                format!(
                    "{}: fully or partly unreachable for {silence}; serving the last known state",
                    status.source.source
                )
            })
            .map(Note::incident),
    );
    notes.extend(
        status
            .source_remembered_seconds
            .map(|seconds| {
                let saved = age(seconds.saturating_mul(1_000));
                let source = &status.source.source;
                format!("{source}: not synced since the restart; serving the state saved {saved} ago")
            })
            .map(Note::incident),
    );
    notes.extend(
        status
            .source
            .errors
            .values()
            .map(|error| format!("{}; its last valid content remains in effect", first_line(error)))
            .map(Note::incident),
    );
    for (file, warnings) in &status.source.warnings {
        // Indented lines are excerpts.
        for warning in warnings.lines().filter(|line| !line.starts_with(' ')) {
            let has_file = warning.strip_prefix(file.as_str()).is_some_and(|rest| rest.starts_with(':'));
            notes.push(Note::advice(if has_file { warning.to_owned() } else { format!("{file}: {warning}") }));
        }
    }
    notes.extend(certificate(status, extension).into_iter().map(Note::incident));
    if !status.plaintext_from.is_empty() {
        let (at, from) = (status.addresses.xds_plaintext, status.plaintext_from.join(", "));
        let at = at.map_or(String::new(), |at| format!(" at {at}"));
        notes.push(Note::advice(format!("plaintext xDS is served{at} to {from}")));
    }
    for (service, duplicates) in &status.duplicates {
        for duplicate in duplicates {
            notes.push(Note::advice(format!(
                "{service}: duplicate address {} in {} and {}; served in {}",
                duplicate.address, duplicate.kept, duplicate.dropped, duplicate.kept
            )));
        }
    }
    for Trouble { object, condition } in &status.gateway_troubles {
        let Condition { r#type, reason, message, .. } = condition;
        notes.push(Note::advice(format!(
            "{object}: {type} {}, {reason}: {message}",
            if condition.status { "yes" } else { "no" }
        )));
    }
    if status.clients_refusing > 0 {
        notes.push(Note::incident(format!(
            "{} of {} clients NACKed their configuration. Next: portolan clients",
            status.clients_refusing, status.clients
        )));
    }
    let policy = &status.policy;
    notes.extend(policy.trouble.clone().map(Note::incident));
    if extension.policy_fetched {
        let revision = policy.revision;
        notes.push(Note::incident(format!(
            "policy: r{revision} came from another control plane, because Raft does not reach this one"
        )));
    }
    if extension.no_quorum {
        notes.push(Note::incident(format!(
            "policy: no quorum, read-only; {} of {} voters are reachable",
            policy.answering, policy.voters
        )));
    } else if policy.voters > 0 && policy.leader.is_none() && status.nodes.iter().all(|it| it.reachable || !it.seat) {
        notes.push(Note::incident(format!(
            "policy is read-only: no leader is known, {} of {} voters are reachable",
            policy.answering, policy.voters
        )));
    }
    notes
}

/// A diagnostic without the excerpt that follows it.
fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or(text)
}
