//! Checks that the other clusters' peer ports are reachable from this machine, and verifies their identities.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use jiff::{SignedDuration, Timestamp};
use portolan_federation::identity::SpiffeId;
use portolan_federation::net::{Net as _, TokioNet};
use portolan_federation::tls::{self, Credentials};
use portolan_topology::names::ClusterName;
use portolan_topology::topology::{Cluster, Topology};
use tokio_util::task::AbortOnDropHandle;

use super::clock;
use super::finding::Finding;

/// The timeout for one peer.
const LIMIT: Duration = Duration::from_secs(5);

/// The result for one peer.
pub(super) struct Peer {
    pub(super) cluster: ClusterName,
    pub(super) finding: Finding,
    /// How far its clock is ahead, if it sent a `Date` header.
    pub(super) ahead: Option<SignedDuration>,
}

/// Dials every cluster except `own`. With `credentials`, each peer must present its cluster's identity and accept the
/// certificate. `pre` is set before installation, when peers may not be running yet.
pub(super) async fn look(
    topology: &Topology,
    own: Option<&ClusterName>,
    credentials: Option<&Credentials>,
    pre: bool,
) -> Vec<Peer> {
    let others = topology.clusters().filter(|cluster| Some(&cluster.name) != own);
    join_all(others.map(|cluster| one(topology, cluster, credentials, pre))).await
}

async fn one(topology: &Topology, cluster: &Cluster, credentials: Option<&Credentials>, pre: bool) -> Peer {
    let at = &cluster.control_plane;
    let host = if at.host.contains(':') { format!("[{}]", at.host) } else { at.host.clone() };
    let address = format!("{host}:{}", at.port);
    let name = &cluster.name;
    let (finding, ahead) = match credentials {
        None => match tokio::time::timeout(LIMIT, TokioNet.dial(&address)).await.map_err(io::Error::from).flatten() {
            Ok(_) => (Finding::good("peers", format!("{name}: {address} is reachable")), None),
            Err(error) => (unreachable(name, &address, &error, pre), None),
        },
        Some(credentials) => {
            let asked = tokio::time::timeout(LIMIT, greet(topology, name, &address, credentials));
            match asked.await.map_err(io::Error::from).flatten() {
                Ok(ahead) => {
                    let seen = format!("{name}: {address} authenticates as {name} and accepts our certificate");
                    (Finding::good("peers", seen), ahead)
                }
                Err(error) => (unreachable(name, &address, &error, pre), None),
            }
        }
    };
    Peer { cluster: name.clone(), finding, ahead }
}

fn unreachable(name: &ClusterName, address: &str, error: &io::Error, pre: bool) -> Finding {
    let seen = format!("{name}: {address}: {error}");
    let fix = match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            "both clusters' certificates must come from one CA and carry the cluster's SPIFFE id"
        }
        _ if pre => return Finding::warning("peers", seen, "it may not be installed yet; check again once it is"),
        io::ErrorKind::ConnectionRefused => "check that a control plane listens at the topology's controlPlane.address",
        _ => "check the address, and that every firewall on the path allows the port",
    };
    Finding::bad("peers", seen, fix)
}

/// Connects with mTLS and sends a request. A response proves that the peer accepts the certificate, and has a `Date`.
async fn greet(
    topology: &Topology,
    name: &ClusterName,
    address: &str,
    credentials: &Credentials,
) -> io::Result<Option<SignedDuration>> {
    let expected = SpiffeId::of_cluster(&topology.name, name).map_err(io::Error::other)?;
    let config = credentials.client(expected).map_err(io::Error::other)?;
    let stream = tls::dial(&TokioNet, config, address).await?;
    // A peer rejects a certificate by closing the connection.
    let refused = |error: hyper::Error| {
        io::Error::new(io::ErrorKind::ConnectionReset, format!("the peer rejects our certificate ({error})"))
    };
    let (mut sender, connection) =
        http2::handshake::<_, _, Empty<Bytes>>(TokioExecutor::new(), TokioIo::new(stream)).await.map_err(refused)?;
    let _driver = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = hyper::Request::get(format!("https://{address}/")).body(Empty::new()).map_err(io::Error::other)?;
    let response = sender.send_request(request).await.map_err(refused)?;
    Ok(clock::ahead(response.headers(), Timestamp::now()))
}

#[cfg(test)]
mod tests {
    use super::super::finding::Mark;
    use super::*;

    #[test]
    fn before_an_install_a_peer_may_not_be_there_yet() {
        let name: ClusterName = "west".parse().unwrap();
        let evaluated = |kind: io::ErrorKind, pre| unreachable(&name, "w.test:7443", &io::Error::from(kind), pre).mark;
        for kind in [io::ErrorKind::ConnectionRefused, io::ErrorKind::TimedOut] {
            assert_eq!((evaluated(kind, true), evaluated(kind, false)), (Mark::Warning, Mark::Bad));
        }
        assert_eq!(evaluated(io::ErrorKind::InvalidData, true), Mark::Bad, "who answers is there");
    }
}
