//! How many streams one control plane serves, and how fast: thousands of light ADS clients on loopback against a real
//! `portolan serve` process, the server on one core and the clients on another.
//!
//! `cargo bench -p portolan-controlplane --bench fanout -- --help` lists the cases. A run prints a table, and as its
//! last line one JSON object. It fails if a figure is clearly worse than the last release's.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "a benchmark's output is its purpose; it fails loudly"
)]

mod bare;
mod client;
#[path = "../common/comparison.rs"]
mod comparison;
mod frames;
mod http2;
#[path = "../common/launch.rs"]
mod launch;
#[path = "../common/programs.rs"]
mod programs;
mod reports;
mod server;
mod start;
mod streams;
#[path = "../common/table.rs"]
mod table;

use std::process::{Command, ExitCode};

use clap::{Parser, ValueEnum};
use serde_json::Map;

use self::programs::Programs;
use self::table::{Line, Table};
use crate::streams::Speaks;

const STREAMS: usize = 5_000;

/// Measures how many streams one control plane serves, and how fast.
///
/// Prints a table, and as the last line one JSON object. Needs two cores: the server has the first, the clients have the
/// second. Other work on the machine shows in every figure. Exits with 1 if a figure is clearly worse than
/// the baseline's: the table says which.
#[derive(Parser)]
struct Arguments {
    /// What to measure; everything if nothing is named
    cases: Vec<Case>,
    #[command(flatten)]
    programs: Programs,
    /// The bare server's own process: started by `bare`
    #[arg(long, hide = true)]
    serve_bare: bool,
    /// Given by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Case {
    /// 5,000 streams, 100 a connection
    Shared,
    /// 5,000 streams, 1 a connection
    Single,
    /// 5,000 streams, 1 a connection, with mutual TLS
    Mtls,
    /// A control plane with 10,000 endpoints in 1,000 services
    Start,
    /// Load reports from 5,000 clients each second, for five services each, with mutual TLS
    Reports,
    /// What is measured of `shared` and `single`, of a bare tonic server that sends everybody the same bytes
    Bare,
}

fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    if arguments.serve_bare {
        bare::serve();
        return ExitCode::SUCCESS;
    }
    if arguments.cases.is_empty() {
        arguments.cases = Case::value_variants().to_vec();
    }
    pin_to(1);
    let (mut table, mut results, programs) = (Table::start(), Map::new(), &arguments.programs);
    for case in arguments.cases {
        let (name, per_connection, speaks) = match case {
            Case::Shared => ("shared", 100, Speaks::Plain),
            Case::Single => ("single", 1, Speaks::Plain),
            Case::Mtls => ("mtls", 1, Speaks::MutualTls),
            Case::Bare => {
                for (name, per_connection) in [("bare_shared", 100), ("bare_single", 1)] {
                    let case = streams::Case { name, streams: STREAMS, per_connection, speaks: Speaks::Bare };
                    let lines = Line::alone(streams::run(&programs.portolan, &case));
                    results.insert(name.to_owned(), table.add(name, &lines).into());
                }
                continue;
            }
            Case::Reports => {
                let figure = "reports_cpu_percent";
                let lines = programs.compare(&[figure], |program| vec![(figure, reports::run(program, STREAMS))]);
                results.extend(table.add("reports", &lines));
                continue;
            }
            Case::Start => {
                results.extend(table.add("start", &programs.compare(&["endpoint_bytes", "start_10k_ms"], start::run)));
                continue;
            }
        };
        let case = streams::Case { name, streams: STREAMS, per_connection, speaks };
        let mut lines = programs.compare(&streams::JUDGED, |program| streams::run(program, &case));
        // A change is encoded once for all streams.
        lines.iter_mut().filter(|line| line.figure == "encodes_per_change").for_each(|line| line.limit = Some(1.0));
        results.insert(name.to_owned(), table.add(name, &lines).into());
    }
    table.finish(results)
}

/// Reports progress on standard error.
fn progress(text: &str) {
    eprintln!("fanout: {text}");
}

/// Keeps this process off the server's core.
fn pin_to(core: usize) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if core >= cores {
        return progress("one core alone: server and clients share it, and no figure says much");
    }
    let mut taskset = Command::new("taskset");
    let pinned = taskset.args(["-cp", &core.to_string(), &std::process::id().to_string()]).output();
    if !pinned.is_ok_and(|output| output.status.success()) {
        progress("`taskset` cannot pin the clients: they may take the server's core");
    }
}
