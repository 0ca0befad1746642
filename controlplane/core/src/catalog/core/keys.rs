//! The keys that identify a plan.

use std::ops::Deref;

use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use serde::{Deserialize, Serialize};

use crate::catalog::call::{Call, Leg, Via};
use crate::catalog::served::{NameScope, PortRef};

/// Identifies a plan: one port of one service, for clients in one locality.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanKey {
    /// The service.
    pub service: ServiceId,
    /// The port's number.
    pub port: u16,
    /// Whether the name covers the federation or one cluster.
    pub scope: NameScope,
    /// The client's locality.
    pub client: Locality,
}

impl PlanKey {
    /// The key of the plan's endpoint lists.
    pub(in crate::catalog) fn service_port(&self) -> ServicePort {
        ServicePort { service: self.service.clone(), port: self.port }
    }
}

/// Identifies a plan, which may be that of a route's backend.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::catalog) struct Key {
    #[serde(flatten)]
    pub(in crate::catalog) plan: PlanKey,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::catalog) via: Option<Via>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::catalog) pod_cluster: Option<ClusterName>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::catalog) is_unmatched: bool,
}

impl Key {
    /// The own plan of `leg`, for `client`. `None` if it does not name a port by its number.
    pub(in crate::catalog) fn of(leg: &Leg, client: Locality) -> Option<Self> {
        let PortRef::Number(port) = leg.query.port else { return None };
        let key = plan_key(&leg.call(), port);
        Some(Self { plan: PlanKey { client, ..key.plan }, ..key })
    }

    pub(super) fn is_served(&self) -> bool {
        self.pod_cluster.is_none() && self.via.as_ref().is_none_or(|via| via.served)
    }
}

impl From<PlanKey> for Key {
    fn from(plan: PlanKey) -> Self {
        Self { plan, via: None, pod_cluster: None, is_unmatched: false }
    }
}

impl Deref for Key {
    type Target = PlanKey;

    fn deref(&self) -> &PlanKey {
        &self.plan
    }
}

pub(super) fn plan_key(call: &Call, port: u16) -> Key {
    let plan = PlanKey { service: call.service.clone(), port, scope: call.scope, client: call.client.clone() };
    Key { plan, via: call.via.clone(), pod_cluster: call.pod_cluster.clone(), is_unmatched: call.is_unmatched }
}
