//! Builds one resource for one client class from the catalog's state.

use std::sync::Arc;

use super::outages::Outages;
use portolan_core::catalog::call::Part;
use portolan_core::catalog::model::{Served, ServedService};
use portolan_core::catalog::served;
use portolan_core::gateway::plan::ServiceRoutes;
use portolan_topology::policy::model::Effective;
use prost::Message;

use super::class::ClientClass;
use super::hash_keys::HashKeys;
use super::name::{ResourceName, authority_of, is_nowhere, nowhere};
use super::target::Target;
use super::variant::Variant;
use super::{Encoded, Kind, Lookup, cluster, endpoints, listener, route, server, service_routes};

/// The state of a service's routes.
#[derive(Debug, Clone, PartialEq)]
pub enum Routes {
    /// The routes are not known yet.
    NotYet,
    /// The service has no routes, so calls go to the service itself.
    None,
    /// The service has these routes.
    These(Arc<ServiceRoutes>),
}

/// The clients that a resource is built for, and what only some clients are sent.
#[derive(Clone, Copy)]
pub(super) struct Recipient<'a> {
    pub(super) class: ClientClass,
    pub(super) variant: Variant,
    pub(super) outages: Option<&'a Outages>,
    pub(super) hash_keys: Option<&'a HashKeys>,
}

impl From<ClientClass> for Recipient<'_> {
    fn from(class: ClientClass) -> Self {
        Self { class, variant: Variant::Plain, outages: None, hash_keys: None }
    }
}

/// Builds the resource `asked` of `kind`. `name` is the parsed form of `asked`, or `None` if it is malformed, in which
/// case no such service exists. `routes` are the service's routes.
#[must_use]
pub fn build(
    kind: Kind,
    asked: &Arc<str>,
    name: Option<&ResourceName>,
    served: &served::Served,
    routes: &Routes,
    class: ClientClass,
) -> Lookup {
    let target =
        name.map(|name| Target { name: name.clone(), host: None, cluster: None, routed: None, is_unmatched: false });
    build_target(kind, asked, target.as_ref(), &served.to_model(), routes, None, class.into())
}

/// Like [`build`], for a name that may mean a single endpoint or the backend of a route. `resolved` has the backends of
/// each route that applies. Without it, routes lead to the clusters of their backends' own names.
pub(super) fn build_target(
    kind: Kind,
    asked: &Arc<str>,
    target: Option<&Target>,
    served: &Served,
    routes: &Routes,
    resolved: Option<&[Vec<Part>]>,
    to: Recipient<'_>,
) -> Lookup {
    let class = to.class;
    match (target, served) {
        (None, _) => unnamed(kind, asked, class),
        (Some(target), _) if !target.name.may_be_asked_as(asked, kind) => absent(kind, asked, class),
        (Some(Target { routed: Some(_), .. }), _) if !matches!(kind, Kind::Cds | Kind::Eds) => {
            absent(kind, asked, class)
        }
        (Some(target @ Target { routed: None, .. }), Served::Absent) if class.routes_calls_once() => {
            awaited(kind, asked, target, class)
        }
        (_, Served::Absent) => absent(kind, asked, class),
        (Some(_), Served::NotYet) => Lookup::Unknown,
        (Some(target), Served::Present(service)) if kind == Kind::Rds => {
            routed(asked, target, service, routes, resolved, class)
        }
        (Some(target), Served::Present(service)) => match present(kind, asked, target, service, to) {
            Some(encoded) => Lookup::Present(encoded),
            None => absent(kind, asked, class),
        },
    }
}

/// Handles a name that is not a service's: a gRPC server's Listener, the `no-backend` cluster, or an absent resource.
fn unnamed(kind: Kind, asked: &Arc<str>, class: ClientClass) -> Lookup {
    let bytes = match kind {
        Kind::Lds => server::listener(asked, class).map(|listener| listener.encode_to_vec()),
        Kind::Cds if is_nowhere(asked, kind) => return Lookup::Present(deserted(asked, class)),
        Kind::Eds if is_nowhere(asked, kind) => Some(endpoints::absent(asked).encode_to_vec()),
        Kind::Cds | Kind::Eds | Kind::Sds | Kind::Rds => None,
    };
    let present = |bytes: Vec<u8>| Lookup::Present(Encoded::new(kind, asked.clone(), &bytes));
    bytes.map_or_else(|| absent(kind, asked, class), present)
}

/// The Cluster `asked`, pointing at the empty `no-backend` assignment.
fn deserted(asked: &Arc<str>, class: ClientClass) -> Encoded {
    let assignment = nowhere(authority_of(asked), Kind::Eds);
    cluster::present(asked, assignment, false, false, &Effective::default(), class, Variant::Plain)
}

