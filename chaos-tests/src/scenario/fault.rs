//! Faults that leave processes running and pods Ready: their model, and the checks of their steps.

use std::fmt;
use std::time::Duration;

use portolan_topology::diagnostic::Report;
use portolan_topology::document::{List, Spanned};
use portolan_topology::names::ServiceId;

use super::check::{at_least_one, optional, percentage, positive, target, time};
use super::document::{self as doc, Part};
use super::experiment::{Change, Event};
use super::model::Target;
use super::roles::{Roles, service};
use crate::wording::{list, spoken};

/// The longest delay of a link or a backend: the runner waits that long to verify it.
const LONGEST: Duration = Duration::from_secs(10);

/// A fault and the processes that it affects.
#[derive(Debug, Clone)]
pub(crate) struct Fault {
    pub effect: Effect,
    pub scope: Target,
    pub what: Vec<Part>,
    /// Only the backends of this service.
    pub service: Option<ServiceId>,
    /// Only this many backends of each service in each zone, starting with the first.
    pub count: Option<u16>,
    /// When Kubernetes marks the backends unready. `None`: never.
    pub unready_after: Option<Duration>,
}

#[derive(Debug, Clone)]
pub(crate) enum Effect {
    /// Impairs the packets from the hosts in `from`, and unless `one_way` also those to them.
    Network { from: Target, one_way: bool, impairment: Impairment },
    /// A fraction of the calls, or only of the writes, fail with a gRPC status code.
    Errors { fraction: f64, code: tonic::Code, writes_only: bool },
    /// Replaces the backends' latency.
    Slow(Duration),
    /// SIGSTOP.
    Pause,
}

/// What a link does to packets.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Impairment {
    /// The fraction that is dropped.
    pub loss: f64,
    pub delay: Duration,
}

impl Fault {
    pub(crate) fn is_in_network(&self) -> bool {
        matches!(self.effect, Effect::Network { .. })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.what.iter().map(|part| match (part, self.count) {
            (Part::Backends, Some(count)) => format!("{count} of each zone's backends"),
            (Part::Backends, None) => "backends".to_owned(),
            (Part::ControlPlane, _) => "control planes".to_owned(),
            (Part::Clients, _) => "clients".to_owned(),
            (Part::Gateways, _) => "gateways".to_owned(),
            (Part::Peers, _) => "peer links".to_owned(),
        });
        let scope =
            |target: &Target| if *target == Target::All { "all regions".to_owned() } else { target.to_string() };
        let affected = format!("{} in {}", list(&parts.collect::<Vec<_>>()), scope(&self.scope));
        match &self.effect {
            Effect::Network { from, one_way, impairment: Impairment { loss, delay } } => {
                let (from, way) = (scope(from), if *one_way { ", one way" } else { "" });
                match (delay.is_zero(), *loss < 1.0) {
                    (false, _) => write!(f, "delay packets by {}", spoken(*delay))?,
                    (true, true) => write!(f, "drop {:.0}% of packets", loss * 100.0)?,
                    (true, false) => f.write_str("drop all packets")?,
                }
                write!(f, " from {from} to {affected}{way}")
            }
            Effect::Errors { fraction, code, writes_only } => {
                let calls = if *writes_only { "writes" } else { "calls" };
                write!(f, "fail {:.0}% of {calls} to {affected} ({code:?})", fraction * 100.0)
            }
            Effect::Slow(latency) => write!(f, "slow {affected} to {}", spoken(*latency)),
            Effect::Pause => write!(f, "pause {affected}"),
        }
    }
}

/// Checks the steps that start and end faults.
pub(super) struct Faults<'a> {
    pub(super) roles: &'a Roles<'a>,
    pub(super) services: &'a [ServiceId],
    /// The steps before this one.
    pub(super) earlier: &'a [Event],
}

