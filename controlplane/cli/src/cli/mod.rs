//! The `portolan` command line. Exit status: 0 on success, 1 on failure, 2 on a usage error.

mod admin_client;
mod bootstrap;
mod check;
mod dashboard;
mod drain;
mod drill;
mod events;
mod format;
mod forward;
mod help;
mod inject;
mod local;
mod output;
mod overrides;
mod policy;
mod policy_text;
mod policy_wait;
mod read;
mod recovery;
mod render;
mod serve;
mod services;
mod topology_init;
mod voters;
mod what_if;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;
use portolan_kube::kube::api::Causes;

/// A federated control plane for client-side load balancing
#[derive(Debug, Parser)]
#[command(name = "portolan", version, max_term_width = 120)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a control plane
    Serve(Box<serve::Serve>),
    /// Show the state of every cluster, and problems that need attention
    Status(read::Read),
    /// List the connected xDS clients, and whether they ACKed or NACKed their configuration
    Clients(read::Read),
    /// List the services of all clusters
    Services(services::ListServices),
    /// List a service's endpoints, as far as this control plane has fetched them
    Endpoints(read::EndpointsOf),
    /// Show the load on a service that this cluster's clients reported in the last 10 seconds
    Loads(read::LoadsOf),
    /// Explain where a service's traffic goes and why, or explain a cluster's state
    Explain(read::Explain),
    /// Show the history of traffic shifts with their causes, cluster states, policy changes and NACKs
    Events(events::EventsOf),
    /// Open the read-only dashboard in a browser, through a proxy on loopback
    Dashboard(dashboard::Dashboard),
    /// Predict where traffic would go after a loss, a drain, a new policy or topology, or more demand
    WhatIf(what_if::WhatIf),
    /// Test failover on the live federation: drain a scope or run your own fault, watch all load reports, restore, and report
    Drill(Box<drill::Drill>),
    /// Read and write policy
    Policy(policy::Policy),
    /// Move traffic away from a region, cluster or zone
    Drain(drain::Drain),
    /// End the drains of a region, cluster or zone
    Undrain(drain::Undrain),
    /// Stop path health or capacity estimation from moving this cluster's traffic for a time, and discard what it learned
    Suspend(overrides::Suspend),
    /// End a suspension of path health or capacity estimation
    Resume(overrides::Resume),
    /// Check an installation and its prerequisites, and suggest a fix for each problem
    Check(Box<check::Check>),
    /// Print the bootstrap configuration for an xDS client
    #[command(subcommand)]
    Bootstrap(bootstrap::Bootstrap),
    /// Print manifests with a bootstrap, the CA and a token added to every workload
    ///
    /// This does what the label portolan.dev/inject=true does, for clusters without MutatingAdmissionPolicy. Running it on
    /// its own output changes only an outdated CA or address. Workloads lose their comments and the order of their fields.
    Inject(inject::Inject),
    /// Work with topology files
    #[command(subcommand)]
    Topology(local::TopologyCommand),
    /// Generate certificates
    #[command(subcommand)]
    Certs(local::Certs),
    /// Print the TrafficPolicy and Drain CRDs, or write them to a directory
    Crds(local::Crds),
    /// Show the versions of this program and of the control plane
    Version(local::Version),
    /// Print a shell completion script
    Completion {
        /// The shell
        shell: Shell,
    },
}

impl Command {
    fn run(self) -> Result<(), Failure> {
        match self {
            Self::Serve(serve) => serve.run(),
            Self::Status(read) => read.status(),
            Self::Clients(read) => read.clients(),
            Self::Services(services) => services.run(),
            Self::Endpoints(endpoints) => endpoints.run(),
            Self::Loads(loads) => loads.run(),
            Self::Explain(explain) => explain.run(),
            Self::Events(events) => events.run(),
            Self::Dashboard(dashboard) => dashboard.run(),
            Self::WhatIf(what_if) => what_if.run(),
            Self::Drill(drill) => drill.run(),
            Self::Policy(policy) => policy.run(),
            Self::Drain(drain) => drain.run(),
            Self::Undrain(undrain) => undrain.run(),
            Self::Suspend(suspend) => suspend.run(),
            Self::Resume(resume) => resume.run(),
            Self::Check(check) => check.run(),
            Self::Bootstrap(bootstrap) => bootstrap.run(),
            Self::Inject(inject) => inject.run(),
            Self::Topology(command) => command.run(),
            Self::Certs(certs) => certs.run(),
            Self::Crds(crds) => crds.run(),
            Self::Version(version) => version.run(),
            Self::Completion { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut Cli::command(), "portolan", &mut script);
                output::print(&String::from_utf8_lossy(&script));
                Ok(())
            }
        }
    }
}

