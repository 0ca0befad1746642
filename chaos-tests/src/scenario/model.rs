//! The public types of a validated scenario, with every role resolved to a name.
//!
//! They cannot gain fields or variants without breaking callers. New ones go into [`Experiment`](super::Experiment).

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use portolan_topology::names::{ClusterName, Locality, RegionName, ServiceId};
use portolan_topology::policy::Scope;

use crate::measure::Window;

/// A scenario for one topology.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// `metadata.name`.
    pub name: String,
    /// The services that have backends.
    pub services: Vec<Service>,
    /// The groups of clients that call the services.
    pub clients: Vec<Clients>,
    /// TrafficPolicies, as YAML documents for `portolan policy apply`, applied before time 0.
    pub policies: Vec<String>,
    /// Whether connections between control planes are blocked for the whole run.
    pub block_peers: bool,
    /// The delay until a killed backend is marked unready.
    pub detect: Duration,
    /// The steps, in chronological order.
    pub steps: Vec<Step>,
    /// The length of the run.
    pub duration: Duration,
    /// What must hold; never empty.
    pub expectations: Vec<Expectation>,
}

/// A service with backends in every zone of every cluster.
#[derive(Debug, Clone)]
pub struct Service {
    /// The service's name and namespace.
    pub id: ServiceId,
    /// The Service's port.
    pub port: u16,
    /// Backends in each zone of each cluster.
    pub backends_per_zone: u16,
    /// How long a backend takes to answer.
    pub latency: Duration,
    /// The scope that has backends; `None`: everywhere.
    pub within: Option<Scope>,
    /// The service that its backends call once for each request.
    pub calls: Option<ServiceId>,
}

/// Clients of a service in every zone of every cluster.
#[derive(Debug, Clone)]
pub struct Clients {
    /// The service that they call.
    pub service: ServiceId,
    /// Clients in each zone of each cluster.
    pub per_zone: u16,
    /// Calls per second from each client.
    pub rate: f64,
    /// The deadline of a call.
    pub timeout: Duration,
    /// Whether calls are retried.
    pub retries: bool,
    /// The scope that has clients; `None`: everywhere.
    pub within: Option<Scope>,
}

/// One step.
#[derive(Debug, Clone)]
pub struct Step {
    /// Its name, unique.
    pub name: String,
    /// When the step starts, relative to time 0.
    pub at: Duration,
    /// What is done.
    pub action: Action,
}

/// What a step does.
#[derive(Debug, Clone)]
pub enum Action {
    /// SIGKILL.
    Kill {
        /// The processes to kill.
        target: Target,
        /// Whether to kill backends.
        backends: bool,
        /// Whether to kill control planes.
        control_planes: bool,
    },
    /// Restarts killed processes.
    Restart {
        /// The processes to restart.
        target: Target,
    },
    /// Marks backends unready. They keep serving.
    Degrade {
        /// The affected scope.
        scope: Scope,
        /// The percentage of each zone's backends.
        percent: u32,
    },
    /// `portolan drain`.
    Drain {
        /// The scope to drain.
        scope: Scope,
        /// How long traffic takes to leave the scope.
        over: Duration,
        /// How long traffic takes to return after the undrain.
        restore_over: Duration,
    },
    /// `portolan undrain`.
    Undrain {
        /// The scope to undrain.
        scope: Scope,
    },
    /// `portolan policy apply` of this document.
    Policy {
        /// The policy, as YAML.
        document: String,
    },
    /// Scales a service down, like a Deployment.
    Scale {
        /// The service to scale.
        service: ServiceId,
        /// The new number of backends in each zone.
        per_zone: u16,
    },
}

/// The processes that a kill or restart applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// All processes.
    All,
    /// The processes in a scope.
    Scope(Scope),
    /// The control plane that is the Raft leader when the step runs.
    Leader,
}

/// Something that must hold.
#[derive(Debug, Clone)]
pub struct Expectation {
    /// Its name, unique.
    pub name: String,
    /// The time window of the measured calls.
    pub window: Between,
    /// Only the clients in this scope; `None`: all.
    pub clients_in: Option<Scope>,
    /// Only calls of this service; `None`: all.
    pub service: Option<ServiceId>,
    /// What must hold.
    pub kind: Wanted,
}

