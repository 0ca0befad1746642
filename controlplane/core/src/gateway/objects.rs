//! The parts of the Gateway API objects that Portolan uses, from any source. Nothing is validated here. Unsupported
//! fields are recorded so that the planner can report them.

mod route;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use k8s_openapi::ByteString;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

pub use self::route::{
    BackendRef, Filter, GrpcMatch, GrpcRule, Header, HeaderModifier, HttpMatch, HttpRule, MethodMatch, NamedMatch,
    ParentRef, PathModifier, Redirect, Rewrite, RouteKind, RouteSpec, Timeouts, ValueMatch,
};

/// The API group of gateways and routes.
pub const GROUP: &str = "gateway.networking.k8s.io";
/// The class name of Portolan's Gateways when GatewayClasses are not read.
pub const CLASS: &str = "portolan";
/// Portolan's controller name in GatewayClasses and route statuses.
pub const CONTROLLER: &str = "portolan.dev/gateway";

/// A GatewayClass that Portolan controls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Class {
    /// Whether it has parameters, which are not supported.
    pub parameters: bool,
}

/// The classes that Portolan controls, by name. Defaults to [`CLASS`] when GatewayClasses are not read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Classes(pub BTreeMap<String, Class>);

impl Default for Classes {
    fn default() -> Self {
        Self([(CLASS.to_owned(), Class::default())].into())
    }
}

/// An object's namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectName {
    /// Its namespace.
    pub namespace: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
}

impl ObjectName {
    /// Creates a name from its two parts.
    #[must_use]
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// `NAMESPACE/NAME`.
impl std::str::FromStr for ObjectName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let sound = |part: &str| {
            !part.is_empty()
                && part.len() <= 253
                && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.'))
        };
        match text.split_once('/') {
            Some((namespace, name)) if sound(namespace) && sound(name) => Ok(Self::new(namespace, name)),
            _ => Err(format!("`{text}`: expected NAMESPACE/NAME, such as shop/edge")),
        }
    }
}

/// A Kubernetes object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Object<S> {
    /// The object's metadata.
    pub metadata: Metadata,
    /// The object's spec.
    pub spec: S,
}

/// The metadata of an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// Its name.
    pub name: String,
    /// Its namespace.
    #[serde(default = "default_namespace")]
    pub namespace: String,
    /// The object's generation.
    #[serde(default)]
    pub generation: Option<i64>,
    /// The creation time, in RFC 3339 format.
    #[serde(default)]
    pub creation_timestamp: Option<String>,
}

fn default_namespace() -> String {
    "default".to_owned()
}

impl Metadata {
    /// The namespaced name.
    #[must_use]
    pub fn object_name(&self) -> ObjectName {
        ObjectName::new(&self.namespace, &self.name)
    }

    /// A sort key: oldest first, then by namespace and name. Objects without a creation time sort last.
    #[must_use]
    pub fn seniority(&self) -> impl Ord + use<> {
        let made = self.creation_timestamp.clone();
        (made.is_none(), made, self.object_name())
    }
}

/// `spec` of a Gateway.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewaySpec {
    /// The name of the Gateway's class.
    pub gateway_class_name: String,
    /// The Gateway's listeners.
    pub listeners: Vec<Listener>,
    /// The addresses to bind. Defaults to all IPv4 addresses of the machine.
    #[serde(default)]
    pub addresses: Vec<GatewayAddress>,
    /// Not supported.
    #[serde(default)]
    pub tls: Option<IgnoredAny>,
    /// Not supported.
    #[serde(default, rename = "backendTLS")]
    pub backend_tls: Option<IgnoredAny>,
    /// Not supported.
    #[serde(default)]
    pub allowed_listeners: Option<IgnoredAny>,
    /// Not supported: the user deploys the Envoys and sets their labels and parameters.
    #[serde(default)]
    pub infrastructure: Option<IgnoredAny>,
    /// Ignored: routes attach only through `parentRefs`.
    #[serde(default)]
    pub default_scope: Option<IgnoredAny>,
}

/// An address that a Gateway asks for.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct GatewayAddress {
    /// The address type. Defaults to `IPAddress`.
    #[serde(default)]
    pub r#type: Option<String>,
    /// The address.
    #[serde(default)]
    pub value: Option<String>,
}

/// A listener of a Gateway.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Its name.
    pub name: String,
    /// The hosts that the listener serves. Defaults to all.
    #[serde(default)]
    pub hostname: Option<String>,
    /// Its port.
    pub port: u16,
    /// `HTTP` or `HTTPS`. Other protocols are rejected.
    pub protocol: String,
    /// The TLS termination settings.
    #[serde(default)]
    pub tls: Option<ListenerTls>,
    /// Which routes may attach.
    #[serde(default)]
    pub allowed_routes: AllowedRoutes,
}

/// The TLS termination settings of a listener.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListenerTls {
    /// The TLS mode. Defaults to `Terminate`.
    #[serde(default)]
    pub mode: Option<String>,
    /// Secrets with its certificates.
    #[serde(default)]
    pub certificate_refs: Vec<Reference>,
    /// Not supported.
    #[serde(default)]
    pub frontend_validation: Option<IgnoredAny>,
    /// Not supported.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

