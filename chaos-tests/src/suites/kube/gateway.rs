//! Gateways from the API server, with the chart's RBAC rules: the resources that Envoy gets, and the objects' status.
//! Routes of Services need fewer permissions. The upstream Gateway API CRDs are installed while the control plane runs.

mod traffic;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use envoy_types::pb::envoy::config::core::v3::data_source::Specifier;
use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use envoy_types::pb::envoy::config::route::v3::{RouteConfiguration, route::Action, route_action::ClusterSpecifier};
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::Secret;
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::secret::Type as SecretType;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::google::protobuf::value::Kind as ValueKind;
use envoy_types::pb::google::protobuf::{Struct, Value as ProtoValue};
use futures::channel::mpsc;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::{Api, Client};
use parking_lot::Mutex;
use prost::Message;
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;

use super::chart;
use super::objects::{Writer, apply, endpoint};
use super::plane::{Plane, Serve};
use super::suite::{Check, Lab, eventually};

/// The timeout for a change to be visible on a loaded machine. A missing CRD may be retried only after 10 s.
const SOON: Duration = Duration::from_secs(40);
const LISTENERS: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";
const ROUTES: &str = "type.googleapis.com/envoy.config.route.v3.RouteConfiguration";
const SECRETS: &str = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret";
/// Another controller that writes route status.
const OTHER: &str = "example.com/other";

pub(super) fn checks() -> Vec<Check> {
    let within = Duration::from_secs(180);
    vec![
        Check::lasting("gateway: Envoy serves Gateway API objects, and conditions report their errors", within, served),
        Check::lasting("gateway: routes for Services need no flag and no access to Secrets", within, of_services),
        Check::lasting("gateway: namespace selectors and BackendTLSPolicies apply", within, selector_and_backend_tls),
    ]
}

/// Resources, encoded, by type and name.
type Resources = HashMap<(String, String), Vec<u8>>;

/// A fake xDS client, with or without a gateway, that ACKs everything and keeps the latest resources.
struct Envoy {
    resources: Arc<Mutex<Resources>>,
    _task: AbortOnDropHandle<()>,
}

/// Decodes only the name, which is the first field of each of these resource types.
#[derive(Clone, PartialEq, Message)]
struct Named {
    #[prost(string, tag = "1")]
    name: String,
}

impl Envoy {
    /// Starts a client of `gateway` that subscribes to all listeners, and to `routes` and `secrets` by name.
    async fn start(xds: SocketAddr, gateway: Option<&str>, routes: &[&str], secrets: &[&str]) -> anyhow::Result<Self> {
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{xds}"))?.connect().await?;
        let mut client = AggregatedDiscoveryServiceClient::new(channel);
        let (requests, stream) = mpsc::unbounded();
        let text = |gateway: &str| ProtoValue { kind: Some(ValueKind::StringValue(gateway.to_owned())) };
        let field = gateway.map(|gateway| ("portolan.dev/gateway".to_owned(), text(gateway)));
        let node = Node {
            id: "edge-1".to_owned(),
            cluster: "one".to_owned(),
            locality: Some(Locality { region: "here".into(), zone: "here-a".into(), sub_zone: "one".into() }),
            metadata: Some(Struct { fields: field.into_iter().collect() }),
            ..Node::default()
        };
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let asked = HashMap::from([(LISTENERS, vec![]), (ROUTES, names(routes)), (SECRETS, names(secrets))]);
        for (number, (kind, names)) in asked.iter().enumerate() {
            let request = DiscoveryRequest {
                node: (number == 0).then(|| node.clone()),
                resource_names: names.clone(),
                type_url: (*kind).to_owned(),
                ..DiscoveryRequest::default()
            };
            requests.unbounded_send(request).context("the stream is closed")?;
        }
        let mut answers = client.stream_aggregated_resources(stream).await?.into_inner();
        let resources = Arc::<Mutex<Resources>>::default();
        let seen = Arc::clone(&resources);
        let asked: HashMap<String, Vec<String>> =
            asked.into_iter().map(|(kind, names)| (kind.to_owned(), names)).collect();
        let task = tokio::spawn(async move {
            while let Ok(Some(answer)) = answers.message().await {
                for resource in &answer.resources {
                    if let Ok(named) = Named::decode(resource.value.as_ref()) {
                        let key = (answer.type_url.clone(), named.name);
                        seen.lock().insert(key, resource.value.to_vec());
                    }
                }
                let taken = DiscoveryRequest {
                    version_info: answer.version_info,
                    response_nonce: answer.nonce,
                    resource_names: asked.get(&answer.type_url).cloned().unwrap_or_default(),
                    type_url: answer.type_url,
                    ..DiscoveryRequest::default()
                };
                if requests.unbounded_send(taken).is_err() {
                    return;
                }
            }
        });
        Ok(Self { resources, _task: AbortOnDropHandle::new(task) })
    }

