//! The `kube` source in a running control plane: how it turns objects into endpoints, and how it recovers from faults.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Secret, Service};
use k8s_openapi::api::events::v1::Event;
use kube::Api;
use kube::api::{ListParams, PostParams};
use serde_json::json;
use tokio::time::Instant;

use super::apiserver::ApiServer;
use super::calls::{RustCalls, plain_bootstrap};
use super::chart;
use super::objects::{Writer, endpoint};
use super::plane::{Plane, Serve};
use super::pods::Pods;
use super::proxy::Proxy;
use super::server::allow;
use super::subscriber::Subscriber;
use super::suite::{Check, Lab, eventually};

/// The timeout for a change to be visible on a loaded machine.
const SOON: Duration = Duration::from_secs(15);
/// The duration of the API server outage.
const OUTAGE: Duration = Duration::from_secs(60);
/// The timeout for shares to move. Demand is measured over seconds, and shares move in steps.
const MOVED: Duration = Duration::from_secs(90);

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::new("source: Services, EndpointSlices, Nodes and Pods become endpoints", becomes),
        Check::new("source: in a Pod, the service account works with the chart's RBAC rules", in_pod),
        Check::lasting(
            "source: invalid objects are reported and do not affect valid ones",
            Duration::from_secs(180),
            hostile,
        ),
        Check::new("source: a restart while the API server is unreachable serves the last known endpoints", restarted),
        Check::lasting(
            "source: endpoints survive a one-minute API server outage and 410 Gone",
            Duration::from_secs(180),
            outage,
        ),
        Check::lasting(
            "source: a resource that RBAC forbids is reported, and watched once it is allowed",
            Duration::from_secs(240),
            forbidden,
        ),
        Check::lasting(
            "source: recovers from a truncated watch, 429 and an expired continue token",
            Duration::from_secs(180),
            faults,
        ),
        Check::new("source: a half-open watch is detected", hangs),
        Check::lasting("source: unanswered requests time out and are reported", Duration::from_secs(240), silent),
        Check::new("source: an idle watch resumes from its last bookmark", bookmarked),
        Check::lasting(
            "source: traffic above an annotated capacity spills over, and returns when the capacity is raised",
            Duration::from_secs(240),
            spills,
        ),
    ]
}

/// A Service spec without a selector that maps port 80 to 8080.
fn port_80() -> serde_json::Value {
    json!({"ports": [{"port": 80, "targetPort": 8080}]})
}

/// `a.shop` with one endpoint, 10.1.0.1.
async fn one_service(shop: &Writer) -> anyhow::Result<()> {
    shop.service("a", port_80(), json!({})).await?;
    shop.slice("a-1", "a", json!([{"port": 8080}]), &[endpoint("10.1.0.1", "here-a")]).await
}

/// A control plane that sees `a.shop` through a proxy; `flags` are for `serve`.
async fn behind_proxy(lab: &Lab, flags: &[&str]) -> anyhow::Result<(ApiServer, Writer, Proxy, Plane)> {
    let server = lab.api_server("one").await?;
    let shop = Writer::new(server.client().await?, "shop").await?;
    one_service(&shop).await?;
    let proxy = Proxy::start(server.client().await?)?;
    let serve = Serve::alone(&lab.folder, &proxy.kubeconfig(&lab.folder)?, flags)?;
    let plane = Plane::start(&lab.folder, &serve).await?;
    plane.shows("a.shop", &["10.1.0.1:8080 ready 1 here-a"], SOON).await?;
    Ok((server, shop, proxy, plane))
}

