//! Keeps the load summaries of a drill, and decides when to abort it. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_core::catalog::what_if::model::Figures;
use portolan_server::drill::model::{AddedErrors, LoadSummary, Status};
use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::policy::Scope;

use crate::cli::what_if::render::names;

/// A cluster's reports are missing once its latest summary is this old.
pub(super) const SILENCE: Duration = Duration::from_secs(10);
/// Reports also count as missing if a rate of at least [`STEADY_RATE`] calls a second falls below this fraction.
const REMAINDER: f64 = 0.1;
const STEADY_RATE: f64 = 5.0;

/// Why a drill ended early.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Abort {
    Errors(String),
    Overload(String),
    MissingReports(String),
    /// Ctrl-C, a failed write, or a drain that expired or was deleted.
    Other(String),
}

impl Abort {
    pub(super) fn reason(&self) -> &str {
        let (Self::Errors(reason) | Self::Overload(reason) | Self::MissingReports(reason) | Self::Other(reason)) = self;
        reason
    }
}

/// The traffic of all clusters at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Sample {
    pub(super) at: Duration,
    /// Requests per second.
    pub(super) destinations: BTreeMap<Locality, f64>,
    pub(super) failed_per_second: f64,
}

impl Sample {
    pub(super) fn rate(&self) -> f64 {
        self.destinations.values().fold(0.0, |sum, rate| sum + rate)
    }

    pub(super) fn share(&self, scope: &Scope) -> f64 {
        let inside = self.destinations.iter().filter(|(locality, _)| scope.contains(locality));
        Figures::share_of(inside.map(|(_, rate)| rate).sum(), self.rate())
    }

    /// The share of each group of destinations.
    pub(super) fn shares(&self, group: impl Fn(&Locality) -> String) -> BTreeMap<String, f64> {
        let (mut shares, total) = (BTreeMap::new(), self.rate());
        for (locality, rate) in &self.destinations {
            *shares.entry(group(locality)).or_default() += Figures::share_of(*rate, total);
        }
        shares
    }
}

#[derive(Debug)]
struct Seen {
    at: Duration,
    load: LoadSummary,
    /// The cluster's request rate and number of reporting replicas before the drain.
    baseline: Option<(f64, u32)>,
}

#[derive(Debug, Default)]
pub(super) struct Monitor {
    id: u64,
    /// The largest allowed rise of an error ratio.
    limit: f64,
    ignored: Vec<ClusterName>,
    clusters: BTreeMap<ClusterName, Option<Seen>>,
    /// The samples taken while every cluster had a recent summary.
    pub(super) samples: Vec<Sample>,
    /// The last sample before the drain.
    pub(super) baseline: Option<Sample>,
    /// The largest rise of an error ratio so far.
    pub(super) worst: Option<(ClusterName, AddedErrors)>,
    /// By the latest status, why the scope may have calls that no rate shows.
    pub(super) unconfirmed: Vec<String>,
}

impl Monitor {
    pub(super) fn new(id: u64, limit: f64, ignored: Vec<ClusterName>) -> Self {
        Self { id, limit, ignored, ..Self::default() }
    }

    pub(super) fn clusters(&self) -> usize {
        self.clusters.len()
    }

    /// Records a status that was read at `now`.
    pub(super) fn observe(&mut self, status: Status, now: Duration) {
        self.unconfirmed.clear();
        for listed in status.clusters.into_iter().filter(|listed| !self.ignored.contains(&listed.cluster)) {
            self.unconfirmed.extend(listed.unconfirmed);
            let seen = self.clusters.entry(listed.cluster.clone()).or_default();
            let Some(load) = listed.load.filter(|load| load.drill == self.id) else { continue };
            if let Some(errors) = &load.added_errors
                && self.worst.as_ref().is_none_or(|(_, worst)| errors.added() > worst.added())
            {
                self.worst = Some((listed.cluster, errors.clone()));
            }
            let at = now.saturating_sub(Duration::from_millis(listed.age_ms.unwrap_or_default()));
            *seen = Some(Seen { at, load, baseline: seen.as_ref().and_then(|seen| seen.baseline) });
        }
        if self.silent(now).is_none() {
            let mut sample = Sample { at: now, ..Sample::default() };
            for Seen { load, .. } in self.clusters.values().flatten() {
                for (locality, rate) in &load.destinations {
                    *sample.destinations.entry(locality.clone()).or_default() += rate;
                }
                sample.failed_per_second += load.failed_per_second;
            }
            self.samples.push(sample);
        }
    }

    /// Makes the latest summaries the baseline.
    pub(super) fn begin(&mut self) {
        self.baseline = self.samples.last().cloned();
        for seen in self.clusters.values_mut().flatten() {
            seen.baseline = Some((seen.load.rate(), seen.load.replicas));
        }
    }

    /// The clusters without a recent summary.
    pub(super) fn silent(&self, now: Duration) -> Option<String> {
        let silent = self.clusters.iter().filter(|(_, seen)| seen.as_ref().is_none_or(|it| it.at + SILENCE <= now));
        names(silent.map(|(cluster, _)| cluster))
    }

