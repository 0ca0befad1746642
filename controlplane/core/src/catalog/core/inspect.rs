//! Reads the plans that are or would be served, without subscribing. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::plan::{Plan, full_target};
use portolan_topology::policy::model::Effective;
use portolan_topology::service::Endpoint;
use portolan_topology::view::ServiceView;
use serde::{Deserialize, Serialize};

use super::Core;
use super::keys::{Key, PlanKey, plan_key};
use crate::catalog::assemble::{Assembled, Waiting, assemble};
use crate::catalog::call::Call;
use crate::catalog::distinct::Duplicate;
use crate::catalog::inputs::Inputs;
use crate::catalog::model::{Served, ServedService};
use crate::catalog::planner::Basis;
use crate::catalog::resolve::Meaning;
use crate::catalog::served::Query;

/// The output of `explain`: the plan that a locality's clients get or would get, and what it omits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// The port's number.
    pub port: u16,
    /// The plan that is served, or would be.
    pub plan: Plan,
    /// Whether a client in the locality subscribes to this plan.
    pub watched: bool,
    /// Addresses that are also listed in a nearer locality.
    pub duplicates: Vec<Duplicate>,
    /// Localities whose endpoints were requested but have not arrived.
    pub waiting: BTreeSet<Locality>,
}

/// The endpoints of one port that this control plane has.
#[derive(Debug, Clone, PartialEq)]
pub struct Listed {
    /// The port's number.
    pub port: u16,
    /// By locality, sorted by address.
    pub endpoints: BTreeMap<Locality, Vec<Endpoint>>,
    /// Localities whose endpoints have not arrived.
    pub waiting: BTreeSet<Locality>,
}

impl Core {
    pub(in crate::catalog) fn basis(&self, key: &PlanKey, now: Duration) -> Basis {
        let key = &Key::from(key.clone());
        let unwatched =
            || self.plan(std::slice::from_ref(key), now, Waiting::Counted).pop().map(|it| it.further_regions);
        let further_regions = self.plans.get(key).map(|planned| planned.further_regions).or_else(unwatched);
        self.planner.basis(key, further_regions.unwrap_or_default(), now)
    }

    /// Explains the plan that is or would be served for `call`. `None` if the name does not resolve.
    pub(in crate::catalog) fn explain(&self, call: &Call, now: Duration) -> Option<Explanation> {
        let Meaning::Port(port) = self.resolve(&call.query, now) else { return None };
        let key = plan_key(call, port);
        if let Some(planned) = self.plans.get(&key) {
            return Some(Explanation {
                port,
                plan: planned.served.plan.to_plan(),
                watched: true,
                duplicates: planned.exceptions().duplicates.clone(),
                waiting: planned.exceptions().waiting.clone(),
            });
        }
        let planned = self.plan(&[key], now, Waiting::Counted).pop()?;
        let waiting = BTreeSet::new();
        Some(Explanation {
            port,
            plan: planned.expected(),
            watched: false,
            duplicates: planned.exceptions().duplicates.clone(),
            waiting,
        })
    }

    /// The answer that is or would be served for `call`. An unwatched plan includes localities without their endpoints.
    pub(in crate::catalog) fn preview(&self, call: &Call, now: Duration) -> Served {
        let Some(port) = self.port_of(call, now) else { return self.answer(call, now) };
        let key = plan_key(call, port);
        if let Some(planned) = self.plans.get(&key) {
            return Served::Present(planned.served.clone());
        }
        let Some(planned) = self.plan(&[key], now, Waiting::Counted).pop() else { return Served::NotYet };
        Served::Present(Arc::new(ServedService {
            plan: planned.expected().into(),
            ..ServedService::clone(&planned.served)
        }))
    }

    /// The addresses that are listed in two localities of some plan.
    pub(in crate::catalog) fn duplicates(&self) -> BTreeMap<ServiceId, BTreeSet<Duplicate>> {
        let mut duplicates: BTreeMap<ServiceId, BTreeSet<Duplicate>> = BTreeMap::new();
        for (key, planned) in self.plans.with_duplicates() {
            duplicates.entry(key.service.clone()).or_default().extend(planned.exceptions().duplicates.iter().cloned());
        }
        duplicates
    }

    /// The endpoints for `query`, without running the planner.
    pub(in crate::catalog) fn endpoints(&self, query: &Query, now: Duration) -> Option<Listed> {
        let Meaning::Port(port) = self.resolve(query, now) else { return None };
        let key = plan_key(&query.clone().into(), port);
        let Assembled { endpoints, waiting, .. } = assemble(self.inputs(), &key, Waiting::LeftOut);
        Some(Listed { port, endpoints, waiting })
    }
}

/// The target plan, without ramps, for clients in any cluster under `policy`, and the view that it is computed from.
/// Both use the state known to this control plane.
#[must_use]
pub fn intended(inputs: &Inputs, key: &PlanKey, policy: &Effective) -> (Plan, ServiceView) {
    let view = assemble(inputs, key, Waiting::Counted).view;
    (full_target(&view, &key.client, &inputs.topology, &policy.clone().within(&inputs.topology)), view)
}
