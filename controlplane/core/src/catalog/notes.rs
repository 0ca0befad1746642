//! What `status` and `explain` report about a service: settings that do not apply, unknown zones, missing gateway
//! routes and port conflicts.

use std::collections::{BTreeMap, BTreeSet};

use portolan_topology::names::ServiceId;

use super::details::Details;
use super::inputs::Inputs;
use super::{crossing, ports};

/// The notes of every service that has any, including policies that loosen an inherited restriction.
pub fn all(inputs: &Inputs, details: &Details) -> BTreeMap<ServiceId, Vec<String>> {
    let remote = inputs.others().flat_map(|cluster| cluster.services.keys());
    let services: BTreeSet<_> = inputs.local.services.keys().chain(details.services.keys()).chain(remote).collect();
    let notes = services.into_iter().map(|service| (service.clone(), of(inputs, details, service)));
    let mut notes: BTreeMap<_, _> = notes.filter(|(_, notes)| !notes.is_empty()).collect();
    for loosened in inputs.policy.iter().flat_map(|set| set.loosened()) {
        notes.entry(loosened.service.clone()).or_default().push(loosened.to_string());
    }
    notes
}

pub fn of(inputs: &Inputs, details: &Details, service: &ServiceId) -> Vec<String> {
    let Inputs { cluster, topology, .. } = inputs;
    let mut notes = details.services.get(service).map(|details| details.notes.clone()).unwrap_or_default();
    let ports = inputs.local.services.get(service).into_iter().flat_map(|service| service.endpoints.values());
    let zones: BTreeSet<_> = ports.flat_map(|zones| zones.iter().filter_map(|(zone, _)| zone.as_ref())).collect();
    for zone in zones {
        if topology.locality(cluster, Some(zone)).is_some_and(|locality| locality.zone.is_none()) {
            notes.push(format!(
                "endpoints in zone `{zone}` are treated as having no zone; add it to cluster {cluster} in the topology"
            ));
        }
    }
    notes.extend(crossing::notes(inputs, service));
    notes.extend(ports::conflicts(inputs, service));
    notes
}
