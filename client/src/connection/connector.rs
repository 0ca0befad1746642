//! Opens a channel's connections: TCP, optional TLS, then HTTP/2. Limits concurrent handshakes.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::dial::Dial;
use super::http2::{Connection, Driver, begin};
use super::slot::Crowd;
use super::tls::ServiceTls;

/// The limit on concurrent handshakes. On a small machine, thousands of TLS handshakes would slow each other until all
/// time out, and the same would happen on every retry.
const AT_ONCE: usize = 64;
/// Roughly the local cost of `AT_ONCE` handshakes. A slower handshake is waiting for its peer and releases its permit.
const BUSY: Duration = Duration::from_millis(50);

/// Makes the connections of a channel.
pub(crate) struct Connector {
    dial: Arc<dyn Dial>,
    tls: Option<ServiceTls>,
    /// How long a peer may send nothing while a response is outstanding.
    silence: Duration,
    turns: Semaphore,
}

impl Connector {
    pub(crate) fn new(dial: Arc<dyn Dial>, tls: Option<ServiceTls>, silence: Duration) -> Self {
        Self { dial, tls, silence, turns: Semaphore::new(AT_ONCE) }
    }

    /// Connects and waits for the peer's first HTTP/2 data, within `limit`, excluding the wait for a handshake permit.
    /// The TCP connect needs no permit, because dead endpoints would otherwise delay live ones.
    ///
    /// # Errors
    /// Returns a message that names the failed step.
    pub(super) async fn connect(
        &self,
        address: SocketAddr,
        limit: Duration,
        crowd: Arc<Crowd>,
    ) -> Result<(Connection, Driver), String> {
        let failed = |error: io::Error| format!("{address}: connect: {error}");
        let late = |_| format!("{address}: HTTP/2 connection timed out after {limit:?}");
        let begun = Instant::now();
        let transport = timeout(limit, self.dial.dial(address)).await.map_err(late)?.map_err(failed)?;
        transport.limit_silence(self.silence).map_err(failed)?;
        let left = limit.saturating_sub(begun.elapsed());
        let turn = self.turns.acquire().await;
        let handshake = async {
            let transport = match &self.tls {
                Some(tls) => tls.secure(transport).await.map_err(failed)?,
                None => transport,
            };
            begin(address, transport, self.silence, crowd).await
        };
        let mut handshake = pin!(timeout(left, handshake));
        let done = match timeout(BUSY, &mut handshake).await {
            Ok(done) => done,
            Err(_) => {
                drop(turn);
                handshake.await
            }
        };
        done.map_err(late)?
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, DuplexStream};
    use tokio::time::advance;

    use super::*;
    use crate::connection::memory::Memory;
    use crate::connection::settle;

    /// Whether the client has sent this peer any data.
    fn is_greeted(peer: &mut DuplexStream) -> bool {
        peer.read_u8().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn so_many_shake_hands_at_once_and_nobody_is_late_for_having_waited() {
        let limit = Duration::from_secs(1);
        let network = Arc::new(Memory::default());
        let connector = Arc::new(Connector::new(network.clone(), None, Duration::from_secs(2)));
        let mut attempts: Vec<_> = (0..AT_ONCE + 2)
            .map(|_| {
                let connector = Arc::clone(&connector);
                let address = SocketAddr::from(([127, 0, 0, 1], 1));
                tokio::spawn(async move { connector.connect(address, limit, Arc::default()).await.map(drop) })
            })
            .collect();
        settle().await;
        let mut peers = std::mem::take(&mut *network.0.lock().unwrap());
        assert_eq!(peers.len(), AT_ONCE + 2, "TCP waits for no turn");
        assert!(is_greeted(&mut peers[AT_ONCE - 1]));
        assert!(!is_greeted(&mut peers[AT_ONCE]));

        // One handshake completes, and the next gets its permit.
        let _server = tokio::spawn(h2::server::handshake(peers.remove(0)));
        attempts.remove(0).await.unwrap().unwrap();
        settle().await;
        assert!(is_greeted(&mut peers[AT_ONCE - 1]));
        assert!(!is_greeted(&mut peers[AT_ONCE]));

        // The other peers do not respond, which must not block the last handshake.
        advance(BUSY * 2).await;
        settle().await;
        assert!(is_greeted(&mut peers[AT_ONCE]));
        advance(limit - BUSY).await;
        settle().await;
        assert!(attempts[0].is_finished(), "its time is over");
        assert!(!attempts[AT_ONCE].is_finished(), "its time began with its turn");
    }
}
