//! A backend process: serves `Echo` calls on one address and replies with its name after a configured latency.
//!
//! It exits when the runner does. On request it shuts down gracefully, like a terminating Pod. A JSON line on
//! standard input changes its latency and makes it fail calls.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use portolan_workload::backend::{Backend, Behavior, CALL_TIMEOUT, Limits};
use portolan_workload::caller::Caller;

use crate::{lifeline, sockets};

/// The line that a backend prints once it is listening.
pub const LISTENING: &str = "listening";

/// The interval between attempts to reach the callee at startup.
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

/// Serves until standard input closes (immediate exit) or requests a graceful shutdown.
pub async fn run(options: Options) -> anyhow::Result<()> {
    run_with(options, Limits::default()).await
}

pub(crate) async fn run_with(options: Options, limits: Limits) -> anyhow::Result<()> {
    let latency = Duration::from_millis(options.latency_ms);
    let behavior = Arc::new(Mutex::new(Behavior { latency, ..Behavior::default() }));
    let changed = Arc::clone(&behavior);
    let finish_requested = lifeline::hold_reading(move |line| {
        if let Ok(behavior) = serde_json::from_str(line) {
            *changed.lock() = behavior;
        }
    });
    let callee = match (&options.calls, &options.bootstrap) {
        (Some(target), Some(bootstrap)) => Some(Caller::connect(target, bootstrap)?),
        _ => None,
    };
    if let Some(callee) = &callee {
        // Like a readiness probe, reports ready only once calls to the callee succeed.
        while callee.call(CALL_TIMEOUT).await.is_err() {
            tokio::time::sleep(TRY_EVERY).await;
        }
    }
    let backend = Backend::new(options.name, behavior, &limits, callee, crate::program::seed());
    let listener = sockets::listen(options.listen).with_context(|| format!("cannot listen on {}", options.listen))?;
    let mut stdout = std::io::stdout();
    writeln!(stdout, "{LISTENING}")
        .and_then(|()| stdout.flush())
        .context("cannot write the readiness line to standard output")?;
    backend.serve(listener, finish_requested).await.context("the gRPC server failed")
}
