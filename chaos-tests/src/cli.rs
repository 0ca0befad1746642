//! The `portolan-chaos` command line.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use portolan_topology::topology::Topology;
use portolan_workload::backend::Limits;

use crate::clients::{Kind, piped};
use crate::program::fail;
use crate::runner::{self, AS_PORTOLAN};
use crate::scenario::{Experiment, builtin};
use crate::terminal::Terminal;
use crate::{backend, batch, lifeline, losses, simulate};

/// Tests failover: runs a scenario against real control planes, backends and clients, and checks its expectations.
#[derive(Debug, Parser)]
#[command(name = "portolan-chaos", version, arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Test your topology and policies: lose each zone, cluster and region in turn. Exits with 0 if calls survive each loss.
    Test(losses::Arguments),
    /// Run scenarios. Exits with 0 if every expectation is met, and with 3 if they failed only on a starved machine.
    Run(batch::Arguments),
    /// List the built-in scenarios by group, with what each needs.
    List,
    /// Print a built-in scenario, to copy and edit.
    Show {
        /// A name from `list`.
        name: String,
    },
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
    Backend {
        #[command(flatten)]
        options: backend::Options,
        #[command(flatten)]
        limits: Limits,
    },
    /// Run one client of a scenario.
    #[command(hide = true)]
    Call(piped::Options),
    /// Relay the runner's probes on one host of a scenario.
    #[command(hide = true)]
    Relay { address: std::net::Ipv4Addr },
    /// Run another program, and kill it when the runner exits.
    #[command(hide = true)]
    Supervise {
        program: PathBuf,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// The command line, whose help lists the project's own suites apart.
fn command() -> clap::Command {
    let mut suites = String::from("Portolan's own test suites, most of which need a clone of its repository:\n");
    let command = Arguments::command().mut_subcommands(|command| {
        if command.is_hide_set() || ["test", "run", "list", "show", "completion"].contains(&command.get_name()) {
            return command;
        }
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        suites += &format!("  {:<12}{}\n", command.get_name(), about.split(". ").next().unwrap_or_default());
        command.hide(true)
    });
    command.after_help(suites)
}

/// Runs the program.
pub fn main() -> ExitCode {
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    if arguments.get(1).is_some_and(|command| command == AS_PORTOLAN) {
        return as_portolan(arguments.split_off(1));
    }
    let arguments = Arguments::from_arg_matches(&command().get_matches()).unwrap_or_else(|error| error.exit());
    let result = match arguments.command {
        Command::Test(arguments) => return losses::run(&arguments),
        Command::Show { name } => return batch::show(&name),
        Command::Run(arguments) => return batch::run(&arguments),
        Command::List => list(),
        Command::Simulate(arguments) => simulate::run(&arguments, &Terminal::new()),
        #[cfg(feature = "suites")]
        Command::Suite(suite) => suite.run(),
        Command::Completion { shell } => completion(shell),
        Command::Backend { options, limits } => on_one_thread(backend::run_with(options, limits)),
        Command::Call(options) => on_one_thread(piped::serve(options)),
        Command::Relay { address } => {
            runner::network::probe::relay(address).map(|()| ExitCode::SUCCESS).map_err(Into::into)
        }
        Command::Supervise { program, arguments } => supervise(&program, &arguments),
    };
    result.unwrap_or_else(|error| fail(&format!("{error:#}"), 1))
}

/// Runs this binary as `portolan`. With `serve`, it exits when the runner does.
fn as_portolan(arguments: Vec<OsString>) -> ExitCode {
    if arguments.get(1).is_some_and(|command| command == "serve") {
        drop(lifeline::hold());
    }
    portolan_controlplane::cli::main(arguments)
}

fn on_one_thread(run: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run)?;
    Ok(ExitCode::SUCCESS)
}

/// Supervises `program` and returns its exit code, or 128 plus the signal that killed it.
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

/// One line for each scenario, which starts with its name.
fn list() -> anyhow::Result<ExitCode> {
    let width = builtin::all().map(|builtin| builtin.name.len()).max().unwrap_or(0);
    for (group, members) in builtin::GROUPS {
        for builtin in *members {
            let (file, topology) = builtin.topology();
            let scenario = Experiment::parse(builtin.name, builtin.text, &Topology::parse(file, topology)?.0)?;
            let kinds = scenario.kinds().into_iter().chain(scenario.has_gateways().then_some(Kind::Envoy));
            let has_others = kinds.into_iter().any(|kind| kind != Kind::Rust);
            let needs = [scenario.needs_network().then_some("[root]"), has_others.then_some("[clients]")];
            let needs = String::from_iter(needs.into_iter().flatten());
            Terminal::plain().say(&format!("{:<width$}  {group:<8}  {needs:<15}  {}", builtin.name, builtin.about()));
        }
    }
    crate::program::print_error(
        "[root] needs root or user namespaces. [clients] installs other clients, which `--clients rust` replaces",
    );
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }
}
