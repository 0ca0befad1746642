//! Multi-Cluster Services between two clusters: the objects written for other consumers, and when they are deleted.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::events::v1::Event;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::apiserver::RECONNECTS_WITHIN;
use super::objects::Writer;
use super::pair::{Site, WITHIN, two, without_west};
use super::suite::{Check, Lab, eventually};
use crate::sockets;

/// West's Pod.
const POD: (Ipv4Addr, u16) = (Ipv4Addr::new(10, 1, 2, 1), 9000);
const WEST: &str = "west 10.1.2.1";
const EAST: &str = "east 10.1.1.1";
/// Flags with which only a ServiceExport exports a Service.
const DECLARED: [&str; 2] = ["--write-imports", "--export=declared"];

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::lasting(
            "mcs: an export is imported by other clusters, and deleting it removes the import",
            Duration::from_secs(180),
            imported,
        ),
        Check::new("mcs: a cluster that exports all Services has all of them imported", everything),
        Check::new("mcs: the older of two conflicting exports wins, and both report the conflict", conflict),
        Check::new("mcs: an import has the IP family and traffic fields of its export", properties),
        Check::new("mcs: an import omits the fields that an older CRD lacks", older_crd),
        Check::new("mcs: without the CRDs, a namespace label exports Services", labelled),
        Check::new("mcs: another controller's import is not modified until it is deleted", foreign_import),
        Check::lasting(
            "mcs: a stale cluster keeps its slices; a dead one loses them but keeps its import",
            Duration::from_secs(240),
            silent_then_dead,
        ),
        Check::lasting(
            "mcs: a new writer removes obsolete imports and keeps those of clusters it has not heard from",
            Duration::from_secs(240),
            new_writer,
        ),
    ]
}

async fn imported(lab: Lab) -> anyhow::Result<()> {
    let [east, mut west] = two(&lab, [80, 80], &DECLARED).await?;
    // Another controller's EndpointSlice must not be touched.
    let theirs: EndpointSlice = serde_json::from_value(json!({
        "metadata": {"name": "theirs", "labels": {"multicluster.kubernetes.io/source-cluster": "elsewhere"}},
        "addressType": "IPv4", "ports": [], "endpoints": [],
    }))?;
    let all: Api<EndpointSlice> = Api::namespaced(east.client.clone(), "shop");
    all.create(&PostParams::default(), &theirs).await?;
    west.export().await?;
    east.shows(&[WEST]).await?;
    let import = eventually("the import lists its source clusters and has an address", WITHIN, || async {
        let import = east.imports().get("checkout").await?.data;
        let whole = import["status"]["clusters"] == json!([{"cluster": "west"}]) && import["spec"]["ips"].is_array();
        Ok(whole.then_some(import))
    })
    .await?;
    ensure!(import["spec"]["type"] == "ClusterSetIP", "{import}");
    ensure!(import["spec"]["ports"] == json!([{"name": "grpc", "port": 80, "protocol": "TCP"}]), "{import}");
    // kube-proxy finds the slices through the derived Service, which holds the import's address.
    let services: Api<Service> = Api::namespaced(east.client.clone(), "shop");
    let of_imports = ListParams::default().labels("multicluster.kubernetes.io/service-name=checkout");
    let derived = services.list(&of_imports).await?.items.pop().context("no Service has the address")?;
    let (name, spec) = (derived.metadata.name.unwrap_or_default(), derived.spec.unwrap_or_default());
    ensure!(json!(spec.cluster_ips) == import["spec"]["ips"], "{spec:?} has a different address from {import}");
    let behind = ListParams::default().labels(&format!("kubernetes.io/service-name={name}"));
    ensure!(all.list(&behind).await?.items.len() == 1, "{name} has no EndpointSlice");
    // The derived Service is not a local service of east, and only exported Services are imported.
    let known = east.plane()?.ask(&["services"]).await?.to_string();
    ensure!(!known.contains(&name), "the control plane treats the import as a local service: {known}");
    let imports = east.imports().list(&ListParams::default()).await?.items.len();
    ensure!(imports == 1, "there are {imports} imports");

    // A restart of west's API server invalidates the watches' resource versions, so all exports are listed again.
    let uid = east.imports().get("checkout").await?.metadata.uid;
    west.server.restart().await?;
    let shop = Writer::new(west.client.clone(), "shop").await?;
    shop.service("cart", json!({"ports": [{"port": 80}]}), json!({})).await?;
    west.export_of("cart").await?;
    eventually("an export that is new after the restart is imported", RECONNECTS_WITHIN, || async {
        // The status is written after the pass that created the import, so that pass's deletions are done too.
        let import = east.imports().get("cart").await?.data;
        Ok((import["status"]["clusters"] == json!([{"cluster": "west"}])).then_some(()))
    })
    .await?;
    east.has(&[WEST]).await?;
    let now = east.imports().get("checkout").await?.metadata.uid;
    ensure!(now == uid, "the restart replaced the import {uid:?} with {now:?}");

    west.no_export().await?;
    east.shows(&[]).await?;
    eventually("the import and its Service are deleted", WITHIN, || async {
        let gone = east.imports().get_opt("checkout").await?.is_none() && services.get_opt(&name).await?.is_none();
        Ok(gone.then_some(()))
    })
    .await?;
    ensure!(all.get_opt("theirs").await?.is_some(), "another controller's EndpointSlice was deleted");
    Ok(())
}

