//! Validates a Gateway's listeners, individually and for conflicts with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::conditions::{Condition, Fault, ListenerStatus, condition};
use super::grants::Grants;
use super::hostname::Hostname;
use super::objects::{Certificate, Class, GROUP, GatewaySpec, Listener, ObjectName, RouteKind};
use super::snapshot::Snapshot;

/// The result of validating a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateState {
    /// The certificate is valid.
    Usable(Arc<Certificate>),
    /// The certificate is invalid for the given reason. The last valid one, if any, remains in use.
    Broken(String, Option<Arc<Certificate>>),
}

/// Certificates by Secret.
pub type Certificates = BTreeMap<ObjectName, CertificateState>;

/// A listener with its validation results.
#[derive(Debug)]
pub(super) struct ValidatedListener<'a> {
    pub(super) listener: &'a Listener,
    pub(super) hostname: Hostname,
    pub(super) tls: bool,
    pub(super) kinds: BTreeSet<RouteKind>,
    /// The namespaces whose routes may attach; `None`: all.
    pub(super) namespaces: Option<BTreeSet<String>>,
    pub(super) certificates: BTreeMap<ObjectName, Arc<Certificate>>,
    /// Secrets that the listener may use, but for which no valid certificate is known.
    broken: BTreeSet<ObjectName>,
    /// The number of attached routes.
    pub(super) attached: u32,
    accepted: Option<Fault>,
    resolved: Option<Fault>,
    conflict: Option<Fault>,
}

impl ValidatedListener<'_> {
    /// Whether the listener holds its port and hostname. This does not require a certificate.
    pub(super) fn holds_port(&self) -> bool {
        self.accepted.is_none() && self.conflict.is_none()
    }

    /// Whether the listener is sent to Envoys. They may still hold a valid certificate from before this process
    /// started.
    pub(super) fn is_served(&self) -> bool {
        self.is_programmed() || (self.holds_port() && !self.broken.is_empty())
    }

    /// The Secrets that Envoys request. Envoy waits for all of them, so invalid ones are listed only if none is valid.
    pub(super) fn secrets(&self) -> Vec<ObjectName> {
        if self.certificates.is_empty() {
            self.broken.iter().cloned().collect()
        } else {
            self.certificates.keys().cloned().collect()
        }
    }

    /// Whether the listener holds its port and hostname and, for TLS, has a certificate.
    pub(super) fn is_programmed(&self) -> bool {
        self.holds_port() && (!self.tls || !self.certificates.is_empty())
    }

    /// Whether the listener is programmed and all of its references resolve.
    pub(super) fn is_valid(&self) -> bool {
        self.is_programmed() && self.resolved.is_none()
    }

    pub(super) fn status(&self) -> ListenerStatus {
        let programmed = (!self.is_programmed()).then(|| Fault::new("Invalid", "see the other conditions"));
        let conflicted = match &self.conflict {
            None => Condition { status: false, ..Condition::holds("Conflicted", "NoConflicts") },
            Some(Fault { reason, message }) => {
                Condition { message: message.clone(), ..Condition::holds("Conflicted", reason) }
            }
        };
        ListenerStatus {
            name: self.listener.name.clone(),
            supported_kinds: self.kinds.iter().map(|kind| kind.name().to_owned()).collect(),
            attached_routes: self.attached,
            conditions: vec![
                condition("Accepted", self.accepted.as_ref()),
                conflicted,
                condition("ResolvedRefs", self.resolved.as_ref()),
                condition("Programmed", programmed.as_ref()),
            ],
        }
    }
}

/// Validates the Gateway-level fields.
pub(super) fn whole(spec: &GatewaySpec, class: Class) -> Result<(), Fault> {
    if class.parameters {
        let message = format!("`parametersRef` of the GatewayClass {} is not supported", spec.gateway_class_name);
        return Err(Fault::new("InvalidParameters", message));
    }
    for (field, given) in [
        ("tls", &spec.tls),
        ("backendTLS", &spec.backend_tls),
        ("allowedListeners", &spec.allowed_listeners),
        ("infrastructure", &spec.infrastructure),
    ] {
        if given.is_some() {
            return Err(Fault::unsupported(&format!("`{field}` of a Gateway")));
        }
    }
    Ok(())
}

/// Validates the listeners of the Gateway `name`.
pub(super) fn validate<'a>(
    name: &ObjectName,
    spec: &'a GatewaySpec,
    certificates: &Certificates,
    objects: &Snapshot,
) -> Vec<ValidatedListener<'a>> {
    let mut validated: Vec<ValidatedListener<'a>> = Vec::new();
    for listener in &spec.listeners {
        let mut this = alone(name, listener, certificates, objects);
        // A rejected listener does not reserve its port or hostname.
        let earlier = validated.iter().filter(|other| other.holds_port() && other.listener.port == listener.port);
        for other in earlier {
            let of = &other.listener.name;
            if other.tls != this.tls {
                let message = format!("port {} is used by listener {of} with a different protocol", listener.port);
                this.conflict = Some(Fault::new("ProtocolConflict", message));
            } else if other.hostname == this.hostname {
                let message = format!("listener {of} has the same hostname and port");
                this.conflict = Some(Fault::new("HostnameConflict", message));
            }
        }
        validated.push(this);
    }
    validated
}

