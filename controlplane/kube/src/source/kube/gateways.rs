//! Tracks Gateway API objects and the other inputs of gateways: certificates, and the HTTP/2 ports of imported
//! services. Pure. A kind that is not installed has no objects, and may be installed later.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::DynamicObject;
use kube::runtime::watcher::Event;
use portolan_core::gateway::backend_tls::{CA_KEY, TlsTarget, targets};
use portolan_core::gateway::objects::{
    CONTROLLER, Certificate, Class, Classes, CleartextHttp2, GatewayObjects, GatewaySpec, GrantSpec, GrpcRule,
    HttpRule, Metadata, Object as GatewayObject, ObjectName, RouteSpec, TLS_SECRET,
};
use portolan_core::gateway::options;
use portolan_core::gateway::snapshot::{Labels, Selectors, Snapshot, is_http2};
use serde::de::DeserializeOwned;

use super::project::Projected;
use super::state::{Kept, Name, Noted, Object};
use crate::kube::api::kind::Kind;

/// The kinds that the routes of Services need. They are always watched.
pub(super) const OF_SERVICES: [Kind; 3] = [Kind::HttpRoute, Kind::GrpcRoute, Kind::ServiceImport];
/// The additional kinds that gateways need.
pub(super) const OF_GATEWAYS: [Kind; 8] = [
    Kind::GatewayClass,
    Kind::Gateway,
    Kind::ReferenceGrant,
    Kind::Secret,
    Kind::ConfigMap,
    Kind::Namespace,
    Kind::BackendTlsPolicy,
    Kind::BackendTlsPolicyAlpha,
];

/// A Gateway API object, reduced to the fields that are used.
type Spec<S> = Arc<GatewayObject<S>>;

/// A Gateway, with the namespace selectors of its listeners and Portolan's annotations.
type Gateway = (Spec<GatewaySpec>, Selectors, Labels);

/// An event from one watch.
#[derive(Debug)]
pub(super) enum Seen {
    Class(Event<Object<Class>>),
    Gateway(Event<Object<Gateway>>),
    HttpRoute(Event<Object<Spec<RouteSpec<HttpRule>>>>),
    GrpcRoute(Event<Object<Spec<RouteSpec<GrpcRule>>>>),
    Grant(Event<Object<Spec<GrantSpec>>>),
    Secret(Event<Object<Arc<Certificate>>>),
    CaBundle(Event<Object<Arc<String>>>),
    /// Ports that speak HTTP/2 in plain text.
    Import(Event<Object<Vec<u16>>>),
    Namespace(Event<Object<Labels>>),
    BackendTls(Event<Object<Vec<TlsTarget>>>),
    BackendTlsAlpha(Event<Object<Vec<TlsTarget>>>),
}

impl Seen {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Class(_) => Kind::GatewayClass,
            Self::Gateway(_) => Kind::Gateway,
            Self::HttpRoute(_) => Kind::HttpRoute,
            Self::GrpcRoute(_) => Kind::GrpcRoute,
            Self::Grant(_) => Kind::ReferenceGrant,
            Self::Secret(_) => Kind::Secret,
            Self::CaBundle(_) => Kind::ConfigMap,
            Self::Import(_) => Kind::ServiceImport,
            Self::Namespace(_) => Kind::Namespace,
            Self::BackendTls(_) => Kind::BackendTlsPolicy,
            Self::BackendTlsAlpha(_) => Kind::BackendTlsPolicyAlpha,
        }
    }

    pub(super) fn is_question(&self) -> bool {
        matches!(
            self,
            Self::Class(Event::Init)
                | Self::Gateway(Event::Init)
                | Self::HttpRoute(Event::Init)
                | Self::GrpcRoute(Event::Init)
                | Self::Grant(Event::Init)
                | Self::Secret(Event::Init)
                | Self::CaBundle(Event::Init)
                | Self::Import(Event::Init)
                | Self::Namespace(Event::Init)
                | Self::BackendTls(Event::Init)
                | Self::BackendTlsAlpha(Event::Init)
        )
    }
}

