//! Runs one history: carries out its events as an operator would, while the oracle watches.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::documents;
use crate::history::{Drain, Event, History, Policy, Stop, Target};
use crate::oracle::ledger::Ledger;
use crate::oracle::{Excuse, Invariant, Oracle, REACTION, Violation};
use crate::system::replica::{Replica, Response};
use crate::system::{System, transcript};

/// The longest that the manual lets a write take, and a margin.
const REQUEST_SECONDS: u64 = 70;
/// How long after the last fault writes must succeed again.
const WRITABLE_SECONDS: u64 = 20;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    pub violation: Option<Violation>,
    pub exercised: BTreeSet<Invariant>,
    pub excuses: BTreeSet<Excuse>,
    pub seconds: u64,
    /// The hash of all messages.
    pub transcript: u64,
}

pub struct Run {
    pub system: System,
    pub oracle: Oracle,
    writes: u64,
    /// The last backup, and the writes that it must hold.
    backup: Option<(Value, Option<Ledger>)>,
    /// The voters whose disks have lost something.
    lost_disks: BTreeSet<usize>,
    /// Until when a voter with a rolled-back disk may be asking the others for their logs.
    rolled_back_until: u64,
    /// The last second with a fault, or with a recovery.
    last_fault: u64,
    /// Whether a policy with `rollout` has been sent.
    has_guard: bool,
}

/// For [`crate::process`], which makes the run exact.
pub fn run(history: &History) -> Outcome {
    let (system, oracle) = (System::start(history), Oracle::new());
    let mut run = Run {
        system,
        oracle,
        writes: 0,
        backup: None,
        lost_disks: BTreeSet::new(),
        rolled_back_until: 0,
        last_fault: 0,
        has_guard: false,
    };
    let steps = || {
        history.steps.iter().try_for_each(|step| {
            run.pass(step.wait)?;
            tracing::info!("{} s: {}", run.now(), step.event);
            run.perform(&step.event)
        })
    };
    let violation = catch_unwind(AssertUnwindSafe(steps)).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(run.violation(Invariant::Runs, format!("a panic: {}", message.unwrap_or_default())))
    });
    if violation.is_err() {
        run.log_state();
    }
    run.oracle.report.exercise(Invariant::Runs, true);
    let (exercised, excuses) = (run.oracle.report.exercised.clone(), run.oracle.report.excuses.clone());
    Outcome { violation: violation.err(), exercised, excuses, seconds: run.now(), transcript: transcript::hash() }
}

impl Run {
    pub fn now(&self) -> u64 {
        self.system.world.lock().now
    }

    pub fn violation(&self, invariant: Invariant, detail: String) -> Violation {
        Violation { invariant, second: self.now(), detail }
    }

    pub fn pass(&mut self, seconds: u64) -> Result<(), Violation> {
        for _ in 0..seconds {
            self.system.second().map_err(|error| self.violation(Invariant::Runs, error))?;
            if self.now() < self.rolled_back_until && self.is_a_voter_unreachable() {
                self.oracle.ledger = None;
            }
            self.note_faults();
            self.oracle.check(&self.system)?;
        }
        Ok(())
    }

    fn note_faults(&mut self) {
        if self.system.has_faults() || self.oracle.ledger.is_none() || !self.lost_disks.is_empty() {
            self.last_fault = self.now();
        }
    }

    /// Whether a rolled-back voter may fail to reach another one. The group may then continue without some writes.
    fn is_a_voter_unreachable(&self) -> bool {
        let world = self.system.world.lock();
        let mut others =
            (0..world.clusters.len()).filter(|it| world.clusters[*it].voter && !self.lost_disks.contains(it));
        !(world.partitions.is_empty() && world.isolated.is_empty())
            || world.has_wrong_topology()
            || others.any(|it| self.system.replicas[it].iter().any(|it| !it.state.ready.get()))
    }

    /// Sends a request to a replica of `cluster`. Returns `None` if none runs or answers.
    pub fn request(&mut self, cluster: usize, line: &str, body: &str) -> Result<Option<Response>, Violation> {
        self.system.any_replica(cluster).map_or(Ok(None), |replica| self.ask(&replica, line, body))
    }

