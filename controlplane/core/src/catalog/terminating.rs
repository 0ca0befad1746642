//! Falls back to terminating endpoints that still serve when no endpoint is ready, as kube-proxy does.

use portolan_topology::names::Locality;
use portolan_topology::plan::full_target;
use portolan_topology::policy::model::Effective;
use portolan_topology::service::{EndpointCounts, Health};
use portolan_topology::topology::Topology;

use super::assemble::Assembled;

/// Marks the draining endpoints as ready if `client` can use no ready one. Returns whether it did.
pub(super) fn fall_back(assembled: &mut Assembled, client: &Locality, topology: &Topology, policy: &Effective) -> bool {
    let Assembled { view, endpoints, .. } = assembled;
    let localities = || view.localities.iter();
    if localities().all(|(_, state)| state.endpoints.draining == 0)
        || localities().any(|(locality, state)| locality.cluster == client.cluster && state.endpoints.ready > 0)
        || full_target(view, client, topology, policy)
            .priorities
            .iter()
            .flatten()
            .any(|it| it.ready > 0 && !it.unhealthy)
    {
        return false;
    }
    for endpoint in endpoints.values_mut().flatten().filter(|endpoint| endpoint.health == Health::Draining) {
        endpoint.health = Health::Ready;
    }
    for (locality, state) in view.localities.iter_mut().filter(|(_, state)| state.endpoints.draining > 0) {
        let EndpointCounts { total, ready, draining, .. } = state.endpoints;
        let ready = ready.saturating_add(draining).min(total);
        // The endpoints behind gateways are not listed.
        let listed = endpoints.get(locality).map(|listed| EndpointCounts::of(listed).ready_weight);
        state.endpoints = EndpointCounts { total, ready, draining: 0, ready_weight: listed.unwrap_or(ready.into()) };
        state.capacity = None;
    }
    true
}
