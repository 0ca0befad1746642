//! `portolan-chaos simulate`: measures how long a change takes to reach every cluster of a large fleet, and the gossip
//! bandwidth per control plane. Time and network are simulated.

mod fleet;

use std::process::ExitCode;
use std::time::Duration;

use indicatif::ProgressBar;
use serde::Serialize;

use crate::measure::percentile;
use crate::terminal::{Terminal, Tone};
use fleet::{Fleet, Measured};

/// What is to be simulated.
#[derive(Debug, Clone, clap::Args)]
pub struct Arguments {
    /// Number of clusters.
    #[arg(long, value_name = "NUMBER", default_value_t = 100, value_parser = clap::value_parser!(u16).range(2..=256))]
    clusters: u16,
    /// Number of services in each cluster.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    services: u16,
    /// Calls per second to each service in each cluster, at random times.
    #[arg(long, value_name = "RATE", default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=1000))]
    demand: u16,
    /// Endpoint changes per second in the whole fleet [default: each waits for the one before it].
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Number of endpoint changes.
    #[arg(long, value_name = "NUMBER", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    changes: u32,
    /// Random seed. Without --demand and --rate, the same seed gives the same results.
    #[arg(long, value_name = "NUMBER", default_value_t = 7)]
    seed: u64,
}

/// The results, printed as JSON on the last line of the output.
#[derive(Debug, Serialize)]
struct Figures {
    clusters: u16,
    services: u16,
    changes: u32,
    seed: u64,
    change_everywhere_p50_ms: u64,
    change_everywhere_p99_ms: u64,
    /// The bytes that a node sends. It receives as many.
    bytes_per_second_per_node: u64,
    /// The part of those bytes that is heartbeats.
    heartbeat_bytes_per_second_per_node: u64,
    /// In the whole fleet.
    demand_changes_per_second: u64,
    /// With `--demand`: the results just after demand for every service in every cluster has risen.
    burst: Option<Burst>,
}

#[derive(Debug, Serialize)]
struct Burst {
    change_everywhere_p99_ms: u64,
    bytes_per_second_per_node: u64,
    demand_changes_per_second: u64,
}

/// A burst multiplies demand by this much, and has this many endpoint changes in its first seconds.
const BURST: f64 = 5.0;
const BURST_CHANGES: u32 = 20;
const BURST_PAUSE: Duration = Duration::from_millis(200);

/// The limits that a fleet must stay below.
struct Target {
    change_everywhere_p99_ms: u64,
    bytes_per_second_per_node: u64,
}

impl Target {
    /// One target applies up to 100 clusters, and another up to 256.
    fn of(clusters: u16) -> Self {
        if clusters <= 100 {
            Self { change_everywhere_p99_ms: 2_000, bytes_per_second_per_node: 100_000 }
        } else {
            Self { change_everywhere_p99_ms: 3_000, bytes_per_second_per_node: 250_000 }
        }
    }
}

/// Runs the simulation and prints the results. The exit status is 0 if they meet their targets.
pub fn run(arguments: &Arguments, terminal: &Terminal) -> anyhow::Result<ExitCode> {
    // Simulated members require a single-threaded runtime.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let figures = runtime.block_on(simulate(arguments))?;
    let held = report(&figures, terminal);
    terminal.say(&serde_json::to_string(&figures)?);
    Ok(if held { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn simulate(arguments: &Arguments) -> anyhow::Result<Figures> {
    let &Arguments { clusters, services, demand, rate, changes, seed } = arguments;
    // On standard error, if that is a terminal.
    let progress = ProgressBar::new(u64::from(clusters) + u64::from(changes));
    let mut fleet = Fleet::start(arguments, &progress).await?;
    for _ in 0..changes {
        let pause = match rate {
            Some(rate) => Duration::from_secs(1) / rate,
            None => fleet.settle().await?,
        };
        fleet.change_after(pause).await?;
        progress.inc(1);
    }
    let mut steady = fleet.measured().await?;
    let mut burst = None;
    if demand > 0 {
        fleet.demand *= BURST;
        for _ in 0..BURST_CHANGES {
            fleet.change_after(BURST_PAUSE).await?;
        }
        let mut measured = fleet.measured().await?;
        burst = Some(Burst {
            change_everywhere_p99_ms: measured.everywhere(99),
            bytes_per_second_per_node: measured.bytes(),
            demand_changes_per_second: measured.demand_changes.round() as u64,
        });
    }
    progress.finish_and_clear();
    Ok(Figures {
        clusters,
        services,
        changes,
        seed,
        change_everywhere_p50_ms: steady.everywhere(50),
        change_everywhere_p99_ms: steady.everywhere(99),
        bytes_per_second_per_node: steady.bytes(),
        heartbeat_bytes_per_second_per_node: steady.heartbeats.round() as u64,
        demand_changes_per_second: steady.demand_changes.round() as u64,
        burst,
    })
}

impl Measured {
    /// A percentile of the propagation times, in milliseconds.
    fn everywhere(&mut self, percent: usize) -> u64 {
        u64::try_from(percentile(&mut self.times, percent).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    }

    fn bytes(&self) -> u64 {
        (self.gossip + self.heartbeats).round() as u64
    }
}

/// Prints the table, and returns whether both targets were met.
fn report(figures: &Figures, terminal: &Terminal) -> bool {
    let target = Target::of(figures.clusters);
    let evaluate = |what: &str, measured: u64, below: u64, unit: &str| {
        let held = measured < below;
        let mark = if held { terminal.tone("✓", Tone::Good) } else { terminal.tone("✗", Tone::Bad) };
        terminal.say(&format!("{mark} {what:<36}{measured:>9} {unit:<5}under {below}"));
        held
    };
    let shown = |what: &str, measured: u64, unit: &str| terminal.say(&format!("  {what:<36}{measured:>9} {unit}"));
    terminal.say(&format!("  {:<36}{:>9}      TARGET", "METRIC", "MEASURED"));
    shown("propagation to all clusters, p50", figures.change_everywhere_p50_ms, "ms");
    let fast = evaluate(
        "propagation to all clusters, p99",
        figures.change_everywhere_p99_ms,
        target.change_everywhere_p99_ms,
        "ms",
    );
    let cheap =
        evaluate("sent per control plane", figures.bytes_per_second_per_node, target.bytes_per_second_per_node, "B/s");
    shown("of which heartbeats", figures.heartbeat_bytes_per_second_per_node, "B/s");
    if let Some(burst) = &figures.burst {
        shown("changes of demand", figures.demand_changes_per_second, "/s");
        shown("in a burst: changes of demand", burst.demand_changes_per_second, "/s");
        shown("in a burst: propagation, p99", burst.change_everywhere_p99_ms, "ms");
        shown("in a burst: sent per control plane", burst.bytes_per_second_per_node, "B/s");
    }
    fast && cheap
}
