//! Large writes and snapshots over 2 Mbit/s links, which `tc` shapes on the loopback device of the run's network namespace.

use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::time::{Instant, sleep, timeout};

use super::{SNAPSHOT_BUILT, SNAPSHOT_INSTALLED};
use crate::suites::admin::Refused;
use crate::suites::checks::{Check, eventually};
use crate::suites::planes::{Lab, PATIENCE, Planes, VOTERS, report, tool};
use crate::suites::policies::{self, Batch};

const BITS_PER_SECOND: u32 = 2_000_000;
/// The queue in front of each link: 200 ms.
const QUEUE_BYTES: u32 = 50_000;
/// The limit for a delivery, as a multiple of its transfer time.
const FACTOR: u32 = 3;
/// The largest write that the admin API accepts, less room for the Raft command around the policies.
const LARGEST: usize = (2 << 20) - 300;
/// Edits of 1.2 MB that together exceed the 4 MiB of log after which a snapshot is built.
const EDITS: usize = 4;

/// Which links are slow, and where the write enters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    OneFollower,
    AllLinks,
    ThroughFollower,
}

pub(super) fn checks() -> Vec<Check<Lab>> {
    let write = |name, case| Check::lasting(name, 4 * PATIENCE, move |lab| largest_write(lab, case));
    vec![
        write("slow link: the largest write reaches a slow follower", Case::OneFollower),
        write("slow link: the largest write commits when all links are slow", Case::AllLinks),
        write("slow link: the largest write commits when it enters at a follower", Case::ThroughFollower),
        Check::lasting("slow link: a snapshot reaches a slow follower", 8 * PATIENCE, snapshot),
    ]
}

async fn largest_write(lab: Lab, case: Case) -> anyhow::Result<()> {
    let planes = Planes::running(&lab, VOTERS.len()).await?;
    let leader = planes.leader(0).await?;
    let follower = (leader + 1) % VOTERS.len();
    let (admin, hops) =
        if case == Case::ThroughFollower { (planes.admin(follower), 2) } else { (planes.admin(leader), 1) };
    let too_large = admin.post("policies?dryRun=true", &Batch::large("slow", LARGEST + 25_000)?.document()).await;
    let is_invalid = |error: anyhow::Error| error.downcast_ref::<Refused>().is_some_and(|it| it.reason == "Invalid");
    ensure!(too_large.is_err_and(is_invalid), "the admin API accepts larger writes than this check sends");

    let batch = Batch::large("slow", LARGEST)?;
    let (document, bytes) = (batch.document(), batch.bytes()?);
    let links =
        Links::shape(&planes, if case == Case::OneFollower { &VOTERS[follower..=follower] } else { &VOTERS }).await?;
    let before = planes.barrier(&VOTERS).await?;
    let transfer = hops * transfer_time(bytes);
    let began = Instant::now();
    let delivery =
        async { tokio::try_join!(admin.post("policies", &document), arrival(&planes, leader, follower, &batch)) };
    let delivered = timeout(FACTOR * transfer, delivery).await;
    links.report(bytes, transfer, began).await?;
    let (revision, lag_shown) =
        delivered.context("the write did not arrive within three times its transfer time")??;
    ensure!(lag_shown || case != Case::OneFollower, "the leader's status showed no replication lag");

    // A new leader appends an entry, and so would a write that was split or repeated.
    let entries = planes.barrier(&VOTERS).await? - before - 1;
    ensure!(entries == 1, "the log grew by {entries} entries: the leader changed, or the write was not one entry");
    policies::verify(planes.admin(follower), &[(batch, revision)]).await
}

