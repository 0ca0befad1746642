//! Joining a federation: `topology init`, injection, and the Services when a replica goes silent.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::config::Kubeconfig;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::chart::{self, deploy};
use super::objects::Writer;
use super::plane::{Plane, Serve};
use super::suite::{Check, Lab, eventually};

const WITHIN: Duration = Duration::from_secs(30);
const LABEL: &str = "portolan.dev/inject";

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::new("join: `topology init` drafts a file that installs unedited", drafts),
        Check::new("join: the label and `portolan inject` give the same Pod", injects),
        Check::new("join: a silent replica leaves the Services, and one that is only cut off does not", marks),
    ]
}

async fn drafts(lab: Lab) -> anyhow::Result<()> {
    let (east, west) = (lab.api_server("east").await?, lab.api_server("west").await?);
    let mut merged = Kubeconfig::default();
    for (server, name, zones) in [(&east, "east", &["e1", "e2"][..]), (&west, "west", &["w1"])] {
        let writer = Writer::new(server.client().await?, "shop").await?;
        for zone in zones {
            writer.node(zone, zone).await?;
        }
        let mut config = Kubeconfig::read_from(server.kubeconfig())?;
        (config.clusters[0].name, config.auth_infos[0].name) = (name.to_owned(), name.to_owned());
        config.contexts = serde_json::from_value(
            json!([{"name": format!("kind-{name}"), "context": {"cluster": name, "user": name}}]),
        )?;
        merged = merged.merge(config)?;
    }
    std::fs::write(lab.folder.join("both"), serde_json::to_vec(&merged)?)?;
    let init = ["topology", "init", "--kubeconfig", "both", "--context", "kind-east", "--context", "kind-west"];
    let output = lab.portolan(&init).await?;
    ensure!(output.err.contains("warning: kind-west: replace west.invalid with "), "no warning: {}", output.err);
    let file = lab.folder.join("topology.yaml").display().to_string();
    std::fs::write(&file, output.done()?)?;
    let order = lab.portolan(&["topology", "check", &file]).await?.done()?;
    ensure!(["e1", "e2", "w1"].iter().all(|zone| order.contains(zone)), "zones are missing: {order}");
    chart::put_with(&lab, west.kubeconfig(), "install", &file, &["cluster=west"]).await?;
    // The other cluster's CA did not sign this API server's certificate.
    let address = merged.clusters[0].cluster.as_ref().and_then(|cluster| cluster.server.clone());
    merged.clusters[1].cluster.as_mut().context("no cluster")?.server = address;
    std::fs::write(lab.folder.join("both"), serde_json::to_vec(&merged)?)?;
    for command in [
        &init[..],
        &["status", "--kubeconfig", "both", "--context", "kind-west"],
        &["check", "--kubeconfig", "both", "--context", "kind-west"],
    ] {
        lab.portolan(command).await?.failed_with(1, "invalid peer certificate")?;
    }
    Ok(())
}

