//! Installs and starts Envoy, for this suite and the Kubernetes suite.

use std::path::{Path, PathBuf};

use super::player::supervised;
use crate::clients::envoy::{PROGRAM, arguments};
use crate::clients::install::install;
use crate::clients::{cache, recipe};
use crate::runner::portolan::Portolan;
use crate::runner::process::Launch;

/// Returns Envoy's directory in the user's cache, and installs it if necessary.
pub(crate) async fn installed() -> anyhow::Result<PathBuf> {
    let cache = cache().map_err(anyhow::Error::msg)?;
    Ok(install(&recipe::ENVOY, &cache).await?)
}

/// Launches the Envoy in `folder`. It is killed when this process exits.
pub(crate) fn launch(portolan: &Portolan, folder: &Path, name: &str, log: PathBuf, bootstrap: &Path) -> Launch {
    supervised(portolan, folder.join(PROGRAM), arguments(bootstrap), name, log, bootstrap)
}
