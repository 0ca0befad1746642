//! `portolan-chaos balancers`: how many backends each load balancer needs for one latency objective, on real processes.
//!
//! Each strategy starts with the largest fleet and loses backends until it misses the objective.

mod packages;
mod plot;
mod rig;
mod strategy;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use serde::Serialize;
use serde_json::json;

use self::packages::Figures;
use self::rig::{Point, Rig};
use self::strategy::Strategy;
use crate::clients::Kind;
use crate::runner::folder::RunFolder;
use crate::runner::run::{Interrupted, Interrupts};
use crate::terminal::Terminal;

/// The objective for the 99th percentile, in milliseconds. A failed call counts as infinitely slow.
const OBJECTIVE_MS: f64 = 600.0;
/// The fleet sizes. Six fast backends would be fully loaded.
const SIZES: [usize; 10] = [40, 32, 24, 20, 16, 12, 10, 9, 8, 7];
/// Load before the first measurement, in which clients open their connections. Envoy opens each on first use, and
/// weighted round robin ignores the reports of the first 10 s.
const WARM_UP: Duration = Duration::from_secs(10);
/// The Rust client's default must need at most this fraction of the backends that one connection per client needs.
const TARGET: f64 = 0.8;
/// With slow backends, a package must need at most this fraction of those that its library's stock policy needs.
const PACKAGE_TARGET: f64 = 0.75;

/// The options of the benchmark.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// Only the strategies of these clients. Default: all.
    #[arg(long, value_name = "KIND,…", value_delimiter = ',')]
    clients: Vec<Kind>,
    /// How long each fleet size is measured.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Only compare the packages with the stock policies: in a rollout, in CPU time, and beside a failing backend.
    #[arg(long)]
    no_sizes: bool,
    /// Directory for the plot.
    #[arg(long, value_name = "DIR", default_value = "report/balancers")]
    report: PathBuf,
}

/// The speeds of the backends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Speeds {
    Equal,
    /// Every fourth backend takes twice as long.
    SomeSlow,
}

impl Speeds {
    const ALL: [Self; 2] = [Self::Equal, Self::SomeSlow];

    fn name(self) -> &'static str {
        match self {
            Self::Equal => "equal backends",
            Self::SomeSlow => "every fourth backend at half speed",
        }
    }

    /// The service time of the backend with this index, as a multiple of a fast backend's.
    fn slowness(self, backend: usize) -> u32 {
        if self == Self::SomeSlow && backend % 4 == 3 { 2 } else { 1 }
    }
}

/// One strategy's results on one kind of fleet.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Series {
    strategy: Strategy,
    speeds: Speeds,
    /// In descending order of fleet size, up to the first size that misses the objective.
    points: Vec<Point>,
}

impl Series {
    /// The smallest fleet that meets the objective.
    fn smallest(&self) -> Option<&Point> {
        self.points.iter().rfind(|point| point.p99_ms <= OBJECTIVE_MS)
    }
}

/// Runs the benchmark; returns whether the targets are met.
pub(crate) async fn run(arguments: Arguments, seed: u64, terminal: &Terminal) -> anyhow::Result<bool> {
    let report = &arguments.report;
    std::fs::create_dir_all(report).with_context(|| format!("cannot create {}", report.display()))?;
    let mut interrupts = Interrupts::new()?;
    let (all, figures) = tokio::select! {
        all = measure(&arguments, seed, terminal) => all?,
        () = interrupts.next() => return Err(Interrupted.into()),
    };
    for speeds in Speeds::ALL.into_iter().filter(|_| !all.is_empty()) {
        terminal.say(&format!("\n{:<36}{:>10}{:>10}{:>10}", speeds.name(), "backends", "p99 ms", "max/mean"));
        for series in all.iter().filter(|series| series.speeds == speeds) {
            let figures = series.smallest().map_or_else(
                || format!("{:>10}", format!("over {}", series.strategy.sizes()[0])),
                |it| format!("{:>10}{:>10.0}{:>10.2}", it.backends, it.p99_ms, it.max_over_mean),
            );
            terminal.say(&format!("  {:<34}{figures}", series.strategy.name()));
        }
    }
    if !figures.is_empty() {
        terminal.say(&format!("\n{:<36}{:>16}{:>16}{:>16}", "packages", "rollout p99 ms", "CPU µs/call", "failed %"));
    }
    for Figures { strategy, rollout_p99_ms, cpu_microseconds_per_call: cpu, failed_percent } in &figures {
        terminal.say(&format!("  {strategy:<34}{rollout_p99_ms:>16.0}{cpu:>16.0}{failed_percent:>16.2}"));
    }
    let plot = report.join("balancers.svg");
    std::fs::write(&plot, plot::draw(&all)).with_context(|| format!("cannot write {}", plot.display()))?;
    let mut missed = missed(&all);
    missed.extend(figures.as_chunks().0.iter().flat_map(|[stock, package]| packages::missed(stock, package)));
    missed.iter().for_each(|miss| terminal.say(&format!("target missed: {miss}")));
    terminal.say(&format!("plot: {}", plot.display()));
    terminal
        .say(&json!({"objectiveMs": OBJECTIVE_MS, "series": all, "packages": figures, "missed": missed}).to_string());
    Ok(missed.is_empty())
}

