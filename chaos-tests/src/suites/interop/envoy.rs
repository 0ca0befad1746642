//! How the real Envoy is had and started: here, and by the checks against an API server.

use std::path::{Path, PathBuf};

use super::install::install;
use super::player::supervised;
use super::{cache, recipe};
use crate::runner::portolan::Portolan;
use crate::runner::process::Launch;

/// Its program, in the folder of its recipe.
pub(super) const PROGRAM: &str = "venv/bin/envoy";

/// Its folder in the user's cache; installs it if it is not there.
pub(crate) async fn installed() -> anyhow::Result<PathBuf> {
    let cache = cache().map_err(anyhow::Error::msg)?;
    Ok(install(&recipe::ENVOY, &cache).await?)
}

/// What it is started with.
pub(super) fn arguments(bootstrap: &Path) -> Vec<String> {
    let file = bootstrap.display().to_string();
    let arguments = ["-c", &file, "--concurrency", "1", "--use-dynamic-base-id", "--log-level", "warning"];
    arguments.map(str::to_owned).to_vec()
}

/// The one in `folder`; it dies with this program.
pub(crate) fn launch(portolan: &Portolan, folder: &Path, name: &str, log: PathBuf, bootstrap: &Path) -> Launch {
    supervised(portolan, folder.join(PROGRAM), arguments(bootstrap), name, log, bootstrap)
}
