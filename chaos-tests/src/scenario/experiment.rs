//! A checked scenario with everything that a file can express. [`Scenario`] is the subset without faults other than
//! process deaths, and with Rust clients only.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::policy::Scope;
use portolan_topology::topology::Topology;

use super::fault::Fault;
use super::job::Job;
use super::model::{Action, Between, Clients, Expectation, Scenario, Service, Step, Target, Wanted, describe};
use crate::clients::Kind;
use crate::measure::Window;
use crate::wording::spoken;

/// Any valid scenario file, checked against one topology.
#[derive(Debug, Clone)]
pub struct Experiment {
    pub(crate) name: String,
    pub(crate) services: Vec<Service>,
    /// One for each of `services`.
    pub(crate) pods: Vec<Pods>,
    pub(crate) clients: Vec<Clients>,
    /// One for each of `clients`.
    pub(crate) callers: Vec<Callers>,
    pub(crate) policies: Vec<String>,
    pub(crate) block_peers: bool,
    pub(crate) detect: Duration,
    /// Control plane replicas in each cluster.
    pub(crate) replicas: u16,
    /// Whether links between regions have the topology's round-trip times.
    pub(crate) rtt: bool,
    pub(crate) steps: Vec<Event>,
    pub(crate) duration: Duration,
    pub(crate) expectations: Vec<Check>,
}

/// The settings of a service's backends that [`Service`] does not hold.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Pods {
    /// Overrides of the service's `backends_per_zone`. The last match applies.
    pub zones: Vec<(Scope, u16)>,
    pub capacity: Option<Capacity>,
}

/// The finite capacity of one backend.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Capacity {
    pub calls_per_second: f64,
    pub queue: u16,
    pub orca: bool,
    /// The clusters whose Service declares it to Portolan.
    pub declared_in: Vec<Target>,
}

/// The settings of a group of clients that [`Clients`] does not hold.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Callers {
    /// Each zone has `per_zone` clients of each kind.
    pub kinds: Vec<Kind>,
    pub start: Duration,
    /// Multiplies the rates in the file, so that overriding the client kinds keeps the total demand.
    pub scale: f64,
    /// Runs beside each client.
    pub job: Option<Job>,
}

impl Default for Callers {
    fn default() -> Self {
        Self { kinds: vec![Kind::Rust], start: Duration::ZERO, scale: 1.0, job: None }
    }
}

/// A step.
#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub name: String,
    pub at: Duration,
    pub action: Change,
}

/// What a step does. A fault is identified by the index of the step that starts it.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Basic(Action),
    Fault(Fault),
    /// Ends the fault, then starts and ends it in turn until it is healed.
    Flap {
        fault: usize,
        every: Duration,
    },
    Heal {
        faults: Vec<usize>,
    },
    Demand(Demand),
    /// Adds each zone's backends beyond the first `from` to the manifests, which omit them until this step.
    ScaleUp {
        service: ServiceId,
        from: u16,
        ready_after: Duration,
    },
    /// Deletes `count` backends in each zone of `scope`.
    Delete {
        service: ServiceId,
        scope: Scope,
        count: u16,
    },
    /// The description of a step that a suite performs itself.
    #[cfg(feature = "suites")]
    External(String),
}

/// A new rate for some clients.
#[derive(Debug, Clone)]
pub(crate) struct Demand {
    pub clients_in: Option<Scope>,
    pub service: Option<ServiceId>,
    pub rate: f64,
}

impl Demand {
    pub(crate) fn applies_to(&self, service: &ServiceId, locality: &Locality) -> bool {
        self.service.as_ref().is_none_or(|own| own == service)
            && self.clients_in.as_ref().is_none_or(|scope| scope.contains(locality))
    }
}

/// An expectation.
#[derive(Debug, Clone)]
pub(crate) struct Check {
    pub name: String,
    pub window: Between,
    pub clients_in: Option<Scope>,
    pub service: Option<ServiceId>,
    /// It must hold for each of these kinds separately. `None`: for all clients together.
    pub kinds: Option<Vec<Kind>>,
    pub kind: Goal,
}

