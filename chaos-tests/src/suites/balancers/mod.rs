//! `portolan-chaos balancers`: how many backends each load balancer needs for one latency objective, on real processes.
//!
//! Each strategy starts with the largest fleet and loses backends until it misses the objective.

mod plot;
mod rig;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use serde::Serialize;
use serde_json::{Value, json};

use self::rig::{Point, Rig};
use crate::clients::install::install;
use crate::clients::{Kind, cache};
use crate::runner::Installed;
use crate::runner::folder::RunFolder;
use crate::runner::run::{Interrupted, Interrupts};
use crate::terminal::Terminal;

/// The objective for the 99th percentile, in milliseconds. A failed call counts as infinitely slow.
const OBJECTIVE_MS: f64 = 600.0;
/// The fleet sizes. Six fast backends would be fully loaded.
const SIZES: [usize; 10] = [40, 32, 24, 20, 16, 12, 10, 9, 8, 7];
/// Load before the first measurement, in which clients open their connections. Envoy opens each on first use.
const WARM_UP: Duration = Duration::from_secs(6);
/// The Rust client's default must need at most this fraction of the backends that one connection per client needs.
const TARGET: f64 = 0.8;

/// The options of the benchmark.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// How long each fleet size is measured.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Directory for the plot.
    #[arg(long, value_name = "DIR", default_value = "report/balancers")]
    report: PathBuf,
}

/// A kind of client with a load balancing policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Strategy {
    PerConnection,
    GoRoundRobin,
    GoLeastRequest,
    EnvoyLeastRequest,
    RustTwoChoices,
    RustDefault,
}

impl Strategy {
    const ALL: [Self; 6] = [
        Self::PerConnection,
        Self::GoRoundRobin,
        Self::GoLeastRequest,
        Self::EnvoyLeastRequest,
        Self::RustTwoChoices,
        Self::RustDefault,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::PerConnection => "one connection per client",
            Self::GoRoundRobin => "grpc-go round robin",
            Self::GoLeastRequest => "grpc-go least request",
            Self::EnvoyLeastRequest => "Envoy least request",
            Self::RustTwoChoices => "Rust, two choices",
            Self::RustDefault => "Rust, default",
        }
    }

    fn kind(self) -> Kind {
        match self {
            Self::GoRoundRobin | Self::GoLeastRequest => Kind::GrpcGo,
            Self::EnvoyLeastRequest => Kind::Envoy,
            Self::PerConnection | Self::RustTwoChoices | Self::RustDefault => Kind::Rust,
        }
    }

    /// The `loadBalancer` field of the strategy's TrafficPolicy.
    fn policy(self) -> Value {
        match self {
            Self::GoRoundRobin => json!({"type": "RoundRobin"}),
            Self::RustTwoChoices => json!({"type": "LeastRequest", "leastRequest": {"choiceCount": 2}}),
            _ => json!({"type": "LeastRequest"}),
        }
    }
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
    strategy: &'static str,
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
    let all = tokio::select! {
        all = measure(&arguments, seed, terminal) => all?,
        () = interrupts.next() => return Err(Interrupted.into()),
    };
    for speeds in Speeds::ALL {
        terminal.say(&format!("\n{:<36}{:>10}{:>10}{:>10}", speeds.name(), "backends", "p99 ms", "max/mean"));
        for series in all.iter().filter(|series| series.speeds == speeds) {
            let figures = series.smallest().map_or_else(
                || format!("{:>10}", format!("over {}", SIZES[0])),
                |it| format!("{:>10}{:>10.0}{:>10.2}", it.backends, it.p99_ms, it.max_over_mean),
            );
            terminal.say(&format!("  {:<34}{figures}", series.strategy));
        }
    }
    let plot = report.join("balancers.svg");
    std::fs::write(&plot, plot::draw(&all)).with_context(|| format!("cannot write {}", plot.display()))?;
    let missed = missed(&all);
    missed.iter().for_each(|miss| terminal.say(&format!("target missed: {miss}")));
    terminal.say(&format!("plot: {}", plot.display()));
    terminal.say(&json!({"objectiveMs": OBJECTIVE_MS, "series": all, "missed": missed}).to_string());
    Ok(missed.is_empty())
}

async fn measure(arguments: &Arguments, seed: u64, terminal: &Terminal) -> anyhow::Result<Vec<Series>> {
    let (cache, mut installed) = (cache().map_err(anyhow::Error::msg)?, Installed::new());
    for (kind, recipe) in Strategy::ALL.iter().filter_map(|it| Some((it.kind(), it.kind().recipe()?))) {
        installed.insert(kind, install(recipe, &cache).await.with_context(|| format!("cannot install {kind}"))?);
    }
    let (installed, folder, mut all) = (&installed, RunFolder::create(&std::env::temp_dir())?, Vec::new());
    for strategy in Strategy::ALL {
        // Both start before either is measured, because starting takes most of the CPU.
        let start = |(speeds, seed)| Rig::start(strategy, speeds, installed, folder.path(), seed);
        let rigs = try_join_all(Speeds::ALL.into_iter().zip([seed, seed.wrapping_add(1)]).map(start)).await?;
        let sweep = async |(mut rig, speeds): (Rig, Speeds)| {
            rig.measure(SIZES[0], WARM_UP).await?;
            let mut points = Vec::new();
            for size in SIZES {
                let point = rig.measure(size, Duration::from_secs(arguments.seconds)).await?;
                let (what, p99) = (format!("{}, {}", strategy.name(), speeds.name()), point.p99_ms);
                terminal.say(&format!("{what}: p99 of {p99:.0} ms with {size}"));
                points.push(point);
                if p99 > OBJECTIVE_MS {
                    break;
                }
            }
            rig.stop().await;
            anyhow::Ok(Series { strategy: strategy.name(), speeds, points })
        };
        all.extend(try_join_all(rigs.into_iter().zip(Speeds::ALL).map(sweep)).await?);
    }
    Ok(all)
}

/// The targets that the Rust client's default misses.
fn missed(all: &[Series]) -> Vec<String> {
    let needs = |series: &Series| series.smallest().map_or(SIZES[0] + 1, |point| point.backends);
    let ours = all.iter().filter(|series| series.strategy == Strategy::RustDefault.name());
    let pairs = ours.flat_map(|ours| all.iter().filter(|it| it.speeds == ours.speeds).map(move |other| (ours, other)));
    let miss = |(ours, other): (&Series, &Series)| {
        let allowed = if other.strategy == Strategy::PerConnection.name() { TARGET } else { 1.0 };
        let (fleet, name) = (ours.speeds.name(), other.strategy);
        let (ours, other) = (needs(ours), needs(other));
        (ours as f64 > allowed * other as f64)
            .then(|| format!("with {fleet}, the default needs {ours} backends and {name} {other}"))
    };
    pairs.filter_map(miss).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(strategy: Strategy, speeds: Speeds, smallest: usize) -> Series {
        let point = |backends, p99_ms| Point { backends, p99_ms, max_over_mean: 1.0, calls: 1 };
        let points = vec![point(smallest, OBJECTIVE_MS), point(smallest - 1, f64::INFINITY)];
        Series { strategy: strategy.name(), speeds, points }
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
