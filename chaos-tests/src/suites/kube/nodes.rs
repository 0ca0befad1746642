//! A cluster with several replicas: the effect on clients when the publisher is killed, and during a rolling restart
//! like the StatefulSet controller's. The service's Pods are in another cluster, so every endpoint that a client knows
//! has passed through a publisher.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch};
use serde_json::json;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::apiserver::ApiServer;
use super::calls::{RustCalls, write_bootstrap};
use super::chart;
use super::objects::{Writer, apply};
use super::plane::{Plane, Rendered, Serve};
use super::pods::Pods;
use super::policy::{object, objects};
use super::suite::{Check, Lab, eventually};
use crate::runner::portolan::Portolan;
use crate::sockets;

/// East's replicas, each at 127.0.3.(1 + its index).
const NODES: [&str; 3] = ["portolan-0", "portolan-1", "portolan-2"];
/// The address of east's Services.
const SERVICE: Ipv4Addr = Ipv4Addr::new(127, 0, 3, 10);
const WEST: Ipv4Addr = Ipv4Addr::new(127, 0, 3, 20);
const TOPOLOGY: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: nodes}
spec:
  regions:
    - {name: east, zones: [east-a], clusters: [{name: east, controlPlane: {address: 127.0.3.10, voter: true, config: true}}]}
    - {name: west, zones: [west-a], clusters: [{name: west, controlPlane: {address: 127.0.3.20}}]}
  failover: {east: [{region: west, weight: 1}], west: [{region: east, weight: 1}]}
";
const PODS: usize = 4;
const CALLS_A_SECOND: f64 = 50.0;
/// The timeout for conditions after a change of publisher, on a loaded machine.
const SOON: Duration = Duration::from_secs(40);
/// The time within which another replica must become the publisher.
const TAKEOVER: Duration = Duration::from_secs(15);

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::lasting(
            "nodes: replicas replace a killed publisher within 15 s, and a killed writer, with no failed call",
            Duration::from_secs(240),
            taken_over,
        ),
        Check::lasting("nodes: a rolling upgrade of the replicas fails no call", Duration::from_secs(240), upgraded),
        Check::lasting("nodes: scaling from one replica to three fails no call", Duration::from_secs(240), grown),
    ]
}

/// Two clusters: east with several replicas and a client, and west with the Pods.
struct Site {
    lab: Lab,
    /// Whether the chart is installed, and replicas are started from its StatefulSet.
    installed: bool,
    east: ApiServer,
    nodes: Vec<Option<Plane>>,
    west: Plane,
    pods: Pods,
    west_api: ApiServer,
    /// The replica that gets new connections while it is ready.
    first: Arc<AtomicUsize>,
    _services: [AbortOnDropHandle<()>; 2],
}

fn host(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 3, u8::try_from(node + 1).unwrap_or(u8::MAX))
}

fn serve(folder: &Path, cluster: &str, host: Ipv4Addr, kubeconfig: &Path) -> Serve {
    let certs = folder.join("certs");
    let flags = [
        ("topology", folder.join("topology.yaml")),
        ("tls-cert", certs.join(format!("{cluster}.pem"))),
        ("tls-key", certs.join(format!("{cluster}-key.pem"))),
        ("tls-ca", certs.join("ca.pem")),
        ("kubeconfig", kubeconfig.to_owned()),
    ];
    let mut flags: Vec<_> = flags.iter().map(|(name, path)| format!("--{name}={}", path.display())).collect();
    flags.push("--source=kube".to_owned());
    Serve { cluster: cluster.to_owned(), host, flags, node: None, rendered: None, program: None }
}