/// The current state of all gateway-related kinds.
#[derive(Debug, Default)]
pub(super) struct Gateways {
    classes: Kept<Class>,
    gateways: Kept<Gateway>,
    http_routes: Kept<Spec<RouteSpec<HttpRule>>>,
    grpc_routes: Kept<Spec<RouteSpec<GrpcRule>>>,
    grants: Kept<Spec<GrantSpec>>,
    secrets: Kept<Arc<Certificate>>,
    ca_bundles: Kept<Arc<String>>,
    imports: Kept<Vec<u16>>,
    namespaces: Kept<Labels>,
    backend_tls: Kept<Vec<TlsTarget>>,
    backend_tls_alpha: Kept<Vec<TlsTarget>>,
}

impl Gateways {
    /// Applies a watch event, and returns whether anything changed.
    pub(super) fn take(&mut self, seen: Seen) -> bool {
        match seen {
            Seen::Class(event) => !self.classes.take(event).is_empty(),
            Seen::Gateway(event) => !self.gateways.take(event).is_empty(),
            Seen::HttpRoute(event) => !self.http_routes.take(event).is_empty(),
            Seen::GrpcRoute(event) => !self.grpc_routes.take(event).is_empty(),
            Seen::Grant(event) => !self.grants.take(event).is_empty(),
            Seen::Secret(event) => !self.secrets.take(event).is_empty(),
            Seen::CaBundle(event) => !self.ca_bundles.take(event).is_empty(),
            Seen::Import(event) => !self.imports.take(event).is_empty(),
            Seen::Namespace(event) => !self.namespaces.take(event).is_empty(),
            Seen::BackendTls(event) => !self.backend_tls.take(event).is_empty(),
            Seen::BackendTlsAlpha(event) => !self.backend_tls_alpha.take(event).is_empty(),
        }
    }

    /// Whether a kind has been listed.
    pub(super) fn listed(&self, kind: Kind) -> bool {
        match kind {
            Kind::GatewayClass => self.classes.listed,
            Kind::Gateway => self.gateways.listed,
            Kind::HttpRoute => self.http_routes.listed,
            Kind::GrpcRoute => self.grpc_routes.listed,
            Kind::ReferenceGrant => self.grants.listed,
            Kind::Secret => self.secrets.listed,
            Kind::ConfigMap => self.ca_bundles.listed,
            Kind::ServiceImport => self.imports.listed,
            Kind::Namespace => self.namespaces.listed,
            Kind::BackendTlsPolicy => self.backend_tls.listed,
            Kind::BackendTlsPolicyAlpha => self.backend_tls_alpha.listed,
            Kind::Service | Kind::EndpointSlice | Kind::Node | Kind::Pod => false,
        }
    }

    /// All objects, with the ports of BackendTLSPolicies unresolved. `services` has the cleartext HTTP/2 ports of the
    /// local Services.
    pub(super) fn snapshot<'a>(&self, services: impl Iterator<Item = (&'a Name, &'a [u16])>) -> Snapshot {
        let ports = |imported| {
            move |(name, ports): (&Name, &[u16])| {
                let object = object_name(name);
                let port = |port: &u16| CleartextHttp2 { imported, object: object.clone(), port: *port };
                ports.iter().map(port).collect::<Vec<_>>()
            }
        };
        let imports = self.imports.objects.iter().map(|(name, ports)| (name, ports.as_slice()));
        let classes = self.classes.objects.iter().map(|(name, class)| (name.name.to_string(), *class));
        let objects = GatewayObjects {
            synced: true,
            classes: Classes(classes.collect()),
            gateways: self.gateways.objects.iter().map(|(name, (it, ..))| (object_name(name), it.clone())).collect(),
            http_routes: by_name(&self.http_routes),
            grpc_routes: by_name(&self.grpc_routes),
            grants: by_name(&self.grants),
            certificates: by_name(&self.secrets),
            cleartext_http2: services.flat_map(ports(false)).chain(imports.flat_map(ports(true))).collect(),
        };
        let policies = self.backend_tls_alpha.objects.iter().chain(&self.backend_tls.objects);
        Snapshot {
            objects: Arc::new(objects),
            selectors: self.gateways.objects.iter().map(|(name, (_, it, _))| (object_name(name), it.clone())).collect(),
            annotations: self.gateways.objects.iter().map(|(name, (.., it))| (object_name(name), it.clone())).collect(),
            ca_bundles: by_name(&self.ca_bundles),
            namespaces: self
                .namespaces
                .objects
                .iter()
                .map(|(name, labels)| (name.to_string(), labels.clone()))
                .collect(),
            backend_tls: policies.map(|(name, targets)| (object_name(name), targets.clone())).collect(),
        }
    }

    pub(super) fn has_tls_policies(&self) -> bool {
        !self.backend_tls.objects.is_empty() || !self.backend_tls_alpha.objects.is_empty()
    }

    /// The errors and warnings about objects.
    pub(super) fn noted(&self) -> impl Iterator<Item = Noted<'_>> {
        let all = [
            (Kind::GatewayClass, &self.classes.notes),
            (Kind::Gateway, &self.gateways.notes),
            (Kind::HttpRoute, &self.http_routes.notes),
            (Kind::GrpcRoute, &self.grpc_routes.notes),
            (Kind::ReferenceGrant, &self.grants.notes),
            (Kind::Secret, &self.secrets.notes),
            (Kind::ServiceImport, &self.imports.notes),
            (Kind::BackendTlsPolicy, &self.backend_tls.notes),
            (Kind::BackendTlsPolicyAlpha, &self.backend_tls_alpha.notes),
        ];
        all.into_iter().flat_map(|(kind, notes)| notes.iter().map(move |(name, note)| (kind, name, note)))
    }
}

