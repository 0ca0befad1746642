//! Installs each client once, in a cache directory that is outside the repository and keyed by the recipe.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::recipe::{Recipe, Tool};
use crate::logs::tail;

/// The marker file of a completed installation.
const DONE: &str = "done";
const LOCK: &str = "lock";
const LOG: &str = "install.log";
/// Names the directory that `stock-clients/build.sh` prints, whose clients then replace the stock ones.
const PACKAGED: &str = "PORTOLAN_TEST_PACKAGED_CLIENTS";
/// How long one command may take: the network may be slow, and Go builds for a minute.
const COMMAND_WITHIN: Duration = Duration::from_secs(420);

/// Why a client could not be installed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstallError {
    /// A tool is missing.
    #[error("`{}` is not on the PATH: install {}", .0.program, .0.what)]
    Missing(&'static Tool),
    /// A command failed.
    #[error("`{command}` in {folder}: {how}; last lines of its log:\n{log}")]
    Command {
        /// The command.
        command: String,
        /// Its working directory.
        folder: String,
        /// The exit status or error.
        how: String,
        /// The last lines of the log.
        log: String,
    },
    /// The folder cannot be written.
    #[error("{}", path.display())]
    Folder {
        /// The folder's path.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
}

/// Installs `recipe` under `cache` unless it is already installed, and returns its directory.
pub(crate) async fn install(recipe: &'static Recipe, cache: &Path) -> Result<PathBuf, InstallError> {
    if let Some(folder) = packaged(recipe) {
        return Ok(folder);
    }
    for tool in recipe.tools {
        if !on_path(tool.program) {
            return Err(InstallError::Missing(tool));
        }
    }
    let folder = cache.join(recipe.key());
    let _lock = lock(&folder).await?;
    if folder.join(DONE).exists() {
        return Ok(folder);
    }
    write(recipe, &folder).map_err(|source| InstallError::Folder { path: folder.clone(), source })?;
    for command in recipe.commands {
        run(command, &folder).await?;
    }
    File::create(folder.join(DONE)).map_err(|source| InstallError::Folder { path: folder.clone(), source })?;
    Ok(folder)
}

/// The directory of the client with Portolan's package, if that replaces `recipe` in this run.
pub(crate) fn packaged(recipe: &Recipe) -> Option<PathBuf> {
    Some(Path::new(&std::env::var_os(PACKAGED)?).join(recipe.packaged()?))
}

fn on_path(program: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(program).is_file()))
}

/// Locks `folder`, so that concurrent runs do not install into it at the same time.
async fn lock(folder: &Path) -> Result<File, InstallError> {
    let path = folder.to_owned();
    let locked = tokio::task::spawn_blocking(move || {
        fs::create_dir_all(&path)?;
        let file = File::create(path.join(LOCK))?;
        file.lock()?;
        Ok(file)
    });
    let locked = locked.await.unwrap_or_else(|panicked| Err(io::Error::other(panicked)));
    locked.map_err(|source| InstallError::Folder { path: folder.to_owned(), source })
}

fn write(recipe: &Recipe, folder: &Path) -> io::Result<()> {
    for (path, text) in recipe.files {
        let path = folder.join(path);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(path, text)?;
    }
    Ok(())
}

async fn run(command: &[&str], folder: &Path) -> Result<(), InstallError> {
    let log = folder.join(LOG);
    let failed = |how: String| InstallError::Command {
        command: command.join(" "),
        folder: folder.display().to_string(),
        how,
        log: tail(&log),
    };
    let [program, arguments @ ..] = command else { return Ok(()) };
    // A program path with a slash is relative to the recipe's directory.
    let program = if program.contains('/') { folder.join(program) } else { PathBuf::from(program) };
    let output = || File::options().create(true).append(true).open(&log);
    let spawn = || -> io::Result<_> {
        let mut process = Command::new(&program);
        process.args(arguments).current_dir(folder).stdin(Stdio::null()).kill_on_drop(true);
        process.stdout(output()?).stderr(output()?).spawn()
    };
    let mut child = spawn().map_err(|error| failed(error.to_string()))?;
    match tokio::time::timeout(COMMAND_WITHIN, child.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(failed(status.to_string())),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(_) => Err(failed(format!("timed out after {} s", COMMAND_WITHIN.as_secs()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHELL: &[Tool] = &[Tool { program: "sh", what: "a shell" }];

    #[tokio::test]
    async fn a_recipe_is_made_once() {
        static COUNTS: Recipe = Recipe {
            name: "counts",
            tools: SHELL,
            files: &[("in/text", "once\n")],
            commands: &[&["sh", "-c", "cat in/text >> made"]],
        };
        let cache = tempfile::tempdir().unwrap();
        let folder = install(&COUNTS, cache.path()).await.unwrap();
        assert_eq!(install(&COUNTS, cache.path()).await.unwrap(), folder);
        assert_eq!(fs::read_to_string(folder.join("made")).unwrap(), "once\n");
    }

    #[tokio::test]
    async fn a_failure_is_reported_with_its_log_and_retried() {
        static FAILS: Recipe = Recipe {
            name: "fails",
            tools: SHELL,
            files: &[],
            commands: &[&["sh", "-c", "echo no such thing; exit 3"]],
        };
        let cache = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            let error = install(&FAILS, cache.path()).await.unwrap_err().to_string();
            assert!(error.contains("exit status: 3") && error.contains("no such thing"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_missing_tool_is_named() {
        static MISSING: Recipe = Recipe {
            name: "missing",
            tools: &[Tool { program: "no-such-tool", what: "the tool that nobody has" }],
            files: &[],
            commands: &[],
        };
        let cache = tempfile::tempdir().unwrap();
        let error = install(&MISSING, cache.path()).await.unwrap_err().to_string();
        assert_eq!(error, "`no-such-tool` is not on the PATH: install the tool that nobody has");
    }
}