impl Site {
    /// Starts the first `count` replicas. With `installed`, installs the chart and starts them from its StatefulSet.
    async fn new(lab: Lab, count: usize, installed: bool) -> anyhow::Result<Self> {
        let folder = &lab.folder;
        let file = folder.join("topology.yaml");
        fs::write(&file, TOPOLOGY).context("cannot write the topology")?;
        let (certs, file) = (folder.join("certs").display().to_string(), file.display().to_string());
        Portolan::new(None)?.run(&["certs", "dev", &certs, "--topology", &file]).await?;
        let (east, west) = (lab.api_server("east").await?, lab.api_server("west").await?);
        let define = async |folder: &str| {
            lab.kubectl(east.kubeconfig(), &["apply", "--server-side", "-f", folder]).await?.done()
        };
        if installed {
            put(&lab, &east, "install", &[&format!("replicas={count}")]).await?;
        } else {
            define(&chart::deploy("crds")).await?;
        }
        define(&lab.tools.mcs_api.display().to_string()).await?;
        // East imports west's exported service only if it has the namespace.
        Writer::new(east.client().await?, "shop").await?;
        let mut pods = Pods::new(west.client().await?, ("checkout", "shop"), 30, &["west-a"], folder.clone()).await?;
        lab.kubectl(west.kubeconfig(), &["label", "namespace", "shop", "portolan.dev/export=true"]).await?.done()?;
        pods.add(PODS).await?;
        let plane = Plane::start_unready(folder, &serve(folder, "west", WEST, west.kubeconfig()))?;
        let first = Arc::<AtomicUsize>::default();
        let services = [service(7443, Arc::clone(&first))?, service(7444, Arc::clone(&first))?];
        let mut site = Self {
            _services: services,
            first,
            nodes: NODES.map(|_| None).into(),
            east,
            west: plane,
            pods,
            west_api: west,
            lab,
            installed,
        };
        for node in 0..count {
            site.start(node).await?;
        }
        for node in site.nodes.iter_mut().flatten() {
            node.until_ready().await?;
        }
        Ok(site)
    }

    async fn start(&mut self, node: usize) -> anyhow::Result<()> {
        let mut serve = serve(&self.lab.folder, "east", host(node), self.east.kubeconfig());
        if self.installed {
            serve.rendered = Some(rendered(&self.lab.folder, &self.east, node).await?);
        }
        let nodes: Vec<_> = NODES.iter().enumerate().map(|(at, name)| format!("{name}={}:7443", host(at))).collect();
        serve.node = Some(NODES[node].to_owned());
        serve.flags.push(format!("--nodes={}", nodes.join(",")));
        serve.flags.extend(["--publisher-lease=default/portolan-publisher", "--write-imports"].map(str::to_owned));
        self.nodes[node] = Some(Plane::start_unready(&self.lab.folder, &serve)?);
        Ok(())
    }

    /// Terminates a replica as a kubelet does, and starts it from the current release. None of `calls` may fail.
    async fn restart(&mut self, node: usize, calls: &RustCalls) -> anyhow::Result<()> {
        self.nodes[node].take().context("the replica is not running")?.terminate().await?;
        self.start(node).await?;
        let plane = self.nodes[node].as_mut().context("the replica is not running")?;
        plane.until_ready().await.with_context(|| format!("{} after its restart", NODES[node]))?;
        let tally = calls.tally();
        ensure!(tally.failed == 0, "calls failed during the restart of {}: {:?}", NODES[node], tally.errors);
        Ok(())
    }

    /// The replica that reports itself as the publisher, if exactly one does.
    async fn publisher(&self) -> anyhow::Result<Option<usize>> {
        Ok(match self.publishers().await?[..] {
            [one] => Some(one),
            _ => None,
        })
    }

    /// The replicas that report themselves as the publisher.
    async fn publishers(&self) -> anyhow::Result<Vec<usize>> {
        let mut found = Vec::new();
        for (number, node) in self.nodes.iter().enumerate() {
            let Some(node) = node else { continue };
            let status = node.ask(&["status"]).await?;
            let own = |shown: &serde_json::Value| shown["own"] == true && shown["publisher"] == true;
            if status["nodes"].as_array().is_some_and(|nodes| nodes.iter().any(own)) {
                found.push(number);
            }
        }
        Ok(found)
    }

    /// Returns the replica that writes to east's API server. Deletes the writer Lease until a replica other than
    /// `publisher` acquires it.
    async fn writer_beside(&self, publisher: usize) -> anyhow::Result<usize> {
        let leases: Api<Lease> = Api::namespaced(self.east.client().await?, "default");
        eventually("a writer that does not publish", SOON, || async {
            let holder = leases.get("portolan").await?.spec.and_then(|spec| spec.holder_identity);
            let writer = NODES.iter().position(|node| holder.as_ref().is_some_and(|holder| holder.starts_with(node)));
            if writer == Some(publisher) {
                leases.delete("portolan", &DeleteParams::default()).await?;
            }
            Ok(writer.filter(|writer| *writer != publisher))
        })
        .await
    }

