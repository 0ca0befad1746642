//! `portolan policy`: writes and reads policy objects.

use std::io::Read as _;

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::admin_client::{At, Parameters};
use super::format::{Format, Output};
use super::recovery::{Backup, Recover, Restore};
use super::voters::Voters;
use super::{Failure, format, output, policy_text, policy_wait};

/// Manage TrafficPolicies, Drains and their Raft group
#[derive(Debug, Args)]
pub(super) struct Policy {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create or replace the objects in a file, atomically
    Apply(Apply),
    /// Show what applying a file would change for each service, and the harm that is predicted
    Diff(Diff),
    /// Take back the last change, or the last one of an object
    Undo(Undo),
    /// Show objects; the output of `-o yaml` can be applied again
    Get(Get),
    /// List all objects
    List(List),
    /// Delete objects
    Delete(Delete),
    /// Show who changed which fields of which object, and when
    History(History),
    /// Reapply an object as it was at an earlier revision
    Rollback(Rollback),
    /// Show the Raft voters, or set them from the topology
    Voters(Voters),
    /// Save all objects with their owners, history and drain progress; works without a quorum
    Backup(Backup),
    /// Replace all policy with a backup, in a new Raft group
    Restore(Restore),
    /// Rebuild the Raft group from one surviving cluster after the quorum is lost for good
    Recover(Recover),
}

#[derive(Debug, Args)]
struct Apply {
    /// A YAML or JSON file of at most 32 MiB and 200 levels of nesting, whose objects have at most 2 MiB as JSON; `-` reads
    /// standard input
    #[arg(short, long, value_name = "FILE|-")]
    file: String,
    #[command(flatten)]
    write: Write,
    #[command(flatten)]
    guarded: Guarded,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Args)]
struct Diff {
    /// A file as for `apply`
    #[arg(short, long, value_name = "FILE|-")]
    file: String,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Args)]
struct Undo {
    /// TrafficPolicy/NAMESPACE/NAME or Drain/NAME
    #[arg(value_name = "KIND/NAME", value_parser = key)]
    key: Option<String>,
    /// Show what would be taken back, without writing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

/// How to write a policy that `rollout` guards.
#[derive(Debug, Args)]
struct Guarded {
    /// Write a policy that `rollout` guards despite predicted harm, or give up restrictions that the voters have lost
    #[arg(long)]
    force: bool,
    /// Write it to all regions at once
    #[arg(long)]
    now: bool,
    /// Show each stage until its rollout ends, and exit with 1 unless it completes
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

/// How a write is to be done.
#[derive(Debug, Args)]
struct Write {
    /// Validate the change without writing it
    #[arg(long)]
    dry_run: bool,
    /// Write only if every object is at this revision; 0 means that it must not exist
    #[arg(long, value_name = "N")]
    expect_revision: Option<u64>,
}

#[derive(Debug, Args)]
struct Get {
    /// TrafficPolicy/NAMESPACE/NAME or Drain/NAME
    #[arg(required = true, value_name = "KIND/NAME", value_parser = key)]
    keys: Vec<String>,
    /// Confirm with the Raft leader that the result includes every acknowledged write
    #[arg(long)]
    consistent: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Args)]
struct List {
    /// Only this kind: TrafficPolicy or Drain
    #[arg(long, value_parser = kind)]
    kind: Option<&'static str>,
    /// Only this namespace
    #[arg(id = "in", long = "in", value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// Confirm with the Raft leader that the result includes every acknowledged write
    #[arg(long)]
    consistent: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Args)]
struct Delete {
    /// TrafficPolicy/NAMESPACE/NAME or Drain/NAME
    #[arg(required = true, value_name = "KIND/NAME", value_parser = key)]
    keys: Vec<String>,
    #[command(flatten)]
    write: Write,
    #[command(flatten)]
    guarded: Guarded,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Args)]
struct History {
    /// Only this object: TrafficPolicy/NAMESPACE/NAME or Drain/NAME
    #[arg(value_name = "KIND/NAME", value_parser = key)]
    key: Option<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Args)]
