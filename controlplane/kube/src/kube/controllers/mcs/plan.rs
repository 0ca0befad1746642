//! Computes the desired ServiceImports, Services and EndpointSlices, and the conflicts between exports, from the
//! exports of all clusters. Pure.
//!
//! In a conflict the oldest export wins, as KEP-1645 specifies. Ties go to the cluster whose name sorts first.

use std::collections::{BTreeMap, BTreeSet};

use portolan_core::catalog::exports::{Exports, Properties};
use portolan_federation::remote_state::Remote;
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::service::{Export, ExportedPort, LocalServices};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::families::{self, Offer};
use super::properties::ByCluster;
use super::slices::{self, Of};
use super::{GROUP, MANAGED_BY, SERVICE_NAME, US};
use crate::kube::api::mirror::Name;

/// The inputs of the plan.
pub(super) struct Seen<'a> {
    pub(super) cluster: &'a ClusterName,
    pub(super) topology: &'a Topology,
    /// This cluster's namespaces. Services in other namespaces are not imported.
    pub(super) namespaces: &'a BTreeSet<String>,
    pub(super) exports: &'a Exports,
    pub(super) local: &'a LocalServices,
    pub(super) remote: &'a Remote,
    pub(super) properties: &'a ByCluster,
}

/// Existing state that the plan takes as given.
#[derive(Default)]
pub(super) struct Given {
    /// The ServiceImports that Portolan does not manage. The plan skips these services.
    pub(super) others: BTreeSet<Name>,
    /// The UIDs of managed imports. Owner references let Kubernetes delete their dependents without Portolan.
    pub(super) owners: BTreeMap<Name, String>,
    /// The cluster IPs of the derived Services, by name.
    pub(super) addresses: BTreeMap<Name, Vec<String>>,
}

/// The desired objects.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    /// ServiceImports, without status.
    pub(super) imports: BTreeMap<Name, Value>,
    /// The source clusters of each import, for its status.
    pub(super) clusters: BTreeMap<Name, Vec<String>>,
    /// The derived Services, each with the name of its import. A derived Service provides the import's address, which
    /// kube-proxy forwards.
    pub(super) services: BTreeMap<Name, (Name, Value)>,
    /// EndpointSlices.
    pub(super) slices: BTreeMap<Name, Value>,
    /// Exported services that are skipped because they have an unmanaged ServiceImport.
    pub(super) left: BTreeSet<Name>,
    /// Clusters whose exports are not fully known. Their existing objects are kept.
    pub(super) unknown: BTreeSet<ClusterName>,
    /// Failed clusters. Their slices are deleted, even if their exports are unknown.
    pub(super) dead: BTreeSet<ClusterName>,
    /// Services whose endpoint list from a cluster is pending or unavailable. Their existing slices are kept.
    pub(super) waiting: BTreeSet<(ClusterName, ServiceId)>,
}

/// A conflict between the exports of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Conflict {
    /// The condition reasons that the API defines, joined by commas.
    pub(super) reason: String,
    /// A human-readable description of the differences, and of which export wins.
    pub(super) message: String,
}

/// One cluster's export of a service.
pub(super) struct Exported<'a> {
    pub(super) cluster: &'a ClusterName,
    pub(super) export: &'a Export,
    /// `None` if the cluster does not send them.
    properties: Option<Properties>,
}

/// The endpoint lists that the plan needs.
pub(super) fn wanted(remote: &Remote, namespaces: &BTreeSet<String>) -> BTreeSet<ServicePort> {
    let services = remote.clusters.values().flat_map(|cluster| &cluster.services);
    let exported = services.filter(|(id, _)| namespaces.contains(id.namespace()));
    let ports = exported.filter_map(|(id, service)| Some((id, service.export.as_ref()?)));
    let ports = ports.flat_map(|(id, export)| export.ports.iter().map(move |port| (id, port.number)));
    ports.map(|(service, port)| ServicePort { service: service.clone(), port }).collect()
}

/// The conflicts between exports, by service.
pub(super) fn conflicts(seen: &Seen<'_>) -> BTreeMap<ServiceId, Conflict> {
    let services = by_service(seen).into_iter();
    services.filter_map(|(id, exported)| Some((id.clone(), conflict(&exported)?))).collect()
}

