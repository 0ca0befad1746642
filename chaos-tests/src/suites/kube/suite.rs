//! The environment of a Kubernetes check.

use std::path::PathBuf;

use super::apiserver::ApiServer;
use super::tools::Tools;
pub(super) use crate::suites::checks::eventually;

/// A check that runs in a [`Lab`].
pub(super) type Check = crate::suites::checks::Check<Lab>;

/// The environment of a check. Every process that a check starts ends with the check.
#[derive(Debug, Clone)]
pub(super) struct Lab {
    /// The third-party programs.
    pub tools: Tools,
    /// The check's own directory.
    pub folder: PathBuf,
}

impl Lab {
    /// Starts an API server. `name` distinguishes the servers of one check.
    pub(super) async fn api_server(&self, name: &str) -> anyhow::Result<ApiServer> {
        self.api_server_with(name, &[]).await
    }

    /// Starts an API server with additional kube-apiserver flags.
    pub(super) async fn api_server_with(&self, name: &str, flags: &[&str]) -> anyhow::Result<ApiServer> {
        ApiServer::start(&self.tools.apiserver, &self.folder.join(name), flags).await
    }
}
