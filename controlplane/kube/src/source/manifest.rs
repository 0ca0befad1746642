//! Parses Kubernetes manifests as `kubectl get -o yaml` prints them: `Service`, `EndpointSlice`, the relevant fields of
//! `Pod` and `Node`, and lists of these. [`gateway`] parses the Gateway API kinds. Pure.
//!
//! Other kinds and unknown fields are ignored, except for unknown fields in a Gateway API `spec`. A malformed object of
//! a known kind is an error, and its whole file is rejected.

pub mod gateway;
#[cfg(test)]
mod gateway_tests;
mod unread;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use portolan_core::catalog::details::ServiceDetails;
use portolan_core::gateway::objects::{GatewayObjects, ObjectName};
use portolan_core::gateway::snapshot::Snapshot;
use portolan_federation::addressing::{Family, ServiceAddressing};
use portolan_topology::diagnostic::{Diagnostics, Report, Span, Warning};
use portolan_topology::document::{self, Document, Fields, List, Spanned};
use portolan_topology::names::{NameError, ServiceId, ZoneName};
use portolan_topology::service::{LocalService, Port};
use serde::{Deserialize, Deserializer};

use super::details::{self, Routing, Unapplied};
use super::objects::{
    Location, Locations, NODE_ZONE, SERVICE_NAME, Service, Settings, Slice, SliceEndpoint, SlicePort, Surroundings,
    families, health, is_tcp, port_name, port_number,
};

/// The objects of one file. There may be thousands of files with one or two objects each, so this uses boxed slices,
/// which have no spare capacity, unlike B-tree nodes.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Manifest {
    services: Box<[Service]>,
    /// By name. Each slice is in its Service's namespace.
    slices: Box<[(Box<str>, Slice)]>,
    /// Only Pods with Portolan annotations.
    pods: Box<[(ObjectName, Settings)]>,
    /// Only Nodes with a zone.
    nodes: Box<[(ObjectName, ZoneName)]>,
    /// The gateway inputs, if there are any.
    gateways: Option<Box<Snapshot>>,
}

/// The objects of a file while it is read.
#[derive(Debug, Default)]
struct Reader {
    services: BTreeMap<ObjectName, Service>,
    slices: BTreeMap<ObjectName, Slice>,
    pods: BTreeMap<ObjectName, Settings>,
    nodes: BTreeMap<ObjectName, ZoneName>,
    gateways: Snapshot,
    locations: Locations,
}

impl From<Reader> for Manifest {
    fn from(read: Reader) -> Self {
        Self {
            services: read.services.into_values().collect(),
            slices: read.slices.into_iter().map(|(key, slice)| (Box::from(&*key.name), slice)).collect(),
            pods: read.pods.into_iter().collect(),
            nodes: read.nodes.into_iter().collect(),
            gateways: Some(read.gateways).filter(|read| *read != Snapshot::default()).map(Box::new),
        }
    }
}

/// Reads all objects of a file.
pub fn parse(file: &str, text: &str) -> Result<(Manifest, Vec<Warning>), Diagnostics> {
    let documents = document::parse(file, text).or_else(|_| document::parse(file, &unread::blanked(text)))?;
    let mut objects = Reader::default();
    let mut warnings = Vec::new();
    let mut all_errors: Option<Diagnostics> = None;
    for document in documents.into_iter().flat_map(Document::items) {
        let mut report = document.report();
        match (document.text_at(&["apiVersion"]).map(|version| version.value), document.kind()) {
            (Some("v1"), Some("Service")) => {
                objects.add_service(&document, &mut report);
                gateway::add_ports(Arc::make_mut(&mut objects.gateways.objects), false, &document, &mut report);
            }
            (Some("discovery.k8s.io/v1"), Some("EndpointSlice")) => objects.add_slice(&document, &mut report),
            (Some("v1"), Some("Pod")) => objects.add_pod(&document, &mut report),
            (Some("v1"), Some("Node")) => objects.add_node(&document, &mut report),
            (Some(version), Some("EndpointSlice")) => {
                let message = format!("unsupported EndpointSlice version `{version}`");
                report.error(document.span(), message).expected("apiVersion `discovery.k8s.io/v1`");
            }
            (Some(version), Some(kind)) => {
                if !gateway::add(&mut objects.gateways, version, kind, &document, &mut report) {
                    unread::report(&document, &mut report);
                }
            }
            _ => unread::report(&document, &mut report),
        }
        match report.finish() {
            Ok(more) => warnings.extend(more),
            Err(errors) => match &mut all_errors {
                Some(all_errors) => all_errors.append(errors),
                None => all_errors = Some(errors),
            },
        }
    }
    match all_errors {
        Some(all_errors) => Err(all_errors),
        None => Ok((objects.into(), warnings)),
    }
}

