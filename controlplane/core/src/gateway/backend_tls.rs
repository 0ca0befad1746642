//! BackendTLSPolicies: the backends that gateways call over TLS, and how they verify them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portolan_federation::tls::check_cas;
use serde::Deserialize;

use super::conditions::{Fault, ParentStatus, Statuses, condition};
use super::hostname::Hostname;
use super::objects::{Object, ObjectName, ParentRef, Reference, RouteKind};
use super::snapshot::Snapshot;

/// The key of the CA certificates in a ConfigMap.
pub const CA_KEY: &str = "ca.crt";
/// The API's limit.
const MAX_ANCESTORS: usize = 16;

/// The `spec` of a BackendTLSPolicy.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTlsSpec {
    target_refs: Vec<TargetRef>,
    /// The field of `v1alpha2`.
    target_ref: Option<TargetRef>,
    validation: Validation,
    options: BTreeMap<String, String>,
}

/// A Service or ServiceImport in the namespace of its policy. The kind is not read: both have the same Pods.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TargetRef {
    pub(super) name: String,
    /// The name of a port.
    pub(super) section_name: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Validation {
    ca_certificate_refs: Vec<Reference>,
    #[serde(rename = "wellKnownCACertificates")]
    well_known: Option<String>,
    hostname: String,
    subject_alt_names: Vec<AltName>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
struct AltName {
    r#type: String,
    hostname: Option<String>,
    uri: Option<String>,
}

/// One target of a policy.
#[derive(Debug, Clone, PartialEq)]
pub struct TlsTarget {
    pub(super) reference: TargetRef,
    /// The number of the port that it names. Without one, the policy covers all ports.
    pub(super) port: Option<u16>,
    pub(super) policy: Arc<Object<BackendTlsSpec>>,
}

/// How a gateway verifies a backend.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BackendTls {
    pub server_name: String,
    /// PEM certificates. `None` means those of Envoy's operating system.
    pub cas: Option<String>,
    /// The certificate must have one of these DNS names, or one of `uris`.
    pub hostnames: Vec<String>,
    pub uris: Vec<String>,
}

pub fn targets(policy: &Arc<Object<BackendTlsSpec>>) -> Vec<TlsTarget> {
    let references = policy.spec.target_refs.iter().chain(&policy.spec.target_ref).cloned();
    references.map(|reference| TlsTarget { reference, port: None, policy: policy.clone() }).collect()
}

/// The status of the policy `name` for each of Portolan's Gateways that has a route to one of its targets.
pub fn ancestors(name: &ObjectName, objects: &Snapshot, statuses: &Statuses) -> Vec<ParentStatus> {
    let Some(targets @ [first, ..]) = objects.backend_tls.get(name).map(Vec::as_slice) else { return Vec::new() };
    let mut gateways = BTreeSet::new();
    for ((kind, route), parents) in &statuses.routes {
        let backends: Vec<_> = match kind {
            RouteKind::Http => objects
                .http_routes
                .get(route)
                .iter()
                .flat_map(|it| &it.spec.rules)
                .flat_map(|it| &it.backend_refs)
                .collect(),
            RouteKind::Grpc => objects
                .grpc_routes
                .get(route)
                .iter()
                .flat_map(|it| &it.spec.rules)
                .flat_map(|it| &it.backend_refs)
                .collect(),
        };
        let named = |it: &Reference| ObjectName::new(it.namespace.as_deref().unwrap_or(&route.namespace), &it.name);
        let is_target =
            |it: ObjectName| it.namespace == name.namespace && targets.iter().any(|own| own.reference.name == *it.name);
        if backends.iter().any(|it| is_target(named(&it.object))) {
            let parents = parents.iter().map(|it| &it.parent.object);
            gateways.extend(parents.filter(|it| it.kind.as_deref().is_none_or(|kind| kind == "Gateway")).map(named));
        }
    }
    let others =
        objects.backend_tls.iter().filter(|(other, _)| other.namespace == name.namespace).flat_map(|(_, it)| it);
    let older = others.filter(|it| it.policy.metadata.seniority() < first.policy.metadata.seniority());
    let conflict = targets.iter().all(|own| older.clone().any(|it| it.reference == own.reference));
    let (refused, unresolved) = match first.resolve(&objects.ca_bundles).err() {
        Some(fault) if fault.reason != "Invalid" => {
            (Some(Fault::new("NoValidCACertificate", &fault.message)), Some(fault))
        }
        fault => (fault.or(conflict.then(|| Fault::new("Conflicted", "older policies have the same targets"))), None),
    };
    let status = |gateway: ObjectName| ParentStatus {
        parent: ParentRef {
            object: Reference {
                group: None,
                kind: None,
                namespace: Some(gateway.namespace.to_string()),
                name: gateway.name.to_string(),
            },
            section_name: None,
            port: None,
        },
        observed_generation: first.policy.metadata.generation,
        conditions: vec![condition("Accepted", refused.as_ref()), condition("ResolvedRefs", unresolved.as_ref())],
    };
    gateways.into_iter().take(MAX_ANCESTORS).map(status).collect()
}

impl TlsTarget {
    /// The policy's settings, or why it is invalid. `bundles` has the CA certificates of each ConfigMap.
    pub(super) fn resolve(&self, bundles: &BTreeMap<ObjectName, Arc<String>>) -> Result<BackendTls, Fault> {
        let invalid = |why: &str| Fault::new("Invalid", why);
        let BackendTlsSpec { validation, options, .. } = &self.policy.spec;
        if let Some(option) = options.keys().next() {
            return Err(invalid(&format!("the option `{option}` is not supported")));
        }
        let Hostname::Exactly(server_name) = Hostname::read(Some(&validation.hostname)).map_err(|why| invalid(&why))?
        else {
            return Err(invalid("`validation.hostname` must be a host name without a wildcard"));
        };
        let bundle = |Reference { group, kind, name, .. }: &Reference| {
            if group.as_ref().is_some_and(|it| !it.is_empty()) || kind.as_ref().is_some_and(|it| it != "ConfigMap") {
                return Err(Fault::new("InvalidKind", "`caCertificateRefs` must refer to ConfigMaps"));
            }
            let name = ObjectName::new(&self.policy.metadata.namespace, name);
            let unusable = |why| Fault::new("InvalidCACertificateRef", why);
            let pem =
                bundles.get(&name).ok_or_else(|| unusable(format!("no ConfigMap {name} has the key {CA_KEY}")))?;
            check_cas(pem.as_bytes()).map_err(|why| unusable(format!("{CA_KEY} of the ConfigMap {name} {why}")))?;
            Ok(format!("{pem}\n"))
        };
        let cas = match (&validation.ca_certificate_refs[..], validation.well_known.as_deref().unwrap_or_default()) {
            ([], "System") => None,
            (references @ [_, ..], "") => Some(references.iter().map(bundle).collect::<Result<_, Fault>>()?),
            _ => return Err(invalid("it needs either `caCertificateRefs` or `wellKnownCACertificates: System`")),
        };
        let mut tls = BackendTls { server_name, cas, ..BackendTls::default() };
        for AltName { r#type, hostname, uri } in &validation.subject_alt_names {
            match (r#type.as_str(), hostname, uri) {
                ("Hostname", Some(hostname), None) => tls.hostnames.push(hostname.clone()),
                ("URI", None, Some(uri)) => tls.uris.push(uri.clone()),
                _ => return Err(invalid("each of `subjectAltNames` needs the type Hostname or URI, and that field")),
            }
        }
        if validation.subject_alt_names.is_empty() {
            tls.hostnames.push(tls.server_name.clone());
        }
        Ok(tls)
    }
}
