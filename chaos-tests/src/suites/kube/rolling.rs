//! A Deployment's rolling restart under load from the Rust client and stock gRPC. No call may fail.

use std::time::Duration;

use anyhow::ensure;
use tokio::time::Instant;

use super::calls::{PythonCalls, RustCalls, Tally, plain_bootstrap};
use super::plane::{Plane, Serve};
use super::pods::Pods;
use super::suite::{Check, Lab};

const PODS: usize = 12;
const AT_ONCE: usize = 4;
const CALLS_A_SECOND: f64 = 100.0;
/// How long clients go on calling once the last Pod is replaced.
const AFTER: Duration = Duration::from_secs(2);

pub(super) fn checks() -> Vec<Check> {
    vec![Check::lasting(
        "rolling: replacing every Pod fails no call of the Rust client or grpcio",
        Duration::from_secs(180),
        unnoticed,
    )]
}

/// The results of the calls during a rolling restart.
pub(super) struct Rolled {
    pub rust: Tally,
    pub grpcio: Tally,
    pub took: Duration,
}

impl Rolled {
    /// Calls that failed, of either client.
    pub(super) fn failed(&self) -> u64 {
        self.rust.failed + self.grpcio.failed
    }
}

/// Replaces `pods` Pods, `at_once` at a time, in the API server of `client`, while clients of `plane` call them.
pub(super) async fn roll(
    lab: &Lab,
    client: kube::Client,
    plane: &Plane,
    (pods, at_once): (usize, usize),
) -> anyhow::Result<Rolled> {
    let mut running = Pods::new(client, ("rolling", "shop"), 200, &["here-a", "here-b"], lab.folder.clone()).await?;
    running.add(pods).await?;
    let bootstrap = plain_bootstrap(&lab.folder, plane.xds(), "one", "here-a")?;
    let rust = RustCalls::start("rolling.shop", &bootstrap, CALLS_A_SECOND).await?;
    let python = PythonCalls::start(&lab.tools, "rolling.shop", &bootstrap, CALLS_A_SECOND).await?;
    let began = Instant::now();
    running.roll(at_once).await?;
    tokio::time::sleep(AFTER).await;
    let took = began.elapsed();
    let (rust, grpcio) = (rust.stop().await, python.stop().await?);
    ensure!(rust.calls > 500 && grpcio.calls > 500, "too few calls to evaluate");
    Ok(Rolled { rust, grpcio, took })
}

async fn unnoticed(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let plane = Plane::start(&lab.folder, &Serve::alone(&lab.folder, server.kubeconfig(), &[])?).await?;
    let rolled = roll(&lab, server.client().await?, &plane, (PODS, AT_ONCE)).await?;
    let (rust, grpcio) = (&rolled.rust.errors, &rolled.grpcio.errors);
    ensure!(rolled.failed() == 0, "calls failed: {rust:?} of the Rust client, {grpcio:?} of grpcio");
    Ok(())
}
