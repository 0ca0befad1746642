//! A peer can act only as its own cluster. Tested over real sockets with real certificates.

mod access;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use portolan_topology::names::{ClusterName, NodeName};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint, Server, Uri};
use tonic::{Code, Request};

use super::*;
use crate::certs;
use crate::fixtures::{now, topology};
use crate::identity::SpiffeId;
use crate::net::{Net, TokioNet};
use crate::proto::gossip_frame::Frame;
use crate::proto::peer_client::PeerClient;
use crate::proto::peer_server::PeerServer;
use crate::tls::{ClientCertificates, Credentials, Incoming, Rule};

fn name(cluster: &str) -> ClusterName {
    ClusterName::new(cluster).unwrap()
}

/// What the streams of `cluster`'s publisher share.
fn shared(
    cluster: &str,
    topology: Topology,
    events: mpsc::Sender<PeerEvent>,
    gossip: mpsc::Sender<(ClusterName, Bytes)>,
) -> Arc<Shared> {
    let own = NodeName::new("0").unwrap();
    let replicas = Replicas::new(own.clone(), Vec::new()).unwrap();
    replicas.set_status(proto::Publisher { epoch: 1, incarnation: 1 }, true);
    Arc::new(Shared {
        addressing: crate::addressing::unknown(),
        cluster: name(cluster),
        node: own,
        replicas,
        topology: watch::channel(Arc::new(topology)).1,
        links: Links::default(),
        events,
        gossip,
        refusals: Arc::new(Refusals::new("peer")),
        usage: Arc::default(),
        clock: Default::default(),
        remembered: Box::new(|_| Some(proto::Publisher { epoch: 4, incarnation: 2 })),
        stop: CancellationToken::new(),
        fleet: watch::Sender::default(),
        supervisor: Supervisor::default(),
        progress: Default::default(),
    })
}

/// The peer port of cluster `a` in a topology of `a` and `b`; the CA knows `stranger` as well.
struct Port {
    certificates: tempfile::TempDir,
    address: String,
    shared: Arc<Shared>,
    gossip: mpsc::Receiver<(ClusterName, Bytes)>,
    events: mpsc::Receiver<PeerEvent>,
}

impl Port {
    async fn open() -> Self {
        let certificates = tempfile::tempdir().unwrap();
        certs::dev(certificates.path(), &topology(&["a", "b", "stranger"]), &[], now()).unwrap();
        let (send_events, events) = mpsc::channel(64);
        let (send_gossip, gossip) = mpsc::channel(64);
        let shared = shared("a", topology(&["a", "b"]), send_events, send_gossip);
        let credentials = Credentials::from_files(&certs::files_of(certificates.path(), &name("a"))).unwrap();
        let listener = TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let tls = credentials.server(ClientCertificates::Required).unwrap();
        let rule = Rule::Peers { tls, trust_domain: "test".into() };
        let incoming = Incoming::new(listener, rule, shared.refusals.clone());
        let service = PeerServer::new(PeerService::new(shared.clone(), Arc::new(TokioNet)));
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
        Self { certificates, address, shared, gossip, events }
    }

    fn credentials(&self, cluster: &str) -> Credentials {
        Credentials::from_files(&certs::files_of(self.certificates.path(), &name(cluster))).unwrap()
    }

    /// A client with the certificate of `cluster`.
    async fn client(&self, cluster: &str) -> PeerClient<Channel> {
        PeerClient::new(connect(&self.credentials(cluster), self.address.clone()).await.unwrap())
    }
}

/// Connects to cluster `a`.
async fn connect(credentials: &Credentials, address: String) -> Result<Channel, tonic::transport::Error> {
    let config = credentials.client(SpiffeId::of_cluster("test", &name("a")).unwrap()).unwrap();
    let connector = tower::service_fn(move |_: Uri| {
        let (config, address) = (config.clone(), address.clone());
        async move { Ok::<_, io::Error>(TokioIo::new(crate::tls::dial(&TokioNet, config, &address).await?)) }
    });
    Endpoint::from_static("http://a").connect_with_connector(connector).await
}

fn sender(cluster: &str) -> Option<proto::Sender> {
    Some(proto::Sender { cluster: cluster.to_owned(), node: "0".to_owned() })
}

fn frame(cluster: &str, frame: Frame) -> proto::GossipFrame {
    proto::GossipFrame { sender: sender(cluster), frame: Some(frame) }
}

#[tokio::test]
async fn a_peer_answers_a_ping_to_its_topologys_clusters_alone() {
    let port = Port::open().await;
    let ping = |claimed| Request::new(proto::PingRequest { sender: sender(claimed) });
    let answer = port.client("b").await.ping(ping("b")).await.unwrap().into_inner();
    assert_eq!((answer.sender, answer.topology_hash), (sender("a"), 7));

    let status = port.client("b").await.ping(ping("a")).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    assert_eq!(port.shared.refusals.counts()[&Refusal::Impersonation], 1);

    let status = port.client("stranger").await.ping(ping("stranger")).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    assert_eq!(port.shared.refusals.counts()[&Refusal::Identity], 1);
}