fn object_name(name: &Name) -> ObjectName {
    ObjectName::new(&name.namespace, &name.name)
}

fn by_name<T>(kept: &Kept<Arc<T>>) -> BTreeMap<ObjectName, Arc<T>> {
    kept.objects.iter().map(|(name, object)| (object_name(name), object.clone())).collect()
}

/// An object with a `spec`.
pub(super) fn spec<S: DeserializeOwned>(mut object: DynamicObject) -> Projected<Spec<S>> {
    let spec = object.data.get_mut("spec").map(serde_json::Value::take).unwrap_or_default();
    let spec = S::deserialize(spec).map_err(|error| format!("cannot parse its spec: {error}"));
    Projected::of(spec.map(|spec| Some(Arc::new(GatewayObject { metadata: metadata(object.metadata), spec }))))
}

pub(super) fn gateway(object: DynamicObject) -> Projected<Gateway> {
    let selectors = spec::<Selectors>(object.clone()).kept;
    let mut annotations = object.metadata.annotations.clone().unwrap_or_default();
    annotations.retain(|key, _| key.starts_with(options::PREFIX));
    let both = spec(object).kept.and_then(|gateway| Ok(gateway.zip(selectors?)));
    Projected::of(both.map(|both| both.map(|(gateway, selectors)| (gateway, selectors.spec.clone(), annotations))))
}

/// The CA certificates of a ConfigMap, if it has some.
pub(super) fn ca_bundle(object: DynamicObject) -> Projected<Arc<String>> {
    Projected::of(Ok(object.data["data"][CA_KEY].as_str().map(|pem| Arc::new(pem.to_owned()))))
}

/// The targets of a BackendTLSPolicy.
pub(super) fn backend_tls(object: DynamicObject) -> Projected<Vec<TlsTarget>> {
    Projected::of(spec(object).kept.map(|policy| policy.as_ref().map(targets)))
}

/// The labels of a Namespace.
pub(super) fn namespace(object: DynamicObject) -> Projected<Labels> {
    Projected::of(Ok(Some(object.metadata.labels.unwrap_or_default())))
}

/// A route, if it has a Service or ServiceImport parent. With gateways disabled, other routes are not validated.
pub(super) fn route_of_service<R: DeserializeOwned>(object: DynamicObject) -> Projected<Spec<RouteSpec<R>>> {
    let parents = object.data.get("spec").and_then(|spec| spec["parentRefs"].as_array());
    let is_service = |parent: &serde_json::Value| matches!(parent["kind"].as_str(), Some("Service" | "ServiceImport"));
    let ours = parents.is_some_and(|parents| parents.iter().any(is_service));
    if ours { spec(object) } else { Projected::of(Ok(None)) }
}