fn alone<'a>(
    gateway: &ObjectName,
    listener: &'a Listener,
    certificates: &Certificates,
    objects: &Snapshot,
) -> ValidatedListener<'a> {
    let mut validated = ValidatedListener {
        listener,
        hostname: Hostname::Any,
        tls: listener.protocol == "HTTPS",
        kinds: BTreeSet::new(),
        namespaces: Some([gateway.namespace.to_string()].into()),
        certificates: BTreeMap::new(),
        broken: BTreeSet::new(),
        attached: 0,
        accepted: None,
        resolved: None,
        conflict: None,
    };
    match Hostname::read(listener.hostname.as_deref()) {
        Ok(hostname) => validated.hostname = hostname,
        Err(message) => validated.accepted = Some(Fault::new("UnsupportedValue", message)),
    }
    match listener.protocol.as_str() {
        "HTTP" if listener.tls.is_some() => {
            validated.accepted = Some(Fault::new("UnsupportedValue", "`tls` is not allowed on an HTTP listener"));
        }
        "HTTP" => {}
        "HTTPS" => validate_tls(gateway, &mut validated, certificates, &Grants(objects)),
        other => {
            let message = format!("the protocol `{other}` is not supported yet: expected HTTP or HTTPS");
            validated.accepted = Some(Fault::new("UnsupportedProtocol", message));
        }
    }
    let namespaces = listener.allowed_routes.namespaces.as_ref();
    match namespaces.and_then(|namespaces| namespaces.from.as_deref()).unwrap_or("Same") {
        "Same" => {}
        "All" => validated.namespaces = None,
        "Selector" => match objects.selected(gateway, &listener.name) {
            Ok(selected) => validated.namespaces = Some(selected),
            Err(message) => validated.accepted = Some(Fault::new("UnsupportedValue", message)),
        },
        other => {
            validated.accepted = Some(Fault::unsupported(&format!("allowing routes from namespaces by `{other}`")))
        }
    }
    validate_kinds(&mut validated);
    validated
}

fn validate_kinds(validated: &mut ValidatedListener<'_>) {
    let known = [RouteKind::Http, RouteKind::Grpc];
    let wanted = &validated.listener.allowed_routes.kinds;
    if wanted.is_empty() {
        validated.kinds = known.into();
    }
    for kind in wanted {
        let ours = kind.group.as_deref().is_none_or(|group| group == GROUP);
        match known.into_iter().find(|known| ours && known.name() == kind.kind) {
            Some(known) => drop(validated.kinds.insert(known)),
            None => {
                let message = format!("routes of kind `{}` cannot attach to this listener", kind.kind);
                validated.resolved = Some(Fault::new("InvalidRouteKinds", message));
            }
        }
    }
}

fn validate_tls(
    gateway: &ObjectName,
    validated: &mut ValidatedListener<'_>,
    certificates: &Certificates,
    grants: &Grants<'_>,
) {
    let Some(tls) = &validated.listener.tls else {
        validated.resolved = Some(Fault::new("InvalidCertificateRef", "an HTTPS listener requires `tls`"));
        return;
    };
    if let Some(mode) = tls.mode.as_deref().filter(|mode| *mode != "Terminate") {
        validated.accepted = Some(Fault::unsupported(&format!("the TLS mode `{mode}`")));
    }
    if tls.frontend_validation.is_some() {
        validated.accepted = Some(Fault::unsupported("`frontendValidation`"));
    }
    if let Some(option) = tls.options.keys().next() {
        validated.accepted = Some(Fault::unsupported(&format!("the TLS option `{option}`")));
    }
    if tls.certificate_refs.is_empty() {
        validated.resolved = Some(Fault::new("InvalidCertificateRef", "`certificateRefs` is empty"));
    }
    for reference in &tls.certificate_refs {
        let group = reference.group.as_deref().unwrap_or_default();
        let kind = reference.kind.as_deref().unwrap_or("Secret");
        let namespace = reference.namespace.as_deref().unwrap_or(&gateway.namespace);
        let name = ObjectName::new(namespace, &reference.name);
        let invalid = |message: String| Fault::new("InvalidCertificateRef", message);
        let fault = if !group.is_empty() || kind != "Secret" {
            Some(invalid(format!("`certificateRefs` must refer to a Secret, not a {kind}")))
        } else if !grants.allow((GROUP, "Gateway", &gateway.namespace), ("", "Secret", &name)) {
            let message = format!("no ReferenceGrant lets this Gateway use the Secret {name}");
            Some(Fault::new("RefNotPermitted", message))
        } else {
            match certificates.get(&name) {
                None => Some(invalid(format!("Secret {name} of type kubernetes.io/tls not found"))),
                Some(CertificateState::Usable(certificate)) => {
                    validated.certificates.insert(name, certificate.clone());
                    None
                }
                Some(CertificateState::Broken(why, last)) => {
                    let fault = invalid(format!("the Secret {name}: {why}"));
                    match last {
                        Some(last) => drop(validated.certificates.insert(name, last.clone())),
                        None => drop(validated.broken.insert(name)),
                    }
                    Some(fault)
                }
            }
        };
        validated.resolved = validated.resolved.take().or(fault);
    }
}
