//! The load balancers that are compared.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::SIZES;
use crate::clients::install::install;
use crate::clients::{Kind, cache};
use crate::runner::Installed;

const BUILD_PACKAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/stock-clients/build.sh");

/// A kind of client with a load balancing policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Strategy {
    PerConnection,
    GoRoundRobin,
    GoLeastRequest,
    GoPackage,
    JavaLeastRequest,
    JavaPackage,
    NodeRoundRobin,
    NodePackage,
    PythonRoundRobin,
    PythonWeighted,
    EnvoyLeastRequest,
    RustTwoChoices,
    RustDefault,
}

impl Strategy {
    pub(super) const ALL: [Self; 13] = [
        Self::PerConnection,
        Self::GoRoundRobin,
        Self::GoLeastRequest,
        Self::GoPackage,
        Self::JavaLeastRequest,
        Self::JavaPackage,
        Self::NodeRoundRobin,
        Self::NodePackage,
        Self::PythonRoundRobin,
        Self::PythonWeighted,
        Self::EnvoyLeastRequest,
        Self::RustTwoChoices,
        Self::RustDefault,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::PerConnection => "one connection per client",
            Self::GoRoundRobin => "grpc-go round robin",
            Self::GoLeastRequest => "grpc-go least request",
            Self::GoPackage => "grpc-go with the package",
            Self::JavaLeastRequest => "grpc-java least request",
            Self::JavaPackage => "grpc-java with the package",
            Self::NodeRoundRobin => "grpc-js round robin",
            Self::NodePackage => "grpc-js with the package",
            Self::PythonRoundRobin => "grpcio round robin",
            Self::PythonWeighted => "grpcio weighted round robin",
            Self::EnvoyLeastRequest => "Envoy least request",
            Self::RustTwoChoices => "Rust, two choices",
            Self::RustDefault => "Rust, default",
        }
    }

    pub(super) fn kind(self) -> Kind {
        match self {
            Self::GoRoundRobin | Self::GoLeastRequest | Self::GoPackage => Kind::GrpcGo,
            Self::JavaLeastRequest | Self::JavaPackage => Kind::GrpcJava,
            Self::NodeRoundRobin | Self::NodePackage => Kind::GrpcJs,
            Self::PythonRoundRobin | Self::PythonWeighted => Kind::Grpcio,
            Self::EnvoyLeastRequest => Kind::Envoy,
            Self::PerConnection | Self::RustTwoChoices | Self::RustDefault => Kind::Rust,
        }
    }

    /// For a package, what its library does without it.
    pub(super) fn stock(self) -> Option<Self> {
        match self {
            Self::GoPackage => Some(Self::GoLeastRequest),
            Self::JavaPackage => Some(Self::JavaLeastRequest),
            Self::NodePackage => Some(Self::NodeRoundRobin),
            _ => None,
        }
    }

    /// Whether the clients are channels of one process. Dozens of JVMs would not fit on two cores.
    pub(super) fn shares_a_process(self) -> bool {
        !matches!(self.kind(), Kind::Rust | Kind::Envoy)
    }

    /// The fleet sizes to try. Only unbalanced clients need the largest.
    pub(super) fn sizes(self) -> &'static [usize] {
        if self == Self::PerConnection { &SIZES } else { &SIZES[3..] }
    }

    /// The `loadBalancer` field of the strategy's TrafficPolicy.
    pub(super) fn policy(self) -> Value {
        match self {
            Self::GoRoundRobin => json!({"type": "RoundRobin"}),
            Self::PythonWeighted => json!({"type": "WeightedRoundRobin"}),
            Self::RustTwoChoices => json!({"type": "LeastRequest", "leastRequest": {"choiceCount": 2}}),
            _ => json!({"type": "LeastRequest"}),
        }
    }

    /// Installs its client, unless that is cached.
    pub(super) async fn install(self) -> anyhow::Result<Installed> {
        let kind = self.kind();
        let Some(recipe) = kind.recipe() else { return Ok(Installed::new()) };
        let folder = match self.stock().and(recipe.packaged()) {
            Some(folder) => build_packages().await?.join(folder),
            None => {
                let cache = cache().map_err(anyhow::Error::msg)?;
                install(recipe, &cache).await.with_context(|| format!("cannot install {kind}"))?
            }
        };
        Ok([(kind, folder)].into())
    }
}

impl serde::Serialize for Strategy {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

async fn build_packages() -> anyhow::Result<PathBuf> {
    let built = tokio::process::Command::new(BUILD_PACKAGES).stdin(Stdio::null()).kill_on_drop(true).output().await;
    let built = built.with_context(|| format!("cannot run {BUILD_PACKAGES}; the packages need a checkout"))?;
    ensure!(built.status.success(), "cannot build the packages:\n{}", String::from_utf8_lossy(&built.stderr));
    Ok(String::from_utf8(built.stdout)?.trim_end().into())
}
