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
mod fleet;
mod memory_net;
#[path = "../common/programs.rs"]
mod programs;
mod rows;

use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use serde_json::{Map, Value, json};

use self::programs::Programs;

/// The simulated control planes of `churn` run in this program, and must allocate as `portolan` does.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures what changes cost in a large federation.
///
/// Prints a table, and as the last line one JSON object. Exits with 1 if a target is missed.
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

/// The most that a figure may be.
#[derive(Clone, Copy)]
enum Target {
    /// An amount that does not depend on the machine's speed.
    Count(f64),
    /// A ratio to the released program's figure.
    OfReleased(f64),
    /// A ratio to the figure of the row's smallest size.
    OfSmallest(f64),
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
            Self::JoinFive => &[3000],
            Self::Limit => &[4000],
            Self::Churn => &[858],
        }
    }

    fn targets(self, size: usize) -> &'static [(&'static str, Target)] {
        use Target::{Count, OfReleased, OfSmallest};
        // A wait is a single sample, and varies by half between runs.
        const WAIT: Target = OfReleased(2.0);
        match (self, size) {
            (Self::Join, 10_000) => &[("cpu_ms", OfReleased(1.25))],
            (Self::JoinFive, 3000) => &[("cpu_ms", OfReleased(0.6))],
            (Self::Change, 10_000) => &[("remote_cpu_ms", OfSmallest(2.0)), ("remote_disk_kb", Count(50.0))],
            (Self::Rejoin, 3000) => &[("longest_wait_ms", WAIT)],
            (Self::Rest, 1000) => &[("disk_kb_per_s", Count(10.0))],
            (Self::Rest, 10_000) => &[("memory_mb", OfReleased(0.3))],
            (Self::Demand, 1000) => {
                &[("cpu_percent", OfReleased(0.6)), ("memory_mb", OfReleased(0.4)), ("disk_kb_per_s", Count(50.0))]
            }
            (Self::Policy, 10_000) => &[("cpu_ms", OfReleased(0.2))],
            (Self::Pod, 5000) => &[("wan_kb", Count(5.0))],
            (Self::Check, 256) => &[("ms", OfReleased(1.5))],
            (Self::Region, 1000) => &[("sent_ms", WAIT)],
            (Self::Start, 10_000) => &[("synced_ms", OfReleased(1.5)), ("memory_mb", OfReleased(0.6))],
            (Self::Whatif, 1000) => &[("ms", WAIT), ("longest_wait_ms", WAIT)],
            (Self::Admin, 10_000) => &[("polled_max_ms", WAIT)],
            // The chart's 512 MiB.
            (Self::Limit, 4000) => &[("memory_mb", Count(536.87))],
            (Self::Churn, 858) => &[("growth_ratio", Count(1.1))],
            _ => &[],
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
    runtime.block_on(measure(arguments))
}

async fn measure(Arguments { rows, programs, size, .. }: Arguments) -> ExitCode {
    let (mut results, mut missed) = (Map::new(), 0);
    println!(
        "{:<10}{:>6}  {:<18}{:>10}{:>10}{:>8}{:>8}  REACHED",
        "ROW", "SIZE", "FIGURE", "MEASURED", "BASELINE", "RATIO", "TARGET"
    );
    for &row in if rows.is_empty() { Row::value_variants() } else { &rows } {
        let (name, mut sizes) = (row.to_possible_value().unwrap().get_name().to_owned(), Map::new());
        for size in size.map_or(row.sizes().to_vec(), |size| vec![size]) {
            let (targets, mut figures) = (row.targets(size), Map::new());
            let is_compared = targets.iter().any(|(_, target)| matches!(target, Target::OfReleased(_)));
            let released = if is_compared { rows::measure(row, programs.released(), size).await } else { Vec::new() };
            for (figure, value) in rows::measure(row, &programs.portolan, size).await {
                let released = released.iter().find(|(name, _)| *name == figure).map(|(_, value)| *value);
                let smallest = sizes.get(&row.sizes()[0].to_string()).and_then(|it: &Value| it[figure].as_f64());
                // The baseline, the most allowed ratio or count, and what is compared with it.
                let (baseline, most) = match targets.iter().find(|(name, _)| *name == figure) {
                    Some((_, Target::Count(most))) => (None, Some((*most, value))),
                    Some((_, Target::OfReleased(most))) => (released, released.map(|it| (*most, value / it))),
                    Some((_, Target::OfSmallest(most))) => (smallest, smallest.map(|it| (*most, value / it))),
                    None => (released, None),
                };
                let reached = most.map(|(most, compared)| compared <= most);
                let number = |number: Option<f64>| number.map(|it| format!("{it:.2}")).unwrap_or_default();
                println!(
                    "{name:<10}{size:>6}  {figure:<18}{value:>10.2}{:>10}{:>8}{:>8}  {}",
                    number(baseline),
                    number(baseline.filter(|it| *it > 0.0).map(|it| value / it)),
                    number(most.map(|(most, _)| most)),
                    reached.map_or("", |reached| if reached { "yes" } else { "NO" }),
                );
                missed += usize::from(reached == Some(false));
                let rounded = |value: f64| json!((100.0 * value).round() / 100.0);
                figures.insert(figure.to_owned(), rounded(value));
                figures.extend(released.map(|it| (format!("released_{figure}"), rounded(it))));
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
