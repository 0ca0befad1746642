//! The recorded fixtures, and control planes that start from them.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, UpstreamLocalityStats};
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use envoy_types::pb::envoy::service::load_stats::v3::{LoadStatsRequest, LoadStatsResponse};
use portolan_controlplane::config::{Config, PlaintextPort};
use portolan_controlplane::publishing::PublisherFrom;
use portolan_controlplane::{Running, StartError};
use portolan_federation::certs;
use portolan_federation::disk::DirDisk;
use portolan_federation::net::{BoxStream, Listener, Net, TokioNet};
use portolan_topology::topology::Topology;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::IntervalStream;
use tonic::Streaming;

use super::commands::Command;
use crate::common::wait::{until, until_json};
use crate::common::{AdsClient, LIMIT, get};
use crate::launch::{self, ANY_PORT};

/// The folders of `tests/released/`.
pub(crate) const RELEASES: [&str; 3] = ["0.1.0", "0.1.1", "0.1.2"];

/// The interface of a release.
#[derive(Deserialize)]
pub(crate) struct Interface {
    pub(crate) commands: Vec<Command>,
    pub(crate) routes: Vec<Route>,
    pub(crate) metrics: Vec<String>,
}

#[derive(Deserialize)]
pub(crate) struct Route {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) body: String,
    pub(crate) status: u16,
    pub(crate) keys: BTreeSet<String>,
}

pub(crate) fn interface(release: &str) -> Interface {
    serde_json::from_slice(&recorded(release, "interface.json")).unwrap()
}

pub(crate) fn recorded(release: &str, file: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(release).join(file)).unwrap()
}

pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// An unpacked archive of data directories.
pub(crate) struct Fixture {
    folder: tempfile::TempDir,
    pub(crate) topology: Arc<Topology>,
}

impl Fixture {
    pub(crate) fn unpack(release: &str) -> Self {
        Self::unpack_archive(release, "data.tar.gz")
    }

    pub(crate) fn unpack_archive(release: &str, archive: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let archive = flate2::read::GzDecoder::new(io::Cursor::new(recorded(release, archive)));
        tar::Archive::new(archive).unpack(&folder).unwrap();
        // Overrides expire by the wall clock.
        let overrides = folder.path().join("voter/records/overrides");
        if let Ok(bytes) = std::fs::read(&overrides) {
            let mut record: Value = serde_json::from_slice(&bytes).unwrap();
            record["savedAt"] = jiff::Timestamp::now().to_string().into();
            std::fs::write(overrides, record.to_string()).unwrap();
        }
        let text = std::fs::read_to_string(folder.path().join("topology.yaml")).unwrap();
        let topology = Arc::new(Topology::parse("topology.yaml", &text).unwrap().0);
        certs::dev(&folder.path().join("certs"), &topology, &[], jiff::Timestamp::now()).unwrap();
        Self { folder, topology }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn json(&self, name: &str) -> Value {
        serde_json::from_slice(&std::fs::read(self.path(name)).unwrap()).unwrap()
    }

    /// Starts from the data directory `voter`, `learner` or `replica`. No peer is reachable, so all state comes from the disk.
    pub(crate) async fn start(&self, data: &str) -> Running {
        self.try_start(data).await.unwrap()
    }

    pub(crate) async fn try_start(&self, data: &str) -> Result<Running, StartError> {
        let owner = std::fs::read_to_string(self.path(data).join("owner")).unwrap();
        let (cluster, node) = owner.split_once('/').unwrap();
        let mut config = Config { node: node.parse().unwrap(), ..launch::config(self.folder.path(), cluster) };
        config.plaintext =
            Some(PlaintextPort { address: ANY_PORT.parse().unwrap(), from: vec!["127.0.0.0/8".parse().unwrap()] });
        if data == "replica" {
            config.nodes = ["portolan-0", node].map(|name| (name.parse().unwrap(), format!("{name}:7443"))).to_vec();
            let standing = watch::channel(Default::default()).1;
            config.publisher = PublisherFrom::Given { standing, identity: node.to_owned() };
        }
        let backend = &self.json("endpoints.json")["localities"][0]["endpoints"][0]["address"];
        let net = Isolated { backend_port: backend.as_str().unwrap().parse::<SocketAddr>().unwrap().port() };
        let disk = Arc::new(DirDisk::open(self.path(data), &owner).unwrap());
        portolan_controlplane::start(config, Arc::new(net), disk, StdRng::seed_from_u64(7)).await
    }

    /// The voter in the state in which the responses were recorded: leader, with one client, and without `west-a`.
    pub(crate) async fn as_recorded(&self) -> (Running, AdsClient) {
        let running = self.start("voter").await;
        let mut client = AdsClient::connect(&running, "e1", "a.shop:8080").await;
        client.next().await;
        let leads = async || get(running.addresses().admin, "/api/v1/policies?consistent=true").await.0 == 200;
        until(LIMIT, "the voter leads", leads).await;
        until_json(&running, "/api/v1/status", "west-a is unreachable", |it| it["unreachable"].is_object()).await;
        (running, client)
    }
}

/// Reports 100 calls a second from `e1` to the west, as the recorded client did. The saved demand lasts only 20 s.
pub(crate) async fn keep_calling(running: &Running) -> Streaming<LoadStatsResponse> {
    let west = UpstreamLocalityStats {
        locality: Some(Locality { region: "west".into(), zone: "w1".into(), sub_zone: "west-a".into() }),
        total_issued_requests: 100,
        total_successful_requests: 100,
        ..Default::default()
    };
    let second =
        ClusterStats { cluster_name: "a.shop:8080".into(), upstream_locality_stats: vec![west], ..Default::default() };
    let report = LoadStatsRequest { node: None, cluster_stats: vec![second] };
    let reports = IntervalStream::new(tokio::time::interval(Duration::from_secs(1))).map(move |_| report.clone());
    let locality = Some(Locality { zone: "e1".into(), ..Locality::default() });
    let node = Some(Node { id: "test".into(), locality, ..Node::default() });
    let first = tokio_stream::once(LoadStatsRequest { node, cluster_stats: Vec::new() });
    let mut service = LoadReportingServiceClient::connect(format!("http://{}", running.addresses().xds)).await.unwrap();
    service.stream_load_stats(first.chain(reports)).await.unwrap().into_inner()
}

/// Dials nothing, because the test does not own the recorded ports. Probes of the recorded backends succeed.
struct Isolated {
    backend_port: u16,
}

#[async_trait]
impl Net for Isolated {
    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        if address.ends_with(&format!(":{}", self.backend_port)) {
            return Ok(Box::new(tokio::io::duplex(64).0));
        }
        Err(io::ErrorKind::ConnectionRefused.into())
    }

    async fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        TokioNet.listen(address).await
    }

    async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
        Err(io::ErrorKind::NotFound.into())
    }
}

/// The path of every key in `value`, as `record.py` writes them.
pub(crate) fn keys(value: &Value, path: &str) -> BTreeSet<String> {
    let of_field = |(name, value): (&String, &Value)| {
        let path = format!("{path}/{name}");
        keys(value, &path).into_iter().chain([path])
    };
    match value {
        Value::Array(items) => items.iter().flat_map(|item| keys(item, &format!("{path}[]"))).collect(),
        Value::Object(fields) => fields.iter().flat_map(of_field).collect(),
        _ => BTreeSet::new(),
    }
}
