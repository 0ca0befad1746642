//! The client implementations that scenarios and suites run: how each is installed and started.

pub(crate) mod envoy;
pub(crate) mod install;
pub(crate) mod piped;
pub(crate) mod program;
pub(crate) mod recipe;

use std::fmt;
use std::path::PathBuf;

use recipe::Recipe;

/// A kind of client in a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize, serde::Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Rust,
    Grpcio,
    GrpcGo,
    GrpcJava,
    GrpcJs,
    Envoy,
}

impl Kind {
    /// How it is installed. The Rust client is part of this program.
    pub(crate) fn recipe(self) -> Option<&'static Recipe> {
        match self {
            Self::Rust => None,
            Self::Grpcio => Some(&recipe::GRPCIO),
            Self::GrpcGo => Some(&recipe::GRPC_GO),
            Self::GrpcJava => Some(&recipe::GRPC_JAVA),
            Self::GrpcJs => Some(&recipe::GRPC_JS),
            Self::Envoy => Some(&recipe::ENVOY),
        }
    }

    pub(crate) fn version(self) -> &'static str {
        let pinned = self.recipe().and_then(|recipe| recipe.name.rsplit('-').next());
        pinned.unwrap_or(env!("CARGO_PKG_VERSION"))
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rust => "rust",
            Self::Grpcio => "grpcio",
            Self::GrpcGo => "grpc-go",
            Self::GrpcJava => "grpc-java",
            Self::GrpcJs => "grpc-js",
            Self::Envoy => "envoy",
        })
    }
}

/// The folder of the user's cache for installed clients.
pub(crate) fn cache() -> Result<PathBuf, String> {
    let given = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = given("XDG_CACHE_HOME").or_else(|| Some(given("HOME")?.join(".cache")));
    cache.map(|cache| cache.join("portolan-interop")).ok_or_else(|| {
        "cannot choose a directory for the clients: neither XDG_CACHE_HOME nor HOME is set; pass --cache DIR".to_owned()
    })
}
