//! Runs a drill: raises and renews its drain, monitors the federation, and then restores traffic.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use hyper::Method;
use portolan_core::catalog::what_if::model::{Case, Outcome};
use portolan_core::policy::drain::drill::Renewal;
use portolan_server::drill::LINGER;
use portolan_server::drill::model::Status;
use portolan_topology::duration::DurationText;
use portolan_topology::policy::Scope;
use serde_json::Value;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::monitor::{Abort, Monitor, SILENCE, Sample, percent};
use super::{Drill, PATH};
use crate::cli::admin_client::{At, Parameters, request};
use crate::cli::{output, what_if};

pub(super) const POLL: Duration = Duration::from_secs(1);
/// The timeouts of a read and of a write. A read can be retried before reports count as missing.
pub(super) const READ_LIMIT: Duration = Duration::from_secs(5);
const WRITE_LIMIT: Duration = Duration::from_secs(15);
/// How often utilization is checked, and how long the check may keep failing before the drill aborts.
pub(super) const OVERLOAD_EVERY: Duration = Duration::from_secs(3);
const OVERLOAD_LIMIT: Duration = Duration::from_secs(30);
/// How much longer the drain is held while its status shows calls, because that covers the last 10 s.
const OVERTIME: Duration = Duration::from_secs(15);
/// The number of samples before the drain. Every replica has been counted by the last.
const BASELINE_SAMPLES: usize = 3;
/// Traffic has returned once the scope has this much of its former share.
pub(super) const RETURNED: f64 = 0.8;

/// The record of a drill.
pub(super) struct Run {
    pub(super) monitor: Monitor,
    /// When each step began, and the percentage that it drained. 0 is the restore.
    pub(super) steps: Vec<(Duration, u32)>,
    pub(super) abort: Option<Abort>,
    /// The last sample before the restore.
    pub(super) drained: Option<Sample>,
    /// The calls that were still in the scope at the end, or that could not be ruled out.
    pub(super) staying: Option<String>,
    /// Why the drain could not be deleted.
    pub(super) unrestored: Option<String>,
    /// Whether the command waited for the traffic to return.
    pub(super) awaited_return: bool,
    /// The highest utilization of a drilled service, if any is known.
    pub(super) utilization: Option<f64>,
    pub(super) duration: Duration,
}

struct Session<'a> {
    drill: &'a Drill,
    scope: &'a Scope,
    id: u64,
    started: Instant,
    run: RefCell<Run>,
}

pub(super) struct Signals([Signal; 3]);

impl Signals {
    pub(super) fn new() -> std::io::Result<Self> {
        Ok(Self([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?]))
    }

