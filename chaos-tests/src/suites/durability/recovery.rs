//! `portolan policy recover`, `backup` and `restore` keep history, owners and drain progress.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::quorum::until_status;
use crate::suites::admin::Admin;
use crate::suites::checks::{Check, eventually};
use crate::suites::planes::{LEARNER, Lab, PATIENCE, Planes, VOTERS, report};
use crate::suites::policies::{self, Batch};

/// The ramp duration of the drain that finishes. If a recovery restarted it, it would be `Ramping` for this long.
const FINISHED_OVER: &str = "10s";
const FINISHED: &str = "Drain/region-north";

pub(super) fn checks() -> Vec<Check<Lab>> {
    let within = 6 * PATIENCE;
    vec![
        Check::lasting("recovery: one voter rebuilds the group after two disks are lost", within, lost_disks),
        Check::lasting("recovery: returning members of the old group are fenced", within, old_members),
        Check::lasting("recovery: a backup is restored into a new federation", within, backup),
    ]
}

async fn lost_disks(lab: Lab) -> anyhow::Result<()> {
    let mut planes = Planes::running(&lab, LEARNER + 1).await?;
    let before = populate(&planes).await?;
    let survivor = (planes.leader(0).await? + 1) % VOTERS.len();
    let lost: Vec<usize> = VOTERS.into_iter().filter(|plane| *plane != survivor).collect();
    ensure!(recover(&planes, survivor).await.is_err(), "recover replaced a group that has a quorum");
    planes.kill(&lost).await?;
    for &plane in &lost {
        std::fs::remove_dir_all(planes.data(plane))?;
    }
    until_status(&planes, &[survivor, LEARNER], true).await?;
    let status = planes.command(survivor, &["status"]).await?;
    ensure!(status.contains("portolan policy recover"), "status does not recommend recover:\n{status}");

    recover(&planes, survivor).await?;
    before.is_at(&planes, &[survivor, LEARNER]).await?;
    planes.start(&lost).await?;
    before.is_at(&planes, &lost).await?;
    restore_votes(&planes, survivor).await?;
    planes.kill(&[survivor]).await?;
    let revision = planes.barrier(&[lost[0], lost[1], LEARNER]).await.context("without the survivor")?;
    ensure!(revision > before.revision, "revisions started over, at {revision}");
    Ok(())
}