/// Waits until the `spec` of east's import `name` has `fields`, and an address that starts with `prefix`.
async fn import_has(east: &Site, name: &str, prefix: &str, fields: Value) -> anyhow::Result<()> {
    eventually("the import has its fields", WITHIN, || async {
        let spec = east.imports().get(name).await?.data["spec"].take();
        let has_address = spec["ips"][0].as_str().is_some_and(|ip| ip.starts_with(prefix));
        ensure!(has_address && fields.as_object().into_iter().flatten().all(|(key, it)| spec[key] == *it), "{spec}");
        Ok(Some(()))
    })
    .await
}

async fn properties(lab: Lab) -> anyhow::Result<()> {
    let [east, west] = two(&lab, [80, 80], &["--write-imports"]).await?;
    let fields =
        json!({"ipFamilies": ["IPv6"], "internalTrafficPolicy": "Local", "trafficDistribution": "PreferClose"});
    let mut spec = fields.clone();
    spec["ports"] = json!([{"port": 80}]);
    Writer::new(west.client.clone(), "shop").await?.service("cart", spec, json!({})).await?;
    import_has(&east, "cart", "fd00:", fields).await?;

    let services: Api<Service> = Api::namespaced(west.client.clone(), "shop");
    let unset = json!({"trafficDistribution": null});
    services.patch("cart", &PatchParams::default(), &Patch::Merge(json!({"spec": unset}))).await?;
    import_has(&east, "cart", "fd00:", unset).await?;

    // The import outlives its last IPv6 export, so it needs a new address.
    Writer::new(east.client.clone(), "shop")
        .await?
        .service("cart", json!({"ports": [{"port": 80}]}), json!({}))
        .await?;
    east.export_of("cart").await?;
    eventually("the export reports the conflict", WITHIN, || async {
        let status = east.exports().get("cart").await?.data["status"].to_string();
        Ok(status.contains("IPFamilyConflict,InternalTrafficPolicyConflict").then_some(()))
    })
    .await?;
    services.delete("cart", &DeleteParams::default()).await?;
    import_has(&east, "cart", "10.", json!({"ipFamilies": ["IPv4"], "internalTrafficPolicy": "Cluster"})).await
}

async fn older_crd(lab: Lab) -> anyhow::Result<()> {
    let [east, west] = two(&lab, [80, 80], &DECLARED).await?;
    let removals = ["ipFamilies", "internalTrafficPolicy"].map(|field| {
        json!({"op": "remove", "path": format!("/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/{field}")})
    });
    let patch =
        ["patch", "crd", "serviceimports.multicluster.x-k8s.io", "--type=json", "-p", &json!(removals).to_string()];
    lab.kubectl(east.server.kubeconfig(), &patch).await?.done()?;
    west.export().await?;
    import_has(&east, "checkout", "10.", json!({"ipFamilies": null})).await
}

async fn everything(lab: Lab) -> anyhow::Result<()> {
    let [east, west] = two(&lab, [80, 80], &["--write-imports"]).await?;
    east.shows(&[EAST, WEST]).await?;
    west.shows(&[EAST, WEST]).await
}

async fn conflict(lab: Lab) -> anyhow::Result<()> {
    let [east, west] = two(&lab, [80, 81], &DECLARED).await?;
    east.export().await?;
    west.shows(&[EAST]).await?;
    // Creation timestamps have one-second resolution, and the second export must be the newer one.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    west.export().await?;
    for site in [&east, &west] {
        site.shows(&[EAST, WEST]).await?;
        let import = site.imports().get("checkout").await?;
        ensure!(import.data["spec"]["ports"][0]["port"] == 80, "{}", import.data);
        eventually("the export reports the conflict", WITHIN, || async {
            let export = site.exports().get("checkout").await?;
            let conditions = export.data["status"]["conditions"].as_array().cloned().unwrap_or_default();
            let is = |kind: &str, status: &str, reason: &str| {
                conditions.iter().any(|it| it["type"] == kind && it["status"] == status && it["reason"] == reason)
            };
            let names_east =
                |it: &Value| it["message"].as_str().unwrap_or_default().contains("the export of cluster east");
            let matches = is("Valid", "True", "Valid")
                && is("Ready", "True", "Exported")
                && is("Conflict", "True", "PortConflict");
            Ok((matches && conditions.iter().any(names_east)).then_some(()))
        })
        .await?;
    }
    Ok(())
}

