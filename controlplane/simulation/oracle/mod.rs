//! Checks the invariants once a second. It is written from the manual, and sees only what clients and operators see.
//!
//! A check reports a finding for as long as something is wrong. A finding that outlasts its time limit is a violation.

mod calls;
pub mod ledger;
pub mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use serde_json::Value;

use self::calls::{Caller, Probed};
use self::ledger::Ledger;
use self::rules::{Rules, covers, list};
use crate::history::{Event, Name};
use crate::system::System;
use crate::system::balancer::Flow;
use crate::system::replica::{Replica, Shown};

/// Seconds after an event in which its effects are expected to begin.
pub const REACTION: u64 = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// No control plane fails, and nothing panics.
    Runs,
    CallsSucceed,
    Restrictions,
    Drained,
    Explain,
    WhatIf,
    /// A control plane serves the current endpoints, and what a new one would. Reconciliation repairs nothing.
    Current,
    Policy,
    Outages,
    Home,
}

#[derive(Debug, Clone)]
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

struct Finding {
    seconds: u64,
    /// Whether each event restarts the time limit.
    settles: bool,
    detail: String,
}

#[derive(Default)]
pub struct Report {
    findings: BTreeMap<(Invariant, String), Finding>,
    /// The invariants that applied to a case in which they could have failed.
    pub exercised: BTreeSet<Invariant>,
    /// Whether a time limit now depends on what replicas show, so that they must be read each second.
    needs_reading: bool,
}

impl Report {
    pub fn exercise(&mut self, invariant: Invariant, applies: bool) {
        self.exercised.extend(applies.then_some(invariant));
    }

    /// Something that may last for `seconds`.
    fn lasting(&mut self, invariant: Invariant, subject: String, seconds: u64, detail: String) {
        self.findings.insert((invariant, subject), Finding { seconds, settles: false, detail });
    }

    /// Something that may last for `seconds` after the last event.
    fn once_settled(&mut self, invariant: Invariant, subject: String, seconds: u64, detail: String) {
        self.findings.insert((invariant, subject), Finding { seconds, settles: true, detail });
    }
}

#[derive(Default)]
pub struct Oracle {
    pub report: Report,
    /// `None` once the manual allows that writes are lost.
    pub ledger: Option<Ledger>,
    since: BTreeMap<(Invariant, String), u64>,
    last_event: u64,
    last_disturbance: u64,
    /// The clients that have been home since then.
    were_home: BTreeSet<usize>,
    /// By client, the newest policy whose restrictions it has followed.
    followed: BTreeMap<usize, Rc<Shown>>,
    /// What has accepted connections while it had a client. Only there do failed probes count.
    answered: BTreeSet<Probed>,
}

impl Oracle {
    pub fn new() -> Self {
        Self { ledger: Some(Ledger::default()), ..Self::default() }
    }

    pub fn note(&mut self, event: &Event, now: u64) {
        self.last_event = now;
        let is_routine = matches!(event, Event::Rollout { .. } | Event::Surge { .. } | Event::Call { .. });
        if !is_routine && !matches!(event, Event::Backup { .. } | Event::Suspend { .. }) {
            self.last_disturbance = now;
            self.were_home.clear();
        }
    }

    pub fn is_settled(&self, now: u64) -> bool {
        self.since.is_empty() && now >= self.last_event + REACTION
    }

    pub fn check(&mut self, system: &System) -> Result<(), Violation> {
        let (has_faults, world) = (system.has_faults(), system.world.lock());
        let shown = |replica: &Rc<Replica>| Some((replica.host(), replica.state.shown.borrow().clone()?));
        let replicas: BTreeMap<_, _> = system.all_replicas().filter_map(shown).collect();
        let backends = Vec::from_iter(system.clients.values().map(|client| (client, client.backends.borrow())));
        let callers = Vec::from_iter(backends.iter().filter_map(|(client, backends)| {
            let shown = replicas.get(&system.serving(client)?.host())?;
            let rules = Rules::new(&world, &client.call, shown);
            Some((Caller { system, world: &world, client, backends, rules }, shown))
        }));

        let report = &mut self.report;
        report.findings.clear();
        let newest = replicas.values().max_by_key(|shown| shown.revision());
        if self.ledger.is_none() {
            self.followed.clear();
        }
        self.answered.retain(|(cluster, ..)| !system.is_losing_history(*cluster));
        for (caller, shown) in &callers {
            self.answered.extend(caller.probes().filter_map(|(probed, answers)| answers.then_some(probed)));
            let number = caller.client.number;
            let follows = caller.check_restrictions(report);
            match self.followed.get(&number).filter(|followed| followed.revision() > shown.revision()).zip(newest) {
                Some((followed, newest)) => caller.check_relapse([followed, newest], report),
                None => self.followed.extend(follows.then(|| (number, Rc::clone(shown)))),
            }
            caller.check_endpoints(report);
            // Path health needs calls, both to leave a path and to return to it.
            let is_calling = caller.client.rate.get() > 0;
            if is_calling {
                caller.check_success(report);
            }
            match caller.is_home().filter(|_| is_calling && !has_faults) {
                None => _ = self.were_home.remove(&number),
                Some(true) if world.now >= self.last_disturbance + REACTION => _ = self.were_home.insert(number),
                Some(true) => {}
                Some(false) => {
                    report.exercise(Invariant::Home, world.now > REACTION);
                    caller.report_away(self.were_home.contains(&number), report);
                }
            }
        }
        let calling = Vec::from_iter(callers.iter().filter(|(caller, _)| caller.client.rate.get() > 0));
        check_outages(&calling, &self.answered, report);
        for (host, shown) in &replicas {
            check_drained(host, shown, &calling, report);
            check_agreement(host, shown, &replicas, self.ledger.is_none(), report);
            if let Some(ledger) = self.ledger.as_ref().filter(|_| !has_faults) {
                report.exercise(Invariant::Policy, !ledger.is_empty());
                if let Some(detail) = ledger.missing(&shown.policies) {
                    report.once_settled(Invariant::Policy, host.clone(), 60, detail);
                }
            }
            if shown.repairs > 0 {
                report.lasting(Invariant::Current, host.clone(), 0, "reconciliation found a missed update".to_owned());
            }
        }
        if std::mem::take(&mut report.needs_reading) {
            system.read_replicas();
        }
        self.enforce_limits(world.now)
    }