    /// Waits until an object in east has `condition` for its current generation.
    async fn until_condition(&self, namespace: &str, object: &str, condition: &str) -> anyhow::Result<()> {
        let (condition, within) = (format!("--for=condition={condition}"), format!("--timeout={}s", SOON.as_secs()));
        let wait = ["wait", "-n", namespace, object, &condition, &within];
        self.lab.kubectl(self.east.kubeconfig(), &wait).await?.done()?;
        Ok(())
    }

    /// Applies a TrafficPolicy in east, and waits until west has it and its status is `Programmed`.
    async fn policy_is_taken(&self, timeout: &str) -> anyhow::Result<()> {
        let spec = json!({"targetRefs": [{"group": "", "kind": "Service", "name": "checkout"}], "timeout": timeout});
        let policy = Patch::Apply(object("TrafficPolicy", "checkout", &spec)?);
        objects(&self.east.client().await?, "TrafficPolicy").patch("checkout", &apply(), &policy).await?;
        let wanted = format!(r#""timeout":"{timeout}""#);
        eventually(&format!("the policy of west has {wanted}"), SOON, || async {
            let kept = self.west.ask(&["policy", "get", "TrafficPolicy/default/checkout"]).await?;
            Ok(kept.to_string().contains(&wanted).then_some(()))
        })
        .await?;
        self.until_condition("default", "trafficpolicies.portolan.dev/checkout", "Programmed").await
    }

    /// Applies a ServiceExport in east, and waits until its status is `Valid`.
    async fn export_is_taken(&self) -> anyhow::Result<()> {
        let export = json!({"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport",
            "metadata": {"name": "portolan", "namespace": "portolan"}});
        let file = self.lab.folder.join("export.json");
        fs::write(&file, export.to_string()).context("cannot write an export")?;
        let file = file.display().to_string();
        self.lab.kubectl(self.east.kubeconfig(), &["apply", "-f", &file]).await?.done()?;
        self.until_condition("portolan", "serviceexports.multicluster.x-k8s.io/portolan", "Valid").await
    }

    /// Waits until east's imported EndpointSlices have the addresses of west's Pods.
    async fn import_follows(&self) -> anyhow::Result<()> {
        eventually("the import has the addresses of west's Pods", SOON, || async {
            let pods = addresses(&self.west_api, "kubernetes.io/service-name=checkout").await?;
            let import = addresses(&self.east, "multicluster.kubernetes.io/source-cluster=west").await?;
            ensure!(!pods.is_empty() && import == pods, "the import has {import:?}, and west's Pods are {pods:?}");
            Ok(Some(()))
        })
        .await
    }

    /// Starts a client in east that is connected to the replica `node`.
    async fn calls(&self, node: usize) -> anyhow::Result<RustCalls> {
        self.first.store(node, Ordering::Relaxed);
        let certs = self.lab.folder.join("certs");
        let credentials = json!([{"type": "tls", "config": {
            "ca_certificate_file": certs.join("ca.pem"),
            "certificate_file": certs.join("client.pem"),
            "private_key_file": certs.join("client-key.pem")}}]);
        let servers = [SocketAddr::from((SERVICE, 7444))];
        let bootstrap = write_bootstrap(&self.lab.folder, &servers, credentials, "east", ("east", "east-a"))?;
        RustCalls::start("checkout.shop", &bootstrap, CALLS_A_SECOND).await
    }

    /// Replaces west's Pods. A client in east can follow only if the current publisher receives west's state.
    async fn west_is_followed(&mut self, calls: &RustCalls, after: &str) -> anyhow::Result<()> {
        eventually("west receives east's state", SOON, || async {
            let status = self.west.ask(&["status"]).await?;
            let clusters = status["clusters"].as_array().cloned().unwrap_or_default();
            Ok(clusters.iter().any(|it| it["name"] == "east" && it["state"] == "fresh").then_some(()))
        })
        .await?;
        self.pods.roll(2).await.context("the rolling restart of west")?;
        let tally = calls.tally();
        ensure!(tally.failed == 0, "calls failed after {after}: {:?}", tally.errors);
        Ok(())
    }
}

/// The addresses in the EndpointSlices of `shop` that have `label`.
async fn addresses(server: &ApiServer, label: &str) -> anyhow::Result<BTreeSet<String>> {
    let slices: Api<EndpointSlice> = Api::namespaced(server.client().await?, "shop");
    let found = slices.list(&ListParams::default().labels(label)).await?;
    let endpoints = found.items.into_iter().flat_map(|slice| slice.endpoints);
    Ok(endpoints.flat_map(|endpoint| endpoint.addresses).collect())
}

/// Installs or upgrades east's release with this check's topology.
async fn put(lab: &Lab, east: &ApiServer, verb: &str, set: &[&str]) -> anyhow::Result<()> {
    let topology = lab.folder.join("topology.yaml").display().to_string();
    let set = [&["cluster=east", "source.writeImports=true"][..], set].concat();
    chart::put_with(lab, east.kubeconfig(), verb, &topology, &set).await
}

/// The arguments and environment with which a kubelet would start `node`, from the StatefulSet in the API server. Only
/// networking and volumes are substituted: Pod names become addresses, mounts become the run's directories, and the
/// service account token becomes a kubeconfig.
async fn rendered(folder: &Path, east: &ApiServer, node: usize) -> anyhow::Result<Rendered> {
    let sets: Api<StatefulSet> = Api::namespaced(east.client().await?, "portolan");
    let pod = sets.get("portolan").await?.spec.and_then(|spec| spec.template.spec).context("no Pod's spec")?;
    let container = pod.containers.into_iter().next().context("no container")?;
    let mut environment = vec![("PORTOLAN_KUBECONFIG".to_owned(), chart::as_installed(east)?.display().to_string())];
    for variable in container.env.unwrap_or_default() {
        let of_field = || variable.value_from.as_ref()?.field_ref.as_ref().map(|field| field.field_path.as_str());
        let value = match (&variable.value, of_field()) {
            (Some(value), _) => value.clone(),
            (None, Some("metadata.name")) => NODES[node].to_owned(),
            (None, other) => bail!("the variable {} is of the field {other:?}", variable.name),
        };
        environment.push((variable.name, value));
    }
    let local = |path: &str| folder.join(path).display().to_string();
    let mut paths = vec![
        ("/etc/portolan/topology/topology.yaml".to_owned(), local("topology.yaml")),
        ("/etc/portolan/tls/tls.crt".to_owned(), local("certs/east.pem")),
        ("/etc/portolan/tls/tls.key".to_owned(), local("certs/east-key.pem")),
        ("/etc/portolan/tls/ca.crt".to_owned(), local("certs/ca.pem")),
        ("/var/lib/portolan".to_owned(), local(NODES[node])),
    ];
    paths.extend(NODES.iter().enumerate().map(|(at, name)| {
        let pod = format!("={name}.portolan-nodes.portolan.svc:");
        (pod, format!("={}:", host(at)))
    }));
    let argument = |mut argument: String| {
        for (name, value) in &environment {
            argument = argument.replace(&format!("$({name})"), value);
        }
        paths.iter().fold(argument, |argument, (from, to)| argument.replace(from, to))
    };
    let arguments: Vec<String> = container.args.unwrap_or_default().into_iter().map(argument).collect();
    let left = arguments.iter().find(|argument| ["$(", "/etc/portolan", ".svc"].iter().any(|it| argument.contains(it)));
    ensure!(left.is_none(), "no substitute for `{}`", left.map_or("", String::as_str));
    Ok(Rendered { arguments, environment })
}

/// Simulates kube-proxy for the chart's Services: forwards each connection to a ready replica, preferring the one with
/// the index `first`.
fn service(port: u16, first: Arc<AtomicUsize>) -> anyhow::Result<AbortOnDropHandle<()>> {
    let listener = sockets::listen((SERVICE, port).into()).context("cannot listen for the Service")?;
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        while let Ok((mut from, _)) = listener.accept().await {
            let first = first.load(Ordering::Relaxed);
            tokio::spawn(async move {
                for node in (0..NODES.len()).map(|node| host((first + node) % NODES.len())) {
                    if !matches!(sockets::http_status((node, 7481).into(), "GET", "/readyz").await, Ok(200)) {
                        continue;
                    }
                    if let Ok(mut to) = sockets::connect((node, port).into(), Duration::from_secs(1)).await {
                        // Either side may close the connection.
                        let _ = tokio::io::copy_bidirectional(&mut from, &mut to).await;
                        return;
                    }
                }
            });
        }
    })))
}