    pub fn ask(&mut self, replica: &Replica, line: &str, body: &str) -> Result<Option<Response>, Violation> {
        let Some(slot) = replica.send(line, body) else { return Ok(None) };
        for _ in 0..REQUEST_SECONDS {
            self.pass(1)?;
            if let Some(response) = slot.take() {
                tracing::debug!("{line}: {} {}", response.0, response.1);
                // The generator writes only documents that are valid in a whole topology.
                let is_whole = self.system.world.lock().files[replica.net.cluster].omitted.is_empty();
                if response.0 == 400 && is_whole && !line.contains("drains") {
                    return Err(self.violation(Invariant::Runs, format!("{line} is refused: {}", response.1)));
                }
                return Ok(Some(response));
            }
        }
        Ok(None)
    }

    /// The body of a successful response.
    pub fn ok(&mut self, cluster: usize, line: &str, body: &str) -> Result<Option<Value>, Violation> {
        Ok(self.request(cluster, line, body)?.filter(|(status, _)| *status == 200).map(|(_, body)| body))
    }

    pub fn perform(&mut self, event: &Event) -> Result<(), Violation> {
        if *event != Event::Settle {
            self.oracle.note(event, self.now());
        }
        self.system.apply(event);
        match event {
            Event::Policy { at, target, policy } => self.write_policy(*at, target, policy.as_ref())?,
            Event::Drain { at, drain } => _ = self.drain(*at, drain)?,
            Event::Drains(drains) => {
                // Nothing depends on the answers.
                for (at, drain) in drains {
                    let (line, body) = self.drain_request(drain);
                    self.system.any_replica(*at).and_then(|replica| replica.send(&line, &body));
                }
            }
            Event::Undrain { at, scope, local } => {
                self.request(*at, &format!("DELETE {}drains/{scope}", if *local { "overrides/" } else { "" }), "")?;
            }
            Event::Suspend { at, seconds } => {
                self.request(*at, &format!("POST overrides/suspensions/path-health?duration={seconds}s"), "")?;
            }
            Event::Backup { at } => {
                let (backup, ledger) = (self.ok(*at, "GET backup", "")?, self.oracle.ledger.clone());
                let ledger = ledger.filter(|_| backup.as_ref().is_some_and(|it| it["consistent"] == true));
                self.backup = backup.map(|backup| (backup, ledger));
            }
            Event::Restore { at } => self.restore(*at)?,
            Event::Recover { at } => {
                // A recovery may discard writes. A refused one changes nothing.
                let ledger = self.oracle.ledger.take();
                let is_refused = self.request(*at, "POST recover", "")?.is_some_and(|(status, _)| status == 409);
                self.oracle.ledger = ledger.filter(|_| is_refused);
            }
            Event::Restart { cluster, replica, how, seconds } => self.note_disk(*cluster, *replica, *how, *seconds),
            Event::Heal if !self.lost_disks.is_empty() => {
                self.pass(REACTION)?;
                self.request(0, "POST voters", "")?;
            }
            Event::Settle => {
                self.settle()?;
                self.check_explain()?;
            }
            Event::Rehearse { scope, lose } => self.rehearse(*scope, *lose)?,
            Event::Ramp { scope, seconds, restart } => self.ramp(*scope, *seconds, *restart)?,
            Event::Renew { cluster } => self.renew(*cluster)?,
            _ => {}
        }
        Ok(())
    }

    pub fn settle(&mut self) -> Result<(), Violation> {
        while !self.oracle.is_settled(self.now()) {
            self.pass(1)?;
        }
        Ok(())
    }

    fn tag(&mut self) -> u64 {
        self.writes += 1;
        100 + self.writes
    }

