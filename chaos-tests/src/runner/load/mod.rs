//! The load generator. Each client calls its service at a fixed rate without waiting for earlier calls (open loop), and
//! every call is recorded.
//!
//! Clients run in the runner's process or as piped child processes, and survive when their region is killed. Each has
//! its own channel to its cluster's control plane.

mod job;
mod log;
mod pace;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use portolan_workload::caller::{Caller, Sent, describe};
use portolan_workload::echo::CallReply;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::pace::Pace;
use crate::clients::piped::{GRACE, Piped};
use crate::measure::{BackendId, Call, ClientId};
use crate::poll::Poller;
use crate::runner::{ClientSite, RunPaths, Site, place};
use crate::scenario::{Demand, Job};

pub use log::{Live, Log};

/// How long a client may take until its first call succeeds.
const FIRST_CALL_WITHIN: Duration = Duration::from_secs(40);
/// The interval between attempts at the first call.
const TRY_EVERY: Duration = Duration::from_millis(100);

/// Looks up backends by name or address.
#[derive(Debug)]
pub struct Directory {
    by_name: HashMap<String, BackendId>,
    by_address: HashMap<SocketAddr, BackendId>,
}

impl Directory {
    /// Indexes all backends of `site`.
    #[must_use]
    pub fn new(site: &Site) -> Self {
        let ids = || (0..).map(BackendId);
        Self {
            by_name: site.backends.iter().map(|backend| backend.name.clone()).zip(ids()).collect(),
            by_address: site.backends.iter().map(|backend| backend.address).zip(ids()).collect(),
        }
    }
}

/// What makes a client's calls.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    Local(Caller),
    Piped(Piped),
}

/// A new channel in the runner's process, from the client's locality to the name `dial`.
pub(super) fn connect(client: &ClientSite, dial: &str, paths: &RunPaths) -> anyhow::Result<Caller> {
    Caller::connect(&format!("xds:///{dial}"), &paths.bootstrap(&place(&client.locality)))
}

