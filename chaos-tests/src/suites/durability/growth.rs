//! Repeated applies, as a GitOps controller sends them, must not fill the data directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::suites::checks::Check;
use crate::suites::planes::{Lab, Planes, VOTERS, report};
use crate::suites::policies::Batch;

const POLICIES: usize = 1_000;
const APPLIES: usize = 200;
const UNCHANGED_LIMIT_MB: f64 = 30.0;
/// A quarter of the Helm chart's 1 GiB volume.
const EDITED_LIMIT_MB: f64 = 268.0;
/// How much larger the peak of the second half of the edits may be than that of the first. Unbounded growth gives 2.
const LEVEL: f64 = 1.5;

pub(super) fn checks() -> Vec<Check<Lab>> {
    let within = Duration::from_secs(45 * 60);
    vec![
        Check::lasting("growth: unchanged applies append nothing", within, unchanged),
        Check::lasting("growth: disk use levels off under edits", within, edited),
    ]
}

async fn unchanged(lab: Lab) -> anyhow::Result<()> {
    let planes = Planes::running(&lab, VOTERS.len()).await?;
    let document = Batch::small("gitops", POLICIES).document();
    let first = planes.admin(0).post("policies", &document).await?;
    let mut peak = 0_f64;
    for apply in 1..APPLIES {
        let applied = planes.admin(apply % VOTERS.len()).post("policies", &document).await;
        applied.with_context(|| format!("apply {apply}, at {peak:.1} MB"))?;
        peak = peak.max(largest(&planes));
    }
    let appended = planes.barrier(&VOTERS).await? - first - 1;
    report(&format!("{APPLIES} applies of the same {POLICIES} policies: {peak:.1} MB, {appended} more log entries"));
    ensure!(peak < UNCHANGED_LIMIT_MB, "a data directory exceeded {UNCHANGED_LIMIT_MB} MB");
    ensure!(appended == 0, "unchanged applies were appended to the Raft log");
    Ok(())
}

async fn edited(lab: Lab) -> anyhow::Result<()> {
    let planes = Planes::running(&lab, VOTERS.len()).await?;
    let mut peaks = [0_f64; 2];
    for edit in 0..APPLIES {
        let applied = planes.admin(edit % VOTERS.len()).apply(&Batch::small("gitops", POLICIES)).await;
        let revision = applied.with_context(|| format!("edit {edit}, at {:.1} MB", largest(&planes)))?;
        planes.replicated(&VOTERS, revision).await?;
        let peak = &mut peaks[2 * edit / APPLIES];
        *peak = peak.max(largest(&planes));
    }
    let [early, late] = peaks;
    report(&format!(
        "{APPLIES} edits of {POLICIES} policies: at most {early:.1} MB in the first half, {late:.1} MB in the second"
    ));
    ensure!(early.max(late) < EDITED_LIMIT_MB, "a data directory exceeded {EDITED_LIMIT_MB} MB");
    ensure!(late < LEVEL * early, "the data directory keeps growing");
    Ok(())
}

/// The size of the largest data directory, in MB.
fn largest(planes: &Planes) -> f64 {
    VOTERS.into_iter().map(|plane| allocated(&planes.data(plane))).max().unwrap_or(0) as f64 / 1e6
}

/// The bytes allocated below `path`. A file that is removed meanwhile counts as empty.
fn allocated(path: &Path) -> u64 {
    let own = path.symlink_metadata().map_or(0, |metadata| metadata.blocks() * 512);
    own + std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| allocated(&entry.path())).sum::<u64>()
}
