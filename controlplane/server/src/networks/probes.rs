//! Probes each Envoy of the network gateway, and each other cluster's gateway through it. A TCP probe would show nothing,
//! because the first hop always accepts.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use portolan_core::networks::HEALTH_PORT;
use portolan_federation::net::Net;
use portolan_topology::names::ClusterName;
use portolan_xds::resources::gateway::network::{READY_PATH, probe_path};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(1);
const SUCCESS: &[u8] = b"HTTP/1.1 200";
const GATEWAY_TIMEOUT: &[u8] = b"HTTP/1.1 504";

/// An Envoy, and the cluster to reach through it.
pub(super) type Target = (IpAddr, Option<ClusterName>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Ok,
    /// The connection or the request was refused.
    Refused,
    /// The Envoy's open connection to the other gateway did not answer.
    Stalled,
    Silent,
}

/// Sends the answers of each round together, so that a failure of all paths is one change.
pub(super) async fn run(
    net: Arc<dyn Net>,
    mut targets: watch::Receiver<Vec<Target>>,
    rounds: mpsc::Sender<Vec<(Target, Answer)>>,
) {
    loop {
        let Ok(round) = targets.wait_for(|targets| !targets.is_empty()).await.map(|it| it.clone()) else { return };
        let next = sleep(INTERVAL);
        let answers = join_all(round.iter().map(|target| probe(&*net, target))).await;
        if rounds.send(round.into_iter().zip(answers).collect()).await.is_err() {
            return;
        }
        next.await;
    }
}

async fn probe(net: &dyn Net, (address, peer): &Target) -> Answer {
    let path = peer.as_ref().map_or(READY_PATH.to_owned(), probe_path);
    let request = async {
        let (mut stream, mut status) =
            (net.dial(&SocketAddr::new(*address, HEALTH_PORT).to_string()).await?, [0; SUCCESS.len()]);
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: probe\r\nconnection: close\r\n\r\n").as_bytes()).await?;
        stream.read_exact(&mut status).await?;
        io::Result::Ok(status)
    };
    match timeout(TIMEOUT, request).await {
        Ok(Ok(status)) if status == SUCCESS => Answer::Ok,
        Ok(Ok(status)) if status == GATEWAY_TIMEOUT => Answer::Stalled,
        Ok(_) => Answer::Refused,
        Err(_) => Answer::Silent,
    }
}
