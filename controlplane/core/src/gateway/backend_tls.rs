//! BackendTLSPolicies: the backends that gateways call over TLS, and how they verify them. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_federation::tls::check_cas;
use serde::Deserialize;

use super::hostname::Hostname;
use super::objects::{Object, ObjectName, Reference};

/// The key of the CA certificates in a ConfigMap.
pub const CA_KEY: &str = "ca.crt";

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

impl TlsTarget {
    /// The policy's settings, or why it is invalid. `bundles` has the CA certificates of each ConfigMap.
    pub(super) fn resolve(&self, bundles: &BTreeMap<ObjectName, Arc<String>>) -> Result<BackendTls, String> {
        let BackendTlsSpec { validation, options, .. } = &self.policy.spec;
        if let Some(option) = options.keys().next() {
            return Err(format!("the option `{option}` is not supported"));
        }
        let Hostname::Exactly(server_name) = Hostname::read(Some(&validation.hostname))? else {
            return Err("`validation.hostname` must be a host name without a wildcard".to_owned());
        };
        let bundle = |Reference { group, kind, name, .. }: &Reference| {
            if group.as_ref().is_some_and(|it| !it.is_empty()) || kind.as_ref().is_some_and(|it| it != "ConfigMap") {
                return Err("`caCertificateRefs` must refer to ConfigMaps".to_owned());
            }
            let name = ObjectName::new(&self.policy.metadata.namespace, name);
            let pem = bundles.get(&name).ok_or_else(|| format!("no ConfigMap {name} has the key {CA_KEY}"))?;
            check_cas(pem.as_bytes()).map_err(|why| format!("{CA_KEY} of the ConfigMap {name} {why}"))?;
            Ok(format!("{pem}\n"))
        };
        let cas = match (&validation.ca_certificate_refs[..], validation.well_known.as_deref().unwrap_or_default()) {
            ([], "System") => None,
            (references @ [_, ..], "") => Some(references.iter().map(bundle).collect::<Result<_, String>>()?),
            _ => return Err("it needs either `caCertificateRefs` or `wellKnownCACertificates: System`".to_owned()),
        };
        let mut tls = BackendTls { server_name, cas, ..BackendTls::default() };
        for AltName { r#type, hostname, uri } in &validation.subject_alt_names {
            match (r#type.as_str(), hostname, uri) {
                ("Hostname", Some(hostname), None) => tls.hostnames.push(hostname.clone()),
                ("URI", None, Some(uri)) => tls.uris.push(uri.clone()),
                _ => return Err("each of `subjectAltNames` needs the type Hostname or URI, and that field".to_owned()),
            }
        }
        if validation.subject_alt_names.is_empty() {
            tls.hostnames.push(tls.server_name.clone());
        }
        Ok(tls)
    }
}