fn metadata(of: ObjectMeta) -> Metadata {
    Metadata {
        name: of.name.unwrap_or_default(),
        namespace: of.namespace.unwrap_or_default(),
        generation: of.generation,
        creation_timestamp: of.creation_timestamp.map(|time| time.0.to_string()),
    }
}

/// A GatewayClass, if it names Portolan's controller.
pub(super) fn class(object: DynamicObject) -> Projected<Class> {
    let spec = object.data.get("spec").cloned().unwrap_or_default();
    let ours = spec["controllerName"].as_str() == Some(CONTROLLER);
    Projected::of(Ok(ours.then(|| Class { parameters: !spec["parametersRef"].is_null() })))
}

/// A Secret, if it has the TLS type. The watch requests no other type.
pub(super) fn secret(object: Secret) -> Projected<Arc<Certificate>> {
    let mut data = object.data.unwrap_or_default();
    let mut take = |key: &str| data.remove(key).map(|bytes| bytes.0).unwrap_or_default();
    let certificate = Certificate { chain: take("tls.crt"), key: take("tls.key") };
    Projected::of(Ok((object.type_.as_deref() == Some(TLS_SECRET)).then(|| Arc::new(certificate))))
}

/// A ServiceImport's ports that speak HTTP/2 in plain text, if it has any.
pub(super) fn import(object: DynamicObject) -> Projected<Vec<u16>> {
    let ports = object.data.get("spec").and_then(|spec| spec["ports"].as_array());
    let ports = ports.into_iter().flatten().filter(|port| is_http2(port["appProtocol"].as_str()));
    let ports: Vec<u16> = ports.filter_map(|port| u16::try_from(port["port"].as_u64()?).ok()).collect();
    Projected::of(Ok((!ports.is_empty()).then_some(ports)))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use portolan_core::catalog::served::{NameScope, PortRef};
    use portolan_core::gateway::plan::Backend;
    use serde_json::json;

    use super::super::state::{Failure, State, Update, Watched};
    use super::*;

    fn state() -> State {
        State::new("kube".into(), Watched { pods: false, gateways: true })
    }

    fn of_services_alone() -> State {
        State::new("kube".into(), Watched::default())
    }

    fn take(state: &mut State, updates: impl IntoIterator<Item = Update>) -> Vec<String> {
        updates.into_iter().flat_map(|update| state.take(update, Timestamp::UNIX_EPOCH)).collect()
    }

    fn listed<P>(of: impl Fn(Event<Object<P>>) -> Update, objects: Vec<Object<P>>) -> Vec<Update> {
        let objects = objects.into_iter().map(Event::InitApply);
        [Event::Init].into_iter().chain(objects).chain([Event::InitDone]).map(of).collect()
    }

    fn object<P>(name: &str, projected: Projected<P>) -> Object<P> {
        Object { name: Name { namespace: "shop".into(), name: name.into() }, uid: None, projected }
    }

    fn read(body: serde_json::Value) -> DynamicObject {
        serde_json::from_value(body).unwrap()
    }

    fn edge(port: u32) -> Object<Gateway> {
        let listener = json!({"name": "web", "port": port, "protocol": "HTTP",
            "allowedRoutes": {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"tier": "public"}}}}});
        let spec_of = json!({"gatewayClassName": "portolan", "listeners": [listener]});
        let metadata = json!({"name": "edge", "namespace": "shop", "generation": 3});
        object("edge", gateway(read(json!({"metadata": metadata, "spec": spec_of}))))
    }

    fn without(kinds: &[Kind]) -> Vec<Update> {
        kinds.iter().map(|kind| Update::Failed(*kind, Failure::Missing)).collect()
    }

    #[test]
    fn types_that_are_not_installed_have_no_objects_and_may_come() {
        let mut state = state();
        take(&mut state, listed(Update::Service, vec![]));
        take(&mut state, without(&OF_SERVICES));
        take(&mut state, without(&OF_GATEWAYS[..3]));
        assert!(state.gateways().is_none(), "of the last kind nothing is known yet");
        let log_lines = take(&mut state, without(&OF_GATEWAYS[3..]));
        assert!(log_lines.is_empty() && state.status().errors.is_empty(), "{log_lines:?}");
        let shown = state.gateways().unwrap();
        assert!(shown.synced && shown.is_empty() && shown.classes.0.is_empty());
        take(&mut state, listed(|it| Update::Gateways(Seen::Gateway(it)), vec![edge(80)]));
        let shown = state.gateways().unwrap();
        let gateway = &shown.gateways[&ObjectName::new("shop", "edge")];
        assert_eq!((gateway.metadata.generation, gateway.spec.listeners[0].port), (Some(3), 80));
        assert!(state.gateways().is_none(), "told once");
        // The CRD is removed unnoticed. That is reported, and the last known state remains in effect.
        let log_lines = take(&mut state, without(&[Kind::Gateway]));
        assert!(log_lines[0].contains("gateways.gateway.networking.k8s.io are no longer served"), "{log_lines:?}");
        assert_eq!((state.status().errors.len(), state.gateways().is_none()), (1, true));
    }

    #[test]
    fn routes_that_rbac_forbids_keep_gateways_back_and_secrets_and_services_not() {
        let mut state = state();
        take(&mut state, listed(Update::Service, vec![]));
        take(&mut state, listed(Update::Slice, vec![]));
        take(&mut state, listed(Update::Node, vec![]));
        take(&mut state, without(&OF_GATEWAYS));
        take(&mut state, without(&OF_SERVICES[1..]));
        take(&mut state, [Update::Failed(Kind::HttpRoute, Failure::Forbidden("no".into()))]);
        assert!(state.services().is_some() && state.gateways().is_none());
        let status = state.status();
        assert!(status.errors["httproutes.gateway.networking.k8s.io"].contains("are forbidden"), "{:?}", status.errors);
        // Without Secrets the rest is served.
        take(&mut state, without(&[Kind::HttpRoute]));
        take(&mut state, [Update::Failed(Kind::Secret, Failure::Forbidden("no".into()))]);
        assert!(state.gateways().is_some() && state.status().errors["secrets"].contains("secrets are forbidden"));
    }

    #[test]
    fn without_gateways_the_routes_of_services_are_known_once_their_kinds_are() {
        let mut state = of_services_alone();
        take(&mut state, listed(Update::Service, vec![]));
        take(&mut state, without(&OF_SERVICES[..2]));
        assert!(state.gateways().is_none(), "of ServiceImports nothing is known yet");
        take(&mut state, without(&OF_SERVICES[2..]));
        assert!(state.gateways().unwrap().is_empty());
    }

    #[test]
    fn routes_of_services_that_rbac_never_allowed_are_none_and_named() {
        let mut state = of_services_alone();
        take(&mut state, listed(Update::Service, vec![]));
        take(&mut state, OF_SERVICES.map(|kind| Update::Failed(kind, Failure::Forbidden("no".into()))));
        assert!(state.gateways().unwrap().is_empty());
        let errors = state.status().errors;
        assert!(errors["grpcroutes.gateway.networking.k8s.io"].contains("are forbidden"), "{errors:?}");
    }

    #[test]
    fn where_gateways_are_not_watched_only_the_routes_of_services_are_kept() {
        let of = |parents: serde_json::Value, rules: serde_json::Value| {
            let object = json!({"metadata": {"name": "r", "namespace": "shop"},
                "spec": {"parentRefs": parents, "rules": rules}});
            route_of_service::<HttpRule>(read(object)).kept
        };
        let (service, gateway) = (json!({"group": "", "kind": "Service", "name": "a"}), json!({"name": "edge"}));
        let kept = of(json!([gateway, service]), json!([])).unwrap().unwrap();
        assert_eq!((kept.metadata.name.as_str(), kept.spec.parent_refs.len()), ("r", 2));
        assert!(of(json!([{"group": "core", "kind": "Service", "name": "a"}]), json!([])).unwrap().is_some());
        let import = json!({"group": "multicluster.x-k8s.io", "kind": "ServiceImport", "name": "a"});
        assert!(of(json!([import]), json!([])).unwrap().is_some());
        assert!(of(json!([gateway]), json!([])).unwrap().is_none());
        // An invalid route is an error only if it is attached to a Service.
        assert!(of(json!([gateway]), json!("?")).unwrap().is_none());
        assert!(of(json!([service]), json!("?")).is_err());
    }

    #[test]
    fn an_invalid_gateway_is_reported_and_its_last_valid_state_remains() {
        let mut state = state();
        take(&mut state, listed(Update::Service, vec![]));
        take(&mut state, without(&OF_SERVICES));
        take(&mut state, without(&OF_GATEWAYS));
        take(&mut state, listed(|it| Update::Gateways(Seen::Gateway(it)), vec![edge(80)]));
        state.gateways();
        take(&mut state, [Update::Gateways(Seen::Gateway(Event::Apply(edge(70_000))))]);
        assert!(state.gateways().is_none());
        let warnings = state.status().warnings;
        assert!(warnings["Gateway shop/edge"].contains("its last valid state remains in effect"), "{warnings:?}");
    }

    #[test]
    fn a_class_is_ours_by_its_controller_and_a_secret_by_its_type() {
        let of = |spec| class(read(json!({"metadata": {"name": "x"}, "spec": spec}))).kept.unwrap();
        assert_eq!(of(json!({"controllerName": "example.com/other"})), None);
        assert_eq!(of(json!({"controllerName": CONTROLLER})), Some(Class { parameters: false }));
        let parameters = json!({"group": "x", "kind": "y", "name": "z"});
        let with = of(json!({"controllerName": CONTROLLER, "parametersRef": parameters}));
        assert_eq!(with, Some(Class { parameters: true }));
        let of = |kind: &str| {
            let data = json!({"tls.crt": "YQ==", "tls.key": "Yg=="});
            secret(serde_json::from_value(json!({"metadata": {"name": "x"}, "type": kind, "data": data})).unwrap())
        };
        let wanted = Certificate { chain: b"a".to_vec(), key: b"b".to_vec() };
        assert_eq!(of(TLS_SECRET).kept.unwrap().as_deref(), Some(&wanted));
        assert_eq!(of("Opaque").kept.unwrap(), None);
        let ports = json!([{"port": 80, "appProtocol": "kubernetes.io/h2c"}, {"port": 81}]);
        let kept = import(read(json!({"metadata": {"name": "x"}, "spec": {"ports": ports}}))).kept.unwrap();
        assert_eq!(kept, Some(vec![80]));
    }

    #[test]
    fn selectors_and_tls_policies_are_known_before_gateways_are_served() {
        let mut state = state();
        let service = |ports| {
            let service = json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": {"ports": ports}});
            object("a", super::super::project::service(serde_json::from_value(service).unwrap()))
        };
        take(&mut state, listed(Update::Service, vec![service(json!([{"name": "tls", "port": 443}]))]));
        take(&mut state, without(&OF_SERVICES));
        take(&mut state, without(&OF_GATEWAYS[..7]));
        take(&mut state, listed(|it| Update::Gateways(Seen::Gateway(it)), vec![edge(80)]));
        let labeled = |name: &str, tier: &str| {
            let projected = namespace(read(json!({"metadata": {"labels": {"tier": tier}}})));
            Object { name: Name { namespace: "".into(), name: name.into() }, uid: None, projected }
        };
        let namespaces = vec![labeled("blue", "public"), labeled("green", "private")];
        take(&mut state, listed(|it| Update::Gateways(Seen::Namespace(it)), namespaces));
        assert!(state.gateways().is_none());
        let policy = json!({"metadata": {}, "spec": {"targetRefs": [{"name": "a", "sectionName": "tls"}]}});
        take(
            &mut state,
            listed(|it| Update::Gateways(Seen::BackendTlsAlpha(it)), vec![object("p", backend_tls(read(policy)))]),
        );
        let snapshot = state.gateways().unwrap();
        let selected = snapshot.selected(&ObjectName::new("shop", "edge"), "web");
        assert_eq!(selected, Ok(["blue".to_owned()].into()));
        let backend = |port| Backend {
            service: "a.shop".parse().unwrap(),
            port: PortRef::Number(port),
            scope: NameScope::Cluster,
        };
        let covered = |snapshot: Snapshot| [80, 443].map(|port| snapshot.tls_of(&backend(port)).is_some());
        assert_eq!(covered(snapshot), [false, true]);
        take(&mut state, [Update::Service(Event::Apply(service(json!([{"name": "tls", "port": 80}]))))]);
        assert_eq!(covered(state.gateways().unwrap()), [true, false]);
    }
}