async fn taken_over(lab: Lab) -> anyhow::Result<()> {
    let mut site = Site::new(lab, NODES.len(), false).await?;
    let first = eventually("a publisher", SOON, || site.publisher()).await?;
    let calls = site.calls(first).await?;
    site.west_is_followed(&calls, "nothing yet").await?;
    let plane = site.nodes[first].take().context("the publisher is not running")?;
    let killed = Instant::now();
    plane.kill().await?;
    let second = eventually("another publisher", TAKEOVER, || site.publisher()).await?;
    ensure!(second != first && killed.elapsed() <= TAKEOVER, "{second} after {:?}", killed.elapsed());
    site.west_is_followed(&calls, "the publisher's death").await?;
    // The killed replica must return as a follower.
    site.start(first).await?;
    site.nodes[first].as_mut().context("the replica is not running")?.until_ready().await?;
    let publishers = eventually("every replica's status", SOON, || async { site.publishers().await.map(Some) }).await?;
    ensure!(publishers == [second], "the restarted replica publishes");
    // Kubernetes objects must also stay up to date after the writer is killed.
    let writer = site.writer_beside(second).await?;
    site.policy_is_taken("2s").await?;
    site.import_follows().await?;
    site.nodes[writer].take().context("the writer is not running")?.kill().await?;
    site.west_is_followed(&calls, "the writer's death").await?;
    site.import_follows().await?;
    // The killed replica may be the cluster's Raft member, which policy writes need.
    site.start(writer).await?;
    site.policy_is_taken("3s").await?;
    let tally = calls.stop().await;
    ensure!(tally.failed == 0 && tally.calls > 300, "of {} calls failed: {:?}", tally.calls, tally.errors);
    Ok(())
}

