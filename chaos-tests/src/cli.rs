//! The `portolan-chaos` command line.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{CommandFactory, Parser, Subcommand};
use portolan_topology::diagnostic::nearest;
use portolan_topology::topology::Topology;

use crate::program::{USAGE, fail, seed, verdict};
use crate::runner::{self, AS_PORTOLAN};
use crate::scenario::{self, Scenario, builtin};
use crate::terminal::Terminal;
use crate::{backend, lifeline, simulate};

/// Tests failover: runs a scenario against real control planes, backends and clients, and checks its expectations.
#[derive(Debug, Parser)]
#[command(name = "portolan-chaos", version, arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a scenario. Exits with 0 if every expectation is met.
    Run(RunArguments),
    /// List the built-in scenarios.
    List,
    /// Simulate gossip in a large fleet. Exits with 0 if propagation time and bandwidth meet their targets.
    Simulate(simulate::Arguments),
    #[cfg(feature = "suites")]
    #[command(flatten)]
    Suite(crate::suites::Command),
    /// Print a shell completion script.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Run one backend of a scenario.
    #[command(hide = true)]
    Backend(backend::Options),
    /// Run another program, and kill it when the runner exits.
    #[command(hide = true)]
    Supervise {
        program: PathBuf,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
struct RunArguments {
    /// The name of a built-in scenario, or a scenario file.
    #[arg(value_name = "NAME|FILE")]
    scenario: String,
    /// Use this topology file instead of the scenario's `spec.topology`.
    #[arg(long, value_name = "FILE")]
    topology: Option<PathBuf>,
    /// Directory for report.json and report.html. Default: `report/NAME`.
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Run this `portolan` binary instead of the built-in control plane.
    #[arg(long, value_name = "PATH")]
    portolan: Option<PathBuf>,
    /// Keep the processes running after the verdict, until Ctrl-C.
    #[arg(long)]
    keep: bool,
}

/// Runs the program.
#[must_use]
pub fn main() -> ExitCode {
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    if arguments.get(1).is_some_and(|command| command == AS_PORTOLAN) {
        return as_portolan(arguments.split_off(1));
    }
    let result = match Arguments::parse().command {
        Command::Run(arguments) => return run(&arguments),
        Command::List => {
            list();
            Ok(ExitCode::SUCCESS)
        }
        Command::Simulate(arguments) => simulate::run(&arguments, &Terminal::new()),
        #[cfg(feature = "suites")]
        Command::Suite(suite) => suite.run(),
        Command::Completion { shell } => completion(shell),
        Command::Backend(options) => serve_backend(options),
        Command::Supervise { program, arguments } => supervise(&program, &arguments),
    };
    result.unwrap_or_else(|error| fail(&format!("{error:#}"), 1))
}

/// This program as `portolan`; a control plane that serves ends with its runner.
fn as_portolan(arguments: Vec<OsString>) -> ExitCode {
    if arguments.get(1).is_some_and(|command| command == "serve") {
        drop(lifeline::hold());
    }
    portolan_controlplane::cli::main(arguments)
}

fn serve_backend(options: backend::Options) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(backend::run(options))?;
    Ok(ExitCode::SUCCESS)
}

/// Ends as the program did.
fn supervise(program: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    use std::os::unix::process::ExitStatusExt;
    let status = runner::supervise::supervise(program, arguments)?;
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1);
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

fn completion(shell: clap_complete::Shell) -> anyhow::Result<ExitCode> {
    // Buffered, because clap_complete panics if the reader closes the pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "portolan-chaos", &mut script);
    Terminal::plain().say(String::from_utf8(script)?.trim_end());
    Ok(ExitCode::SUCCESS)
}

fn list() {
    let terminal = Terminal::plain();
    let width = builtin::ALL.iter().map(|builtin| builtin.name.len()).max().unwrap_or(0);
    for builtin in builtin::ALL {
        terminal.say(&format!("{:<width$}  {}", builtin.name, builtin.about()));
    }
}

fn run(arguments: &RunArguments) -> ExitCode {
    let (scenario, topology) = match load(arguments) {
        Ok(loaded) => loaded,
        Err(refusal) => return fail(&refusal.message, refusal.status),
    };
    let report = arguments.report.clone().unwrap_or_else(|| Path::new("report").join(&scenario.name));
    let options = runner::Options {
        scenario,
        topology,
        portolan: arguments.portolan.clone(),
        keep: arguments.keep,
        report,
        seed: seed(),
    };
    verdict(runner::run(options, &mut Terminal::new()))
}

/// Why nothing was run.
struct Refusal {
    message: String,
    status: u8,
}

impl Refusal {
    /// A wrong command line.
    fn usage(message: String) -> Self {
        Self { message, status: USAGE }
    }
}

impl From<anyhow::Error> for Refusal {
    fn from(error: anyhow::Error) -> Self {
        Self { message: format!("{error:#}"), status: 1 }
    }
}

impl From<portolan_topology::diagnostic::Diagnostics> for Refusal {
    fn from(refused: portolan_topology::diagnostic::Diagnostics) -> Self {
        Self { message: refused.to_string(), status: 1 }
    }
}

fn load(arguments: &RunArguments) -> Result<(Scenario, Topology), Refusal> {
    let given = &arguments.scenario;
    let (file, text) = match builtin::find(given) {
        Some(builtin) => (builtin.file(), builtin.text.to_owned()),
        None if !Path::new(given).exists() && !given.contains(['/', '.']) => {
            let suggestion = nearest(given, builtin::ALL.iter().map(|builtin| builtin.name));
            let suggestion = suggestion.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
            return Err(Refusal::usage(format!(
                "unknown scenario `{given}`; expected a file or a name from `portolan-chaos list`{suggestion}"
            )));
        }
        None => (given.clone(), read(Path::new(given))?),
    };
    let own = scenario::topology_path(&file, &text)?;
    let (topology_file, topology_text) = match (&arguments.topology, own) {
        (Some(other), _) => (other.display().to_string(), read(other)?),
        (None, Some(_)) if builtin::find(given).is_some() => {
            (builtin::TOPOLOGY_FILE.to_owned(), builtin::TOPOLOGY.to_owned())
        }
        (None, Some(own)) => {
            let path = Path::new(&file).parent().unwrap_or(Path::new("")).join(own);
            (path.display().to_string(), read(&path)?)
        }
        (None, None) => {
            return Err(Refusal::usage(format!(
                "{file} has no topology; set `spec.topology`, or pass --topology FILE"
            )));
        }
    };
    let (topology, _) = Topology::parse(&topology_file, &topology_text)?;
    let scenario = scenario::parse(&file, &text, &topology)?;
    Ok((scenario, topology))
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }
}
