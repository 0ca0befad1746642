//! The environment of a Kubernetes check.

use std::path::PathBuf;

use super::apiserver::ApiServer;
use super::tools::Tools;
pub(super) use crate::suites::checks::eventually;

/// A check that runs in a [`Lab`].
pub(super) type Check = crate::suites::checks::Check<Lab>;

/// What a check works with. Everything that it starts ends with it.
#[derive(Debug, Clone)]
pub(super) struct Lab {
    /// The programs of others.
    pub tools: Tools,
    /// A folder of the check's own.
    pub folder: PathBuf,
}

impl Lab {
    /// Starts an API server; `name` tells those of one check apart.
    pub(super) async fn api_server(&self, name: &str) -> anyhow::Result<ApiServer> {
        self.api_server_with(name, &[]).await
    }

    /// The same with more flags for kube-apiserver.
    pub(super) async fn api_server_with(&self, name: &str, flags: &[&str]) -> anyhow::Result<ApiServer> {
        ApiServer::start(&self.tools.apiserver, &self.folder.join(name), flags).await
    }
}
