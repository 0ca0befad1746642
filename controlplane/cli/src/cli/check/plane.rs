//! Evaluates the status of a running control plane. Pure.

use portolan_server::admin::model::{Extension, Incident, Problem, Severity, Status};
use portolan_server::admin::words::{self, age};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;

use super::finding::Finding;

/// This program's version.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Evaluates one control plane. `topology` is the file that the cluster should run, if one was given.
pub(super) fn evaluate(status: &Status, topology: Option<&Topology>) -> Vec<Finding> {
    let mut findings = vec![version(status), ready(status), source(status), policy(status)];
    findings.extend(running_topology(status, topology));
    findings.extend(status.clusters.iter().filter(|cluster| !cluster.own).map(|cluster| {
        let name = &cluster.name;
        let heard = cluster
            .heard_ms
            .map_or("no heartbeat received".to_owned(), |ago| format!("last heartbeat {} ago", age(ago)));
        let next = format!("portolan explain cluster={name}");
        match cluster.state {
            Liveness::Fresh => Finding::good("clusters", format!("{name} is reachable")),
            Liveness::Suspect => Finding::warning("clusters", format!("{name} is suspect: {heard}"), next),
            Liveness::Stale | Liveness::Isolated if cluster.heard_ms.is_some() => {
                Finding::warning("clusters", format!("{name} is not responding: {heard}"), next)
            }
            Liveness::Stale | Liveness::Isolated | Liveness::Failed => {
                Finding::bad("clusters", format!("{name} is unreachable: {heard}"), next)
            }
        }
    }));
    findings
}

/// Warns if policy custom resources have no effect because the topology has no config cluster.
pub(super) fn objects(status: &Status) -> Option<Finding> {
    let seen = "TrafficPolicies and Drains in Kubernetes have no effect: the topology has no config cluster";
    let fix = "add config: true to one cluster's controlPlane; until then use portolan policy apply";
    status.policy.config.is_empty().then(|| Finding::warning("policy", seen, fix))
}

pub(super) fn problem(Problem { kind, severity, message, fix, .. }: Problem) -> Finding {
    let seen = format!("{kind}: {message}");
    match severity {
        Severity::Error => Finding::bad("problem", seen, fix),
        _ => Finding::warning("problem", seen, fix),
    }
}

pub(super) fn incident(incident: &Incident, fails: bool) -> Finding {
    let (seen, next) = (words::status::incident(incident), format!("run portolan status against {}", incident.cluster));
    if fails { Finding::bad("incident", seen, next) } else { Finding::warning("incident", seen, next) }
}

/// Warns of overloaded clusters, unhealthy paths, and clusters whose incidents are unknown.
pub(super) fn federation(extension: &Extension) -> Vec<Finding> {
    let overload = |seen| Finding::warning("capacity", seen, "add pods there; portolan explain shows who calls them");
    let unknown = |seen| Finding::warning("incident", seen, "run portolan check against each of them");
    let path = |seen| Finding::warning("path", seen, "portolan status names the services and the evidence");
    words::status::overloads(extension)
        .map(overload)
        .chain(words::status::unhealthy_destinations(extension).map(path))
        .chain(words::status::blind_spots(extension).map(unknown))
        .collect()
}

fn version(status: &Status) -> Finding {
    let (node, theirs) = (&status.node, &status.version);
    if theirs == VERSION {
        Finding::good("version", format!("{node} runs {theirs}, the same version as this program"))
    } else {
        let fix = "use the same version on both sides; responses may not parse";
        Finding::warning("version", format!("{node} runs {theirs}, this program is {VERSION}"), fix)
    }
}

fn ready(status: &Status) -> Finding {
    if status.not_ready.is_empty() {
        return Finding::good("readiness", format!("{} is ready", status.node));
    }
    let left: Vec<_> = status.not_ready.iter().map(String::as_str).collect();
    Finding::bad(
        "readiness",
        format!("{} is waiting for: {}", status.node, left.join(", ")),
        "portolan status shows details",
    )
}