    fn has(&self, kind: &str, name: &str) -> Option<Vec<u8>> {
        self.resources.lock().get(&(kind.to_owned(), name.to_owned())).cloned()
    }

    /// The certificate chain of a secret.
    fn chain(&self, name: &str) -> Option<Vec<u8>> {
        let secret = Secret::decode(self.has(SECRETS, name)?.as_slice()).ok()?;
        let Some(SecretType::TlsCertificate(certificate)) = secret.r#type else { return None };
        match certificate.certificate_chain?.specifier? {
            Specifier::InlineBytes(bytes) => Some(bytes),
            Specifier::InlineString(text) => Some(text.into_bytes()),
            _ => None,
        }
    }
}

/// A self-signed certificate with its key.
fn pair() -> anyhow::Result<(String, String)> {
    let made = rcgen::generate_simple_self_signed(["shop.example.com".to_owned()])?;
    Ok((made.cert.pem(), made.signing_key.serialize_pem()))
}

fn resource(kind: &str, plural: &str) -> ApiResource {
    let kind = GroupVersionKind::gvk("gateway.networking.k8s.io", "v1", kind);
    ApiResource::from_gvk_with_plural(&kind, plural)
}

async fn put_secret(lab: &Lab, kubeconfig: &Path, (chain, key): &(String, String)) -> anyhow::Result<()> {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "edge-cert", "namespace": "shop"},
        "type": "kubernetes.io/tls", "stringData": {"tls.crt": chain, "tls.key": key}});
    let file = lab.folder.join("secret.json");
    std::fs::write(&file, secret.to_string())?;
    let file = file.display().to_string();
    lab.kubectl(kubeconfig, &["apply", "--server-side", "--force-conflicts", "-f", &file]).await?.done()?;
    Ok(())
}

/// The condition `kind` of a list, as `STATUS REASON observed GENERATION`.
fn condition_text(conditions: &Value, kind: &str) -> String {
    let found = conditions.as_array().and_then(|all| all.iter().find(|condition| condition["type"] == kind));
    found.map_or_else(String::new, |condition| {
        let text = |field: &str| condition[field].as_str().unwrap_or_default();
        format!("{} {} observed {}", text("status"), text("reason"), condition["observedGeneration"])
    })
}

struct Objects {
    classes: Api<DynamicObject>,
    gateways: Api<DynamicObject>,
    routes: Api<DynamicObject>,
    grpc_routes: Api<DynamicObject>,
}

impl Objects {
    fn new(client: &Client) -> Self {
        Self {
            classes: Api::all_with(client.clone(), &resource("GatewayClass", "gatewayclasses")),
            gateways: Api::namespaced_with(client.clone(), "shop", &resource("Gateway", "gateways")),
            routes: Api::namespaced_with(client.clone(), "shop", &resource("HTTPRoute", "httproutes")),
            grpc_routes: Api::namespaced_with(client.clone(), "shop", &resource("GRPCRoute", "grpcroutes")),
        }
    }

    async fn put(&self, api: &Api<DynamicObject>, kind: &str, name: &str, spec: Value) -> anyhow::Result<()> {
        let object = json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": {"name": name},
            "spec": spec});
        api.patch(name, &apply(), &Patch::Apply(object)).await?;
        Ok(())
    }

    /// A route of the Gateway `edge` to a port of a Service.
    async fn route(&self, name: &str, prefix: &str, service: &str, port: u16) -> anyhow::Result<()> {
        let rule = json!({"matches": [{"path": {"type": "PathPrefix", "value": prefix}}],
            "backendRefs": [{"name": service, "port": port}]});
        self.put(&self.routes, "HTTPRoute", name, json!({"parentRefs": [{"name": "edge"}], "rules": [rule]})).await
    }

    /// Waits until `read` returns `wanted` for the object's status.
    async fn until_status(
        &self,
        api: &Api<DynamicObject>,
        name: &str,
        read: impl Fn(&Value) -> Vec<String>,
        wanted: &[&str],
    ) -> anyhow::Result<()> {
        let what = format!("{name} reports {wanted:?}");
        eventually(&what, SOON, || async {
            let status = api.get(name).await?.data["status"].take();
            let now = read(&status);
            ensure!(now == wanted, "it reports {now:?} in {status}");
            Ok(Some(()))
        })
        .await
    }
}

