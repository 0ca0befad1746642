//! Matches a service's ports between clusters, whose Services may number or name them differently.
//!
//! A port number means the port of the nearest cluster that has it. Other clusters serve it by the port of the same name.

pub(super) mod counts;

use std::collections::{BTreeMap, BTreeSet};

use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::service::Port;

use super::inputs::Inputs;
use crate::networks::Inbound;

/// The service's ports in each cluster that has it: the local cluster first, then the others by name.
pub(super) fn by_cluster<'a>(
    inputs: &'a Inputs,
    service: &ServiceId,
) -> impl Iterator<Item = (&'a ClusterName, &'a [Port])> {
    let own = inputs.local.services.get(service).map(|service| (&inputs.cluster, service.ports.as_slice()));
    let others = inputs.others().filter_map(|it| Some((&it.name, it.services.get(service)?.ports.as_slice())));
    own.into_iter().chain(others)
}

/// A port number, and the ports of the nearest cluster that has it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reference<'a> {
    cluster: &'a ClusterName,
    ports: &'a [Port],
    pub(super) port: &'a Port,
}

impl<'a> Reference<'a> {
    pub(super) fn find(inputs: &'a Inputs, service: &ServiceId, number: u16) -> Option<Self> {
        by_cluster(inputs, service)
            .find_map(|(cluster, ports)| Some(Self { cluster, ports, port: numbered(ports, number)? }))
    }

    /// The same port among another cluster's `ports`.
    pub(super) fn counterpart<'p>(&self, ports: &'p [Port]) -> Option<&'p Port> {
        let Port { number, name } = self.port;
        // Kubernetes allows a port without a name only as the single port of its Service.
        let identifies = name.is_some() || (self.ports.len(), ports.len()) == (1, 1);
        let by_name = ports.iter().find(|port| identifies && port.name == *name);
        by_name.or_else(|| {
            let port = numbered(ports, *number)?;
            let numbers = |ports: &[Port]| ports.iter().map(|port| port.number).collect::<BTreeSet<_>>();
            let renamed = || numbers(self.ports) == numbers(ports) && self.ports.iter().all(|it| it.name != port.name);
            (name.is_none() || port.name.is_none() || renamed()).then_some(port)
        })
    }

    /// Its number in each cluster that has it.
    pub(super) fn numbers(&self, inputs: &'a Inputs, service: &ServiceId) -> BTreeMap<&'a ClusterName, u16> {
        by_cluster(inputs, service)
            .filter_map(|(cluster, ports)| Some((cluster, self.counterpart(ports)?.number)))
            .collect()
    }

    /// The number to use in a cluster with these `ports`; `None` if this port's number means another port there.
    pub(super) fn number_in(&self, ports: &[Port]) -> Option<u16> {
        let unused = || numbered(ports, self.port.number).is_none().then_some(self.port);
        self.counterpart(ports).or_else(unused).map(|port| port.number)
    }
}

/// The number that each cluster has for the port of `service` with this `name`. Clusters without the port are left out.
pub(crate) fn numbers<'a>(
    inputs: &'a Inputs,
    service: &ServiceId,
    name: Option<&str>,
) -> BTreeMap<&'a ClusterName, u16> {
    let reference = by_cluster(inputs, service).find_map(|(cluster, ports)| {
        Some(Reference { cluster, ports, port: ports.iter().find(|port| port.name.as_deref() == name)? })
    });
    reference.map(|it| it.numbers(inputs, service)).unwrap_or_default()
}

fn numbered(ports: &[Port], number: u16) -> Option<&Port> {
    ports.iter().find(|port| port.number == number)
}

/// The differences between the clusters' ports of `service`, and their effects, as sentences.
pub(super) fn conflicts(inputs: &Inputs, service: &ServiceId) -> BTreeSet<String> {
    let network = |name| inputs.topology.cluster(name).map(|cluster| &cluster.network);
    let numbers: BTreeSet<u16> = by_cluster(inputs, service).flat_map(|(_, ports)| ports).map(|it| it.number).collect();
    let mut conflicts = BTreeSet::new();
    for reference in numbers.into_iter().filter_map(|number| Reference::find(inputs, service, number)) {
        let own = format!("{} in {}", describe(reference.port), reference.cluster);
        for (cluster, ports) in by_cluster(inputs, service) {
            let conflict = match reference.counterpart(ports) {
                Some(port) if port == reference.port => continue,
                Some(port) => {
                    let mut both = [own.clone(), format!("{} in {cluster}", describe(port))];
                    both.sort();
                    let effect = if port.number == reference.port.number
                        || network(cluster) == network(reference.cluster)
                        || [cluster, reference.cluster].iter().all(|it| inputs.networks.inbound(it) == Inbound::Managed)
                    {
                        "are treated as the same port"
                    } else {
                        "cannot fail over to each other through gateways"
                    };
                    format!("{} {effect}", both.join(" and "))
                }
                None => format!("{own} has no counterpart in {cluster}, which gets no calls to it"),
            };
            conflicts.insert(format!("port conflict: {conflict}"));
        }
    }
    conflicts
}

fn describe(port: &Port) -> String {
    port.name.as_ref().map_or(port.number.to_string(), |name| format!("{name}:{}", port.number))
}
