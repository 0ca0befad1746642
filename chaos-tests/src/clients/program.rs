//! The command lines of the programs under `interop/clients`.

use std::path::{Path, PathBuf};

/// Without a password, Java reads no certificates from a PKCS #12 file.
pub(crate) const TRUST_STORE_PASSWORD: &str = "interop";

/// The language of a test program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Language {
    Python,
    Node,
    Go,
    Java,
}

/// Whether a test program acts as a client or a server.
#[derive(Debug)]
pub(crate) enum Role<'a> {
    /// Calls `target`. With a rate of 0, it is a [piped](super::piped) client.
    Caller { target: &'a str, rate: f64, timeout_seconds: f64 },
    /// Listens on `listen` and replies with `name`.
    #[cfg(feature = "suites")]
    Server { name: &'a str, listen: std::net::SocketAddr },
}

/// The command line of a test program installed in `folder`. `trust_store` holds the CA for Java.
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
            // The Java server always listens on all addresses, so it takes only a port.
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
            // The JVM is started often on a busy machine, so only the C1 compiler is used.
            let quick = "-XX:TieredStopAtLevel=1".to_owned();
            let class = format!("dev.portolan.interop.{class}");
            (PathBuf::from("java"), trust.chain([quick, "-cp".to_owned(), classes, class]).collect())
        }
    };
    (program, first.into_iter().chain(options).collect())
}
