//! `portolan-chaos upgrade`: a rolling upgrade from an older build and a rolling downgrade, under client load.
//!
//! One region is drained throughout, so its clients depend on stored policy and on the other clusters' endpoints.

mod staged;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use portolan_topology::names::ServiceId;
use tokio::time::Instant;

use super::ads;
use super::checks::{self, Check, eventually};
use super::planes::{Lab, PATIENCE, Planes, VOTERS, report};
use super::policies::{self, Batch};
use crate::runner::portolan::Portolan;
use crate::scenario::FEWEST_CALLS;
use crate::terminal::Terminal;

/// The control plane whose region is drained.
const DRAINED: usize = 1;
/// The size of a large write.
const LARGE: usize = 1_200_000;

/// The options of the suite.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// Run only the checks whose names contain one of these.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// The older `portolan` binary.
    #[arg(long, value_name = "PATH")]
    from: PathBuf,
    /// Upgrade to this build of the control plane instead of the one in this program.
    #[arg(long, value_name = "PATH")]
    portolan: Option<PathBuf>,
}

/// Runs the suite; returns whether every check passed.
pub(crate) async fn run(arguments: Arguments, seed: u64, terminal: &Terminal) -> anyhow::Result<bool> {
    let (old, portolan) = (Portolan::new(Some(arguments.from))?, Portolan::new(arguments.portolan)?);
    let name = "rolling: an upgrade and a downgrade fail no call";
    let (staged, older) = ("staged: a downgrade reverts a rollout of policy, and no other starts", old.clone());
    let checks = vec![
        Check::lasting(name, 20 * PATIENCE, move |lab| roll(lab, old)),
        Check::lasting(staged, 6 * PATIENCE, move |lab| staged::downgrade(lab, older)),
    ];
    let lab = |folder| Lab { portolan: portolan.clone(), folder, seed };
    Ok(checks::run(checks::chosen(checks, &arguments.names)?, lab, terminal).await? == 0)
}

async fn roll(lab: Lab, old: Portolan) -> anyhow::Result<()> {
    let mut planes = Planes::running(&Lab { portolan: old.clone(), ..lab.clone() }, VOTERS.len()).await?;
    planes.fleet.start().await?;
    drain(&planes).await?;
    // 0.1.0 gives a service's first subscriber only local endpoints, even drained ones, until it has fetched the others.
    let (drained, service) = (&planes.site.control_planes[DRAINED], &planes.scenario.services[0].id);
    let remote = planes.site.backends.iter().filter(|backend| backend.locality.cluster != drained.cluster);
    try_join_all(remote.map(|it| ads::serves_endpoint(drained, service, it.address))).await?;
    let load = planes.load().await?;

    let mut rollout = Rollout { planes, builds: [old, lab.portolan], upgraded: [false; 3], acknowledged: Vec::new() };
    rollout.exercise().await.context("before the upgrade")?;
    for upgrade in [true, false] {
        for _ in VOTERS {
            rollout.replace_one(upgrade).await?;
            rollout.exercise().await.with_context(|| rollout.state())?;
        }
    }

    load.stop().await;
    rollout.planes.check()?;
    let (calls, _, errors) = load.log().take(Duration::MAX);
    let site = &rollout.planes.site;
    let region = &site.control_planes[DRAINED].locality.region;
    let served = calls.iter().filter_map(|call| Some((call.start, site.backends.get(usize::from(call.backend?.0))?)));
    let undrained: Vec<_> = served.filter(|(_, to)| to.locality.region == *region).map(|(start, _)| start).collect();
    let failed = calls.iter().filter(|call| !call.ok).count();
    report(&format!("{} calls, {failed} failed, {} sent to the drained region", calls.len(), undrained.len()));
    ensure!(failed == 0, "calls failed: {errors:?}");
    let (first, last) = (undrained.iter().min(), undrained.iter().max());
    ensure!(undrained.is_empty(), "the drain was not in effect from {first:.3?} to {last:.3?} after the load began");
    ensure!(calls.len() >= FEWEST_CALLS, "there were too few calls to judge");
    Ok(())
}

