//! Probes an endpoint's reachability with a TCP connection, initially and after failures or periods without success.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::balancer::{Balancer, Endpoint, Status};
use crate::connection::backoff::Backoff;
use crate::connection::{Dial, Keep, Tallied, Tally};

/// An endpoint with requests in flight is probed again after this long without a success.
const BUSY: Duration = Duration::from_secs(10);
/// The same for an endpoint with no requests in flight. Each probe is a wasted connection, which a TLS server logs as
/// an error. A thousand idle clients cause 17 per second.
const IDLE: Duration = Duration::from_secs(60);

/// The HTTP layer's per-endpoint state.
#[derive(Debug, Default)]
pub struct Probe {
    doubted: Notify,
    tally: Tally,
}

impl Tallied for Probe {
    fn tally(&self) -> &Tally {
        &self.tally
    }

    /// The inner client owns the connections.
    fn connections(&self) -> usize {
        0
    }
}

impl Probe {
    /// Triggers a probe after a transport error or timeout.
    pub(super) fn look_again(&self) {
        self.doubted.notify_one();
    }
}

/// Starts the tasks that probe endpoints.
pub(super) fn reconnector(dial: Arc<dyn Dial>, balancer: &Arc<Balancer<Probe>>) -> Keep<Probe> {
    let balancer = Arc::clone(balancer);
    Box::new(move |endpoint, stop| {
        let keep = keep(endpoint, Arc::clone(&balancer), Arc::clone(&dial));
        tokio::spawn(async move {
            tokio::select! {
                () = keep => {}
                _ = stop => {}
            }
        });
    })
}

async fn keep(endpoint: Arc<Endpoint<Probe>>, balancer: Arc<Balancer<Probe>>, dial: Arc<dyn Dial>) {
    let mut backoff = Backoff::new();
    let report = |status| balancer.report(&endpoint, status, Instant::now());
    report(Status::Connecting);
    loop {
        let address = endpoint.address();
        let limit = balancer.connect_timeout();
        let why = match timeout(limit, dial.dial(address)).await {
            Ok(Ok(connection)) => {
                // The probe connection carries no requests.
                drop(connection);
                backoff.reset();
                report(Status::Ready);
                // A failure signaled before this probe finished also triggers the next probe.
                until_doubted(&endpoint).await;
                continue;
            }
            Ok(Err(error)) => format!("{address}: connect: {error}"),
            Err(_) => format!("{address}: connection timed out after {limit:?}"),
        };
        report(Status::Down(why.into()));
        backoff.wait(&balancer, &endpoint).await;
    }
}

/// Waits until a request to the endpoint fails, or none has succeeded for too long.
async fn until_doubted(endpoint: &Endpoint<Probe>) {
    let (mut succeeded, mut since) = (endpoint.outcomes().0, Instant::now());
    loop {
        let failed = timeout(BUSY, endpoint.transport().doubted.notified()).await.is_ok();
        let before = std::mem::replace(&mut succeeded, endpoint.outcomes().0);
        if succeeded != before {
            since = Instant::now();
        }
        let limit = if endpoint.in_flight() > 0 { BUSY } else { IDLE };
        if failed || since.elapsed() >= limit {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::AsyncReadExt as _;
    use tokio::sync::oneshot;
    use tokio::time::sleep;

    use super::*;
    use crate::balancer::{LeastRequest, Outcome, RequestInfo};
    use crate::connection::memory::Memory;
    use crate::xds::model::Assignment;

    #[tokio::test(start_paused = true)]
    async fn an_endpoint_is_left_alone_while_requests_to_it_succeed() {
        let balancer: Arc<Balancer<Probe>> = Arc::new(Balancer::new(LeastRequest, 1));
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        balancer.assign(Arc::new(Assignment::of("c", [address])), Instant::now());
        let endpoint = balancer.wanted().remove(0);
        let network = Arc::new(Memory::default());
        let looks = || network.0.lock().unwrap().len();
        let (_stop, stopped) = oneshot::channel();
        reconnector(network.clone(), &balancer)(Arc::clone(&endpoint), stopped);
        for _ in 0..10 {
            sleep(IDLE / 2).await;
            balancer.pick(&RequestInfo::default()).unwrap().finish(Outcome::Success, None, None);
        }
        assert_eq!(looks(), 1);
        endpoint.transport().look_again();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(looks(), 2, "a request failed");
        sleep(IDLE).await;
        assert_eq!(looks(), 3, "nobody has asked it anything");
        let _open = balancer.pick(&RequestInfo::default()).unwrap().hold();
        sleep(BUSY).await;
        assert_eq!(looks(), 4, "it owes an answer");
        let peers = std::mem::take(&mut *network.0.lock().unwrap());
        for mut peer in peers {
            assert_eq!(peer.read(&mut [0]).await.unwrap(), 0, "it is closed at once");
        }
    }
}