async fn upgraded(lab: Lab) -> anyhow::Result<()> {
    let mut site = Site::new(lab, NODES.len(), true).await?;
    let sets: Api<StatefulSet> = Api::namespaced(site.east.client().await?, "portolan");
    let template = async || anyhow::Ok(sets.get("portolan").await?.spec.context("no spec")?.template);
    let before = template().await?;
    let publisher = eventually("a publisher", SOON, || site.publisher()).await?;
    let calls = site.calls(publisher).await?;
    put(&site.lab, &site.east, "upgrade", &["replicas=3", "log.filter=debug"]).await?;
    ensure!(template().await? != before, "the upgrade changes no Pod");
    // In reverse order, each after the previous one is ready.
    for node in (0..NODES.len()).rev() {
        site.restart(node, &calls).await?;
    }
    eventually("a publisher after the upgrade", SOON, || site.publisher()).await?;
    site.west_is_followed(&calls, "the upgrade").await?;
    // The chart's roles must allow everything that replicas do. Denied requests would appear in their logs.
    site.policy_is_taken("2s").await?;
    site.export_is_taken().await?;
    site.import_follows().await?;
    for node in NODES {
        let log = fs::read_to_string(site.lab.folder.join(format!("{node}.log"))).context("a replica has no log")?;
        let refused = log.lines().find(|line| line.contains("is forbidden"));
        ensure!(refused.is_none(), "{node} lacks a permission: {}", refused.unwrap_or_default());
    }
    let tally = calls.stop().await;
    ensure!(tally.failed == 0 && tally.calls > 300, "of {} calls failed: {:?}", tally.calls, tally.errors);
    Ok(())
}

async fn grown(lab: Lab) -> anyhow::Result<()> {
    let mut site = Site::new(lab, 1, true).await?;
    eventually("the only replica publishes", SOON, || site.publisher()).await?;
    let calls = site.calls(0).await?;
    site.west_is_followed(&calls, "nothing yet").await?;
    put(&site.lab, &site.east, "upgrade", &["replicas=3"]).await?;
    // Start the new replicas together. Restart the old one, which does not know of them, once they are ready.
    for node in 1..NODES.len() {
        site.start(node).await?;
    }
    for node in site.nodes.iter_mut().flatten() {
        node.until_ready().await?;
    }
    let publishers = eventually("every replica's status", SOON, || async { site.publishers().await.map(Some) }).await?;
    ensure!(publishers == [0], "a new replica publishes at the same time as the old one");
    site.restart(0, &calls).await?;
    eventually("one of the three replicas publishes", SOON, || site.publisher()).await?;
    site.west_is_followed(&calls, "the cluster has grown").await?;
    let tally = calls.stop().await;
    ensure!(tally.failed == 0 && tally.calls > 300, "of {} calls failed: {:?}", tally.calls, tally.errors);
    Ok(())
}