/// Drains a region and waits until the drain is complete everywhere.
async fn drain(planes: &Planes) -> anyhow::Result<()> {
    let scope = format!("region={}", planes.name(DRAINED));
    let command = ["drain", &scope, "--reason", "upgrade test", "--over", "1s"];
    // It is refused until the control plane has learned of the other regions' endpoints.
    eventually("the drain is accepted", PATIENCE, || async { planes.command(0, &command).await.map(Some) }).await?;
    for plane in VOTERS {
        eventually("the drain completes", PATIENCE, || async { Ok(is_drained(planes, plane).await?.then_some(())) })
            .await?;
    }
    Ok(())
}

async fn is_drained(planes: &Planes, plane: usize) -> anyhow::Result<bool> {
    let drain = planes.admin(plane).get(&format!("policies/Drain/region-{}", planes.name(DRAINED))).await?;
    Ok(drain["status"]["phase"] == "Complete")
}

struct Rollout {
    planes: Planes,
    /// The old build and the new one.
    builds: [Portolan; 2],
    /// Which control planes run the new build.
    upgraded: [bool; 3],
    acknowledged: Vec<(Batch, u64)>,
}

impl Rollout {
    /// Restarts one more control plane with the other build. The Raft leader is last, so that an old leader has new
    /// followers during the upgrade, and a new leader has old followers during the downgrade.
    async fn replace_one(&mut self, upgrade: bool) -> anyhow::Result<()> {
        let leader = self.planes.leader(0).await?;
        let left = VOTERS.into_iter().filter(|plane| self.upgraded[*plane] != upgrade);
        let plane = left.min_by_key(|plane| *plane == leader).context("no control plane is left to replace")?;
        self.planes.terminate(plane).await?;
        self.upgraded[plane] = upgrade;
        self.planes.builds[plane] = self.builds[usize::from(upgrade)].clone();
        self.planes.start(&[plane]).await.with_context(|| self.state())
    }

    fn state(&self) -> String {
        let build = |plane| format!("{} {}", self.planes.name(plane), if self.upgraded[plane] { "new" } else { "old" });
        VOTERS.map(build).join(", ")
    }

    /// Checks that endpoint changes and policy writes from every cluster reach every cluster, and that both CLIs work.
    async fn exercise(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        for from in VOTERS {
            let service = ServiceId::new(self.planes.name(from), "canary")?;
            let address = self.planes.publish(from, &service)?;
            let everywhere = self.planes.site.control_planes.iter();
            try_join_all(everywhere.map(|plane| ads::serves_endpoint(plane, &service, address))).await?;
        }
        for plane in VOTERS {
            self.planes.barrier(&[plane]).await?;
            self.write(plane, Batch::small(self.planes.name(plane), 10)).await?;
        }
        // In a mixed federation, a large write enters at a follower of each build, or else at the leader.
        let leader = self.planes.leader(0).await?;
        if self.upgraded.contains(&true) && self.upgraded.contains(&false) {
            for upgraded in [false, true] {
                let of_build = VOTERS.into_iter().filter(|plane| self.upgraded[*plane] == upgraded);
                let plane = of_build.min_by_key(|plane| *plane == leader).unwrap_or(leader);
                self.write(plane, Batch::large("large", LARGE)?).await?;
            }
        }
        for plane in VOTERS {
            let (admin, name) = (self.planes.admin(plane), self.planes.name(plane));
            policies::verify(admin, &self.acknowledged).await.with_context(|| format!("at {name}"))?;
            ensure!(is_drained(&self.planes, plane).await?, "the drain restarted at {name}");
            for cli in &self.builds {
                let status = cli.run(&["status", "--address", &admin.0.to_string()]).await?;
                let is_complete = VOTERS.iter().all(|other| status.contains(self.planes.name(*other)));
                ensure!(is_complete, "`{}` at {name} omits a cluster:\n{status}", cli.command_line(&["status"]));
            }
        }
        report(&format!("{}; leader {}: checked in {:.1?}", self.state(), self.planes.name(leader), began.elapsed()));
        self.planes.check()
    }

    async fn write(&mut self, plane: usize, batch: Batch) -> anyhow::Result<()> {
        let written = self.planes.admin(plane).apply(&batch).await;
        let (name, count) = (self.planes.name(plane), batch.keys().len());
        let revision = written.with_context(|| format!("a write of {count} policies at {name}"))?;
        self.acknowledged.push((batch, revision));
        self.planes.replicated(&VOTERS, revision).await
    }
}
