//! Authorization and budgets on the peer port of a whole federation.

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use futures::StreamExt;
use tonic::{Status, Streaming};

use super::*;
use crate::disk::MemoryDisk;
use crate::lists::resource::TYPE_URL;
use crate::net::Listener;
use crate::nodes::{Election, Nodes};
use crate::peers::budget::{Budget, GOSSIP_FRAME};
use crate::proto::policy_group_client::PolicyGroupClient;
use crate::{Config, Federation, PeerPort};

/// Cluster `a`, in a topology with `b` and `c`.
struct Plane {
    federation: Federation,
    topology: watch::Sender<Arc<Topology>>,
    certificates: tempfile::TempDir,
    /// Where `a` dials the others.
    _silent: Box<dyn Listener>,
}

impl Plane {
    async fn start() -> Self {
        Self::start_with(PeerPort::At(SocketAddr::from(([127, 0, 0, 1], 0))), Nodes::alone()).await
    }

    /// Starts the replica `0`.
    async fn start_with(port: PeerPort, nodes: Nodes) -> Self {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let (certificates, silent) = (tempfile::tempdir().unwrap(), TokioNet.listen(any).await.unwrap());
        let mut known = topology(&["a", "b", "c"]);
        for region in &mut known.regions {
            region.clusters[0].control_plane.port = silent.local_addr().unwrap().port();
        }
        certs::dev(certificates.path(), &known, &[], now()).unwrap();
        let topology = watch::Sender::new(Arc::new(known));
        let federation = replica("0", topology.subscribe(), certificates.path(), port, nodes).await;
        Self { federation, topology, certificates, _silent: silent }
    }

    async fn connect(&self, cluster: &str) -> Channel {
        let credentials = Credentials::from_files(&certs::files_of(self.certificates.path(), &name(cluster))).unwrap();
        connect(&credentials, self.federation.peer_addr().to_string()).await.unwrap()
    }

    fn over_budget(&self) -> bool {
        self.federation.refusals().labeled_counts().iter().any(|(label, _)| *label == "budget")
    }
}

async fn replica(
    node: &str,
    topology: watch::Receiver<Arc<Topology>>,
    certificates: &std::path::Path,
    port: PeerPort,
    nodes: Nodes,
) -> Federation {
    let credentials = Arc::new(Credentials::from_files(&certs::files_of(certificates, &name("a"))).unwrap());
    let config = Config { cluster: name("a"), node: NodeName::new(node).unwrap(), topology, credentials, port, nodes };
    let (net, disk) = (Arc::new(TokioNet), Arc::new(MemoryDisk::default()));
    let federation = crate::start(config, net, disk, StdRng::seed_from_u64(1)).await.unwrap();
    federation.caught_up().await;
    federation
}

/// A Raft request that any member may send, as it is and as another replica relays it.
async fn introduce(channel: &Channel, relayed_for: Option<&str>) -> Result<(), Status> {
    let json = br#"{"group":null,"message":"Introduce"}"#;
    let body = [&[8, 1, 18, u8::try_from(json.len()).unwrap()], &json[..]].concat();
    let mut request = Request::new(proto::PolicyCall { body: body.into() });
    if let Some(origin) = relayed_for {
        request.metadata_mut().insert("x-portolan-relayed-for", origin.parse().unwrap());
    }
    PolicyGroupClient::new(channel.clone()).call(request).await.map(drop)
}

/// Opens a stream of endpoint lists that stays open, with a request for each group of names.
async fn subscribe(
    channel: &Channel,
    cluster: &str,
    names: Vec<Vec<String>>,
) -> Result<Streaming<DeltaDiscoveryResponse>, Status> {
    let node = Node { id: "0".to_owned(), cluster: cluster.to_owned(), ..Node::default() };
    let requests = names.into_iter().map(move |resource_names_subscribe| DeltaDiscoveryRequest {
        node: Some(node.clone()),
        type_url: TYPE_URL.to_owned(),
        resource_names_subscribe,
        ..DeltaDiscoveryRequest::default()
    });
    let requests = futures::stream::iter(requests).chain(futures::stream::pending());
    let mut client = AggregatedDiscoveryServiceClient::new(channel.clone());
    Ok(client.delta_aggregated_resources(requests).await?.into_inner())
}

#[tokio::test]
async fn a_removed_cluster_is_refused_on_its_open_connection_and_through_a_relay() {
    let plane = Plane::start().await;
    let (a, b, c) = (plane.connect("a").await, plane.connect("b").await, plane.connect("c").await);
    let mut lists = subscribe(&c, "c", vec![vec!["cart.shop:80".to_owned()]]).await.unwrap();
    introduce(&c, None).await.unwrap();
    introduce(&a, Some("c")).await.unwrap();

    plane.topology.send_modify(|topology| drop(Arc::make_mut(topology).regions.pop()));
    for refusal in [
        introduce(&c, None).await.unwrap_err(),
        introduce(&a, Some("c")).await.unwrap_err(),
        lists.message().await.unwrap_err(),
    ] {
        let wanted = "cluster `c` is not a peer in the topology of cluster a";
        assert_eq!((refusal.code(), refusal.message()), (Code::PermissionDenied, wanted));
    }
    introduce(&b, None).await.unwrap();
}

