//! A browser-like connection to a gateway: HTTP/1.1 over TLS, kept open across configuration changes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::sockets;
use crate::suites::interop::subject::NAMESPACE;

/// A self-signed certificate for all of the gateways' hosts, with its key.
pub(super) struct Pair {
    /// The certificate, PEM.
    pub chain: String,
    key: String,
    der: CertificateDer<'static>,
}

impl Pair {
    pub(super) fn new() -> anyhow::Result<Self> {
        let hosts = ["hello.test", "echo.test", "split.test"].map(str::to_owned);
        let made = rcgen::generate_simple_self_signed(hosts)?;
        Ok(Self { chain: made.cert.pem(), key: made.signing_key.serialize_pem(), der: made.cert.der().clone() })
    }

    /// The manifest of the Secret that every gateway refers to.
    pub(super) fn manifest(&self) -> String {
        serde_json::json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "edge-cert", "namespace": NAMESPACE},
            "type": "kubernetes.io/tls",
            "stringData": {"tls.crt": self.chain, "tls.key": self.key},
        })
        .to_string()
    }
}

/// The timeout of a handshake or response, so that a gateway that hangs does not block the others.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// One HTTP/1.1 connection over TLS.
pub(super) struct Connection(BufReader<TlsStream<TcpStream>>);

impl Connection {
    /// Connects, and fails unless the gateway presents the certificate `pair`.
    pub(super) async fn open(address: SocketAddr, pair: &Pair) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(pair.der.clone())?;
        #[expect(deprecated, reason = "ring is the one cryptography provider: see deny.toml")]
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let mut config =
            builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let stream = sockets::connect(address, Duration::from_secs(2)).await?;
        let name = ServerName::try_from("hello.test")?;
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
        let stream = timeout(ANSWERS_WITHIN, handshake).await.context("no TLS handshake within 5 s")??;
        let presented = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        anyhow::ensure!(presented == Some(&pair.der), "the gateway presented a different certificate");
        Ok(Self(BufReader::new(stream)))
    }

    /// Requests `path`, and fails unless the status is 200.
    pub(super) async fn get(&mut self, path: &str) -> anyhow::Result<()> {
        timeout(ANSWERS_WITHIN, self.answered(path)).await.context("no response within 5 s")?
    }

    async fn answered(&mut self, path: &str) -> anyhow::Result<()> {
        self.0.write_all(format!("GET {path} HTTP/1.1\r\nhost: hello.test\r\n\r\n").as_bytes()).await?;
        let mut status = String::new();
        self.0.read_line(&mut status).await?;
        let mut length = 0;
        loop {
            let mut line = String::new();
            anyhow::ensure!(self.0.read_line(&mut line).await? > 0, "the connection was closed");
            if line.trim().is_empty() {
                break;
            }
            if let Some(given) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = given.trim().parse()?;
            }
        }
        let mut body = vec![0; length];
        self.0.read_exact(&mut body).await?;
        anyhow::ensure!(status.contains(" 200 "), "{} {}", status.trim(), String::from_utf8_lossy(&body).trim());
        Ok(())
    }
}