async fn measure(arguments: &Arguments, seed: u64, terminal: &Terminal) -> anyhow::Result<(Vec<Series>, Vec<Figures>)> {
    let is_chosen = |it: &Strategy| arguments.clients.is_empty() || arguments.clients.contains(&it.kind());
    let strategies = Vec::from_iter(Strategy::ALL.into_iter().filter(is_chosen));
    // A missing tool is reported before the first measurement.
    for strategy in &strategies {
        strategy.install().await?;
    }
    let (folder, mut all, mut figures) = (RunFolder::create(&std::env::temp_dir())?, Vec::new(), Vec::new());
    for strategy in strategies {
        let sizes = strategy.sizes();
        let start = |(speeds, seed)| Rig::start(strategy, strategy.policy(), (speeds, sizes[0]), folder.path(), seed);
        let sweep = async |(mut rig, speeds): (Rig, Speeds)| {
            rig.measure(sizes[0], WARM_UP).await?;
            let mut points = Vec::new();
            for &size in sizes {
                let point = rig.measure(size, Duration::from_secs(arguments.seconds)).await?;
                let (what, p99) = (format!("{}, {}", strategy.name(), speeds.name()), point.p99_ms);
                terminal.say(&format!("{what}: p99 of {p99:.0} ms with {size}"));
                points.push(point);
                if p99 > OBJECTIVE_MS {
                    break;
                }
            }
            rig.stop().await;
            anyhow::Ok(Series { strategy, speeds, points })
        };
        // Two fleets of Envoys or Python clients would saturate two cores.
        let at_once = if matches!(strategy.kind(), Kind::Envoy | Kind::Grpcio) { 1 } else { 2 };
        for fleets in Speeds::ALL.chunks(at_once).filter(|_| !arguments.no_sizes) {
            // All start before any is measured, because starting takes most of the CPU.
            let rigs = try_join_all(fleets.iter().copied().zip([seed, seed.wrapping_add(1)]).map(&start)).await?;
            all.extend(try_join_all(rigs.into_iter().zip(fleets.iter().copied()).map(&sweep)).await?);
        }
        if let Some(stock) = strategy.stock() {
            figures.extend(packages::compare(stock, strategy, folder.path(), seed).await?);
        }
    }
    Ok((all, figures))
}

/// The most backends that `ours` may need, as a fraction of those that `other` needs.
fn allowed(ours: Strategy, other: Strategy, speeds: Speeds) -> Option<f64> {
    match (ours, other) {
        (Strategy::RustDefault, Strategy::PerConnection) => Some(TARGET),
        // The packages have the same algorithm, and weighted round robin needs reports from the servers.
        (Strategy::RustDefault, _) if other.stock().is_none() && other != Strategy::PythonWeighted => Some(1.0),
        _ if ours.stock() == Some(other) => Some(if speeds == Speeds::Equal { 1.0 } else { PACKAGE_TARGET }),
        _ => None,
    }
}

/// The targets for the size of the fleet that are missed.
fn missed(all: &[Series]) -> Vec<String> {
    let needs = |series: &Series| series.smallest().map_or(series.strategy.sizes()[0] + 1, |point| point.backends);
    let pairs = all.iter().flat_map(|ours| all.iter().filter(|it| it.speeds == ours.speeds).map(move |it| (ours, it)));
    let miss = |(ours, other): (&Series, &Series)| {
        let allowed = allowed(ours.strategy, other.strategy, ours.speeds)?;
        let subject = if ours.strategy == Strategy::RustDefault { "the default" } else { ours.strategy.name() };
        let (fleet, name) = (ours.speeds.name(), other.strategy.name());
        let (ours, other) = (needs(ours), needs(other));
        (ours as f64 > allowed * other as f64)
            .then(|| format!("with {fleet}, {subject} needs {ours} backends and {name} {other}"))
    };
    pairs.filter_map(miss).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(strategy: Strategy, speeds: Speeds, smallest: usize) -> Series {
        let point = |backends, p99_ms| Point { backends, p99_ms, max_over_mean: 1.0, calls: 1 };
        let points = vec![point(smallest, OBJECTIVE_MS), point(smallest - 1, f64::INFINITY)];
        Series { strategy, speeds, points }
    }

    #[test]
    fn a_package_must_save_a_quarter_beside_slow_backends_and_cost_none_otherwise() {
        for (speeds, most) in [(Speeds::SomeSlow, 9), (Speeds::Equal, 12)] {
            let stock = || series(Strategy::GoLeastRequest, speeds, 12);
            let misses = |needs| missed(&[stock(), series(Strategy::GoPackage, speeds, needs)]).len();
            assert_eq!((misses(most), misses(most + 1)), (0, 1), "{speeds:?}");
        }
    }

    #[test]
    fn the_default_must_save_a_fifth_and_trail_no_peer_on_the_same_fleet() {
        let results = |per_connection, envoy| {
            [
                series(Strategy::RustDefault, Speeds::Equal, 8),
                series(Strategy::PerConnection, Speeds::Equal, per_connection),
                series(Strategy::EnvoyLeastRequest, Speeds::Equal, envoy),
                series(Strategy::GoRoundRobin, Speeds::SomeSlow, 7),
            ]
        };
        assert_eq!(missed(&results(10, 8)), [""; 0]);
        assert_eq!(
            missed(&results(9, 7)),
            [
                "with equal backends, the default needs 8 backends and one connection per client 9",
                "with equal backends, the default needs 8 backends and Envoy least request 7",
            ]
        );
    }
}
