//! A backend process: serves `Echo` calls on one address and replies with its name after a configured latency.
//!
//! It exits when the runner does. On request it shuts down gracefully, like a terminating Pod. A JSON line on
//! standard input changes its latency and makes it fail calls.

pub(crate) mod load_report;
mod queue;

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};
use tower::util::MapResponseLayer;

use self::queue::Queue;
use crate::caller::Caller;
use crate::echo::echo_server::{Echo, EchoServer};
use crate::echo::{CallReply, CallRequest};
use crate::method::{METHOD, Method, Quota};
use crate::{lifeline, sockets};

/// The line that a backend prints once it is listening.
pub const LISTENING: &str = "listening";

/// The header of the runner's own calls, which bypass the queue and the callee. Its value, in `0..1`, replaces the random
/// draw that decides whether the call fails.
pub(crate) const PROBE: &str = "x-chaos-probe";

/// The deadline of a backend's own calls.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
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

/// The options of a backend with finite capacity.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Limits {
    /// The calls per second that it can serve. It then prints an empty line for each call that arrives.
    #[arg(long)]
    capacity: Option<f64>,
    /// How many calls may wait for capacity.
    #[arg(long, default_value_t = 0)]
    queue: u32,
    /// Report utilization in ORCA trailers.
    #[arg(long)]
    orca: bool,
    /// Work on this many calls at a time, each for a random time whose mean is the latency. The others wait.
    #[arg(long)]
    workers: Option<usize>,
}

/// What the runner can change while a backend runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Behavior {
    pub latency: Duration,
    /// The fraction of calls that fail.
    pub errors: f64,
    /// Their gRPC status code.
    pub code: i32,
    /// Whether only writes fail.
    #[serde(default)]
    pub writes_only: bool,
}

struct Backend {
    name: String,
    behavior: Arc<Mutex<Behavior>>,
    random: Mutex<StdRng>,
    queue: Option<Mutex<Queue>>,
    quota: Mutex<Quota>,
    orca: bool,
    workers: Option<Semaphore>,
    callee: Option<Caller>,
    /// Cloned by each call in flight, so its reference count tracks their number.
    open: Arc<()>,
}

#[tonic::async_trait]
impl Echo for Backend {
    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallReply>, Status> {
        let open = Arc::clone(&self.open);
        let probe: Option<f64> = request.metadata().get(PROBE).and_then(|draw| draw.to_str().ok()?.parse().ok());
        let method = request.metadata().get(METHOD).and_then(|json| serde_json::from_slice(json.as_bytes()).ok());
        let (method, mut start): (Method, _) = (method.unwrap_or_default(), Instant::now());
        if method.quota.is_some_and(|quota| !self.quota.lock().admits(quota, start)) {
            return Err(Status::resource_exhausted("the quota is used up"));
        }
        if let (Some(queue), None) = (&self.queue, probe) {
            // Reports the arrival: stock clients do not say which backend failed a call. Errors are ignored,
            // because stdin closes too if the runner has exited.
            drop(writeln!(std::io::stdout()));
            start = queue.lock().admit(start).ok_or_else(|| Status::resource_exhausted("the queue is full"))?;
        }
        let behavior = *self.behavior.lock();
        if let Some(workers) = &self.workers {
            let _worker = workers.acquire().await;
            // The mean of two draws has a long tail, but few calls that take no time.
            let work: f64 = (0..2).map(|_| exponential(&mut self.random.lock()) / 2.0).sum();
            tokio::time::sleep(behavior.latency.mul_f64(work)).await;
        } else {
            // Simulates work. The caller enforces the deadline.
            tokio::time::sleep_until(start + method.latency.unwrap_or(behavior.latency)).await;
        }
        let affected = !behavior.writes_only || method.writes || probe.is_some();
        if affected && probe.unwrap_or_else(|| self.random.lock().random()) < behavior.errors {
            return Err(Status::new(Code::from(behavior.code), "injected error"));
        }
        if method.not_found > 0.0 && self.random.lock().random::<f64>() < method.not_found {
            return Err(Status::not_found("no such key"));
        }
        let callee = match (&self.callee, probe) {
            (Some(caller), None) => caller.call(CALL_TIMEOUT).await?.backend,
            _ => String::new(),
        };
        let mut report = load_report::report(Arc::strong_count(&open) - 1);
        if let Some(queue) = self.queue.as_ref().filter(|_| self.orca) {
            (report.rps_fractional, report.cpu_utilization) = queue.lock().load(Instant::now());
        }
        let mut response = Response::new(CallReply { backend: self.name.clone(), callee });
        response.extensions_mut().insert(report);
        Ok(response)
    }
}

/// A draw from the exponential distribution with a mean of 1.
pub(crate) fn exponential(random: &mut StdRng) -> f64 {
    -(1.0 - random.random::<f64>()).ln()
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
    let backend = Backend {
        name: options.name,
        behavior,
        random: Mutex::new(StdRng::seed_from_u64(crate::program::seed())),
        queue: limits.capacity.map(|capacity| Mutex::new(Queue::new(capacity, limits.queue))),
        quota: Mutex::default(),
        orca: limits.orca,
        workers: limits.workers.map(Semaphore::new),
        callee,
        open: Arc::default(),
    };
    let listener = sockets::listen(options.listen).with_context(|| format!("cannot listen on {}", options.listen))?;
    let mut stdout = std::io::stdout();
    writeln!(stdout, "{LISTENING}")
        .and_then(|()| stdout.flush())
        .context("cannot write the readiness line to standard output")?;
    tonic::transport::Server::builder()
        .layer(MapResponseLayer::new(load_report::attach))
        .add_service(EchoServer::new(backend))
        .serve_with_incoming_shutdown(TcpIncoming::from(listener).with_nodelay(Some(true)), async {
            drop(finish_requested.await)
        })
        .await
        .context("the gRPC server failed")
}
