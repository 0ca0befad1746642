//! The server side: replies to `Echo` calls with its name, after a latency and with errors that the runner sets.

pub mod load_report;
mod queue;
mod workers;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Code, Request, Response, Status};
use tower::util::MapResponseLayer;

use self::queue::Queue;
use self::workers::Workers;
use crate::caller::Caller;
use crate::echo::echo_server::{Echo, EchoServer};
use crate::echo::{CallReply, CallRequest};
use crate::method::{METHOD, Method, Quota};

/// The header of the runner's own calls, which bypass the queue and the callee. Its value, in `0..1`, replaces the random
/// draw that decides whether the call fails.
pub const PROBE: &str = "x-chaos-probe";

/// The deadline of a backend's own calls.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The options of a backend with finite capacity.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Limits {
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
pub struct Behavior {
    /// The delay before each reply.
    pub latency: Duration,
    /// The fraction of calls that fail.
    pub errors: f64,
    /// Their gRPC status code.
    pub code: i32,
    /// Whether only writes fail.
    #[serde(default)]
    pub writes_only: bool,
}

/// One endpoint of a service.
pub struct Backend {
    name: String,
    behavior: Arc<Mutex<Behavior>>,
    random: Mutex<StdRng>,
    queue: Option<Mutex<Queue>>,
    quota: Mutex<Quota>,
    orca: bool,
    workers: Option<Workers>,
    callee: Option<Caller>,
    /// Cloned by each call in flight, so its reference count tracks their number.
    open: Arc<()>,
}

impl Backend {
    /// A backend that follows `behavior` as it changes, and calls `callee` once per request.
    #[must_use]
    pub fn new(
        name: String,
        behavior: Arc<Mutex<Behavior>>,
        limits: &Limits,
        callee: Option<Caller>,
        seed: u64,
    ) -> Self {
        Self {
            name,
            behavior,
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            queue: limits.capacity.map(|capacity| Mutex::new(Queue::new(capacity, limits.queue))),
            quota: Mutex::default(),
            orca: limits.orca,
            workers: limits.workers.map(Workers::new),
            callee,
            open: Arc::default(),
        }
    }

    /// Serves until `finish` completes, and then waits for the calls in flight.
    pub fn serve(
        self,
        listener: TcpListener,
        finish: oneshot::Receiver<()>,
    ) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let server =
            Server::builder().layer(MapResponseLayer::new(load_report::attach)).add_service(EchoServer::new(self));
        Box::pin(server.serve_with_incoming_shutdown(incoming, async { drop(finish.await) }))
    }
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
            // The mean of two draws has a long tail, but few calls that take no time.
            let work: f64 = (0..2).map(|_| exponential(&mut self.random.lock()) / 2.0).sum();
            workers.work(behavior.latency.mul_f64(work)).await;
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
        } else if let Some(workers) = self.workers.as_ref().filter(|_| self.orca) {
            (report.rps_fractional, report.cpu_utilization) = workers.load();
        }
        let mut response = Response::new(CallReply { backend: self.name.clone(), callee });
        response.extensions_mut().insert(report);
        Ok(response)
    }
}

/// A draw from the exponential distribution with a mean of 1.
pub fn exponential(random: &mut StdRng) -> f64 {
    -(1.0 - random.random::<f64>()).ln()
}
