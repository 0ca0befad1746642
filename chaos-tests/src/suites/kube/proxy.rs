//! A proxy that injects faults in front of a real API server. It accepts plain HTTP from the control plane, and
//! forwards read requests as the admin.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::Context;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::stream::{self, BoxStream, StreamExt};
use kube::Client;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::sockets;

/// The fault for open watches. The number distinguishes repeated injections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Watches {
    /// Watches are forwarded unchanged.
    #[default]
    Pass,
    /// Watches stay open but never deliver another event.
    Hang(usize),
    /// Watches end after half of their next chunk.
    Truncate(usize),
    /// Watches get 410 Gone at once, and end.
    Gone(usize),
}

/// A running proxy. Dropping it stops the server.
#[derive(Debug)]
pub(super) struct Proxy {
    address: SocketAddr,
    faults: Arc<Faults>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Faults {
    client: ClientSlot,
    watches: watch::Sender<Watches>,
    injected: AtomicUsize,
    refuse: AtomicUsize,
    expire: AtomicUsize,
    silent: AtomicBool,
    /// How many requests were for a list's next page.
    pages: AtomicUsize,
    /// How many watches were opened.
    opened: watch::Sender<usize>,
    /// The URIs of the watch requests.
    asked: Mutex<Vec<String>>,
}

/// Wraps a client to implement `Debug`.
struct ClientSlot(Client);

impl std::fmt::Debug for ClientSlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Client")
    }
}

impl Proxy {
    /// Starts a proxy for the API server of `client`.
    pub(super) fn start(client: Client) -> anyhow::Result<Self> {
        let listener = sockets::listen(([127, 0, 0, 1], 0).into()).context("cannot listen")?;
        let address = listener.local_addr()?;
        let faults = Arc::new(Faults {
            client: ClientSlot(client),
            watches: watch::Sender::default(),
            injected: AtomicUsize::default(),
            refuse: AtomicUsize::default(),
            expire: AtomicUsize::default(),
            silent: AtomicBool::default(),
            pages: AtomicUsize::default(),
            opened: watch::Sender::default(),
            asked: Mutex::default(),
        });
        let router = Router::new().fallback(pass).with_state(Arc::clone(&faults));
        let task = tokio::spawn(async move {
            if let Err(error) = axum::serve(listener, router).await {
                tracing::error!(%error, "the proxy has exited");
            }
        });
        Ok(Self { address, faults, _task: AbortOnDropHandle::new(task) })
    }

    /// Writes a kubeconfig that points at the proxy.
    pub(super) fn kubeconfig(&self, folder: &Path) -> anyhow::Result<PathBuf> {
        let server = format!("http://{}", self.address);
        let config = serde_json::json!({"apiVersion": "v1", "kind": "Config", "current-context": "proxy",
            "clusters": [{"name": "proxy", "cluster": {"server": server}}],
            "users": [{"name": "nobody", "user": {}}],
            "contexts": [{"name": "proxy", "context": {"cluster": "proxy", "user": "nobody"}}]});
        let file = folder.join("kubeconfig-proxy");
        std::fs::write(&file, serde_json::to_vec(&config)?).context("cannot write a kubeconfig")?;
        Ok(file)
    }

    /// Makes the open watches hang without closing them.
    pub(super) fn hang(&self) {
        self.faults.inject(Watches::Hang);
    }

    /// Cuts each open watch in the middle of its next chunk.
    pub(super) fn truncate(&self) {
        self.faults.inject(Watches::Truncate);
    }

    /// Sends 410 Gone to each open watch.
    pub(super) fn forget(&self) {
        self.faults.inject(Watches::Gone);
    }

    /// How many watches have been opened.
    pub(super) fn opened(&self) -> watch::Receiver<usize> {
        self.faults.opened.subscribe()
    }

    /// The resource versions at which the watches of a type, such as `secrets`, started.
    pub(super) fn begun(&self, plural: &str) -> Vec<u64> {
        let of = format!("/{plural}?");
        let version = |uri: &str| {
            let (_, rest) = uri.split_once("resourceVersion=")?;
            rest.split('&').next()?.parse().ok()
        };
        let asked = self.faults.asked.lock();
        asked.iter().filter(|uri| uri.contains(&of)).filter_map(|uri| version(uri)).collect()
    }

    /// While `silent` is set, new requests are accepted but never answered, even after it is cleared.
    pub(super) fn silence(&self, silent: bool) {
        self.faults.silent.store(silent, Ordering::SeqCst);
    }

    /// The next `count` requests are answered 429 with Retry-After.
    pub(super) fn refuse(&self, count: usize) {
        self.faults.refuse.store(count, Ordering::SeqCst);
    }