async fn becomes(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let shop = Writer::new(server.client().await?, "shop").await?;
    shop.node("n", "here-b").await?;
    let two_ports = json!({"ports": [{"name": "grpc", "port": 80}, {"name": "admin", "port": 81}]});
    shop.service("named", two_ports, json!({"portolan.dev/weight": "3", "portolan.dev/capacity": "50"})).await?;
    shop.service("headless", json!({"clusterIP": "None", "ports": [{"port": 80}]}), json!({})).await?;
    let target = json!({"kind": "Pod", "name": "big", "namespace": "shop"});
    let ports = json!([{"name": "admin", "port": 8081}, {"name": "grpc", "port": 8080}]);
    shop.slice(
        "named-1",
        "named",
        ports.clone(),
        &[
            json!({"addresses": ["10.1.0.1"], "nodeName": "n", "targetRef": target, "conditions": {"ready": true}}),
            json!({"addresses": ["10.1.0.2"], "zone": "here-a",
                   "conditions": {"ready": false, "serving": true, "terminating": true}}),
            json!({"addresses": ["10.1.0.3"], "zone": "here-a", "conditions": {"ready": false}}),
        ],
    )
    .await?;
    // A new Pod reuses the address of one that is still terminating. The healthier state wins.
    shop.slice("named-2", "named", ports, &[endpoint("10.1.0.2", "here-a")]).await?;
    shop.slice("headless-1", "headless", json!([{"port": 8080}]), &[endpoint("fd00:1::1", "here-a")]).await?;
    // A dual-stack Pod appears in one slice for each address family.
    shop.service("dual", json!({"clusterIP": "None", "ports": [{"port": 80}]}), json!({})).await?;
    shop.slice("dual-4", "dual", json!([{"port": 8080}]), &[endpoint("10.1.0.7", "here-a")]).await?;
    shop.slice("dual-6", "dual", json!([{"port": 8080}]), &[endpoint("fd00:1::7", "here-a")]).await?;
    shop.pod("big", json!({"portolan.dev/weight": "8"})).await?;

    let plane = Plane::start(&lab.folder, &Serve::alone(&lab.folder, server.kubeconfig(), &["--watch-pods"])?).await?;
    let wanted = ["10.1.0.1:8080 ready 8 here-b", "10.1.0.2:8080 ready 3 here-a", "10.1.0.3:8080 notReady 3 here-a"];
    plane.shows("named.shop", &wanted, SOON).await?;
    let by_name = ["10.1.0.1:8081 ready 8 here-b", "10.1.0.2:8081 ready 3 here-a", "10.1.0.3:8081 notReady 3 here-a"];
    plane.shows("named.shop:admin", &by_name, SOON).await?;
    plane.shows("named.shop:81", &by_name, SOON).await?;
    plane.shows("headless.shop", &["[fd00:1::1]:8080 ready 1 here-a"], SOON).await?;
    plane.shows("dual.shop", &["10.1.0.7:8080 ready 1 here-a"], SOON).await?;
    shop.no_slice("named-2").await?;
    let wanted = ["10.1.0.1:8080 ready 8 here-b", "10.1.0.2:8080 draining 3 here-a", "10.1.0.3:8080 notReady 3 here-a"];
    plane.shows("named.shop", &wanted, SOON).await
}

async fn in_pod(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let admin = server.client().await?;
    one_service(&Writer::new(admin.clone(), "shop").await?).await?;
    chart::put(&lab, server.kubeconfig(), "install", &[]).await?;
    let plane = Plane::start_in_pod(&lab.folder, &var_run(&lab, &server).await?, server.address()).await?;
    plane.shows("a.shop", &["10.1.0.1:8080 ready 1 here-a"], SOON).await?;
    // The Lease defaults to the Pod's namespace, the only one in which the chart grants access to it.
    let leases: Api<Lease> = Api::namespaced(admin, "portolan");
    eventually("it holds the Lease of its namespace", SOON, || async {
        Ok(leases.get("portolan").await?.spec.and_then(|spec| spec.holder_identity))
    })
    .await?;
    let status = plane.status_text().await?;
    ensure!(!status.contains("forbidden"), "the chart's RBAC rules are insufficient:\n{status}");
    Ok(())
}

