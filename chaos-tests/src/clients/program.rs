//! The command lines of the programs under `interop/clients`.

use std::path::{Path, PathBuf};

/// Without one Java reads no certificate from a PKCS #12 file.
pub(crate) const TRUST_STORE_PASSWORD: &str = "interop";

/// What a program is written in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Language {
    Python,
    Node,
    Go,
    Java,
}

/// A program of ours in some language.
#[derive(Debug)]
pub(crate) enum Role<'a> {
    /// It calls this target. With a rate of 0 it is a [piped](super::piped) client.
    Caller { target: &'a str, rate: f64, timeout_seconds: f64 },
    /// It answers with this name at this address.
    #[cfg(feature = "suites")]
    Server { name: &'a str, listen: std::net::SocketAddr },
}

/// The command line of a program of ours: made in `folder`, with the CA in `trust_store` for those that read no other.
pub(crate) fn command(
    language: Language,
    role: &Role<'_>,
    folder: &Path,
    trust_store: Option<&Path>,
) -> (PathBuf, Vec<String>) {
    let path = |path: &str| folder.join(path).display().to_string();
    let option = |name: &str, value: &dyn std::fmt::Display| [format!("--{name}"), value.to_string()];
    let (go, class, options) = match role {
        Role::Caller { target, rate, timeout_seconds } => {
            let options = [option("target", target), option("rate", rate), option("timeout", timeout_seconds)];
            ("bin/caller", "Caller", options.concat())
        }
        #[cfg(feature = "suites")]
        Role::Server { name, listen } => {
            let port = listen.port();
            // In Java it listens everywhere, whatever it is told.
            let listen = if language == Language::Java { option("port", &port) } else { option("listen", listen) };
            ("bin/server", "Server", [option("name", name), listen].concat())
        }
    };
    let (program, first) = match language {
        Language::Python => (folder.join("venv/bin/python"), vec![path("caller.py")]),
        Language::Node => (PathBuf::from("node"), vec![path("caller.js")]),
        Language::Go => (folder.join(go), Vec::new()),
        Language::Java => {
            let trust = trust_store.into_iter().flat_map(|store| {
                let password = format!("-Djavax.net.ssl.trustStorePassword={TRUST_STORE_PASSWORD}");
                [format!("-Djavax.net.ssl.trustStore={}", store.display()), password]
            });
            let classes = format!("{}:{}", path("target/classes"), path("lib/*"));
            // Started often on a busy machine: the first compiler is enough.
            let quick = "-XX:TieredStopAtLevel=1".to_owned();
            let class = format!("dev.portolan.interop.{class}");
            (PathBuf::from("java"), trust.chain([quick, "-cp".to_owned(), classes, class]).collect())
        }
    };
    (program, first.into_iter().chain(options).collect())
}
