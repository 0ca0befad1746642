//! HTTPRoutes and GRPCRoutes.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::Reference;

/// A route's reference to a parent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "WrittenParentRef", rename_all = "camelCase")]
pub struct ParentRef {
    /// The parent object. Its kind defaults to Gateway.
    #[serde(flatten)]
    pub object: Reference,
    /// Selects a listener by name. Defaults to all listeners.
    pub section_name: Option<String>,
    /// Selects listeners by port. Defaults to all ports.
    pub port: Option<u16>,
}

/// The serialized form of a [`ParentRef`]. `flatten` would prevent the detection of unknown fields.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenParentRef {
    group: Option<String>,
    kind: Option<String>,
    namespace: Option<String>,
    name: String,
    section_name: Option<String>,
    port: Option<u16>,
}

impl From<WrittenParentRef> for ParentRef {
    fn from(written: WrittenParentRef) -> Self {
        let WrittenParentRef { group, kind, namespace, name, section_name, port } = written;
        Self { object: Reference { group, kind, namespace, name }, section_name, port }
    }
}

/// The two kinds of route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RouteKind {
    /// HTTPRoute.
    Http,
    /// GRPCRoute.
    Grpc,
}

impl RouteKind {
    /// Its `kind`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTPRoute",
            Self::Grpc => "GRPCRoute",
        }
    }
}

/// `spec` of a route with rules of type `R`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", bound(deserialize = "R: Deserialize<'de>"))]
pub struct RouteSpec<R> {
    /// The parents to attach to.
    #[serde(default)]
    pub parent_refs: Vec<ParentRef>,
    /// The route's hostnames. If empty, the listener's hostname applies.
    #[serde(default)]
    pub hostnames: Vec<String>,
    /// The route's rules.
    #[serde(default = "Vec::new")]
    pub rules: Vec<R>,
    /// Ignored: routes attach only through `parentRefs`.
    #[serde(default, skip_serializing)]
    pub use_default_gateways: Option<IgnoredAny>,
}

/// A rule of an HTTPRoute.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpRule {
    /// The rule's name.
    pub name: Option<String>,
    /// The rule applies to requests that satisfy any of these matches, or to all requests if there are none.
    pub matches: Vec<HttpMatch>,
    /// The filters to apply.
    pub filters: Vec<Filter>,
    /// The backends to forward to.
    pub backend_refs: Vec<BackendRef>,
    /// The request timeouts.
    pub timeouts: Option<Timeouts>,
    /// Not supported.
    #[serde(skip_serializing)]
    pub retry: Option<IgnoredAny>,
    /// Not supported.
    #[serde(skip_serializing)]
    pub session_persistence: Option<IgnoredAny>,
}

/// A rule of a GRPCRoute.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GrpcRule {
    /// The rule's name.
    pub name: Option<String>,
    /// The rule applies to calls that satisfy any of these matches, or to all calls if there are none.
    pub matches: Vec<GrpcMatch>,
    /// The filters to apply.
    pub filters: Vec<Filter>,
    /// The backends to forward to.
    pub backend_refs: Vec<BackendRef>,
    /// Not supported.
    #[serde(skip_serializing)]
    pub session_persistence: Option<IgnoredAny>,
}

/// How long a request may take.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timeouts {
    /// The timeout for the whole request.
    pub request: Option<String>,
    /// The timeout for one attempt at a backend.
    pub backend_request: Option<String>,
}

/// Conditions on an HTTP request, all of which must be met.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpMatch {
    /// The path match.
    pub path: Option<ValueMatch>,
    /// The header matches.
    pub headers: Vec<NamedMatch>,
    /// The query parameter matches.
    pub query_params: Vec<NamedMatch>,
    /// The HTTP method.
    pub method: Option<String>,
}

/// Conditions on a gRPC call, all of which must be met.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GrpcMatch {
    /// The service and method match.
    pub method: Option<MethodMatch>,
    /// The metadata matches.
    pub headers: Vec<NamedMatch>,
}