    /// The next `count` requests for a list's next page fail with an expired continue token.
    pub(super) fn expire_pages(&self, count: usize) {
        self.faults.expire.store(count, Ordering::SeqCst);
    }

    /// The pending faults of [`Proxy::refuse`] and [`Proxy::expire_pages`], and the number of next-page requests.
    pub(super) fn left(&self) -> (usize, usize, usize) {
        let of = |count: &AtomicUsize| count.load(Ordering::SeqCst);
        (of(&self.faults.refuse), of(&self.faults.expire), of(&self.faults.pages))
    }
}

impl Faults {
    fn inject(&self, fault: fn(usize) -> Watches) {
        self.watches.send_replace(fault(self.injected.fetch_add(1, Ordering::SeqCst) + 1));
    }
}

/// Decrements `count` unless it is zero, and returns whether it did.
fn takes(count: &AtomicUsize) -> bool {
    count.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
}

async fn pass(State(faults): State<Arc<Faults>>, request: Request) -> Response {
    if faults.silent.load(Ordering::SeqCst) {
        return std::future::pending().await;
    }
    if takes(&faults.refuse) {
        return (StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, "1")], "too many requests").into_response();
    }
    let uri = request.uri().path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string);
    if uri.contains("continue=") {
        faults.pages.fetch_add(1, Ordering::SeqCst);
        if takes(&faults.expire) {
            return (StatusCode::GONE, axum::Json(EXPIRED.clone())).into_response();
        }
    }
    let mut asked = axum::http::Request::builder().method(request.method()).uri(&uri);
    if let Some(accept) = request.headers().get(header::ACCEPT) {
        asked = asked.header(header::ACCEPT, accept);
    }
    let answer = match asked.body(kube::client::Body::empty()) {
        Ok(asked) => faults.client.0.send(asked).await,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };
    let (parts, body) = match answer {
        Ok(answer) => answer.into_parts(),
        Err(error) => return (StatusCode::BAD_GATEWAY, error.to_string()).into_response(),
    };
    let body = Body::new(body).into_data_stream().map(|chunk| chunk.map_err(io::Error::other)).boxed();
    let body = if uri.contains("watch=") {
        faults.asked.lock().push(uri.clone());
        faults.opened.send_modify(|opened| *opened += 1);
        watched(body, faults.watches.subscribe())
    } else {
        body
    };
    let mut response = Response::new(Body::from_stream(body));
    *response.status_mut() = parts.status;
    if let Some(kind) = parts.headers.get(header::CONTENT_TYPE) {
        response.headers_mut().insert(header::CONTENT_TYPE, kind.clone());
    }
    response
}

/// The API server's response to an expired continue token.
static EXPIRED: std::sync::LazyLock<serde_json::Value> = std::sync::LazyLock::new(|| {
    serde_json::json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "reason": "Expired",
        "message": "The provided continue parameter is too old", "code": 410})
});

/// The API server's watch event for an expired resource version.
const GONE: &str = concat!(
    r#"{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","#,
    r#""message":"too old resource version","reason":"Expired","code":410}}"#,
    "\n"
);

type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// A watch's chunks, with the faults that are injected after it started.
fn watched(chunks: Chunks, mut faults: watch::Receiver<Watches>) -> Chunks {
    let began = *faults.borrow_and_update();
    stream::unfold(Some((chunks, faults)), move |open| async move {
        let (mut chunks, mut faults) = open?;
        let chunk = tokio::select! {
            biased;
            Ok(()) = faults.changed() => None,
            chunk = chunks.next() => Some(chunk?),
        };
        let now = *faults.borrow();
        let chunk = match (now == began, now) {
            (true, _) | (_, Watches::Pass) => match chunk {
                Some(chunk) => chunk,
                None => chunks.next().await?,
            },
            (false, Watches::Hang(_)) => std::future::pending().await,
            (false, Watches::Gone(_)) => {
                let event = Bytes::from_static(GONE.as_bytes());
                return Some((stream::iter([Ok(event)]).boxed(), None));
            }
            (false, Watches::Truncate(_)) => {
                let chunk = match chunk {
                    Some(chunk) => chunk,
                    None => chunks.next().await?,
                };
                let half = chunk.map(|chunk| chunk.slice(..chunk.len() / 2));
                let broken = stream::iter([half, Err(io::Error::other("cut"))]).boxed();
                return Some((broken, None));
            }
        };
        Some((stream::iter([chunk]).boxed(), Some((chunks, faults))))
    })
    .flatten()
    .boxed()
}
