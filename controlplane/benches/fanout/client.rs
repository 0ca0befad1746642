//! Lightweight ADS clients that subscribe to one service as gRPC does: LDS, RDS, CDS and EDS, each ACKed.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use envoy_types::pb::envoy::config::core::v3::node::UserAgentVersionType;
use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use prost::Message;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::frames::{Framer, Response, request};
use crate::http2::{Connection, Outgoing};
use crate::server::{Server, Workdir};

pub(crate) const PATH: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
pub(crate) const LDS: &[u8] = b"type.googleapis.com/envoy.config.listener.v3.Listener";
pub(crate) const RDS: &[u8] = b"type.googleapis.com/envoy.config.route.v3.RouteConfiguration";
pub(crate) const CDS: &[u8] = b"type.googleapis.com/envoy.config.cluster.v3.Cluster";
pub(crate) const EDS: &[u8] = b"type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
const LISTENER: &[u8] = b"checkout.shop";
const CANONICAL: &[u8] = b"checkout.shop:8080";
/// The resources that a client requests, each after it has received the previous one.
const ORDER: [(&[u8], &[u8]); 4] = [(LDS, LISTENER), (RDS, CANONICAL), (CDS, CANONICAL), (EDS, CANONICAL)];

/// The timeout of each wait.
const PATIENCE: Duration = Duration::from_secs(60);

thread_local! {
    /// The read buffer of all connections. Per-connection buffers would not stay in the CPU cache.
    static READ: RefCell<Vec<u8>> = RefCell::new(vec![0; 64 << 10]);
}

/// What all clients saw.
#[derive(Default)]
pub(crate) struct Seen {
    synced: Cell<usize>,
    /// When each change was made, by its number. Change 0 is the initial state.
    pub(crate) made: RefCell<Vec<Instant>>,
    /// How many clients hold each change, or a later one.
    reached: RefCell<Vec<usize>>,
    /// How long after a change each client held it, or a later one, since the last call of [`Seen::take`].
    delays: RefCell<Vec<Duration>>,
    news: Notify,
}

impl Seen {
    /// Waits until this many clients have everything.
    pub(crate) async fn synced(&self, streams: usize) {
        self.wait("synced", || self.synced.get(), streams).await;
    }

    /// Records that a change is about to be made, and returns its number.
    pub(crate) fn make(&self) -> usize {
        let mut made = self.made.borrow_mut();
        made.push(Instant::now());
        self.reached.borrow_mut().resize(made.len(), 0);
        made.len() - 1
    }

    /// Waits until this many clients hold a change.
    pub(crate) async fn reached(&self, change: usize, streams: usize) {
        self.wait("up to date", || self.reached.borrow()[change], streams).await;
    }

    /// Waits until `now` reaches `streams`, or panics on timeout. A client that failed has logged to standard error.
    async fn wait(&self, what: &str, now: impl Fn() -> usize, streams: usize) {
        let all = async {
            while now() < streams {
                self.news.notified().await;
            }
        };
        let done = tokio::time::timeout(PATIENCE, all).await;
        assert!(done.is_ok(), "{} of {streams} streams {what} after {PATIENCE:?}", now());
    }

    /// The delays since the last call, sorted.
    pub(crate) fn take(&self) -> Vec<Duration> {
        let mut delays = self.delays.take();
        delays.sort_unstable();
        delays
    }

    fn holds(&self, before: usize, change: usize) {
        let (now, made, mut reached) = (Instant::now(), self.made.borrow(), self.reached.borrow_mut());
        for number in before + 1..=change {
            self.delays.borrow_mut().push(now - made[number]);
            reached[number] += 1;
        }
        self.news.notify_waiters();
    }
}

/// How clients connect.
#[derive(Clone)]
pub(crate) struct Dial {
    address: SocketAddr,
    tls: Option<TlsConnector>,
}

impl Dial {
    pub(crate) fn plain(server: &Server) -> Self {
        Self { address: server.plaintext, tls: None }
    }

