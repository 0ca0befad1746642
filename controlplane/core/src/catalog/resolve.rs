//! Resolves a name to a service port, to absent, or to not yet known. A name is absent only once the local source has
//! synced, and either policy is loaded and every other cluster has reported or failed, or `settle` has passed. Until
//! `settle`, a name is also not resolved from other clusters while the local cluster's services are unknown.

use std::time::Duration;

use portolan_federation::model::RemoteList;
use portolan_topology::names::{ClusterName, ServicePort};
use portolan_topology::service::{Endpoint, Health, Port};
use portolan_topology::view::Liveness;

use super::core::PlanKey;
use super::inputs::Inputs;
use super::ports::{self, Reference};
use super::served::{NameScope, PortRef, Query};

/// The longest wait for other clusters before an unknown name is reported as absent.
pub(super) const SETTLE: Duration = Duration::from_secs(30);

/// The longest that a first answer waits for the endpoints of other clusters that it needs.
pub(super) const FIRST_ANSWER: Duration = Duration::from_secs(5);

/// The result of resolving a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    Port(u16),
    Absent,
    NotYet,
}

/// Resolves `query`. `age` is the time since this control plane started.
pub(super) fn resolve(inputs: &Inputs, query: &Query, age: Duration) -> Meaning {
    if age < SETTLE && is_own_unknown(inputs, query) {
        return Meaning::NotYet;
    }
    match find(inputs, query) {
        Some(port) => Meaning::Port(port),
        None if absence_is_known(inputs, query, age) => Meaning::Absent,
        None => Meaning::NotYet,
    }
}

/// Whether `query` covers the local cluster and no local services are known, not even from before a restart. An answer
/// with only remote endpoints would then move clients away from their nearest ones.
fn is_own_unknown(inputs: &Inputs, query: &Query) -> bool {
    let in_scope = query.scope == NameScope::Federation || query.client.cluster == inputs.cluster;
    in_scope && !inputs.local.synced && inputs.local.services.is_empty()
}

/// Finds the port number in the local source, then in other clusters by name, and finally in endpoint lists that have
/// outlived their gossiped state.
fn find(inputs: &Inputs, query: &Query) -> Option<u16> {
    let in_scope = |cluster: &ClusterName| query.scope == NameScope::Federation || *cluster == query.client.cluster;
    let mut clusters = ports::by_cluster(inputs, &query.service).filter(|(cluster, _)| in_scope(cluster));
    let found = clusters.find_map(|(_, ports)| {
        let number = pick(ports, &query.port)?;
        // A plan is identified by the number, which may mean another port in a nearer cluster.
        let is_same = || Reference::find(inputs, &query.service, number)?.number_in(ports);
        (query.scope == NameScope::Cluster || is_same() == Some(number)).then_some(number)
    });
    found.or_else(|| {
        let clusters = inputs.topology.clusters().map(|cluster| &cluster.name).filter(|name| in_scope(name));
        let lists = clusters.flat_map(|cluster| {
            let key = |port| (cluster.clone(), ServicePort { service: query.service.clone(), port });
            inputs.remote.lists.range(key(u16::MIN)..=key(u16::MAX))
        });
        let ports = lists.filter(|(_, list)| shows_port(list)).map(|((_, port), _)| port.port);
        match &query.port {
            PortRef::First => ports.min(),
            PortRef::Number(number) => ports.into_iter().find(|port| port == number),
            PortRef::Name(_) => None,
        }
    })
}

/// Whether `list` shows that its port exists. Removed endpoints that get no calls do not: each replica keeps those for a
/// while after it has learned of the removal, so replicas would disagree.
fn shows_port(list: &RemoteList) -> bool {
    let counts = |zone: &Option<_>, it: &Endpoint| {
        it.health != Health::NotReady || !list.last_resort.contains(&(zone.clone(), it.address))
    };
    list.endpoints.iter().any(|(zone, all)| all.iter().any(|it| counts(zone, it)))
}

/// The name of `key`'s port in the nearest cluster that has it: the local cluster first, then the others by name.
pub fn port_name<'a>(inputs: &'a Inputs, key: &PlanKey) -> Option<&'a str> {
    Reference::find(inputs, &key.service, key.port)?.port.name.as_deref()
}

fn pick(ports: &[Port], wanted: &PortRef) -> Option<u16> {
    let port = match wanted {
        PortRef::First => ports.first(),
        PortRef::Number(number) => ports.iter().find(|port| port.number == *number),
        PortRef::Name(name) => ports.iter().find(|port| port.name.as_deref() == Some(name)),
    };
    port.map(|port| port.number)
}

pub(super) fn revision(inputs: &Inputs) -> u64 {
    inputs.policy.as_ref().map_or(0, |set| set.revision)
}

/// Whether another cluster reports newer policy while this replica still has the revision that it `stored` before its start,
/// or is `catching_up` from it. The report arrives before that cluster's endpoints.
pub(super) fn lacks_policy(inputs: &Inputs, stored: u64, catching_up: bool) -> bool {
    let own = revision(inputs);
    (own == stored || catching_up) && inputs.others().any(|other| other.policy.is_some_and(|it| it.revision > own))
}

/// Whether this replica has no policy at all, while another cluster reports some.
pub(super) fn has_no_policy(inputs: &Inputs) -> bool {
    inputs.policy.is_none() && lacks_policy(inputs, 0, true)
}

/// Whether every other cluster has sent its complete state, or has failed.
pub(super) fn all_reported(inputs: &Inputs) -> bool {
    inputs.topology.clusters().all(|cluster| has_reported(inputs, &cluster.name))
}

fn has_reported(inputs: &Inputs, name: &ClusterName) -> bool {
    let remote = inputs.remote.clusters.get(name);
    *name == inputs.cluster || remote.is_some_and(|cluster| cluster.complete || cluster.liveness == Liveness::Failed)
}

fn absence_is_known(inputs: &Inputs, query: &Query, age: Duration) -> bool {
    let settled = age >= SETTLE;
    match query.scope {
        // A name is never absent before the local source has synced, however long that takes.
        NameScope::Cluster if query.client.cluster == inputs.cluster => inputs.local.synced,
        NameScope::Cluster => has_reported(inputs, &query.client.cluster) || settled,
        NameScope::Federation => inputs.local.synced && ((inputs.policy.is_some() && all_reported(inputs)) || settled),
    }
}
