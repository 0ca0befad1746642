//! The status of Gateways and routes, using the Gateway API's condition types and reasons.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::objects::{ObjectName, ParentRef, RouteKind};

/// A condition of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The condition type: `Accepted`, `ResolvedRefs`, `Programmed` or `Conflicted`.
    pub r#type: String,
    /// Whether the condition is true.
    pub status: bool,
    /// The machine-readable reason, as defined by the Gateway API.
    pub reason: String,
    /// A human-readable explanation. Empty if there is no problem.
    pub message: String,
}

impl Condition {
    /// A true condition with an empty message.
    #[must_use]
    pub fn holds(r#type: &str, reason: &str) -> Self {
        Self { r#type: r#type.to_owned(), status: true, reason: reason.to_owned(), message: String::new() }
    }

    /// Whether the condition reports a problem. `Conflicted` does so when true, all others when false.
    #[must_use]
    pub fn is_trouble(&self) -> bool {
        self.status == (self.r#type == "Conflicted")
    }
}

/// A validation error: a Gateway API reason and a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The reason.
    pub reason: &'static str,
    /// The human-readable message.
    pub message: String,
}

impl Fault {
    pub(super) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    /// The error for an unsupported field or value.
    pub(super) fn unsupported(what: &str) -> Self {
        Self::new("UnsupportedValue", format!("{what} is not supported yet"))
    }
}

/// The condition `type`: false with the reason of `fault`, or else true with `type` as its reason.
pub(super) fn condition(r#type: &str, fault: Option<&Fault>) -> Condition {
    match fault {
        None => Condition::holds(r#type, r#type),
        Some(Fault { reason, message }) => Condition {
            r#type: r#type.to_owned(),
            status: false,
            reason: (*reason).to_owned(),
            message: message.clone(),
        },
    }
}

/// The status of a Gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayStatus {
    /// The Gateway generation that this status describes, if the source tracks generations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions of the Gateway as a whole.
    pub conditions: Vec<Condition>,
    /// The status of each listener, in spec order.
    pub listeners: Vec<ListenerStatus>,
}

/// The status of a listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListenerStatus {
    /// Its name.
    pub name: String,
    /// The kinds of route that may attach.
    pub supported_kinds: Vec<String>,
    /// How many routes are attached.
    pub attached_routes: u32,
    /// The listener's conditions.
    pub conditions: Vec<Condition>,
}

/// The status of a route for one of its parents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParentStatus {
    /// The parent, as the route names it.
    pub parent: ParentRef,
    /// The route generation that this status describes, if the source tracks generations.
    pub observed_generation: Option<i64>,
    /// The route's conditions for this parent.
    pub conditions: Vec<Condition>,
}

/// The statuses of all Gateways and routes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Statuses {
    /// Whether a complete listing has been planned. Until then, a missing entry does not mean a missing object.
    pub synced: bool,
    /// The status of each Gateway of a Portolan class.
    pub gateways: BTreeMap<ObjectName, GatewayStatus>,
    /// The statuses of each route whose parent is such a Gateway, a Service or a ServiceImport.
    pub routes: BTreeMap<(RouteKind, ObjectName), Vec<ParentStatus>>,
}

/// A condition that reports a problem with an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// The object, including the listener name where applicable.
    pub object: String,
    /// The failing condition.
    #[serde(flatten)]
    pub condition: Condition,
}

impl Statuses {
    /// A sentence for each route of a Gateway that leads to a missing backend. Its Envoys fail those requests themselves.
    #[doc(hidden)]
    #[must_use]
    pub fn missing_backends(&self) -> Vec<String> {
        let of_route = |((kind, name), parents): (&(RouteKind, ObjectName), &Vec<ParentStatus>)| {
            let gateways =
                parents.iter().filter(|it| it.parent.object.kind.as_deref().is_none_or(|it| it == "Gateway"));
            let missing = gateways.flat_map(|it| &it.conditions).find(|it| it.reason == "BackendNotFound")?;
            Some(format!("{name} ({}) of a gateway fails requests: {}", kind.name(), missing.message))
        };
        self.routes.iter().filter_map(of_route).collect()
    }

    /// All failing conditions, ordered by object.
    #[must_use]
    pub fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        let mut look = |object: String, conditions: &[Condition]| {
            let amiss = conditions.iter().filter(|condition| condition.is_trouble());
            troubles.extend(amiss.map(|condition| Trouble { object: object.clone(), condition: condition.clone() }));
        };
        for (name, gateway) in &self.gateways {
            look(format!("Gateway {name}"), &gateway.conditions);
            for listener in &gateway.listeners {
                look(format!("Gateway {name} listener {}", listener.name), &listener.conditions);
            }
        }
        for ((kind, name), parents) in &self.routes {
            for parent in parents {
                look(format!("{} {name}", kind.name()), &parent.conditions);
            }
        }
        troubles.dedup();
        troubles
    }
}