    pub(crate) fn mutual_tls(server: &Server, workdir: &Workdir) -> Self {
        let files = workdir.client_certificate();
        let certificates = |path| CertificateDer::pem_file_iter(path).unwrap().map(Result::unwrap);
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&files.ca));
        let key = PrivateKeyDer::from_pem_file(&files.key).unwrap();
        #[expect(deprecated, reason = "ring is the one cryptography provider: see deny.toml")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.unwrap().with_root_certificates(roots);
        let mut config = config.with_client_auth_cert(certificates(&files.cert).collect(), key).unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self { address: server.xds, tls: Some(TlsConnector::from(Arc::new(config))) }
    }

    /// Opens one connection and this many streams on it. They run until the end of the runtime.
    pub(crate) async fn open(self, streams: usize, seen: Rc<Seen>) {
        match self.tls {
            None => speak(self.connect().await, streams, seen).await,
            Some(_) => speak(Box::pin(self.connect_tls()).await, streams, seen).await,
        }
    }

    async fn connect(&self) -> TcpStream {
        #[expect(clippy::disallowed_methods, reason = "a benchmark's clients are outside of the control plane")]
        let tcp = TcpStream::connect(self.address).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        tcp
    }

    pub(crate) async fn connect_tls(&self) -> TlsStream<TcpStream> {
        let name = ServerName::try_from("localhost").unwrap();
        self.tls.as_ref().unwrap().connect(name, self.connect().await).await.unwrap()
    }
}

async fn speak(mut io: impl AsyncRead + AsyncWrite + Unpin, streams: usize, seen: Rc<Seen>) {
    let mut out = Outgoing::default();
    let (type_url, name) = ORDER[0];
    let first = request(Some(&node()), type_url, name, b"", b"");
    let mut connection = Connection::open(&vec![(PATH, &first[..]); streams], &mut out);
    let mut clients: Vec<_> = (0..streams).map(|_| Client::default()).collect();
    loop {
        io.write_all(&std::mem::take(&mut out.0)).await.unwrap();
        io.flush().await.unwrap();
        let reading = poll_fn(|cx| {
            READ.with_borrow_mut(|buffer| {
                let mut read = ReadBuf::new(buffer);
                Pin::new(&mut io).poll_read(cx, &mut read).map_ok(|()| {
                    assert!(!read.filled().is_empty(), "the server closed a connection");
                    connection.receive(read.filled(), &mut out, |stream, piece, out| {
                        clients[stream].take(piece, &seen, |request| out.data(stream, &request));
                    });
                })
            })
        });
        reading.await.unwrap();
    }
}

fn node() -> Vec<u8> {
    let node = Node {
        id: "projects/1/networks/mesh/nodes/0b8f6ea2-6a3c-4f5e-9d57-3f8f0e8c6c10".to_owned(),
        cluster: "use1-a".to_owned(),
        locality: Some(Locality { region: "us-east".to_owned(), zone: "a".to_owned(), sub_zone: String::new() }),
        user_agent_name: "gRPC Go".to_owned(),
        user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion("1.85.0".to_owned())),
        client_features: ["envoy.lb.does_not_support_overprovisioning", "xds.config.resource-in-sotw"]
            .map(str::to_owned)
            .to_vec(),
        ..Node::default()
    };
    node.encode_to_vec()
}

/// One stream's client.
#[derive(Default)]
struct Client {
    framer: Framer,
    /// How many resources of [`ORDER`] the client has received.
    has: usize,
    /// The change that it holds.
    holds: usize,
}

impl Client {
    fn take(&mut self, piece: &[u8], seen: &Seen, mut send: impl FnMut(Bytes)) {
        self.framer.push(piece);
        while let Some(message) = self.framer.next() {
            let response = Response::read(message);
            let position = ORDER.iter().position(|(type_url, _)| *type_url == response.type_url).unwrap();
            let (type_url, name) = ORDER[position];
            send(request(None, type_url, name, &response.version, &response.nonce));
            if position == self.has {
                self.has += 1;
                match ORDER.get(self.has) {
                    Some((type_url, name)) => send(request(None, type_url, name, b"", b"")),
                    None => {
                        seen.synced.set(seen.synced.get() + 1);
                        seen.news.notify_waiters();
                    }
                }
            }
            if type_url == EDS {
                let change = marker::read(&response.resource);
                seen.holds(std::mem::replace(&mut self.holds, change), change);
            }
        }
    }
}

/// The marker endpoint, whose address encodes the change number.
pub(crate) mod marker {
    const NETWORK: &str = "127.99.";

    pub(crate) fn address(change: usize) -> String {
        format!("{NETWORK}{}.{}", change / 250, change % 250)
    }

    /// Reads the change number from an encoded assignment. Change 0 also has a marker.
    pub(super) fn read(resource: &[u8]) -> usize {
        let at = resource.windows(NETWORK.len()).rposition(|window| window == NETWORK.as_bytes()).unwrap();
        let rest = &resource[at + NETWORK.len()..];
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b'.');
        let text = String::from_utf8(digits.copied().collect()).unwrap();
        let (high, low) = text.split_once('.').unwrap();
        high.parse::<usize>().unwrap() * 250 + low.parse::<usize>().unwrap()
    }
}
