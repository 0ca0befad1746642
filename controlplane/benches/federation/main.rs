//! What a change costs in a large federation, measured on real `portolan serve` processes on loopback. Linux only.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "a benchmark's output is its purpose; it fails loudly"
)]

mod admin;
mod churn;
mod clients;
#[path = "../common/comparison.rs"]
mod comparison;
mod fleet;
#[path = "../common/launch.rs"]
mod launch;
mod memory_net;
#[path = "../common/programs.rs"]
mod programs;
mod rows;
#[path = "../common/table.rs"]
mod table;

use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use serde_json::{Map, Value};

use self::programs::Programs;
use self::table::{Figures, Line, Table};

/// The simulated control planes of `churn` run in this program, and must allocate as `portolan` does.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures what changes cost in a large federation.
///
/// Prints a table, and as the last line one JSON object. Exits with 1 if a figure is clearly worse than the baseline's, or
/// above its limit.
#[derive(Parser)]
struct Arguments {
    /// What to measure [default: everything]
    rows: Vec<Row>,
    #[command(flatten)]
    programs: Programs,
    /// Measure only this size
    #[arg(long, value_name = "NUMBER")]
    size: Option<usize>,
    /// The process of the simulation: started by `churn`
    #[arg(long, hide = true)]
    simulate_churn: Option<usize>,
    /// Given by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Row {
    /// Join a peer with SIZE services
    Join,
    /// Join five peers with SIZE services each
    JoinFive,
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
    /// Like `demand`, for ten minutes and with 2,000 clients in the first cluster; its failover region is lost midway
    Limit,
    /// SIZE new services are subscribed, called and deleted in two clusters, every 20 minutes for six simulated hours
    Churn,
}

impl Row {
    fn sizes(self) -> &'static [usize] {
        match self {
            Self::Change => &[100, 1000, 10_000],
            Self::Join | Self::Rest | Self::Policy | Self::Start | Self::Admin => &[1000, 10_000],
            Self::Rejoin => &[300, 3000],
            Self::Demand | Self::Region | Self::Whatif => &[100, 1000],
            Self::Pod => &[500, 5000],
            Self::Check => &[26, 256],
            Self::JoinFive => &[3000],
            Self::Limit => &[4000],
            Self::Churn => &[858],
        }
    }

    /// The figures that must not be worse than the baseline's, at the largest size. `limit` has its own bound and takes long,
    /// and `churn` runs no program.
    fn judged(self) -> &'static [&'static str] {
        match self {
            Self::Join | Self::JoinFive | Self::Policy => &["cpu_ms"],
            Self::Change => &["remote_cpu_ms", "local_cpu_ms"],
            Self::Rejoin => &["longest_wait_ms"],
            Self::Rest | Self::Demand => &["cpu_percent", "memory_mb"],
            Self::Pod => &["wan_kb"],
            Self::Check => &["ms"],
            Self::Region => &["sent_ms"],
            Self::Start => &["synced_ms", "memory_mb"],
            Self::Whatif => &["ms", "longest_wait_ms"],
            Self::Admin => &["polled_max_ms"],
            Self::Limit | Self::Churn => &[],
        }
    }

    /// The most that a figure may be on any machine. `smallest` is the same figure at the row's smallest size.
    fn limit(self, size: usize, figure: &str, smallest: Option<f64>) -> Option<f64> {
        match (self, size, figure) {
            (Self::Change, 10_000, "remote_cpu_ms") => smallest.map(|it| 2.0 * it),
            (Self::Change, 10_000, "remote_disk_kb") | (Self::Demand, 1000, "disk_kb_per_s") => Some(50.0),
            (Self::Rest, 1000, "disk_kb_per_s") => Some(10.0),
            (Self::Pod, 5000, "wan_kb") => Some(5.0),
            // The chart's 512 MiB.
            (Self::Limit, 4000, "memory_mb") => Some(536.87),
            (Self::Limit, _, "false_alarms") => Some(0.0),
            (Self::Churn, 858, "growth_ratio") => Some(1.1),
            _ => None,
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(arguments.simulate_churn.is_some()).build().unwrap();
    if let Some(size) = arguments.simulate_churn {
        runtime.block_on(churn::simulate(size));
        return ExitCode::SUCCESS;
    }
    let (mut table, mut results) = (Table::start(), Map::new());
    for &row in if arguments.rows.is_empty() { Row::value_variants() } else { &arguments.rows } {
        let (name, mut by_size) = (row.to_possible_value().unwrap().get_name().to_owned(), Map::new());
        let sizes = arguments.size.map_or(row.sizes().to_vec(), |size| vec![size]);
        for &size in &sizes {
            let measure = |program: &Path| runtime.block_on(rows::measure(row, program, size));
            let mut lines = if sizes.last() == Some(&size) && !row.judged().is_empty() {
                arguments.programs.compare(row.judged(), measure)
            } else {
                Line::alone(measure(&arguments.programs.portolan))
            };
            for line in &mut lines {
                let smallest = by_size.get(&row.sizes()[0].to_string()).and_then(|it: &Value| it[line.figure].as_f64());
                line.limit = row.limit(size, line.figure, smallest);
            }
            by_size.insert(size.to_string(), table.add(&format!("{name} {size}"), &lines).into());
        }
        results.insert(name, by_size.into());
    }
    table.finish(results)
}
