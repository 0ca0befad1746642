//! Whole control planes on loopback, and a bare ADS client.

pub(crate) mod wait;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::address::Address;
use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DiscoveryRequest, DiscoveryResponse};
use envoy_types::pb::google::rpc::Status;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use portolan_controlplane::config::Config;
use portolan_controlplane::{Running, StartError};
use portolan_federation::PeerPort;
use portolan_federation::disk::{Disk, MemoryDisk};
use portolan_federation::net::{Listener, Net, TokioNet};
use prost::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use tokio::net::TcpSocket;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::launch;

/// The timeout of any single wait, however loaded the machine is.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_portolan");

const EDS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

/// A federation's files: topology, certificates, and a folder of manifests for each cluster.
pub(crate) struct Site {
    folder: tempfile::TempDir,
    listeners: BTreeMap<String, Box<dyn Listener>>,
    peer_ports: BTreeMap<&'static str, TcpSocket>,
}

impl Site {
    /// Clusters `east-a` (zones `e1`, `e2`) and `west-a` (`w1`), whose peer ports are open already.
    pub(crate) async fn new() -> Self {
        let mut site = Self::with_closed_ports();
        for (cluster, port) in &site.peer_ports {
            site.listeners.insert((*cluster).to_owned(), TokioNet.listen(port.local_addr().unwrap()).await.unwrap());
        }
        site
    }

    /// For child processes, which open their peer ports themselves.
    pub(crate) fn with_closed_ports() -> Self {
        raise_file_limit();
        let peer_ports = BTreeMap::from(["east-a", "west-a"].map(|cluster| (cluster, reserve_port())));
        let [east, west] = ["east-a", "west-a"].map(|cluster| peer_ports[cluster].local_addr().unwrap());
        let text = format!(
            "apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {{name: test}}
spec:
  regions:
  - {{name: east, zones: [e1, e2], clusters: [{{name: east-a, controlPlane: {{address: '{east}', voter: true}}}}]}}
  - {{name: west, zones: [w1], clusters: [{{name: west-a, controlPlane: {{address: '{west}'}}}}]}}
  failover: {{east: [{{region: west, weight: 1}}], west: [{{region: east, weight: 1}}]}}
"
        );
        Self { folder: launch::prepare(&text), listeners: BTreeMap::new(), peer_ports }
    }

    pub(crate) fn peer_address(&self, cluster: &str) -> SocketAddr {
        self.peer_ports[cluster].local_addr().unwrap()
    }

    pub(crate) fn path(&self, name: &str) -> std::path::PathBuf {
        self.folder.path().join(name)
    }

    /// Writes the service `a.shop` of a cluster: endpoints as (zone, address, ready).
    pub(crate) fn write(&self, cluster: &str, endpoints: &[(&str, &str, bool)]) {
        let mut text = "\
apiVersion: v1
kind: Service
metadata: {name: a, namespace: shop}
spec: {ports: [{port: 8080, name: grpc}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: a-1, namespace: shop, labels: {kubernetes.io/service-name: a}}
addressType: IPv4
ports: [{port: 9090, name: grpc}]
endpoints:
"
        .to_owned();
        for (zone, address, ready) in endpoints {
            text.push_str(&format!("- {{addresses: [{address}], zone: {zone}, conditions: {{ready: {ready}}}}}\n"));
        }
        // Replace the file atomically, as the kubelet updates a volume.
        let file = self.path(cluster).join("a.yaml");
        std::fs::write(file.with_extension("new"), text).unwrap();
        std::fs::rename(file.with_extension("new"), file).unwrap();
    }

    pub(crate) fn config(&mut self, cluster: &str) -> Config {
        let config = launch::config(self.folder.path(), cluster);
        Config { peers: self.listeners.remove(cluster).map_or(config.peers, PeerPort::Open), ..config }
    }

    pub(crate) async fn start(&mut self, cluster: &str) -> Running {
        self.start_on(cluster, &MemoryDisk::default()).await
    }

    /// Starts a control plane on `disk`, and waits until it is ready.
    pub(crate) async fn start_on(&mut self, cluster: &str, disk: &MemoryDisk) -> Running {
        let running = start(self.config(cluster), Arc::new(disk.clone())).await.unwrap();
        tokio::time::timeout(LIMIT, running.readiness().wait()).await.unwrap();
        running
    }
}

/// A loopback port that the kernel gives to no other socket while this one is open. It refuses connections until a server
/// listens there, which one with `SO_REUSEADDR` may.
fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

/// On a machine with many cores, the tests that run at once can exceed the usual limit of 1,024 open files. The new
/// limit stays low, so that `cli` can still check that `portolan serve` raises the one that it inherits.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(4096);
    if limit.current.is_some_and(|current| current < wanted) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }).unwrap();
    }
}

pub(crate) async fn start(config: Config, disk: Arc<dyn Disk>) -> Result<Running, StartError> {
    portolan_controlplane::start(config, Arc::new(TokioNet), disk, StdRng::seed_from_u64(7)).await
}

/// A client that subscribes to the endpoints of one cluster, and ACKs the responses.
pub(crate) struct AdsClient {
    requests: mpsc::Sender<DiscoveryRequest>,
    responses: Streaming<DiscoveryResponse>,
}