/// A match on a gRPC call's service and method.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MethodMatch {
    /// `Exact` (the default) or `RegularExpression`.
    pub r#type: Option<String>,
    /// The service.
    pub service: Option<String>,
    /// The method.
    pub method: Option<String>,
}

/// A match on a string, such as a path.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ValueMatch {
    /// The match type.
    pub r#type: Option<String>,
    /// The value to match.
    pub value: Option<String>,
}

/// A match on a header or query parameter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NamedMatch {
    /// The match type. Defaults to `Exact`.
    #[serde(default)]
    pub r#type: Option<String>,
    /// The header or parameter.
    pub name: String,
    /// The value to match.
    pub value: String,
}

/// A route filter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Filter {
    /// The filter type, which selects one of the fields below. Other types are rejected.
    pub r#type: String,
    /// Changes of the request's headers.
    #[serde(default)]
    pub request_header_modifier: Option<HeaderModifier>,
    /// Changes of the response's headers.
    #[serde(default)]
    pub response_header_modifier: Option<HeaderModifier>,
    /// Redirects the client.
    #[serde(default)]
    pub request_redirect: Option<Redirect>,
    /// Changes host or path.
    #[serde(default)]
    pub url_rewrite: Option<Rewrite>,
    /// Not supported.
    #[serde(default, skip_serializing)]
    pub request_mirror: Option<IgnoredAny>,
    /// Not supported.
    #[serde(default, skip_serializing)]
    pub cors: Option<IgnoredAny>,
    /// Not supported.
    #[serde(default, skip_serializing)]
    pub external_auth: Option<IgnoredAny>,
    /// Not supported.
    #[serde(default, skip_serializing)]
    pub extension_ref: Option<IgnoredAny>,
}

/// Changes of headers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaderModifier {
    /// Headers that replace existing values.
    pub set: Vec<Header>,
    /// Headers that are appended to existing values.
    pub add: Vec<Header>,
    /// The names of headers to remove.
    pub remove: Vec<String>,
}

/// A header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// The settings of a RequestRedirect filter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Redirect {
    /// `http` or `https`. Defaults to the request's scheme.
    pub scheme: Option<String>,
    /// The host. Defaults to the request's host.
    pub hostname: Option<String>,
    /// The path. Defaults to the request's path.
    pub path: Option<PathModifier>,
    /// The port.
    pub port: Option<u16>,
    /// The status code. Defaults to 302.
    pub status_code: Option<u16>,
}

/// The settings of a URLRewrite filter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rewrite {
    /// The host.
    pub hostname: Option<String>,
    /// The path.
    pub path: Option<PathModifier>,
}

/// A change to a request's path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PathModifier {
    /// `ReplaceFullPath` or `ReplacePrefixMatch`.
    pub r#type: String,
    /// Replaces the whole path.
    #[serde(default)]
    pub replace_full_path: Option<String>,
    /// Replaces the part that a PathPrefix matched.
    #[serde(default)]
    pub replace_prefix_match: Option<String>,
}

/// A weighted reference to a backend.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "WrittenBackendRef")]
pub struct BackendRef {
    /// The backend object. Its kind defaults to Service.
    #[serde(flatten)]
    pub object: Reference,
    /// Its port.
    pub port: Option<u16>,
    /// The weight, relative to the rule's other backends. Defaults to 1.
    pub weight: Option<u32>,
    /// Not supported.
    #[serde(skip_serializing)]
    pub filters: Vec<IgnoredAny>,
}

/// The serialized form of a [`BackendRef`]. `flatten` would prevent the detection of unknown fields.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenBackendRef {
    group: Option<String>,
    kind: Option<String>,
    namespace: Option<String>,
    name: String,
    port: Option<u16>,
    weight: Option<u32>,
    #[serde(default)]
    filters: Vec<IgnoredAny>,
}

impl From<WrittenBackendRef> for BackendRef {
    fn from(written: WrittenBackendRef) -> Self {
        let WrittenBackendRef { group, kind, namespace, name, port, weight, filters } = written;
        Self { object: Reference { group, kind, namespace, name }, port, weight, filters }
    }
}