    pub(super) async fn next(&mut self) {
        futures::future::select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

pub(super) async fn run(drill: &Drill, scope: &Scope, predicted: &Case) -> anyhow::Result<Run> {
    let mut signals = Signals::new()?;
    let start = serde_json::to_vec(&drill.start(scope))?;
    let started = ask(&drill.at, Method::POST, PATH, Parameters::default(), start, WRITE_LIMIT).await?;
    let id = started["id"].as_u64().context("the response has no drill ID")?;
    let run = RefCell::new(Run {
        monitor: Monitor::new(id, drill.abort_if_errors, drill.ignored.clone()),
        steps: Vec::new(),
        abort: None,
        drained: None,
        staying: None,
        unrestored: None,
        awaited_return: false,
        utilization: None,
        duration: Duration::ZERO,
    });
    let session = Session { drill, scope, id, started: Instant::now(), run };
    session.log("waiting for the load reports of every cluster");
    // The lease is renewed only while both watches run.
    let abort = tokio::select! {
        result = session.drain() => result.err(),
        abort = session.watch_reports() => Some(abort),
        abort = session.watch_overload(predicted) => Some(abort),
        () = signals.next() => Some(Abort::Other("interrupted".to_owned())),
    };
    session.restore(abort, &mut signals).await;
    Ok(Run { duration: session.started.elapsed(), ..session.run.into_inner() })
}

pub(super) async fn ask(
    at: &At,
    method: Method,
    path: &str,
    parameters: Parameters,
    body: Vec<u8>,
    limit: Duration,
) -> anyhow::Result<Value> {
    let answer = timeout(limit, at.answered(request(method, path, parameters, body.into())?)).await;
    answer.unwrap_or_else(|_| Err(anyhow!("{at}: no response within {} s", limit.as_secs())))
}

impl Session<'_> {
    fn log(&self, text: &str) {
        let _ = output::prompt(&format!("{:>6.1} s  {text}\n", self.started.elapsed().as_secs_f64()));
    }

    fn latest(&self) -> Option<Sample> {
        self.run.borrow().monitor.samples.last().cloned()
    }

    /// Takes the baseline, and then drains in steps until the time is up.
    async fn drain(&self) -> Result<(), Abort> {
        let (Drill { steps, duration, .. }, scope) = (self.drill, self.scope);
        let has_baseline = || self.run.borrow().monitor.samples.len() >= BASELINE_SAMPLES;
        self.hold(0, Duration::ZERO, self.started + 2 * SILENCE, has_baseline).await?;
        if !has_baseline() {
            let silent = self.run.borrow().monitor.silent(self.started.elapsed());
            let silent = silent.unwrap_or_else(|| self.drill.at.to_string());
            let reason = format!("no load reports from {silent}; to run without a cluster, use --ignore-cluster");
            return Err(Abort::MissingReports(reason));
        }
        self.run.borrow_mut().monitor.begin();
        if self.latest().is_none_or(|sample| sample.share(scope) <= 0.0) {
            return Err(Abort::Other(format!("no reported call goes to {scope}, so there is nothing to test")));
        }
        let (begun, length) = (Instant::now(), duration.0 / (2 * steps));
        for step in 1..=*steps {
            let percent = 100 * step / steps;
            self.run.borrow_mut().steps.push((self.started.elapsed(), percent));
            let until = begun + if step == *steps { duration.0 } else { length * step };
            self.hold(percent, length, until, || false).await?;
        }
        if !self.calls_stay().await {
            return Ok(());
        }
        let left = async {
            while self.calls_stay().await {
                sleep(POLL).await;
            }
        };
        tokio::select! {
            () = left => Ok(()),
            held = self.hold(100, length, Instant::now() + OVERTIME, || false) => held,
        }
    }

    /// Reads and records whether the scope has calls, or may have some.
    async fn calls_stay(&self) -> bool {
        let path = "/api/v1/policies/Drain/portolan-drill";
        let staying = match ask(&self.drill.at, Method::GET, path, Parameters::default(), Vec::new(), READ_LIMIT).await
        {
            Ok(drain) => drain["status"]["remainingRequestsPerSecond"].as_u64().filter(|rate| *rate > 0).map(|rate| {
                let mut conditions = drain["status"]["conditions"].as_array().into_iter().flatten();
                let why = conditions.find(|it| it["type"] == "Drained").and_then(|it| it["message"].as_str());
                format!("{rate} calls/s stay{}", why.map(|why| format!(": {why}")).unwrap_or_default())
            }),
            Err(error) => Some(format!("cannot read the drain: {error:#}")),
        };
        let mut run = self.run.borrow_mut();
        let unconfirmed = Some(run.monitor.unconfirmed.join("; ")).filter(|why| !why.is_empty());
        run.staying = staying.or(unconfirmed.map(|why| format!("not confirmed: {why}")));
        run.staying.is_some()
    }

    /// Keeps `drained` percent of the scope drained until `until`, or until `done`.
    async fn hold(&self, drained: u32, over: Duration, until: Instant, done: impl Fn() -> bool) -> Result<(), Abort> {
        let (lease, scope) = (&self.drill.lease, self.scope);
        let mut renew_at = if drained == 0 { self.started + lease.0 / 3 } else { Instant::now() };
        let mut log_at = Instant::now();
        loop {
            if renew_at <= Instant::now() {
                renew_at = Instant::now() + lease.0 / 3;
                let renewal = Renewal { percent: drained, over: DurationText(over), lease: *lease };
                let body = serde_json::to_vec(&renewal).unwrap_or_default();
                let renewed = self.write(Method::PUT, body).await;
                renewed.map_err(|error| Abort::Other(format!("cannot renew the drain: {error:#}")))?;
            }
            if let Some(sample) = self.latest().filter(|_| drained > 0 && log_at <= Instant::now()) {
                log_at = Instant::now() + SILENCE;
                let (share, rate, failed) = (percent(sample.share(scope)), sample.rate(), sample.failed_per_second);
                self.log(&format!(
                    "draining {drained}%: {scope} gets {share} of {rate:.0} calls/s; {failed:.1}/s fail"
                ));
            }
            if until <= Instant::now() || done() {
                return Ok(());
            }
            sleep_until(until.min(renew_at).min(Instant::now() + POLL / 4)).await;
        }
    }

    async fn write(&self, method: Method, body: Vec<u8>) -> anyhow::Result<Value> {
        ask(&self.drill.at, method, &format!("{PATH}/{}", self.id), Parameters::default(), body, WRITE_LIMIT).await
    }

    /// Reads the summaries once. Returns whether the drill's Drain exists.
    async fn poll(&self) -> anyhow::Result<bool> {
        let status = ask(&self.drill.at, Method::GET, PATH, Parameters::default(), Vec::new(), READ_LIMIT).await?;
        let status: Status = serde_json::from_value(status)?;
        let exists = status.id == Some(self.id);
        self.run.borrow_mut().monitor.observe(status, self.started.elapsed());
        Ok(exists)
    }

    async fn watch_reports(&self) -> Abort {
        loop {
            let exists = self.poll().await;
            if let Err(error) = &exists {
                self.log(&format!("cannot read the load reports: {error:#}"));
            }
            if matches!(exists, Ok(false)) && self.run.borrow().monitor.baseline.is_some() {
                return Abort::Other("the drain has expired or was deleted".to_owned());
            }
            if let Some(abort) = self.run.borrow().monitor.abort(self.started.elapsed()) {
                return abort;
            }
            sleep(POLL).await;
        }
    }

    /// Detects overload with a what-if query without changes, which compares the current demand with capacity.
    async fn watch_overload(&self, predicted: &Case) -> Abort {
        let was_healthy = predicted.services.iter().filter(|service| service.before.outcome < Outcome::OverCapacity);
        let was_healthy: std::collections::BTreeSet<_> = was_healthy.map(|service| &service.service).collect();
        let mut answered = Instant::now();
        loop {
            sleep(OVERLOAD_EVERY).await;
            let answer =
                ask(&self.drill.at, Method::GET, what_if::PATH, self.drill.question(), Vec::new(), OVERLOAD_LIMIT);
            let cases = match answer.await.and_then(|answer| what_if::parse(&answer, &self.drill.at)) {
                Ok(prediction) => prediction.cases,
                Err(_) if answered.elapsed() < OVERLOAD_LIMIT => continue,
                Err(error) => return Abort::MissingReports(format!("cannot read the utilization: {error:#}")),
            };
            answered = Instant::now();
            let mut run = self.run.borrow_mut();
            for service in cases.iter().flat_map(|case| &case.services).filter(|it| was_healthy.contains(&it.service)) {
                let (name, now) = (&service.service, service.after);
                run.utilization = run.utilization.into_iter().chain(now.utilization).reduce(f64::max);
                match (now.outcome, now.utilization) {
                    (Outcome::NoEndpoints, _) => {
                        return Abort::Overload(format!("{name} has clients without endpoints"));
                    }
                    (Outcome::OverCapacity, Some(utilization)) if utilization > 1.0 => {
                        return Abort::Overload(format!(
                            "{name} is at {} of a locality's capacity",
                            percent(utilization)
                        ));
                    }
                    (Outcome::OverCapacity, _) => {
                        return Abort::Overload(format!("{name} has clients that drop calls"));
                    }
                    _ => {}
                }
            }
        }
    }

    /// Deletes the drain and, after a complete drill, waits for the traffic to return. A signal interrupts both.
    async fn restore(&self, abort: Option<Abort>, signals: &mut Signals) {
        let (Drill { lease, restore_over, .. }, scope) = (self.drill, self.scope);
        abort.iter().for_each(|abort| self.log(&format!("aborting: {}", abort.reason())));
        let (complete, drained) = (abort.is_none(), self.latest());
        self.run.borrow_mut().steps.push((self.started.elapsed(), 0));
        let deleted = tokio::select! {
            deleted = self.write(Method::DELETE, Vec::new()) => deleted.map(drop),
            () = signals.next() => Err(anyhow!("interrupted")),
        };
        let unrestored =
            deleted.err().map(|error| format!("the drain expires within {lease}; cannot delete it: {error:#}"));
        self.log(unrestored.as_ref().unwrap_or(&format!("restoring {scope} over {restore_over}")));
        let baseline = self.run.borrow().monitor.baseline.as_ref().map_or(0.0, |sample| sample.share(scope));
        let returned = async {
            while self.latest().is_none_or(|sample| sample.share(scope) < RETURNED * baseline) {
                sleep(POLL).await;
                // A failure leaves the samples as they are, and the wait then times out.
                let _ = self.poll().await;
            }
        };
        let awaited_return = complete
            && unrestored.is_none()
            && tokio::select! {
                _ = timeout(restore_over.0 + LINGER - SILENCE, returned) => true,
                () = signals.next() => false,
            };
        let mut run = self.run.borrow_mut();
        (run.abort, run.drained, run.unrestored, run.awaited_return) = (abort, drained, unrestored, awaited_return);
    }
}