async fn old_members(lab: Lab) -> anyhow::Result<()> {
    let mut planes = Planes::running(&lab, VOTERS.len()).await?;
    let leader = planes.leader(0).await?;
    let (survivor, follower) = ((leader + 1) % VOTERS.len(), (leader + 2) % VOTERS.len());
    // The old members' logs get longer than the new group's, so they would win an election.
    planes.kill(&[survivor]).await?;
    let abandoned = Batch::small("abandoned", 1);
    planes.admin(leader).apply(&abandoned).await?;
    for _ in 0..20 {
        planes.admin(leader).apply(&Batch::small("barrier", 1)).await?;
    }
    planes.kill(&[leader, follower]).await?;
    planes.start(&[survivor]).await?;
    until_status(&planes, &[survivor], true).await?;
    recover(&planes, survivor).await?;
    planes.barrier(&[survivor]).await?;
    let group = planes.admin(survivor).get("status").await?["policy"]["group"].take();

    // From the moment an old member starts, each write that it acknowledges must be in the new group.
    let (mut acknowledged, mut refused) = (Vec::new(), 0);
    for old in [leader, follower] {
        planes.spawn(&[old])?;
        loop {
            let (new, returning) = (Batch::small("new", 1), Batch::small(planes.name(old), 1));
            let revision = planes.admin(survivor).apply(&new).await.context("the new group was disturbed")?;
            acknowledged.push((new, revision));
            match planes.admin(old).apply(&returning).await {
                Ok(revision) => break acknowledged.push((returning, revision)),
                Err(_) => refused += 1,
            }
            planes.check()?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    report(&format!("{refused} writes at old members failed before they had rejoined"));
    restore_votes(&planes, survivor).await?;
    planes.barrier(&VOTERS).await?;
    for plane in VOTERS {
        let (admin, name) = (planes.admin(plane), planes.name(plane));
        ensure!(admin.get("status").await?["policy"]["group"] == group, "{name} is in another Raft group");
        ensure!(!admin.has(&abandoned.keys()[0]).await?, "{name} has a write of the old group");
        policies::verify(admin, &acknowledged).await.with_context(|| format!("at {name}"))?;
    }
    Ok(())
}

async fn backup(lab: Lab) -> anyhow::Result<()> {
    let mut old = Planes::running(&lab.nested(0), VOTERS.len()).await?;
    let before = populate(&old).await?;
    // A backup needs no quorum.
    old.kill(&[0, 1]).await?;
    let file = lab.folder.join("backup.json");
    old.command(2, &["policy", "backup", &file.to_string_lossy()]).await?;
    old.kill(&[2]).await?;

    let mut new = Planes::running(&lab.nested(1), VOTERS.len()).await?;
    restore(&new, &file).await?;
    before.is_at(&new, &VOTERS).await?;
    new.kill(&VOTERS).await?;
    new.start(&VOTERS).await?;
    before.is_at(&new, &VOTERS).await.context("after a restart")?;
    let revision = new.barrier(&VOTERS).await?;
    ensure!(revision > before.revision, "revisions started over, at {revision}");
    Ok(())
}

async fn recover(planes: &Planes, plane: usize) -> anyhow::Result<()> {
    planes.command(plane, &["policy", "recover", "--yes"]).await.map(drop)
}

async fn restore(planes: &Planes, file: &Path) -> anyhow::Result<()> {
    planes.command(1, &["policy", "restore", &file.to_string_lossy(), "--yes"]).await.map(drop)
}

/// Makes the topology's voters the Raft voters again, once they have rejoined.
async fn restore_votes(planes: &Planes, plane: usize) -> anyhow::Result<()> {
    eventually("three voters answer", PATIENCE, || async {
        planes.command(plane, &["policy", "voters", "--as-topology"]).await?;
        Ok((planes.admin(plane).get("status").await?["policy"]["answering"] == VOTERS.len()).then_some(()))
    })
    .await
}

/// Writes edited policies, one that Kubernetes owns, a finished drain and a drain in progress.
async fn populate(planes: &Planes) -> anyhow::Result<Stored> {
    let admin = planes.admin(1);
    for (scope, over) in [("region=north", FINISHED_OVER), ("region=south", "1h")] {
        planes.command(0, &["drain", scope, "--reason", "recovery test", "--over", over]).await?;
    }
    for count in [3, 2, 1] {
        planes.admin(count - 1).apply(&Batch::small("edited", count)).await?;
    }
    // The suite has no API server, so the other owner enters through an edited backup.
    let file = planes.paths.policy("backup");
    planes.command(0, &["policy", "backup", &file.to_string_lossy()]).await?;
    let mut backup: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    let owned = Batch::small("edited", 1).keys().remove(0);
    let objects = backup.pointer_mut("/policy/set/objects").context("the backup has no objects")?;
    objects[&owned]["owner"] = json!({"kubernetes": "east"});
    std::fs::write(&file, backup.to_string())?;
    restore(planes, &file).await?;
    for plane in planes.all() {
        eventually("the restored policy has an owner and a finished drain", PATIENCE, || async {
            let status = async |key: &str| {
                anyhow::Ok(planes.admin(plane).get(&format!("policies/{key}")).await?["status"].take())
            };
            Ok((status(&owned).await?["owner"].is_string() && status(FINISHED).await?["phase"] == "Complete")
                .then_some(()))
        })
        .await?;
    }
    restore_votes(planes, 1).await?;
    planes.barrier(&planes.all()).await?;
    Stored::read(admin).await
}

/// The policy of a control plane, without the fields that depend on the current time or on other clusters.
#[derive(Debug, PartialEq)]
struct Stored {
    revision: u64,
    objects: Vec<Value>,
    history: Vec<Value>,
}

impl Stored {
    async fn read(admin: Admin) -> anyhow::Result<Self> {
        let history = admin.list("history", "changes").await?;
        let revision = history.last().and_then(|change| change["revision"].as_u64()).unwrap_or(0);
        let mut objects = admin.list("policies", "items").await?;
        for status in objects.iter_mut().filter_map(|object| object["status"].as_object_mut()) {
            status.retain(|field, _| ["revision", "createdRevision", "by", "at", "owner", "phase"].contains(&&**field));
        }
        Ok(Self { revision, objects, history })
    }

    /// Fails unless each of `asked` has exactly this policy as soon as it follows a leader in the group of the first.
    async fn is_at(&self, planes: &Planes, asked: &[usize]) -> anyhow::Result<()> {
        for &plane in asked {
            let (admin, name) = (planes.admin(plane), planes.name(plane));
            let what = format!("{name} has the policy and a leader");
            let found = eventually(&what, PATIENCE, || async {
                admin.get("policies?consistent=true").await?;
                Ok(Some(Self::read(admin).await?).filter(|found| found.revision >= self.revision))
            });
            let found = found.await?;
            ensure!(found == *self, "the policy at {name} changed from\n{self:?}\nto\n{found:?}");
        }
        Ok(())
    }
}