impl AdsClient {
    pub(crate) async fn connect(running: &Running, zone: &str, name: &str) -> Self {
        let address = format!("http://{}", running.addresses().xds);
        let mut client = AggregatedDiscoveryServiceClient::connect(address).await.unwrap();
        let (requests, sent) = mpsc::channel(8);
        let locality = Locality { zone: zone.into(), ..Locality::default() };
        let node = Node { id: "test".into(), locality: Some(locality), ..Node::default() };
        let first = DiscoveryRequest {
            node: Some(node),
            type_url: EDS.into(),
            resource_names: vec![name.into()],
            ..DiscoveryRequest::default()
        };
        requests.send(first).await.unwrap();
        let responses = client.stream_aggregated_resources(ReceiverStream::new(sent)).await.unwrap().into_inner();
        Self { requests, responses }
    }

    /// The next assignment: `priority zone/cluster weight address…`, unhealthy endpoints marked `!`.
    pub(crate) async fn next(&mut self) -> Vec<String> {
        let response = tokio::time::timeout(LIMIT, self.responses.message()).await.unwrap().unwrap().unwrap();
        let ack = DiscoveryRequest {
            type_url: EDS.into(),
            version_info: response.version_info.clone(),
            response_nonce: response.nonce.clone(),
            resource_names: Vec::new(),
            ..DiscoveryRequest::default()
        };
        let assignment = ClusterLoadAssignment::decode(response.resources[0].value.as_slice()).unwrap();
        let ack = DiscoveryRequest { resource_names: vec![assignment.cluster_name.clone()], ..ack };
        self.requests.send(ack).await.unwrap();
        assignment.endpoints.iter().map(line).collect()
    }

    /// NACKs the next assignment.
    pub(crate) async fn nack(&mut self) {
        let response = tokio::time::timeout(LIMIT, self.responses.message()).await.unwrap().unwrap().unwrap();
        let assignment = ClusterLoadAssignment::decode(response.resources[0].value.as_slice()).unwrap();
        let request = DiscoveryRequest {
            type_url: EDS.into(),
            response_nonce: response.nonce,
            resource_names: vec![assignment.cluster_name],
            error_detail: Some(Status { code: 3, message: "I do not like it".into(), details: Vec::new() }),
            ..DiscoveryRequest::default()
        };
        self.requests.send(request).await.unwrap();
    }

    /// Waits for an assignment that satisfies `wanted`.
    pub(crate) async fn until(&mut self, wanted: impl Fn(&[String]) -> bool) -> Vec<String> {
        loop {
            let lines = self.next().await;
            if wanted(&lines) {
                return lines;
            }
        }
    }
}

fn line(endpoints: &envoy_types::pb::envoy::config::endpoint::v3::LocalityLbEndpoints) -> String {
    let locality = endpoints.locality.as_ref().unwrap();
    let weight = endpoints.load_balancing_weight.map_or(0, |weight| weight.value);
    let mut line = format!("{} {}/{} {weight}", endpoints.priority, locality.zone, locality.sub_zone);
    for endpoint in &endpoints.lb_endpoints {
        let Some(HostIdentifier::Endpoint(host)) = &endpoint.host_identifier else { panic!("no endpoint") };
        let Some(Address::SocketAddress(address)) = host.address.as_ref().and_then(|address| address.address.as_ref())
        else {
            panic!("no address")
        };
        let mark = if endpoint.health_status <= 1 { "" } else { "!" };
        line.push_str(&format!(" {}{mark}", address.address));
    }
    line
}

async fn request(address: SocketAddr, method: &str, path: &str, body: &str) -> Response<String> {
    let stream = TokioNet.dial(&address.to_string()).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::builder().method(method).uri(path).header("host", "test");
    let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    Response::from_parts(head, String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap())
}

/// One request to the admin port.
pub(crate) async fn call(running: &Running, method: &str, path: &str, body: &str) -> Response<String> {
    request(running.addresses().admin, method, path, body).await
}

/// `GET http://…`: the status and the body.
pub(crate) async fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let response = request(address, "GET", path, "").await;
    (response.status().as_u16(), response.into_body())
}

pub(crate) async fn get_json(running: &Running, path: &str) -> Value {
    let (status, body) = get(running.addresses().admin, path).await;
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

/// Overwrites a file with invalid YAML.
pub(crate) fn spoil(path: &Path) {
    std::fs::write(path, "kind: [").unwrap();
}

/// `portolan` with the words of `line`, which the user `ada` runs against `running`.
pub(crate) fn command(running: &Running, line: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(line.split_whitespace()).stdin(Stdio::null()).kill_on_drop(true);
    command.env_clear().env("PORTOLAN_ADDRESS", running.addresses().admin.to_string()).env("USER", "ada");
    command
}

/// A command's exit status and output.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) status: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl From<Output> for Ran {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { status: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
    }
}

impl Ran {
    /// Runs `command` for at most [`LIMIT`].
    pub(crate) async fn of(command: &mut Command) -> Self {
        let output = tokio::time::timeout(LIMIT, command.kill_on_drop(true).output()).await;
        output.unwrap_or_else(|_| panic!("timed out waiting for {:?}", command.as_std())).unwrap().into()
    }

    /// The exit status, and standard output followed by standard error.
    pub(crate) fn combined(self) -> (i32, String) {
        (self.status, self.out + &self.err)
    }
}
