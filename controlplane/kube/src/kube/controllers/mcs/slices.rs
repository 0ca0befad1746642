//! Builds the EndpointSlices of an imported service. Each covers one cluster, port and address family, and has at most
//! 100 endpoints. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use portolan_topology::names::{ClusterName, ServiceId, ServicePort, ZoneName};
use portolan_topology::service::{Endpoint, EndpointsByZone, ExportedPort, Health};
use serde_json::{Value, json};

use super::plan::{Exported, Plan, Seen, belonging};
use super::{PROXIED_SERVICE, SERVICE_NAME, SLICE_MANAGED_BY, SOURCE_CLUSTER, US};

/// The maximum number of endpoints per slice, as in the Kubernetes controller.
const PER_SLICE: usize = 100;

/// What a service's slices have in common.
pub(super) struct Of<'a> {
    pub(super) id: &'a ServiceId,
    /// The ports of its import.
    pub(super) ports: &'a [ExportedPort],
    /// The derived Service's name, unless the import is headless.
    pub(super) derived: Option<&'a str>,
    /// The import, as their owner.
    pub(super) owner: Option<&'a Value>,
}

/// Adds a cluster's slices of a service, unless the cluster has failed. Ports are matched by name, or by number if no
/// name matches. Returns the IP families of the slices.
pub(super) fn add(seen: &Seen<'_>, plan: &mut Plan, of: &Of<'_>, exported: &Exported<'_>) -> BTreeSet<&'static str> {
    let (cluster, mut families) = (exported.cluster, BTreeSet::new());
    if plan.dead.contains(cluster) {
        return families;
    }
    let network = |name: &ClusterName| seen.topology.cluster(name).map(|cluster| &cluster.network);
    if network(cluster) != network(seen.cluster) {
        // The cluster's pods are unreachable from this network, and its gateways are not endpoints of the service.
        return families;
    }
    // Endpoints are known only for TCP ports.
    for port in of.ports.iter().filter(|port| port.protocol == "TCP") {
        let own = || exported.export.ports.iter().filter(|own| own.protocol == "TCP");
        // A port whose name matches another port of the import is not matched by number.
        let is_another = |own: &ExportedPort| of.ports.iter().any(|it| it.protocol == "TCP" && it.name == own.name);
        let same = own().find(|own| own.name == port.name);
        let same = same.or_else(|| own().find(|own| own.number == port.number && !is_another(own)));
        let Some(own) = same else { continue };
        let grouped = if cluster == seen.cluster {
            let endpoints = seen.local.services.get(of.id).and_then(|service| service.endpoints.get(&own.number));
            endpoints.map(|endpoints| groups(endpoints, &BTreeSet::new()))
        } else {
            let key = (cluster.clone(), ServicePort { service: of.id.clone(), port: own.number });
            // Last-resort endpoints are for xDS clients. In a slice they would get no traffic, and name deleted Pods.
            seen.remote.lists.get(&key).map(|list| groups(&list.endpoints, &list.last_resort))
        };
        let Some(grouped) = grouped else {
            plan.waiting.insert((cluster.clone(), of.id.clone()));
            continue;
        };
        // Other clusters send their zones as DNS labels.
        let zones = seen.topology.cluster(cluster).into_iter().flat_map(|cluster| &cluster.zones);
        let zones: Vec<_> = zones.map(|zone| (zone.to_dns_label(), zone.as_str())).collect();
        for (group, mut members) in grouped {
            families.insert(family(group.0));
            for zone in members.iter_mut().filter_map(|(_, zone)| zone.as_mut()) {
                *zone = zones.iter().find(|(label, _)| label.as_str() == *zone).map_or(*zone, |(_, name)| *name);
            }
            for (number, members) in members.chunks(PER_SLICE).enumerate() {
                let name = name(of.id, cluster, own.number, &group, number);
                let slice = slice(&name, of, cluster, port, &group, members);
                plan.slices.insert((of.id.namespace().to_owned(), name), slice);
            }
        }
    }
    families
}

type Member<'a> = (&'a Endpoint, Option<&'a str>);

/// Endpoints that may share a slice: of one address family and one target port. Sorted by address, and without those that
/// are `gone`.
fn groups<'a>(
    endpoints: &'a EndpointsByZone,
    gone: &BTreeSet<(Option<ZoneName>, SocketAddr)>,
) -> BTreeMap<(bool, u16), Vec<Member<'a>>> {
    let mut groups: BTreeMap<(bool, u16), Vec<Member<'_>>> = BTreeMap::new();
    for (zone, endpoints) in endpoints {
        for endpoint in endpoints.iter().filter(|endpoint| !gone.contains(&(zone.clone(), endpoint.address))) {
            let group = (endpoint.address.is_ipv6(), endpoint.address.port());
            groups.entry(group).or_default().push((endpoint, zone.as_ref().map(|zone| zone.as_str())));
        }
    }
    for members in groups.values_mut() {
        members.sort_by_key(|(endpoint, _)| endpoint.address);
        members.dedup_by_key(|(endpoint, _)| endpoint.address);
    }
    groups
}

/// The family of a group's addresses.
fn family(ipv6: bool) -> &'static str {
    if ipv6 { "IPv6" } else { "IPv4" }
}

/// A unique slice name: service and cluster names have no dots, and a port number appears once in a cluster's export.
fn name(id: &ServiceId, cluster: &ClusterName, port: u16, (ipv6, target): &(bool, u16), number: usize) -> String {
    format!("{}.{cluster}.{port}-{target}-{}-{number}", id.name(), family(*ipv6).to_lowercase())
}

fn slice(
    name: &str,
    of: &Of<'_>,
    cluster: &ClusterName,
    port: &ExportedPort,
    (ipv6, target): &(bool, u16),
    members: &[Member<'_>],
) -> Value {
    let endpoints: Vec<Value> = members
        .iter()
        .map(|(endpoint, zone)| {
            let (ready, serving, terminating) = match endpoint.health {
                Health::Ready => (true, true, false),
                Health::NotReady => (false, false, false),
                Health::Draining => (false, true, true),
            };
            let mut written = json!({
                "addresses": [endpoint.address.ip().to_string()],
                "conditions": {"ready": ready, "serving": serving, "terminating": terminating},
            });
            if let Some(zone) = zone {
                written["zone"] = (*zone).into();
            }
            written
        })
        .collect();
    let mut labels = json!({SOURCE_CLUSTER: cluster.as_str(), SERVICE_NAME: of.id.name(), SLICE_MANAGED_BY: US});
    if let Some(derived) = of.derived {
        labels[PROXIED_SERVICE] = derived.into();
    }
    // The API server stores an unnamed port with an empty name.
    let mut port_written = json!({"name": port.name.as_deref().unwrap_or_default(), "port": target, "protocol": "TCP"});
    if let Some(app) = &port.app_protocol {
        port_written["appProtocol"] = app.as_str().into();
    }
    let metadata = json!({"name": name, "namespace": of.id.namespace(), "labels": labels});
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": belonging(metadata, of.owner),
        "addressType": family(*ipv6),
        "ports": [port_written],
        "endpoints": endpoints,
    })
}