/// The time window of an expectation, before the actual times of the steps are known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Between {
    /// Fixed times, relative to time 0.
    Times(Window),
    /// From a step (an index into [`Scenario::steps`]) until the next step or the end of the run.
    AfterStep(usize),
}

/// What must hold.
#[derive(Debug, Clone)]
pub enum Wanted {
    /// The percentage of successful calls that stay in the caller's zone.
    InZoneSharePercent {
        /// The minimum percentage.
        min: f64,
        /// The maximum percentage.
        max: f64,
    },
    /// The shares of successful calls by backend region.
    RegionShares {
        /// The expected fractions of 1. Regions that are not listed get 0.
        shares: BTreeMap<RegionName, f64>,
        /// The allowed deviation of each share, in percentage points.
        tolerance_points: f64,
        /// Whether they are the topology's failover weights.
        from_topology: bool,
    },
    /// The shares of successful calls by backend cluster.
    ClusterShares {
        /// The expected fractions of 1. Clusters that are not listed get 0.
        shares: BTreeMap<ClusterName, f64>,
        /// The allowed deviation of each share, in percentage points.
        tolerance_points: f64,
    },
    /// The killed scope's traffic moved elsewhere within this time.
    MovedWithin {
        /// The time limit.
        within: Duration,
        /// What was killed.
        killed: Scope,
    },
    /// A limit on failed calls.
    Failed {
        /// Whether failures are also limited to the number of calls in flight at the kill.
        max_in_flight_at_kill: bool,
        /// The maximum number of failed calls.
        max: Option<usize>,
    },
    /// The recovered scope regains its share gradually.
    RampsBackOver {
        /// The minimum duration of the ramp.
        min: Duration,
        /// The minimum number of steps in the ramp.
        steps: usize,
        /// The scope that was restarted or undrained.
        returned: Scope,
    },
    /// The 99th percentile of latency, compared with a baseline.
    P99Within {
        /// The largest allowed ratio to the baseline.
        factor: f64,
        /// The baseline's window. If it is the expectation's own window and the expectation selects clients, the
        /// baseline is the other clients; otherwise it is the same clients.
        of: Window,
    },
    /// The killed processes exited, and their addresses accept no connections.
    ProcessGone {
        /// The index of the kill step.
        step: usize,
    },
    /// A policy write is acknowledged within this time after the step.
    WritesWithin {
        /// The time limit.
        within: Duration,
        /// The index of the step.
        step: usize,
    },
    /// Every revision that was acknowledged is still in the history at the end.
    HistoryKept,
    /// A limit on the ratio of the busiest backend's requests to the mean.
    MaxOverMean {
        /// The service whose backends are compared.
        service: ServiceId,
        /// The maximum ratio.
        max: f64,
        /// The settling time at the start of the window, which is not measured.
        within: Duration,
    },
}

impl Target {
    /// Whether a process in `locality` is selected. The leader is not selected by its locality.
    pub(crate) fn contains(&self, locality: &Locality) -> bool {
        match self {
            Self::All => true,
            Self::Scope(scope) => scope.contains(locality),
            Self::Leader => false,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Scope(scope) => f.write_str(&describe(scope)),
            Self::Leader => f.write_str("the policy leader"),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill { target, backends, control_planes } => {
                write!(f, "kill {target}")?;
                match (backends, control_planes) {
                    (true, true) => Ok(()),
                    (true, false) => f.write_str(" (backends)"),
                    (false, _) => f.write_str(" (control plane)"),
                }
            }
            Self::Restart { target } => write!(f, "restart {target}"),
            Self::Degrade { scope, percent } => write!(f, "degrade {} by {percent}%", describe(scope)),
            Self::Drain { scope, .. } => write!(f, "drain {}", describe(scope)),
            Self::Undrain { scope } => write!(f, "undrain {}", describe(scope)),
            Self::Policy { .. } => f.write_str("apply a policy"),
            Self::Scale { service, per_zone } => write!(f, "scale {service} to {per_zone} a zone"),
        }
    }
}

/// Formats a scope for display: `region us-east`.
pub(super) fn describe(scope: &Scope) -> String {
    scope.to_string().replace('=', " ")
}
