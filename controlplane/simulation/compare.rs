//! The invariants that compare the clients' traffic with an answer: that of `explain`, `what-if`, a drain's ramp or a new
//! control plane.

use std::rc::Rc;

use serde_json::Value;

use crate::documents::ingress;
use crate::history::{Drain, Event, Locality, Name, PORTS, PodState, Scope, Stop};
use crate::oracle::rules::{Rules, list};
use crate::oracle::{Invariant, REACTION, Violation};
use crate::run::Run;
use crate::system::balancer::{Shares, configured};
use crate::system::client::Client;
use crate::system::replica::{Response, Shown};

/// The longest hold-down and ramp, and the longest recovery of a path.
const SETTLING_SECONDS: u64 = 900;
/// The longest hold-down, and its ramp.
const FAILBACK_SECONDS: u64 = 360;
/// How long a client's share may lag behind a ramp.
const RAMP_LAG: u64 = 8;
/// By how much a share may differ from the expected one.
const TOLERANCE: f64 = 0.03;
/// What a capacity adds to that: the planner lets utilization differ from its target of 80% by 5 points.
const DEAD_BAND: f64 = 0.05 / 0.8;
/// Demand follows a change slowly unless it is larger than this.
const DEMAND_LAG: f64 = 0.3;

fn locality(value: &Value) -> Option<Locality> {
    Locality::parse(value["region"].as_str()?, value["zone"].as_str().unwrap_or_default(), value["cluster"].as_str()?)
}

fn served(client: &Client) -> Shares {
    configured(&client.state.backends.borrow())
}

/// The parts of `rates` that go to each locality.
fn fractions(rates: impl IntoIterator<Item = (Locality, f64)>) -> Shares {
    let mut shares = Shares::new();
    rates.into_iter().for_each(|(to, rate)| *shares.entry(to).or_default() += rate);
    let sum: f64 = shares.values().sum();
    shares.values_mut().for_each(|share| *share /= sum.max(f64::MIN_POSITIVE));
    shares
}

/// A description, if a share differs by more than `tolerance`.
fn difference(client: &Client, actual: &Shares, expected: &Shares, tolerance: f64) -> Option<String> {
    let of = |shares: &Shares, locality| shares.get(locality).copied().unwrap_or(0.0);
    let differs = actual.keys().chain(expected.keys()).any(|it| (of(actual, it) - of(expected, it)).abs() > tolerance);
    let show =
        |shares: &Shares| Vec::from_iter(shares.iter().map(|(to, it)| format!("{to} {:.0}%", 100.0 * it))).join(", ");
    differs.then(|| format!("client {} is served [{}] instead of [{}]", client.number, show(actual), show(expected)))
}

/// The share and plan of each backend in an answer of `explain`.
fn plans(explained: &Value) -> Vec<(f64, &Value)> {
    match list(&explained["rules"]).first() {
        Some(rule) => list(&rule["backends"]).iter().map(|it| (it["share"].as_f64().unwrap(), &it["plan"])).collect(),
        None => vec![(1.0, &explained["plan"])],
    }
}

fn full_drain(scope: Scope, over: Option<u64>) -> Drain {
    Drain { scope, service: None, percent: 100, local: false, seconds: None, over }
}

impl Run {
    /// Waits until `wrong` finds nothing.
    fn eventually(
        &mut self,
        invariant: Invariant,
        seconds: u64,
        mut wrong: impl FnMut(&mut Self) -> Result<Option<String>, Violation>,
    ) -> Result<(), Violation> {
        let end = self.now() + seconds;
        while let Some(detail) = wrong(self)? {
            if self.now() >= end {
                return Err(self.violation(invariant, detail));
            }
            self.pass(1)?;
        }
        Ok(())
    }

    fn shown(&self, client: &Client) -> Option<Rc<Shown>> {
        self.system.serving(client)?.state.shown.borrow().clone()
    }

    /// The clients of federated names, which are the ones that `explain` describes.
    fn federated_clients(&self) -> Vec<Rc<Client>> {
        self.system.clients.values().filter(|it| it.call.name.is_federated() && it.behaves()).cloned().collect()
    }

