//! Which connections are admitted. Tested over real sockets, and in memory where time must be simulated.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use portolan_topology::names::ClusterName;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::listener::{PATIENCE, STORM};
use super::*;
use crate::certs::{self, Authority};
use crate::fixtures::now;
use crate::net::{Listener, TokioNet};

const DAY: i64 = 24 * 3600;

fn name(cluster: &str) -> ClusterName {
    ClusterName::new(cluster).unwrap()
}

/// Writes a certificate for `id`, made `days` ago, by `ca`.
fn write(dir: &Path, ca: &Authority, id: &str, days: i64) -> CredentialFiles {
    let made = now() - jiff::SignedDuration::from_secs(days * DAY);
    let (certificate, key) = certs::issue(ca, &id.parse().unwrap(), &[], &[ServerAuth, ClientAuth], made).unwrap();
    let write = |file: &str, text: &str| {
        let path = dir.join(file);
        std::fs::write(&path, text).unwrap();
        path
    };
    CredentialFiles {
        cert: write("cert.pem", &certificate),
        key: write("key.pem", &key),
        ca: write("ca.pem", &ca.pem()),
    }
}

fn credentials(ca: &Authority, id: &str, days: i64) -> Credentials {
    let dir = tempfile::tempdir().unwrap();
    Credentials::from_files(&write(dir.path(), ca, id, days)).unwrap()
}

struct Port {
    incoming: Incoming,
    refusals: Arc<Refusals>,
    address: String,
}

fn peers(credentials: &Credentials) -> Rule {
    let tls = credentials.peer_server().unwrap();
    Rule::Peers { tls, trust_domain: "test".into() }
}

/// A peer port with `credentials`.
async fn port(credentials: &Credentials) -> Port {
    port_with(peers(credentials)).await
}

async fn port_with(rule: Rule) -> Port {
    let listener = TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let refusals = Arc::new(Refusals::new("peer"));
    Port { incoming: Incoming::new(listener, rule, refusals.clone()), refusals, address }
}

/// Waits until the port has refused a connection, and returns the reason.
async fn refused(port: &Port) -> Refusal {
    loop {
        if let Some(refusal) = port.refusals.counts().into_keys().next() {
            return refusal;
        }
        tokio::task::yield_now().await;
    }
}

/// Dials, and sends the HTTP/2 preface.
async fn begin(config: Arc<ClientConfig>, port: &Port) -> io::Result<BoxStream> {
    let mut stream = dial(&TokioNet, config, &port.address).await?;
    stream.write_all(PREFACE).await?;
    stream.flush().await?;
    Ok(stream)
}

async fn dial_as(own: &Credentials, expected: &str, port: &Port) -> io::Result<BoxStream> {
    begin(own.client(expected.parse().unwrap()).unwrap(), port).await
}

const A: &str = "spiffe://test/cluster/a";
const B: &str = "spiffe://test/cluster/b";

fn ca() -> Authority {
    certs::authority(now()).unwrap()
}

#[tokio::test]
async fn two_clusters_of_one_ca_meet_and_know_each_other() {
    let ca = ca();
    let mut port = port(&credentials(&ca, A, 0)).await;
    let mut dialled = dial_as(&credentials(&ca, B, 0), A, &port).await.unwrap();
    let mut accepted = port.incoming.next().await.unwrap();
    assert_eq!(accepted.peer().cluster, Some(name("b")));
    dialled.write_all(b"hello").await.unwrap();
    dialled.flush().await.unwrap();
    let mut read = [0; PREFACE.len() + 5];
    accepted.read_exact(&mut read).await.unwrap();
    assert_eq!(read.as_slice(), [PREFACE, b"hello"].concat(), "nothing is lost on the way in");
}

#[tokio::test]
async fn plain_text_is_refused() {
    let ca = ca();
    let port = port(&credentials(&ca, A, 0)).await;
    let mut plain = TokioNet.dial(&port.address).await.unwrap();
    plain.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    assert_eq!(refused(&port).await, Refusal::Handshake);
}

#[tokio::test]
async fn a_foreign_ca_is_refused_by_both_ends() {
    let (ours, foreign) = (ca(), ca());
    // The dialler checks first; to see the port's own check, this one trusts our CA and shows a foreign certificate.
    let port = port(&credentials(&ours, A, 0)).await;
    assert!(dial_as(&credentials(&foreign, B, 0), A, &port).await.is_err());
    let dir = tempfile::tempdir().unwrap();
    let files = write(dir.path(), &foreign, B, 0);
    std::fs::write(&files.ca, ours.pem()).unwrap();
    let trusting = Credentials::from_files(&files).unwrap();
    let _ = dial_as(&trusting, A, &port).await;
    assert_eq!(refused(&port).await, Refusal::Handshake);
}

