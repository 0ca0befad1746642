//! How the real Envoy is had and started: here, and by the checks against an API server.

use std::path::{Path, PathBuf};

use super::player::supervised;
use crate::clients::envoy::{PROGRAM, arguments};
use crate::clients::install::install;
use crate::clients::{cache, recipe};
use crate::runner::portolan::Portolan;
use crate::runner::process::Launch;

/// Its folder in the user's cache; installs it if it is not there.
pub(crate) async fn installed() -> anyhow::Result<PathBuf> {
    let cache = cache().map_err(anyhow::Error::msg)?;
    Ok(install(&recipe::ENVOY, &cache).await?)
}

/// The one in `folder`; it dies with this program.
pub(crate) fn launch(portolan: &Portolan, folder: &Path, name: &str, log: PathBuf, bootstrap: &Path) -> Launch {
    supervised(portolan, folder.join(PROGRAM), arguments(bootstrap), name, log, bootstrap)
}
