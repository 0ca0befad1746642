//! The state of a cluster's Gateway API objects, as a source publishes it and the planner reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use portolan_topology::service::Port;
use serde::Deserialize;

use super::objects::{GatewayObjects, ObjectName};

pub type Labels = BTreeMap<String, String>;

/// All inputs of the planner. New ones go here, because programs construct [`GatewayObjects`] with struct literals.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Snapshot {
    pub objects: Arc<GatewayObjects>,
    /// By Gateway.
    pub selectors: BTreeMap<ObjectName, Selectors>,
    /// The labels of each namespace.
    pub namespaces: BTreeMap<String, Labels>,
    /// The targets of each BackendTLSPolicy.
    pub backend_tls: BTreeMap<ObjectName, Vec<TlsTarget>>,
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

/// The `spec` of a BackendTLSPolicy.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTlsSpec {
    target_refs: Vec<TlsTarget>,
    /// The field of `v1alpha2`.
    target_ref: Option<TlsTarget>,
}

impl BackendTlsSpec {
    pub fn targets(self) -> Vec<TlsTarget> {
        self.target_refs.into_iter().chain(self.target_ref).collect()
    }
}

/// A Service or ServiceImport in the namespace of its policy. The kind is not read: both have the same Pods.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TlsTarget {
    name: String,
    /// The name of a port.
    section_name: Option<String>,
    /// The number of that port. Without one, the policy covers all ports.
    #[serde(skip)]
    port: Option<u16>,
}

impl Snapshot {
    /// Looks up the ports that BackendTLSPolicies name, in the Services that `ports_of` finds.
    pub fn resolve_ports<'a>(&mut self, ports_of: impl Fn(&ObjectName) -> Option<&'a [Port]>) {
        for (policy, targets) in &mut self.backend_tls {
            for target in targets.iter_mut().filter(|target| target.section_name.is_some()) {
                let ports = ports_of(&ObjectName::new(&policy.namespace, &target.name)).unwrap_or_default();
                target.port = ports.iter().find(|port| port.name == target.section_name).map(|port| port.number);
            }
        }
    }

    /// The BackendTLSPolicy that covers `port` of `backend`.
    pub fn tls_policy(&self, backend: &ObjectName, port: u16) -> Option<&ObjectName> {
        let covers = |target: &TlsTarget| target.name == *backend.name && target.port.is_none_or(|own| own == port);
        let mut policies = self.backend_tls.iter();
        let found = policies.find(|(name, targets)| name.namespace == backend.namespace && targets.iter().any(covers));
        found.map(|(name, _)| name)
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
