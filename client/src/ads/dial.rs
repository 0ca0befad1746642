//! Connects to an xDS server from the bootstrap over HTTP/2, with keepalive and, if its credentials require it, TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::sleep;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Endpoint;

use super::greeting::greeted;
use super::token::Bearer;
use crate::connection::{Tls, TlsError, server_name};
use crate::xds::bootstrap::{ACCEPTS_PINGS, ChannelCreds, ServerConfig};

/// How long a connection may take to be made.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection attempt may be pending before the next address is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(250);
/// The HTTP/2 keepalive interval, followed by its timeout. gRPC servers disconnect clients that ping more often than
/// every 300 s by the server's clock.
const PING_INTERVAL: Duration = Duration::from_secs(310);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a server that [accepts pings](ACCEPTS_PINGS). Unlike TCP keepalive, they also detect a paused process.
const FREQUENT_PING_INTERVAL: Duration = Duration::from_secs(2);
const FREQUENT_PING_TIMEOUT: Duration = Duration::from_secs(3);
/// How often each address is tried in one dial. Behind a Kubernetes Service, each attempt may reach another replica.
const ATTEMPTS: usize = 4;
/// The TCP keepalive idle time, followed by the probe interval. The server process never sees these probes.
const HOST_INTERVAL: Duration = Duration::from_secs(2);
const HOST_AGAIN: Duration = Duration::from_secs(1);
/// `TCP_USER_TIMEOUT`. Linux counts it from the start of the idle period, so it allows for three keepalive probes.
/// Otherwise one lost packet would close the connection.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED: Duration = HOST_INTERVAL.saturating_add(HOST_AGAIN.saturating_mul(3));

/// A connection to an xDS server, with its call credentials.
pub(super) type Channel = InterceptedService<tonic::transport::Channel, Bearer>;

/// A byte stream to an xDS server.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// Opens sockets to xDS servers. Implement it to replace the network, for example in tests.
pub trait Connect: Send + Sync + 'static {
    /// Connects to `HOST:PORT` or `unix:PATH`.
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;
}

/// Connects over TCP, or to a Unix socket.
#[derive(Debug, Clone, Copy)]
pub struct Tcp;

impl Connect for Tcp {
    #[expect(
        clippy::disallowed_methods,
        reason = "the real network's one look-up and dial; everything else goes through Connect"
    )]
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            // `unix:7444` is a host and a port.
            #[cfg(unix)]
            if let Some(path) = address.strip_prefix("unix:").filter(|path| path.parse::<u16>().is_err()) {
                return Ok(Box::new(tokio::net::UnixStream::connect(path).await?) as Box<dyn Stream>);
            }
            let addresses: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
            let stream = first_to_answer(addresses, tokio::net::TcpStream::connect).await?;
            stream.set_nodelay(true)?;
            let socket = socket2::SockRef::from(&stream);
            let keepalive = socket2::TcpKeepalive::new().with_time(HOST_INTERVAL).with_interval(HOST_AGAIN);
            socket.set_tcp_keepalive(&keepalive)?;
            #[cfg(target_os = "linux")]
            socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}

/// Connects to one of a name's addresses. The next attempt starts when one fails or after `HEAD_START`, so that a
/// black-holed address does not block the others.
async fn first_to_answer<T, F>(addresses: Vec<SocketAddr>, connect: impl Fn(SocketAddr) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut untried = addresses.repeat(ATTEMPTS).into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "DNS lookup returned no addresses");
    loop {
        attempts.extend(untried.next().map(&connect));
        tokio::select! {
            Some(answer) = attempts.next() => match answer {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = error,
            },
            () = sleep(HEAD_START), if untried.len() > 0 => {}
            else => return Err(failure),
        }
    }
}

/// A failure to connect to an xDS server.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// A credential file in the bootstrap or the server name is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The server accepted the connection but did not respond.
    #[error("connected but received no response: {0}")]
    Mute(String),
    /// The connection failed.
    #[error("cannot connect: {0}")]
    Transport(String),
}

/// Connects to a server. Credential files are read on every dial, to pick up renewed certificates.
pub(super) async fn dial(server: ServerConfig, connect: Arc<dyn Connect>) -> Result<Channel, DialError> {
    let tls = match &server.creds {
        ChannelCreds::Insecure => None,
        ChannelCreds::Tls { ca, identity } => {
            let name = server_name(&server.host)?;
            Some((Tls::to_server(ca.as_deref(), identity.as_ref()).connector().await?, name))
        }
    };
    let uri = |scheme: &str| {
        let authority = if server.port == 0 { server.host.clone() } else { server.address() };
        let uri = format!("{scheme}://{authority}");
        uri.parse::<http::Uri>().map_err(|error| DialError::Transport(error.to_string()))
    };
    // The connector below handles TLS, so tonic sees plaintext. The origin gives requests the real scheme.
    let origin = if tls.is_some() { "https" } else { "http" };
    let (ping_interval, ping_timeout) = if server.has_feature(ACCEPTS_PINGS) {
        (FREQUENT_PING_INTERVAL, FREQUENT_PING_TIMEOUT)
    } else {
        (PING_INTERVAL, PING_TIMEOUT)
    };
    let endpoint = Endpoint::from(uri("http")?)
        .origin(uri(origin)?)
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(ping_interval)
        .keep_alive_timeout(ping_timeout);
    let address = server.address();
    let connector = tower::service_fn(move |_: http::Uri| {
        let (connect, address, tls) = (connect.clone(), address.clone(), tls.clone());
        async move {
            let stream = connect.connect(address).await?;
            let stream: Box<dyn Stream> = match tls {
                None => stream,
                Some((connector, name)) => Box::new(connector.connect(name, stream).await?),
            };
            Ok::<_, io::Error>(TokioIo::new(greeted(stream)))
        }
    });
    let channel = endpoint.connect_with_connector(connector).await;
    let channel = channel.map_err(|error| DialError::Transport(causes(&error)))?;
    Ok(Channel::new(channel, Bearer::of(&server)))
}

/// Formats an error with its source chain, because tonic's own message is only "transport error".
pub(super) fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_address_that_swallows_packets_does_not_hide_the_others() {
        let connect = |address: SocketAddr| async move {
            match address.port() {
                1 => std::future::pending().await,
                2 => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                port => Ok(port),
            }
        };
        let addresses = |ports: &[u16]| ports.iter().map(|port| SocketAddr::from(([10, 0, 0, 1], *port))).collect();
        let start = Instant::now();
        assert_eq!(first_to_answer(addresses(&[1, 2, 3]), connect).await.unwrap(), 3);
        assert!(start.elapsed() < 2 * HEAD_START, "{:?}", start.elapsed());
        let refused = first_to_answer(addresses(&[2, 2]), connect).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_replica_behind_a_virtual_address_does_not_hide_the_others() {
        let attempts = std::cell::Cell::new(0);
        let connect = |_| {
            let attempt = attempts.replace(attempts.get() + 1);
            async move { if attempt < 2 { std::future::pending().await } else { Ok(attempt) } }
        };
        let connected = first_to_answer(vec![SocketAddr::from(([127, 0, 0, 1], 1))], connect);
        assert_eq!(tokio::time::timeout(3 * HEAD_START, connected).await.unwrap().unwrap(), 2);
    }
}
