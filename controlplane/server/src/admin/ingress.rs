//! Explains an ingress gateway: each of its routes, with the plan of each backend.

use portolan_core::catalog::LiveCatalog;
use portolan_core::catalog::call::Part;
use portolan_core::catalog::model::Served;
use portolan_core::catalog::served::{NameScope, Query};
use portolan_core::gateway::plan::{Action, Backend, RoutePlan, Share};
use portolan_topology::names::Locality;
use portolan_xds::resources::gateway::GatewayResources;
use serde::{Deserialize, Serialize};

use super::routes::{BackendShown, RuleShown, describe, shown};

/// `GET /api/v1/explain/gateway/NAMESPACE/NAME`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GatewayExplained {
    /// Its namespace and name.
    pub gateway: String,
    /// The locality of its Envoys.
    pub client: Locality,
    /// By port and host, its routes in match order.
    pub rules: Vec<GatewayRule>,
    /// What the rules do not show.
    pub notes: Vec<String>,
}

/// One match of a gateway's route.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GatewayRule {
    /// The listener's port.
    pub port: u16,
    /// The host name, which may be a wildcard.
    pub host: String,
    /// Whether it applies only to gRPC calls.
    pub grpc: bool,
    /// Whether it answers with a redirect, and so has no backends.
    pub redirects: bool,
    /// Its other conditions, and its backends.
    #[serde(flatten)]
    pub rule: RuleShown,
}

pub(super) fn explain(
    catalog: &LiveCatalog,
    gateway: String,
    resources: &GatewayResources,
    client: Locality,
) -> GatewayExplained {
    let (ports, awaited) = resources.routes();
    let mut rules = Vec::new();
    for (port, served) in ports {
        for (host, routes) in served.sites().flat_map(|site| &site.hosts) {
            rules.extend(routes.iter().map(|route| GatewayRule {
                port: *port,
                host: host.to_string(),
                grpc: route.matching.grpc,
                redirects: matches!(route.action, Action::Redirect(_)),
                rule: RuleShown { matches: describe(&route.matching), backends: backends(catalog, route, &client) },
            }));
        }
    }
    let withheld = |Backend { service, .. }: &Backend| {
        format!(
            "the routes of each listener that leads to {service} are withheld until that is known; Envoys keep those that they have"
        )
    };
    let empty =
        rules.is_empty().then(|| "it has no route; `portolan status` lists rejected listeners and routes".to_owned());
    GatewayExplained { gateway, client, rules, notes: awaited.iter().map(withheld).chain(empty).collect() }
}

/// A gateway calls each backend itself, whatever routes that service has.
fn backends(catalog: &LiveCatalog, route: &RoutePlan, client: &Locality) -> Vec<BackendShown> {
    let Action::Forward(forward) = &route.action else { return Vec::new() };
    let sum = forward.shares.iter().map(|share| f64::from(share.weight)).sum();
    let backend = |Share { upstream, weight, .. }: &Share| {
        let backend = upstream.as_ref().map(|upstream| upstream.backend.clone());
        let cluster_local = backend.as_ref().is_some_and(|it| it.scope == NameScope::Cluster);
        let query =
            backend.map(|Backend { service, port, scope }| Query { service, port, scope, client: client.clone() });
        let served = query.map_or(Served::Absent, |query| catalog.preview(&query.into()));
        BackendShown { cluster_local, ..shown(Part { leg: None, weight: *weight, served }, sum, client) }
    };
    forward.shares.iter().filter(|share| share.weight > 0).map(backend).collect()
}