    /// Asks the client's own replica: only that has its ramps and hold-downs.
    fn ask_about(&mut self, client: &Client, subject: &str, more: &str) -> Result<Option<Response>, Violation> {
        let Some(replica) = self.system.serving(client).cloned() else { return Ok(None) };
        let (call, zone) = (&client.call, client.locality.zone_name());
        let line = format!("GET explain/{subject}?from={zone}&cluster=c{}{more}", call.cluster);
        if !self.system.world.lock().files[call.cluster].lists_zone(client.locality) {
            return Ok(None);
        }
        Ok(self.ask(&replica, &line, "")?.filter(|_| self.shown(client).is_some()))
    }

    fn explain(&mut self, client: &Client, service: &str) -> Result<Option<Value>, Violation> {
        let call = &client.call;
        let is_dialed = service == call.service && call.name != Name::Ingress;
        let dialed = if is_dialed { format!("&dialed={}", call.dialed()) } else { String::new() };
        let response = self.ask_about(client, &format!("{service}:{}", PORTS[call.port].1), &dialed)?;
        Ok(response.filter(|(status, _)| *status == 200).map(|(_, body)| body))
    }

    /// A gateway that is not found has no plan, so its Envoy must be served none.
    fn explain_ingress(&mut self, client: &Client) -> Result<Option<Value>, Violation> {
        let subject = format!("gateway/{}", ingress(&client.call.service, client.call.port));
        let response = self.ask_about(client, &subject, "")?;
        Ok(response.filter(|(status, _)| matches!(status, 200 | 404)).map(|(_, body)| body))
    }

    pub fn check_explain(&mut self) -> Result<(), Violation> {
        for client in self.federated_clients() {
            // `explain` is a second old when it is compared, so the two may differ for as long as a ramp lasts.
            self.eventually(Invariant::Explain, 150, |run| {
                let explained = match client.call.name {
                    Name::Ingress => run.explain_ingress(&client)?,
                    _ => run.explain(&client, &client.call.service)?,
                };
                let Some(explained) = explained else { return Ok(None) };
                let mut shares = Shares::new();
                for (share, plan) in plans(&explained) {
                    for entry in list(&plan["priorities"][0]).iter().filter(|entry| entry["unhealthy"] != true) {
                        *shares.entry(locality(&entry["locality"]).unwrap()).or_default() +=
                            share * entry["share"].as_f64().unwrap();
                    }
                }
                run.oracle.report.exercise(Invariant::Explain, shares.keys().any(|it| *it != client.locality));
                Ok(difference(&client, &served(&client), &shares, TOLERANCE))
            })?;
        }
        Ok(())
    }

    /// Waits until no ramp, rollout, hold-down, path verdict, reported capacity or timed drain is left. Returns false if a fault prevents that.
    fn rest(&mut self) -> Result<bool, Violation> {
        self.settle()?;
        let end = self.now() + SETTLING_SECONDS;
        // Without calls, a path is not tested, and keeps its verdict.
        let is_calling = |client: &Rc<Client>| client.rate.get() > 0 && client.behaves();
        while !self.system.has_faults() && self.system.clients.values().all(is_calling) && !self.has_lost_policy() {
            self.oracle.report.exercise(Invariant::Settles, true);
            let mut moving = None;
            self.system.read_replicas();
            for client in self.system.clients.clone().into_values() {
                moving = moving.or(self.movement(&client)?.map(|it| format!("client {}: {it}", client.number)));
            }
            match moving {
                None => return Ok(true),
                Some(detail) if self.now() >= end => return Err(self.violation(Invariant::Settles, detail)),
                Some(_) => self.pass(5)?,
            }
        }
        Ok(false)
    }

