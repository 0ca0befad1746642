//! What the checks have found, and how long each finding may last. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Invariant {
    /// No control plane fails, and nothing panics.
    Runs,
    CallsSucceed,
    Standbys,
    Restrictions,
    Drained,
    Ramp,
    Explain,
    WhatIf,
    /// A control plane serves the current endpoints, and what a new one would. Reconciliation repairs nothing.
    Current,
    Policy,
    PolicySpreads,
    Stages,
    Writable,
    Outages,
    Home,
    Settles,
}

/// Why an invariant did not apply. docs/simulation.md explains each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Excuse {
    NoKnowledge,
    LostWrites,
    LostGatewayState,
    StartingPods,
    BrokenCanary,
    Suspension,
    Drain,
    Capacity,
    FailoverTargets,
    Observed,
    Steps,
    NewStreams,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Violation {
    pub invariant: Invariant,
    pub second: u64,
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is violated at {} s: {}", self.invariant, self.second, self.detail)
    }
}

/// The seconds until the oracle has what a replica shows now.
const READING: u64 = 2;

/// When a finding becomes a violation.
#[derive(Clone, Copy)]
pub enum Limit {
    /// After this many seconds in a row.
    Lasting(u64),
    /// The same, but each event restarts the count.
    AfterLastEvent(u64),
    /// From this second on. It must outlast one reading of the replicas, which may show a new cause.
    From(u64),
}

#[derive(Default)]
pub struct Report {
    /// Those of this second, by invariant and subject.
    findings: BTreeMap<(Invariant, String), (Limit, String)>,
    /// When each finding of the last second began.
    since: BTreeMap<(Invariant, String), u64>,
    /// The invariants that applied to a case in which they could have failed.
    pub exercised: BTreeSet<Invariant>,
    pub excuses: BTreeSet<Excuse>,
    /// Whether a time limit now depends on what replicas show, so that they must be read each second.
    pub needs_reading: bool,
}

impl Report {
    pub fn exercise(&mut self, invariant: Invariant, applies: bool) {
        self.exercised.extend(applies.then_some(invariant));
    }

    /// Returns `applies`.
    pub fn excuse(&mut self, excuse: Excuse, applies: bool) -> bool {
        self.excuses.extend(applies.then_some(excuse));
        applies
    }

    pub fn find(&mut self, invariant: Invariant, subject: String, limit: Limit, detail: String) {
        self.findings.insert((invariant, subject), (limit, detail));
    }

    pub fn is_clean(&self) -> bool {
        self.since.is_empty()
    }

    /// Fails if a finding of the second `now` has reached its limit.
    pub fn end_second(&mut self, now: u64, last_event: u64) -> Result<(), Violation> {
        let findings = std::mem::take(&mut self.findings);
        self.since.retain(|key, _| findings.contains_key(key));
        for (key, (limit, detail)) in findings {
            let since = *self.since.entry(key.clone()).or_insert(now);
            let deadline = match limit {
                Limit::Lasting(seconds) => since + seconds,
                Limit::AfterLastEvent(seconds) => since.max(last_event) + seconds,
                Limit::From(second) => {
                    self.needs_reading |= now + READING >= second;
                    second.max(since + READING)
                }
            };
            if now >= deadline {
                let detail = format!("{}, since {since} s: {detail}", key.1);
                return Err(Violation { invariant: key.0, second: now, detail });
            }
        }
        Ok(())
    }
}