    fn write_policy(&mut self, at: usize, target: &Target, policy: Option<&Policy>) -> Result<(), Violation> {
        // The volume snapshots lack this write.
        self.system.snapshot_disks();
        self.has_guard |= policy.is_some_and(|it| it.guards);
        let (tag, (namespace, name)) = (self.tag(), documents::policy_name(target));
        let (key, version) = ((namespace.to_owned(), name.clone()), policy.map(|_| format!("{tag}ms")));
        let (before, began) = (self.oracle.ledger.clone(), self.now());
        self.note_faults();
        self.oracle.note_forced_write();
        self.oracle.ledger.iter_mut().for_each(|ledger| ledger.record(key.clone(), version.clone(), false));
        let response = match policy {
            Some(policy) => {
                self.request(at, "POST policies?force=true", &documents::policy(target, policy, tag).to_string())?
            }
            None => self.request(at, &format!("DELETE policies/TrafficPolicy/{namespace}/{name}?force=true"), "")?,
        };
        let is_written = response.as_ref().is_some_and(|(status, _)| *status == 200);
        self.oracle
            .report
            .exercise(Invariant::PolicySpreads, is_written && self.system.has_faults() && before.is_some());
        if policy.is_some() && began >= self.last_fault + WRITABLE_SECONDS {
            self.oracle.report.exercise(Invariant::Writable, self.last_fault > REACTION);
            if !is_written {
                return Err(self.violation(Invariant::Writable, format!("without a fault, a write gets {response:?}")));
            }
        }
        let Some(((status, body), (mut before, ledger))) = response.zip(before.zip(self.oracle.ledger.as_mut())) else {
            return Ok(());
        };
        if status == 200 || body["reason"] == "NotAppliedHere" {
            // A rollout may end either way.
            before.record(key, version, if status == 200 { body["rollout"].is_null() } else { !self.has_guard });
        }
        if body["reason"] != "MayBeWritten" {
            *ledger = before;
        }
        Ok(())
    }

    /// Returns whether the drain was accepted.
    pub fn drain(&mut self, at: usize, drain: &Drain) -> Result<bool, Violation> {
        let (line, body) = self.drain_request(drain);
        Ok(self.ok(at, &line, &body)?.is_some())
    }

    fn drain_request(&mut self, drain: &Drain) -> (String, String) {
        let local = format!("POST overrides/drains?duration={}s", drain.seconds.unwrap_or(120));
        let line = if drain.local { local } else { "POST drains".to_owned() };
        (line, documents::drain(drain, self.system.wall(), self.tag()).to_string())
    }

    fn restore(&mut self, at: usize) -> Result<(), Violation> {
        let Some((backup, ledger)) = self.backup.clone() else { return Ok(()) };
        // Clusters that miss a restore keep accepting writes, which are discarded when they meet the new group.
        let is_whole = !self.system.has_faults() && self.lost_disks.is_empty();
        self.oracle.ledger = None;
        if self.ok(at, "POST restore", &backup.to_string())?.is_some() && is_whole {
            self.pass(REACTION)?;
            self.oracle.ledger = ledger;
        }
        Ok(())
    }

    /// Writes may be lost once no quorum of intact disks is left.
    fn note_disk(&mut self, cluster: usize, replica: usize, how: Stop, seconds: u64) {
        let clusters = self.system.world.lock().clusters.clone();
        let is_member = replica == 0 || clusters[cluster].replicas == 1;
        if !clusters[cluster].voter || !is_member || !how.loses_data() {
            return;
        }
        self.lost_disks.insert(cluster);
        if how == Stop::RolledBack {
            self.rolled_back_until = self.now() + seconds + REACTION;
        }
        if 2 * self.lost_disks.len() >= clusters.iter().filter(|cluster| cluster.voter).count() {
            self.oracle.ledger = None;
        }
    }

    fn log_state(&self) {
        for replica in self.system.all_replicas() {
            if let Some(shown) = &*replica.state.shown.borrow() {
                tracing::debug!("{}: {}\n{}", replica.host(), shown.status, shown.policies);
            }
        }
        for client in self.system.clients.values() {
            tracing::debug!(
                "client {} at {:?}: {:?}",
                client.number,
                client.state.replica.get(),
                client.state.backends.borrow()
            );
        }
        self.system.world.lock().envoys.values().for_each(|envoy| tracing::debug!("{envoy:?}"));
    }
}
