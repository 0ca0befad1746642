//! A fake kubelet that implements only port-forwarding. The API server connects to it over TLS, as to a real kubelet,
//! and proxies the client's WebSocket. The protocol is `v4.channel.k8s.io`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_util::task::AbortOnDropHandle;

use crate::sockets;

const PROTOCOL: &str = "v4.channel.k8s.io";
/// The channels of the one port that is forwarded.
const DATA: u8 = 0;
const ERROR: u8 = 1;

/// A running fake kubelet. Dropping it stops the listener.
#[derive(Debug)]
pub(super) struct Kubelet {
    address: SocketAddr,
    _task: AbortOnDropHandle<()>,
}

impl Kubelet {
    /// Listens at a free port of `address`, and forwards to the addresses in `pods`, by Pod name.
    pub(super) fn start(address: SocketAddr, pods: BTreeMap<String, SocketAddr>) -> anyhow::Result<Self> {
        let listener = sockets::listen(address).context("the kubelet cannot listen")?;
        let (address, acceptor, pods) = (listener.local_addr()?, TlsAcceptor::from(tls()?), Arc::new(pods));
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, pods) = (acceptor.clone(), Arc::clone(&pods));
                tokio::spawn(async move {
                    let mut path = String::new();
                    let stream = acceptor.accept(stream).await?;
                    let greet = |request: &Request, response| greeting(request, response, &mut path);
                    let socket = tokio_tungstenite::accept_hdr_async(stream, greet).await?;
                    forward(socket, &path, &pods).await
                });
            }
        });
        Ok(Self { address, _task: AbortOnDropHandle::new(task) })
    }

    /// The listening address.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }
}

/// A self-signed certificate. An API server without a kubelet CA does not verify it.
fn tls() -> anyhow::Result<Arc<ServerConfig>> {
    let made = rcgen::generate_simple_self_signed(["kubelet".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    #[expect(deprecated, reason = "ring is the one cryptography provider: see deny.toml")]
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.into())?;
    Ok(Arc::new(config))
}

fn greeting(request: &Request, mut response: Response, path: &mut String) -> Result<Response, ErrorResponse> {
    *path = request.uri().to_string();
    response.headers_mut().insert("sec-websocket-protocol", HeaderValue::from_static(PROTOCOL));
    Ok(response)
}

/// Copies between the WebSocket and the Pod that `/portForward/NAMESPACE/POD?port=PORT` names.
async fn forward<S>(
    mut socket: WebSocketStream<S>,
    path: &str,
    pods: &BTreeMap<String, SocketAddr>,
) -> anyhow::Result<()>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let (path, query) = path.split_once('?').context("no port")?;
    let port: u16 = query.split('&').find_map(|pair| pair.strip_prefix("port=")).context("no port")?.parse()?;
    let [low, high] = port.to_le_bytes();
    // Each channel begins with the port that it belongs to.
    for channel in [DATA, ERROR] {
        socket.send(Message::binary(vec![channel, low, high])).await?;
    }
    let pod = path.rsplit('/').next().unwrap_or_default();
    let reached = match pods.get(pod) {
        Some(address) => sockets::connect(*address, Duration::from_secs(1)).await,
        None => Err(std::io::ErrorKind::NotFound.into()),
    };
    let mut stream = match reached {
        Ok(stream) => stream,
        Err(error) => {
            let why = format!("\u{1}error forwarding port {port} to pod {pod}: {error}");
            socket.send(Message::binary(why.into_bytes())).await?;
            return close(socket).await;
        }
    };
    let mut buffer = vec![0; 16 * 1024];
    loop {
        tokio::select! {
            read = stream.read(&mut buffer) => match read? {
                0 => return close(socket).await,
                read => socket.send(Message::binary([&[DATA], &buffer[..read]].concat())).await?,
            },
            message = socket.next() => match message {
                Some(Ok(Message::Binary(bytes))) if bytes.first() == Some(&DATA) => stream.write_all(&bytes[1..]).await?,
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Ok(()),
            },
        }
    }
}

/// Sends a close frame and reads to the end. Closing with unread data would reset the connection, and the API server
/// could then drop the last message.
async fn close<S>(mut socket: WebSocketStream<S>) -> anyhow::Result<()>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    socket.close(None).await?;
    while let Some(Ok(_)) = socket.next().await {}
    Ok(())
}
