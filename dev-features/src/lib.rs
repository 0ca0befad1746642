//! Cargo compiles a dependency once for each set of features, and then everything above it again. Tests need more features
//! than the programs do, such as tokio's `test-util`.
//!
//! This empty crate asks for all of them. It is a member of the workspace and a dev-dependency of the larger crates, so
//! `cargo demo`, `cargo build` and `cargo test`, with or without `--package`, share one build. No program depends on it, so
//! `cargo install` and `cargo build --package` leave those features out.

use {
    axum as _, clap as _, k8s_openapi as _, kube as _, notify as _, portolan_client as _, proptest as _,
    tracing_subscriber as _, turmoil as _,
};