fn source(status: &Status) -> Finding {
    match status.source.errors.iter().next() {
        None => Finding::good("source", status.source.source.clone()),
        Some((what, error)) => Finding::bad(
            "source",
            format!("{what}: {} ({} in total)", first_line(error), status.source.errors.len()),
            "portolan status lists all errors; the last valid content remains in effect",
        ),
    }
}

fn policy(status: &Status) -> Finding {
    let policy = &status.policy;
    if let Some(member) = status.nodes.iter().find(|node| node.seat && !node.reachable) {
        return Finding::bad(
            "policy",
            format!("read-only here: the Raft member, replica {}, is unreachable", member.name),
            "bring that replica back. Meanwhile write policy through another cluster; this one fetches it from the voters",
        );
    }
    match (&policy.group, &policy.leader) {
        (_, Some(leader)) => {
            let seen =
                format!("{leader} is the Raft leader, {} of {} voters reachable", policy.answering, policy.voters);
            if policy.answering == policy.voters {
                Finding::good("policy", seen)
            } else {
                Finding::warning("policy", seen, "portolan status shows which voters are unreachable")
            }
        }
        (None, None) => Finding::bad(
            "policy",
            "the Raft group has not formed yet",
            "it forms once all voters in the topology run with the same topology file; policy requires at least one \
             voter",
        ),
        // Its member has stopped or has not joined, so it knows nothing about a quorum.
        (Some(_), None) if policy.voters == 0 => Finding::bad(
            "policy",
            "read-only here: this cluster's Raft member is not part of the group",
            policy.trouble.as_deref().unwrap_or("see the control plane's log"),
        ),
        (Some(_), None) => Finding::bad(
            "policy",
            format!("read-only: no Raft leader, {} of {} voters reachable", policy.answering, policy.voters),
            "restore a quorum (a majority of the voters)",
        ),
    }
}

fn running_topology(status: &Status, given: Option<&Topology>) -> Vec<Finding> {
    let ours = &status.topology;
    let mut findings = Vec::new();
    if let Some(error) = &ours.file.error {
        let fix = "fix the file; the previous topology remains in effect";
        findings.push(Finding::bad("topology", first_line(error), fix));
    }
    let given = given.map(Topology::short_hash);
    // If the given file is the running topology, its warnings have already been reported.
    if given.as_ref() != Some(&ours.hash) {
        findings.extend(ours.file.warnings.iter().map(|warning| topology_warning("topology", warning)));
    }
    if let Some(given) = given.filter(|given| *given != ours.hash) {
        let seen = format!("{} runs {}, the file given here is {given}", status.cluster, ours.hash);
        findings.push(Finding::bad("topology", seen, "deploy this file to the cluster (helm upgrade)"));
    }
    for cluster in &status.clusters {
        if let Some(theirs) = cluster.topology.as_ref().filter(|theirs| **theirs != ours.hash) {
            let seen = format!("{} runs {theirs}, {} runs {}", cluster.name, status.cluster, ours.hash);
            findings.push(Finding::warning("topology", seen, "deploy the same file to both"));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::good(
            "topology",
            format!("{} {}, identical in all clusters that report one", ours.name, ours.hash),
        ));
    }
    findings
}

/// Converts a topology warning to a finding, without its source excerpt.
pub(super) fn topology_warning(what: &'static str, warning: &str) -> Finding {
    let seen = first_line(warning).replacen(": warning: ", ": ", 1);
    Finding::warning(what, seen, "portolan topology check shows the source line")
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unhealthy_path_of_this_cluster_is_a_warning_unless_it_is_brief_or_recovering() {
        let zone = json!({"region": "east", "zone": "e1", "cluster": "east-a"});
        let cases = [("unreachable", 0, 1), ("suspect", 9000, 1), ("suspect", 900, 0), ("recovering", 9000, 0)];
        for (state, for_ms, warnings) in cases {
            let path = json!({
                "service": "a.shop", "port": 80, "scope": "federation", "source": zone, "destination": zone, "state": state,
                "evidence": {"kind": "noConnection"}, "forMs": for_ms, "shareBefore": 1, "share": 0, "enforced": true,
            });
            let extension = serde_json::from_value(json!({"paths": [path, path]})).unwrap();
            assert_eq!(federation(&extension).len(), warnings, "{state} for {for_ms} ms");
        }
    }
}
