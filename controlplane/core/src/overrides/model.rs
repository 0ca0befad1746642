//! What a local override is, and what the active ones mean for a service. Pure.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use portolan_federation::clock;
use portolan_topology::duration::DurationText;
use portolan_topology::feedback::{Mode, Modes};
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::policy::{ActiveDrain, Scope};
use serde::{Deserialize, Serialize};

/// An override in effect in some cluster, as `status` lists it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LocalOverride {
    /// The cluster whose clients it applies to.
    pub cluster: ClusterName,
    /// What it does.
    #[serde(flatten)]
    pub spec: Override,
    /// The time left.
    pub expires_in_seconds: u64,
}

/// What an override does, and who asked for it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Override {
    /// Derived from its target and services, such as `local/zone-us-east-1a`. An override replaces those of the same name.
    pub name: String,
    /// Its effect.
    #[serde(flatten)]
    pub effect: Effect,
    /// The services that it applies to; empty for all.
    pub services: Vec<ServiceId>,
    /// A note for other operators. May be empty.
    pub reason: String,
    /// Who created it.
    pub by: String,
    /// When it was created, by the clock of the replica that accepted it. Only for display.
    pub at: Timestamp,
}

/// The effect of an override.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
#[non_exhaustive]
pub enum Effect {
    /// Moves traffic away from a scope, as a Drain does.
    Drain {
        /// What is drained.
        scope: Scope,
        /// How much of its capacity is drained, from 1 to 100.
        percent: u32,
        /// How long traffic takes to move away.
        over: DurationText,
        /// How long traffic takes to return.
        restore_over: DurationText,
    },
    /// Turns a mechanism off, which discards what it has learned.
    Suspension {
        /// The mechanism.
        mechanism: Mechanism,
    },
}

/// A mechanism that can be suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Mechanism {
    /// Avoiding paths that are unreachable, failing or slow
    PathHealth,
    /// Estimating capacity where none is configured
    CapacityEstimate,
}

/// A request to discard a mechanism's learned state. Every suspension issues one, however briefly it lasts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reset {
    pub mechanism: Mechanism,
    /// Empty for all.
    services: Vec<ServiceId>,
}

impl Reset {
    pub fn applies_to(&self, service: &ServiceId) -> bool {
        self.services.is_empty() || self.services.contains(service)
    }
}

impl LocalOverride {
    #[doc(hidden)]
    pub fn new(cluster: ClusterName, spec: Override, expires_in_seconds: u64) -> Self {
        Self { cluster, spec, expires_in_seconds }
    }
}

impl Override {
    /// A suspension of `mechanism` for one service, or for all.
    #[doc(hidden)]
    pub fn suspension(mechanism: Mechanism, service: Option<ServiceId>, reason: &str, by: String) -> Self {
        Self {
            name: service
                .as_ref()
                .map_or(format!("local/{mechanism}"), |service| format!("local/{mechanism}-{service}")),
            effect: Effect::Suspension { mechanism },
            services: Vec::from_iter(service),
            reason: reason.trim().to_owned(),
            by,
            at: clock::now(),
        }
    }

    /// `None` unless it is a suspension.
    pub(super) fn reset(&self) -> Option<Reset> {
        let Effect::Suspension { mechanism } = self.effect else { return None };
        Some(Reset { mechanism, services: self.services.clone() })
    }

    fn applies_to(&self, service: &ServiceId) -> bool {
        self.services.is_empty() || self.services.contains(service)
    }

    /// Whether it drains exactly `wanted`.
    #[doc(hidden)]
    pub fn is_drain_of(&self, wanted: &Scope) -> bool {
        matches!(&self.effect, Effect::Drain { scope, .. } if scope == wanted)
    }
}

/// The overrides in effect in this cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Active(pub Vec<Override>);

impl Active {
    /// The local drains that apply to `service`.
    pub(crate) fn drains(&self, service: &ServiceId) -> impl Iterator<Item = ActiveDrain> {
        self.0.iter().filter(move |spec| spec.applies_to(service)).filter_map(|spec| {
            let Effect::Drain { scope, percent, over, restore_over } = spec.effect.clone() else { return None };
            Some(ActiveDrain { name: spec.name.clone(), scope, percent, over: over.0, restore_over: restore_over.0 })
        })
    }

