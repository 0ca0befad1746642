//! Without a Raft quorum, every remaining control plane reports it and refuses writes at once.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use tokio::time::{Instant, timeout, timeout_at};

use crate::suites::admin::Refused;
use crate::suites::checks::{Check, eventually};
use crate::suites::planes::{LEARNER, Lab, PATIENCE, Planes, VOTERS, report};
use crate::suites::policies::Batch;

const NO_QUORUM: &str = "no quorum, read-only";
const REPORTED_WITHIN: Duration = Duration::from_secs(10);
const REFUSED_WITHIN: Duration = Duration::from_secs(2);

/// The voter that remains beside the learner.
#[derive(Debug, Clone, Copy)]
enum Survivor {
    Leader,
    Follower,
    None,
}

/// How the other voters fail.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// SIGSTOP: connections stay open and nothing answers.
    Stop,
    /// SIGKILL: connections are reset.
    Kill,
}

pub(super) fn checks() -> Vec<Check<Lab>> {
    let cases = [
        ("quorum: a leader is read-only when its followers hang", Survivor::Leader, Fault::Stop),
        ("quorum: a leader is read-only when its followers are killed", Survivor::Leader, Fault::Kill),
        ("quorum: a follower is read-only when the other voters hang", Survivor::Follower, Fault::Stop),
        ("quorum: a follower is read-only when the other voters are killed", Survivor::Follower, Fault::Kill),
        ("quorum: a learner is read-only when all voters hang", Survivor::None, Fault::Stop),
        ("quorum: a learner is read-only when all voters are killed", Survivor::None, Fault::Kill),
    ];
    let check = |(name, survivor, fault)| Check::lasting(name, 3 * PATIENCE, move |lab| lose(lab, survivor, fault));
    cases.into_iter().map(check).collect()
}

async fn lose(lab: Lab, survivor: Survivor, fault: Fault) -> anyhow::Result<()> {
    let mut planes = Planes::running(&lab, LEARNER + 1).await?;
    let leader = planes.leader(0).await?;
    let voter = match survivor {
        Survivor::Leader => Some(leader),
        Survivor::Follower => Some((leader + 1) % VOTERS.len()),
        Survivor::None => None,
    };
    let (left, lost): (Vec<_>, Vec<_>) =
        planes.all().into_iter().partition(|plane| Some(*plane) == voter || *plane == LEARNER);
    until_status(&planes, &planes.all(), false).await?;
    match fault {
        Fault::Stop => planes.pause(&lost, true)?,
        Fault::Kill => planes.kill(&lost).await?,
    }
    let began = Instant::now();
    let reported = timeout_at(began + REPORTED_WITHIN, until_status(&planes, &left, true)).await;
    reported.with_context(|| format!("status does not say \"{NO_QUORUM}\" within {REPORTED_WITHIN:?}"))??;
    let (reported, refused) = (began.elapsed(), Batch::small("refused", 1));
    let mut slowest = Duration::ZERO;
    for &plane in &left {
        let (name, sent) = (planes.name(plane), Instant::now());
        let written = timeout(REFUSED_WITHIN, planes.admin(plane).apply(&refused)).await;
        let Err(error) = written.with_context(|| format!("a write at {name} hangs"))? else {
            bail!("{name} acknowledged a write without a quorum")
        };
        ensure!(error.downcast_ref::<Refused>().is_some_and(|it| it.reason == "ReadOnly"), "{name}: {error:#}");
        slowest = slowest.max(sent.elapsed());
    }
    report(&format!("reported after {reported:.1?}, writes refused in {slowest:.1?}"));

    match fault {
        Fault::Stop => planes.pause(&lost, false)?,
        Fault::Kill => planes.start(&lost).await?,
    }
    for plane in planes.all() {
        planes.barrier(&[plane]).await?;
        ensure!(!planes.admin(plane).has(&refused.keys()[0]).await?, "the refused write was applied later");
    }
    until_status(&planes, &planes.all(), false).await
}

/// Waits until `portolan status` at each of `asked` does, or does not, report the lost quorum.
pub(super) async fn until_status(planes: &Planes, asked: &[usize], no_quorum: bool) -> anyhow::Result<()> {
    let each = asked.iter().map(|&plane| async move {
        let what = format!("status at {} {} a quorum", planes.name(plane), if no_quorum { "lacks" } else { "has" });
        eventually(&what, PATIENCE, || async {
            // Poll less often, because each poll starts a process.
            tokio::time::sleep(Duration::from_millis(200)).await;
            Ok((planes.command(plane, &["status"]).await?.contains(NO_QUORUM) == no_quorum).then_some(()))
        })
        .await
    });
    try_join_all(each).await.map(drop)
}
