//! Portolan's own integration test suites and their subcommands. They reuse the scenario runner's process management;
//! the runner does not depend on them.

mod admin;
mod ads;
mod balancers;
mod checks;
mod clusters;
mod durability;
pub mod interop;
pub mod kube;
mod monitoring;
mod planes;
mod policies;
mod upgrade;

use std::path::PathBuf;
use std::process::ExitCode;

use crate::program::{USAGE, fail, seed, verdict};
use crate::terminal::Terminal;

/// The suites' subcommands, flattened into the command line of `portolan-chaos`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Test Envoy and gRPC clients against a federation. Exits with 0 if every check passes.
    Interop(InteropArguments),
    /// Test the Kubernetes integration against a real API server. Exits with 0 if every check passes.
    Kube(kube::Arguments),
    /// Continue `kube` inside its network namespace.
    #[command(hide = true)]
    KubeInside(kube::Inside),
    /// Test the Kubernetes guide and failures of nodes on two real clusters. Needs Linux and root. Exits with 0 if every
    /// check passes.
    Clusters(clusters::Arguments),
    /// Test that policy survives power cuts, full disks, slow links and quorum loss. Needs Linux and root. Exits with 0 if
    /// every check passes.
    Durability(durability::Arguments),
    /// Test a rolling upgrade from an older build and back, under load. Needs Linux. Exits with 0 if every check passes.
    Upgrade(upgrade::Arguments),
    /// Test the chart's alert rules and Grafana dashboard on a real Prometheus. Needs Linux. Exits with 0 if every check
    /// passes.
    Monitoring(monitoring::Arguments),
    /// Measure how many backends each load balancer needs for one latency objective. Exits with 0 if the Rust client's
    /// default meets its targets.
    Balancers(balancers::Arguments),
}

#[derive(Debug, clap::Args)]
pub(crate) struct InteropArguments {
    /// Test only the clients whose names start with one of these, such as `grpc-go`. Default: all clients.
    #[arg(value_name = "CLIENT")]
    only: Vec<String>,
    /// Directory in which the clients are installed. Default: `portolan-interop` in the user's cache directory.
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
    /// Directory for report.json and the clients' logs.
    #[arg(long, value_name = "DIR", default_value = "report/interop")]
    report: PathBuf,
}

impl Command {
    /// Runs the suite. The caller prints an error and exits with 1.
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Interop(arguments) => Ok(run_interop(arguments)),
            Self::Kube(arguments) => kube::run(&arguments, &Terminal::new()),
            Self::KubeInside(inside) => {
                let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
                runtime.block_on(kube::inside(inside, &Terminal::new()))
            }
            Self::Clusters(arguments) => Ok(verdict(clusters::run(arguments, &Terminal::plain()))),
            Self::Durability(arguments) => Ok(verdict(durability::run(arguments, seed(), &Terminal::plain()))),
            Self::Upgrade(arguments) => Ok(verdict(upgrade::run(arguments, seed(), &Terminal::plain()))),
            Self::Monitoring(arguments) => Ok(verdict(monitoring::run(arguments, seed(), &Terminal::plain()))),
            Self::Balancers(arguments) => Ok(verdict(balancers::run(arguments, seed(), &Terminal::plain()))),
        }
    }
}

fn run_interop(arguments: InteropArguments) -> ExitCode {
    let cache = arguments.cache.map_or_else(interop::cache, Ok);
    let subjects = interop::subjects(&arguments.only);
    match (cache, subjects) {
        (Ok(cache), Ok(subjects)) => {
            let options = interop::Options { subjects, cache, report: arguments.report, seed: seed() };
            verdict(interop::run(options, &Terminal::plain()))
        }
        (Err(error), _) | (_, Err(error)) => fail(&error, USAGE),
    }
}
