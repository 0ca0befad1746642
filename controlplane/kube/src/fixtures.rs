//! Gateway API objects and plans from manifests, for tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_core::gateway::listeners::{CertificateState, Certificates};
use portolan_core::gateway::objects::{Certificate, GatewayObjects};
use portolan_core::gateway::plan::{Backend, Known, ServiceRoutes};
use portolan_core::gateway::planner::{Planned, plan_snapshot};
use portolan_core::gateway::snapshot::Snapshot;

use crate::source::manifest;

pub const GATEWAY: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, namespace: shop}
spec:
  gatewayClassName: portolan
  listeners:
  - {name: web, port: 8080, protocol: HTTP}
";

/// Parses a manifest into objects that are marked as synced.
pub fn snapshot(text: &str) -> Snapshot {
    let (manifest, warnings) = manifest::parse("m.yaml", text).unwrap_or_else(|errors| panic!("{errors}"));
    assert!(warnings.is_empty(), "{warnings:?}");
    let (services, _) = manifest::join([("m.yaml", &manifest)], &BTreeMap::new());
    manifest::gateway::snapshot([("m.yaml", &manifest)], &services, true).0
}

pub fn objects(text: &str) -> GatewayObjects {
    Arc::unwrap_or_clone(snapshot(text).objects)
}

/// The file's Secrets, all of them usable.
pub fn usable(objects: &GatewayObjects) -> Certificates {
    let usable = |certificate: &Arc<Certificate>| CertificateState::Usable(certificate.clone());
    objects.certificates.iter().map(|(name, certificate)| (name.clone(), usable(certificate))).collect()
}

/// Plans a manifest. Services named `gone*` are absent, `late*` are not known yet, and `idle*` have no usable endpoint.
pub fn planned(text: &str) -> Planned {
    let snapshot = snapshot(text);
    plan_snapshot(&snapshot, &usable(&snapshot), known)
}

/// Plans a manifest and returns the routes of `service`.
pub fn service_routes(text: &str, service: &str) -> Option<Arc<ServiceRoutes>> {
    planned(text).services.get(&service.parse().unwrap()).cloned()
}

pub(crate) fn known(backend: &Backend) -> Known {
    match backend.service.name() {
        name if name.starts_with("gone") => Known::Absent,
        name if name.starts_with("late") => Known::NotYet,
        name if name.starts_with("idle") => Known::Idle,
        _ => Known::Present,
    }
}