async fn labelled(lab: Lab) -> anyhow::Result<()> {
    let [east, west] = two(&lab, [80, 80], &["--export=declared"]).await?;
    let label = json!({"metadata": {"labels": {"portolan.dev/export": "true"}}});
    let namespaces: Api<Namespace> = Api::all(west.client.clone());
    namespaces.patch("shop", &PatchParams::default(), &Patch::Merge(label)).await?;
    eventually("east has west's endpoint", WITHIN, || async {
        let known = east.plane()?.ask(&["services"]).await?;
        let is_published = |it: &Value| it["service"] == "checkout.shop" && it["clusters"]["west"]["ready"] == 1;
        Ok(known["services"].as_array().is_some_and(|all| all.iter().any(is_published)).then_some(()))
    })
    .await
}

async fn foreign_import(lab: Lab) -> anyhow::Result<()> {
    let [east, west] = two(&lab, [80, 80], &DECLARED).await?;
    let theirs = json!({"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceImport",
        "metadata": {"name": "checkout"}, "spec": {"type": "Headless", "ports": [{"port": 80}]}});
    let theirs = east.imports().create(&PostParams::default(), &serde_json::from_value(theirs)?).await?;
    west.export().await?;
    let events: Api<Event> = Api::namespaced(east.client.clone(), "shop");
    eventually("the conflict is reported", WITHIN, || async {
        let events = events.list(&ListParams::default()).await?.items;
        let reported = events.iter().any(|event| {
            event.reason.as_deref() == Some("NotOurs")
                && event.regarding.as_ref().is_some_and(|about| about.uid == theirs.metadata.uid)
        });
        Ok(reported.then_some(()))
    })
    .await?;
    east.has(&[]).await?;
    let now = east.imports().get("checkout").await?;
    ensure!(now == theirs, "it was changed from {theirs:?} to {now:?}");
    east.imports().delete("checkout", &DeleteParams::default()).await?;
    east.shows(&[WEST]).await
}

async fn silent_then_dead(lab: Lab) -> anyhow::Result<()> {
    let [east, mut west] = two(&lab, [80, 80], &DECLARED).await?;
    let pod = sockets::listen(SocketAddr::from(POD)).context("cannot listen as a Pod")?;
    west.export().await?;
    east.shows(&[WEST]).await?;
    west.kill().await?;
    state(&east, "stale", Duration::from_secs(100)).await?;
    east.has(&[WEST]).await?;
    let before = east.imports().get("checkout").await?;
    // Close the Pod's listener, so that probes fail too.
    drop(pod);
    state(&east, "failed", WITHIN).await?;
    east.shows(&[]).await?;
    // Once east's slices appear, any deletion that accompanies the removal of west's slices has happened.
    east.export().await?;
    east.shows(&[EAST]).await?;
    let now = east.imports().get("checkout").await?;
    let same = now.metadata.uid == before.metadata.uid && now.data["spec"]["ips"] == before.data["spec"]["ips"];
    ensure!(same, "the import was {before:?} and is {now:?}");
    Ok(())
}

/// Waits until east reports west in the state `wanted`.
async fn state(east: &Site, wanted: &str, within: Duration) -> anyhow::Result<()> {
    eventually(&format!("west is {wanted}"), within, || async {
        let status = east.plane()?.ask(&["status"]).await?;
        let clusters = status["clusters"].as_array().cloned().unwrap_or_default();
        Ok(clusters.iter().any(|it| it["name"] == "west" && it["state"] == wanted).then_some(()))
    })
    .await
}

async fn new_writer(lab: Lab) -> anyhow::Result<()> {
    let [mut east, mut west] = two(&lab, [80, 80], &DECLARED).await?;
    west.export().await?;
    east.shows(&[WEST]).await?;
    // Delete the export while no writer runs in east.
    east.stop().await?;
    west.no_export().await?;
    east.start(&lab).await?;
    east.shows(&[]).await?;
    west.export().await?;
    east.shows(&[WEST]).await?;
    west.kill().await?;
    east.kill().await?;
    east.start_anew(&lab).await?;
    // Adding and removing east's slices shows that the new writer has both written and deleted objects.
    east.export().await?;
    east.shows(&[EAST, WEST]).await?;
    east.no_export().await?;
    east.shows(&[WEST]).await?;
    without_west(&lab)?;
    east.shows(&[]).await
}
