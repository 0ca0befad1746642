//! The part of `explain` that shows a service's routes: each rule's split, and each backend's plan.

use portolan_core::catalog::LiveCatalog;
use portolan_core::catalog::call::{self, Leg, Part};
use portolan_core::catalog::model::Served;
use portolan_core::catalog::served::NameScope;
use portolan_core::gateway::plan::{Matching, PathMatch, ServiceRoute, TextMatch};
use portolan_topology::names::{Locality, ServicePort};
use portolan_topology::plan::Plan;
use serde::{Deserialize, Serialize};

/// One match of a route's rule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleShown {
    /// The calls that it applies to, in words.
    pub matches: String,
    /// The backends that have a weight.
    pub backends: Vec<BackendShown>,
}

/// Where a part of a rule's calls goes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackendShown {
    /// The fraction of the rule's calls.
    pub share: f64,
    /// `None` if the backend does not exist, so that these calls fail.
    pub plan: Option<Plan>,
    /// Whether the calls cannot leave the cluster.
    pub cluster_local: bool,
    /// The stable backend, with which these calls leave the cluster.
    pub follows: Option<ServicePort>,
    /// Where `stayWithin` keeps these calls, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stay_within: Option<String>,
}

impl BackendShown {
    /// Where its calls go, as the words that follow its share.
    pub fn about(&self) -> String {
        let Some(Plan { service, .. }) = &self.plan else {
            return "fail: the backend is missing or not known yet".to_owned();
        };
        match &self.follows {
            Some(stable) => {
                format!(
                    "to {service}; they leave the cluster with {stable}, which takes them where this backend is unusable"
                )
            }
            None if self.cluster_local => format!("to {service}, in this cluster only"),
            None => format!("to {service}"),
        }
    }

    /// What its plan's table does not show.
    pub fn notes(&self) -> Vec<String> {
        let Some(plan) = &self.plan else { return Vec::new() };
        let fails = plan.priorities.iter().flatten().all(|planned| planned.unhealthy);
        let omitted = plan.omitted.iter().map(|omitted| format!("{}: {}", omitted.cluster, omitted.because));
        let fails = fails.then(|| "no usable endpoint: these calls fail".to_owned());
        fails.into_iter().chain(self.stay_within.clone()).chain(omitted).collect()
    }
}

pub(super) fn explain(catalog: &LiveCatalog, dialed: &Leg, routes: &[&ServiceRoute]) -> Vec<RuleShown> {
    let rule = |route: &&ServiceRoute| {
        let Served::Present(service) = catalog.preview(&dialed.call()) else { return None };
        let parts = call::resolve_leg(dialed, &service, &route.backends(), &mut |call| catalog.preview(call));
        let sum: f64 = parts.iter().map(|part| f64::from(part.weight)).sum();
        let backends =
            parts.into_iter().filter(|part| part.weight > 0).map(|it| shown(it, sum, &dialed.query.client)).collect();
        Some(RuleShown { matches: describe(&route.plan.matching), backends })
    };
    routes.iter().filter_map(rule).collect()
}

/// `sum` is that of the rule's weights.
pub(super) fn shown(Part { leg, weight, served }: Part, sum: f64, client: &Locality) -> BackendShown {
    BackendShown {
        share: f64::from(weight) / sum,
        stay_within: if let Served::Present(it) = &served { it.policy.describe_stay(client) } else { None },
        plan: if let Served::Present(served) = served { Some(served.plan.to_plan()) } else { None },
        cluster_local: leg.as_ref().is_some_and(|leg| leg.query.scope == NameScope::Cluster),
        follows: leg.and_then(|leg| leg.routed?.stable),
    }
}

pub(super) fn describe(matching: &Matching) -> String {
    let path = match &matching.path {
        PathMatch::Prefix(prefix) if prefix.is_empty() => None,
        PathMatch::Prefix(prefix) => Some(format!("path under {prefix}")),
        PathMatch::Exact(path) => Some(format!("path {path}")),
        PathMatch::Regex(pattern) => Some(format!("path matching {pattern:?}")),
    };
    let method = matching.method.iter().map(|method| format!("method {method}"));
    let text = |kind: &str, it: &TextMatch| {
        format!("{kind} {} {} {:?}", it.name, if it.regex { "matching" } else { "=" }, it.value)
    };
    let headers = matching.headers.iter().map(|it| text("header", it));
    let parameters = matching.query.iter().map(|it| text("query parameter", it));
    let conditions: Vec<_> = path.into_iter().chain(method).chain(headers).chain(parameters).collect();
    if conditions.is_empty() { "any call".to_owned() } else { conditions.join(", ") }
}