/// A cluster's services.
pub(crate) type Services = BTreeMap<ServiceId, Arc<LocalService>>;

/// Joins the objects of all files into services. A service that is unchanged from `before` keeps its allocation. If
/// several files define an object, the first in the given order wins, and the others get a warning.
#[must_use]
pub fn join<'a>(
    manifests: impl IntoIterator<Item = (&'a str, &'a Manifest)>,
    before: &Services,
) -> (Services, Vec<(String, String)>) {
    let Joined { services, repeated, .. } = join_all(manifests, before);
    (services, repeated)
}

/// The result of [`join_all`].
pub(super) struct Joined {
    pub services: Services,
    pub details: BTreeMap<ServiceId, Arc<ServiceDetails>>,
    pub addressing: BTreeMap<ServiceId, ServiceAddressing>,
    /// Warnings about duplicate objects and slices without a Service, by file.
    pub repeated: Vec<(String, String)>,
    pub around: Surroundings,
}

/// Like [`join`], with the details of the services.
pub(super) fn join_all<'a>(manifests: impl IntoIterator<Item = (&'a str, &'a Manifest)>, before: &Services) -> Joined {
    let mut files = Files { manifests: manifests.into_iter().collect(), repeated: Vec::new() };
    let services = files.distinct("Service", |file| &file.services, |it| (it.id.namespace(), it.id.name()));
    let slices = files.distinct("EndpointSlice", |file| &file.slices, |(name, it)| (it.service.namespace(), name));
    let pods = files.distinct("Pod", |file| &file.pods, |(it, _)| (&it.namespace, &it.name));
    let nodes = files.distinct("Node", |file| &file.nodes, |(it, _)| (&it.namespace, &it.name));
    for (file, manifest) in &files.manifests {
        for (name, Slice { service, .. }) in &manifest.slices {
            if services.binary_search_by_key(&service, |known| &known.id).is_err() {
                let warning = format!("EndpointSlice {name} is ignored: no file has its Service `{service}`");
                files.repeated.push(((*file).to_owned(), warning));
            }
        }
    }
    let around = Surroundings {
        pods: pods
            .iter()
            .map(|(it, settings)| ((it.namespace.to_string(), it.name.to_string()), settings.clone()))
            .collect(),
        nodes: nodes.iter().map(|(it, zone)| (it.name.to_string(), zone.clone())).collect(),
    };
    let mut slices: Vec<&Slice> = slices.into_iter().map(|(_, slice)| slice).collect();
    slices.sort_by_key(|slice| &slice.service);
    let (mut details, mut addressing) = (BTreeMap::new(), BTreeMap::new());
    let local = |service: &Service| {
        let id = &service.id;
        let its = slices.partition_point(|it| it.service < *id)..slices.partition_point(|it| it.service <= *id);
        let slices = &slices[its];
        let (service, found, addressed) = join_one(service, slices, &around);
        addressing.insert(id.clone(), addressed);
        details.extend(found.map(|found| (id.clone(), Arc::new(found))));
        let service = service?;
        let same = before.get(id).filter(|before| ***before == service).cloned();
        Some((id.clone(), same.unwrap_or_else(|| Arc::new(service))))
    };
    let services = services.into_iter().filter_map(local).collect();
    Joined { services, details, addressing, repeated: files.repeated, around }
}

/// A service, unless it is only an alias, its details if it has any, and its addressing.
type JoinedService = (Option<LocalService>, Option<ServiceDetails>, ServiceAddressing);

fn join_one(service: &Service, slices: &[&Slice], around: &Surroundings) -> JoinedService {
    let details = details::of(service, slices);
    if service.unapplied.alias {
        return (None, details, ServiceAddressing::default());
    }
    (Some(around.local_service(service, slices)), details, around.addressing(service, slices))
}