/// Runs the command line with `args`, the program's name first.
pub fn main(args: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> ExitCode {
    let mut program = help::grouped(Cli::command());
    let parsed = program.try_get_matches_from_mut(args);
    let cli = match parsed.and_then(|it| Cli::from_arg_matches(&it).map_err(|error| error.format(&mut program))) {
        Ok(cli) => cli,
        Err(error) => {
            // clap also returns `--help` and `--version` as errors, and picks the stream and exit code for each.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match cli.command.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure::Usage(message)) => {
            output::error(&message);
            ExitCode::from(2)
        }
        Err(Failure::Failed(error)) => {
            output::error(&Causes(error.as_ref()).to_string());
            ExitCode::FAILURE
        }
    }
}

/// Why a command failed.
#[derive(Debug)]
enum Failure {
    /// A usage error, with exit status 2.
    Usage(String),
    /// Any other error, with exit status 1.
    Failed(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_help_lists_each_command_once_under_a_task() {
        let mut program = help::grouped(Cli::command());
        let text = program.render_help().to_string();
        let groups = text.split("\n\n").filter(|it| it.starts_with("Commands to "));
        let names = groups.flat_map(str::lines).filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let mut listed = Vec::from_iter(names.filter(|name| !name.is_empty()));
        let mut all = Vec::from_iter(program.get_subcommands().map(clap::Command::get_name));
        listed.sort_unstable();
        all.sort_unstable();
        assert_eq!(listed, all, "{text}");
    }

    /// `UPDATE_DOCS=1 cargo test -p portolan-cli --lib cli_reference` rewrites the page.
    #[test]
    fn cli_reference_is_current() {
        /// The generator leaves out environment variables, which `--help` shows.
        fn with_variables(command: clap::Command) -> clap::Command {
            let command = command.mut_args(|argument| match (argument.get_env(), argument.get_help()) {
                (Some(variable), Some(help)) => {
                    let help = format!("{help} [env: `{}`]", variable.display());
                    argument.help(help)
                }
                _ => argument,
            });
            command.mut_subcommands(with_variables)
        }
        let options = clap_markdown::MarkdownOptions::new().title("CLI reference".to_owned()).show_footer(false);
        let page = clap_markdown::help_markdown_command_custom(&with_variables(Cli::command()), &options);
        let introduction = "Exit status: 0 on success, 1 on failure, 2 on a usage error. A flag overrides its environment variable.\n\n\
            This page is generated from `--help`: `UPDATE_DOCS=1 cargo test -p portolan-cli --lib cli_reference`.";
        let page = page.replacen(
            "This document contains the help content for the `portolan` command-line program.",
            introduction,
            1,
        );
        // The generator repeats the program's name in a custom usage, and keeps its line breaks.
        let page = page.replace("`portolan portolan ", "`portolan ").replace("\n       portolan ", "` or `portolan ");
        let page = format!("{}\n", page.trim_end());
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(file, &page).unwrap();
        }
        assert!(
            std::fs::read_to_string(file).unwrap() == page,
            "{file} is out of date; run this test with UPDATE_DOCS=1"
        );
    }

    /// Value names appear unescaped in zsh's completion script, where a colon is a delimiter.
    #[test]
    fn no_name_of_a_value_has_a_colon() {
        fn check(command: &clap::Command) {
            for argument in command.get_arguments() {
                let mut names = argument.get_value_names().unwrap_or_default().iter();
                assert!(!names.any(|name| name.contains(':')), "{} {}", command.get_name(), argument.get_id());
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }
}