impl Source {
    /// One call, and its attempts if the client reports them.
    pub(crate) async fn call(&self, timeout: Duration) -> (Result<CallReply, String>, Vec<Sent>) {
        match self {
            Self::Local(caller) => {
                let (result, attempts) = caller.call_observed(timeout).await;
                (result.map_err(|status| describe(&status)), attempts)
            }
            Self::Piped(piped) => (piped.call(timeout).await, Vec::new()),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Client {
    pub site: ClientSite,
    pub source: Source,
    /// When it makes its first call. With zero, it is connected before time 0.
    pub start: Duration,
    /// Multiplies its rates.
    pub scale: f64,
    /// The job that runs beside it, with its own channel.
    pub job: Option<(Job, Caller)>,
}

/// Clients that are connected and ready to start.
#[derive(Debug)]
pub struct Clients {
    callers: Vec<Client>,
    directory: Arc<Directory>,
}

/// Clients that are calling.
#[derive(Debug)]
pub struct Load {
    log: Arc<Log>,
    stop: CancellationToken,
    clients: TaskTracker,
    longest: Duration,
    /// The rate of each client, before scaling.
    rates: Vec<(ClientSite, watch::Sender<f64>)>,
}

impl Clients {
    /// Connects all clients, and waits until each has made a successful call.
    pub async fn connect(site: &Site, paths: &RunPaths) -> anyhow::Result<Self> {
        let local = |site: &ClientSite| {
            anyhow::Ok(Client {
                site: site.clone(),
                source: Source::Local(connect(site, &site.group.service.to_string(), paths)?),
                start: Duration::ZERO,
                scale: 1.0,
                job: None,
            })
        };
        Self::ready(site, site.clients.iter().map(local).collect::<Result<_, _>>()?).await
    }

    /// Waits until each client that starts at time 0 has made a successful call.
    pub(super) async fn ready(site: &Site, callers: Vec<Client>) -> anyhow::Result<Self> {
        try_join_all(callers.iter().filter(|client| client.start.is_zero()).map(first_call)).await?;
        Ok(Self { callers, directory: Arc::new(Directory::new(site)) })
    }

    /// Starts the load. `zero` is the run's time 0.
    #[must_use]
    pub fn start(self, zero: Instant) -> Load {
        let log = Arc::new(Log::new(zero));
        let stop = CancellationToken::new();
        let clients = TaskTracker::new();
        let longest = self.callers.iter().map(|client| client.site.group.timeout).max().unwrap_or_default();
        let count = self.callers.len().max(1) as f64;
        let mut rates = Vec::new();
        for (id, Client { site, source, start, scale, job }) in (0..).map(ClientId).zip(self.callers) {
            if let Some((job, caller)) = job {
                clients.spawn(stop.clone().run_until_cancelled_owned(job::run(job, caller, site.group.timeout, zero)));
            }
            let (rate, changes) = watch::channel(site.group.rate);
            // Staggers the clients evenly, so that they do not all call at the same instant.
            let pace = Pace { begin: zero + start, phase: f64::from(id.0) / count, scale, rate: changes };
            let calls = CallsOf {
                id,
                source,
                timeout: site.group.timeout,
                log: Arc::clone(&log),
                directory: Arc::clone(&self.directory),
            };
            let tracker = clients.clone();
            let calling = pace.run(move || drop(tracker.spawn(calls.clone().one())));
            clients.spawn(stop.clone().run_until_cancelled_owned(calling));
            rates.push((site, rate));
        }
        Load { log, stop, clients, longest, rates }
    }
}

async fn first_call(client: &Client) -> anyhow::Result<()> {
    let call = || async { client.source.call(client.site.group.timeout).await.0.map(drop) };
    Poller::new(FIRST_CALL_WITHIN, TRY_EVERY).retry(call).await.map_err(|error| {
        let (service, locality) = (&client.site.group.service, &client.site.locality);
        let within = FIRST_CALL_WITHIN.as_secs();
        anyhow::anyhow!("no call from {locality} to {service} succeeded within {within} s; last error: {error}")
    })
}

impl Load {
    /// The calls so far.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    pub(super) fn set(&self, demand: &Demand) {
        for (_, rate) in self.rates.iter().filter(|(site, _)| demand.applies_to(&site.group.service, &site.locality)) {
            rate.send_replace(demand.rate);
        }
    }

    /// Stops making calls, and waits for those in flight.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.clients.close();
        // A call that outlives twice its deadline is a client bug, and is missing from the record.
        let _ = tokio::time::timeout(self.longest * 2 + GRACE, self.clients.wait()).await;
    }
}

#[derive(Debug, Clone)]
struct CallsOf {
    id: ClientId,
    source: Source,
    timeout: Duration,
    log: Arc<Log>,
    directory: Arc<Directory>,
}

impl CallsOf {
    async fn one(self) {
        let start = Instant::now();
        let (result, attempts) = self.source.call(self.timeout).await;
        let end = Instant::now();
        let sent_to = |sent: &Sent| self.directory.by_address.get(&sent.address).copied();
        let called = |name: &str| self.directory.by_name.get(name).copied();
        let backend = attempts.last().and_then(sent_to);
        let (backend, callee, ok) = match &result {
            Ok(reply) => (called(&reply.backend).or(backend), called(&reply.callee), true),
            Err(_) => (backend, None, false),
        };
        let call = Call {
            client: self.id,
            start: self.log.since_zero(start),
            sent: self.log.since_zero(attempts.last().map_or(start, |sent| sent.at)),
            end: self.log.since_zero(end),
            backend,
            callee,
            ok,
        };
        // An attempt ends, at the latest, when the next one is sent.
        let earlier = attempts.windows(2).filter_map(|pair| {
            let at = [pair[0].at, pair[1].at].map(|at| self.log.since_zero(at));
            sent_to(&pair[0]).map(|backend| (backend, at[0], at[1]))
        });
        self.log.push(call, earlier, result.err());
    }
}