/// Joins one service from the `manifests` that mention it. They must not contain duplicate objects.
pub(super) fn rejoin(id: &ServiceId, manifests: &[&Manifest], around: &Surroundings) -> Option<JoinedService> {
    let service = manifests.iter().flat_map(|it| &it.services).find(|service| service.id == *id)?;
    let mut slices: Vec<_> = manifests.iter().flat_map(|it| &it.slices).filter(|(_, it)| it.service == *id).collect();
    slices.sort_by_key(|(name, _)| name);
    Some(join_one(service, &slices.into_iter().map(|(_, slice)| slice).collect::<Vec<_>>(), around))
}

impl Manifest {
    /// The services for which this file has a Service or an EndpointSlice.
    pub(super) fn mentions(&self) -> BTreeSet<&ServiceId> {
        self.services.iter().map(|service| &service.id).chain(self.slices.iter().map(|(_, it)| &it.service)).collect()
    }

    /// The services whose slices differ in `now`; `None` if more than the content of slices differs.
    pub(super) fn changed_slices(&self, now: &Self) -> Option<Vec<ServiceId>> {
        let Self { services, slices, pods, nodes, gateways } = self;
        let pairs = || slices.iter().zip(&now.slices);
        let is_same = (services, pods, nodes, gateways, slices.len())
            == (&now.services, &now.pods, &now.nodes, &now.gateways, now.slices.len())
            && pairs().all(|((name, slice), (other, now))| name == other && slice.service == now.service);
        is_same.then(|| pairs().filter(|(before, now)| before != now).map(|((_, it), _)| it.service.clone()).collect())
    }
}

/// The files being joined, and their warnings.
struct Files<'a> {
    manifests: Vec<(&'a str, &'a Manifest)>,
    repeated: Vec<(String, String)>,
}

impl<'a> Files<'a> {
    /// The objects of one kind by namespace and name, each from the first file that has it.
    fn distinct<T>(&mut self, kind: &str, of: fn(&Manifest) -> &[T], key: fn(&T) -> (&str, &str)) -> Vec<&'a T> {
        let numbered = self.manifests.iter().enumerate();
        let mut all: Vec<_> =
            numbered.flat_map(|(file, (_, read))| of(read).iter().map(move |it| (file, it))).collect();
        all.sort_unstable_by_key(|(file, object)| (key(object), *file));
        all.dedup_by(|(file, object), (owner, first)| {
            let is_repeated = key(object) == key(first);
            if is_repeated {
                let ((namespace, name), owner) = (key(object), self.manifests[*owner].0);
                let warning = format!("duplicate {kind} {namespace}/{name}; the one in {owner} is used");
                self.repeated.push((self.manifests[*file].0.to_owned(), warning));
            }
            is_repeated
        });
        all.into_iter().map(|(_, object)| object).collect()
    }
}

#[derive(Deserialize)]
struct Metadata {
    name: Spanned<String>,
    namespace: Option<Spanned<String>>,
    #[serde(default, deserialize_with = "texts")]
    labels: BTreeMap<String, Spanned<String>>,
    #[serde(default, deserialize_with = "texts")]
    annotations: BTreeMap<String, Spanned<String>>,
}

/// Reads labels or annotations. Templates leave keys without a value, which Kubernetes takes as empty text.
fn texts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Spanned<String>>, D::Error> {
    let given = Option::<BTreeMap<String, Spanned<Option<String>>>>::deserialize(deserializer)?;
    let text = |(key, Spanned { value, span }): (_, Spanned<Option<_>>)| {
        (key, Spanned { value: value.unwrap_or_default(), span })
    };
    Ok(given.into_iter().flatten().map(text).collect())
}

impl Metadata {
    fn namespace(&self) -> &str {
        self.namespace.as_ref().map_or("default", |namespace| namespace.value.as_str())
    }

    fn object_name(&self) -> ObjectName {
        ObjectName::new(self.namespace(), &self.name)
    }

    /// The settings from the object's Portolan annotations.
    fn settings(&self, report: &mut Report) -> Settings {
        let texts = self.annotations.iter().map(|(key, text)| (key.as_str(), text.value.as_str()));
        let label = |key: &str| self.labels.get(key).map(|text| text.value.as_str());
        let (settings, errors) = Settings::read(texts, &label);
        for (key, wrong) in errors {
            report.error(self.annotations.get(key).map_or(self.name.span, |text| text.span), format!("{key}: {wrong}"));
        }
        settings
    }

