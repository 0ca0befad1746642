//! Parses Gateway API objects and the other gateway inputs from manifests: certificates, and HTTP/2 ports.
//!
//! A malformed object invalidates its file. A valid one that cannot be served is reported in its conditions.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_core::gateway::objects::{
    CLASS, CleartextHttp2, GROUP, GatewayObjects, Metadata, Object, ObjectName, SecretObject, TLS_SECRET,
};
use portolan_core::gateway::snapshot::{Selectors, Snapshot, is_http2};
use portolan_core::gateway::{backend_tls, options};
use portolan_topology::diagnostic::Report;
use portolan_topology::document::{Document, Fields};
use portolan_topology::names::ServiceId;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Manifest, MetadataObject, Services};

#[derive(Deserialize)]
struct Named {
    metadata: Metadata,
}

/// The fields of a Service or ServiceImport that gateways need.
#[derive(Deserialize)]
struct WithPorts {
    metadata: Metadata,
    #[serde(default)]
    spec: Ports,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Ports {
    ports: Vec<Port>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    port: u16,
    #[serde(default)]
    app_protocol: Option<String>,
}

/// Adds an object if its kind is a gateway input, and returns whether it is.
pub(super) fn add(
    snapshot: &mut Snapshot,
    version: &str,
    kind: &str,
    document: &Document,
    report: &mut Report,
) -> bool {
    let objects = Arc::make_mut(&mut snapshot.objects);
    let of_api = matches!(version.strip_prefix(GROUP), Some("/v1" | "/v1beta1"));
    match kind {
        "Gateway" if of_api => match document.text_at(&["spec", "gatewayClassName"]) {
            // Another controller's Gateway may have fields that are unknown here.
            Some(class) if class.value != CLASS => {
                if class.trim().eq_ignore_ascii_case(CLASS) {
                    report.warning(class.span, "the Gateway is ignored for its class").nearest(class.value, [CLASS]);
                }
            }
            _ => {
                insert(&mut objects.gateways, kind, document, report);
                if !report.has_errors() {
                    let read = document.read_into::<Object<Selectors>>(Fields::KnownWithin("selector"), report);
                    if let Some((read, MetadataObject { metadata })) = read.zip(document.read_into(Fields::Any, report))
                    {
                        let ours = metadata.annotations.into_iter().filter(|(key, _)| key.starts_with(options::PREFIX));
                        let name = read.metadata.object_name();
                        snapshot.annotations.insert(name.clone(), ours.map(|(key, text)| (key, text.value)).collect());
                        snapshot.selectors.insert(name, read.spec);
                    }
                }
            }
        },
        // Match any letter case and version: ignoring the policy would send requests in plain text.
        _ if kind.trim().eq_ignore_ascii_case("BackendTLSPolicy") => {
            if let Some(policy) = document.read_into(Fields::KnownWithin("validation"), report).map(Arc::new) {
                let targets = backend_tls::targets(&policy);
                if targets.is_empty() {
                    report.error(document.span(), "the BackendTLSPolicy has no `targetRefs`");
                }
                snapshot.backend_tls.entry(policy.metadata.object_name()).or_default().extend(targets);
            }
        }
        "ConfigMap" if version == "v1" => {
            let Some(pem) = document.text_at(&["data", backend_tls::CA_KEY]) else { return false };
            if let Some(Named { metadata }) = document.read_into(Fields::Any, report) {
                snapshot.ca_bundles.insert(metadata.object_name(), Arc::new(pem.value.to_owned()));
            }
        }
        "Namespace" if version == "v1" => {
            if let Some(MetadataObject { metadata }) = document.read_into(Fields::Any, report) {
                let labels = metadata.labels.into_iter().map(|(key, text)| (key, text.value));
                snapshot.namespaces.insert(metadata.name.value, labels.collect());
            }
        }
        "Secret" if version == "v1" && document.text_at(&["type"]).is_none_or(|it| it.value != TLS_SECRET) => {}
        "HTTPRoute" if of_api => insert(&mut objects.http_routes, kind, document, report),
        "GRPCRoute" if of_api => insert(&mut objects.grpc_routes, kind, document, report),
        "ReferenceGrant" if of_api => insert(&mut objects.grants, kind, document, report),
        "Gateway" | "HTTPRoute" | "GRPCRoute" | "ReferenceGrant" if version.starts_with(GROUP) => {
            let message = format!("unsupported {kind} version `{version}`");
            report.error(document.span(), message).expected(format!("apiVersion `{GROUP}/v1`"));
        }
        "Secret" if version == "v1" => {
            let secret = document.read_into::<SecretObject>(Fields::Any, report);
            if let Some((name, certificate)) = secret.and_then(SecretObject::certificate)
                && objects.certificates.insert(name.clone(), Arc::new(certificate)).is_some()
            {
                twice(kind, &name, document, report);
            }
        }
        "ServiceImport" => add_ports(objects, true, document, report),
        _ => return false,
    }
    true
}

/// Notes which of a Service's or ServiceImport's ports speak HTTP/2 in plain text.
pub(super) fn add_ports(objects: &mut GatewayObjects, imported: bool, document: &Document, report: &mut Report) {
    let Some(WithPorts { metadata, spec }) = document.read_into(Fields::Any, report) else { return };
    let object = metadata.object_name();
    let http2 = spec.ports.into_iter().filter(|port| is_http2(port.app_protocol.as_deref()));
    objects.cleartext_http2.extend(http2.map(|Port { port, .. }| CleartextHttp2 {
        imported,
        object: object.clone(),
        port,
    }));
}

fn insert<S: DeserializeOwned>(
    into: &mut BTreeMap<ObjectName, Arc<Object<S>>>,
    kind: &str,
    document: &Document,
    report: &mut Report,
) {
    // Reject unknown fields: no API server validated the file, and a misspelled `matches` would match every request.
    let Some(object) = document.read_into::<Object<S>>(Fields::KnownWithin("spec"), report) else { return };
    let name = object.metadata.object_name();
    if into.insert(name.clone(), Arc::new(object)).is_some() {
        twice(kind, &name, document, report);
    }
}

fn twice(kind: &str, name: &ObjectName, document: &Document, report: &mut Report) {
    report.error(document.span(), format!("duplicate {kind} {name} in this file"));
}

/// Merges the objects of all files. If several files define an object, the first in the given order wins, and the
/// others get a warning.
pub fn join<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a GatewayObjects)>,
    synced: bool,
) -> (GatewayObjects, Vec<(String, String)>) {
    let mut all = GatewayObjects { synced, ..GatewayObjects::default() };
    let mut repeated = Vec::new();
    for (file, objects) in files {
        let mut warn =
            |kind: &str, names: Vec<ObjectName>| {
                repeated.extend(names.into_iter().map(|name| {
                    (file.to_owned(), format!("duplicate {kind} {name}; the one in another file is used"))
                }));
            };
        warn("Gateway", merge(&mut all.gateways, &objects.gateways));
        warn("HTTPRoute", merge(&mut all.http_routes, &objects.http_routes));
        warn("GRPCRoute", merge(&mut all.grpc_routes, &objects.grpc_routes));
        warn("ReferenceGrant", merge(&mut all.grants, &objects.grants));
        warn("Secret", merge(&mut all.certificates, &objects.certificates));
        all.cleartext_http2.extend(objects.cleartext_http2.iter().cloned());
    }
    (all, repeated)
}

