//! The overview of clusters and problems. Its size does not grow with the number of services.

use portolan_federation::clock;
use portolan_topology::policy::DrainSpec;
use portolan_topology::policy::model::PolicyObject;
use serde_json::{Value, json};

use crate::admin::model::Extended;
use crate::admin::problems::NO_ENDPOINTS;
use crate::admin::{Admin, words};

/// The maximum number of problems listed.
const MAX_PROBLEMS: usize = 200;

pub(super) fn of(admin: &Admin) -> Value {
    let Extended { base: status, extension } = admin.status();
    let (topology, policy) = admin.catalog.with_inputs(|inputs| (inputs.topology.clone(), inputs.policy.clone()));
    let now = clock::now();
    let objects = policy.iter().flat_map(|policy| policy.objects.values());
    let drains = objects.filter_map(|stored| match &stored.object {
        PolicyObject::Drain(drain) => Some(&drain.spec),
        PolicyObject::TrafficPolicy(_) => None,
    });
    let begun = |spec: &&DrainSpec| spec.start_time.is_none_or(|start| start <= now);
    let drains: Vec<_> = drains.filter(begun).filter(|spec| spec.end_time.is_none_or(|end| now < end)).collect();
    let clusters = status.clusters.iter().map(|cluster| {
        let localities = cluster.zones.iter().filter_map(|zone| topology.locality(&cluster.name, Some(zone)));
        let localities: Vec<_> = localities.collect();
        let drains = drains.iter().filter(|spec| localities.iter().any(|locality| spec.scope.contains(locality)));
        json!({
            "name": cluster.name,
            "region": cluster.region,
            "zones": cluster.zones,
            "own": cluster.own,
            "state": words::state(cluster, &extension),
            "heardMs": cluster.heard_ms,
            "ready": cluster.ready,
            "total": cluster.total,
            "drains": Vec::from_iter(drains.map(|spec| spec.scope.to_string())),
        })
    });
    let mut problems = words::status::problems(&status, &extension, false);
    if problems.len() > MAX_PROBLEMS {
        let more = problems.split_off(MAX_PROBLEMS).len();
        problems.push(format!("{more} more. Next: portolan status"));
    }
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
        "outages": words::status::outages(&extension, false),
        "noEndpoints": extension.problems.iter().any(|problem| problem.kind == NO_ENDPOINTS.name),
        "problems": problems,
    })
}
