//! Portolan's own integration test suites and their subcommands. They reuse the scenario runner's process management;
//! the runner does not depend on them.

mod checks;
pub mod interop;
pub mod kube;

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
