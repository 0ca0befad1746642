//! Checks that the CLI reaches a control plane through the API server, and that `portolan check` reports correctly.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use portolan_federation::net::{Net as _, TokioNet};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::apiserver::ApiServer;
use super::kubelet::Kubelet;
use super::suite::{Check, Lab, eventually};
use crate::runner::AS_PORTOLAN;
use crate::runner::process::{Launch, Process};

/// The fake kubelet's address, in the run's network namespace.
const NODE: ([u8; 4], u16) = ([10, 1, 255, 1], 0);
const READY_WITHIN: Duration = Duration::from_secs(30);
const TOPOLOGY: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
  - {name: east, zones: [e1], clusters: [{name: east-a, controlPlane: {address: '127.0.0.1:1', voter: true}}]}
";
const POLICY: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: TrafficPolicy
metadata: {name: checkout, namespace: shop}
spec: {targetRefs: [{group: '', kind: Service, name: checkout}], timeout: 2s}
";

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::new("access: commands read and write through a port-forward", by_port_forward),
        Check::new("access: `portolan dashboard` serves the page and its data through a port-forward", dashboard),
        Check::new("access: errors in reaching a control plane name the cause and the fix", unreachable_plane),
        Check::new("access: a command tries the next replica when a node is gone", next_replica),
        Check::new("access: `portolan check` reports the cluster's state before and after installation", checked),
    ]
}

/// A cluster with one Node, and a control plane that acts as the Pod portolan-0.
struct Site {
    server: ApiServer,
    client: Client,
    admin: SocketAddr,
    kubelet: Kubelet,
    /// Killed when the site is dropped.
    _process: Process,
}

impl Site {
    async fn new(lab: &Lab) -> anyhow::Result<Self> {
        std::fs::write(lab.folder.join("topology.yaml"), TOPOLOGY)?;
        std::fs::create_dir_all(lab.folder.join("manifests"))?;
        let (process, admin) = serve(lab).await?;
        let kubelet = Kubelet::start(SocketAddr::from(NODE), BTreeMap::from([("portolan-0".to_owned(), admin)]))?;
        let server = lab.api_server("one").await?;
        let client = server.client().await?;
        let site = Self { server, client, admin, kubelet, _process: process };
        site.node("n1", json!({"topology.kubernetes.io/region": "east", "topology.kubernetes.io/zone": "e1"})).await?;
        site.create::<Namespace>(None, json!({"metadata": {"name": "portolan"}})).await?;
        site.pod("portolan-0", true).await?;
        Ok(site)
    }

    async fn create<K>(&self, namespace: Option<&str>, mut object: Value) -> anyhow::Result<()>
    where
        K: kube::Resource<DynamicType = ()>,
    {
        if let Some(namespace) = namespace {
            object["metadata"]["namespace"] = json!(namespace);
        }
        object["apiVersion"] = json!(K::api_version(&()));
        object["kind"] = json!(K::kind(&()));
        let object: kube::api::DynamicObject = serde_json::from_value(object)?;
        let resource = kube::api::ApiResource::erase::<K>(&());
        let api = match namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &resource),
            None => Api::all_with(self.client.clone(), &resource),
        };
        api.create(&PostParams::default(), &object).await.with_context(|| format!("a {}", K::kind(&())))?;
        Ok(())
    }

    /// Creates a Node that points at the fake kubelet.
    async fn node(&self, name: &str, labels: Value) -> anyhow::Result<()> {
        self.create::<Node>(None, json!({"metadata": {"name": name, "labels": labels}})).await?;
        let at = self.kubelet.address();
        let status = json!({"status": {"addresses": [{"type": "InternalIP", "address": at.ip()}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": at.port()}}}});
        let nodes: Api<Node> = Api::all(self.client.clone());
        nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await?;
        Ok(())
    }

    /// Creates a running control plane Pod.
    async fn pod(&self, name: &str, ready: bool) -> anyhow::Result<()> {
        self.pod_on("n1", name, ready).await
    }

    async fn pod_on(&self, node: &str, name: &str, ready: bool) -> anyhow::Result<()> {
        let labels = json!({"app.kubernetes.io/name": "portolan"});
        let container = json!({"name": "portolan", "image": "portolan",
            "args": ["serve", "--watch-pods", "--publisher-lease=portolan-publisher"],
            "ports": [{"name": "admin", "containerPort": 7480}]});
        let pod = json!({"metadata": {"name": name, "labels": labels}, 
            "spec": {"nodeName": node, "serviceAccountName": "portolan", "containers": [container]}});
        self.create::<Pod>(Some("portolan"), pod).await?;
        let ready = if ready { "True" } else { "False" };
        let status = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]}});
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), "portolan");
        pods.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await?;
        Ok(())
    }

    fn kubeconfig(&self) -> String {
        self.server.kubeconfig().display().to_string()
    }
}