    /// The service called `name` in this object's namespace.
    fn service(&self, name: &Spanned<String>, report: &mut Report) -> Option<ServiceId> {
        match ServiceId::new(&name.value, self.namespace()) {
            Ok(id) => Some(id),
            Err(error) => {
                let of_namespace = matches!(&error, NameError::Malformed { kind: "namespace", .. });
                let namespace = self.namespace.as_ref().filter(|_| of_namespace);
                report.error(namespace.map_or(name.span, |namespace| namespace.span), error.to_string());
                None
            }
        }
    }
}

#[derive(Deserialize)]
struct ServiceObject {
    metadata: Metadata,
    #[serde(default)]
    spec: ServiceSpec,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct ServiceSpec {
    r#type: Option<String>,
    external_name: Option<String>,
    internal_traffic_policy: Option<String>,
    session_affinity: Option<String>,
    traffic_distribution: Option<String>,
    ip_families: List<String>,
    ports: List<ServicePortObject>,
}

#[derive(Deserialize)]
struct ServicePortObject {
    name: Option<String>,
    port: Spanned<u32>,
    protocol: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SliceObject {
    metadata: Metadata,
    address_type: Spanned<String>,
    #[serde(default)]
    endpoints: List<EndpointObject>,
    #[serde(default)]
    ports: List<SlicePortObject>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EndpointObject {
    addresses: List<Spanned<String>>,
    #[serde(default)]
    conditions: Conditions,
    zone: Option<Spanned<String>>,
    hostname: Option<String>,
    node_name: Option<String>,
    target_ref: Option<TargetRef>,
}

#[derive(Deserialize)]
struct TargetRef {
    kind: Option<String>,
    name: Option<String>,
}

/// An object of which only the metadata is used.
#[derive(Deserialize)]
struct MetadataObject {
    metadata: Metadata,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Deserialize)]
struct SlicePortObject {
    name: Option<String>,
    port: Option<Spanned<u32>>,
    protocol: Option<String>,
}

impl Reader {
    fn add_service(&mut self, document: &Document, report: &mut Report) {
        let Some(object) = document.read_into::<ServiceObject>(Fields::Any, report) else { return };
        let metadata = &object.metadata;
        let Some(id) = metadata.service(&metadata.name, report) else { return };
        let spec = &object.spec;
        let unapplied = Unapplied::from(Routing {
            r#type: spec.r#type.as_deref(),
            external_name: spec.external_name.as_deref(),
            internal_traffic_policy: spec.internal_traffic_policy.as_deref(),
            session_affinity: spec.session_affinity.as_deref(),
            traffic_distribution: spec.traffic_distribution.as_deref(),
        });
        let mut ports: Vec<Port> = Vec::with_capacity(object.spec.ports.len());
        for port in object.spec.ports.iter().filter(|port| is_tcp(port.protocol.as_deref())) {
            let Some(number) = number_of(&port.port, report) else { continue };
            if ports.iter().any(|known| known.number == number) {
                report.error(port.port.span, format!("duplicate port {number} in the Service"));
                continue;
            }
            ports.push(Port { number, name: port_name(port.name.as_deref()) });
        }
        let families = families(object.spec.ip_families.iter());
        let settings = metadata.settings(report);
        let name = metadata.object_name();
        if self.services.insert(name.clone(), Service { id, families, ports, settings, unapplied }).is_some() {
            report.error(metadata.name.span, format!("duplicate Service {name} in this file"));
        }
    }

    fn add_slice(&mut self, document: &Document, report: &mut Report) {
        let Some(object) = document.read_into::<SliceObject>(Fields::Any, report) else { return };
        let metadata = &object.metadata;
        let Some(service) = metadata.labels.get(SERVICE_NAME) else {
            report
                .warning(metadata.name.span, format!("the EndpointSlice is ignored: it has no label `{SERVICE_NAME}`"));
            return;
        };
        let Some(service) = metadata.service(service, report) else { return };
        let family = match object.address_type.as_str() {
            "IPv4" => Family::V4,
            "IPv6" => Family::V6,
            "FQDN" => {
                let warning = "an EndpointSlice of type FQDN is ignored: xDS clients support only IP addresses";
                report.warning(object.address_type.span, warning);
                return;
            }
            other => {
                let message = format!("unknown address type `{other}`");
                report.error(object.address_type.span, message).expected("`IPv4` or `IPv6`");
                return;
            }
        };
        let mut ports = Vec::with_capacity(object.ports.len());
        for port in object.ports.iter().filter(|port| is_tcp(port.protocol.as_deref())) {
            // A port without a number means all ports, which a client cannot dial.
            let Some(number) = port.port.as_ref().and_then(|number| number_of(number, report)) else { continue };
            ports.push(SlicePort { name: port_name(port.name.as_deref()), number });
        }
        let mut endpoints = Vec::with_capacity(object.endpoints.len());
        let mut hosts = Vec::new();
        for given in object.endpoints.iter() {
            let Some(endpoint) = given.read(family, document.span(), &mut self.locations, report) else { continue };
            hosts.extend(given.hostname.as_deref().map(|host| (host.into(), endpoint.address)));
            endpoints.push(endpoint);
        }
        let name = metadata.object_name();
        if self.slices.insert(name.clone(), Slice { service, ports, endpoints, hosts: hosts.into() }).is_some() {
            report.error(metadata.name.span, format!("duplicate EndpointSlice {name} in this file"));
        }
    }