#[tokio::test]
async fn relayed_calls_do_not_break_the_connection_between_replicas() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let [first, second] = [TokioNet.listen(any).await.unwrap(), TokioNet.listen(any).await.unwrap()];
    let all = [("0", &first), ("1", &second)]
        .map(|(node, port)| (NodeName::new(node).unwrap(), port.local_addr().unwrap().to_string()));
    let nodes = |election| Nodes { all: all.to_vec(), election: watch::channel(election).1 };
    let mut plane = Plane::start_with(PeerPort::Open(first), nodes(Election::Us { until: None })).await;
    let follows = nodes(Election::Another(Some(all[0].0.clone())));
    let follower = replica("1", plane.topology.subscribe(), plane.certificates.path(), PeerPort::Open(second), follows);
    let _member = std::mem::replace(&mut plane.federation, Box::pin(follower).await);
    let channel = plane.connect("b").await;
    let connected = async { while introduce(&channel, None).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(60), connected).await.unwrap();
    for call in 0..300 {
        assert_eq!(introduce(&channel, None).await.map_err(|status| status.to_string()), Ok(()), "call {call}");
    }
}

#[tokio::test]
async fn open_calls_are_limited_per_cluster_over_all_its_connections() {
    let plane = Plane::start().await;
    let (first, second) = (plane.connect("b").await, plane.connect("b").await);
    let mut open = Vec::new();
    for channel in [&first, &second].into_iter().cycle().take(Budget::Calls.limit()) {
        open.push(subscribe(channel, "b", Vec::new()).await.unwrap());
    }
    let refusal = introduce(&first, None).await.unwrap_err();
    let wanted = "cluster `b` exceeds the peer budget of 256 open calls";
    assert_eq!((refusal.code(), refusal.message()), (Code::ResourceExhausted, wanted));
    assert!(plane.over_budget());
    assert_eq!(plane.federation.refusals().last_over_budget().unwrap().1, wanted);
    introduce(&plane.connect("c").await, None).await.unwrap();
}

#[tokio::test]
async fn connections_are_limited_per_cluster_until_one_closes() {
    let plane = Plane::start().await;
    let mut open = Vec::new();
    for _ in 0..Budget::Connections.limit() {
        open.push(plane.connect("b").await);
        introduce(&open[open.len() - 1], None).await.unwrap();
    }
    let credentials = Credentials::from_files(&certs::files_of(plane.certificates.path(), &name("b"))).unwrap();
    let another = async || match connect(&credentials, plane.federation.peer_addr().to_string()).await {
        Ok(channel) => introduce(&channel, None).await.is_ok(),
        Err(_) => false,
    };
    assert!(!plane.over_budget() && !another().await && plane.over_budget());
    introduce(&plane.connect("c").await, None).await.unwrap();
    open.pop();
    tokio::time::timeout(Duration::from_secs(60), async { while !another().await {} }).await.unwrap();
}

#[tokio::test]
async fn large_requests_and_subscriptions_exhaust_the_budget_of_memory() {
    let plane = Plane::start().await;
    let wanted =
        |cluster| format!("cluster `{cluster}` exceeds the peer budget of 64 MiB of requests and subscriptions");
    let long = |n: usize| vec![format!("{n}{}", "x".repeat(3 << 20))];
    let mut stream = subscribe(&plane.connect("b").await, "b", (0..25).map(long).collect()).await.unwrap();
    assert_eq!(stream.message().await.unwrap_err().message(), wanted("b"));

    // Messages that announce 4 MiB and never arrive. Only the call that is refused gets a response.
    let c = plane.connect("c").await;
    let announce = |_| {
        let prefix = http_body_util::Full::new(Bytes::from_static(&[0, 0, 0x40, 0, 0]));
        let frames = http_body_util::BodyStream::new(prefix).chain(futures::stream::pending());
        let request = tonic::codegen::http::Request::post("/portolan.peer.v1.PolicyGroup/Call");
        let body = tonic::body::Body::new(http_body_util::StreamBody::new(frames));
        tower::ServiceExt::oneshot(c.clone(), request.body(body).unwrap())
    };
    let mut calls: futures::stream::FuturesUnordered<_> = (0..17).map(announce).collect();
    let refused = calls.next().await.unwrap().unwrap();
    assert_eq!(Status::from_header_map(refused.headers()).unwrap().message(), wanted("c"));
}

#[tokio::test]
async fn a_gossip_frame_has_a_largest_size() {
    let plane = Plane::start().await;
    let mut client = PeerClient::new(plane.connect("b").await);
    for (size, fits) in [(64 << 10, true), (GOSSIP_FRAME, false)] {
        let frames = futures::stream::iter([frame("b", Frame::Gossip(vec![0; size].into()))]);
        let mut answers = client.gossip(frames).await.unwrap().into_inner();
        let first = answers.message().await.map(drop).map_err(|status| status.code());
        assert_eq!(first, if fits { Ok(()) } else { Err(Code::OutOfRange) });
    }
}

#[tokio::test]
async fn a_replica_that_cannot_be_dialed_is_heard_on_its_own_connection() {
    let (plane, other) = (Plane::start().await, NodeName::new("1").unwrap());
    assert!(!plane.federation.hears_from(&other));
    let sender = Some(proto::Sender { cluster: "a".to_owned(), node: other.to_string() });
    let first = proto::FollowRequest { sender, ..proto::FollowRequest::default() };
    let requests = futures::stream::iter([first]).chain(futures::stream::pending());
    let mut client = proto::node_client::NodeClient::new(plane.connect("a").await);
    let mut frames = client.follow(requests).await.unwrap().into_inner();
    frames.message().await.unwrap();
    assert!(plane.federation.hears_from(&other));
    // It sends no heartbeats, so the stream ends.
    while let Ok(Some(_)) = frames.message().await {}
    assert!(!plane.federation.hears_from(&other));
}
