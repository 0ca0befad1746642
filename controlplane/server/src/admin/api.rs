//! The read-only `/api/v1` routes for status, clients, services, endpoints, loads and plans.

use std::sync::Arc;

use axum::extract::{Path, Query as Parameters, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use portolan_core::catalog::call::Leg;
use portolan_core::catalog::model::Served;
use portolan_core::catalog::served::Query;
use portolan_core::gateway::objects::ObjectName;
use portolan_core::policy::Refusal;
use portolan_core::policy::refusal::Class;
use portolan_topology::diagnostic::{nearest, one_of};
use portolan_topology::names::{ClusterName, Locality};
use portolan_xds::resources::target::Target;
use serde::Deserialize;

use super::Admin;
use super::ingress::{self, GatewayExplained};
use super::model::{
    Clients, ClusterExplained, Endpoints, EndpointsOf, Explained, Extended, Loads, LoadsCoverage, PlanBasis,
    ServiceTotals, Services, Status,
};

pub(super) fn router(admin: Arc<Admin>) -> Router {
    Router::new()
        .route("/api/v1/status", get(status))
        .route("/api/v1/clients", get(clients))
        .route("/api/v1/services", get(services))
        .route("/api/v1/endpoints/{service}", get(endpoints))
        .route("/api/v1/loads/{service}", get(loads))
        .route("/api/v1/explain/{service}", get(explain))
        .route("/api/v1/recordings/{service}", get(recording))
        .route("/api/v1/explain/cluster/{name}", get(explain_cluster))
        .route("/api/v1/explain/gateway/{namespace}/{name}", get(explain_gateway))
        .with_state(admin)
}

async fn status(State(admin): State<Arc<Admin>>) -> Json<Extended<Status>> {
    Json(admin.status())
}

async fn clients(State(admin): State<Arc<Admin>>) -> Json<Clients> {
    Json(admin.clients())
}

async fn services(State(admin): State<Arc<Admin>>) -> Json<Extended<Services, ServiceTotals>> {
    Json(admin.services())
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct From {
    /// The client's zone.
    from: Option<String>,
    /// The client's cluster, if several clusters span the zone.
    cluster: Option<String>,
}

/// [`From`], and the name that the client dials.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Caller {
    from: Option<String>,
    cluster: Option<String>,
    dialed: Option<String>,
}

async fn endpoints(
    State(admin): State<Arc<Admin>>,
    Path(service): Path<String>,
    Parameters(from): Parameters<From>,
) -> Result<Json<Endpoints>, Refusal> {
    let query = admin.query(&service, &from)?;
    let listed = admin.catalog.endpoints(&query).ok_or_else(|| admin.unknown_service(&service, &query))?;
    let localities = listed.endpoints.into_iter();
    Ok(Json(Endpoints {
        service: query.service,
        port: listed.port,
        client: query.client,
        localities: localities.map(|(locality, endpoints)| EndpointsOf { locality, endpoints }).collect(),
        waiting: listed.waiting,
    }))
}

async fn loads(
    State(admin): State<Arc<Admin>>,
    Path(service): Path<String>,
) -> Result<Json<Extended<Loads, LoadsCoverage>>, Refusal> {
    let query = admin.own_query(&service)?;
    if admin.catalog.endpoints(&query).is_none() {
        return Err(admin.unknown_service(&service, &query));
    }
    let (snapshot, missing_replicas) = admin.questions.loads(&query.service).await;
    Ok(Json(Extended {
        base: super::loads::of(query.service, snapshot),
        extension: LoadsCoverage { missing_replicas },
    }))
}

pub(super) async fn explain(
    State(admin): State<Arc<Admin>>,
    Path(service): Path<String>,
    Parameters(Caller { from, cluster, dialed }): Parameters<Caller>,
) -> Result<Json<Extended<Explained, PlanBasis>>, Refusal> {
    let from = From { from, cluster };
    admin.require_zone(&from)?;
    let query = admin.query(&service, &from)?;
    let is_unmatched = dialed.as_ref().map_or(Ok(false), |dialed| admin.is_unmatched(&query, dialed))?;
    let leg = Leg { query: query.clone(), routed: None, pod_cluster: None, is_unmatched };
    let explained = admin.catalog.explain_call(&leg.call()).ok_or_else(|| admin.unknown_service(&service, &query))?;
    let routes = admin.xds.services().routes(&query.service).filter(|_| query.client.cluster == admin.cluster);
    let routes = routes.as_ref().and_then(|routes| routes.of(explained.port, query.scope)).unwrap_or_default();
    let rules = super::routes::explain(&admin.catalog, &leg, &routes);
    let mut extension = PlanBasis { rules, ..admin.basis(&query, explained.port) };
    extension.notes.extend(dialed.filter(|_| is_unmatched).map(|dialed| {
        format!("a hand-written gateway does not route `{dialed}`, so its calls use none; the loads are those of routed names")
    }));
    let base = Explained {
        routes: routes.len(),
        service: query.service,
        port: explained.port,
        client: query.client,
        watched: explained.watched,
        plan: explained.plan,
        duplicates: explained.duplicates,
        waiting: explained.waiting,
    };
    Ok(Json(Extended { base, extension }))
}

async fn recording(State(admin): State<Arc<Admin>>, Path(service): Path<String>) -> Result<impl IntoResponse, Refusal> {
    let query = admin.own_query(&service)?;
    let port = admin.catalog.endpoints(&query).ok_or_else(|| admin.unknown_service(&service, &query))?.port;
    let recorded = admin.feedback.recordings.lock().of(&query.service, port, query.scope);
    recorded.map(|json| ([(CONTENT_TYPE, "application/json")], json)).ok_or_else(|| {
        Refusal::not_found(format!(
            "this replica has no recording of `{service}`. Recordings are made in the clients' cluster, by the replica that \
             `portolan status` names as its publisher, while a path is not healthy"
        ))
    })
}

async fn explain_cluster(
    State(admin): State<Arc<Admin>>,
    Path(name): Path<String>,
) -> Result<Json<Extended<ClusterExplained>>, Refusal> {
    let known = ClusterName::new(&name).ok().and_then(|name| admin.explain_cluster(&name));
    known.map(Json).ok_or_else(|| {
        let topology = admin.topology.borrow();
        let names = topology.clusters().map(|cluster| cluster.name.as_str());
        Refusal::not_found(format!("unknown cluster `{name}`{}", meant(&name, names)))
    })
}

async fn explain_gateway(
    State(admin): State<Arc<Admin>>,
    Path((namespace, name)): Path<(String, String)>,
    Parameters(from): Parameters<From>,
) -> Result<Json<GatewayExplained>, Refusal> {
    let gateway: ObjectName = format!("{namespace}/{name}").parse().map_err(Refusal::invalid)?;
    admin.require_zone(&from)?;
    let (client, own) = (admin.client(&from)?, &admin.cluster);
    if client.cluster != *own {
        let error = format!("this control plane knows only the gateways of {own}; ask that of {}", client.cluster);
        return Err(Refusal::invalid(error));
    }
    let unknown = |why: &str| {
        let error =
            format!("the routes of `{gateway}` are not known here: {why}. Its Envoys keep those that they have");
        Refusal::new(Class::Unavailable, "GatewayUnknown", error)
    };
    let all = admin.xds.gateways().all().ok_or_else(|| unknown("the source has not listed the Gateways yet"))?;
    let Some(resources) = all.get(&gateway) else {
        let names = Vec::from_iter(all.keys().map(ToString::to_string));
        let hint = meant(&gateway.to_string(), names.iter().map(String::as_str));
        return Err(Refusal::not_found(format!("{own} serves no Gateway `{gateway}`{hint}")));
    };
    let resources = resources.as_ref().ok_or_else(|| unknown("it is rejected, and `portolan status` says why"))?;
    Ok(Json(ingress::explain(&admin.catalog, gateway.to_string(), resources, client)))
}

impl Admin {
    fn require_zone(&self, from: &From) -> Result<(), Refusal> {
        if from.from.is_some() {
            return Ok(());
        }
        let zone = self.topology.borrow().zone_references().into_iter().next().unwrap_or_default();
        Err(Refusal::invalid(format!("the client's zone is required: add `from`, such as ?from={zone}")))
    }

    /// Whether a gRPC client that dials the service of `query` as `dialed` gets the plan without hand-written gateways.
    fn is_unmatched(&self, query: &Query, dialed: &str) -> Result<bool, Refusal> {
        let target = self.xds.services().resolve(dialed, Some(query.service.namespace())).map_err(Refusal::invalid)?;
        if (&target.name.service, target.name.scope) != (&query.service, query.scope) || target.host.is_some() {
            return Err(Refusal::invalid(format!(
                "`{dialed}` is no other spelling of that name; expected one such as `{}`, or explain `{}` itself",
                query.service.name(),
                target.name
            )));
        }
        let Served::Present(served) = self.catalog.preview(&query.clone().into()) else { return Ok(false) };
        Ok(target.dialed_as(dialed, &served.policy).is_unmatched)
    }

    /// The query for `service` of a client in this cluster.
    pub(super) fn own_query(&self, service: &str) -> Result<Query, Refusal> {
        self.query(service, &From { from: None, cluster: None })
    }

    fn query(&self, service: &str, from: &From) -> Result<Query, Refusal> {
        let Target { name, host, .. } = self.xds.services().resolve(service, None).map_err(Refusal::invalid)?;
        if host.is_some() {
            return Err(Refusal::invalid(format!(
                "`{service}` names a single Pod; expected a service, such as `{name}`"
            )));
        }
        Ok(name.query(self.client(from)?))
    }

    /// Resolves `from` to a locality. If several clusters span the zone and none is named, the local one is preferred.
    fn client(&self, from: &From) -> Result<Locality, Refusal> {
        let topology = self.topology.borrow().clone();
        let named = match &from.cluster {
            None => None,
            Some(name) => {
                let names = topology.clusters().map(|cluster| cluster.name.as_str());
                let unknown = || Refusal::not_found(format!("unknown cluster `{name}`{}", meant(name, names)));
                let known = topology.clusters().find(|cluster| cluster.name.as_str() == name).ok_or_else(unknown)?;
                Some(known.name.clone())
            }
        };
        let Some(zone) = &from.from else {
            let cluster = named.as_ref().unwrap_or(&self.cluster);
            return topology.locality(cluster, None).ok_or_else(|| self.left_the_topology());
        };
        let mut found: Vec<_> = topology.find_zones(zone).collect();
        if found.len() > 1
            && let Some(named) = named.as_ref().and_then(|name| topology.cluster(name))
        {
            found.retain(|(region, _)| region.name == named.region);
        }
        let (region, zone) = match found[..] {
            [only] => only,
            [] => {
                let meant = meant(zone, topology.zone_references().iter().map(String::as_str));
                return Err(Refusal::not_found(format!("the topology has no zone `{zone}`{meant}")));
            }
            _ => {
                let names: Vec<_> = found.iter().map(|(region, zone)| format!("{}:{zone}", region.name)).collect();
                let expected = one_of(names.iter().map(String::as_str));
                return Err(Refusal::invalid(format!("zone `{zone}` is in several regions; expected {expected}")));
            }
        };
        let spans = |name: &&ClusterName| region.clusters.iter().any(|it| it.name == **name && it.zones.contains(zone));
        let cluster = match &named {
            Some(named) if spans(&named) => Some(named),
            Some(named) => return Err(Refusal::invalid(format!("cluster `{named}` does not span the zone `{zone}`"))),
            None => Some(&self.cluster).filter(spans).or_else(|| topology.clusters().map(|it| &it.name).find(spans)),
        };
        let cluster = cluster.ok_or_else(|| Refusal::not_found(format!("no cluster spans the zone `{zone}`")))?;
        topology.locality(cluster, Some(zone)).ok_or_else(|| self.left_the_topology())
    }

    fn left_the_topology(&self) -> Refusal {
        Refusal::not_found(format!("cluster `{}` is no longer in the topology", self.cluster))
    }

    pub(super) fn unknown_service(&self, name: &str, query: &Query) -> Refusal {
        let services = self.services().base.services;
        let known: Vec<String> = services.iter().map(|service| service.service.to_string()).collect();
        let host = &query.service.to_string();
        let notes = self.notes(&query.service);
        if known.contains(host) {
            let error = format!("the service `{host}` has no such port, or none in that scope: `{name}`");
            return Refusal::not_found([vec![error], notes].concat().join("; "));
        }
        if !notes.is_empty() {
            return Refusal::not_found(format!("`{host}` is not served: {}", notes.join("; ")));
        }
        let hint = match meant(host, known.iter().map(String::as_str)) {
            none if none.is_empty() => "; `portolan services` lists the known services".to_owned(),
            meant => meant,
        };
        Refusal::not_found(format!("unknown service `{host}`{hint}"))
    }
}

/// ``; did you mean `X`?``, or nothing.
fn meant<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest(given, known).map_or(String::new(), |meant| format!("; did you mean `{meant}`?"))
}