/// Computes the desired objects.
pub(super) fn plan(seen: &Seen<'_>, given: &Given) -> Plan {
    let mut plan = Plan { unknown: unknown(seen), dead: dead(seen), ..Plan::default() };
    for (id, exported) in by_service(seen) {
        let name = (id.namespace().to_owned(), id.name().to_owned());
        if given.others.contains(&name) {
            plan.left.insert(name);
            continue;
        }
        let Some(oldest) = exported.first().map(|it| it.export) else { continue };
        let (ports, owner) = (union(&exported), given.owners.get(&name).map(|uid| owner(id, uid)));
        let derived = (!oldest.headless).then(|| derived_name(id));
        let of = Of { id, ports: &ports, derived: derived.as_deref(), owner: owner.as_ref() };
        let offers = exported
            .iter()
            .map(|it| Offer { listed: slices::add(seen, &mut plan, &of, it), declared: it.properties.as_ref() });
        let offers = Vec::from_iter(offers);
        let mut import = import(id, oldest, offers[0].declared, &ports);
        let mut ip_families = BTreeSet::from_iter(offers.iter().flat_map(Offer::families));
        if let Some(derived) = &derived {
            let derived = (name.0.clone(), derived.clone());
            let address = given.addresses.get(&derived).and_then(|addresses| addresses.first());
            let family = families::choose(&offers, address.map(|it| families::of_address(it)));
            if let Some(address) = address.filter(|it| family == Some(families::of_address(it))) {
                import["spec"]["ips"] = json!([address]);
            }
            let mut service = service(&derived.1, id, oldest, &ports, owner.as_ref());
            family.into_iter().for_each(|family| service["spec"]["ipFamilies"] = json!([family]));
            ip_families = family.into_iter().collect();
            plan.services.insert(derived, (name.clone(), service));
        }
        if !ip_families.is_empty() {
            import["spec"]["ipFamilies"] = json!(ip_families);
        }
        plan.imports.insert(name.clone(), import);
        let mut clusters: Vec<_> = exported.iter().map(|it| it.cluster.to_string()).collect();
        clusters.sort();
        plan.clusters.insert(name, clusters);
    }
    plan
}

/// The clusters whose exports may be incomplete here.
fn unknown(seen: &Seen<'_>) -> BTreeSet<ClusterName> {
    let known = |cluster: &ClusterName| {
        if cluster == seen.cluster {
            return seen.exports.synced && seen.local.synced;
        }
        seen.remote.clusters.get(cluster).is_some_and(|gossiped| gossiped.complete)
    };
    seen.topology.clusters().map(|cluster| &cluster.name).filter(|name| !known(name)).cloned().collect()
}

fn dead(seen: &Seen<'_>) -> BTreeSet<ClusterName> {
    let clusters = seen.remote.clusters.iter();
    clusters.filter(|(_, cluster)| cluster.liveness == Liveness::Failed).map(|(name, _)| name.clone()).collect()
}

/// All exports by service, oldest first, except from clusters that have left the topology. Failed clusters count: an
/// import deleted with its last cluster would return with a new address, while callers still use the old one.
fn by_service<'a>(seen: &Seen<'a>) -> BTreeMap<&'a ServiceId, Vec<Exported<'a>>> {
    let mut services: BTreeMap<&ServiceId, Vec<Exported<'_>>> = BTreeMap::new();
    let mut add = |cluster: &'a ClusterName, id: &'a ServiceId, export: &'a Export| {
        if seen.namespaces.contains(id.namespace()) {
            let all =
                if cluster == seen.cluster { Some(&seen.exports.properties) } else { seen.properties.get(cluster) };
            let properties = all.map(|all| all.get(id).cloned().unwrap_or_default());
            services.entry(id).or_default().push(Exported { cluster, export, properties });
        }
    };
    for (id, export) in seen.exports.services.iter() {
        add(seen.cluster, id, export);
    }
    for (name, cluster) in &seen.remote.clusters {
        if name == seen.cluster || seen.topology.cluster(name).is_none() {
            continue;
        }
        for (id, service) in &cluster.services {
            if let Some(export) = &service.export {
                add(name, id, export);
            }
        }
    }
    for exported in services.values_mut() {
        exported.sort_by_key(|it| (it.export.since, it.cluster));
    }
    services
}

