//! The overview of clusters and problems. Its size does not grow with the number of services.

use portolan_topology::names::Locality;
use serde_json::{Value, json};

use super::incidents;
use crate::admin::model::Extended;
use crate::admin::problems::NO_ENDPOINTS;
use crate::admin::words::status::{Note, all_notes};
use crate::admin::{Admin, words};

/// The maximum number of problems listed.
const MAX_PROBLEMS: usize = 200;

pub(super) fn of(admin: &Admin) -> Value {
    let status = admin.status();
    let [outages, current] = incidents::current(admin, &status);
    let Extended { base: status, mut extension } = status;
    let problems = truncated(all_notes(&status, &extension, false));
    // Of the notes about services, these are incidents.
    for (service, outflow) in admin.feedback.outflows.borrow().iter() {
        extension.service_notes.get_mut(service).into_iter().for_each(|notes| notes.retain(|note| note != outflow));
    }
    let advice = truncated(all_notes(&status, &extension, false).into_iter().filter(|note| note.is_advice).collect());
    let (inputs, incidents) = (admin.catalog.snapshot(), admin.all_incidents());
    let topology = &inputs.topology;
    let clusters = status.clusters.iter().map(|cluster| {
        let localities = cluster.zones.iter().filter_map(|zone| topology.locality(&cluster.name, Some(zone)));
        let localities: Vec<_> = localities.collect();
        let drains = extension.drains.iter().filter(|it| localities.iter().any(|locality| it.scope.contains(locality)));
        let endpoints = admin.endpoints_by_zone(&inputs, &cluster.name);
        let zone = |locality: &Locality| {
            let is_this = |zone: &Option<_>| topology.locality(&cluster.name, zone.as_ref()).as_ref() == Some(locality);
            let counts = endpoints.iter().find(|(zone, _)| is_this(zone)).map(|(_, it)| *it).unwrap_or_default();
            let trouble = incidents.iter().find(|it| it.is_at(locality));
            json!({
                "name": locality.zone,
                "ready": counts.ready,
                "total": counts.total,
                "trouble": trouble.map(|it| format!("{} reports: {}", it.cluster, it.message)),
                "isDrained": extension.drains.iter().any(|it| it.scope.contains(locality)),
            })
        };
        json!({
            "name": cluster.name,
            "region": cluster.region,
            "zones": cluster.zones,
            "zoneStates": Vec::from_iter(localities.iter().map(zone)),
            "own": cluster.own,
            "state": words::state(cluster, &extension),
            "heardMs": cluster.heard_ms,
            "ready": cluster.ready,
            "total": cluster.total,
            "drains": Vec::from_iter(drains.map(|it| it.scope.to_string())),
        })
    });
    let mut kinds = extension.problems.iter().map(|it| &it.kind).chain(extension.incidents.iter().map(|it| &it.kind));
    json!({
        "cluster": status.cluster,
        "node": status.node,
        "replicas": status.nodes.len().max(1),
        "version": status.version,
        "topology": status.topology.name,
        "regions": Vec::from_iter(topology.regions.iter().map(|region| &region.name)),
        "clusters": Vec::from_iter(clusters),
        "policy": status.policy,
        "noQuorum": extension.no_quorum,
        "clients": status.clients,
        "clientsRefusing": status.clients_refusing,
        "outages": incidents::json(&outages),
        "problems": Vec::from_iter(problems.iter().map(|note| &note.text)),
        "noEndpoints": kinds.any(|kind| kind == NO_ENDPOINTS.name),
        "incidents": incidents::json(&truncated(current)),
        "advice": Vec::from_iter(advice.iter().map(|note| &note.text)),
    })
}

fn truncated(mut notes: Vec<Note>) -> Vec<Note> {
    if notes.len() > MAX_PROBLEMS {
        let more = notes.split_off(MAX_PROBLEMS).len();
        notes.push(Note::incident(format!("{more} more. Next: portolan status")));
    }
    notes
}
