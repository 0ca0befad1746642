//! Checks Lease handover against the API server's real optimistic concurrency control.

use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::coordination::v1 as api;
use kube::{Api, Client};
use portolan_controlplane::kube::lease::{Claim, Lease, Standing, Timing};
use tokio::time::{Instant, timeout};

use super::suite::{Check, Lab};

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::new("lease: only one candidate holds it, and the other acquires it on release", given_up),
        Check::new("lease: is acquired within 15 s after its holder dies, but not before it expires", run_out),
    ]
}

fn claim(client: &Client, identity: &str) -> Lease {
    let (namespace, name) = ("default".to_owned(), "portolan".to_owned());
    let claim = Claim { namespace, name, identity: identity.to_owned(), timing: Timing::default() };
    Lease::start(client.clone(), claim)
}

async fn until(lease: &Lease, what: &str, holds: impl Fn(&Standing) -> bool) -> anyhow::Result<Standing> {
    let mut status = lease.standing();
    let found = timeout(Duration::from_secs(30), status.wait_for(|status| holds(status))).await;
    let found = found.with_context(|| {
        format!("condition not met within 30 s: {what}; the state is {:?}", lease.standing().borrow())
    })?;
    Ok(found.context("the Lease task has exited")?.clone())
}

async fn given_up(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let client = server.client().await?;
    let (one, two) = (claim(&client, "one"), claim(&client, "two"));
    let status = until(&one, "a holder", |status| status.holder.is_some()).await?;
    let (first, second) = if status.mine { (one, two) } else { (two, one) };
    until(&first, "the first holds it", |status| status.mine).await?;
    let seen = until(&second, "the second sees it", |status| status.holder.is_some()).await?;
    ensure!(!seen.mine, "both hold it");
    first.release().await;
    let taken = until(&second, "the second holds it", |status| status.mine).await?;
    ensure!(taken.transitions > seen.transitions, "{seen:?} then {taken:?}");
    let lease = Api::<api::Lease>::namespaced(client, "default").get("portolan").await?;
    let spec = lease.spec.context("a Lease without a spec")?;
    ensure!(
        spec.holder_identity == taken.holder,
        "the Lease object has {:?}, the holder has {:?}",
        spec.holder_identity,
        taken.holder
    );
    Ok(())
}

async fn run_out(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let client = server.client().await?;
    let first = claim(&client, "one");
    until(&first, "the first holds it", |status| status.mine).await?;
    let second = claim(&client, "two");
    until(&second, "the second sees it", |status| status.holder.is_some()).await?;
    // Drop the holder without releasing the Lease, as if its process were killed.
    drop(first);
    let ended = Instant::now();
    until(&second, "the second holds it", |status| status.mine).await?;
    let Timing { duration, interval, .. } = Timing::default();
    let took = ended.elapsed();
    // Its last renewal may be an interval old.
    ensure!(took + interval >= duration, "acquired after {took:?}, before it expired");
    ensure!(took <= Duration::from_secs(15), "acquired after {took:?}");
    Ok(())
}
