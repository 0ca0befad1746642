//! `portolan-chaos simulate`: measures how long a change takes to reach every cluster of a large fleet, and the gossip
//! bandwidth per control plane. Time and network are simulated.

mod fleet;

use std::process::ExitCode;
use std::time::Duration;

use indicatif::ProgressBar;
use serde::Serialize;

use crate::measure::percentile;
use crate::terminal::{Terminal, Tone};
use fleet::Fleet;

/// What is to be simulated.
#[derive(Debug, Clone, clap::Args)]
pub struct Arguments {
    /// Number of clusters.
    #[arg(long, value_name = "NUMBER", default_value_t = 100, value_parser = clap::value_parser!(u16).range(2..=256))]
    clusters: u16,
    /// Number of endpoint changes, made one at a time.
    #[arg(long, value_name = "NUMBER", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    changes: u32,
    /// Random seed. The same seed gives the same results.
    #[arg(long, value_name = "NUMBER", default_value_t = 7)]
    seed: u64,
}

/// The last line.
#[derive(Debug, Serialize)]
struct Figures {
    clusters: u16,
    changes: u32,
    seed: u64,
    change_everywhere_p50_ms: u64,
    change_everywhere_p99_ms: u64,
    /// What a node sends, and receives as well.
    bytes_per_second_per_node: u64,
    /// How much of that is heartbeats.
    heartbeat_bytes_per_second_per_node: u64,
}

/// What a fleet must stay below.
struct Target {
    change_everywhere_p99_ms: u64,
    bytes_per_second_per_node: u64,
}

impl Target {
    /// There is one for 100 clusters and one for 256.
    fn of(clusters: u16) -> Self {
        if clusters <= 100 {
            Self { change_everywhere_p99_ms: 2_000, bytes_per_second_per_node: 100_000 }
        } else {
            Self { change_everywhere_p99_ms: 3_000, bytes_per_second_per_node: 250_000 }
        }
    }
}

/// Simulates, and prints the figures: exit status 0 if they are below their targets.
pub fn run(arguments: &Arguments, terminal: &Terminal) -> anyhow::Result<ExitCode> {
    // One thread, without which members cannot be simulated.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let figures = runtime.block_on(simulate(arguments))?;
    let held = report(&figures, terminal);
    terminal.say(&serde_json::to_string(&figures)?);
    Ok(if held { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn simulate(&Arguments { clusters, changes, seed }: &Arguments) -> anyhow::Result<Figures> {
    // On standard error, if that is a terminal.
    let progress = ProgressBar::new(u64::from(clusters) + u64::from(changes));
    let mut fleet = Fleet::start(clusters, seed, &progress).await?;
    let mut times = Vec::new();
    for _ in 0..changes {
        times.push(fleet.change().await?);
        progress.inc(1);
    }
    progress.finish_and_clear();
    let traffic = fleet.traffic();
    let mut everywhere = |percent| millis(percentile(&mut times, percent).unwrap_or_default());
    Ok(Figures {
        clusters,
        changes,
        seed,
        change_everywhere_p50_ms: everywhere(50),
        change_everywhere_p99_ms: everywhere(99),
        bytes_per_second_per_node: (traffic.gossip + traffic.heartbeats).round() as u64,
        heartbeat_bytes_per_second_per_node: traffic.heartbeats.round() as u64,
    })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Prints the table. Says whether both targets were reached.
fn report(figures: &Figures, terminal: &Terminal) -> bool {
    let target = Target::of(figures.clusters);
    let judged = |what: &str, measured: u64, below: u64, unit: &str| {
        let held = measured < below;
        let mark = if held { terminal.tone("✓", Tone::Good) } else { terminal.tone("✗", Tone::Bad) };
        terminal.say(&format!("{mark} {what:<36}{measured:>9} {unit:<5}under {below}"));
        held
    };
    let shown = |what: &str, measured: u64, unit: &str| terminal.say(&format!("  {what:<36}{measured:>9} {unit}"));
    terminal.say(&format!("  {:<36}{:>9}      TARGET", "METRIC", "MEASURED"));
    shown("propagation to all clusters, p50", figures.change_everywhere_p50_ms, "ms");
    let fast = judged(
        "propagation to all clusters, p99",
        figures.change_everywhere_p99_ms,
        target.change_everywhere_p99_ms,
        "ms",
    );
    let cheap =
        judged("sent per control plane", figures.bytes_per_second_per_node, target.bytes_per_second_per_node, "B/s");
    shown("of which heartbeats", figures.heartbeat_bytes_per_second_per_node, "B/s");
    fast && cheap
}