/// What must hold.
#[derive(Debug, Clone)]
pub(crate) enum Goal {
    Basic(Wanted),
    Success(Success),
    /// No zone's arrivals exceed `max_percent` of its capacity, from `within` after the window's start, in any interval of
    /// length `over`.
    Utilization {
        service: ServiceId,
        max_percent: f64,
        within: Duration,
        over: Option<Duration>,
    },
    /// From `within` after `step`, each zone's share and utilization are what `portolan what-if` predicted before it.
    AsPredicted {
        service: ServiceId,
        step: usize,
        /// The step as a flag of that command.
        flag: String,
        within: Duration,
        tolerance_points: f64,
    },
}

/// At least `min_percent` of the calls that start `within` after the window's start, or later, succeed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Success {
    pub min_percent: f64,
    pub within: Duration,
    /// Slower calls do not count as successes.
    pub faster_than: Option<Duration>,
    pub min_calls: usize,
}

impl From<&Scenario> for Experiment {
    fn from(scenario: &Scenario) -> Self {
        let Scenario { name, services, clients, policies, block_peers, detect, steps, duration, expectations } =
            scenario.clone();
        let event = |Step { name, at, action }| Event { name, at, action: Change::Basic(action) };
        let check = |Expectation { name, window, clients_in, service, kind }| Check {
            name,
            window,
            clients_in,
            service,
            kinds: None,
            kind: Goal::Basic(kind),
        };
        Self {
            name,
            pods: vec![Pods::default(); services.len()],
            services,
            callers: vec![Callers::default(); clients.len()],
            clients,
            policies,
            block_peers,
            detect,
            replicas: 1,
            rtt: false,
            steps: steps.into_iter().map(event).collect(),
            duration,
            expectations: expectations.into_iter().map(check).collect(),
        }
    }
}

impl Experiment {
    /// Converts to a [`Scenario`], if that can express all of it.
    pub(super) fn into_scenario(self) -> Option<Scenario> {
        let plain = !self.needs_network()
            && self.pods.iter().all(|pods| *pods == Pods::default())
            && self.callers.iter().all(|callers| *callers == Callers::default());
        let Self { name, services, clients, policies, block_peers, detect, duration, .. } = self;
        let step = |event: Event| match event.action {
            Change::Basic(action) => Some(Step { name: event.name, at: event.at, action }),
            _ => None,
        };
        let expectation = |check| match check {
            Check { name, window, clients_in, service, kinds: None, kind: Goal::Basic(kind) } => {
                Some(Expectation { name, window, clients_in, service, kind })
            }
            _ => None,
        };
        let steps = self.steps.into_iter().map(step).collect::<Option<_>>()?;
        let expectations = self.expectations.into_iter().map(expectation).collect::<Option<_>>()?;
        plain.then_some(Scenario {
            name,
            services,
            clients,
            policies,
            block_peers,
            detect,
            steps,
            duration,
            expectations,
        })
    }

    /// Whether each process needs a network namespace.
    pub(crate) fn needs_network(&self) -> bool {
        self.rtt || self.replicas > 1 || self.steps.iter().filter_map(Event::fault).any(Fault::is_in_network)
    }

    /// Whether a client runs in its own process, not in the runner's.
    pub(crate) fn is_process(&self, callers: &Callers, kind: Kind) -> bool {
        kind != Kind::Rust || !callers.start.is_zero() || self.needs_network()
    }

    /// The kinds of all clients.
    pub(crate) fn kinds(&self) -> BTreeSet<Kind> {
        self.callers.iter().flat_map(|callers| &callers.kinds).copied().collect()
    }

