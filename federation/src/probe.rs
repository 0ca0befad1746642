//! Opens TCP connections to endpoints, to find out whether a silent cluster is down or a path is unreachable.

use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::liveness::Round;
use crate::net::Net;

/// How long a connection may take.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(700);
/// How long [`first_answer`] waits for one endpoint before it also tries the next.
const STAGGER: Duration = Duration::from_millis(50);
/// How long a process gets to respond: if it is not known to, and if it is. The second outlasts a pause for garbage collection.
const RESPONSE: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(2));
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
    let attempts = FuturesUnordered::from_iter(addresses.iter().map(|address| net.dial(address)));
    attempts.take_until(sleep(TIMEOUT)).fold(none, |round, result| ready(count(round, result.map(drop)))).await
}

/// How an endpoint answered a probe.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProbeAnswer {
    /// It accepted the connection. The kernel does that for a frozen process too.
    Accepted,
    /// Its process then sent something, or closed the connection.
    Responded,
    /// Every endpoint refused the connection. Unlike silence, that does not look like a firewall.
    Refused,
}

/// The first answer of one of `addresses`. If they `must_respond`, accepting is no answer.
///
/// It sends nothing but the end of its stream, to which servers of nearly any protocol respond by closing.
#[doc(hidden)]
pub async fn first_answer(net: Arc<dyn Net>, addresses: Vec<String>, must_respond: bool) -> Option<ProbeAnswer> {
    let net = &*net;
    let attempt = |(position, address): (u32, String)| async move {
        let connection = async {
            sleep(STAGGER * position).await;
            net.dial(&address).await
        };
        let mut stream = match timeout(TIMEOUT, connection).await.ok()? {
            Ok(stream) => stream,
            Err(error) => return (error.kind() == io::ErrorKind::ConnectionRefused).then_some(ProbeAnswer::Refused),
        };
        let response = async {
            stream.shutdown().await?;
            // Unread bytes would make closing a reset.
            stream.read(&mut [0; 256]).await
        };
        match timeout(if must_respond { RESPONSE.1 } else { RESPONSE.0 }, response).await {
            Ok(_) => Some(ProbeAnswer::Responded),
            Err(_) => (!must_respond).then_some(ProbeAnswer::Accepted),
        }
    };
    let mut all_refuse = !addresses.is_empty();
    let mut attempts = FuturesUnordered::from_iter((0..).zip(addresses).map(attempt));
    while let Some(answer) = attempts.next().await {
        match answer {
            Some(ProbeAnswer::Refused) => {}
            Some(answer) => return Some(answer),
            None => all_refuse = false,
        }
    }
    all_refuse.then_some(ProbeAnswer::Refused)
}

/// Whether one of `addresses` accepts a connection in time. Release 0.1.2 exported this.
#[doc(hidden)]
pub async fn any_answers(net: Arc<dyn Net>, addresses: Vec<String>) -> bool {
    first_answer(net, addresses, false).await.is_some_and(|answer| answer != ProbeAnswer::Refused)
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
        // Bound but not listening, so that no other test's server can take the port.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let addresses = vec![open.local_addr().unwrap().to_string(), closed.local_addr().unwrap().to_string()];
        let round = round(Arc::new(TokioNet), addresses).await;
        assert_eq!(round, Round { answered: 1, refused: 1, silent: 0 });
    }

    #[tokio::test]
    async fn a_frozen_process_accepts_but_does_not_respond() {
        let listen = || TokioNet.listen(([127, 0, 0, 1], 0).into());
        let (frozen, mut running) = (listen().await.unwrap(), listen().await.unwrap());
        let [frozen_address, running_address] = [&frozen, &running].map(|it| it.local_addr().unwrap().to_string());
        // Like a TLS or HTTP/1 server, it waits for the client to speak.
        tokio::spawn(async move {
            let (mut stream, _) = running.accept().await.unwrap();
            stream.read_to_end(&mut Vec::new()).await.unwrap();
        });
        let probe = |addresses, must_respond| first_answer(Arc::new(TokioNet), addresses, must_respond);
        assert_eq!(probe(vec![frozen_address.clone()], false).await, Some(ProbeAnswer::Accepted));
        assert_eq!(probe(vec![frozen_address.clone()], true).await, None);
        assert_eq!(probe(vec![frozen_address.clone(), running_address], true).await, Some(ProbeAnswer::Responded));
        drop(frozen);
        assert_eq!(probe(vec![frozen_address], false).await, Some(ProbeAnswer::Refused));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_is_silence_after_the_timeout() {
        let begun = tokio::time::Instant::now();
        let round = round(Arc::new(Void), vec!["a:1".into(), "b:1".into()]).await;
        assert_eq!(round, Round { answered: 0, refused: 0, silent: 2 });
        assert_eq!(begun.elapsed(), TIMEOUT);
    }
}