struct Rollback {
    /// TrafficPolicy/NAMESPACE/NAME or Drain/NAME
    #[arg(value_name = "KIND/NAME", value_parser = key)]
    key: String,
    /// The revision to return to, as `history` shows it
    #[arg(long, value_name = "N")]
    to_revision: u64,
    #[command(flatten)]
    write: Write,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

impl Policy {
    pub(super) fn run(self) -> Result<(), Failure> {
        match self.command {
            Command::Apply(apply) => apply.run(),
            Command::Diff(diff) => diff.run(),
            Command::Undo(undo) => undo.run(),
            Command::Get(get) => get.run(),
            Command::List(list) => list.run(),
            Command::Delete(delete) => delete.run(),
            Command::History(history) => history.run(),
            Command::Rollback(rollback) => rollback.run(),
            Command::Voters(voters) => voters.run(),
            Command::Backup(backup) => backup.run(),
            Command::Restore(restore) => restore.run(),
            Command::Recover(recover) => recover.run(),
        }
    }
}

impl Write {
    fn parameters(&self) -> Parameters {
        Parameters::default().flag("dryRun", self.dry_run).with("expectRevision", self.expect_revision)
    }
}

impl Guarded {
    fn parameters(&self, write: &Write) -> Parameters {
        write.parameters().flag("force", self.force).flag("now", self.now)
    }

    /// Follows the rollouts that these `answers` name, if asked to.
    fn wait(&self, at: &At, answers: &[Value]) -> Result<(), Failure> {
        let mut ids = answers.iter().filter(|_| self.wait).filter_map(|answer| answer["rollout"].as_u64());
        Ok(ids.try_for_each(|id| policy_wait::until_complete(at, id))?)
    }
}

impl Apply {
    fn run(self) -> Result<(), Failure> {
        let (name, text) = read_input(&self.file)?;
        let parameters = self.guarded.parameters(&self.write).with("file", Some(name));
        let answer = self.at.post("/api/v1/policies", parameters, text)?;
        written(&answer, self.output.format)?;
        self.guarded.wait(&self.at, &[answer])
    }
}

impl Diff {
    fn run(self) -> Result<(), Failure> {
        let (name, text) = read_input(&self.file)?;
        let answer = self.at.post("/api/v1/diff", Parameters::default().with("file", Some(name)), text)?;
        print(&answer, self.output.format, policy_text::diff)
    }
}

impl Undo {
    fn run(self) -> Result<(), Failure> {
        let parameters = Parameters::default().with("key", self.key).flag("dryRun", self.dry_run);
        written(&self.at.post("/api/v1/undo", parameters, "")?, self.output.format)
    }
}

impl Get {
    fn run(self) -> Result<(), Failure> {
        let parameters = || Parameters::default().flag("consistent", self.consistent);
        let ask = |key| self.at.get(&format!("/api/v1/policies/{key}"), parameters());
        let objects: Vec<Value> = self.keys.iter().map(ask).collect::<Result<_, _>>()?;
        match (self.output.format, objects.as_slice()) {
            (Format::Json, [only]) => output::print(&format::json(only)),
            (Format::Json, _) => output::print(&format::json(&json!({"items": objects}))),
            (format, _) => show(&objects, format)?,
        }
        Ok(())
    }
}

impl List {
    fn run(self) -> Result<(), Failure> {
        let parameters = Parameters::default()
            .flag("consistent", self.consistent)
            .with("kind", self.kind)
            .with("namespace", self.namespace.as_ref());
        let answer = self.at.get("/api/v1/policies", parameters)?;
        match (self.output.format, answer["items"].as_array()) {
            (Format::Json, _) => output::print(&format::json(&answer)),
            (format, Some(objects)) => show(objects, format)?,
            (_, None) => return Err(anyhow!("{}: the response has no `items`", self.at).into()),
        }
        Ok(())
    }
}

impl Delete {
    fn run(self) -> Result<(), Failure> {
        let mut answers = Vec::new();
        for key in &self.keys {
            let answer = self.at.delete(&format!("/api/v1/policies/{key}"), self.guarded.parameters(&self.write))?;
            written(&answer, self.output.format)?;
            answers.push(answer);
        }
        self.guarded.wait(&self.at, &answers)
    }
}

impl History {
    fn read(at: &At, key: Option<&String>) -> anyhow::Result<Value> {
        let answer = at.get("/api/v1/history", Parameters::default().with("key", key).flag("diff", true))?;
        if answer["changes"].is_array() { Ok(answer) } else { Err(anyhow!("{at}: the response has no `changes`")) }
    }

