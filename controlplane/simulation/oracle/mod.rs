//! Checks the invariants once a second. It is written from the manual, and sees only what clients and operators see.
//!
//! A check reports a finding for as long as something is wrong. A finding that outlasts its time limit is a violation.

mod calls;
pub mod ledger;
mod replicas;
mod report;
pub mod rules;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use serde_json::Value;

use self::calls::Caller;
use self::ledger::Ledger;
use self::replicas::{Observed, Replicas};
use self::report::Limit::{AfterLastEvent, Lasting};
use self::report::Report;
pub use self::report::{Excuse, Invariant, Violation};
use self::rules::Rules;
use crate::history::Event;
use crate::system::System;
use crate::system::replica::{Replica, Shown};

/// Seconds after an event in which its effects are expected to begin.
pub const REACTION: u64 = 12;
/// Seconds after a change in which calls must succeed again.
const RECOVERY: u64 = 20;

/// What the oracle remembers of a client.
#[derive(Default)]
struct Past {
    /// See [`Caller::situation`].
    situation: String,
    changed_at: u64,
    /// The pods that it must have been given when it last had a control plane.
    standbys: Vec<IpAddr>,
    /// Whether it has been home since the last event that may move it.
    was_home: bool,
    /// The newest policy whose restrictions it has followed.
    followed: Option<Rc<Shown>>,
}

#[derive(Default)]
pub struct Oracle {
    pub report: Report,
    /// `None` once the manual allows that writes are lost.
    pub ledger: Option<Ledger>,
    pub last_event: u64,
    last_disturbance: u64,
    /// The candidates that each replica last served.
    candidates: BTreeMap<(usize, usize), Value>,
    /// By host.
    clients: BTreeMap<String, Past>,
}

impl Oracle {
    pub fn new() -> Self {
        Self { ledger: Some(Ledger::default()), ..Self::default() }
    }

    pub fn note(&mut self, event: &Event, now: u64) {
        self.last_event = now;
        let is_deployment = matches!(event, Event::Rollout { .. } | Event::Surge { .. });
        let is_client = matches!(event, Event::Call { .. } | Event::Leave { .. } | Event::Misbehave { .. });
        if !(is_deployment || is_client || matches!(event, Event::Backup { .. } | Event::Suspend { .. })) {
            self.disturb(now);
        }
    }

    fn disturb(&mut self, now: u64) {
        (self.last_event, self.last_disturbance) = (now, now);
        self.clients.values_mut().for_each(|past| past.was_home = false);
    }

    pub fn is_settled(&self, now: u64) -> bool {
        self.report.is_clean() && now >= self.last_event + REACTION
    }

    pub fn check(&mut self, system: &System) -> Result<(), Violation> {
        let (has_faults, world) = (system.has_faults(), system.world.lock());
        let shown = |it: &Rc<Replica>| Some(((it.net.cluster, it.number), it.state.shown.borrow().clone()?));
        let replicas: Replicas = system.all_replicas().filter_map(shown).collect();
        // For its region, a stage or a revert is a write of policy.
        for (at, shown) in &replicas {
            let candidates = &shown.policies["candidates"];
            if self.candidates.insert(*at, candidates.clone()).unwrap_or_default() != *candidates {
                self.disturb(world.now);
            }
        }
        for client in system.clients.values() {
            let serving = system.serving(client).and_then(|it| replicas.get(&(it.net.cluster, it.number)));
            let (backends, past) =
                (client.state.backends.borrow(), self.clients.entry(client.net.host.clone()).or_default());
            match serving.filter(|_| client.behaves()) {
                Some(shown) => {
                    let rules = Rules::new(&world, &client.call, shown);
                    let newest = replicas.values().max_by_key(|it| it.revision());
                    let lost = newest.filter(|it| self.ledger.is_none() && shown.revision() == 0 && it.revision() > 0);
                    let lost = lost.map(|it| Rules::new(&world, &client.call, it));
                    let caller = Caller { system, world: &world, client, backends: &backends, rules, lost };
                    self.check_restrictions(&caller, shown, &replicas);
                    self.check_calls(&caller, has_faults);
                }
                None => {
                    (past.situation, past.was_home) = Default::default();
                    // A faulty client may still take updates, and a replica that is stopping may still send some.
                    past.standbys.retain(|pod| serving.is_none() && world.listening(*pod).is_some());
                    calls::check_standbys(&world, client, &past.standbys, &mut self.report);
                }
            }
        }
        self.check_replicas(&Observed { system, world: &world, replicas: &replicas }, has_faults);
        if std::mem::take(&mut self.report.needs_reading) {
            system.read_replicas();
        }
        self.report.end_second(world.now, self.last_event)
    }

    /// With `--force`, the operator gives up the restrictions that the voters have lost.
    pub fn note_forced_write(&mut self) {
        if self.ledger.is_none() {
            self.clients.values_mut().for_each(|past| past.followed = None);
        }
    }

    fn check_restrictions(&mut self, caller: &Caller<'_>, shown: &Rc<Shown>, replicas: &Replicas) {
        let followed = &mut self.clients.entry(caller.client.net.host.clone()).or_default().followed;
        followed.take_if(|_| self.ledger.is_none() && shown.revision() > 0);
        let (follows, newest) =
            (caller.check_restrictions(&mut self.report), replicas.values().max_by_key(|it| it.revision()));
        match followed.as_ref().filter(|followed| followed.revision() > shown.revision()).zip(newest) {
            Some((followed, newest)) => caller.check_relapse([followed, newest], &mut self.report),
            None if follows => *followed = Some(shown.clone()),
            None => {}
        }
    }

    fn check_calls(&mut self, caller: &Caller<'_>, has_faults: bool) {
        let (past, report) = (self.clients.entry(caller.client.net.host.clone()).or_default(), &mut self.report);
        let (now, situation) = (caller.world.now, caller.situation());
        if situation != past.situation {
            (past.situation, past.changed_at) = (situation, now);
        }
        past.standbys = if now >= past.changed_at + REACTION { caller.standbys() } else { Vec::new() };
        caller.check_endpoints(report);
        // Path health needs calls, both to leave a path and to return to it.
        let is_calling = caller.client.rate.get() > 0;
        if is_calling {
            caller.check_success(past.changed_at + RECOVERY, report);
        }
        match (is_calling && !has_faults).then(|| caller.is_home(report)).flatten() {
            None => past.was_home = false,
            Some(true) => past.was_home |= now >= self.last_disturbance + REACTION,
            Some(false) => {
                report.exercise(Invariant::Home, now > REACTION);
                caller.report_away(past.was_home, report);
            }
        }
    }

    fn check_replicas(&mut self, observed: &Observed<'_>, has_faults: bool) {
        let report = &mut self.report;
        observed.check_outages(report);
        for (at, shown) in observed.replicas {
            let host = format!("c{}-{}", at.0, at.1);
            observed.check_drained(*at, report);
            observed.check_stages(*at, report);
            observed.check_agreement(*at, self.ledger.is_none(), report);
            if shown.repairs > 0 {
                let detail = "reconciliation found a missed update".to_owned();
                report.find(Invariant::Current, host.clone(), Lasting(0), detail);
            }
            report.excuse(Excuse::LostWrites, self.ledger.is_none());
            let Some(ledger) = &self.ledger else { continue };
            observed.check_spread(*at, report);
            report.exercise(Invariant::Policy, !has_faults && !ledger.is_empty());
            if let Some(detail) = ledger.missing(&shown.policies).filter(|_| !has_faults) {
                report.find(Invariant::Policy, host, AfterLastEvent(60), detail);
            }
        }
    }
}
