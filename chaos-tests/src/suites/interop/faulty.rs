//! A backend that fails or responds slowly on demand. Each client has its own, so calls are counted per client.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use portolan_workload::echo::echo_server::{Echo, EchoServer};
use portolan_workload::echo::{CallReply, CallRequest};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::sockets;

/// The backend name in normal replies, and in slow replies.
pub(super) const NAME: &str = "faulty";
pub(super) const LATE: &str = "late";
/// Well within a caller's own deadline, so only a policy's timeout ends a slow call.
const SLOW: Duration = Duration::from_secs(2);

/// A fault to inject.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// Every call returns UNAVAILABLE.
    Fails,
    /// Every second call returns UNAVAILABLE, which does not cause an ejection.
    FailsByTurns,
    /// Every call is answered after [`SLOW`].
    Slow,
}

/// A running backend. Dropping it stops the server.
pub(super) struct Faulty {
    state: Arc<Mutex<State>>,
    _server: AbortOnDropHandle<()>,
}

/// The current fault, and the counters since it was set.
#[derive(Default)]
struct State {
    fault: Option<Fault>,
    calls: u64,
    hit: u64,
    /// Each call in flight holds a clone.
    open: Arc<()>,
}

impl Faulty {
    /// Starts a backend without a fault.
    pub(super) fn start(address: SocketAddr) -> anyhow::Result<Self> {
        let listener = sockets::listen(address).with_context(|| format!("cannot listen on {address}"))?;
        let state = Arc::new(Mutex::new(State::default()));
        let served = Server::builder()
            .add_service(EchoServer::new(Answering(Arc::clone(&state))))
            .serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true)));
        let server = AbortOnDropHandle::new(tokio::spawn(async move {
            if let Err(error) = served.await {
                tracing::error!(%error, "a faulty backend exited");
            }
        }));
        Ok(Self { state, _server: server })
    }

    /// Sets the fault and resets the counters.
    pub(super) fn set(&self, fault: Option<Fault>) {
        *self.state.lock() = State { fault, ..State::default() };
    }

    /// How many calls the fault has hit.
    pub(super) fn hit(&self) -> u64 {
        self.state.lock().hit
    }

    /// How many calls are in flight.
    pub(super) fn open(&self) -> usize {
        Arc::strong_count(&self.state.lock().open) - 1
    }
}

struct Answering(Arc<Mutex<State>>);

impl Answering {
    /// Counts a call. Returns the fault to inject, and a guard to hold while the call is in flight.
    fn begin(&self) -> (Option<Fault>, Arc<()>) {
        let mut state = self.0.lock();
        state.calls += 1;
        let spared = matches!(state.fault, Some(Fault::FailsByTurns)) && state.calls.is_multiple_of(2);
        let fault = state.fault.filter(|_| !spared);
        state.hit += u64::from(fault.is_some());
        (fault, Arc::clone(&state.open))
    }
}

#[tonic::async_trait]
impl Echo for Answering {
    async fn call(&self, _: Request<CallRequest>) -> Result<Response<CallReply>, Status> {
        let (fault, _open) = self.begin();
        let name = match fault {
            None => NAME,
            Some(Fault::Fails | Fault::FailsByTurns) => return Err(Status::unavailable("injected failure")),
            Some(Fault::Slow) => {
                tokio::time::sleep(SLOW).await;
                LATE
            }
        };
        Ok(Response::new(CallReply { backend: name.to_owned(), callee: String::new() }))
    }
}