/// Like [`join`], for all gateway inputs. The targets of a BackendTLSPolicy in several files are combined.
pub(crate) fn snapshot<'a>(
    manifests: impl IntoIterator<Item = (&'a str, &'a Manifest)>,
    services: &Services,
    synced: bool,
) -> (Snapshot, Vec<(String, String)>) {
    let files: Vec<_> = manifests.into_iter().filter_map(|(file, it)| Some((file, it.gateways.as_deref()?))).collect();
    let (objects, repeated) = join(files.iter().map(|(file, it)| (*file, &*it.objects)), synced);
    let mut all = Snapshot { objects: Arc::new(objects), ..Snapshot::default() };
    for (_, file) in files {
        let Snapshot { objects: _, selectors, annotations, namespaces, backend_tls, ca_bundles } = file.clone();
        merge(&mut all.selectors, &selectors);
        merge(&mut all.annotations, &annotations);
        merge(&mut all.namespaces, &namespaces);
        merge(&mut all.ca_bundles, &ca_bundles);
        for (policy, targets) in backend_tls {
            all.backend_tls.entry(policy).or_default().extend(targets);
        }
    }
    // As in an API server, each namespace exists and has its name as a label.
    for route in all.objects.http_routes.keys().chain(all.objects.grpc_routes.keys()) {
        all.namespaces.entry(route.namespace.to_string()).or_default();
    }
    for (name, labels) in &mut all.namespaces {
        labels.insert("kubernetes.io/metadata.name".to_owned(), name.clone());
    }
    all.resolve_ports(|name| Some(&services.get(&ServiceId::new(&*name.name, &*name.namespace).ok()?)?.ports[..]));
    (all, repeated)
}

fn merge<K: Ord + Clone, V: Clone>(all: &mut BTreeMap<K, V>, more: &BTreeMap<K, V>) -> Vec<K> {
    let mut repeated = Vec::new();
    for (name, object) in more {
        if all.contains_key(name) {
            repeated.push(name.clone());
        } else {
            all.insert(name.clone(), object.clone());
        }
    }
    repeated
}