    fn add_pod(&mut self, document: &Document, report: &mut Report) {
        let Some(MetadataObject { metadata }) = document.read_into(Fields::Any, report) else { return };
        let settings = metadata.settings(report);
        if !settings.is_empty() {
            self.pods.insert(metadata.object_name(), settings);
        }
    }

    fn add_node(&mut self, document: &Document, report: &mut Report) {
        let Some(MetadataObject { metadata }) = document.read_into(Fields::Any, report) else { return };
        let Some(zone) = metadata.labels.get(NODE_ZONE).filter(|zone| !zone.is_empty()) else { return };
        match ZoneName::new(&zone.value) {
            Ok(name) => drop(self.nodes.insert(metadata.object_name(), name)),
            Err(error) => drop(report.error(zone.span, error.to_string())),
        }
    }
}

impl Manifest {
    /// The Gateway API objects and other gateway inputs, if there are any.
    #[must_use]
    pub fn gateways(&self) -> Option<&GatewayObjects> {
        Some(&*self.gateways.as_ref()?.objects).filter(|objects| **objects != GatewayObjects::default())
    }

    /// How many objects of the known kinds it holds.
    #[must_use]
    pub fn len(&self) -> usize {
        let of_gateways = self.gateways().map_or(0, |all| {
            let routes = all.http_routes.len() + all.grpc_routes.len();
            all.gateways.len() + routes + all.grants.len() + all.certificates.len()
        });
        self.services.len() + self.slices.len() + self.pods.len() + self.nodes.len() + of_gateways
    }

    /// Whether it holds no object of a known kind.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl EndpointObject {
    fn read(
        &self,
        family: Family,
        whole: Span,
        locations: &mut Locations,
        report: &mut Report,
    ) -> Option<SliceEndpoint> {
        // All addresses of an endpoint belong to one Pod, and Kubernetes lets consumers use only the first.
        let Some(text) = self.addresses.first() else {
            report.error(whole, "an endpoint of this EndpointSlice has no address");
            return None;
        };
        let address = match (text.parse::<IpAddr>(), family) {
            (Ok(address @ IpAddr::V4(_)), Family::V4) | (Ok(address @ IpAddr::V6(_)), Family::V6) => address,
            _ => {
                let expected = if family == Family::V4 { "an IPv4 address" } else { "an IPv6 address" };
                report
                    .error(text.span, format!("`{}` does not match the slice's addressType", text.value))
                    .expected(expected);
                return None;
            }
        };
        let zone = match self.zone.as_ref().filter(|zone| !zone.is_empty()) {
            None => None,
            Some(zone) => match ZoneName::new(&zone.value) {
                Ok(name) => Some(name),
                Err(error) => {
                    report.error(zone.span, error.to_string());
                    return None;
                }
            },
        };
        let Conditions { ready, serving, terminating } = self.conditions;
        let health = health(ready, serving, terminating);
        let pod = self.target_ref.as_ref().filter(|target| target.kind.as_deref() == Some("Pod"));
        let pod = pod.and_then(|target| target.name.as_deref().map(Into::into));
        let node = self.node_name.as_deref().filter(|_| zone.is_none()).map(Into::into);
        Some(SliceEndpoint { address, health, location: locations.shared(Location { zone, node }), pod })
    }
}

fn number_of(number: &Spanned<u32>, report: &mut Report) -> Option<u16> {
    let port = port_number(number.value.into());
    if port.is_none() {
        report.error(number.span, format!("{} is not a port", number.value)).expected("a number from 1 to 65535");
    }
    port
}

#[cfg(test)]
mod tests;