/// The conflict among `exported`, which is sorted oldest first.
fn conflict(exported: &[Exported<'_>]) -> Option<Conflict> {
    let (oldest, younger) = exported.split_first()?;
    let mut differences: Vec<(&str, String)> = Vec::new();
    for Exported { cluster, export, properties } in younger {
        if let Some((own, first)) = properties.as_ref().zip(oldest.properties.as_ref()) {
            let fields = [
                ("IPFamilyConflict", "ipFamilies", own.ip_families != first.ip_families),
                (
                    "InternalTrafficPolicyConflict",
                    "internalTrafficPolicy",
                    own.internal_traffic_policy != first.internal_traffic_policy,
                ),
                (
                    "TrafficDistributionConflict",
                    "trafficDistribution",
                    own.traffic_distribution != first.traffic_distribution,
                ),
            ];
            let differing = fields.into_iter().filter(|(.., differs)| *differs);
            differences
                .extend(differing.map(|(reason, field, _)| (reason, format!("cluster {cluster} differs in {field}"))));
        }
        if export.headless != oldest.export.headless {
            differences.push(("TypeConflict", format!("cluster {cluster} exports it as {}", kind(export))));
        }
        if export.affinity != oldest.export.affinity {
            differences
                .push(("SessionAffinityConflict", format!("cluster {cluster} has a different session affinity")));
        }
        for port in &export.ports {
            let older = exported.iter().take_while(|it| it.cluster != *cluster).flat_map(|it| &it.export.ports);
            // An unnamed port must be a Service's only port.
            let excludes = |other: &ExportedPort| is_same(other, port) || other.name.is_some() != port.name.is_some();
            if let Some(other) = older.into_iter().find(|other| excludes(other) && *other != port) {
                let (theirs, first) = (written(port), written(other));
                let differs = format!("cluster {cluster} has port {theirs}, but an older export has {first}");
                differences.push(("PortConflict", differs));
            }
        }
    }
    for port in union(exported) {
        for lacking in exported.iter().filter(|it| !it.export.ports.iter().any(|own| is_same(own, &port))) {
            differences.push(("PortConflict", format!("cluster {} lacks port {}", lacking.cluster, written(&port))));
        }
    }
    let holds = format!(
        "the export of cluster {} is the oldest and takes precedence ({})",
        oldest.cluster,
        kind(oldest.export)
    );
    let reasons: BTreeSet<&str> = differences.iter().map(|(reason, _)| *reason).collect();
    let differences: Vec<String> = differences.into_iter().map(|(_, message)| message).collect();
    (!differences.is_empty()).then(|| Conflict {
        reason: reasons.into_iter().collect::<Vec<_>>().join(","),
        message: format!("{}; {holds}", differences.join("; ")),
    })
}

fn kind(export: &Export) -> &'static str {
    if export.headless { "Headless" } else { "ClusterSetIP" }
}

fn written(port: &ExportedPort) -> String {
    let name = port.name.as_ref().map_or(String::new(), |name| format!("{name} "));
    let app = port.app_protocol.as_ref().map_or(String::new(), |app| format!(" ({app})"));
    format!("{name}{}/{}{app}", port.number, port.protocol)
}

/// Whether two ports collide by name, or by number and protocol.
fn is_same(one: &ExportedPort, other: &ExportedPort) -> bool {
    one.name == other.name || (one.number, &one.protocol) == (other.number, &other.protocol)
}

