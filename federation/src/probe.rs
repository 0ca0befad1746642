//! Opens TCP connections to endpoints, to find out whether a silent cluster is down or a path is unreachable.

use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use tokio::time::sleep;

use crate::liveness::Round;
use crate::net::Net;

/// How long a connection may take.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(700);
/// How long [`any_answers`] waits for one endpoint before it also tries the next.
const STAGGER: Duration = Duration::from_millis(50);
/// How many endpoints are tried in a round.
pub(crate) const SAMPLE: usize = 8;

/// Whether a probe may connect to an `address` that another `cluster` lists.
///
/// Loopback, link-local and unspecified addresses would lead to this host or its metadata service instead. Loopback is
/// allowed if the topology puts that cluster's control plane on loopback too, as in a trial on one machine.
#[must_use]
pub fn may_probe(topology: &Topology, cluster: &ClusterName, address: IpAddr) -> bool {
    let is_loopback = |host: &str| {
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
    };
    match address.to_canonical() {
        ip if ip.is_loopback() => topology.cluster(cluster).is_some_and(|it| is_loopback(&it.control_plane.host)),
        IpAddr::V4(ip) => !ip.is_link_local() && !ip.is_unspecified(),
        IpAddr::V6(ip) => !ip.is_unicast_link_local() && !ip.is_unspecified(),
    }
}

/// Connects to `addresses`, each `stagger` after the previous one. Yields the results that arrive within [`TIMEOUT`].
fn attempts(net: &dyn Net, addresses: Vec<String>, stagger: Duration) -> impl Stream<Item = io::Result<()>> {
    let attempt = |(position, address): (u32, String)| async move {
        if !stagger.is_zero() {
            sleep(stagger * position).await;
        }
        net.dial(&address).await.map(drop)
    };
    (0..).zip(addresses).map(attempt).collect::<FuturesUnordered<_>>().take_until(sleep(TIMEOUT))
}

/// Connects to all `addresses` at once, and counts the results.
pub(crate) async fn round(net: Arc<dyn Net>, addresses: Vec<String>) -> Round {
    let none = Round { silent: addresses.len() as u32, ..Round::default() };
    let count = |round: Round, result: io::Result<()>| match result.map_err(|error| error.kind()) {
        Ok(()) => Round { answered: round.answered + 1, silent: round.silent - 1, ..round },
        Err(io::ErrorKind::ConnectionRefused) => {
            Round { refused: round.refused + 1, silent: round.silent - 1, ..round }
        }
        Err(_) => round,
    };
    attempts(&*net, addresses, Duration::ZERO).fold(none, |round, result| ready(count(round, result))).await
}

/// Whether one of `addresses` accepts a connection in time. It stops at the first that does.
#[doc(hidden)]
pub async fn any_answers(net: Arc<dyn Net>, addresses: Vec<String>) -> bool {
    attempts(&*net, addresses, STAGGER).any(|result| ready(result.is_ok())).await
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use async_trait::async_trait;

    use super::*;
    use crate::net::{BoxStream, Listener, TokioNet};

    /// Never answers.
    struct Void;

    #[async_trait]
    impl Net for Void {
        async fn dial(&self, _address: &str) -> io::Result<BoxStream> {
            std::future::pending().await
        }

        async fn listen(&self, _address: SocketAddr) -> io::Result<Box<dyn Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        async fn resolve(&self, _address: &str) -> io::Result<Vec<SocketAddr>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[tokio::test]
    async fn an_open_port_answers_and_a_closed_one_refuses() {
        let open = TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let closed = {
            let listener = TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
            listener.local_addr().unwrap()
        };
        let addresses = vec![open.local_addr().unwrap().to_string(), closed.to_string()];
        let round = round(Arc::new(TokioNet), addresses).await;
        assert_eq!(round, Round { answered: 1, refused: 1, silent: 0 });
    }

    #[tokio::test(start_paused = true)]
    async fn silence_is_silence_after_the_timeout() {
        let begun = tokio::time::Instant::now();
        let round = round(Arc::new(Void), vec!["a:1".into(), "b:1".into()]).await;
        assert_eq!(round, Round { answered: 0, refused: 0, silent: 2 });
        assert_eq!(begun.elapsed(), TIMEOUT);
    }
}