impl Faults<'_> {
    /// One entry for each fault, flap or heal action in `step`. An entry is `None` after an error was reported.
    pub(super) fn actions(&self, step: &doc::Step, report: &mut Report) -> Vec<Option<Change>> {
        let mut faults = Vec::new();
        macro_rules! network {
            ($raw:ident, $impairment:expr) => {{
                let impairment = $impairment;
                let from = $raw.from.as_ref().map_or(Some(Target::All), |from| target(from, self.roles, report));
                let effect = from.zip(impairment).map(|(from, impairment)| Effect::Network {
                    from,
                    one_way: $raw.one_way,
                    impairment,
                });
                let what = parts($raw.what.as_ref(), &[Part::Backends, Part::ControlPlane, Part::Clients], report);
                self.fault(effect, &$raw.scope, $raw.count.as_ref(), report).map(|fault| Fault { what, ..fault })
            }};
        }
        if let Some(raw) = &step.partition {
            let fault = network!(raw, Some(Impairment { loss: 1.0, delay: Duration::ZERO }));
            faults.push(unready(fault, raw.unready_after.as_ref(), report));
        }
        if let Some(raw) = &step.loss {
            let loss = percentage(&raw.percent, report);
            faults.push(network!(raw, Some(Impairment { loss, delay: Duration::ZERO })));
        }
        if let Some(raw) = &step.delay {
            faults.push(network!(raw, bounded(&raw.by, report).map(|delay| Impairment { loss: 0.0, delay })));
        }
        if let Some(raw) = &step.errors {
            let code = tonic::Code::from(raw.status as i32);
            let effect =
                Effect::Errors { fraction: percentage(&raw.percent, report), code, writes_only: raw.writes_only };
            let fault = self.fault(Some(effect), &raw.scope, raw.count.as_ref(), report);
            faults.push(self.of_service(fault, raw.service.as_ref(), report));
        }
        if let Some(raw) = &step.slow {
            let effect = bounded(&raw.latency, report).map(Effect::Slow);
            let fault = self.fault(effect, &raw.scope, raw.count.as_ref(), report);
            faults.push(self.of_service(fault, raw.service.as_ref(), report));
        }
        if let Some(raw) = &step.pause {
            let what = parts(raw.what.as_ref(), &[Part::Backends, Part::ControlPlane], report);
            let fault = self.fault(Some(Effect::Pause), &raw.scope, raw.count.as_ref(), report);
            faults.push(unready(fault.map(|fault| Fault { what, ..fault }), raw.unready_after.as_ref(), report));
        }
        let mut actions: Vec<_> = faults.into_iter().map(|fault| fault.map(Change::Fault)).collect();
        if let Some(raw) = &step.flap {
            actions.push(self.flap(raw, report));
        }
        if let Some(raw) = &step.heal {
            let faults = match &raw.step {
                Some(name) => self.named(name, report).map(|fault| vec![fault]),
                None => Some(self.open().collect()),
            };
            if faults.as_ref().is_some_and(Vec::is_empty) {
                report.error(raw.span, "there is no fault to heal").expected("an earlier fault that is not healed yet");
            }
            actions.push(faults.map(|faults| Change::Heal { faults }));
        }
        actions
    }

    /// A fault of all backends in a scope.
    fn fault(
        &self,
        effect: Option<Effect>,
        scope: &Spanned<doc::ScopeText>,
        count: Option<&Spanned<u16>>,
        report: &mut Report,
    ) -> Option<Fault> {
        count.inspect(|count| at_least_one(count, report));
        let (scope, count) = (target(scope, self.roles, report)?, count.map(|count| **count));
        Some(Fault { effect: effect?, scope, what: vec![Part::Backends], service: None, count, unready_after: None })
    }

    fn of_service(&self, fault: Option<Fault>, name: Option<&Spanned<String>>, report: &mut Report) -> Option<Fault> {
        Some(Fault { service: optional(name, |name| service(name, self.services, report))?, ..fault? })
    }

    fn flap(&self, raw: &doc::Flap, report: &mut Report) -> Option<Change> {
        let (fault, every) = (self.named(&raw.step, report)?, time(&raw.every, report)?);
        if every < Duration::from_secs(1) {
            report.error(raw.every.span, "the fault flaps too fast to be verified").expected("at least `1s`");
        }
        if self.earlier.iter().any(|step| matches!(step.action, Change::Flap { fault: other, .. } if other == fault)) {
            report.error(raw.step.span, format!("`{}` already flaps", *raw.step)).expected("one `flap` for each fault");
        }
        Some(Change::Flap { fault, every })
    }

    /// The earlier faults that no step has healed.
    fn open(&self) -> impl Iterator<Item = usize> {
        let healed = |fault: usize| {
            self.earlier.iter().any(|step| matches!(&step.action, Change::Heal { faults } if faults.contains(&fault)))
        };
        (0..self.earlier.len()).filter(move |step| self.earlier[*step].fault().is_some() && !healed(*step))
    }

    fn named(&self, name: &Spanned<String>, report: &mut Report) -> Option<usize> {
        let found = self.open().find(|fault| self.earlier[*fault].name == **name);
        if found.is_none() {
            report
                .error(name.span, format!("no active fault `{}`", **name))
                .expected("the name of an earlier fault that is not healed yet")
                .nearest(name, self.open().map(|fault| self.earlier[fault].name.as_str()));
        }
        found
    }
}

fn parts<T: Copy + Into<Part>>(given: Option<&Spanned<List<T>>>, default: &[Part], report: &mut Report) -> Vec<Part> {
    if let Some(empty) = given.filter(|list| list.is_empty()) {
        report.error(empty.span, "`what` is empty").expected("at least one type of process");
    }
    given.map_or_else(|| default.to_vec(), |list| list.iter().map(|part| (*part).into()).collect())
}

fn unready(fault: Option<Fault>, after: Option<&Spanned<String>>, report: &mut Report) -> Option<Fault> {
    Some(Fault { unready_after: optional(after, |text| time(text, report))?, ..fault? })
}

fn bounded(text: &Spanned<String>, report: &mut Report) -> Option<Duration> {
    let duration = positive(text, report)?;
    if duration > LONGEST {
        report
            .error(text.span, "the duration is too long")
            .expected("at most `10s`; use `partition` or `pause` for more");
    }
    Some(duration)
}