/// The union of the exports' ports. On a collision, the oldest export's port wins.
fn union(exported: &[Exported<'_>]) -> Vec<ExportedPort> {
    let mut ports: Vec<ExportedPort> = Vec::new();
    for port in exported.iter().flat_map(|it| &it.export.ports) {
        if !ports.iter().any(|known| is_same(known, port)) {
            ports.push(port.clone());
        }
    }
    ports
}

fn import(id: &ServiceId, oldest: &Export, properties: Option<&Properties>, ports: &[ExportedPort]) -> Value {
    let mut spec = affinity(oldest);
    spec["type"] = kind(oldest).into();
    if let Some(properties) = properties {
        spec["internalTrafficPolicy"] = json!(properties.internal_traffic_policy);
        properties.traffic_distribution.iter().for_each(|it| spec["trafficDistribution"] = json!(it));
    }
    spec["ports"] = ports.iter().map(port_of).collect();
    json!({
        "apiVersion": format!("{GROUP}/v1alpha1"),
        "kind": "ServiceImport",
        "metadata": {"name": id.name(), "namespace": id.namespace(), "labels": {MANAGED_BY: US}},
        "spec": spec,
    })
}

/// The `ownerReferences` that point to an import.
fn owner(id: &ServiceId, uid: &str) -> Value {
    json!([{"apiVersion": format!("{GROUP}/v1alpha1"), "kind": "ServiceImport", "name": id.name(), "uid": uid}])
}

/// The session affinity fields. `sessionAffinity` is always set, because an omitted field would keep its old value.
fn affinity(export: &Export) -> Value {
    match export.affinity {
        Some(seconds) => {
            json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": seconds}}})
        }
        None => json!({"sessionAffinity": "None"}),
    }
}

fn port_of(port: &ExportedPort) -> Value {
    let mut written = json!({"port": port.number, "protocol": port.protocol});
    if let Some(name) = &port.name {
        written["name"] = name.as_str().into();
    }
    if let Some(app) = &port.app_protocol {
        written["appProtocol"] = app.as_str().into();
    }
    written
}

/// The derived Service's name, with a hash to avoid collisions. It has at most 60 of the 63 allowed characters.
fn derived_name(id: &ServiceId) -> String {
    let (name, hash) = (id.name(), xxh3_64(id.name().as_bytes()) >> 32);
    format!("{}-clusterset-{hash:08x}", name.get(..40).unwrap_or(name))
}

/// A Service without a selector: its endpoints are the import's slices.
fn service(name: &str, id: &ServiceId, oldest: &Export, ports: &[ExportedPort], owner: Option<&Value>) -> Value {
    // Multiple ports must all be named. If the first is unnamed, it is the only one.
    let named = ports.first().is_some_and(|port| port.name.is_some());
    let ports = ports.iter().filter(|port| port.name.is_some() == named).map(|port| {
        let mut written = port_of(port);
        written["targetPort"] = port.number.into();
        written
    });
    let mut spec = affinity(oldest);
    spec["ports"] = ports.collect();
    let labels = json!({MANAGED_BY: US, SERVICE_NAME: id.name()});
    let metadata = belonging(json!({"name": name, "namespace": id.namespace(), "labels": labels}), owner);
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
}

/// Adds the import's owner reference to `metadata`, if the import exists.
pub(super) fn belonging(mut metadata: Value, owner: Option<&Value>) -> Value {
    if let Some(owner) = owner {
        metadata["ownerReferences"] = owner.clone();
    }
    metadata
}

fn is_among(cluster: &ClusterName, clusters: &[String]) -> bool {
    clusters.iter().any(|name| name == cluster.as_str())
}

impl Plan {
    /// Whether the exports of all `clusters` are fully known.
    pub(super) fn knows(&self, clusters: &[String]) -> bool {
        !self.unknown.iter().any(|unknown| is_among(unknown, clusters))
    }

    /// Whether the import `name` may be updated: not while one of its source `clusters` is unknown. A failed cluster
    /// sends no more updates, so it does not block the write if its export is in the plan.
    pub(super) fn may_write(&self, name: &Name, clusters: &[String]) -> bool {
        let planned = |cluster| self.clusters.get(name).is_some_and(|planned| is_among(cluster, planned));
        let mut unknown = self.unknown.iter().filter(|unknown| is_among(unknown, clusters));
        unknown.all(|cluster| self.dead.contains(cluster) && planned(cluster))
    }

    /// Whether an import with these source `clusters` may be deleted when it is not in the plan.
    pub(super) fn may_remove_import(&self, clusters: &[String]) -> bool {
        // An import that lists no clusters may have come from any.
        if clusters.is_empty() { self.unknown.is_empty() } else { self.knows(clusters) }
    }

    /// Whether a managed slice that is not in the plan may be deleted. That is always so for a failed cluster.
    /// Otherwise the cluster must be known, and its endpoint list must not be pending.
    pub(super) fn may_remove_slice(&self, cluster: &str, service: &Name) -> bool {
        let is_in = |names: &BTreeSet<ClusterName>| names.iter().any(|name| name.as_str() == cluster);
        let waits = |(name, id): &(ClusterName, ServiceId)| {
            name.as_str() == cluster && id.namespace() == service.0 && id.name() == service.1
        };
        is_in(&self.dead) || !(is_in(&self.unknown) || self.waiting.iter().any(waits))
    }
}