    fn run(self) -> Result<(), Failure> {
        print(&Self::read(&self.at, self.key.as_ref())?, self.output.format, policy_text::history)
    }
}

impl Rollback {
    fn run(self) -> Result<(), Failure> {
        let history = History::read(&self.at, Some(&self.key))?;
        let changes = policy_text::list(&history["changes"]);
        let at = |change: &&Value| change["revision"] == self.to_revision;
        let Some(change) = changes.iter().find(at) else {
            let revisions: Vec<String> = changes.iter().map(|change| format!("r{}", change["revision"])).collect();
            let known = if revisions.is_empty() { "none".to_owned() } else { revisions.join(", ") };
            let (key, revision) = (&self.key, self.to_revision);
            return Err(anyhow!("{key} was not changed at revision {revision}; its history has {known}").into());
        };
        if change["object"].is_null() {
            let (key, revision) = (&self.key, self.to_revision);
            return Err(anyhow!("{key} was deleted at revision {revision}; choose an earlier revision").into());
        }
        let parameters = self.write.parameters().with("file", Some(format!("{}@r{}", self.key, self.to_revision)));
        let parameters = parameters.with("undoes", changes.last().map(|last| &last["revision"]));
        let answer = self.at.post("/api/v1/policies", parameters, change["object"].to_string())?;
        written(&answer, self.output.format)
    }
}

/// Reads `file`, or standard input for `-`. Returns its name for messages, and its bytes.
pub(super) fn read_input(file: &str) -> anyhow::Result<(&str, Vec<u8>)> {
    if file != "-" {
        return Ok((file, std::fs::read(file).with_context(|| format!("cannot read {file}"))?));
    }
    let mut bytes = Vec::new();
    std::io::stdin().lock().read_to_end(&mut bytes).context("cannot read standard input")?;
    Ok(("stdin", bytes))
}

/// Prints objects as YAML or as a table. The caller handles JSON.
fn show(objects: &[Value], format: Format) -> Result<(), Failure> {
    match format {
        Format::Yaml => {
            let documents: Vec<String> = objects.iter().map(format::yaml).collect::<Result<_, _>>()?;
            output::print(&documents.join("---\n"));
        }
        _ => output::print(&policy_text::objects(objects, format == Format::Wide)),
    }
    Ok(())
}

/// Prints the result of a write, and its warnings.
pub(super) fn written(answer: &Value, format: Format) -> Result<(), Failure> {
    print(answer, format, policy_text::written)
}

fn print(answer: &Value, format: Format, text: fn(&Value) -> String) -> Result<(), Failure> {
    match format {
        Format::Table | Format::Wide => output::print(&text(answer)),
        Format::Json => output::print(&format::json(answer)),
        Format::Yaml => output::print(&format::yaml(answer)?),
    }
    for warning in answer["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        output::error(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Parses a kind case-insensitively, and returns its canonical spelling.
fn kind(text: &str) -> Result<&'static str, String> {
    let known = ["TrafficPolicy", "Drain"];
    known
        .into_iter()
        .find(|kind| kind.eq_ignore_ascii_case(text))
        .ok_or_else(|| format!("`{text}` is not a kind of policy object: expected TrafficPolicy or Drain"))
}

/// Parses an object key. The kind is case-insensitive.
fn key(text: &str) -> Result<String, String> {
    let wanted = "expected TrafficPolicy/NAMESPACE/NAME or Drain/NAME";
    let mut parts = text.split('/');
    let kind =
        kind(parts.next().unwrap_or_default()).map_err(|_| format!("`{text}` is not an object key: {wanted}"))?;
    let rest: Vec<&str> = parts.collect();
    let parts = if kind == "Drain" { 1 } else { 2 };
    if rest.len() != parts || rest.iter().any(|part| part.is_empty()) {
        return Err(format!("`{text}` is not an object key: {wanted}"));
    }
    Ok(format!("{kind}/{}", rest.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_whatever_the_kind_s_case() {
        for (text, wanted) in [
            ("TrafficPolicy/shop/checkout", "TrafficPolicy/shop/checkout"),
            ("trafficpolicy/shop/checkout", "TrafficPolicy/shop/checkout"),
            ("drain/region-us-east", "Drain/region-us-east"),
        ] {
            assert_eq!(key(text).as_deref(), Ok(wanted));
        }
        for text in ["", "drain", "drain/", "drain/a/b", "TrafficPolicy/checkout", "TrafficPolicy//x", "Pod/a"] {
            assert!(key(text).is_err(), "{text}");
        }
    }
}
