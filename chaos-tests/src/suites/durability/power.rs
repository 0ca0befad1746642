//! Power cuts: all voters lose their page cache at once, and no acknowledged write may be lost.
//!
//! Each voter has its own file system. On a shared one, any voter's fsync would commit the journal for all of them.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::SNAPSHOT_BUILT;
use super::volume::Volume;
use crate::suites::admin::Admin;
use crate::suites::checks::{Check, eventually};
use crate::suites::planes::{Lab, PATIENCE, Planes, VOTERS, report};
use crate::suites::policies::{self, Batch};

/// Large enough that sled stores the entry in a blob file.
const LARGE: usize = 1_200_000;
/// After this many cuts the check starts a new federation, because reading the whole history gets slow.
const CUTS_PER_FEDERATION: u32 = 5;

pub(super) fn checks(cuts: u32) -> Vec<Check<Lab>> {
    let within = 3 * PATIENCE * cuts;
    vec![
        Check::lasting("power: no acknowledged write is lost in a cut", within, move |lab| under_writes(lab, cuts)),
        Check::lasting("power: a federation forms after a cut during its first start", within, move |lab| {
            during_first_start(lab, cuts)
        }),
    ]
}

async fn under_writes(lab: Lab, cuts: u32) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(lab.seed);
    let (mut writes, mut large, mut snapshots) = (0, 0, 0);
    for first in (0..cuts).step_by(CUTS_PER_FEDERATION as usize) {
        let lab = lab.nested(first.into());
        let mut rig = Rig::new(&lab).await?;
        rig.restart_and_verify().await?;
        for cut in first + 1..=cuts.min(first + CUTS_PER_FEDERATION) {
            let writers = rig.write(rng.random_range(0..VOTERS.len()));
            let wanted = rig.large_writes() + rng.random_range(1..=2);
            let progress = || async { Ok((rig.large_writes() >= wanted).then_some(())) };
            eventually("a large write is acknowledged", PATIENCE, progress).await?;
            sleep(Duration::from_millis(rng.random_range(0..1_000))).await;
            rig.cut_power(writers).await?;
            rig.restart_and_verify().await.with_context(|| format!("after cut {cut} of {cuts}"))?;
        }
        writes += rig.acknowledged.borrow().len();
        large += rig.large_writes();
        for plane in VOTERS {
            snapshots += rig.planes.log(plane)?.matches(SNAPSHOT_BUILT).count();
        }
        rig.remove(&lab).await?;
    }
    report(&format!("{cuts} cuts: {writes} acknowledged writes ({large} of 1.2 MB), {snapshots} snapshots"));
    ensure!(cuts < CUTS_PER_FEDERATION || snapshots > 0, "no snapshot was built, so the cuts did not test compaction");
    Ok(())
}

async fn during_first_start(lab: Lab, cuts: u32) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(lab.seed);
    for cut in 1..=cuts {
        let lab = lab.nested(cut.into());
        let mut rig = Rig::new(&lab).await?;
        rig.planes.spawn(&VOTERS)?;
        let writers = rig.write(0);
        // A new file system holds only `lost+found`.
        let first_file = async {
            while std::fs::read_dir(rig.planes.data(0))?.count() < 2 {
                sleep(Duration::from_millis(1)).await;
            }
            anyhow::Ok(())
        };
        timeout(PATIENCE, first_file).await.context("the control plane created no file")??;
        // From 1 ms to 3 s on a logarithmic scale: files are created within milliseconds, the Raft group within seconds.
        let delay = Duration::from_millis(1).mul_f64(3_000_f64.powf(rng.random()));
        sleep(delay).await;
        rig.cut_power(writers).await?;
        rig.restart_and_verify().await.with_context(|| format!("after cut {cut}, {delay:.1?} into the start"))?;
        rig.remove(&lab).await?;
    }
    report(&format!("{cuts} cuts during a first start"));
    Ok(())
}

/// Three voters on their volumes, and the writes that they have acknowledged.
struct Rig {
    planes: Planes,
    volumes: Vec<Volume>,
    acknowledged: watch::Sender<Vec<(Batch, u64)>>,
}

impl Rig {
    async fn new(lab: &Lab) -> anyhow::Result<Self> {
        let planes = Planes::new(lab, VOTERS.len()).await?;
        let directories = VOTERS.map(|plane| planes.data(plane));
        let volumes = try_join_all(directories.iter().map(|directory| Volume::mount(directory, 512))).await?;
        Ok(Self { planes, volumes, acknowledged: watch::Sender::default() })
    }

    /// Sends small writes to every voter and large writes to one, until the tasks are dropped.
    fn write(&self, large_at: usize) -> JoinSet<anyhow::Result<()>> {
        let mut writers = JoinSet::new();
        for plane in VOTERS {
            let prefix = self.planes.name(plane).to_owned();
            let small = move || Ok(Batch::small(&prefix, 1));
            writers.spawn(keep_writing(self.planes.admin(plane), small, self.acknowledged.clone()));
        }
        let large = || Batch::large("large", LARGE);
        writers.spawn(keep_writing(self.planes.admin(large_at), large, self.acknowledged.clone()));
        writers
    }

    fn large_writes(&self) -> usize {
        self.acknowledged.borrow().iter().filter(|(batch, _)| batch.keys().len() > 1).count()
    }

    async fn cut_power(&mut self, mut writers: JoinSet<anyhow::Result<()>>) -> anyhow::Result<()> {
        self.planes.kill(&VOTERS).await?;
        try_join_all(self.volumes.iter().map(Volume::cut_power)).await?;
        // Stop the writers last, so that an acknowledgement that was sent just before the cut is counted.
        writers.shutdown().await;
        Ok(())
    }

    async fn restart_and_verify(&mut self) -> anyhow::Result<()> {
        self.planes.start(&VOTERS).await?;
        self.planes.barrier(&VOTERS).await?;
        let acknowledged = self.acknowledged.borrow().clone();
        for plane in VOTERS {
            let verified = policies::verify(self.planes.admin(plane), &acknowledged).await;
            verified.with_context(|| format!("at {}", self.planes.name(plane)))?;
            // A voter that discards a damaged store is sent all policy again, but loses its vote.
            let voters = self.planes.admin(plane).get("voters").await?;
            ensure!(voters["trouble"].is_null(), "{} reports: {}", self.planes.name(plane), voters["trouble"]);
        }
        Ok(())
    }

    /// Removes the logs too, so that a later failure quotes only its own.
    async fn remove(mut self, lab: &Lab) -> anyhow::Result<()> {
        self.planes.kill(&VOTERS).await?;
        drop(self);
        Ok(std::fs::remove_dir_all(&lab.folder)?)
    }
}

async fn keep_writing(
    admin: Admin,
    next: impl Fn() -> anyhow::Result<Batch>,
    acknowledged: watch::Sender<Vec<(Batch, u64)>>,
) -> anyhow::Result<()> {
    loop {
        let batch = next()?;
        match admin.apply(&batch).await {
            Ok(revision) => acknowledged.send_modify(|writes| writes.push((batch, revision))),
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}