    /// Why the plan of `client` may still change.
    fn movement(&mut self, client: &Client) -> Result<Option<String>, Violation> {
        let call = &client.call;
        let own =
            if call.name.is_federated() { self.explain(client, &call.service)? } else { None }.unwrap_or_default();
        let mut explained = own.to_string();
        // Only a backend's own answer has the source of its capacity.
        for backend in plans(&own).iter().filter_map(|it| it.1["service"].as_str()).filter(|it| *it != call.service) {
            explained += &self.explain(client, backend)?.unwrap_or_default()["loads"].to_string();
        }
        let Some(shown) = self.shown(client) else { return Ok(Some("it is not served".to_owned())) };
        // `explain` does not describe a `cluster.local` name.
        let is_away = served(client).into_keys().any(|to| to != client.locality);
        if client.call.name == Name::ClusterLocal && is_away && self.now() < self.oracle.last_event + FAILBACK_SECONDS {
            return Ok(Some("its zone may be held down".to_owned()));
        }
        // Endpoints that another cluster has removed in bulk count as not ready for a minute.
        let note = ["\"ramping\"", "\"heldDown\"", "\"nothingReady\""].into_iter().find(|it| explained.contains(it));
        // No pod has a limit now, so a capacity from their reports must expire.
        let note = note.or(Some("\"reported\"").filter(|it| explained.contains(it)));
        // Calls that have spilled return in steps.
        let has = |reason: &str| explained.contains(&format!("\"reason\":\"{reason}\""));
        let note = note.or((has("takesExcess") && has("nearest") && !has("full")).then_some("a spill without a cause"));
        let will_change = |it: &&Value| match it["status"]["phase"].as_str() {
            None | Some("Ended") => false,
            Some(phase) => phase != "Complete" || !it["spec"]["endTime"].is_null(),
        };
        let listed = ["paths", "overrides"].into_iter().flat_map(|key| list(&shown.status[key]));
        let mut listed =
            listed.chain(list(&shown.policies["items"]).iter().filter(will_change)).chain(shown.running_rollouts());
        Ok(note.map(|note| format!("explain has {note}")).or_else(|| listed.next().map(Value::to_string)))
    }

    /// Whether writes were lost, and `status` says so. Clusters may then apply different policy until a restore.
    fn has_lost_policy(&self) -> bool {
        let mut shown = self.system.all_replicas().filter_map(|replica| replica.state.shown.borrow().clone());
        self.oracle.ledger.is_none() && shown.any(|it| it.reports_lost_policy())
    }

    fn has_capacity(&self, client: &Client) -> bool {
        self.shown(client)
            .is_none_or(|it| Rules::new(&self.system.world.lock(), &client.call, &it).capacity().is_some())
    }

    fn tolerance(&self, client: &Client) -> f64 {
        if self.has_capacity(client) { TOLERANCE + DEAD_BAND } else { TOLERANCE }
    }

    /// Where the calls to the service of `client` go from its zone, under all names.
    fn zone_rates(&self, client: &Client) -> Vec<(Locality, f64)> {
        let all = self
            .system
            .clients
            .values()
            .filter(|it| (it.locality, &it.call.service) == (client.locality, &client.call.service));
        all.flat_map(|it| served(it).into_iter().map(|(to, share)| (to, share * f64::from(it.rate.get())))).collect()
    }

    pub fn rehearse(&mut self, scope: Scope, lose: bool) -> Result<(), Violation> {
        if !self.rest()? {
            return Ok(());
        }
        let mut predictions = Vec::new();
        for client in self.system.clients.clone().into_values() {
            let (call, change) = (&client.call, if lose { "lose" } else { "drain" });
            let line = format!("GET what-if?{change}={scope}&services={}&detail=true", call.service);
            let Some(answer) = self.ok(call.cluster, &line, "")? else { continue };
            // The backends of a route are listed beside the service.
            let flows = list(&answer["cases"][0]["services"]).iter().flat_map(|service| list(&service["flows"]));
            let own = flows.filter(|flow| locality(&flow["source"]) == Some(client.locality));
            let counted: f64 = own.clone().filter_map(|it| it["before"].as_f64()).sum();
            let sent: f64 = self.zone_rates(&client).iter().map(|(_, rate)| rate).sum();
            if (counted - sent).abs() > DEMAND_LAG * counted.max(sent) {
                let detail =
                    format!("the zone of client {} sends {sent:.0} calls a second, not {counted:.0}", client.number);
                return Err(self.violation(Invariant::WhatIf, detail));
            }
            let rates = own.filter_map(|it| locality(&it["destination"]).zip(it["after"].as_f64()));
            let shares =
                fractions(rates.map(|(to, rate)| (self.system.world.lock().seen_from(call.cluster, to), rate)));
            predictions.push((client, shares));
        }
        let wrong = |run: &mut Self| {
            let mut all = predictions.iter();
            Ok(all.find_map(|(client, it)| {
                difference(client, &fractions(run.zone_rates(client)), it, run.tolerance(client))
            }))
        };
        let moves = wrong(self)?.is_some();
        if lose {
            self.perform(&Event::Pods { service: None, scope, state: PodState::Unready })?;
        } else if !self.drain(0, &full_drain(scope, None))? {
            return Ok(());
        }
        self.oracle.report.exercise(Invariant::WhatIf, moves);
        self.pass(REACTION)?;
        self.eventually(Invariant::WhatIf, 150, wrong)
    }