async fn snapshot(lab: Lab) -> anyhow::Result<()> {
    let mut planes = Planes::running(&lab, VOTERS.len()).await?;
    let leader = planes.leader(0).await?;
    let (follower, admin) = ((leader + 1) % VOTERS.len(), planes.admin(leader));
    planes.kill(&[follower]).await?;
    let mut acknowledged = Vec::new();
    for _ in 0..EDITS {
        let edit = Batch::large("slow", 1_200_000)?;
        acknowledged.push((edit.clone(), admin.apply(&edit).await?));
    }
    let built = || async { Ok(planes.log(leader)?.contains(SNAPSHOT_BUILT).then_some(())) };
    eventually("the leader builds a snapshot", PATIENCE, built).await?;
    // A lower bound: the snapshot holds the policies, and every edit in their history.
    let large = &acknowledged[0].0;
    let bytes = (1 + EDITS) * large.bytes()?;

    let links = Links::shape(&planes, &[follower]).await?;
    let before = planes.barrier(&[leader]).await?;
    planes.start(&[follower]).await?;
    let (transfer, began) = (transfer_time(bytes), Instant::now());
    let delivery =
        async { tokio::try_join!(arrival(&planes, leader, follower, large), planes.replicated(&VOTERS, before)) };
    let delivered = timeout(FACTOR * transfer, delivery).await;
    links.report(bytes, transfer, began).await?;
    let (lag_shown, ()) = delivered.context("the snapshot did not arrive within three times its transfer time")??;
    ensure!(lag_shown, "the leader's status showed no replication lag");
    ensure!(planes.barrier(&VOTERS).await? == before + 1, "the leader changed");
    ensure!(planes.log(follower)?.contains(SNAPSHOT_INSTALLED), "the follower caught up without a snapshot");
    policies::verify(planes.admin(follower), &acknowledged).await
}

/// Waits until `follower` has `batch`, and fails if it ever has only a part. Returns whether the leader's status showed the
/// follower lagging meanwhile.
async fn arrival(planes: &Planes, leader: usize, follower: usize, batch: &Batch) -> anyhow::Result<bool> {
    let (admin, keys) = (planes.admin(follower), batch.keys());
    let mut lag_shown = false;
    while !admin.has(&keys[0]).await? {
        let status = planes.admin(leader).get("status").await?;
        ensure!(status["policy"]["leader"] == planes.name(leader), "the leader is now {}", status["policy"]["leader"]);
        lag_shown |= status["fleet"][planes.name(follower)]["policyLag"].as_u64() > Some(0);
        sleep(Duration::from_millis(100)).await;
    }
    ensure!(admin.has(&keys[keys.len() - 1]).await?, "the follower has applied only a part of the write");
    Ok(lag_shown)
}

fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(8.0 * bytes as f64 / f64::from(BITS_PER_SECOND))
}

/// Rate limits on peer ports, in each direction. Dropping this value removes them.
struct Links;

impl Links {
    async fn shape(planes: &Planes, slow: &[usize]) -> anyhow::Result<Self> {
        // Packets of Ethernet size: one of loopback's 64 KB would not fit into the queue.
        tool("ip link set lo mtu 1500 gso_max_segs 1", &[]).await?;
        tool("tc qdisc add dev lo root handle 1: htb", &[]).await.context("the kernel needs sch_htb and cls_u32")?;
        let links = Self;
        let peers = slow.iter().map(|plane| planes.site.control_planes[*plane].peer);
        let directions = peers.flat_map(|peer| [(peer, "dst", "dport"), (peer, "src", "sport")]);
        for (class, (peer, host, port)) in (1..).zip(directions) {
            let matches = format!("match ip {host} {} match ip {port} {} 0xffff", peer.ip(), peer.port());
            tool(&format!("tc class add dev lo parent 1: classid 1:{class} htb rate {BITS_PER_SECOND}bit"), &[])
                .await?;
            tool(&format!("tc qdisc add dev lo parent 1:{class} bfifo limit {QUEUE_BYTES}"), &[]).await?;
            tool(&format!("tc filter add dev lo parent 1: protocol ip prio 1 u32 {matches} flowid 1:{class}"), &[])
                .await?;
        }
        Ok(links)
    }

    /// Reports a delivery of `bytes`, and fails if it bypassed the rate limits.
    async fn report(&self, bytes: usize, transfer: Duration, began: Instant) -> anyhow::Result<()> {
        let took = began.elapsed();
        let queues: Vec<serde_json::Value> = serde_json::from_str(&tool("tc -s -j qdisc show dev lo", &[]).await?)?;
        let sent = queues.iter().filter(|queue| queue["kind"] == "bfifo").filter_map(|queue| queue["bytes"].as_f64());
        let (megabytes, sent) = (bytes as f64 / 1e6, sent.sum::<f64>() / 1e6);
        report(&format!("{megabytes:.1} MB, transfer time {transfer:.1?}: {took:.1?}, {sent:.1} MB on the slow links"));
        ensure!(sent > megabytes / 10.0, "the data did not pass the slow links");
        Ok(())
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        // If this fails, the next check that shapes a link reports it.
        let reset = "tc qdisc del dev lo root; ip link set lo mtu 65536 gso_max_segs 65535";
        let _ = std::process::Command::new("sh").args(["-c", reset]).output();
    }
}