    /// `modes` with the mechanisms that are suspended for `service` only observed.
    pub(crate) fn modes(&self, service: &ServiceId, mut modes: Modes) -> Modes {
        let observed = |mode| if mode == Mode::Off { mode } else { Mode::Observe };
        for spec in self.0.iter().filter(|spec| spec.applies_to(service)) {
            match spec.effect {
                Effect::Suspension { mechanism: Mechanism::PathHealth } => {
                    (modes.unreachable, modes.degraded) = (observed(modes.unreachable), observed(modes.degraded));
                    modes.outages_only = false;
                }
                Effect::Suspension { mechanism: Mechanism::CapacityEstimate } => {
                    modes.capacity = observed(modes.capacity)
                }
                Effect::Drain { .. } => {}
            }
        }
        modes
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PathHealth => "path-health",
            Self::CapacityEstimate => "capacity-estimate",
        })
    }
}

/// The effect and the services, such as `drain 50% of zone=us-east-1a (cart.shop)`.
impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.effect {
            Effect::Drain { scope, percent: 100, .. } => write!(f, "drain {scope}")?,
            Effect::Drain { scope, percent, .. } => write!(f, "drain {percent}% of {scope}")?,
            Effect::Suspension { mechanism } => write!(f, "suspend {mechanism}")?,
        }
        match Vec::from_iter(self.services.iter().map(ToString::to_string)).as_slice() {
            [] => f.write_str(" (all services)"),
            services => write!(f, " ({})", services.join(", ")),
        }
    }
}

/// One line without control characters.
impl fmt::Display for LocalOverride {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, spec, expires_in_seconds: seconds } = self;
        let unit = match seconds {
            0..120 => 1,
            120..7_200 => 60,
            _ => 3_600,
        };
        let left = DurationText(Duration::from_secs(seconds.saturating_add(unit / 2) / unit * unit));
        write!(f, "cluster {cluster}: {spec} by {}, expires in {left}", one_line(&spec.by))?;
        if spec.reason.is_empty() { Ok(()) } else { write!(f, ": {}", one_line(&spec.reason)) }
    }
}

/// Replaces the control characters in `text` with spaces, so that a terminal does not interpret them.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn drain(zone: &str, services: &[&str]) -> Override {
        let (scope, none) = (Scope::Zone(zone.parse().unwrap()), DurationText::default());
        Override {
            name: format!("local/zone-{zone}"),
            effect: Effect::Drain { scope, percent: 100, over: none, restore_over: none },
            services: services.iter().map(|service| service.parse().unwrap()).collect(),
            reason: String::new(),
            by: "ada".to_owned(),
            at: Timestamp::UNIX_EPOCH,
        }
    }

    #[test]
    fn an_override_applies_to_its_services_and_mechanism_only() {
        let suspend =
            |mechanism, services| Override { effect: Effect::Suspension { mechanism }, ..drain("x", services) };
        let active = Active(vec![
            drain("a", &[]),
            drain("b", &["cart.shop"]),
            suspend(Mechanism::PathHealth, &["cart.shop"]),
            suspend(Mechanism::CapacityEstimate, &["pay.shop"]),
        ]);
        let of = |service: &str| {
            let service = service.parse().unwrap();
            let modes = active.modes(&service, Modes::default());
            let off = [modes.unreachable, modes.degraded, modes.capacity].map(|mode| mode == Mode::Observe);
            (active.drains(&service).map(|drain| drain.name).collect::<Vec<_>>().join(" "), off)
        };
        assert_eq!(of("cart.shop"), ("local/zone-a local/zone-b".to_owned(), [true, true, false]));
        assert_eq!(of("pay.shop"), ("local/zone-a".to_owned(), [false, false, true]));
        assert_eq!(of("other.shop"), ("local/zone-a".to_owned(), [false; 3]));
    }

    #[test]
    fn an_override_is_shown_on_one_line() {
        let spec = Override { reason: "two\nlines\x1b[2J".to_owned(), ..drain("a", &["cart.shop", "pay.shop"]) };
        for (seconds, left) in [(59, "59s"), (3_400, "57m"), (3_599, "1h"), (604_000, "168h")] {
            let shown =
                LocalOverride { cluster: "c".parse().unwrap(), spec: spec.clone(), expires_in_seconds: seconds };
            let line =
                format!("cluster c: drain zone=a (cart.shop, pay.shop) by ada, expires in {left}: two lines [2J");
            assert_eq!(shown.to_string(), line);
        }
    }
}