    pub fn ramp(&mut self, scope: Scope, seconds: u64, restart: Option<(usize, Stop)>) -> Result<(), Violation> {
        if !self.rest()? {
            return Ok(());
        }
        let inside = |client: &Client| -> f64 {
            served(client).into_iter().filter(|(to, _)| scope.contains(*to)).map(|it| it.1).sum()
        };
        let mut clients = self.federated_clients();
        clients.retain(|client| inside(client) > 0.99);
        let began = self.now();
        if clients.is_empty() || !self.drain(0, &full_drain(scope, Some(seconds)))? {
            return Ok(());
        }
        let mut shares = vec![Vec::new(); clients.len()];
        while self.now() < began + seconds + REACTION {
            if let Some((cluster, how)) = restart.filter(|_| self.now() == began + seconds / 2) {
                for replica in 0..self.system.replicas[cluster].len() {
                    self.perform(&Event::Restart { cluster, replica, how, seconds: 10 })?;
                }
            }
            self.pass(1)?;
            for (client, shares) in clients.iter().zip(&mut shares) {
                shares.push((self.now() - began, self.shown(client).map(|_| inside(client))));
            }
        }
        // Calls that have nowhere else to go stay.
        for (client, shares) in clients.iter().zip(shares).filter(|(client, _)| inside(client) < 0.99) {
            self.oracle.report.exercise(Invariant::Ramp, true);
            let left = |elapsed: u64| (1.0 - elapsed as f64 / seconds as f64).max(inside(client));
            // A drain removes capacity, so a scope that has some to spare empties later.
            let (tolerance, slack) = (self.tolerance(client), if self.has_capacity(client) { 1.0 } else { TOLERANCE });
            for served in shares.windows(RAMP_LAG as usize).filter(|all| all.iter().all(|it| it.1.is_some())) {
                let Some(&(elapsed, Some(share))) = served.last() else { continue };
                if !(left(elapsed) - tolerance..=left(elapsed - RAMP_LAG) + slack).contains(&share) {
                    let detail = format!("client {} sends {share:.2} there after {elapsed} s", client.number);
                    return Err(self.violation(Invariant::Ramp, detail));
                }
            }
        }
        Ok(())
    }

    pub fn renew(&mut self, cluster: usize) -> Result<(), Violation> {
        let clusters = self.system.world.lock().clusters.clone();
        let holds_all_policy = clusters[cluster].voter && clusters.iter().filter(|it| it.voter).count() == 1;
        if holds_all_policy || self.oracle.ledger.is_none() || !self.rest()? {
            return Ok(());
        }
        self.pass(REACTION)?;
        let clients = self.system.clients.clone().into_values();
        let clients = clients.filter(|it| it.call.cluster == cluster);
        let before = Vec::from_iter(clients.map(|client| (client.clone(), served(&client))));
        for replica in 0..clusters[cluster].replicas {
            self.perform(&Event::Restart { cluster, replica, how: Stop::Wiped, seconds: 1 })?;
        }
        self.eventually(Invariant::Current, 90, |run| {
            let waiting = before.iter().find(|(client, _)| run.shown(client).is_none());
            Ok(waiting.map(|(client, _)| format!("client {} is not served", client.number)))
        })?;
        self.pass(REACTION)?;
        if self.oracle.ledger.is_none() {
            return Ok(());
        }
        self.oracle.report.exercise(Invariant::Current, !before.is_empty());
        self.eventually(Invariant::Current, 150, |run| {
            Ok(before.iter().find_map(|(client, it)| difference(client, &served(client), it, run.tolerance(client))))
        })
    }
}
