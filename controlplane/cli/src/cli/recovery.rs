//! `portolan policy backup`, `restore` and `recover`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::Args;
use portolan_core::policy::backup::Recovered;
use portolan_core::policy::difference::Difference;
use portolan_federation::policy::Recovery;

use super::admin_client::{At, Parameters};
use super::format::{self, Format, Output};
use super::policy::read_input;
use super::{Failure, output};

#[derive(Debug, Args)]
pub(super) struct Backup {
    /// The JSON file to write; `-` writes to standard output
    #[arg(value_name = "FILE|-")]
    file: PathBuf,
    /// Export the policy that this cluster held before the last restore or recovery
    #[arg(long)]
    replaced: bool,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Args)]
pub(super) struct Restore {
    /// A file written by `portolan policy backup`; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    file: String,
    #[command(flatten)]
    recover: Recover,
}

#[derive(Debug, Args)]
pub(super) struct Recover {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Print the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

impl Backup {
    pub(super) fn run(self) -> Result<(), Failure> {
        let backup = self.at.get("/api/v1/backup", Parameters::default().flag("replaced", self.replaced))?;
        if backup["consistent"] != true && !self.replaced {
            output::error("warning: no Raft leader confirmed this backup, so it may lack the latest writes");
        }
        let json = format!("{backup}\n");
        if self.file == Path::new("-") {
            return Ok(output::try_print(&json).context("cannot write to standard output")?);
        }
        save(&self.file, json.as_bytes()).with_context(|| format!("cannot write {}", self.file.display()))?;
        let set = &backup["policy"]["set"];
        let objects = set["objects"].as_object().map_or(0, |objects| objects.len());
        output::print(&format!("saved r{} to {} (objects: {objects})", set["revision"], self.file.display()));
        Ok(())
    }
}

/// Replaces `file` only once the new content is on disk, so that a failure keeps the previous backup.
pub(super) fn save(file: &Path, bytes: &[u8]) -> io::Result<()> {
    if file.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return fs::write(file, bytes);
    }
    let partial = file.with_added_extension("partial");
    let written = File::create(&partial).and_then(|mut new| new.write_all(bytes).and_then(|()| new.sync_all()));
    written.and_then(|()| fs::rename(&partial, file)).inspect_err(|_| drop(fs::remove_file(&partial)))
}

impl Restore {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (name, bytes) = read_input(&self.file)?;
        self.recover.carry_out("/api/v1/restore", Some(name), bytes)
    }
}

impl Recover {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.carry_out("/api/v1/recover", None, Vec::new())
    }

    fn carry_out(&self, path: &str, file: Option<&str>, body: Vec<u8>) -> Result<(), Failure> {
        let post =
            |dry_run, body| self.at.post(path, Parameters::default().flag("dryRun", dry_run).with("file", file), body);
        if !self.yes && !self.dry_run {
            confirm(&describe(&serde_json::from_value(post(true, body.clone())?)?))?;
        }
        let answer = post(self.dry_run, body)?;
        output::print(&match self.output.format {
            Format::Json => format::json(&answer),
            Format::Yaml => format::yaml(&answer)?,
            Format::Table | Format::Wide => describe(&serde_json::from_value(answer)?),
        });
        Ok(())
    }
}

pub(super) fn confirm(plan: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::Usage(format!(
            "{plan}Nothing was changed. Standard input is not a terminal: add --yes to confirm"
        )));
    }
    output::prompt(&format!("{plan}Type `yes` to continue: "))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if answer.trim().eq_ignore_ascii_case("yes") {
        Ok(())
    } else {
        Err(anyhow!("cancelled; nothing was changed").into())
    }
}

fn describe(Recovered { recovery, differences }: &Recovered) -> String {
    let Recovery { cluster, revision, objects, changes, .. } = recovery;
    let verb = if recovery.dry_run { "would start" } else { "started" };
    let mut text = format!(
        "cluster {cluster} {verb} a new Raft group with policy r{revision} (objects: {objects}, changes in the history: {changes})\n"
    );
    let mut list = |label: &str, clusters: &BTreeSet<String>| {
        if !clusters.is_empty() {
            text.push_str(&format!("  {label}: {}\n", Vec::from_iter(clusters.iter().map(String::as_str)).join(", ")));
        }
    };
    list("joining now", &recovery.joining);
    list("unreachable, joining on first contact", &recovery.unreachable);
    list("staying in the old group until upgraded", &recovery.outdated);
    list("voters", &recovery.voters);
    if let Some(differences) = differences {
        let none = if differences.is_empty() { " none" } else { "" };
        text.push_str(&format!("Differences from the policy of cluster {cluster}:{none}\n"));
        for Difference { key, change, drains } in differences {
            let drains = drains.as_ref().map(|what| format!(" (drains {what})")).unwrap_or_default();
            text.push_str(&format!("  {change:<7}  {key}{drains}\n"));
        }
    }
    text.push_str(if recovery.dry_run {
        "This replaces the policy of every cluster and fences off the old group. Later writes of the old group are \
         discarded; `portolan policy backup --replaced` exports them from a cluster that had them.\n"
    } else {
        "Next: check `portolan policy voters`. If voters are missing, bring them back or remove them from the topology, \
         and run `portolan policy voters --as-topology`.\n"
    });
    text
}