async fn injects(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let (client, kubeconfig) = (server.client().await?, server.kubeconfig());
    let path = |name: &str| lab.folder.join(name).display().to_string();
    let (topology, in_cluster) = (deploy("examples/topology.yaml"), format!("--kubeconfig={}", kubeconfig.display()));
    lab.portolan(&["certs", "dev", ".", "--topology", &topology]).await?.done()?;
    std::fs::write(path("pod.yaml"), "")?;
    lab.portolan(&["inject", "-f", "pod.yaml", &in_cluster]).await?.failed_with(1, "has no release with injection")?;
    let files = format!(
        "topology.content={topology},tls.cert={},tls.key={},tls.ca={}",
        path("use1.pem"),
        path("use1-key.pem"),
        path("ca.pem")
    );
    let chart = deploy("helm/portolan");
    let install = ["install", "portolan", &chart, "-n", "portolan", "--create-namespace", "--set", "cluster=use1"];
    lab.helm(kubeconfig, &[&install[..], &["--set-file", &files]].concat()).await?.done()?;
    for namespace in ["labeled", "plain"] {
        lab.kubectl(kubeconfig, &["create", "namespace", namespace]).await?.done()?;
    }
    lab.kubectl(kubeconfig, &["label", "namespace", "labeled", &format!("{LABEL}=true")]).await?.done()?;
    // No control plane runs. The result is a Pod's annotations and spec, with their defaults.
    let admitted = async |namespace: &str, pod: &Value| {
        let (pods, dry_run) =
            (Api::<Pod>::namespaced(client.clone(), namespace), PostParams { dry_run: true, ..Default::default() });
        let pod = pods.create(&dry_run, &serde_json::from_value(pod.clone())?).await?;
        anyhow::Ok(json!([pod.metadata.annotations, pod.spec]))
    };
    let pod = |metadata: Value, mut spec: Value| {
        spec["serviceAccountName"] = json!("default");
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        pod["metadata"]["generateName"] = json!("app-");
        pod
    };
    let container =
        |name: &str, variable: &str| json!({"name": name, "image": "i", "env": [{"name": variable, "value": "1"}]});
    let bare = json!({"containers": [{"name": "a", "image": "i"}]});
    let own = container("own", "GRPC_XDS_BOOTSTRAP");
    let mixed = json!({
        "initContainers": [container("init", "PORTOLAN_POD_NAME")],
        "containers": [own, container("a", "A"), {"name": "taken", "image": "i",
            "volumeMounts": [{"name": "v", "mountPath": "/var/run/secrets/portolan.dev"}]}],
        "volumes": [{"name": "v", "emptyDir": {}}],
    });
    let (plain, labeled) = (pod(json!({}), bare.clone()), pod(json!({"labels": {LABEL: "true"}}), bare.clone()));
    let injected = eventually("both bindings take effect", WITHIN, || async {
        let both = [admitted("labeled", &plain).await?, admitted("plain", &labeled).await?];
        Ok((both[0] == both[1] && !both[0][0].is_null()).then(|| both[0].clone()))
    })
    .await?;
    ensure!(injected[0]["portolan.dev/ca"] == std::fs::read_to_string(path("ca.pem"))?, "another CA: {injected}");
    ensure!(admitted("labeled", &labeled).await? == injected, "two labels inject twice");
    ensure!(admitted("plain", &plain).await?[0].is_null(), "a Pod without a label is injected");
    for (pod, changes) in [
        (plain, true),
        (pod(json!({"annotations": {"a": "b"}}), mixed), true),
        (pod(json!({}), json!({"containers": [own]})), false),
        (pod(json!({"labels": {LABEL: "false"}}), bare), false),
    ] {
        let by_label = admitted("labeled", &pod).await?;
        ensure!((by_label != admitted("plain", &pod).await?) == changes, "{pod} became {by_label}");
        std::fs::write(path("pod.yaml"), pod.to_string())?;
        let text = lab.portolan(&["inject", "-f", "pod.yaml", &in_cluster]).await?.done()?;
        std::fs::write(path("pod.yaml"), &text)?;
        let again = lab.portolan(&["inject", "-f", "pod.yaml", "--ca", "ca.pem"]).await?.done()?;
        ensure!(again == text, "a second run changes {text} to {again}");
        let read = ["create", "--dry-run=client", "-o", "json", "-f", &path("pod.yaml")];
        let by_command = serde_json::from_str(&lab.kubectl(kubeconfig, &read).await?.done()?)?;
        for namespace in ["plain", "labeled"] {
            let by_command = admitted(namespace, &without_namespace(&by_command)).await?;
            ensure!(by_command == by_label, "the label gives {by_label}, and the command {by_command}");
        }
    }
    Ok(())
}

/// Removes the namespace that kubectl adds from its context.
fn without_namespace(object: &Value) -> Value {
    let mut object = object.clone();
    object["metadata"]["namespace"] = Value::Null;
    object
}

