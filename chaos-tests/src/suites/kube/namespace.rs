//! A network of the run's own. EndpointSlices refuse loopback addresses, so backends need others that reach nobody else:
//! inside of a network namespace all of 10.1.0.0/16 is local.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, bail};

/// The hidden subcommand that goes on inside.
pub(super) const INSIDE: &str = "kube-inside";

/// Flags of `unshare`. Root may do so as it is; anybody else is root of a user namespace, where the kernel allows that.
const WAYS: [&[&str]; 2] = [&["--net"], &["--net", "--map-root-user"]];
/// Makes the addresses of Pods local, and goes on as the program that follows.
const SET_UP: &str = "ip link set lo up && ip route add local 10.1.0.0/16 dev lo && exec \"$0\" \"$@\"";
/// Where clients look for a proxy. None can be reached from inside.
const PROXIES: [&str; 6] = ["http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY", "grpc_proxy", "GRPC_PROXY"];

/// A way to make one that works here.
#[derive(Debug)]
pub(super) struct Network {
    way: &'static [&'static str],
}

impl Network {
    /// Finds it by trying.
    pub(super) fn find() -> anyhow::Result<Self> {
        let mut refusals = String::new();
        for way in WAYS {
            let network = Self { way };
            let tried = network.command("true").output().context("cannot run `unshare`: install util-linux")?;
            if tried.status.success() {
                return Ok(network);
            }
            refusals.push_str(&String::from_utf8_lossy(&tried.stderr));
        }
        bail!(
            "cannot create a network namespace. The checks need one because EndpointSlices reject loopback addresses. Run \
             as root, or allow unprivileged user namespaces, and install `ip` (iproute2). Output of `unshare`:\n{}",
            refusals.trim_end()
        )
    }

    /// Becomes this program with `arguments` inside of a new one. Returns only why it cannot.
    pub(super) fn enter(&self, arguments: &[String]) -> anyhow::Error {
        match std::env::current_exe() {
            Ok(program) => {
                anyhow::Error::new(self.command(program).args(arguments).exec()).context("cannot run unshare")
            }
            Err(error) => anyhow::Error::new(error).context("cannot find the path of this executable"),
        }
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("unshare");
        command.args(self.way).args(["sh", "-c", SET_UP]).arg(program);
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
    fn nobody_inside_looks_for_a_proxy() {
        let command = Network { way: WAYS[0] }.command("true");
        let removed: Vec<&OsStr> = command.get_envs().filter(|(_, to)| to.is_none()).map(|(name, _)| name).collect();
        for name in ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "grpc_proxy"] {
            assert!(removed.contains(&OsStr::new(name)), "{name}");
        }
    }
}
