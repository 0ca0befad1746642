//! The state of a cluster's Gateway API objects, as a source publishes it and the planner reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use portolan_topology::service::Port;
use serde::Deserialize;

use super::backend_tls::{BackendTls, TlsTarget};
use super::objects::{GatewayObjects, ObjectName};
use super::plan::Backend;
use crate::catalog::served::PortRef;

pub type Labels = BTreeMap<String, String>;

/// All inputs of the planner. New ones go here, because programs construct [`GatewayObjects`] with struct literals.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Snapshot {
    pub objects: Arc<GatewayObjects>,
    /// By Gateway.
    pub selectors: BTreeMap<ObjectName, Selectors>,
    /// Portolan's annotations, by Gateway.
    pub annotations: BTreeMap<ObjectName, Labels>,
    /// The labels of each namespace.
    pub namespaces: BTreeMap<String, Labels>,
    /// The targets of each BackendTLSPolicy.
    pub backend_tls: BTreeMap<ObjectName, Vec<TlsTarget>>,
    /// The CA certificates of each ConfigMap that has some.
    pub ca_bundles: BTreeMap<ObjectName, Arc<String>>,
}

impl Deref for Snapshot {
    type Target = GatewayObjects;

    fn deref(&self) -> &GatewayObjects {
        &self.objects
    }
}

/// The namespace selectors in the `spec` of a Gateway.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct Selectors {
    listeners: Vec<Listener>,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Listener {
    name: String,
    allowed_routes: Option<AllowedRoutes>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
struct AllowedRoutes {
    namespaces: Option<Namespaces>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
struct Namespaces {
    selector: Option<LabelSelector>,
}

impl Selectors {
    fn of(&self, listener: &str) -> Option<&LabelSelector> {
        let listener = self.listeners.iter().find(|it| it.name == listener)?;
        listener.allowed_routes.as_ref()?.namespaces.as_ref()?.selector.as_ref()
    }
}

/// Whether a port with this `appProtocol` speaks HTTP/2. Only the first value is standard, but the others are common.
pub fn is_http2(app_protocol: Option<&str>) -> bool {
    app_protocol.is_some_and(|it| ["kubernetes.io/h2c", "h2c", "http2", "grpc"].contains(&&*it.to_ascii_lowercase()))
}

impl Snapshot {
    /// Looks up the ports that BackendTLSPolicies name, in the Services that `ports_of` finds.
    pub fn resolve_ports<'a>(&mut self, ports_of: impl Fn(&ObjectName) -> Option<&'a [Port]>) {
        for (policy, targets) in &mut self.backend_tls {
            for target in targets.iter_mut().filter(|target| target.reference.section_name.is_some()) {
                let ports = ports_of(&ObjectName::new(&policy.namespace, &target.reference.name)).unwrap_or_default();
                target.port =
                    ports.iter().find(|port| port.name == target.reference.section_name).map(|port| port.number);
            }
        }
    }

    /// Looks up the ports that no local Service has, by the service and their name.
    pub fn resolve_other_ports(this: &mut Arc<Self>, mut number_of: impl FnMut(ObjectName, &str) -> Option<u16>) {
        let is_unresolved = |it: &TlsTarget| it.port.is_none() && it.reference.section_name.is_some();
        if this.backend_tls.values().flatten().any(is_unresolved) {
            for (policy, targets) in &mut Arc::make_mut(this).backend_tls {
                for TlsTarget { reference, port, .. } in targets.iter_mut().filter(|it| is_unresolved(it)) {
                    let service = ObjectName::new(&policy.namespace, &reference.name);
                    *port = reference.section_name.as_deref().and_then(|name| number_of(service, name));
                }
            }
        }
    }

    /// The TLS settings for `backend`, if a BackendTLSPolicy covers it. One that names its port wins, and then the oldest.
    pub fn tls_of(&self, Backend { service, port, .. }: &Backend) -> Option<Result<BackendTls, String>> {
        let policies = self.backend_tls.iter().filter(|(name, _)| *name.namespace == *service.namespace());
        let covers = |it: &&TlsTarget| {
            it.reference.name == service.name() && it.port.is_none_or(|own| PortRef::Number(own) == *port)
        };
        let targets = policies.flat_map(|(_, targets)| targets).filter(covers);
        let target = targets.min_by_key(|it| (it.port.is_none(), it.policy.metadata.seniority()))?;
        let name = target.policy.metadata.object_name();
        Some(
            target
                .resolve(&self.ca_bundles)
                .map_err(|why| format!("BackendTLSPolicy {name} requires TLS, but {}", why.message)),
        )
    }

    /// The namespaces that the selector of a listener matches, or why it is invalid.
    pub fn selected(&self, gateway: &ObjectName, listener: &str) -> Result<BTreeSet<String>, String> {
        let selector = self.selectors.get(gateway).and_then(|selectors| selectors.of(listener));
        let selector = selector.ok_or("`from: Selector` requires `selector`")?;
        let selector = Selector::try_from(selector.clone()).map_err(|error| format!("invalid `selector`: {error}"))?;
        Ok(self
            .namespaces
            .iter()
            .filter(|(_, labels)| selector.matches(labels))
            .map(|(name, _)| name.clone())
            .collect())
    }
}
