//! The interop suite: runs released builds of Envoy and the gRPC implementations against a federation of real control
//! planes.
//!
//! All clients go through the same test cases at the same time. Each has its own service and its own result. A client
//! that cannot be installed fails; nothing is skipped.

mod bootstrap;
mod cases;
pub(crate) mod envoy;
mod faulty;
mod federation;
mod gateway;
mod load_reports;
mod outcome;
mod player;
mod policies;
mod relay;
mod routes;
mod security;
mod status_tool;
mod subject;
mod tally;
mod trials;

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use futures::future::join_all;
use portolan_topology::diagnostic::nearest;
use tokio::time::Instant;

use federation::Federation;
use outcome::{Outcome, Summary};
use player::Player;
use subject::Subject;

use crate::clients::install::{InstallError, install};
use crate::clients::recipe::{self, Recipe};
use crate::runner::folder::{RunFolder, keep_logs};
use crate::runner::run::Interrupts;
use crate::terminal::Terminal;

/// The options of the suite.
#[derive(Debug)]
pub struct Options {
    /// The clients.
    pub subjects: Subjects,
    /// The directory in which the clients are installed.
    pub cache: PathBuf,
    /// The directory for the report.
    pub report: PathBuf,
    /// The seed of the run's random choices.
    pub seed: u64,
}

/// A selection of the suite's clients.
#[derive(Debug)]
pub struct Subjects(Vec<&'static Subject>);

/// The clients whose names start with one of `only`, or all clients if `only` is empty.
pub fn subjects(only: &[String]) -> Result<Subjects, String> {
    let known = || subject::ALL.iter().map(|subject| subject.client);
    if let Some(unknown) = only.iter().find(|wanted| !known().any(|name| name.starts_with(wanted.as_str()))) {
        let suggestion = nearest(unknown, known()).map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
        let mut names: Vec<_> = known().collect();
        names.dedup();
        return Err(format!("unknown client `{unknown}`; expected one of {}{suggestion}", names.join(", ")));
    }
    let wanted = |subject: &&Subject| only.is_empty() || only.iter().any(|name| subject.client.starts_with(name));
    Ok(Subjects(subject::ALL.iter().filter(wanted).collect()))
}

/// The folder of the user's cache for installed clients.
pub fn cache() -> Result<PathBuf, String> {
    crate::clients::cache()
}

/// Runs the suite; returns whether every check of every client passed. Prints the results in either case.
pub async fn run(options: Options, terminal: &Terminal) -> anyhow::Result<bool> {
    let began = Instant::now();
    let Subjects(subjects) = &options.subjects;
    let folder = RunFolder::create(&std::env::temp_dir()).context("cannot create the run's temporary directory")?;
    let mut interrupts = Interrupts::new().context("cannot install signal handlers")?;
    let mut federation = Federation::new(folder.path(), subjects, options.seed).await?;
    let outcomes = install_and_play(&options, &mut federation, &mut interrupts, terminal).await;
    federation.end().await;
    let kept = keep_logs(&folder.path().join("log"), &options.report);
    let kept = kept.with_context(|| format!("cannot copy the logs to {}", options.report.display()));
    let written = kept.and_then(|()| write_report(&options.report, &outcomes));
    terminal.say(&format!(
        "{:.0} s; the report is {}/report.json",
        began.elapsed().as_secs_f64(),
        options.report.display()
    ));
    let summaries = Summary::all(&outcomes);
    for summary in &summaries {
        terminal.say(&serde_json::to_string(summary)?);
    }
    written?;
    Ok(!summaries.is_empty() && summaries.iter().all(Summary::held))
}

async fn install_and_play(
    options: &Options,
    federation: &mut Federation,
    interrupts: &mut Interrupts,
    terminal: &Terminal,
) -> Vec<Outcome> {
    let Subjects(subjects) = &options.subjects;
    let folders = tokio::select! {
        folders = install_all(subjects, &options.cache, terminal) => folders,
        () = interrupts.next() => HashMap::new(),
    };
    let had = |recipe: &Recipe| folders.get(recipe.name).cloned().unwrap_or_else(|| Err("interrupted".to_owned()));
    let mut players = Vec::new();
    let mut outcomes = Vec::new();
    for subject in subjects {
        let player = match had(subject.recipe) {
            Ok(folder) => Player::new(subject, folder).await.map_err(|error| format!("{error:#}")),
            Err(error) => Err(error),
        };
        match player {
            Ok(player) => players.push(player),
            Err(error) => {
                let outcome = Outcome::never_ran(subject, error);
                outcome.checks.iter().for_each(|check| check.print(&outcome.title, terminal));
                outcomes.push(outcome);
            }
        }
    }
    if !players.is_empty() {
        outcomes.extend(cases::play(players, federation, had(&recipe::GRPCURL), interrupts, terminal).await);
    }
    outcomes.sort_by_key(|outcome| subjects.iter().position(|subject| subject.title() == outcome.title));
    outcomes
}

/// Installs the subjects' recipes and grpcurl concurrently. Errors are strings, because subjects may share a recipe.
async fn install_all(
    subjects: &[&'static Subject],
    cache: &Path,
    terminal: &Terminal,
) -> HashMap<&'static str, Result<PathBuf, String>> {
    let mut recipes: Vec<&'static Recipe> = subjects.iter().map(|subject| subject.recipe).collect();
    recipes.push(&recipe::GRPCURL);
    recipes.sort_by_key(|recipe| recipe.name);
    recipes.dedup();
    let began = Instant::now();
    let installs = recipes.into_iter().map(|recipe| async move {
        let installed = install(recipe, cache).await;
        match &installed {
            Ok(_) => {
                terminal.say(&format!("{} is installed after {:.0} s", recipe.name, began.elapsed().as_secs_f64()))
            }
            Err(error) => terminal.say(&format!("cannot install {}: {error}", recipe.name)),
        }
        (recipe.name, installed.map_err(|error: InstallError| format!("{:#}", anyhow::Error::new(error))))
    });
    join_all(installs).await.into_iter().collect()
}

fn write_report(folder: &Path, outcomes: &[Outcome]) -> anyhow::Result<()> {
    let file = folder.join("report.json");
    std::fs::write(&file, serde_json::to_vec_pretty(outcomes)?)
        .with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_chosen_by_the_begin_of_their_names() {
        let chosen = |only: &[&str]| {
            subjects(&only.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
                .map(|Subjects(chosen)| chosen.into_iter().map(|subject| subject.client).collect::<Vec<_>>())
        };
        assert_eq!(chosen(&[]).unwrap().len(), subject::ALL.len());
        assert_eq!(chosen(&["grpcio"]).unwrap(), ["grpcio", "grpcio"]);
        let refused = chosen(&["grpc-goo"]).unwrap_err();
        assert!(refused.ends_with("did you mean `grpc-go`?"), "{refused}");
    }
}