/// Starts a control plane, and returns it with its admin address.
async fn serve(lab: &Lab) -> anyhow::Result<(Process, SocketAddr)> {
    let path = |name: &str| lab.folder.join(name).display().to_string();
    let (topology, data, source) = (path("topology.yaml"), path("data"), format!("files:{}", path("manifests")));
    let mut arguments = vec![AS_PORTOLAN, "serve", "--dev", "--cluster", "east-a", "--topology", &topology];
    arguments.extend(["--data-dir", &data, "--source", &source]);
    for flag in ["--peer-addr", "--xds-addr", "--admin-addr", "--metrics-addr"] {
        arguments.extend([flag, "127.0.0.1:0"]);
    }
    let launch = Launch {
        name: "control plane".to_owned(),
        program: std::env::current_exe()?,
        arguments: arguments.into_iter().map(str::to_owned).collect(),
        environment: Vec::new(),
        log: lab.folder.join("portolan.log"),
        killed_by_pipe: false,
    };
    let (process, _) = launch.start_until(|line| line.starts_with("ready "), READY_WITHIN).await?;
    let addresses: Value = serde_json::from_slice(&std::fs::read(PathBuf::from(data).join("addresses.json"))?)?;
    let admin = addresses["admin"].as_str().context("no admin address")?.parse()?;
    Ok((process, admin))
}

async fn by_port_forward(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(&lab).await?;
    // Change the current context, so that only `--context` selects the cluster.
    let mut config = kube::config::Kubeconfig::read_from(site.kubeconfig())?;
    let context = config.current_context.replace("elsewhere".to_owned()).context("no current context")?;
    std::fs::write(lab.folder.join("contexts"), serde_json::to_vec(&config)?)?;
    let there = ["--context", &context, "-n", "portolan", "--kubeconfig", "contexts"];
    let ask = async |command: &[&str]| lab.portolan(&[command, &there].concat()).await;
    let status = ask(&["status"]).await?.done()?;
    ensure!(status.contains("\neast-a *  east    fresh"), "status: {status}");
    let direct = lab.portolan(&["services", "--address", &site.admin.to_string()]).await?.done()?;
    ensure!(
        ask(&["services"]).await?.done()? == direct,
        "`services` differs between the port-forward and the admin port"
    );
    std::fs::write(lab.folder.join("policy.yaml"), POLICY)?;
    eventually("a write is accepted", READY_WITHIN, || async {
        ask(&["policy", "apply", "-f", "policy.yaml"]).await?.done().map(Some)
    })
    .await?;
    let list = ask(&["policy", "list", "--in", "shop"]).await?.done()?;
    ensure!(list.contains("checkout"), "policy list: {list}");
    ask(&["policy", "delete", "TrafficPolicy/shop/checkout"]).await?.done()?;
    ensure!(ask(&["version"]).await?.done()?.contains("(east-a/portolan-0)"), "version");
    Ok(())
}