/// Creates the /var/run that a kubelet would give the release's Pods, with their service account.
async fn var_run(lab: &Lab, server: &ApiServer) -> anyhow::Result<PathBuf> {
    let folder = lab.folder.join("run");
    let account = folder.join("secrets/kubernetes.io/serviceaccount");
    std::fs::create_dir_all(&account).context("cannot create the service account's directory")?;
    let token = ["create", "token", "portolan", "-n", "portolan"];
    let token = lab.kubectl(server.kubeconfig(), &token).await?.done()?;
    let authority = r#"go-template={{index (index .clusters 0).cluster "certificate-authority-data" | base64decode}}"#;
    let authority = lab.kubectl(server.kubeconfig(), &["config", "view", "--raw", "-o", authority]).await?.done()?;
    for (name, text) in [("token", token.trim_end()), ("ca.crt", authority.as_str()), ("namespace", "portolan")] {
        std::fs::write(account.join(name), text).with_context(|| format!("cannot write the Pod's {name}"))?;
    }
    Ok(folder)
}

async fn hostile(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let shop = Writer::new(server.client().await?, "shop").await?;
    one_service(&shop).await?;
    for (name, weight) in [("minus", "-1"), ("huge", "1e30"), ("letters", "abc")] {
        shop.service(name, port_80(), json!({"portolan.dev/weight": weight})).await?;
        shop.slice(&format!("{name}-1"), name, json!([{"port": 8080}]), &[endpoint("10.1.0.9", "here-a")]).await?;
    }
    shop.service("terse", port_80(), json!({})).await?;
    shop.slice("terse-1", "terse", json!([{"port": 8080}]), &[json!({"addresses": ["10.1.0.7"]})]).await?;
    let labels = json!({"topology.kubernetes.io/zone": "here-z", "topology.kubernetes.io/region": "here"});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "lost", "labels": labels}});
    let nodes: Api<Node> = Api::all(server.client().await?);
    nodes.create(&PostParams::default(), &serde_json::from_value(node)?).await?;
    shop.service("hasty", port_80(), json!({"portolan.dev/warmup": "-5s"})).await?;
    shop.service("portless", json!({"clusterIP": "None"}), json!({})).await?;
    shop.slice("orphan", "deleted", json!([{"port": 8080}]), &[endpoint("10.1.0.8", "here-a")]).await?;
    let plane = Plane::start(&lab.folder, &Serve::alone(&lab.folder, server.kubeconfig(), &[])?).await?;
    plane.shows("a.shop", &["10.1.0.1:8080 ready 1 here-a"], SOON).await?;
    plane.shows("minus.shop", &["10.1.0.9:8080 ready 1 here-a"], SOON).await?;
    plane.shows("terse.shop", &["10.1.0.7:8080 ready 1 -"], SOON).await?;
    let status = plane.status_text().await?;
    for named in [
        "Service shop/minus: portolan.dev/weight: `-1` is not a whole number from 1 to 1000",
        "Service shop/huge: portolan.dev/weight: `1e30` is not",
        "Service shop/letters: portolan.dev/weight: `abc` is not",
        "Service shop/portless: it has no port",
        "Node lost: the topology has no zone here-z in this cluster, only here-a, here-b",
        "Service shop/hasty: portolan.dev/warmup: `-5s` is not a duration such as `30s` or `2m`",
    ] {
        ensure!(status.contains(named), "status does not contain `{named}`:\n{status}");
    }
    // Each invalid object also gets an Event.
    let events: Api<Event> = Api::namespaced(server.client().await?, "shop");
    let services: Api<Service> = Api::namespaced(server.client().await?, "shop");
    for (name, note) in
        [("minus", "`-1` is not a whole number"), ("portless", "it has no port"), ("hasty", "`-5s` is not a duration")]
    {
        let uid = services.get(name).await?.metadata.uid;
        eventually(&format!("an Event about {name}"), SOON, || async {
            let listed = events.list(&ListParams::default()).await?.items;
            let about = |event: &Event| event.regarding.as_ref().is_some_and(|about| about.uid == uid);
            let noted = |event: &Event| event.note.as_ref().is_some_and(|text| text.contains(note));
            Ok(listed.iter().any(|event| about(event) && noted(event)).then_some(()))
        })
        .await?;
    }
    let note = "the topology has no zone here-z in this cluster, only here-a, here-b";
    eventually("the Node has an Event", SOON, || async {
        let described = lab.kubectl(server.kubeconfig(), &["describe", "node", "lost"]).await?.done()?;
        Ok(described.contains(note).then_some(()))
    })
    .await?;
    shop.service("minus", port_80(), json!({"portolan.dev/weight": "7"})).await?;
    plane.shows("minus.shop", &["10.1.0.9:8080 ready 7 here-a"], SOON).await?;
    let status = plane.status_text().await?;
    ensure!(!status.contains("shop/minus"), "the object is valid now, but status still reports it:\n{status}");
    // Deleting the Service orphans its slice.
    shop.no_service("letters").await?;
    eventually("the deleted Service is gone", SOON, || async {
        Ok((!plane.ask(&["services"]).await?.to_string().contains("letters.shop")).then_some(()))
    })
    .await?;
    for (slice, service) in [("orphan", "deleted"), ("letters-1", "letters")] {
        let named = format!("EndpointSlice shop/{slice}: its Service `{service}.shop` is missing or invalid");
        eventually(&format!("status contains `{named}`"), Duration::from_secs(90), || async {
            Ok(plane.status_text().await?.contains(&named).then_some(()))
        })
        .await?;
        eventually("the EndpointSlice has an Event", SOON, || async {
            let describe = ["-n", "shop", "describe", "endpointslice", slice];
            let described = lab.kubectl(server.kubeconfig(), &describe).await?.done()?;
            Ok(described.contains("is missing or invalid").then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// A client that has been sent the endpoint of `a.shop`.
async fn subscribed(plane: &Plane) -> anyhow::Result<Subscriber> {
    let client = Subscriber::start(plane.xds(), "one", "here-a", vec!["a.shop:80".to_owned()]).await?;
    eventually("a new client receives the endpoint", SOON, || async { Ok(client.first("10.1.0.1")) }).await?;
    Ok(client)
}

async fn restarted(lab: Lab) -> anyhow::Result<()> {
    let mut server = lab.api_server("one").await?;
    let shop = Writer::new(server.client().await?, "shop").await?;
    one_service(&shop).await?;
    let serve = Serve::alone(&lab.folder, server.kubeconfig(), &[])?;
    let plane = Plane::start(&lab.folder, &serve).await?;
    let initial = ["10.1.0.1:8080 ready 1 here-a"];
    plane.shows("a.shop", &initial, SOON).await?;
    eventually("it is on disk", SOON, || async {
        let services = std::fs::read_to_string(plane.record("services")).unwrap_or_default();
        Ok(services.contains("10.1.0.1:8080").then_some(()))
    })
    .await?;
    server.kill().await?;
    plane.kill().await?;
    let plane = Plane::start_unready(&lab.folder, &serve)?;
    plane.shows("a.shop", &initial, SOON).await?;
    subscribed(&plane).await?;
    let status = plane.status_text().await?;
    ensure!(status.contains("serving the state saved"), "status does not report the outage:\n{status}");
    server.start_again().await?;
    let shop = Writer::new(server.client().await?, "shop").await?;
    shop.slice("a-1", "a", json!([{"port": 8080}]), &[endpoint("10.1.0.2", "here-b")]).await?;
    plane.shows("a.shop", &["10.1.0.2:8080 ready 1 here-b"], Duration::from_secs(30)).await?;
    let status = plane.status_text().await?;
    ensure!(
        !status.contains("serving the state saved"),
        "the API server is reachable again, but status still reports the outage:\n{status}"
    );
    Ok(())
}

async fn outage(lab: Lab) -> anyhow::Result<()> {
    let mut server = lab.api_server("one").await?;
    let shop = Writer::new(server.client().await?, "shop").await?;
    one_service(&shop).await?;
    let plane = Plane::start(&lab.folder, &Serve::alone(&lab.folder, server.kubeconfig(), &[])?).await?;
    let initial = ["10.1.0.1:8080 ready 1 here-a"];
    plane.shows("a.shop", &initial, SOON).await?;
    let client = subscribed(&plane).await?;
    let sent = client.responses();
    server.kill().await?;
    let what = "status shows the outage duration";
    eventually(what, SOON, || async {
        let status = plane.status_text().await?;
        Ok(status.contains("fully or partly unreachable for").then_some(()))
    })
    .await?;
    let killed = Instant::now();
    while killed.elapsed() < OUTAGE {
        ensure!(plane.is_ready().await, "the control plane became unready after {:?}", killed.elapsed());
        let seen = plane.endpoints("a.shop").await?;
        ensure!(seen == initial, "after {:?} the endpoints are {seen:?}", killed.elapsed());
        ensure!(client.responses() == sent, "after {:?} the client was sent something", killed.elapsed());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    server.start_again().await?;
    // The server's watch cache is empty, so the control plane's resource versions have expired.
    let shop = Writer::new(server.client().await?, "shop").await?;
    shop.slice("a-2", "a", json!([{"port": 8080}]), &[endpoint("10.1.0.2", "here-b")]).await?;
    plane.shows("a.shop", &[initial[0], "10.1.0.2:8080 ready 1 here-b"], Duration::from_secs(30)).await?;
    eventually("the client, still connected, is sent the new endpoint", SOON, || async {
        Ok(client.first("10.1.0.2"))
    })
    .await?;
    eventually("status no longer reports the outage", SOON, || async {
        Ok((!plane.status_text().await?.contains("partly unreachable")).then_some(()))
    })
    .await
}

async fn forbidden(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let admin = server.client().await?;
    one_service(&Writer::new(admin.clone(), "shop").await?).await?;
    let read = json!(["get", "list", "watch"]);
    let services = json!({"apiGroups": [""], "resources": ["services"], "verbs": read});
    let slices = json!({"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": read});
    allow(&admin, "portolan", json!([services])).await?;
    let kubeconfig = server.kubeconfig_of(Some("portolan"), server.address())?;
    let plane = Plane::start_unready(&lab.folder, &Serve::alone(&lab.folder, &kubeconfig, &[])?)?;
    eventually("status names EndpointSlices", Duration::from_secs(30), || async {
        Ok(plane.status_text().await?.contains("endpointslices.discovery.k8s.io are forbidden").then_some(()))
    })
    .await?;
    ensure!(!plane.is_ready().await, "it is ready without any EndpointSlice");
    allow(&admin, "portolan", json!([services, slices])).await?;
    plane.shows("a.shop", &["10.1.0.1:8080 ready 1 here-a"], Duration::from_secs(30)).await?;
    ensure!(plane.is_ready().await, "services are served without access to Nodes");
    let status = plane.status_text().await?;
    ensure!(status.contains("nodes are forbidden: allow get, list and watch in RBAC"), "{status}");
    ensure!(status.contains("serviceexports.multicluster.x-k8s.io are forbidden: allow list and watch"), "{status}");
    // With access to the Lease and Events, the holder reports errors as Events, including those of its own watches.
    let lease =
        json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["get", "create", "update"]});
    let events = json!({"apiGroups": ["events.k8s.io"], "resources": ["events"], "verbs": ["create"]});
    allow(&admin, "portolan", json!([services, slices, lease, events])).await?;
    let event_api: Api<Event> = Api::namespaced(admin.clone(), "default");
    let leases: Api<Lease> = Api::namespaced(admin.clone(), "default");
    for kind in [
        "nodes",
        "namespaces",
        "drains.portolan.dev",
        "serviceimports.multicluster.x-k8s.io",
        "grpcroutes.gateway.networking.k8s.io",
    ] {
        let named = format!("{kind} are forbidden: allow ");
        eventually(&format!("the Lease has an Event with `{named}`"), Duration::from_secs(40), || async {
            let uid = leases.get("portolan").await?.metadata.uid;
            let listed = event_api.list(&ListParams::default()).await?.items;
            let about = |event: &Event| event.regarding.as_ref().is_some_and(|about| about.uid == uid);
            let noted = |event: &Event| event.note.as_ref().is_some_and(|note| note.starts_with(&named));
            Ok(listed.iter().any(|event| about(event) && noted(event)).then_some(()))
        })
        .await?;
        let status = plane.status_text().await?;
        ensure!(status.contains(&named), "status does not name {kind}:\n{status}");
    }
    plane.shows("a.shop", &["10.1.0.1:8080 ready 1 here-a"], SOON).await?;
    let groups = ["", "portolan.dev", "multicluster.x-k8s.io", "gateway.networking.k8s.io"];
    let rest = json!({"apiGroups": groups, "resources": ["*"], "verbs": read});
    allow(&admin, "portolan", json!([services, slices, lease, events, rest])).await?;
    eventually("status no longer reports Nodes", Duration::from_secs(30), || async {
        Ok((!plane.status_text().await?.contains("nodes are forbidden")).then_some(()))
    })
    .await?;
    eventually("status no longer reports any other resource", Duration::from_secs(60), || async {
        Ok((!plane.status_text().await?.contains("forbidden")).then_some(()))
    })
    .await
}

async fn faults(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let shop = Writer::new(server.client().await?, "shop").await?;
    one_service(&shop).await?;
    shop.service("b", port_80(), json!({})).await?;
    // Slightly more than two pages of slices.
    let more = (0..1_050_u16).map(|index| {
        let shop = &shop;
        async move {
            let address = format!("10.1.{}.{}", 1 + index / 200, 1 + index % 200);
            shop.slice(&format!("b-{index}"), "b", json!([{"port": 8080}]), &[endpoint(&address, "here-a")]).await
        }
    });
    stream::iter(more).buffer_unordered(16).try_collect::<()>().await?;
    let proxy = Proxy::start(server.client().await?)?;
    proxy.refuse(3);
    proxy.expire_pages(1);
    let serve = Serve::alone(&lab.folder, &proxy.kubeconfig(&lab.folder)?, &[])?;
    let plane = Plane::start(&lab.folder, &serve).await?;
    let (refused, expired, pages) = proxy.left();
    ensure!(
        (refused, expired) == (0, 0) && pages >= 3,
        "the faults were not injected: {refused} and {expired} left, {pages} pages"
    );
    plane.shows("a.shop", &["10.1.0.1:8080 ready 1 here-a"], SOON).await?;
    let of_all_pages = plane.endpoints("b.shop").await?.len();
    ensure!(of_all_pages == 1_050, "{of_all_pages} of 1,050 slices were read");
    proxy.truncate();
    shop.slice("a-1", "a", json!([{"port": 8080}]), &[endpoint("10.1.0.2", "here-b")]).await?;
    plane.shows("a.shop", &["10.1.0.2:8080 ready 1 here-b"], Duration::from_secs(30)).await?;
    // Persistent 429 responses must be reported promptly.
    proxy.refuse(usize::MAX);
    proxy.forget();
    eventually("status reports the 429", SOON, || async {
        Ok(plane.status_text().await?.contains("the API server returned 429").then_some(()))
    })
    .await?;
    proxy.refuse(2);
    shop.slice("a-1", "a", json!([{"port": 8080}]), &[endpoint("10.1.0.3", "here-b")]).await?;
    plane.shows("a.shop", &["10.1.0.3:8080 ready 1 here-b"], Duration::from_secs(30)).await
}

async fn hangs(lab: Lab) -> anyhow::Result<()> {
    let (_server, shop, proxy, plane) = behind_proxy(&lab, &[]).await?;
    proxy.hang();
    shop.slice("a-1", "a", json!([{"port": 8080}]), &[endpoint("10.1.0.2", "here-b")]).await?;
    let noticed = plane.shows("a.shop", &["10.1.0.2:8080 ready 1 here-b"], Duration::from_secs(60)).await;
    noticed.context("the hanging watches were not restarted")
}

async fn silent(lab: Lab) -> anyhow::Result<()> {
    let (_server, shop, proxy, plane) = behind_proxy(&lab, &[]).await?;
    // Force a relist, and leave every list request unanswered.
    proxy.silence(true);
    proxy.forget();
    shop.slice("a-1", "a", json!([{"port": 8080}]), &[endpoint("10.1.0.2", "here-b")]).await?;
    eventually("status reports the outage", Duration::from_secs(75), || async {
        Ok(plane.status_text().await?.contains("fully or partly unreachable for").then_some(()))
    })
    .await?;
    plane.shows("a.shop", &["10.1.0.1:8080 ready 1 here-a"], SOON).await?;
    proxy.silence(false);
    let noticed = plane.shows("a.shop", &["10.1.0.2:8080 ready 1 here-b"], Duration::from_secs(75)).await;
    noticed.context("the unanswered requests did not time out")
}

/// Only TLS Secrets are watched. Other Secrets produce no event, but advance the resource version through bookmarks.
async fn bookmarked(lab: Lab) -> anyhow::Result<()> {
    let (server, _shop, proxy, _plane) = behind_proxy(&lab, &["--watch-gateways"]).await?;
    let begun =
        eventually("the watch of Secrets", SOON, || async { Ok(proxy.begun("secrets").first().copied()) }).await?;
    let secrets: Api<Secret> = Api::namespaced(server.client().await?, "shop");
    let mut last = 0;
    for name in ["one", "two"] {
        let secret = json!({"metadata": {"name": name}, "type": "Opaque", "stringData": {"a": "b"}});
        let made = secrets.create(&PostParams::default(), &serde_json::from_value(secret)?).await?;
        last = made.metadata.resource_version.context("no version")?.parse()?;
    }
    ensure!(last > begun, "the resource version did not advance: {last} after {begun}");
    let renewed = format!("the watch resumes from version {last} or later, not from {begun}");
    eventually(&renewed, Duration::from_secs(60), || async {
        Ok(proxy.begun("secrets").iter().any(|version| *version >= last).then_some(()))
    })
    .await
}

/// One client makes 50 calls a second. Its zone's two Pods each have a capacity of 20, of which 16 may be used.
async fn spills(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let client = server.client().await?;
    let zones = ["here-a", "here-b"];
    let mut pods = Pods::new(client.clone(), ("checkout", "shop"), 40, &zones, lab.folder.clone()).await?;
    pods.add(4).await?;
    let shop = Writer::new(client, "shop").await?;
    let capacity = async |a_second: &str| {
        let spec = json!({"selector": {"app": "checkout"}, "ports": [{"port": 80, "targetPort": 8080}]});
        shop.service("checkout", spec, json!({"portolan.dev/capacity": a_second})).await
    };
    let plane = Plane::start(&lab.folder, &Serve::alone(&lab.folder, server.kubeconfig(), &[])?).await?;
    let bootstrap = plain_bootstrap(&lab.folder, plane.xds(), "one", "here-a")?;
    let calls = RustCalls::start("checkout.shop", &bootstrap, 50.0).await?;
    in_zone(&calls, 0.99..1.01).await.context("without a known capacity")?;
    capacity("20").await?;
    in_zone(&calls, 0.56..0.72).await.context("32 of 50 calls per second fit")?;
    capacity("100").await?;
    in_zone(&calls, 0.99..1.01).await.context("all fit")?;
    let tally = calls.stop().await;
    ensure!(tally.failed == 0, "calls failed: {:?}", tally.errors);
    Ok(())
}

/// Waits until here-a's share of the answers in a 3 s window is within `wanted`.
async fn in_zone(calls: &RustCalls, wanted: Range<f64>) -> anyhow::Result<()> {
    let (deadline, mut last) = (Instant::now() + MOVED, 0.0);
    while Instant::now() < deadline {
        calls.zones();
        tokio::time::sleep(Duration::from_secs(3)).await;
        let zones = calls.zones();
        let all: u64 = zones.values().sum();
        last = zones.get("here-a").copied().unwrap_or_default() as f64 / all.max(1) as f64;
        if all > 75 && wanted.contains(&last) {
            return Ok(());
        }
    }
    bail!("expected a share of {wanted:?} from here-a; in the last 3 s it was {last:.2}")
}