/// Which routes may attach to a listener.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
pub struct AllowedRoutes {
    /// The allowed namespaces.
    #[serde(default)]
    pub namespaces: Option<RouteNamespaces>,
    /// The allowed kinds. If empty, all kinds that fit the protocol.
    #[serde(default)]
    pub kinds: Vec<RouteKindRef>,
}

/// The namespaces from which routes may attach.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct RouteNamespaces {
    /// `Same` (the default), `All` or `Selector`.
    #[serde(default)]
    pub from: Option<String>,
    /// Whether it has a selector. Sources read its content separately.
    #[serde(default)]
    pub selector: Option<IgnoredAny>,
}

/// A kind of route.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct RouteKindRef {
    /// The API group. Defaults to the Gateway API group.
    #[serde(default)]
    pub group: Option<String>,
    /// Its kind.
    pub kind: String,
}

/// A reference to an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// The API group. The default depends on the referring field.
    #[serde(default)]
    pub group: Option<String>,
    /// The kind. The default depends on the referring field.
    #[serde(default)]
    pub kind: Option<String>,
    /// The namespace. Defaults to that of the referring object.
    #[serde(default)]
    pub namespace: Option<String>,
    /// Its name.
    pub name: String,
}

/// `spec` of a ReferenceGrant.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct GrantSpec {
    /// The objects that may make references.
    pub from: Vec<GrantFrom>,
    /// The objects that may be referenced.
    pub to: Vec<GrantTo>,
}

/// The objects that may refer to objects in a grant's namespace.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct GrantFrom {
    /// The referrer's group.
    #[serde(default)]
    pub group: String,
    /// The referrer's kind.
    pub kind: String,
    /// The referrer's namespace.
    pub namespace: String,
}

/// The objects that a grant allows references to.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct GrantTo {
    /// The API group. Empty means the core group.
    #[serde(default)]
    pub group: String,
    /// Its kind.
    pub kind: String,
    /// The object's name. If unset, all objects of the kind.
    #[serde(default)]
    pub name: Option<String>,
}

/// A Secret as read from a source.
#[derive(Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SecretObject {
    /// The Secret's metadata.
    pub metadata: Metadata,
    /// Its type.
    #[serde(default)]
    pub r#type: Option<String>,
    /// The Secret's data, by key.
    #[serde(default)]
    pub data: BTreeMap<String, ByteString>,
    /// Data given as plain text, by key.
    #[serde(default)]
    pub string_data: BTreeMap<String, String>,
}

/// The type of Secrets that hold a certificate.
pub const TLS_SECRET: &str = "kubernetes.io/tls";

/// A certificate and its key, in PEM format. They are validated later, before planning.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The certificate and its intermediates.
    pub chain: Vec<u8>,
    /// Its private key.
    pub key: Vec<u8>,
}

/// Omits the private key.
impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").finish_non_exhaustive()
    }
}

impl SecretObject {
    /// The Secret's name and certificate, if it is a TLS Secret.
    #[must_use]
    pub fn certificate(mut self) -> Option<(ObjectName, Certificate)> {
        let mut take = |key: &str| {
            let text = self.string_data.remove(key).map(String::into_bytes);
            text.or_else(|| self.data.remove(key).map(|ByteString(bytes)| bytes)).unwrap_or_default()
        };
        let certificate = Certificate { chain: take("tls.crt"), key: take("tls.key") };
        (self.r#type.as_deref() == Some(TLS_SECRET)).then(|| (self.metadata.object_name(), certificate))
    }
}

/// A port of a Service or ServiceImport that speaks HTTP/2 in plain text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CleartextHttp2 {
    /// Whether the object is a ServiceImport.
    pub imported: bool,
    /// The object.
    pub object: ObjectName,
    /// The port.
    pub port: u16,
}

/// All of a cluster's objects that gateways are planned from.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct GatewayObjects {
    /// Whether the first complete listing has finished.
    pub synced: bool,
    /// The classes that Portolan controls.
    pub classes: Classes,
    /// Gateways of all classes.
    pub gateways: BTreeMap<ObjectName, Arc<Object<GatewaySpec>>>,
    /// HTTPRoutes.
    pub http_routes: BTreeMap<ObjectName, Arc<Object<RouteSpec<HttpRule>>>>,
    /// GRPCRoutes.
    pub grpc_routes: BTreeMap<ObjectName, Arc<Object<RouteSpec<GrpcRule>>>>,
    /// ReferenceGrants.
    pub grants: BTreeMap<ObjectName, Arc<Object<GrantSpec>>>,
    /// Secrets with certificates.
    pub certificates: BTreeMap<ObjectName, Arc<Certificate>>,
    /// Ports whose `appProtocol` means HTTP/2.
    pub cleartext_http2: BTreeSet<CleartextHttp2>,
}

impl GatewayObjects {
    /// A synced, empty set of objects.
    #[must_use]
    pub fn none() -> Self {
        Self { synced: true, ..Self::default() }
    }

    /// Whether there are no Gateways and no routes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.gateways.is_empty() && self.http_routes.is_empty() && self.grpc_routes.is_empty()
    }
}