async fn marks(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let client = server.client().await?;
    chart::put(&lab, server.kubeconfig(), "install", &[]).await?;
    let (pods, slices) = (
        Api::<Pod>::namespaced(client.clone(), "portolan"),
        Api::<EndpointSlice>::namespaced(client.clone(), "portolan"),
    );
    Writer::new(client, "shop").await?.node("n1", "here-a").await?;
    let mut planes = Vec::new();
    for ordinal in 0..2 {
        let name = format!("portolan-{ordinal}");
        let labels = json!({"app.kubernetes.io/name": "portolan", "app.kubernetes.io/instance": "portolan"});
        let ports = json!([{"name": "peers", "containerPort": 7443}, {"name": "xds", "containerPort": 7444}]);
        let spec = json!({"nodeName": "n1", "containers": [{"name": "portolan", "image": "i", "ports": ports}]});
        let pod = serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}, "spec": spec}))?;
        pods.create(&PostParams::default(), &pod).await?;
        let flags = [
            "--tls-cert",
            &lab.folder.join("one.pem").display().to_string(),
            "--tls-key",
            &lab.folder.join("one-key.pem").display().to_string(),
            "--tls-ca",
            &lab.folder.join("ca.pem").display().to_string(),
            "--nodes=portolan-0=127.0.1.1:7443,portolan-1=127.0.1.2:7443",
            "--publisher-lease=portolan-publisher",
            "--mark-silent-replicas",
        ];
        let mut serve = Serve::alone(&lab.folder, &chart::as_installed(&server)?, &flags)?;
        if ordinal == 0 {
            lab.portolan(&["certs", "dev", ".", "--topology", "topology.yaml"]).await?.done()?;
        }
        serve.flags.retain(|flag| flag != "--dev");
        (serve.node, serve.host) = (Some(name), Ipv4Addr::new(127, 0, 1, ordinal + 1));
        planes.push(Plane::start(&lab.folder, &serve).await?);
    }
    // Nothing listens at these addresses, so each replica fails to reach the other.
    for ordinal in 0..2 {
        let address = format!("10.1.9.{}", ordinal + 1);
        let status = json!({"status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}],
            "conditions": [{"type": "Ready", "status": "True"}]}});
        pods.patch_status(&format!("portolan-{ordinal}"), &PatchParams::default(), &Patch::Merge(status)).await?;
    }
    let ready = async |expected: [usize; 2]| {
        let mut counts = BTreeMap::<String, usize>::new();
        for slice in slices.list(&ListParams::default()).await? {
            let ready =
                slice.endpoints.iter().filter(|it| it.conditions.as_ref().is_some_and(|it| it.ready == Some(true)));
            *counts.entry(slice.labels()["kubernetes.io/service-name"].clone()).or_default() += ready.count();
        }
        let counts = ["portolan", "portolan-peers"].map(|name| counts.get(name).copied().unwrap_or(0));
        ensure!(counts == expected, "the xDS and peers Services have {counts:?} ready endpoints, not {expected:?}");
        Ok(Some(()))
    };
    eventually("both replicas are endpoints", WITHIN, || ready([2, 2])).await?;
    tokio::time::sleep(Duration::from_secs(10)).await;
    ready([2, 2]).await.context("while both reach the API server")?;
    planes.pop().context("no replica")?.kill().await?;
    eventually("the silent replica is removed", WITHIN, || ready([1, 1])).await?;
    let conditions = pods.get("portolan-1").await?.status.and_then(|status| status.conditions).unwrap_or_default();
    ensure!(conditions.iter().any(|it| it.reason.as_deref() == Some("ReplicaSilent")), "portolan-1 has {conditions:?}");
    pods.delete("portolan-0", &Default::default()).await?;
    eventually("a terminating replica is removed", WITHIN, || ready([0, 0])).await
}
