//! Applies each step to the fleet, and records its effects.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_topology::policy::Scope;
use tokio::time::Instant;

use super::faults::Faults;
use super::fleet::{Fleet, Kills};
use super::load::Load;
use super::policy::PolicyWriter;
use super::process::Launch;
use super::site::Site;
use super::timeline::Cue;
use crate::measure::{BackendId, Death};
use crate::scenario::{Action, Change, Experiment, Goal, Target};
use crate::sockets;
use crate::verdict::{Ended, Observations, Prediction, StepTime, Trouble};
use crate::wording::spoken;

/// Carries out a scenario's steps.
pub(super) struct Stage<'a> {
    pub(super) scenario: &'a Experiment,
    pub(super) site: &'a Site,
    pub(super) fleet: &'a mut Fleet,
    pub(super) policy: &'a PolicyWriter,
    pub(super) faults: Faults<'a>,
    pub(super) load: &'a Load,
    /// The Envoys of the clients that start late.
    pub(super) envoys: BTreeMap<usize, Launch>,
    pub(super) zero: Instant,
    pub(super) observed: &'a mut Observations,
    /// When each scaled-down backend was removed.
    pub(super) removed: &'a mut Vec<(usize, Duration)>,
}

impl Stage<'_> {
    /// Carries out one cue, and returns a progress line if there is anything to report.
    pub(super) async fn cue(&mut self, cue: Cue) -> anyhow::Result<Option<String>> {
        if let Cue::Step(index) = cue {
            self.predict(index).await;
        }
        let began = self.zero.elapsed();
        let (step, what, note) = match cue {
            Cue::Step(index) => {
                let note = self.step(index, began).await?;
                self.observed.steps.push(StepTime { began, done: self.zero.elapsed() });
                (index, self.scenario.steps[index].action.to_string(), note)
            }
            Cue::Flap { fault, active } => {
                let what = if active { "starts again" } else { "ends again" };
                (fault, what.to_owned(), self.set_faults(fault, &[fault], active).await)
            }
            Cue::Notice(fault) => {
                self.faults.notice(fault, self.fleet).await?;
                (fault, "its backends become unready".to_owned(), String::new())
            }
            Cue::Envoy(client) => {
                if let Some(launch) = self.envoys.remove(&client) {
                    self.fleet.adopt(launch.start()?);
                }
                return Ok(None);
            }
        };
        let note = if note.is_empty() { note } else { format!(" ({note})") };
        Ok(Some(format!("{:>6.1} s  {}: {what}{note}", began.as_secs_f64(), self.scenario.steps[step].name)))
    }

    /// Runs `portolan what-if` for the expectations that compare step `index` with a prediction.
    async fn predict(&mut self, index: usize) {
        for check in &self.scenario.expectations {
            if let Goal::AsPredicted { service, step, flag, .. } = &check.kind
                && *step == index
            {
                let (name, mut planes) = (service.to_string(), self.fleet.living_planes());
                // Scenarios usually target the first cluster. Query the last, which knows of it only by gossip.
                planes.reverse();
                let output = self.policy.command(&["what-if", flag, "--service", &name, "-o", "json"], &planes).await;
                match output.and_then(|output| Ok(Prediction::parse(&output)?)) {
                    Ok(prediction) => drop(self.observed.predictions.insert((index, service.clone()), prediction)),
                    Err(error) => drop(self.trouble("what-if", &error)),
                }
            }
        }
    }

    /// Returns a note on the result.
    async fn step(&mut self, index: usize, began: Duration) -> anyhow::Result<String> {
        Ok(match &self.scenario.steps[index].action {
            Change::Basic(action) => self.basic(index, action, began).await?,
            Change::Fault(_) => self.set_faults(index, &[index], true).await,
            Change::Flap { fault, .. } => self.set_faults(index, &[*fault], false).await,
            Change::Heal { faults } => self.set_faults(index, faults, false).await,
            #[cfg(feature = "suites")]
            Change::External(_) => String::new(),
            Change::Demand(demand) => {
                self.load.set(demand);
                String::new()
            }
            Change::Route(route) => {
                self.fleet.route(route)?;
                String::new()
            }
            Change::ScaleUp { service, ready_after, .. } => {
                format!("{} backends added", self.fleet.scale_up(service, *ready_after)?)
            }
            Change::Delete { service, scope, count } => {
                let keep = |now: usize| now.saturating_sub(usize::from(*count));
                let gone = self.fleet.scale(service, &Target::Scope(scope.clone()), keep)?;
                match gone.is_empty() {
                    true => self.trouble(&self.scenario.steps[index].name, &anyhow::anyhow!("no backend to delete")),
                    false => self.remove(&gone, began),
                }
            }
        })
    }

    async fn set_faults(&mut self, step: usize, faults: &[usize], active: bool) -> String {
        match self.faults.set(faults, active, self.fleet).await {
            Ok(()) => "verified".to_owned(),
            Err(error) => {
                let error = error.context(if active { "the fault did not take hold" } else { "the fault did not end" });
                self.trouble(&self.scenario.steps[step].name, &error)
            }
        }
    }

    fn remove(&mut self, backends: &[usize], at: Duration) -> String {
        self.removed.extend(backends.iter().map(|backend| (*backend, at)));
        format!("{} backends removed", backends.len())
    }

    async fn basic(&mut self, index: usize, action: &Action, began: Duration) -> anyhow::Result<String> {
        let step = &self.scenario.steps[index];
        Ok(match action {
            Action::Kill { target, backends, control_planes } => {
                self.kill(index, target, *backends, *control_planes).await?
            }
            Action::Restart { target } => {
                self.fleet.restart(target).await?;
                self.faults.apply(self.fleet).await?;
                String::new()
            }
            Action::Degrade { scope, percent } => {
                self.fleet.degrade(scope, *percent)?;
                String::new()
            }
            Action::Scale { service, per_zone } => {
                let gone = self.fleet.scale(service, &Target::All, |_| usize::from(*per_zone))?;
                self.remove(&gone, began)
            }
            Action::Drain { scope, over, restore_over } => {
                let [over, back] = [over, restore_over].map(|time| format!("{}ms", time.as_millis()));
                let scope = scope.to_string();
                let reason = format!("scenario {}, step {}", self.scenario.name, step.name);
                let arguments = ["drain", &scope, "--reason", &reason, "--over", &over, "--restore-over", &back];
                self.command(&step.name, &arguments).await
            }
            Action::Undrain { scope } => {
                let scope = scope.to_string();
                self.command(&step.name, &["undrain", &scope]).await
            }
            Action::Policy { document } => {
                let applied = self.policy.apply(&step.name, document, &self.fleet.living_planes()).await;
                match applied {
                    Ok(revision) => format!("r{revision}"),
                    Err(error) => self.trouble(&step.name, &error),
                }
            }
        })
    }

    async fn kill(&mut self, step: usize, target: &Target, backends: bool, planes: bool) -> anyhow::Result<String> {
        let leader = match target {
            Target::Leader => Some(self.policy.leader(&self.fleet.living_planes()).await?),
            _ => None,
        };
        let Kills { planes, backends } = self.fleet.kill(target, backends, planes, leader).await?;
        let (zero, site) = (self.zero, self.site);
        for (backend, killed) in &backends {
            self.observed.record.deaths.push(Death {
                backend: BackendId(u16::try_from(*backend).unwrap_or(u16::MAX)),
                killed: killed.killed.saturating_duration_since(zero),
                gone: killed.gone.saturating_duration_since(zero),
            });
        }
        let addresses = backends
            .iter()
            .map(|(index, killed)| (site.backends[*index].address, killed))
            .chain(planes.iter().map(|(index, killed)| (site.control_planes[*index].xds, killed)));
        let mut longest = Duration::ZERO;
        let mut count = 0;
        for (address, killed) in addresses {
            let took = killed.gone - killed.killed;
            longest = longest.max(took);
            count += 1;
            self.observed.ended.push(Ended {
                step,
                name: killed.name.clone(),
                took,
                by_kill: by_kill(killed.status),
                still_answers: sockets::answers(address).await,
            });
        }
        let who = leader.map(|leader| format!("{}, ", site.control_planes[leader].cluster)).unwrap_or_default();
        Ok(format!("{who}{count} processes exited after {}", spoken(longest)))
    }

    async fn command(&mut self, step: &str, arguments: &[&str]) -> String {
        match self.policy.command(arguments, &self.fleet.living_planes()).await {
            Ok(_) => String::new(),
            Err(error) => self.trouble(step, &error),
        }
    }

    fn trouble(&mut self, what: &str, error: &anyhow::Error) -> String {
        let message = format!("{error:#}");
        self.observed.troubles.push(Trouble { what: what.to_owned(), message: message.clone() });
        message
    }
}

/// Whether a process was killed by SIGKILL, directly or under a supervisor, which exits with 128 plus the signal.
fn by_kill(status: std::process::ExitStatus) -> bool {
    use std::os::unix::process::ExitStatusExt;
    const SIGKILL: i32 = 9;
    status.signal() == Some(SIGKILL) || status.code() == Some(128 + SIGKILL)
}

/// The scenario's main scope: that of its first step that has one.
pub(super) fn scope_of_interest(scenario: &Experiment) -> Option<&Scope> {
    scenario.steps.iter().find_map(|step| match step.basic()? {
        Action::Kill { target: Target::Scope(scope), .. }
        | Action::Restart { target: Target::Scope(scope) }
        | Action::Degrade { scope, .. }
        | Action::Drain { scope, .. }
        | Action::Undrain { scope } => Some(scope),
        _ => None,
    })
}