/// Builds a service's RouteConfiguration. It is withheld while any backend's state is unknown, because one unanswered
/// cluster blocks all updates in a gRPC client.
fn routed(
    asked: &Arc<str>,
    target: &Target,
    service: &ServedService,
    routes: &Routes,
    resolved: Option<&[Vec<Part>]>,
    class: ClientClass,
) -> Lookup {
    let name = &target.name;
    let routes = match routes {
        Routes::NotYet => return Lookup::Unknown,
        Routes::None => None,
        Routes::These(routes) => routes.of(service.port, name.scope),
    };
    let authority = name.authority.as_deref();
    let leave = class.keeps_last_endpoints() && !service.is_usable();
    let itself = if leave { nowhere(authority, Kind::Cds) } else { target.canonical(service.port, Kind::Cds) };
    let unresolved = resolved.into_iter().flatten().flatten().any(|part| part.served == Served::NotYet);
    let configuration = match routes {
        None => route::present(asked, itself, &service.policy, class),
        Some(routes) if unresolved || routes.iter().any(|route| route.pending) => return Lookup::Unknown,
        Some(routes) => {
            let own = service_routes::Own { cluster: &itself, authority };
            service_routes::configuration(asked, own, &routes, resolved, &service.policy, class)
        }
    };
    Lookup::Present(Encoded::new(Kind::Rds, asked.clone(), &configuration.encode_to_vec()))
}

/// The lookup result for a resource that is known not to exist, with its placeholder. A Secret has no placeholder.
/// Neither does a Cluster, which no route refers to, unless the client mishandles deletions.
#[must_use]
pub fn absent(kind: Kind, asked: &Arc<str>, class: ClientClass) -> Lookup {
    let bytes = match kind {
        Kind::Cds if class.loses_what_returns() => return Lookup::Absent(Some(deserted(asked, class))),
        // Only gateways have Secrets.
        Kind::Cds | Kind::Sds => return Lookup::Absent(None),
        Kind::Eds => endpoints::absent(asked).encode_to_vec(),
        Kind::Lds => listener::absent(asked, class).encode_to_vec(),
        Kind::Rds => route::absent(asked, class).encode_to_vec(),
    };
    Lookup::Absent(Some(Encoded::new(kind, asked.clone(), &bytes)))
}

/// Like [`absent`], with placeholders that route to an empty cluster of the name that was dialed. Calls still fail at once.
/// Those that wait for ready proceed when the service appears, because that cluster then becomes the service's.
fn awaited(kind: Kind, asked: &Arc<str>, target: &Target, class: ClientClass) -> Lookup {
    let policy = Effective::default();
    let routes = || route::present(asked, target.of_kind(Kind::Cds), &policy, class);
    let encoded = |bytes: Vec<u8>| Encoded::new(kind, asked.clone(), &bytes);
    Lookup::Absent(Some(match kind {
        Kind::Lds => encoded(listener::inline(asked, routes()).encode_to_vec()),
        Kind::Rds => encoded(routes().encode_to_vec()),
        Kind::Cds => {
            cluster::present(asked, target.of_kind(Kind::Eds), target.name.http1, false, &policy, class, Variant::Plain)
        }
        Kind::Eds | Kind::Sds => return absent(kind, asked, class),
    }))
}

/// Whether two states of a service are known to give the same resource of `kind`, without building it.
#[must_use]
pub fn is_unmoved(kind: Kind, before: &served::Served, now: &served::Served) -> bool {
    is_unchanged(kind, &before.to_model(), &now.to_model())
}

pub(super) fn is_unchanged(kind: Kind, before: &Served, now: &Served) -> bool {
    match (before, now) {
        (Served::NotYet, Served::NotYet) | (Served::Absent, Served::Absent) => true,
        (Served::Present(before), Served::Present(now)) => {
            // Destructure every field, so that adding one forces a review of this function.
            let before = &**before;
            let ServedService { port, plan, dropped, endpoints, policy, warming, limited: _ } = before;
            let same_service = *port == now.port && *policy == now.policy;
            match kind {
                Kind::Sds | Kind::Lds => same_service,
                Kind::Cds => same_service && before.is_sharded() == now.is_sharded(),
                Kind::Rds => same_service && before.is_usable() == now.is_usable(),
                Kind::Eds => {
                    same_service
                        && *plan == now.plan
                        && *dropped == now.dropped
                        && *endpoints == now.endpoints
                        && *warming == now.warming
                }
            }
        }
        _ => false,
    }
}

/// Builds any resource of a service except its RouteConfiguration. Returns `None` for RDS and SDS.
fn present(
    kind: Kind,
    asked: &Arc<str>,
    target: &Target,
    service: &ServedService,
    to: Recipient<'_>,
) -> Option<Encoded> {
    let canonical = |kind| target.canonical(service.port, kind);
    let bytes = match kind {
        Kind::Cds => {
            let sharded = service.is_sharded();
            return Some(cluster::present(
                asked,
                canonical(Kind::Eds),
                target.name.http1,
                sharded,
                &service.policy,
                to.class,
                to.variant,
            ));
        }
        Kind::Sds | Kind::Rds => return None,
        Kind::Eds => endpoints::present(asked, service, to).encode_to_vec(),
        Kind::Lds => {
            listener::present(asked, target.dialed_as(asked, &service.policy).canonical(service.port, Kind::Rds))
                .encode_to_vec()
        }
    };
    Some(Encoded::new(kind, asked.clone(), &bytes))
}