async fn dashboard(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(&lab).await?;
    let launch = Launch {
        name: "dashboard".to_owned(),
        program: std::env::current_exe()?,
        arguments: [AS_PORTOLAN, "dashboard", "--no-open", "--kubeconfig", &site.kubeconfig()]
            .map(str::to_owned)
            .into(),
        environment: Vec::new(),
        log: lab.folder.join("dashboard.log"),
        killed_by_pipe: false,
    };
    let (_process, line) = launch.start_until(|line| line.contains("http://"), READY_WITHIN).await?;
    let link = line.split_once("http://").and_then(|(_, link)| link.trim().split_once("/#token="));
    let (address, token) = link.with_context(|| format!("no link in {line:?}"))?;
    for (path, expected) in [("/", "<title>Portolan"), ("/api/v1/dashboard/overview", r#""cluster":"east-a""#)] {
        let mut stream = TokioNet.dial(address).await?;
        let headers = format!("host: {address}\r\nauthorization: Bearer {token}\r\nconnection: close");
        stream.write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        ensure!(response.starts_with("HTTP/1.1 200") && response.contains(expected), "{path}: {response}");
    }
    Ok(())
}

async fn unreachable_plane(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(&lab).await?;
    let kubeconfig = site.kubeconfig();
    let status = async |more: &[&str]| lab.portolan(&[&["status", "--kubeconfig", &kubeconfig], more].concat()).await;
    let elsewhere = "the namespace `shop` has no pod with the label app.kubernetes.io/name=portolan; set Portolan's namespace with -n NAME";
    status(&["-n", "shop"]).await?.failed_with(1, elsewhere)?;
    status(&["--context", "nowhere"]).await?.failed_with(1, "there is no context `nowhere`; expected ")?;
    status(&["--pod", "portolan-7"]).await?.failed_with(1, "has no control plane `portolan-7`; expected portolan-0")?;
    let both = status(&["--address", "127.0.0.1:1"]).await?;
    both.failed_with(2, "name two control planes: give one")?;
    // This Pod has no process, so the kubelet cannot connect to its port.
    site.pod("portolan-1", true).await?;
    let broke = "the port-forward broke: error forwarding port 7480 to pod portolan-1";
    status(&["--pod", "portolan-1"]).await?.failed_with(1, broke)?;
    let unauthorized = site.server.kubeconfig_of(Some("nobody"), site.server.address())?.display().to_string();
    let refused = lab.portolan(&["status", "--kubeconfig", &unauthorized]).await?;
    refused.failed_with(1, "cannot list the pods of the namespace `portolan`")?;
    // A user who may list Pods but not port-forward gets an error that names the missing permission, which suffices.
    let allow = async |name: &str, resource: &str, verbs: &[&str]| {
        let rule = json!({"apiGroups": [""], "resources": [resource], "verbs": verbs});
        site.create::<Role>(Some("portolan"), json!({"metadata": {"name": name}, "rules": [rule]})).await?;
        let user = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "nobody"});
        let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name});
        let binding = json!({"metadata": {"name": name}, "roleRef": role, "subjects": [user]});
        site.create::<RoleBinding>(Some("portolan"), binding).await
    };
    allow("list", "pods", &["list"]).await?;
    eventually("the first Role takes effect", READY_WITHIN, || async {
        let refused = lab.portolan(&["status", "--kubeconfig", &unauthorized]).await?;
        refused.failed_with(1, "this needs permission to get and create pods/portforward").map(Some)
    })
    .await?;
    allow("forward", "pods/portforward", &["get", "create"]).await?;
    eventually("the second Role is sufficient", READY_WITHIN, || async {
        lab.portolan(&["status", "--kubeconfig", &unauthorized]).await?.done().map(|_| Some(()))
    })
    .await
}

