//! Two replicas against a scripted API server and network. The `kube` suite has the real API server.

use std::io;
use std::net::SocketAddr;

use kube::client::Body;
use parking_lot::Mutex;
use portolan_federation::net::{BoxStream, Listener};

use super::*;

const PEERS: u16 = 7443;
const XDS: u16 = 7444;

/// What works for one replica.
#[derive(Clone, Copy)]
struct Side {
    /// The ports of the other replica that it can connect to.
    connects: &'static [u16],
    /// Its stream to the other replica, which needs DNS and TLS as well.
    stream: bool,
    api_server: bool,
    terminating: bool,
}

const HEALTHY: Side = Side { connects: &[PEERS, XDS], stream: true, api_server: true, terminating: false };
const BLOCKED: Side = Side { connects: &[], stream: false, ..HEALTHY };
const DEAD: Side = Side { api_server: false, ..BLOCKED };

/// One replica's view.
struct View {
    own: Side,
    other: Side,
}

#[async_trait::async_trait]
impl Net for View {
    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        if !self.own.connects.contains(&address.parse::<SocketAddr>().unwrap().port()) {
            std::future::pending::<()>().await;
        }
        Ok(Box::new(tokio::io::duplex(1).0))
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Streams for View {
    fn reaches(&self, _: &NodeName) -> bool {
        self.own.stream
    }

    fn hears_from(&self, _: &NodeName) -> bool {
        self.other.stream
    }
}

/// Every patch gives a Pod a new version, as a heartbeat with a new time does.
fn api_server(pods: Arc<Mutex<[Value; 2]>>) -> Client {
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let pods = pods.clone();
        async move {
            let index = usize::from(request.uri().path().contains("/pods/p-1"));
            let patch = serde_json::from_slice::<Value>(&request.into_body().collect_bytes().await?);
            let mut pods = pods.lock();
            let pod = &mut pods[index];
            if let Ok(patch) = patch {
                let version: u64 = pod["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
                pod["metadata"]["resourceVersion"] = json!((version + 1).to_string());
                if patch["status"]["conditions"][0]["type"] == "Ready" {
                    pod["status"]["conditions"] = patch["status"]["conditions"].clone();
                }
            }
            Ok::<_, kube::Error>(http::Response::new(Body::from(pod.to_string().into_bytes())))
        }
    });
    Client::new(service, "portolan")
}

/// Whether each replica's Pod is ready after `seconds`.
async fn ready_after(seconds: u64, sides: [Side; 2]) -> [bool; 2] {
    let pods = Arc::new(Mutex::new([0, 1].map(|n| {
        let deleted = sides[n].terminating.then_some("2030-01-01T00:00:00Z");
        json!({
            "metadata": {"name": format!("p-{n}"), "resourceVersion": "1", "deletionTimestamp": deleted},
            "status": {"podIP": format!("192.0.2.{n}"), "conditions": [{"type": "Ready", "status": "True"}]},
        })
    })));
    let replicas = [0, 1].map(|n| (NodeName::new(format!("p-{n}")).unwrap(), format!("p-{n}:{PEERS}")));
    let watch = |n: usize| {
        let view = Arc::new(View { own: sides[n], other: sides[1 - n] });
        let own = Own { name: replicas[n].0.clone(), xds_port: XDS, net: view.clone(), streams: view };
        // Without the API server, a replica can neither write a heartbeat nor mark another.
        sides[n].api_server.then(|| start(api_server(pods.clone()), own, replicas.to_vec()))
    };
    let _watching = [0, 1].map(watch);
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let pods = pods.lock().clone();
    pods.map(|pod| is_ready(&serde_json::from_value(pod).unwrap()))
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_any_sign_of_life_is_marked() {
    assert_eq!(ready_after(7, [BLOCKED, DEAD]).await, [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_live_replica_stays_ready_whichever_connections_are_blocked() {
    let sides = [HEALTHY, BLOCKED, Side { stream: false, ..HEALTHY }, Side { connects: &[], ..HEALTHY }];
    for (first, a) in sides.into_iter().enumerate() {
        for (second, b) in sides.into_iter().enumerate() {
            assert_eq!(ready_after(30, [a, b]).await, [true; 2], "sides {first} and {second}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_the_api_server_stays_ready_while_it_is_heard() {
    assert_eq!(ready_after(30, [BLOCKED, Side { api_server: false, ..HEALTHY }]).await, [true; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_only_serves_clients_stays_ready() {
    assert_eq!(ready_after(30, [Side { connects: &[XDS], ..BLOCKED }, DEAD]).await, [true; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_terminating_replica_does_not_remove_the_last_endpoint() {
    assert_eq!(ready_after(30, [Side { terminating: true, ..BLOCKED }, DEAD]).await, [true; 2]);
}