    /// The largest rise of an error ratio, and whether it is above the limit.
    pub(super) fn errors(&self) -> Option<(String, bool)> {
        let (cluster, errors) = self.worst.as_ref()?;
        let service = errors.service.as_ref().map_or("all services".to_owned(), ToString::to_string);
        let (from, to) = (percent(errors.baseline), percent(errors.ratio));
        Some((
            format!("errors of {service} rose from {from} to {to} for clients in {cluster}"),
            errors.added() > self.limit,
        ))
    }

    /// The reason to abort at `now`. Before the baseline, reports are not expected yet.
    pub(super) fn abort(&self, now: Duration) -> Option<Abort> {
        if let Some((errors, true)) = self.errors() {
            return Some(Abort::Errors(errors));
        }
        self.baseline.as_ref()?;
        let silent = self.silent(now).map(|it| format!("no load reports from {it} for {} s", SILENCE.as_secs()));
        let incomplete = |(cluster, seen): (&ClusterName, &Option<Seen>)| {
            let Seen { load, baseline, .. } = seen.as_ref()?;
            let (rate, replicas) = (*baseline)?;
            if load.replicas < replicas {
                return Some(format!("only {} of {replicas} replicas of {cluster} report", load.replicas));
            }
            (rate >= STEADY_RATE && load.rate() < REMAINDER * rate).then(|| {
                format!("the clients in {cluster} report {:.0} calls a second, down from {rate:.0}", load.rate())
            })
        };
        silent.or_else(|| self.clusters.iter().find_map(incomplete)).map(Abort::MissingReports)
    }
}

/// Formats a fraction as a percentage with at most two decimals.
pub(super) fn percent(fraction: f64) -> String {
    let digits = if fraction < 0.01 { 1e4 } else { 1e3 };
    format!("{}%", (fraction * digits).round() / (digits / 100.0))
}

#[cfg(test)]
mod tests {
    use portolan_server::drill::model::ClusterLoad;

    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Three clusters: `a` is healthy, `b` is modified by `change`, and `old` sends no summary.
    fn status(change: impl FnOnce(&mut u64, &mut LoadSummary)) -> Status {
        let at = Locality { region: "r".parse().unwrap(), zone: None, cluster: "a".parse().unwrap() };
        let healthy = LoadSummary { drill: 7, replicas: 2, destinations: vec![(at, 100.0)], ..LoadSummary::default() };
        let (mut age, mut load) = (0, healthy.clone());
        change(&mut age, &mut load);
        let clusters = [("a", Some(0), Some(healthy)), ("b", Some(age), Some(load)), ("old", None, None)];
        let clusters = clusters.map(|(name, age_ms, load)| ClusterLoad {
            cluster: name.parse().unwrap(),
            age_ms,
            load,
            unconfirmed: None,
        });
        Status { id: Some(7), clusters: clusters.into() }
    }

    fn started() -> Monitor {
        let mut monitor = Monitor::new(7, 0.01, vec!["old".parse().unwrap()]);
        monitor.observe(status(|_, _| ()), seconds(3));
        monitor.begin();
        monitor
    }

    fn abort_after(change: impl FnOnce(&mut u64, &mut LoadSummary)) -> Option<String> {
        let mut monitor = started();
        monitor.observe(status(change), seconds(20));
        monitor.abort(seconds(20)).map(|abort| abort.reason().to_owned())
    }

    #[test]
    fn there_is_no_sample_until_every_cluster_reports() {
        let mut monitor = Monitor::new(7, 0.01, Vec::new());
        monitor.observe(status(|_, load| load.drill = 6), seconds(3));
        assert_eq!((monitor.samples.len(), monitor.silent(seconds(3))), (0, Some("b, old".to_owned())));
        assert_eq!(monitor.abort(seconds(3)), None);
        assert_eq!(started().baseline.unwrap().rate(), 200.0);
    }

    #[test]
    fn errors_above_the_limit_abort() {
        let errors = |ratio| Some(AddedErrors { service: None, baseline: 0.2, ratio });
        assert_eq!(abort_after(|_, load| load.added_errors = errors(0.209)), None);
        let abort = abort_after(|_, load| load.added_errors = errors(0.215));
        assert_eq!(abort.unwrap(), "errors of all services rose from 20% to 21.5% for clients in b");
    }

    #[test]
    fn missing_reports_abort() {
        assert_eq!(abort_after(|age, _| *age = 9_000), None);
        assert_eq!(abort_after(|age, _| *age = 10_000).unwrap(), "no load reports from b for 10 s");
        assert_eq!(abort_after(|_, load| load.replicas = 1).unwrap(), "only 1 of 2 replicas of b report");
        let abort = abort_after(|_, load| load.destinations.clear());
        assert_eq!(abort.unwrap(), "the clients in b report 0 calls a second, down from 100");
        let unreachable = started().abort(seconds(13)).unwrap();
        assert_eq!(unreachable, Abort::MissingReports("no load reports from a, b for 10 s".to_owned()));
    }
}