async fn served(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let (admin, kubeconfig) = (server.client().await?, server.kubeconfig().to_owned());
    chart::put(&lab, &kubeconfig, "install", &["source.watchGateways=true"]).await?;
    let shop = Writer::new(admin.clone(), "shop").await?;
    let (host, port) = (traffic::BACKEND.ip().to_string(), traffic::BACKEND.port());
    shop.service("a", json!({"ports": [{"port": 80, "targetPort": port}]}), json!({})).await?;
    shop.slice("a-1", "a", json!([{"port": port}]), &[endpoint(&host, "here-a")]).await?;
    let serve = Serve::alone(&lab.folder, &chart::as_installed(&server)?, &["--watch-gateways"])?;
    let plane = Plane::start(&lab.folder, &serve).await?;
    // Install the CRDs while the control plane runs.
    let folder = lab.tools.gateway_api.display().to_string();
    lab.kubectl(&kubeconfig, &["apply", "--server-side", "-f", &folder]).await?.done()?;
    let first = pair()?;
    put_secret(&lab, &kubeconfig, &first).await?;
    let objects = Objects::new(&admin);
    let class = json!({"controllerName": "portolan.dev/gateway"});
    eventually("the CRDs are established", SOON, || async {
        objects.put(&objects.classes, "GatewayClass", "edges", class.clone()).await.map(Some)
    })
    .await?;
    let listeners = json!([
        {"name": "web", "port": 8080, "protocol": "HTTP"},
        {"name": "secure", "port": 8443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "edge-cert"}]}},
    ]);
    let edge = json!({"gatewayClassName": "edges", "listeners": listeners});
    eventually("the Gateway is accepted", SOON, || async {
        objects.put(&objects.gateways, "Gateway", "edge", edge.clone()).await?;
        objects.route("web", "/", "a", 80).await?;
        objects.route("lost", "/lost", "nowhere", 80).await.map(Some)
    })
    .await?;

    // The resources that the gateway's Envoy receives.
    let envoy =
        Envoy::start(plane.xds(), Some("shop/edge"), &["shop/edge/8080", "a.shop:80"], &["shop/edge-cert"]).await?;
    eventually("listeners, routes and the certificate reach the Envoy", SOON, || async {
        let listeners = ["shop/edge/8080", "shop/edge/8443"].iter().all(|name| envoy.has(LISTENERS, name).is_some());
        let routes = envoy.has(ROUTES, "shop/edge/8080");
        let leads = routes.is_some_and(|routes| contains(&routes, b"http1/") && contains(&routes, b"/lost"));
        Ok((listeners && leads && envoy.chain("shop/edge-cert").as_deref() == Some(first.0.as_bytes())).then_some(()))
    })
    .await?;

    // The status of the objects.
    let of_class = |status: &Value| vec![condition_text(&status["conditions"], "Accepted")];
    objects.until_status(&objects.classes, "edges", of_class, &["True Accepted observed 1"]).await?;
    let of_gateway = |status: &Value| {
        let listeners = status["listeners"].as_array().cloned().unwrap_or_default();
        let attached = listeners.iter().map(|it| format!("{} {}", it["name"], it["attachedRoutes"]));
        let whole = ["Accepted", "Programmed"].map(|kind| condition_text(&status["conditions"], kind));
        whole.into_iter().chain(attached).collect()
    };
    let healthy = ["True Accepted observed 1", "True Programmed observed 1", "\"web\" 2", "\"secure\" 2"];
    objects.until_status(&objects.gateways, "edge", of_gateway, &healthy).await?;
    let good = ["True Accepted observed 1", "True ResolvedRefs observed 1"];
    objects.until_status(&objects.routes, "web", of_route, &good).await?;
    let missing = ["True Accepted observed 1", "False BackendNotFound observed 1"];
    objects.until_status(&objects.routes, "lost", of_route, &missing).await?;
    let status = plane.status_text().await?;
    let line = "HTTPRoute shop/lost: ResolvedRefs no, BackendNotFound: Service shop/nowhere with port 80 not found";
    ensure!(status.contains(line), "status does not contain `{line}`:\n{status}");

    // A route whose parent is a Service applies to that Service's clients.
    objects.put(&objects.grpc_routes, "GRPCRoute", "canary", canary("shop")).await?;
    eventually("the clients of the Service get its route", SOON, || async {
        let routes = envoy.has(ROUTES, "a.shop:80").unwrap_or_default();
        Ok((contains(&routes, b"lane") && !contains(&routes, b"a.shop.svc.cluster.local:80")).then_some(()))
    })
    .await?;
    objects.until_status(&objects.grpc_routes, "canary", of_route, &good).await?;

    // Another controller's status entry is preserved, and unchanged objects are not rewritten.
    let parents = objects.routes.get("lost").await?.data["status"]["parents"].clone();
    let mut parents = parents.as_array().cloned().context("no parents")?;
    let condition = json!({"type": "Accepted", "status": "True", "reason": "Accepted", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let other = json!({"parentRef": {"name": "edge", "group": "gateway.networking.k8s.io", "kind": "Gateway"},
        "controllerName": OTHER, "conditions": [condition]});
    parents.push(other.clone());
    let patch = Patch::Merge(json!({"status": {"parents": parents}}));
    objects.routes.patch_status("lost", &PatchParams::default(), &patch).await?;
    let version = objects.gateways.get("edge").await?.metadata.resource_version;
    let of_web = objects.routes.get("web").await?.metadata.resource_version;
    objects.route("lost", "/lost", "a", 80).await?;
    let found = ["True Accepted observed 2", "True ResolvedRefs observed 2"];
    objects.until_status(&objects.routes, "lost", of_route, &found).await?;
    let parents = objects.routes.get("lost").await?.data["status"]["parents"].clone();
    let kept = parents.as_array().is_some_and(|all| all.contains(&other));
    ensure!(kept, "another controller's entry is gone: {parents}");
    let after = objects.gateways.get("edge").await?.metadata.resource_version;
    ensure!(after == version, "the unchanged Gateway was written again");
    let after = objects.routes.get("web").await?.metadata.resource_version;
    ensure!(after == of_web, "the unchanged route `web` was written again");

    let mut calls = canary("shop");
    (calls["parentRefs"], calls["hostnames"]) = (json!([{"name": "edge"}]), json!(["calls.test"]));
    objects.put(&objects.grpc_routes, "GRPCRoute", "calls", calls).await?;
    objects.until_status(&objects.grpc_routes, "calls", of_route, &good).await?;
    eventually("a GRPCRoute of the Gateway reaches the Envoy", SOON, || async {
        Ok(contains(&envoy.has(ROUTES, "shop/edge/8080").unwrap_or_default(), b"calls.test").then_some(()))
    })
    .await?;

    // A rotated certificate.
    let second = pair()?;
    put_secret(&lab, &kubeconfig, &second).await?;
    eventually("the new certificate reaches the Envoy", SOON, || async {
        Ok((envoy.chain("shop/edge-cert").as_deref() == Some(second.0.as_bytes())).then_some(()))
    })
    .await?;

    traffic::through_envoy(&lab, &plane, &objects).await
}

/// A route for the clients of the Service `a` of a namespace.
fn canary(namespace: &str) -> Value {
    json!({
        "parentRefs": [{"group": "", "kind": "Service", "namespace": namespace, "name": "a"}],
        "rules": [{"matches": [{"headers": [{"name": "lane", "value": "blue"}]}],
            "backendRefs": [{"name": "a", "port": 80}]}],
    })
}

/// The `Accepted` and `ResolvedRefs` conditions that Portolan wrote on a route.
fn of_route(status: &Value) -> Vec<String> {
    let parents = status["parents"].as_array().cloned().unwrap_or_default();
    let ours = parents.iter().find(|parent| parent["controllerName"] == "portolan.dev/gateway");
    let conditions = ours.map_or(Value::Null, |parent| parent["conditions"].clone());
    ["Accepted", "ResolvedRefs"].map(|kind| condition_text(&conditions, kind)).to_vec()
}

async fn of_services(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let (admin, kubeconfig) = (server.client().await?, server.kubeconfig().to_owned());
    chart::put(&lab, &kubeconfig, "install", &[]).await?;
    let shop = Writer::new(admin.clone(), "shop").await?;
    shop.service("a", json!({"ports": [{"port": 80, "targetPort": 8080}]}), json!({})).await?;
    shop.slice("a-1", "a", json!([{"port": 8080}]), &[endpoint("10.1.0.1", "here-a")]).await?;
    let serve = Serve::alone(&lab.folder, &chart::as_installed(&server)?, &[])?;
    let plane = Plane::start(&lab.folder, &serve).await?;
    // Without the Gateway API CRDs, the client gets the default route and does not wait for route objects.
    let client = Envoy::start(plane.xds(), None, &["a.shop:80"], &[]).await?;
    let has_lane = eventually("the client gets the Service's own route", SOON, || async {
        Ok(client.has(ROUTES, "a.shop:80").map(|routes| contains(&routes, b"lane")))
    })
    .await?;
    ensure!(!has_lane, "the client has a route that matches `lane` before any GRPCRoute exists");
    let folder = lab.tools.gateway_api.display().to_string();
    lab.kubectl(&kubeconfig, &["apply", "--server-side", "-f", &folder]).await?.done()?;
    let objects = Objects::new(&admin);
    eventually("the routes are accepted", SOON, || async {
        objects.put(&objects.grpc_routes, "GRPCRoute", "canary", canary("shop")).await?;
        objects.put(&objects.grpc_routes, "GRPCRoute", "consumer", canary("till")).await?;
        objects.route("edge", "/", "a", 80).await.map(Some)
    })
    .await?;
    eventually("the client gets the route", SOON, || async {
        Ok(contains(&client.has(ROUTES, "a.shop:80").unwrap_or_default(), b"lane").then_some(()))
    })
    .await?;
    let good = ["True Accepted observed 1", "True ResolvedRefs observed 1"];
    objects.until_status(&objects.grpc_routes, "canary", of_route, &good).await?;
    let refused = ["False UnsupportedValue observed 1", "True ResolvedRefs observed 1"];
    objects.until_status(&objects.grpc_routes, "consumer", of_route, &refused).await?;
    let status = plane.status_text().await?;
    let line = "! GRPCRoute shop/consumer: Accepted no, UnsupportedValue: a route for the Service till/a must be in";
    ensure!(status.contains(line), "status does not contain `{line}`:\n{status}");
    ensure!(!status.contains("forbidden"), "the chart's RBAC rules are insufficient:\n{status}");
    // Without --watch-gateways, a Gateway's route is left to other controllers.
    let of_gateway = objects.routes.get("edge").await?.data;
    ensure!(of_gateway["status"]["parents"].is_null(), "a Gateway's route has a status: {of_gateway}");
    let definition = "grpcroutes.gateway.networking.k8s.io";
    lab.kubectl(&kubeconfig, &["delete", "-n", "shop", definition, "canary"]).await?.done()?;
    eventually("the route is removed", SOON, || async {
        Ok((!contains(&client.has(ROUTES, "a.shop:80").unwrap_or_default(), b"lane")).then_some(()))
    })
    .await?;
    shop.service("b", json!({"ports": [{"port": 80, "targetPort": 8080}]}), json!({})).await?;
    shop.slice("b-1", "b", json!([{"port": 8080}]), &[endpoint("10.1.0.2", "here-a")]).await?;
    let mut split = canary("shop");
    split["rules"][0]["backendRefs"] =
        json!([{"name": "a", "port": 80, "weight": 90}, {"name": "b", "port": 80, "weight": 10}]);
    objects.put(&objects.routes, "HTTPRoute", "split", split).await?;
    objects.until_status(&objects.routes, "split", of_route, &good).await?;
    eventually("the client gets an HTTPRoute's weights", SOON, || async {
        let routes = RouteConfiguration::decode(&*client.has(ROUTES, "a.shop:80").unwrap_or_default())?;
        ensure!(first_split(&routes) == Some(vec![90, 10]), "it has {routes:?}");
        Ok(Some(()))
    })
    .await
}

/// The weights of the first route, if it has weighted clusters.
fn first_split(routes: &RouteConfiguration) -> Option<Vec<u32>> {
    let Action::Route(action) = routes.virtual_hosts.first()?.routes.first()?.action.as_ref()? else { return None };
    let ClusterSpecifier::WeightedClusters(split) = action.cluster_specifier.as_ref()? else { return None };
    split.clusters.iter().map(|cluster| Some(cluster.weight?.value)).collect()
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

async fn selector_and_backend_tls(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let (admin, kubeconfig) = (server.client().await?, server.kubeconfig().to_owned());
    chart::put(&lab, &kubeconfig, "install", &["source.watchGateways=true"]).await?;
    let folder = lab.tools.gateway_api.display().to_string();
    lab.kubectl(&kubeconfig, &["apply", "--server-side", "-f", &folder]).await?.done()?;
    let shop = Writer::new(admin.clone(), "shop").await?;
    shop.service("a", json!({"ports": [{"port": 80}], "internalTrafficPolicy": "Local"}), json!({})).await?;
    shop.slice("a-1", "a", json!([{"port": 80}]), &[endpoint("10.1.0.1", "here-a")]).await?;
    let objects = Objects::new(&admin);
    let namespaces = json!({"from": "Selector", "selector": {"matchLabels": {"tier": "public"}}});
    let listener =
        json!({"name": "web", "port": 8080, "protocol": "HTTP", "allowedRoutes": {"namespaces": namespaces}});
    eventually("the CRDs are established", SOON, || async {
        objects
            .put(&objects.classes, "GatewayClass", "edges", json!({"controllerName": "portolan.dev/gateway"}))
            .await?;
        objects
            .put(&objects.gateways, "Gateway", "edge", json!({"gatewayClassName": "edges", "listeners": [listener]}))
            .await?;
        objects.route("web", "/", "a", 80).await.map(Some)
    })
    .await?;
    let serve = Serve::alone(&lab.folder, &chart::as_installed(&server)?, &["--watch-gateways"])?;
    let plane = Plane::start(&lab.folder, &serve).await?;
    let envoy = Envoy::start(plane.xds(), Some("shop/edge"), &["shop/edge/8080"], &[]).await?;
    let calls_backend = async |wanted: bool| {
        eventually(&format!("whether Envoy calls the backend is {wanted}"), SOON, || async {
            Ok(envoy.has(ROUTES, "shop/edge/8080").filter(|routes| contains(routes, b"a.shop.svc") == wanted).map(drop))
        })
        .await
    };
    let (accepted, resolved) = ("True Accepted observed 1", "True ResolvedRefs observed 1");
    objects
        .until_status(&objects.routes, "web", of_route, &["False NotAllowedByListeners observed 1", resolved])
        .await?;
    lab.kubectl(&kubeconfig, &["label", "namespace", "shop", "tier=public"]).await?.done()?;
    objects.until_status(&objects.routes, "web", of_route, &[accepted, resolved]).await?;
    calls_backend(true).await?;

    let policies = Api::namespaced_with(admin, "shop", &resource("BackendTLSPolicy", "backendtlspolicies"));
    let policy = json!({"targetRefs": [{"group": "", "kind": "Service", "name": "a"}],
        "validation": {"hostname": "a.test", "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]}});
    objects.put(&policies, "BackendTLSPolicy", "tls", policy).await?;
    objects.until_status(&objects.routes, "web", of_route, &[accepted, "False UnsupportedProtocol observed 1"]).await?;
    calls_backend(false).await?;
    let refused = ["False NoValidCACertificate observed 1", "False InvalidCACertificateRef observed 1"];
    let of_policy = |status: &Value| of_route(&json!({"parents": status["ancestors"]}));
    objects.until_status(&policies, "tls", of_policy, &refused).await?;
    let status = plane.status_text().await?;
    for line in ["BackendTLSPolicy shop/tls requires TLS", "a.shop: `internalTrafficPolicy: Local` does not apply"] {
        ensure!(status.contains(line), "status does not contain `{line}`:\n{status}");
    }
    let [certs, topology] = ["backend", "topology.yaml"].map(|name| lab.folder.join(name).display().to_string());
    lab.portolan(&["certs", "dev", &certs, "--topology", &topology]).await?.done()?;
    let bundle = format!("--from-file=ca.crt={certs}/ca.pem");
    lab.kubectl(&kubeconfig, &["-n", "shop", "create", "configmap", "ca", &bundle]).await?.done()?;
    objects.until_status(&objects.routes, "web", of_route, &[accepted, resolved]).await?;
    objects.until_status(&policies, "tls", of_policy, &[accepted, resolved]).await?;

    for command in
        ["create service clusterip edge --tcp 80", "label service edge gateway.networking.k8s.io/gateway-name=edge"]
    {
        lab.kubectl(&kubeconfig, &Vec::from_iter(["-n", "shop"].into_iter().chain(command.split(' '))))
            .await?
            .done()?;
    }
    let kinds = |status: &Value| Vec::from_iter(status["addresses"][0]["type"].as_str().map(str::to_owned));
    objects.until_status(&objects.gateways, "edge", kinds, &["IPAddress"]).await?;
    calls_backend(true).await
}
