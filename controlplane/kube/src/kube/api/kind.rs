//! The watched resource kinds and their API names.

use kube::api::{ApiResource, GroupVersionKind};
use portolan_core::gateway::objects::GROUP;

/// A type that is watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Service,
    EndpointSlice,
    Node,
    Pod,
    GatewayClass,
    Gateway,
    HttpRoute,
    GrpcRoute,
    ReferenceGrant,
    Secret,
    ConfigMap,
    ServiceImport,
    Namespace,
    BackendTlsPolicy,
    /// The only version in Gateway API 1.1 to 1.3.
    BackendTlsPolicyAlpha,
}

impl Kind {
    /// The resource name, as used by the API server and RBAC.
    pub(crate) fn resource(self) -> &'static str {
        match self {
            Self::Service => "services",
            Self::EndpointSlice => "endpointslices.discovery.k8s.io",
            Self::Node => "nodes",
            Self::Pod => "pods",
            Self::GatewayClass => "gatewayclasses.gateway.networking.k8s.io",
            Self::Gateway => "gateways.gateway.networking.k8s.io",
            Self::HttpRoute => "httproutes.gateway.networking.k8s.io",
            Self::GrpcRoute => "grpcroutes.gateway.networking.k8s.io",
            Self::ReferenceGrant => "referencegrants.gateway.networking.k8s.io",
            Self::Secret => "secrets",
            Self::ConfigMap => "configmaps",
            Self::ServiceImport => "serviceimports.multicluster.x-k8s.io",
            Self::Namespace => "namespaces",
            Self::BackendTlsPolicy | Self::BackendTlsPolicyAlpha => "backendtlspolicies.gateway.networking.k8s.io",
        }
    }

    /// The `apiVersion` and `kind` of its objects.
    pub(crate) fn type_(self) -> (&'static str, &'static str) {
        match self {
            Self::Service => ("v1", "Service"),
            Self::EndpointSlice => ("discovery.k8s.io/v1", "EndpointSlice"),
            Self::Node => ("v1", "Node"),
            Self::Pod => ("v1", "Pod"),
            Self::GatewayClass => ("gateway.networking.k8s.io/v1", "GatewayClass"),
            Self::Gateway => ("gateway.networking.k8s.io/v1", "Gateway"),
            Self::HttpRoute => ("gateway.networking.k8s.io/v1", "HTTPRoute"),
            Self::GrpcRoute => ("gateway.networking.k8s.io/v1", "GRPCRoute"),
            // Gateway API releases before 1.5 serve no newer version of this kind.
            Self::ReferenceGrant => ("gateway.networking.k8s.io/v1beta1", "ReferenceGrant"),
            Self::Secret => ("v1", "Secret"),
            Self::ConfigMap => ("v1", "ConfigMap"),
            Self::ServiceImport => ("multicluster.x-k8s.io/v1alpha1", "ServiceImport"),
            Self::Namespace => ("v1", "Namespace"),
            Self::BackendTlsPolicy => ("gateway.networking.k8s.io/v1", "BackendTLSPolicy"),
            Self::BackendTlsPolicyAlpha => ("gateway.networking.k8s.io/v1alpha3", "BackendTLSPolicy"),
        }
    }

    /// Whether services or gateways cannot be published without this kind. For example, an unreadable route must not be
    /// treated as deleted.
    pub(crate) fn is_needed(self) -> bool {
        !matches!(
            self,
            Self::Node
                | Self::Pod
                | Self::Secret
                | Self::ConfigMap
                | Self::ServiceImport
                | Self::Namespace
                | Self::BackendTlsPolicy
                | Self::BackendTlsPolicyAlpha
        )
    }

    /// Whether the kind comes from a CRD, which may not be installed.
    pub(crate) fn is_installed_apart(self) -> bool {
        self == Self::ServiceImport || self.type_().0.starts_with(GROUP)
    }

    /// The resource descriptor for dynamically typed requests.
    pub(crate) fn api_resource(self) -> ApiResource {
        let (version, name) = self.type_();
        let (group, version) = version.split_once('/').unwrap_or(("", version));
        let (plural, _) = self.resource().split_once('.').unwrap_or((self.resource(), ""));
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, name), plural)
    }
}