    fn enforce_limits(&mut self, now: u64) -> Result<(), Violation> {
        self.since.retain(|key, _| self.report.findings.contains_key(key));
        for (key, Finding { seconds, settles, detail }) in &self.report.findings {
            let since = *self.since.entry(key.clone()).or_insert(now);
            if now >= seconds + if *settles { since.max(self.last_event) } else { since } {
                let detail = format!("{}, since {since} s: {detail}", key.1);
                return Err(Violation { invariant: key.0, second: now, detail });
            }
        }
        Ok(())
    }
}

/// `status` names each service all of whose calls from a cluster fail.
fn check_outages(callers: &[&(Caller<'_>, &Rc<Shown>)], answered: &BTreeSet<Probed>, report: &mut Report) {
    for (caller, shown) in callers {
        let call = &caller.client.call;
        let is_alike =
            |other: &Caller<'_>| other.client.call.cluster == call.cluster && other.client.call.service == call.service;
        // One Pod is not a service.
        if call.name == Name::Pod || callers.iter().any(|(other, _)| is_alike(other) && other.success() > 0.0) {
            continue;
        }
        // Only probes show calls that find no connection. Silence counts only after an answer.
        let is_blind = |(probed, _)| !answered.contains(&probed);
        if caller.flows().is_empty() && caller.probes().any(is_blind) {
            continue;
        }
        report.exercise(Invariant::Outages, caller.world.now > REACTION);
        let names_it = |problem: &Value| problem["message"].as_str().is_some_and(|text| text.contains(&call.service));
        if !list(&shown.status["problems"]).iter().any(names_it) {
            let detail =
                format!("all calls to {} fail, and the problems are {}", call.dialed(), shown.status["problems"]);
            report.needs_reading = true;
            report.lasting(Invariant::Outages, format!("client {}", caller.client.number), 30, detail);
        }
    }
}

/// A full drain is not `Drained` while calls land in its scope, except those from a cluster that is shown as failed.
fn check_drained(host: &str, shown: &Shown, callers: &[&(Caller<'_>, &Rc<Shown>)], report: &mut Report) {
    for drain in list(&shown.policies["items"]).iter().filter(|item| item["kind"] == "Drain") {
        let is_drained = |it: &Value| it["type"] == "Drained" && it["status"] == "True" && it["reason"] != "Partial";
        let is_drained = list(&drain["status"]["conditions"]).iter().any(is_drained);
        report.exercise(Invariant::Drained, is_drained);
        for (caller, _) in callers {
            let Caller { client, .. } = caller;
            let has_failed = |it: &Value| it["name"] == format!("c{}", client.call.cluster) && it["state"] == "failed";
            let flows = caller.flows();
            let landings = flows.iter().flat_map(Flow::landings);
            let inside = landings.filter(|(to, _)| covers(&drain["spec"], &client.call.service, *to));
            let rate = f64::from(client.rate.get()) * inside.map(|(_, share)| share).sum::<f64>();
            let is_full = drain["spec"]["percent"].as_u64().is_none_or(|percent| percent == 100);
            report.needs_reading |= rate >= 1.0 && (is_drained || (is_full && drain["status"]["phase"] != "Ended"));
            if is_drained && rate >= 1.0 && !list(&shown.status["clusters"]).iter().any(has_failed) {
                let subject = format!("{} at {host}, client {}", drain["metadata"]["name"], client.number);
                // 5 s, and one for the age of what the replica has shown.
                report.lasting(Invariant::Drained, subject, 6, format!("{rate:.0} calls a second land there"));
            }
        }
    }
}

/// Equal revisions of one Raft group are equal. After a loss of writes, `status` may report the difference instead.
fn check_agreement(
    host: &str,
    shown: &Shown,
    all: &BTreeMap<String, Rc<Shown>>,
    may_differ: bool,
    report: &mut Report,
) {
    let version = |it: &Shown| (it.status["policy"]["group"].clone(), it.policies["revision"].clone());
    let specs = |it: &Shown| Vec::from_iter(list(&it.policies["items"]).iter().map(|item| item["spec"].clone()));
    for (other, theirs) in
        all.iter().filter(|(other, theirs)| other.as_str() > host && version(theirs) == version(shown))
    {
        if specs(shown) != specs(theirs)
            && !(may_differ && (shown.reports_lost_policy() || theirs.reports_lost_policy()))
        {
            let detail = format!("they differ at revision {}", shown.policies["revision"]);
            report.once_settled(Invariant::Policy, format!("{host} and {other}"), 60, detail);
        }
    }
}
