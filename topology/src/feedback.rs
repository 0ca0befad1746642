//! The planner's input from real calls: which paths to avoid, and what endpoints can carry.
//!
//! The [estimator](crate::estimate) produces it from load reports. With [`Feedback::default`], plans depend on readiness
//! and configuration alone.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::names::{ClusterName, Locality};

/// The measurements from real calls to one service port.
#[derive(Debug, Clone, PartialEq, Default)]
#[non_exhaustive]
pub struct Feedback {
    /// The paths that are avoided, by source and then by destination. A destination is named as in the source's plan, where
    /// a cluster behind gateways is one locality.
    pub limits: BTreeMap<Locality, BTreeMap<Locality, Limit>>,
    /// Estimated capacity by locality. A configured capacity overrides it.
    pub estimates: BTreeMap<Locality, Estimate>,
    /// Clusters whose plans do not follow estimates, because they are too old or do not enforce them.
    pub fixed: BTreeSet<ClusterName>,
}

/// How much of a source's traffic a path may get.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(from = "EncodedLimit", into = "EncodedLimit")]
#[non_exhaustive]
pub enum Limit {
    /// No traffic, unless no other destination is left.
    Unreachable,
    /// At most `share`, as far as the rest can go to the source's region or its named failover targets without exceeding
    /// their configured capacity.
    Degraded {
        /// A fraction from 0 to 1.
        share: f64,
    },
    /// At most `share`, while a path that was unreachable is tested. The rest may go wherever it went during the outage.
    Recovering {
        /// A fraction from 0 to 1.
        share: f64,
    },
    /// Like [`Limit::Degraded`], while the source's whole region fails nearly every call. The rest may go to any region.
    Failing {
        /// A fraction from 0 to 1.
        share: f64,
    },
    /// Like [`Limit::Degraded`], while the calls of an unreachable path overload the destination. Clients drop those that can go
    /// nowhere else: see [`Plan::dropped`](crate::plan::Plan::dropped).
    #[non_exhaustive]
    Overloaded {
        /// A fraction from 0 to 1.
        share: f64,
        /// Whether the rest may go to any region, as with [`Limit::Failing`].
        failing: bool,
    },
}

/// Earlier releases know only these two states, and read every path with a share as degraded.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "state")]
enum EncodedLimit {
    Unreachable,
    Degraded {
        share: f64,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        recovering: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        failing: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        overloaded: bool,
    },
}

impl From<EncodedLimit> for Limit {
    fn from(encoded: EncodedLimit) -> Self {
        match encoded {
            EncodedLimit::Unreachable => Self::Unreachable,
            EncodedLimit::Degraded { share, recovering: true, .. } => Self::Recovering { share },
            EncodedLimit::Degraded { share, overloaded: true, failing, .. } => Self::Overloaded { share, failing },
            EncodedLimit::Degraded { share, failing: true, .. } => Self::Failing { share },
            EncodedLimit::Degraded { share, .. } => Self::Degraded { share },
        }
    }
}

impl From<Limit> for EncodedLimit {
    fn from(limit: Limit) -> Self {
        match limit {
            Limit::Unreachable => Self::Unreachable,
            _ => Self::Degraded {
                share: limit.share(),
                recovering: matches!(limit, Limit::Recovering { .. }),
                failing: limit.is_failing(),
                overloaded: matches!(limit, Limit::Overloaded { .. }),
            },
        }
    }
}

impl Limit {
    /// The largest share allowed, from 0 to 1.
    #[must_use]
    pub fn share(self) -> f64 {
        match self {
            Self::Unreachable => 0.0,
            Self::Degraded { share }
            | Self::Recovering { share }
            | Self::Failing { share }
            | Self::Overloaded { share, .. } => share,
        }
    }

    /// Whether the calls above it may go to any region.
    pub(crate) fn is_failing(self) -> bool {
        matches!(self, Self::Failing { .. } | Self::Overloaded { failing: true, .. })
    }
}

/// The estimated capacity of a locality's endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Estimate {
    /// Requests per second that saturate one ready endpoint of weight 1.
    pub per_endpoint: f64,
    /// Where the figure comes from.
    pub source: CapacitySource,
}

impl Estimate {
    /// `per_endpoint` requests per second, according to `source`.
    #[must_use]
    pub fn new(per_endpoint: f64, source: CapacitySource) -> Self {
        Self { per_endpoint, source }
    }
}

/// Where a capacity figure comes from, most trusted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum CapacitySource {
    /// An annotation or a policy.
    Configured,
    /// The success rate that the endpoints sustained while overloaded.
    Learned,
    /// The request rate divided by the utilization that the endpoints report (ORCA).
    Reported,
    /// Inferred from the service's other localities.
    Inferred,
}

/// Whether a mechanism acts on what it measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Mode {
    /// Shift traffic.
    #[default]
    Enforce,
    /// Report, and shift nothing.
    Observe,
    /// Do not measure.
    Off,
}

/// The modes in effect for one service port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Modes {
    /// For paths that cannot be reached.
    pub unreachable: Mode,
    /// For paths with errors or high latency.
    pub degraded: Mode,
    /// Whether `degraded` is enforced only where nearly every call fails, and for the calls that were moved from there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outages_only: bool,
    /// For capacity estimates.
    pub capacity: Mode,
}
