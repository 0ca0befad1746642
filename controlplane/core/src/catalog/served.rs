//! The catalog's interface to the xDS server: one `watch` channel per query, which holds the latest answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::plan::Plan;
use portolan_topology::policy::EffectivePolicy;
use portolan_topology::service::{Endpoint, Health};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// A request for the plan and endpoints of a service port, for clients in one locality.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Query {
    /// The service.
    pub service: ServiceId,
    /// Which of its ports.
    pub port: PortRef,
    /// The whole federation's endpoints, or one cluster's.
    pub scope: NameScope,
    /// The client's cluster (which may be a sibling cluster), region and zone.
    pub client: Locality,
}

/// A port as a client names it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PortRef {
    /// The service's first port.
    First,
    /// By number.
    Number(u16),
    /// By name.
    Name(String),
}

/// The clusters that a name covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NameScope {
    /// `checkout.shop` and `checkout.shop.svc.clusterset.local`.
    Federation,
    /// `checkout.shop.svc.cluster.local`: the client's own cluster alone.
    Cluster,
}

/// The current answer to a query.
#[derive(Debug, Clone, PartialEq)]
pub enum Served {
    /// It is not yet known whether the service exists. The client keeps its current configuration.
    NotYet,
    /// Known not to exist.
    Absent,
    /// The service exists, with this plan and these endpoints.
    Present(Arc<ServedService>),
}

/// A service as served to the clients in one locality.
#[derive(Debug, Clone, PartialEq)]
pub struct ServedService {
    /// The port's number.
    pub port: u16,
    /// The plan that is served, with ramps applied.
    pub plan: Plan,
    /// The endpoints of each locality in the plan, sorted by address. An address appears in only one locality.
    pub endpoints: BTreeMap<Locality, Arc<Vec<Endpoint>>>,
    /// The policy in effect.
    pub policy: Arc<EffectivePolicy>,
}

impl ServedService {
    /// Whether it has an endpoint that may take traffic.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        is_usable(&self.plan, |locality| self.endpoints.get(locality).map(|it| &it[..]))
    }

    /// Whether any endpoint has a shard.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        is_sharded(self.endpoints.values().map(|it| &it[..]))
    }
}

pub(super) fn is_usable<'a>(plan: &Plan, list: impl Fn(&Locality) -> Option<&'a [Endpoint]>) -> bool {
    let healthy = plan.priorities.iter().flatten().filter(|planned| !planned.unhealthy);
    let mut listed = healthy.filter_map(|planned| list(&planned.locality));
    listed.any(|endpoints| endpoints.iter().any(|endpoint| endpoint.health == Health::Ready))
}

pub(super) fn is_sharded<'a>(mut lists: impl Iterator<Item = &'a [Endpoint]>) -> bool {
    lists.any(|endpoints| endpoints.iter().any(|endpoint| endpoint.shard.is_some()))
}

/// Answers queries, and updates the answers as the inputs change.
pub trait Catalog: Send + Sync + 'static {
    /// Subscribes to `query`. The receiver always holds the latest answer, and keeps the subscription alive.
    fn watch(&self, query: Query) -> watch::Receiver<Served>;

    /// Like [`Self::watch`], with all policy fields if the catalog has them.
    #[doc(hidden)]
    fn answers(&self, query: Query) -> super::model::Answers {
        super::model::Answers::Released(self.watch(query))
    }

    /// Like [`Self::answers`], for a service that may be reached through a route.
    #[doc(hidden)]
    fn answers_to(&self, call: super::call::Call) -> super::model::Answers {
        self.answers(call.query)
    }

    /// Replaces the routes that predictions take into account.
    #[doc(hidden)]
    fn set_routes(&self, _routes: super::call::RouteTable) {}
}