#[tokio::test]
async fn a_stream_carries_gossip_both_ways_and_reports_the_remembered_publisher() {
    let mut port = Port::open().await;
    let (out, outgoing) = mpsc::channel(4);
    let hello = Frame::Hello(proto::Hello { topology_hash: 7, remembered: None, decompresses: false });
    out.send(frame("b", hello)).await.unwrap();
    out.send(frame("b", Frame::Gossip(Bytes::from_static(b"to a")))).await.unwrap();
    let mut client = port.client("b").await;
    let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
    let mut frames = client.gossip(outgoing).await.unwrap().into_inner();
    let first = frames.message().await.unwrap().unwrap();
    let Some(Frame::Hello(hello)) = first.frame else { panic!("{first:?}") };
    assert_eq!(hello.remembered, Some(proto::Publisher { epoch: 4, incarnation: 2 }));
    assert_eq!(port.gossip.recv().await, Some((name("b"), Bytes::from_static(b"to a"))));
    assert!(matches!(port.events.recv().await, Some(PeerEvent::Hello { cluster, .. }) if cluster == name("b")));
    assert!(port.shared.links.send(&name("b"), &Bytes::from_static(b"to b")));
    loop {
        match frames.message().await.unwrap().unwrap().frame {
            Some(Frame::Heartbeat(_)) => {}
            other => break assert_eq!(other, Some(Frame::Gossip(Bytes::from_static(b"to b")))),
        }
    }
}

#[tokio::test]
async fn a_stream_ends_when_its_peer_claims_to_be_another_cluster() {
    let mut port = Port::open().await;
    let (out, outgoing) = mpsc::channel(4);
    out.send(frame("b", Frame::Heartbeat(proto::Heartbeat::default()))).await.unwrap();
    out.send(frame("c", Frame::Gossip(Bytes::from_static(b"forged")))).await.unwrap();
    let mut client = port.client("b").await;
    let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
    let mut frames = client.gossip(outgoing).await.unwrap().into_inner();
    let status = loop {
        match frames.message().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the stream ended without a reason"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), Code::PermissionDenied);
    assert!(port.gossip.try_recv().is_err(), "what was forged got through");
    assert!(!port.shared.links.send(&name("b"), &Bytes::new()), "the link is still registered");
}

#[tokio::test]
async fn a_stream_on_which_nothing_comes_is_ended() {
    let port = Port::open().await;
    let (out, outgoing) = mpsc::channel(4);
    out.send(frame("b", Frame::Heartbeat(proto::Heartbeat::default()))).await.unwrap();
    let mut client = port.client("b").await;
    let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
    let mut frames = client.gossip(outgoing).await.unwrap().into_inner();
    let status = loop {
        match frames.message().await {
            Ok(frame) => assert!(frame.is_some(), "the stream ended without a reason"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn a_peer_that_rejects_calls_stays_unreachable_across_retries() {
    let port = Port::open().await;
    let mut known = topology(&["a", "stranger"]);
    known.regions[0].clusters[0].control_plane.port = port.address.parse::<SocketAddr>().unwrap().port();
    let shared = shared("stranger", known, mpsc::channel(1).0, mpsc::channel(1).0);
    let credentials = Arc::new(port.credentials("stranger"));
    tokio::spawn(keep_dialled(
        shared.clone(),
        Arc::new(TokioNet),
        credentials,
        watch::channel(false).1,
        StdRng::seed_from_u64(1),
    ));
    let since_when = async |refusals: u64| {
        while port.shared.refusals.counts().get(&Refusal::Identity).is_none_or(|count| *count < refusals) {
            tokio::task::yield_now().await;
        }
        shared.links.unreachable().get(&name("a")).map(|unreachable| unreachable.since)
    };
    let calls = async { (since_when(2).await, since_when(4).await) };
    let (first, later) = tokio::time::timeout(Duration::from_secs(30), calls).await.unwrap();
    assert!(first.is_some());
    assert_eq!(first, later);
}

/// An aborted task is dropped only when its current poll returns, which can be after its successor has connected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_dial_task_does_not_remove_its_successors_channel() {
    let port = Port::open().await;
    let mut known = topology(&["a", "b"]);
    known.regions[0].clusters[0].control_plane.port = port.address.parse::<SocketAddr>().unwrap().port();
    let mut shared = shared("b", known, mpsc::channel(1).0, mpsc::channel(1).0);
    // The gossip task calls this after it has registered its channel. Blocking here simulates a descheduled thread.
    let (blocked, mut is_blocked) = mpsc::unbounded_channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = parking_lot::Mutex::new(released);
    Arc::get_mut(&mut shared).unwrap().remembered = Box::new(move |_| {
        let _ = blocked.send(());
        let _ = tokio::task::block_in_place(|| released.lock().recv());
        None
    });
    let credentials = Arc::new(port.credentials("b"));
    tokio::spawn(keep_dialled(
        shared.clone(),
        Arc::new(TokioNet),
        credentials.clone(),
        watch::channel(false).1,
        StdRng::seed_from_u64(1),
    ));
    is_blocked.recv().await.unwrap();
    let mut channels = shared.links.channels();
    let old = channels.borrow()[&name("a")].id;

    shared.replicas.set_status(proto::Publisher { epoch: 2, incarnation: 1 }, false);
    channels.wait_for(|channels| channels.get(&name("a")).is_some_and(|dialled| dialled.id != old)).await.unwrap();
    // Each dial task holds the credentials, which shows when the old one has been dropped.
    let holders = Arc::strong_count(&credentials);
    drop(release);
    while Arc::strong_count(&credentials) >= holders {
        tokio::task::yield_now().await;
    }
    assert!(channels.borrow().contains_key(&name("a")), "Raft has no channel to a connected peer");
}
