//! A control plane whose disk is full still starts and serves xDS.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use portolan_topology::names::ServiceId;
use serde_json::json;

use super::volume::Volume;
use crate::scenario::API_VERSION;
use crate::suites::ads;
use crate::suites::checks::{Check, eventually};
use crate::suites::planes::{Lab, PATIENCE, Planes, VOTERS, report};
use crate::suites::policies::{self, Batch};

/// The voter whose disk fills.
const FULL: usize = 2;
/// The limit that the stored policy sets.
const MAX_REQUESTS: u32 = 4_321;

pub(super) fn checks() -> Vec<Check<Lab>> {
    vec![Check::lasting(
        "full disk: policy is served, and the member resumes once there is space",
        6 * PATIENCE,
        restart,
    )]
}

async fn restart(lab: Lab) -> anyhow::Result<()> {
    let mut planes = Planes::new(&lab, VOTERS.len()).await?;
    let _volume = Volume::mount(&planes.data(FULL), 64).await?;
    let service = ServiceId::new("checkout", "shop")?;
    planes.publish(FULL, &service)?;
    planes.start(&VOTERS).await?;
    planes.barrier(&VOTERS).await?;
    let policy = json!({
        "apiVersion": API_VERSION, "kind": "TrafficPolicy", "metadata": {"name": "checkout", "namespace": "shop"},
        "spec": {
            "targetRefs": [{"group": "", "kind": "Service", "name": "checkout"}],
            "connection": {"maxRequests": MAX_REQUESTS},
        },
    });
    let (before, during) = (Batch::small("before", 100), Batch::large("during", 1_200_000)?);
    let mut acknowledged = vec![(before.clone(), planes.admin(FULL).apply(&before).await?)];
    planes.admin(FULL).post("policies", &policy.to_string()).await?;

    // The disk fills while the control plane runs, and the other two voters commit a write that does not fit.
    let ballast = planes.data(FULL).join("ballast");
    fill(&ballast)?;
    let leader = planes.leader(0).await?;
    acknowledged.push((during.clone(), planes.admin(leader).apply(&during).await?));
    planes.replicated(&[0, 1], acknowledged[1].1).await?;
    planes.kill(&VOTERS).await?;
    fill(&ballast)?;

    // It starts alone, so the policy can only come from its disk. The endpoint is new, so discovery must work too.
    let endpoint = planes.publish(FULL, &service)?;
    planes.start(&[FULL]).await?;
    let site = &planes.site.control_planes[FULL];
    ads::serves_endpoint(site, &service, endpoint).await?;
    let has_limit = |cluster: Cluster| {
        let mut thresholds = cluster.circuit_breakers.into_iter().flat_map(|breakers| breakers.thresholds);
        thresholds.any(|threshold| threshold.max_requests.is_some_and(|limit| limit.value == MAX_REQUESTS))
    };
    ads::serves(site, "envoy.config.cluster.v3.Cluster", &service, has_limit).await?;
    policies::verify(planes.admin(FULL), &acknowledged[..1]).await.context("on the full disk")?;

    planes.start(&[0, 1]).await?;
    planes.barrier(&[0, 1]).await?;
    // Until an append fails, the voter does not know that its disk is full, and forwards writes to the leader.
    let is_reported = || async {
        let status = planes.admin(FULL).get("status").await?;
        Ok(status["policy"]["trouble"].as_str().is_some_and(|trouble| trouble.contains("space")).then_some(()))
    };
    eventually("the status reports the full disk", PATIENCE, is_reported).await?;
    let refused = Batch::small("refused", 1);
    let Err(refusal) = planes.admin(FULL).apply(&refused).await else { bail!("a write succeeded on the full disk") };
    report(&format!("a write on the full disk: {refusal:#}"));
    ensure!(refusal.to_string().contains("space"), "the refusal does not say that the disk is out of space");

    std::fs::remove_file(&ballast)?;
    planes.barrier(&[FULL, 0, 1]).await?;
    ensure!(!planes.admin(FULL).has(&refused.keys()[0]).await?, "the refused write was applied");

    // This time the database is open when the write fails, and the process is not restarted.
    fill(&ballast)?;
    let again = Batch::large("again", 1_200_000)?;
    acknowledged.push((again.clone(), planes.admin(planes.leader(0).await?).apply(&again).await?));
    eventually("the status reports the full disk again", PATIENCE, is_reported).await?;
    let key = &again.keys()[0];
    eventually("the write is fetched", PATIENCE, || async { Ok(planes.admin(FULL).has(key).await?.then_some(())) })
        .await?;
    std::fs::remove_file(&ballast)?;
    planes.barrier(&[FULL, 0, 1]).await?;
    planes.kill(&VOTERS).await?;
    planes.start(&VOTERS).await?;
    planes.barrier(&VOTERS).await?;
    policies::verify(planes.admin(FULL), &acknowledged).await.context("after freeing space")?;

    // Setting a damaged store aside frees no space, and leaves none to start with.
    planes.kill(&[FULL]).await?;
    std::fs::rename(planes.data(FULL).join("store"), planes.data(FULL).join("store.damaged"))?;
    fill(&ballast)?;
    planes.start(&[FULL]).await?;
    let is_reported = || async {
        let status = planes.admin(FULL).get("status").await?;
        let is_full = status["policy"]["trouble"].as_str().is_some_and(|trouble| trouble.contains("space"));
        Ok((is_full && planes.admin(FULL).has(key).await?).then_some(()))
    };
    eventually("it serves policy without a store", PATIENCE, is_reported).await?;
    std::fs::remove_file(ballast)?;
    planes.barrier(&[FULL, 0, 1]).await?;
    policies::verify(planes.admin(FULL), &acknowledged).await.context("with a new store")
}

/// Appends to `file` until the file system has no free block.
fn fill(file: &Path) -> anyhow::Result<()> {
    let mut file = File::options().create(true).append(true).open(file)?;
    // Syncing releases the blocks that ext4 reserves for delayed allocation.
    for size in [1 << 20, 4_096, 4_096] {
        let block = vec![1; size];
        let error = std::iter::repeat_with(|| file.write_all(&block)).find_map(Result::err);
        ensure!(
            error.as_ref().is_some_and(|it| it.kind() == ErrorKind::StorageFull),
            "cannot fill the disk: {error:?}"
        );
        file.sync_all()?;
    }
    Ok(())
}
