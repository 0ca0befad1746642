//! Runs a suite's checks in sequence, each in its own temporary directory, and prints one line per check and a summary.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use tokio::time::Instant;

use crate::logs::tail;
use crate::poll::Poller;
use crate::runner::folder::RunFolder;
use crate::terminal::{Terminal, Tone};

/// The default timeout of a check.
const WITHIN: Duration = Duration::from_secs(90);
/// The polling interval of [`eventually`].
const LOOK_EVERY: Duration = Duration::from_millis(50);

type Outcome = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>>;

/// A named test that runs in an environment of type `L`.
pub(super) struct Check<L> {
    /// `topic: expected behavior`.
    pub name: &'static str,
    within: Duration,
    run: Box<dyn FnOnce(L) -> Outcome>,
}

impl<L> Check<L> {
    /// Passes if `run` returns `Ok` within the default timeout.
    pub(super) fn new<F>(name: &'static str, run: impl FnOnce(L) -> F + 'static) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        Self::lasting(name, WITHIN, run)
    }

    /// Passes if `run` returns `Ok` within `within`.
    pub(super) fn lasting<F>(name: &'static str, within: Duration, run: impl FnOnce(L) -> F + 'static) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        Self { name, within, run: Box::new(|lab| Box::pin(run(lab))) }
    }
}

/// The checks whose names contain one of `names`, or all checks if `names` is empty.
pub(super) fn chosen<L>(mut checks: Vec<Check<L>>, names: &[String]) -> anyhow::Result<Vec<Check<L>>> {
    let all: Vec<&str> = checks.iter().map(|check| check.name).collect();
    if let Some(unknown) = names.iter().find(|name| !all.iter().any(|check| check.contains(name.as_str()))) {
        bail!("no check name contains `{unknown}`; `--list` shows the names");
    }
    checks.retain(|check| names.is_empty() || names.iter().any(|name| check.name.contains(name.as_str())));
    Ok(checks)
}

/// A temporary directory that is removed on drop.
pub(super) fn folder() -> anyhow::Result<RunFolder> {
    RunFolder::create(&std::env::temp_dir()).context("cannot create the run's temporary directory")
}

/// Runs `checks` and returns how many failed. `lab` builds each check's environment from its empty directory.
pub(super) async fn run<L>(
    checks: Vec<Check<L>>,
    lab: impl Fn(PathBuf) -> L,
    terminal: &Terminal,
) -> anyhow::Result<usize> {
    let folder = folder()?;
    let (mut passed, mut failed) = (0, Vec::new());
    for (index, check) in checks.into_iter().enumerate() {
        let own = folder.path().join(index.to_string());
        std::fs::create_dir_all(&own).context("cannot create the check's directory")?;
        let began = Instant::now();
        let outcome = tokio::time::timeout(check.within, (check.run)(lab(own.clone()))).await;
        let outcome = outcome.unwrap_or_else(|_| bail!("timed out after {} s", check.within.as_secs()));
        let took = format!("{:.1} s", began.elapsed().as_secs_f64());
        match outcome {
            Ok(()) => {
                passed += 1;
                terminal.say(&format!("{} {}  {took}", terminal.tone("✓", Tone::Good), check.name));
            }
            Err(error) => {
                failed.push(format!("failed: {}: {error:#}", check.name));
                let why = format!("{error:#}{}", logs(&own)).replace('\n', "\n  ");
                terminal.say(&format!("{} {}  {took}\n  {why}", terminal.tone("✗", Tone::Bad), check.name));
            }
        }
        remove(&own);
    }
    // The logs may have pushed a failure out of view.
    failed.iter().filter_map(|failure| failure.lines().next()).for_each(|line| terminal.say(line));
    terminal.say(&format!("{passed} passed, {} failed", failed.len()));
    Ok(failed.len())
}

/// The last lines of every log under `folder`. They are the only evidence when a check times out.
fn logs(folder: &Path) -> String {
    let (mut folders, mut ends) = (vec![folder.to_owned()], Vec::new());
    while let Some(next) = folders.pop() {
        for entry in std::fs::read_dir(next).into_iter().flatten().flatten() {
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "log") {
                let name = path.strip_prefix(folder).unwrap_or(&path).display();
                ends.push(format!("\nlast lines of {name}:\n{}", tail(&path)));
            }
        }
    }
    ends.sort();
    ends.concat()
}

/// Anything that remains is removed with the run's directory.
fn remove(folder: &Path) {
    let _ = std::fs::remove_dir_all(folder);
}

/// Polls `look` until it returns a value. After `within`, fails with an error that names the condition `what`.
pub(super) async fn eventually<T, F>(what: &str, within: Duration, mut look: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<Option<T>>>,
{
    let poller = Poller::new(within, LOOK_EVERY);
    loop {
        let error = match look().await {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => None,
            Err(error) => Some(error),
        };
        if !poller.again().await {
            let message = format!("condition not met within {} s: {what}", within.as_secs());
            return Err(match error {
                Some(error) => error.context(message),
                None => anyhow!(message),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_collected_from_subdirectories() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("north")).unwrap();
        let files = [("one.log", "it waits\n"), ("north/apiserver.log", "it listens\n"), ("north/token", "secret\n")];
        for (file, text) in files {
            std::fs::write(folder.path().join(file), text).unwrap();
        }
        let expected = "\nlast lines of north/apiserver.log:\nit listens\nlast lines of one.log:\nit waits";
        assert_eq!(logs(folder.path()), expected);
    }
}
