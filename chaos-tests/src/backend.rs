//! A backend process: serves `Echo` calls on one address and replies with its name after a configured latency.
//!
//! It exits when the runner does. On request it shuts down gracefully, like a terminating Pod.

pub(crate) mod load_report;

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tower::util::MapResponseLayer;

use crate::caller::Caller;
use crate::echo::echo_server::{Echo, EchoServer};
use crate::echo::{CallReply, CallRequest};
use crate::{lifeline, sockets};

/// What it prints once it listens.
pub const LISTENING: &str = "listening";

/// The deadline of a backend's own calls.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two tries at start-up.
const TRY_EVERY: Duration = Duration::from_millis(100);

/// What a backend is started with.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The name that the backend sends in its replies.
    #[arg(long)]
    pub name: String,
    /// The address to listen on.
    #[arg(long)]
    pub listen: SocketAddr,
    /// Delay before each reply, in milliseconds.
    #[arg(long, default_value_t = 0)]
    pub latency_ms: u64,
    /// The xDS target that the backend calls once per request.
    #[arg(long, requires = "bootstrap")]
    pub calls: Option<String>,
    /// The xDS bootstrap file for `--calls`.
    #[arg(long)]
    pub bootstrap: Option<PathBuf>,
}

struct Backend {
    name: String,
    latency: Duration,
    callee: Option<Caller>,
    /// Each open call holds one more of it.
    open: Arc<()>,
}

#[tonic::async_trait]
impl Echo for Backend {
    async fn call(&self, _: Request<CallRequest>) -> Result<Response<CallReply>, Status> {
        let open = Arc::clone(&self.open);
        // Instead of work: the deadline is the caller's to keep.
        tokio::time::sleep(self.latency).await;
        let callee = match &self.callee {
            None => String::new(),
            Some(caller) => caller.call(CALL_TIMEOUT).await?.backend,
        };
        let mut response = Response::new(CallReply { backend: self.name.clone(), callee });
        response.extensions_mut().insert(load_report::report(Arc::strong_count(&open) - 1));
        Ok(response)
    }
}

/// Serves until standard input ends (at once) or says to finish (in good order).
pub async fn run(options: Options) -> anyhow::Result<()> {
    let told_to_finish = lifeline::hold();
    let callee = match (&options.calls, &options.bootstrap) {
        (Some(target), Some(bootstrap)) => Some(Caller::connect(target, bootstrap)?),
        _ => None,
    };
    if let Some(callee) = &callee {
        // Ready only when its own calls work, as a pod's readiness probe would say.
        while callee.call(CALL_TIMEOUT).await.is_err() {
            tokio::time::sleep(TRY_EVERY).await;
        }
    }
    let latency = Duration::from_millis(options.latency_ms);
    let backend = Backend { name: options.name, latency, callee, open: Arc::default() };
    let listener = sockets::listen(options.listen).with_context(|| format!("cannot listen on {}", options.listen))?;
    let mut stdout = std::io::stdout();
    writeln!(stdout, "{LISTENING}")
        .and_then(|()| stdout.flush())
        .context("cannot write the readiness line to standard output")?;
    tonic::transport::Server::builder()
        .layer(MapResponseLayer::new(load_report::tell))
        .add_service(EchoServer::new(backend))
        .serve_with_incoming_shutdown(TcpIncoming::from(listener).with_nodelay(Some(true)), async {
            drop(told_to_finish.await)
        })
        .await
        .context("the gRPC server failed")
}
