//! Resolves and validates a rule's backend references. An invalid backend keeps its share of the requests, which are
//! rejected.

use portolan_topology::names::ServiceId;

use super::conditions::Fault;
use super::grants::Grants;
use super::objects::{BackendRef, CleartextHttp2, GROUP, ObjectName, RouteKind};
use super::plan::{Backend, Known, Share, Upstream};
use super::snapshot::Snapshot;
use crate::catalog::served::{NameScope, PortRef};

/// The group and kind of a ServiceImport, which names a service across the federation.
pub(super) const IMPORT: (&str, &str) = ("multicluster.x-k8s.io", "ServiceImport");

/// Whether `group` is that of Services. Routes written for Linkerd spell it `core`.
pub(super) fn is_core(group: &str) -> bool {
    matches!(group, "" | "core")
}

/// Whether a route needs a ReferenceGrant for backends in other namespaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// A grant is required, because a gateway exposes the backends outside the cluster.
    ByGrant,
    /// No grant is required, because a service's clients could also call the backends directly.
    Open,
}

/// The shares of a rule's backends, and the first error among them. `known` looks up a backend's state.
pub(super) fn shares(
    route: (RouteKind, &ObjectName),
    refs: &[BackendRef],
    objects: &Snapshot,
    access: Access,
    known: &dyn Fn(&Backend) -> Known,
) -> (Vec<Share>, Option<Fault>) {
    let mut first = None;
    let shares = refs.iter().map(|reference| {
        let found = upstream(route, reference, objects, access).and_then(|upstream| match known(&upstream.backend) {
            Known::Absent => {
                let port = reference.port.map_or(String::new(), |port| format!(" with port {port}"));
                let message = format!("{} {}{port} not found", kind_of(reference), named(route, reference));
                Err(Fault::new("BackendNotFound", message))
            }
            known => Ok((upstream, known == Known::Idle)),
        });
        let (upstream, idle) = match found {
            Ok((upstream, idle)) => (Some(upstream), idle),
            Err(fault) => {
                first.get_or_insert(fault);
                (None, false)
            }
        };
        Share { upstream, weight: reference.weight.unwrap_or(1), idle }
    });
    let shares = shares.collect();
    (shares, first)
}

fn kind_of(reference: &BackendRef) -> &str {
    reference.object.kind.as_deref().unwrap_or("Service")
}

fn named((_, route): (RouteKind, &ObjectName), reference: &BackendRef) -> ObjectName {
    let namespace = reference.object.namespace.as_deref().unwrap_or(&route.namespace);
    ObjectName::new(namespace, &reference.object.name)
}

fn upstream(
    route: (RouteKind, &ObjectName),
    reference: &BackendRef,
    objects: &Snapshot,
    access: Access,
) -> Result<Upstream, Fault> {
    let group = reference.object.group.as_deref().filter(|group| !is_core(group)).unwrap_or_default();
    let kind = kind_of(reference);
    let scope = match (group, kind) {
        ("", "Service") => NameScope::Cluster,
        IMPORT => NameScope::Federation,
        _ => {
            let kind = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };
            return Err(Fault::new(
                "InvalidKind",
                format!("a backend must be a Service or a ServiceImport, not a {kind}"),
            ));
        }
    };
    let name = named(route, reference);
    let granted = access == Access::Open
        || Grants(objects).allow((GROUP, route.0.name(), &route.1.namespace), (group, kind, &name));
    if !granted {
        let message = format!("no ReferenceGrant lets this route use the {kind} {name}");
        return Err(Fault::new("RefNotPermitted", message));
    }
    let not_found = |message: String| Fault::new("BackendNotFound", message);
    let service = ServiceId::new(&*name.name, &*name.namespace).map_err(|error| not_found(error.to_string()))?;
    let Some(port) = reference.port else {
        return Err(not_found(format!("the reference to the {kind} {name} has no port")));
    };
    let backend = Backend { service, port: PortRef::Number(port), scope };
    // The clients of a Service choose their own transport security.
    if access == Access::ByGrant
        && let Some(Err(why)) = objects.tls_of(&backend)
    {
        let message = format!("{why}; requests to the {kind} {name} are rejected and never sent in plain text");
        return Err(Fault::new("UnsupportedProtocol", message));
    }
    let declared = CleartextHttp2 { imported: scope == NameScope::Federation, object: name, port };
    let http2 = route.0 == RouteKind::Grpc || objects.cleartext_http2.contains(&declared);
    Ok(Upstream { backend, http2 })
}
