//! `portolan-chaos durability`: policy survives power cuts, full disks, slow links and the loss of the Raft quorum.
//!
//! The checks run real control planes on real ext4 file systems and rate-limited TCP connections. They need Linux and root,
//! and run in mount and network namespaces of their own, which end with the last process of the run.

mod full_disk;
mod growth;
mod power;
mod quorum;
mod recovery;
mod slow_link;
mod volume;

use std::path::PathBuf;

use anyhow::{Context, ensure};

use super::checks::{self, Check};
use super::planes::Lab;
use crate::namespace::Namespace;
use crate::runner::portolan::Portolan;
use crate::terminal::Terminal;

/// The programs that the checks run, and their Debian packages.
const PROGRAMS: [(&str, &str); 8] = [
    ("unshare", "util-linux"),
    ("setpriv", "util-linux"),
    ("mountpoint", "util-linux"),
    ("mount", "mount"),
    ("mkfs.ext4", "e2fsprogs"),
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("kill", "procps"),
];

/// Log messages of the control plane. It purges the Raft log after it has built a snapshot.
const SNAPSHOT_BUILT: &str = "Raft snapshot built";
const SNAPSHOT_INSTALLED: &str = "Raft snapshot installed";

/// The options of the suite.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// Run only the checks whose names contain one of these.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// List the checks.
    #[arg(long, conflicts_with = "names")]
    list: bool,
    /// Test this build of the control plane instead of the one in this program.
    #[arg(long, value_name = "PATH")]
    portolan: Option<PathBuf>,
    /// The number of power cuts under writes, and of those during a first start.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    cuts: u32,
    /// The seed that chooses the moments of the cuts [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Set when the program runs itself again inside the namespaces.
    #[arg(long, hide = true)]
    inside: bool,
}

fn checks(cuts: u32) -> Vec<Check<Lab>> {
    let topics = [
        power::checks(cuts),
        growth::checks(),
        full_disk::checks(),
        slow_link::checks(),
        quorum::checks(),
        recovery::checks(),
    ];
    topics.into_iter().flatten().collect()
}

/// Runs the suite; returns whether every check passed.
pub(crate) async fn run(arguments: Arguments, seed: u64, terminal: &Terminal) -> anyhow::Result<bool> {
    let checks = checks::chosen(checks(arguments.cuts), &arguments.names)?;
    if arguments.list {
        checks.iter().for_each(|check| terminal.say(check.name));
        return Ok(true);
    }
    if !arguments.inside {
        return enter_namespaces();
    }
    let (portolan, seed) = (Portolan::new(arguments.portolan)?, arguments.seed.unwrap_or(seed));
    terminal.say(&format!("seed {seed}"));
    let lab = |folder| Lab { portolan: portolan.clone(), folder, seed };
    Ok(checks::run(checks, lab, terminal).await? == 0)
}

/// Replaces this process with the same command inside new namespaces. Returns only on an error.
fn enter_namespaces() -> anyhow::Result<bool> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for (program, package) in PROGRAMS {
        let found = std::env::split_paths(&path).any(|directory| directory.join(program).is_file());
        ensure!(found, "the durability suite needs `{program}` in PATH: install {package}");
    }
    let namespace = Namespace::with(&["--mount"], "true")
        .context("the durability suite cannot create mount and network namespaces: run it as root")?;
    Err(namespace.enter(["durability".into(), "--inside".into()].into_iter().chain(std::env::args_os().skip(2))))
}
