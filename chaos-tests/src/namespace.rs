//! Re-executes this program in a new network namespace, which has no route to the machine's networks.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, bail};

/// The proxy environment variables. They are removed because no proxy is reachable from the namespace.
const PROXIES: [&str; 6] = ["http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY", "grpc_proxy", "GRPC_PROXY"];

/// A way to create the namespace that works on this machine.
#[derive(Debug)]
pub(crate) struct Namespace {
    /// Flags of `unshare`, in addition to `--net`.
    flags: &'static [&'static str],
    /// A shell command that runs inside first.
    set_up: &'static str,
}

impl Namespace {
    /// As root, or else as the root of a new user namespace.
    pub(crate) fn unprivileged(set_up: &'static str) -> anyhow::Result<Self> {
        Self::with(&[], set_up).or_else(|_| Self::with(&["--map-root-user"], set_up)).context(
            "cannot create a network namespace: run as root or allow unprivileged user namespaces, and install `ip` \
             (iproute2)",
        )
    }

    /// Checks that `unshare` accepts `flags` here, and that `set_up` succeeds.
    pub(crate) fn with(flags: &'static [&'static str], set_up: &'static str) -> anyhow::Result<Self> {
        let namespace = Self { flags, set_up };
        let tried = namespace.command("true").output().context("cannot run `unshare`: install util-linux")?;
        if !tried.status.success() {
            bail!("{}", String::from_utf8_lossy(&tried.stderr).trim());
        }
        Ok(namespace)
    }

    /// Replaces this process with this program and `arguments`, inside a new namespace. Returns only on an error.
    pub(crate) fn enter(&self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Error {
        match std::env::current_exe() {
            Ok(program) => {
                anyhow::Error::new(self.command(program).args(arguments).exec()).context("cannot run `unshare`")
            }
            Err(error) => anyhow::Error::new(error).context("cannot find the path of this executable"),
        }
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let script = format!("ip link set lo up && {} && exec \"$0\" \"$@\"", self.set_up);
        let mut command = Command::new("unshare");
        command.arg("--net").args(self.flags).args(["sh", "-c", &script]).arg(program);
        for proxy in PROXIES {
            command.env_remove(proxy);
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_in_the_namespace_use_no_proxy() {
        let command = Namespace { flags: &[], set_up: "true" }.command("true");
        let removed: Vec<&OsStr> = command.get_envs().filter(|(_, to)| to.is_none()).map(|(name, _)| name).collect();
        for name in ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "grpc_proxy"] {
            assert!(removed.contains(&OsStr::new(name)), "{name}");
        }
    }
}