#[tokio::test]
async fn an_expired_certificate_is_refused_by_both_ends() {
    let ca = ca();
    let good = port(&credentials(&ca, A, 0)).await;
    let _ = dial_as(&credentials(&ca, B, 1000), A, &good).await;
    assert_eq!(refused(&good).await, Refusal::Handshake);

    let expired = port(&credentials(&ca, A, 1000)).await;
    let error = dial_as(&credentials(&ca, B, 0), A, &expired).await.err().unwrap();
    assert!(error.to_string().contains("expired"), "{error}");
}

#[tokio::test]
async fn the_right_ca_with_another_clusters_name_is_refused() {
    let ca = ca();
    let port = port(&credentials(&ca, A, 0)).await;
    let error = dial_as(&credentials(&ca, B, 0), "spiffe://test/cluster/c", &port).await.err().unwrap();
    let text = format!("{error} {error:?}");
    assert!(text.contains("cluster/a") && text.contains("cluster/c"), "{text}");
}

#[tokio::test]
async fn a_client_or_a_strange_trust_domain_is_no_peer() {
    for id in ["spiffe://test/client/dev", "spiffe://elsewhere/cluster/b", "spiffe://test/cluster/b/c"] {
        let ca = ca();
        let port = port(&credentials(&ca, A, 0)).await;
        let _ = dial_as(&credentials(&ca, id, 0), A, &port).await;
        assert_eq!(refused(&port).await, Refusal::Identity, "{id}");
    }
}

#[tokio::test]
async fn clients_may_come_without_a_certificate_only_where_it_is_optional() {
    let ca = ca();
    let server = credentials(&ca, A, 0);
    let provider = super::provider();
    let mut bare = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verify::OnlyThisPeer::new(
            server.roots(),
            provider,
            A.parse().unwrap(),
        )))
        .with_no_client_auth();
    bare.alpn_protocols = vec![HTTP2.to_vec()];
    let bare = Arc::new(bare);

    let optional = server.server(ClientCertificates::Optional).unwrap();
    let mut port = port_with(Rule::Clients { tls: optional, trust_domain: "test".into() }).await;
    let _dialled = begin(bare.clone(), &port).await.unwrap();
    assert_eq!(port.incoming.next().await.unwrap().peer().spiffe, None);

    let required = server.server(ClientCertificates::Required).unwrap();
    let port = port_with(Rule::Clients { tls: required, trust_domain: "test".into() }).await;
    let _ = dial(&TokioNet, bare, &port.address).await;
    assert_eq!(refused(&port).await, Refusal::Handshake);
}

#[tokio::test]
async fn a_slow_handshake_does_not_block_other_connections() {
    let ca = ca();
    let mut port = port(&credentials(&ca, A, 0)).await;
    let _silent = TokioNet.dial(&port.address).await.unwrap();
    let _dialled = dial_as(&credentials(&ca, B, 0), A, &port).await.unwrap();
    assert_eq!(port.incoming.next().await.unwrap().peer().cluster, Some(name("b")));
}

#[tokio::test]
async fn another_protocol_is_refused_without_tls_too_and_a_probe_is_not_counted() {
    let port = port_with(Rule::Plain).await;
    drop(TokioNet.dial(&port.address).await.unwrap());
    let mut other = TokioNet.dial(&port.address).await.unwrap();
    other.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    refused(&port).await;
    assert_eq!(port.refusals.counts(), [(Refusal::Malformed, 1)].into());
}

/// Takes connections that are made in memory, so that time can be paused.
struct Near(mpsc::UnboundedReceiver<DuplexStream>);

#[async_trait]
impl Listener for Near {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        let stream = self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?;
        Ok((Box::new(stream), self.local_addr()?))
    }
}

/// An in-memory port that allows two pending handshakes, and a function that connects to it.
fn near(rule: Rule) -> (Port, impl Fn() -> DuplexStream) {
    let (dialled, listener) = mpsc::unbounded_channel();
    let refusals = Arc::new(Refusals::new("near"));
    let incoming = Incoming::with_room(Box::new(Near(listener)), rule, refusals.clone(), 2);
    let connect = move || {
        let (near, far) = tokio::io::duplex(1 << 16);
        dialled.send(near).unwrap();
        far
    };
    (Port { incoming, refusals, address: "near".to_owned() }, connect)
}

