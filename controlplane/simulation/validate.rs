//! Rejects a saved history that refers to something it does not have. Pure.

use crate::history::{Edit, Event, History, PORTS, Scope, TOPOLOGIES, Target, ZONES};

/// The first error, with its step.
pub fn validate(history: &History) -> Result<(), String> {
    let regions = history.clusters.iter().map(|cluster| cluster.region + 1).max().unwrap_or(0);
    if !history.clusters.iter().any(|it| it.voter) || history.clusters.iter().any(|it| it.replicas == 0) {
        return Err("clusters: expected at least one voter, and a replica in every cluster".to_owned());
    }
    if let Some(empty) = (0..regions).find(|region| history.clusters.iter().all(|it| it.region != *region)) {
        return Err(format!("clusters: none is in region {empty}; number the regions from 0, without gaps"));
    }
    let (cluster, region) =
        (|it: &usize| ("cluster", *it, history.clusters.len()), |it: &usize| ("region", *it, regions));
    let (zone, port) = (|it: &usize| ("zone", *it, ZONES.len()), |it: &usize| ("port", *it, PORTS.len()));
    let in_scope = |at: &usize, scope: &Scope| match scope {
        Scope::Region(it) => vec![cluster(at), region(it)],
        Scope::Cluster(it) => vec![cluster(at), cluster(it)],
        Scope::Zone(of, it) => vec![cluster(at), region(of), zone(it)],
    };
    for (number, step) in (1..).zip(&history.steps) {
        let references = match &step.event {
            Event::Scale { cluster: at, .. }
            | Event::Rollout { cluster: at, .. }
            | Event::Surge { cluster: at, .. }
            | Event::Weight { cluster: at, .. }
            | Event::Port { cluster: at, .. }
            | Event::Delete { cluster: at, .. }
            | Event::Export { cluster: at, .. }
            | Event::Restart { cluster: at, .. }
            | Event::Isolate { cluster: at, .. }
            | Event::FillDisk { cluster: at, .. }
            | Event::Source { cluster: at, .. }
            | Event::ClockStep { cluster: at, .. }
            | Event::Renew { cluster: at }
            | Event::Edit(Edit::Address { cluster: at } | Edit::Network { cluster: at, .. })
            | Event::Suspend { at, .. }
            | Event::Backup { at }
            | Event::Restore { at }
            | Event::Recover { at } => vec![cluster(at)],
            Event::Partition { from, to, .. } | Event::SlowLink { between: [from, to], .. } => {
                vec![cluster(from), cluster(to)]
            }
            Event::Topology { cluster: at, version } => vec![cluster(at), ("version", *version, TOPOLOGIES)],
            Event::Call { call, .. } => vec![cluster(&call.cluster), zone(&call.zone), port(&call.port)],
            Event::Policy { at, target, policy } => {
                let port = if let Target::Port(_, it) = target { Some(port(it)) } else { None };
                policy.iter().flat_map(|it| &it.allowed_regions).map(region).chain(port).chain([cluster(at)]).collect()
            }
            Event::Pods { scope, .. }
            | Event::Envoys { scope, .. }
            | Event::Rehearse { scope, .. }
            | Event::Edit(Edit::List { scope, .. }) => in_scope(&0, scope),
            Event::Ramp { scope, restart, .. } => in_scope(&restart.map_or(0, |(at, _)| at), scope),
            Event::Undrain { at, scope, .. } => in_scope(at, scope),
            Event::Drain { at, drain } => in_scope(at, &drain.scope),
            Event::Drains(drains) => drains.iter().flat_map(|(at, drain)| in_scope(at, &drain.scope)).collect(),
            Event::Route { route, .. } => {
                Vec::from_iter(route.map(|it| ("percentage", it.canary_percent as usize, 101)))
            }
            Event::Limit { limit, .. } if limit.per_second == 0 => {
                return Err(format!("step {number}: expected a limit of at least 1 call a second"));
            }
            Event::Latency { .. }
            | Event::Limit { .. }
            | Event::Leave { .. }
            | Event::Misbehave { .. }
            | Event::Heal
            | Event::Settle => Vec::new(),
        };
        if let Some((what, index, count)) = references.into_iter().find(|(_, index, count)| index >= count) {
            return Err(format!("step {number}: there is no {what} {index}; expected 0 to {}", count - 1));
        }
    }
    Ok(())
}