async fn next_replica(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(&lab).await?;
    let kubeconfig = site.kubeconfig();
    let status = async |more: &[&str]| lab.portolan(&[&["status", "--kubeconfig", &kubeconfig], more].concat()).await;
    let silent = TokioNet.listen(SocketAddr::from(NODE)).await?;
    let nodes: Api<Node> = Api::all(site.client.clone());
    for (node, port, cause) in
        [("refusing", 1, "connection refused"), ("silent", silent.local_addr()?.port(), "no response within")]
    {
        site.node(node, json!({})).await?;
        let kubelet = json!({"status": {"daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}});
        nodes.patch_status(node, &PatchParams::default(), &Patch::Merge(kubelet)).await?;
        // Its name sorts before portolan-0.
        let pod = format!("a-{node}");
        site.pod_on(node, &pod, true).await?;
        let output = status(&["--pod", &pod]).await?;
        output.failed_with(1, &format!("the API server cannot forward to {pod} on {node}: "))?;
        output.failed_with(1, cause)?;
        ensure!(!output.err.contains("Status {") && !output.err.contains("permission"), "{}", output.err);
    }
    status(&[]).await?.done().map(drop)
}

async fn checked(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(&lab).await?;
    let kubeconfig = site.kubeconfig();
    let version = k8s_version(&site.client).await?;
    let there = ["--kubeconfig", &kubeconfig, "--topology", "topology.yaml", "--cluster", "east-a"];
    let check = async |more: &[&str]| lab.portolan(&[&["check"], &there[..], more].concat()).await;
    let hash = |output: &str| output.split_once("test ").map(|(_, rest)| rest[..4].to_owned()).unwrap_or_default();
    let pre = check(&["--pre"]).await?;
    ensure!(pre.status == 0, "--pre ended with {}: {}{}", pre.status, pre.out, pre.err);
    let missing = "serviceexports.multicluster.x-k8s.io, serviceimports.multicluster.x-k8s.io";
    let storage = "install one, and set persistence.storageClassName if it is not the default";
    same(
        &pre.out.replace(&hash(&pre.out), "HASH"),
        &format!(
            "✓ file           topology.yaml: test HASH, 1 clusters
✓ API server     Kubernetes {version}
✓ zones          1 nodes in e1
! storage        no default StorageClass: portolan-0 would wait for its volume → {storage}
✓ permissions    all 12 required permissions are granted to you
! multi-cluster  missing: {missing} → install the Multi-Cluster Services API, or export services by namespace label, or export all of them
✓ clocks         the API server and this machine agree
5 passed, 2 with warnings, 0 failed
"
        ),
    )?;
    // Without --cluster, the check dials every cluster, and none is reachable yet.
    let first = ["check", "--pre", "--kubeconfig", &kubeconfig, "--topology", "topology.yaml"];
    let first = lab.portolan(&first).await?.done()?;
    ensure!(first.contains("\n! peers          east-a: 127.0.0.1:1: "), "before the first install: {first}");
    let alone = check(&[]).await?;
    alone.failed_with(1, "! replicas       a single replica: ")?;
    alone.failed_with(1, " → helm upgrade with xds.loadReports=bounded; see docs/security.md\n")?;
    // The CRDs are missing, the second Node has no zone, and the second Pod has no process.
    site.node("n2", json!({})).await?;
    site.pod("portolan-1", false).await?;
    let after = check(&[]).await?;
    after
        .failed_with(1, "✗ definitions    missing: drains.portolan.dev, trafficpolicies.portolan.dev → helm upgrade")?;
    after
        .failed_with(1, "✗ zones          no zone label on n2 → kubectl label node n2 topology.kubernetes.io/zone=")?;
    after
        .failed_with(1, "! pods           1 of 2 ready: portolan-1 is Running, but not ready → kubectl -n portolan")?;
    after.failed_with(1, "✓ readiness      portolan-0 is ready\n")?;
    after.failed_with(1, "✗ control plane  portolan-1: the port-forward broke: error forwarding port 7480")?;
    after.failed_with(1, "✗ permissions    the service account portolan/portolan may not list services, ")?;
    after.failed_with(1, "✗ watched pods   the service account portolan/portolan may not list pods, watch pods → ")?;
    for lease in ["portolan", "portolan-publisher"] {
        after.failed_with(1, &format!("get leases.coordination.k8s.io/{lease}, update "))?;
    }
    // With the CRDs, policy objects can be written, but the topology has no config cluster to read them.
    let definitions = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/crds");
    lab.kubectl(site.server.kubeconfig(), &["apply", "--server-side", "-f", definitions]).await?.done()?;
    eventually("the CRDs are found", READY_WITHIN, || async {
        let defined = check(&[]).await?;
        defined.failed_with(1, "✓ definitions    drains.portolan.dev, trafficpolicies.portolan.dev\n")?;
        defined.failed_with(1, "! policy         TrafficPolicies and Drains in Kubernetes have no effect: ").map(Some)
    })
    .await?;
    let unauthorized = site.server.kubeconfig_of(Some("nobody"), site.server.address())?.display().to_string();
    let forbidden = lab.portolan(&["check", "--pre", "--kubeconfig", &unauthorized]).await?;
    forbidden.failed_with(1, "✗ permissions    you may not create customresourcedefinitions.apiextensions.k8s.io, ")?;
    forbidden.failed_with(1, "! zones          cannot list nodes: ")?;
    forbidden.failed_with(1, "! storage        cannot list StorageClasses: ")
}

async fn k8s_version(client: &Client) -> anyhow::Result<String> {
    Ok(client.apiserver_version().await?.git_version.trim_start_matches('v').to_owned())
}

/// Fails with the first line that differs, unless the two texts are equal.
pub(super) fn same(is: &str, wanted: &str) -> anyhow::Result<()> {
    let lines = is.lines().map(Some).chain(std::iter::repeat(None));
    let all = lines.zip(wanted.lines().map(Some).chain(std::iter::repeat(None)));
    for (number, (is, wanted)) in all.enumerate().take_while(|(_, (is, wanted))| is.is_some() || wanted.is_some()) {
        ensure!(is == wanted, "line {}:\n  actual    {is:?}\n  expected  {wanted:?}", number + 1);
    }
    Ok(())
}