    /// Each locality of a service, with its number of backends.
    pub(crate) fn backends(&self, service: usize, topology: &Topology) -> Vec<(Locality, u16)> {
        let count = |locality: &Locality| {
            let own = self.pods[service].zones.iter().rfind(|(scope, _)| scope.contains(locality));
            own.map_or(self.services[service].backends_per_zone, |(_, count)| *count)
        };
        let localities = Scenario::localities(topology, self.services[service].within.as_ref());
        localities.iter().map(|locality| (locality.clone(), count(locality))).collect()
    }

    pub(crate) fn capacity(&self, service: &ServiceId) -> Option<&Capacity> {
        self.services.iter().zip(&self.pods).find(|(own, _)| own.id == *service)?.1.capacity.as_ref()
    }

    /// How many calls start in `window`, by the clients that `selects` accepts.
    pub(crate) fn planned_calls(
        &self,
        topology: &Topology,
        window: Window,
        selects: impl Fn(&ServiceId, &Locality, Kind) -> bool,
    ) -> f64 {
        let mut calls = 0.0;
        for (group, callers) in self.clients.iter().zip(&self.callers) {
            for locality in Scenario::localities(topology, group.within.as_ref()) {
                let kinds = callers.kinds.iter().filter(|kind| selects(&group.service, &locality, **kind)).count();
                let clients = kinds as f64 * f64::from(group.per_zone) * callers.scale;
                let changes = self.steps.iter().filter_map(|step| match &step.action {
                    Change::Demand(demand) if demand.applies_to(&group.service, &locality) => {
                        Some((step.at, demand.rate))
                    }
                    _ => None,
                });
                let (mut from, mut rate) = (window.from.max(callers.start), group.rate);
                for (at, next) in changes.chain([(window.until, 0.0)]) {
                    calls += clients * rate * at.min(window.until).saturating_sub(from).as_secs_f64();
                    (from, rate) = (from.max(at), next);
                }
            }
        }
        calls
    }

    /// The window of an expectation, from the scheduled times of the steps.
    pub(crate) fn planned(&self, between: &Between) -> Window {
        match between {
            Between::Times(window) => *window,
            Between::AfterStep(step) => {
                let until = self.steps.get(step + 1).map_or(self.duration, |next| next.at);
                Window::new(self.steps[*step].at, until)
            }
        }
    }

    /// Whether the baseline of a [`Wanted::P99Within`] is the other clients at the same time.
    pub(crate) fn compares_clients(&self, expectation: &Check, of: Window) -> bool {
        expectation.clients_in.is_some() && of == self.planned(&expectation.window)
    }

    /// Whether the runner writes policy throughout the run to measure write availability.
    pub(crate) fn probes_writes(&self) -> bool {
        let probing =
            |check: &Check| matches!(check.kind, Goal::Basic(Wanted::WritesWithin { .. } | Wanted::HistoryKept));
        self.expectations.iter().any(probing)
    }
}

impl Event {
    pub(crate) fn basic(&self) -> Option<&Action> {
        match &self.action {
            Change::Basic(action) => Some(action),
            _ => None,
        }
    }

    pub(crate) fn fault(&self) -> Option<&Fault> {
        match &self.action {
            Change::Fault(fault) => Some(fault),
            _ => None,
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Basic(action) => action.fmt(f),
            Self::Fault(fault) => fault.fmt(f),
            Self::Flap { every, .. } => write!(f, "flap every {}", spoken(*every)),
            Self::Heal { .. } => f.write_str("heal"),
            #[cfg(feature = "suites")]
            Self::External(description) => f.write_str(description),
            Self::Demand(Demand { clients_in, rate, .. }) => {
                let clients = clients_in.as_ref().map_or("all zones".to_owned(), describe);
                write!(f, "set the rate of clients in {clients} to {rate} calls a second")
            }
            Self::ScaleUp { service, from, ready_after } => {
                let after = spoken(*ready_after);
                write!(f, "scale {service} up from {from} a zone, ready after {after}")
            }
            Self::Delete { service, scope, count } => {
                write!(f, "delete {count} backends of {service} per zone in {}", describe(scope))
            }
        }
    }
}