/// Runs the TLS handshake with the port of cluster a, as cluster b.
async fn shake_hands(ca: &Authority, stream: DuplexStream) -> BoxStream {
    let config = credentials(ca, B, 0).client(A.parse().unwrap()).unwrap();
    let name = ServerName::try_from("a").unwrap();
    Box::new(TlsConnector::from(config).connect(name, stream).await.unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_the_http2_preface_is_closed() {
    let ca = ca();
    let (_plain, connect) = near(Rule::Plain);
    let (_secure, connect_securely) = near(peers(&credentials(&ca, A, 0)));
    let mut half = connect();
    half.write_all(&PREFACE[..10]).await.unwrap();
    let after_handshake = shake_hands(&ca, connect_securely()).await;
    let silent: [(&str, BoxStream); 4] = [
        ("plain text", Box::new(connect())),
        ("half a preface", Box::new(half)),
        ("no handshake", Box::new(connect_securely())),
        ("a handshake and no more", after_handshake),
    ];
    for (what, mut stream) in silent {
        let read = tokio::time::timeout(2 * PATIENCE, stream.read(&mut [0])).await;
        // TLS reports a close without `close_notify` as an error.
        assert!(matches!(read, Ok(Ok(0) | Err(_))), "{what}: {read:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_oldest_of_too_many_silent_connections_is_evicted_and_none_waits() {
    let ca = ca();
    let begun = Instant::now();
    let (mut port, connect) = near(peers(&credentials(&ca, A, 0)));
    let (mut oldest, _silent) = (connect(), connect());
    let mut http2 = shake_hands(&ca, connect()).await;
    http2.write_all(PREFACE).await.unwrap();
    assert_eq!(port.incoming.next().await.unwrap().peer().cluster, Some(name("b")));
    assert_eq!(oldest.read(&mut [0]).await.unwrap(), 0);
    assert_eq!(port.refusals.counts(), [(Refusal::HandshakeTimeout, 1)].into());
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn clients_wait_for_room_and_only_a_slow_one_gives_way() {
    let begun = Instant::now();
    let (mut port, connect) = near(Rule::Plain);
    let (mut oldest, mut second, mut third) = (connect(), connect(), connect());
    for client in [&mut second, &mut third] {
        client.write_all(PREFACE).await.unwrap();
        assert!(port.incoming.next().await.is_some());
    }
    assert!(port.refusals.counts().is_empty(), "there was room as soon as the second was through");
    assert_eq!(begun.elapsed(), Duration::ZERO);

    tokio::time::advance(STORM / 2).await;
    let (_younger, mut next) = (connect(), connect());
    next.write_all(PREFACE).await.unwrap();
    assert!(port.incoming.next().await.is_some());
    assert_eq!(oldest.read(&mut [0]).await.unwrap(), 0);
    assert_eq!(port.refusals.counts(), [(Refusal::HandshakeTimeout, 1)].into());
    assert_eq!(begun.elapsed(), STORM);
}

#[tokio::test(start_paused = true)]
async fn where_no_connection_can_be_accepted_newcomers_give_way() {
    let begun = Instant::now();
    let (_port, connect) = near(peers(&credentials(&ca(), A, 0)));
    let mut silent = connect();
    // From now on every accept fails, as it does without file descriptors.
    drop(connect);
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
    assert!(begun.elapsed() < PATIENCE);
}

#[test]
fn a_certificate_mismatch_names_the_file_and_the_expected_identity() {
    let ca = ca();
    let error = credentials(&ca, A, 0).check("test", &name("b")).unwrap_err();
    let text = error.to_string();
    assert!(text.contains("cert.pem") && text.contains("cluster/a") && text.contains("cluster/b"), "{text}");

    let missing = Path::new("/nonexistent/cert.pem");
    let files = CredentialFiles { cert: missing.into(), key: missing.into(), ca: missing.into() };
    let error = Credentials::from_files(&files).unwrap_err();
    assert!(error.to_string().contains("/nonexistent/cert.pem"), "{error}");
}

#[test]
fn a_key_of_another_certificate_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    certs::dev(dir.path(), &crate::fixtures::topology(&["a", "b"]), &[], now()).unwrap();
    let mut files = certs::files_of(dir.path(), &name("a"));
    files.key = certs::files_of(dir.path(), &name("b")).key;
    assert!(matches!(Credentials::from_files(&files), Err(CredentialsError::Unusable { .. })));
}

#[tokio::test]
async fn a_renewed_certificate_and_a_new_ca_are_in_force_on_an_open_port() {
    let (old, new) = (ca(), ca());
    let dir = tempfile::tempdir().unwrap();
    let own = Credentials::from_files(&write(dir.path(), &old, A, 0)).unwrap();
    let mut port = port(&own).await;
    let peer = credentials(&new, B, 0);
    assert!(!own.reload().unwrap(), "nothing is new yet");
    assert!(dial_as(&peer, A, &port).await.is_err(), "we are not of the peer's CA");

    write(dir.path(), &new, A, 0);
    assert!(own.reload().unwrap());
    let _dialled = dial_as(&peer, A, &port).await.unwrap();
    assert_eq!(port.incoming.next().await.unwrap().peer().cluster, Some(name("b")));
}

#[tokio::test]
async fn a_returning_client_is_checked_against_the_current_ca() {
    let (old, new) = (ca(), ca());
    let dir = tempfile::tempdir().unwrap();
    let own = Credentials::from_files(&write(dir.path(), &old, A, 0)).unwrap();
    let mut port = port(&own).await;
    // This client configuration caches its TLS sessions.
    let client = credentials(&old, B, 0).client(A.parse().unwrap()).unwrap();
    let mut dialled = begin(client.clone(), &port).await.unwrap();
    let mut accepted = port.incoming.next().await.unwrap();
    accepted.write_all(b"!").await.unwrap();
    accepted.flush().await.unwrap();
    dialled.read_exact(&mut [0]).await.unwrap();

    write(dir.path(), &new, A, 0);
    assert!(own.reload().unwrap());
    assert!(dial(&TokioNet, client, &port.address).await.is_err());
}

#[tokio::test]
async fn invalid_files_change_nothing_and_are_reported() {
    let ca = ca();
    let dir = tempfile::tempdir().unwrap();
    let files = write(dir.path(), &ca, A, 1);
    let own = Credentials::from_files(&files).unwrap();
    let (before, status) = (own.status().borrow().clone(), own.status());

    // Another cluster's certificate, a key that is not the certificate's, and half a file.
    write(dir.path(), &ca, B, 0);
    assert!(own.reload().unwrap_err().to_string().contains("cluster/b"));
    let key = std::fs::read(&files.key).unwrap();
    write(dir.path(), &ca, A, 0);
    std::fs::write(&files.key, key).unwrap();
    assert!(matches!(own.reload(), Err(CredentialsError::Unusable { .. })));
    std::fs::write(&files.cert, "-----BEGIN CERTIFICATE-----").unwrap();
    assert!(matches!(own.reload(), Err(CredentialsError::Unreadable { .. })));
    assert_eq!(status.borrow().expires, before.expires);
    assert!(status.borrow().error.is_some());

    let (mut port, peer) = (port(&own).await, credentials(&ca, B, 0));
    let _dialled = dial_as(&peer, A, &port).await.unwrap();
    assert!(port.incoming.next().await.is_some());

    write(dir.path(), &ca, A, 0);
    assert!(own.reload().unwrap());
    assert!(status.borrow().error.is_none() && status.borrow().expires > before.expires);
}

#[tokio::test(start_paused = true)]
async fn a_tcp_health_check_is_no_refusal() {
    let ca = ca();
    let (port, connect) = near(peers(&credentials(&ca, A, 0)));
    drop(connect());
    let mut other = connect();
    other.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    tokio::time::sleep(2 * PATIENCE).await;
    assert_eq!(port.refusals.counts(), [(Refusal::Handshake, 1)].into());
}

/// A name with this many addresses, in front of pods that behave as listed, in the order of the dials.
struct Pods<C> {
    addresses: u8,
    pods: &'static [&'static str],
    dialed: parking_lot::Mutex<Vec<String>>,
    connect: C,
}

#[async_trait]
impl<C: Fn() -> DuplexStream + Send + Sync + 'static> Net for Pods<C> {
    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        self.dialed.lock().push(address.to_owned());
        let pod = self.pods[self.dialed.lock().len() - 1];
        match pod {
            "live" => Ok(Box::new((self.connect)())),
            "refuses" => Err(io::ErrorKind::ConnectionRefused.into()),
            _ => std::future::pending().await,
        }
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
        Ok((1..=self.addresses).map(|last| ([192, 0, 2, last], 1).into()).collect())
    }
}

#[tokio::test(start_paused = true)]
async fn dead_pods_behind_a_name_or_a_virtual_ip_do_not_hold_up_a_dial() {
    let ca = ca();
    let config = credentials(&ca, B, 0).client(A.parse().unwrap()).unwrap();
    for (addresses, pods, connects, takes, last) in [
        (3, &["live"][..], true, Duration::ZERO, "192.0.2.1:1"),
        (3, &["dead", "refuses", "live"], true, NEXT_ATTEMPT, "192.0.2.3:1"),
        (1, &["dead", "dead", "live"], true, 2 * NEXT_ATTEMPT, "peers:1"),
        (2, &["refuses", "refuses"], false, Duration::ZERO, "192.0.2.2:1"),
        (1, &["dead"; ATTEMPTS], false, HANDSHAKE_TIMEOUT, "peers:1"),
    ] {
        let (_port, connect) = near(peers(&credentials(&ca, A, 0)));
        let (net, begun) = (Pods { addresses, pods, dialed: Default::default(), connect }, Instant::now());
        let connected = dial(&net, config.clone(), "peers:1").await.is_ok();
        let dialed = net.dialed.into_inner();
        assert_eq!((connected, begun.elapsed(), dialed.len()), (connects, takes, pods.len()), "{pods:?}");
        assert_eq!(dialed.last().unwrap(), last);
    }
}

#[tokio::test]
async fn with_separate_cas_a_workloads_issuer_cannot_make_a_peer() {
    let (planes, workloads) = (ca(), ca());
    let dir = tempfile::tempdir().unwrap();
    let (files, client_ca) = (write(dir.path(), &planes, A, 0), dir.path().join("clients.pem"));
    std::fs::write(&client_ca, workloads.pem()).unwrap();
    let own = Credentials::with_client_ca(&files, Some(&client_ca)).unwrap();
    assert!(own.has_separate_client_ca());
    let issued = |id| {
        let dir = tempfile::tempdir().unwrap();
        let files = write(dir.path(), &workloads, id, 0);
        std::fs::write(&files.ca, planes.pem()).unwrap();
        Credentials::from_files(&files).unwrap()
    };
    let (forged, workload, peer) = (issued(B), issued("spiffe://test/ns/shop/sa/cart"), credentials(&planes, B, 0));
    let xds = Rule::Clients { tls: own.server(ClientCertificates::Required).unwrap(), trust_domain: "test".into() };
    for (rule, accepted, other) in [(peers(&own), &peer, &forged), (xds, &workload, &peer)] {
        let mut port = port_with(rule).await;
        let _other = dial_as(other, A, &port).await;
        assert_eq!(refused(&port).await, Refusal::Handshake);
        let _dialled = dial_as(accepted, A, &port).await.unwrap();
        let connection = port.incoming.next().await.unwrap();
        assert_eq!(connection.peer().spiffe.as_ref(), Some(accepted.id()));
        assert_eq!(connection.expires(), Some(accepted.status().borrow().expires));
    }
    std::fs::write(&client_ca, workloads.pem() + &planes.pem()).unwrap();
    assert!(own.reload().unwrap() && !own.has_separate_client_ca());
}

/// CSI drivers and the kubelet write a new directory, and then switch a link to it.
#[cfg(unix)]
#[test]
fn a_certificate_is_renewed_through_the_links_of_a_csi_volume() {
    let (ca, volume) = (ca(), tempfile::tempdir().unwrap());
    let at = |name: &str| volume.path().join(name);
    let issue = |version: &str, days| {
        std::fs::create_dir(at(version)).unwrap();
        write(&at(version), &ca, A, days);
        std::os::unix::fs::symlink(version, at("..data_tmp")).unwrap();
        std::fs::rename(at("..data_tmp"), at("..data")).unwrap();
    };
    issue("..1", 1);
    let [cert, key, ca] = ["cert.pem", "key.pem", "ca.pem"].map(|file| {
        std::os::unix::fs::symlink(format!("..data/{file}"), at(file)).unwrap();
        at(file)
    });
    let own = Credentials::from_files(&CredentialFiles { cert, key, ca }).unwrap();
    let before = own.status().borrow().expires;
    issue("..2", 0);
    std::fs::remove_dir_all(at("..1")).unwrap();
    assert!(own.reload().unwrap() && own.status().borrow().expires > before);
}

#[tokio::test]
async fn the_admin_client_accepts_only_a_control_plane_of_its_ca() {
    let (ours, foreign, dir) = (ca(), ca(), tempfile::tempdir().unwrap());
    let trusted = write(dir.path(), &ours, A, 0).ca;
    for (ca, id, accepted) in [(&ours, A, true), (&foreign, A, false), (&ours, "spiffe://test/client/dev", false)] {
        let listener = TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let mut listener = https::listen(listener, &credentials(ca, id, 0)).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let _silent = TokioNet.dial(&address).await.unwrap();
        let server = tokio::spawn(async move { listener.accept().await });
        assert_eq!(https::connect(TokioNet.dial(&address).await.unwrap(), &trusted).await.is_ok(), accepted, "{id}");
        server.abort();
    }
}

#[tokio::test]
async fn a_renewal_that_its_own_bundle_does_not_trust_is_rejected() {
    let (ours, foreign, dir) = (ca(), ca(), tempfile::tempdir().unwrap());
    let files = write(dir.path(), &ours, A, 1);
    let own = Credentials::from_files(&files).unwrap();
    // Another issuer, expired, and not valid yet.
    for (issuer, days) in [(&foreign, 0), (&ours, 1000), (&ours, -5)] {
        write(dir.path(), issuer, A, days);
        std::fs::write(&files.ca, ours.pem()).unwrap();
        let error = own.reload().unwrap_err().to_string();
        assert!(error.contains("ca.pem does not trust it"), "{error}");
        assert_eq!(own.status().borrow().error, Some(error));
    }
    own.verify().unwrap();
    let mut port = port(&own).await;
    let _dialled = dial_as(&credentials(&ours, B, 0), A, &port).await.unwrap();
    assert!(port.incoming.next().await.is_some());

    write(dir.path(), &foreign, A, 0);
    std::fs::write(&files.ca, ours.pem() + &foreign.pem()).unwrap();
    assert!(own.reload().unwrap(), "the bundle has caught up");
}

#[test]
fn an_untrusted_certificate_is_reported_and_can_be_renewed() {
    let (issuer, trusted, dir) = (ca(), ca(), tempfile::tempdir().unwrap());
    let issue = |days| {
        let files = write(dir.path(), &issuer, A, days);
        std::fs::write(&files.ca, trusted.pem()).unwrap();
        files
    };
    let own = Credentials::from_files(&issue(1)).unwrap();
    issue(0);
    assert!(own.reload().unwrap());
    assert!(own.verify().unwrap_err().to_string().contains("does not trust it"));
}

#[test]
fn only_an_expiring_ca_that_is_needed_is_reported() {
    let days = |days: i64| now() + jiff::SignedDuration::from_secs(days * DAY);
    let (old, new, dir) = (certs::authority(days(-360)).unwrap(), ca(), tempfile::tempdir().unwrap());
    let client_ca = dir.path().join("clients.pem");
    let expiring = |issuer: &Authority, intermediate: &str, bundle: &str, clients: &str| {
        let files = write(dir.path(), issuer, A, 0);
        std::fs::write(&files.cert, std::fs::read_to_string(&files.cert).unwrap() + intermediate).unwrap();
        std::fs::write(&files.ca, bundle).unwrap();
        std::fs::write(&client_ca, clients).unwrap();
        let own = Credentials::with_client_ca(&files, Some(&client_ca)).unwrap();
        own.verify().unwrap();
        assert_eq!(own.expiring_cas(days(2)), []);
        let file = |ca: ExpiringCa| ca.file.file_name().unwrap().to_str().unwrap().to_owned();
        own.expiring_cas(days(28)).into_iter().map(file).collect::<Vec<_>>()
    };
    let both = old.pem() + &new.pem();
    assert_eq!(expiring(&old, "", &both, &both), ["ca.pem"]);
    assert_eq!(expiring(&new, "", &both, &both), [""; 0]);
    assert_eq!(expiring(&new, "", &both, &old.pem()), ["clients.pem"]);

    let params = |name: &str| {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params
    };
    let key = || rcgen::KeyPair::generate().unwrap();
    let root = Authority::self_signed(params("root"), key()).unwrap();
    let (mut short, end) = (params("intermediate"), days(5).to_zoned(jiff::tz::TimeZone::UTC));
    short.not_after = rcgen::date_time_ymd(end.year().into(), end.month().unsigned_abs(), end.day().unsigned_abs());
    let intermediate = Authority::signed_by(short, key(), &root).unwrap();
    assert_eq!(expiring(&intermediate, &intermediate.pem(), &root.pem(), &both), ["cert.pem"]);
}
