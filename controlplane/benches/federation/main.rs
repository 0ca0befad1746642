//! What a change costs in a large federation, measured on real `portolan serve` processes on loopback. Linux only.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "a benchmark's output is its purpose; it fails loudly"
)]

mod admin;
mod clients;
mod fleet;
mod rows;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use serde_json::{Map, Value, json};

/// Measures what changes cost in a large federation.
///
/// Prints a table, and as the last line one JSON object. Exits with 1 if a target is missed.
#[derive(Parser)]
struct Arguments {
    /// What to measure [default: everything]
    rows: Vec<Row>,
    /// Measure this program instead, such as an earlier release
    #[arg(long, value_name = "FILE", default_value = env!("CARGO_BIN_EXE_portolan"))]
    portolan: PathBuf,
    /// Measure only this size
    #[arg(long, value_name = "NUMBER")]
    size: Option<usize>,
    /// Given by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Row {
    /// Join a peer with SIZE services
    Join,
    /// One endpoint changes among a peer's SIZE services: the cost at that peer and here
    Change,
    /// Endpoints change while a third cluster rejoins; each has SIZE services, all watched
    Rejoin,
    /// SIZE watched services in two clusters, and no change
    Rest,
    /// Five clusters with SIZE services, each called 10 times a second from every zone at random
    Demand,
    /// Edit one of SIZE policies, each of a watched service
    Policy,
    /// Replace one of a remote service's SIZE pods
    Pod,
    /// `topology check` of SIZE clusters
    Check,
    /// A region fails that serves SIZE watched services
    Region,
    /// Five clusters with SIZE services start together
    Start,
    /// `what-if` for the loss of a region, in three clusters with SIZE services that are called; endpoints change meanwhile
    Whatif,
    /// Endpoints change in two clusters with SIZE services, without and with polling of every admin route
    Admin,
}

/// A figure's name, with its unit, and its value.
type Figures = Vec<(&'static str, f64)>;

impl Row {
    fn sizes(self) -> &'static [usize] {
        match self {
            Self::Change => &[100, 1000, 10_000],
            Self::Join | Self::Rest | Self::Policy | Self::Start | Self::Admin => &[1000, 10_000],
            Self::Rejoin => &[300, 3000],
            Self::Demand | Self::Region | Self::Whatif => &[100, 1000],
            Self::Pod => &[500, 5000],
            Self::Check => &[26, 256],
        }
    }

    /// The value that `figure` must stay under. `smallest` has the figures of the row's smallest size.
    fn target(self, size: usize, figure: &str, smallest: Option<&Value>) -> Option<f64> {
        match (self, size, figure) {
            (Self::Join, 10_000, "cpu_ms") | (Self::Region, 1000, "sent_ms") => Some(1000.0),
            (Self::Change, 10_000, "remote_cpu_ms") => Some(2.0 * smallest?[figure].as_f64()?),
            (Self::Change, 10_000, "remote_disk_kb") | (Self::Demand, 1000, "disk_kb_per_s") => Some(50.0),
            (Self::Rejoin, 3000, "longest_wait_ms") | (Self::Check, 256, "ms") => Some(500.0),
            (Self::Whatif, 1000, "longest_wait_ms") | (Self::Admin, 10_000, "polled_max_ms") => Some(500.0),
            (Self::Whatif, 1000, "ms") => Some(2000.0),
            (Self::Rest, 1000, "disk_kb_per_s") => Some(10.0),
            (Self::Demand, 1000, "cpu_percent") | (Self::Pod, 5000, "wan_kb") => Some(5.0),
            (Self::Policy, 1000, "cpu_ms") => Some(20.0),
            (Self::Start, 10_000, "synced_ms") => Some(10_000.0),
            (Self::Start, 10_000, "memory_mb") => Some(250.0),
            _ => None,
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Arguments { rows, portolan, size, .. } = Arguments::parse();
    let (mut results, mut missed) = (Map::new(), 0);
    println!("{:<8}{:>7}  {:<18}{:>10}{:>10}  REACHED", "ROW", "SIZE", "FIGURE", "MEASURED", "TARGET");
    for &row in if rows.is_empty() { Row::value_variants() } else { &rows } {
        let (name, mut sizes) = (format!("{row:?}").to_lowercase(), Map::new());
        for size in size.map_or(row.sizes().to_vec(), |size| vec![size]) {
            let mut figures = Map::new();
            for (figure, value) in rows::measure(row, &portolan, size).await {
                let target = row.target(size, figure, sizes.get(&row.sizes()[0].to_string()));
                let verdict = target.map(|it| format!("{it:>10.2}  {}", if value < it { "yes" } else { "NO" }));
                println!("{name:<8}{size:>7}  {figure:<18}{value:>10.2}{}", verdict.unwrap_or_default());
                missed += usize::from(target.is_some_and(|target| value >= target));
                figures.insert(figure.to_owned(), json!((100.0 * value).round() / 100.0));
            }
            sizes.insert(size.to_string(), figures.into());
        }
        results.insert(name, sizes.into());
    }
    if missed > 0 {
        eprintln!("targets missed: {missed}");
    }
    println!("{}", Value::Object(results));
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
