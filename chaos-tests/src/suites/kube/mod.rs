//! `cargo kube`: checks against a real Kubernetes API server. Faults that the server cannot produce on demand are
//! injected by a proxy in front of it.
//!
//! `tools` finds or builds the server and the other programs, and `namespace` creates the run's network namespace. Each
//! check starts its own API servers and control planes through a `suite::Lab`.

mod access;
mod apiserver;
mod bench;
mod calls;
mod chart;
mod commands;
mod gateway;
mod join;
mod kubelet;
mod lease;
mod mcs;
mod nodes;
mod objects;
mod pair;
mod plane;
mod pods;
mod policy;
mod proxy;
mod reconciled;
mod rolling;
mod server;
mod source;
mod subscriber;
mod suite;
mod tokens;
mod tools;
mod whole;

use std::process::ExitCode;

use super::checks;
use crate::namespace::Namespace;
use crate::terminal::Terminal;

/// What is to be run.
#[derive(Debug, Clone, clap::Args)]
pub struct Arguments {
    /// Run only the checks whose names contain one of these.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// List the checks.
    #[arg(long, conflicts_with = "names")]
    list: bool,
    /// Run the benchmark instead: 10,000 Pods in 1,000 Services. The last line of output is JSON.
    #[arg(long, conflicts_with_all = ["names", "list"])]
    bench: bool,
}

/// The same inside of the run's network, with what was found before.
#[derive(Debug, Clone, clap::Args)]
pub struct Inside {
    #[command(flatten)]
    arguments: Arguments,
    #[command(flatten)]
    tools: tools::Tools,
}

/// Every check, by topic.
fn checks() -> Vec<suite::Check> {
    let topics = [
        server::checks(),
        lease::checks(),
        policy::checks(),
        reconciled::checks(),
        mcs::checks(),
        gateway::checks(),
        source::checks(),
        whole::checks(),
        rolling::checks(),
        nodes::checks(),
        access::checks(),
        tokens::checks(),
        chart::checks(),
        join::checks(),
    ];
    topics.into_iter().flatten().collect()
}

/// Installs the tools that the checks need, and re-executes as [`inside`] in a new network namespace. Returns only if
/// there is nothing to run, or on an error.
pub fn run(arguments: &Arguments, terminal: &Terminal) -> anyhow::Result<ExitCode> {
    if arguments.list {
        checks().iter().for_each(|check| terminal.say(check.name));
        return Ok(ExitCode::SUCCESS);
    }
    checks::chosen(checks(), &arguments.names)?;
    // Before the tools: they may take minutes to build.
    // EndpointSlices reject loopback addresses, so the Pods get others that are local to the namespace.
    let network = Namespace::unprivileged("ip route add local 10.1.0.0/16 dev lo")?;
    let tools = tools::Tools::find(arguments.bench)?;
    let mut command = vec!["kube-inside".to_owned()];
    command.extend(tools.flags());
    command.extend(arguments.bench.then(|| "--bench".to_owned()));
    command.extend(arguments.names.iter().cloned());
    Err(network.enter(&command))
}

/// Runs the checks.
pub async fn inside(inside: Inside, terminal: &Terminal) -> anyhow::Result<ExitCode> {
    if inside.arguments.bench {
        let folder = checks::folder()?;
        let lab = suite::Lab { tools: inside.tools, folder: folder.path().to_owned() };
        let missed = bench::run(&lab, terminal).await?;
        return Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    let checks = checks::chosen(checks(), &inside.arguments.names)?;
    let failed = checks::run(checks, |folder| suite::Lab { tools: inside.tools.clone(), folder }, terminal).await?;
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
