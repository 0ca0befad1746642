//! Gateway plans: each gateway's ports with their certificates, hosts and routes, in match order. Plans are independent
//! of xDS; [`portolan_xds::resources::gateway`] encodes them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::{ServiceId, ServicePort};

use super::hostname::Hostname;
use super::objects::{Certificate, HeaderModifier, ObjectName};
use crate::catalog::call::BackendRef;
use crate::catalog::served::{NameScope, PortRef};

/// A port of a service that routes lead to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Backend {
    /// The service.
    pub service: ServiceId,
    /// Its port.
    pub port: PortRef,
    /// The local cluster for a Service, or the whole federation for a ServiceImport.
    pub scope: NameScope,
}

/// The state of a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Known {
    /// The backend exists and has usable endpoints.
    Present,
    /// The backend exists, but none of its endpoints may take traffic.
    Idle,
    /// The backend is known not to exist.
    Absent,
    /// The backend's state is not known yet.
    NotYet,
}

/// A Gateway, ready to be served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayPlan {
    /// The Gateway's name.
    pub name: ObjectName,
    /// The address that its Envoys listen on. Defaults to all IPv4 addresses of the machine.
    pub address: Option<IpAddr>,
    /// Its ports, by number.
    pub ports: BTreeMap<u16, PortPlan>,
    /// The certificates that its Envoys present, by Secret.
    pub certificates: BTreeMap<ObjectName, Arc<Certificate>>,
}

/// A port, and what is served there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortPlan {
    /// Plain text.
    Http(Site),
    /// TLS, with sites selected by SNI, the narrowest hostname first.
    Https(Vec<TlsSite>),
}

impl PortPlan {
    /// All sites on the port.
    pub fn sites(&self) -> impl Iterator<Item = &Site> {
        let (http, https) = match self {
            Self::Http(site) => (Some(site), &[][..]),
            Self::Https(sites) => (None, sites.as_slice()),
        };
        http.into_iter().chain(https.iter().map(|site| &site.site))
    }
}

/// The hosts and routes of one HTTPS listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSite {
    /// The listener's name.
    pub listener: String,
    /// The SNI names that select this site.
    pub hostname: Hostname,
    /// The Secrets with its certificates. A Secret that is missing from the gateway's plan is treated as unknown.
    pub certificates: Vec<ObjectName>,
    /// The hosts and routes.
    pub site: Site,
}

/// Hosts with their routes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Site {
    /// The routes of each host, in match order.
    pub hosts: BTreeMap<Hostname, Vec<RoutePlan>>,
}

impl Site {
    /// The backends that its routes lead to.
    pub fn upstreams(&self) -> impl Iterator<Item = &Upstream> {
        self.hosts
            .values()
            .flatten()
            .filter_map(|route| match &route.action {
                Action::Forward(forward) => Some(forward.shares.iter().filter_map(|share| share.upstream.as_ref())),
                Action::Redirect(_) => None,
            })
            .flatten()
    }
}

impl GatewayPlan {
    /// Removes the Secrets that are not `allowed`, and listeners left without one. Returns whether any were removed.
    #[doc(hidden)]
    pub fn withdraw_secrets(&mut self, allowed: impl Fn(&ObjectName) -> bool) -> bool {
        let mut any = false;
        self.certificates.retain(|secret, _| allowed(secret));
        self.ports.retain(|_, port| {
            let PortPlan::Https(sites) = port else { return true };
            sites.retain_mut(|site| {
                any |= !site.certificates.iter().all(&allowed);
                site.certificates.retain(&allowed);
                !site.certificates.is_empty()
            });
            !sites.is_empty()
        });
        any
    }

    /// Rejects the requests to the backends that are not `allowed`. Returns whether there were any.
    #[doc(hidden)]
    pub fn withdraw_backends(&mut self, allowed: impl Fn(&Backend) -> bool) -> bool {
        let sites = self.ports.values_mut().flat_map(|port| match port {
            PortPlan::Http(site) => vec![site],
            PortPlan::Https(sites) => sites.iter_mut().map(|tls| &mut tls.site).collect(),
        });
        let mut any = false;
        for route in sites.flat_map(|site| site.hosts.values_mut().flatten()) {
            if let Action::Forward(forward) = &mut route.action {
                for share in &mut forward.shares {
                    any |= share.upstream.take_if(|upstream| !allowed(&upstream.backend)).is_some();
                }
            }
        }
        any
    }

    /// The backends that its routes lead to.
    #[must_use]
    pub fn upstreams(&self) -> BTreeSet<&Upstream> {
        self.ports.values().flat_map(PortPlan::sites).flat_map(Site::upstreams).collect()
    }
}

/// The routes served to one service's clients, in match order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceRoutes {
    /// The parts of the service that have routes attached.
    pub attached: BTreeSet<Attachment>,
    /// The routes.
    pub routes: Vec<ServiceRoute>,
}

/// The part of a service that a route is attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attachment {
    /// The port, or `None` for all ports.
    pub port: Option<u16>,
    /// Whether the parent is a ServiceImport, in which case the route does not apply to `cluster.local` names.
    pub imported: bool,
}

impl Attachment {
    fn covers(self, port: u16, scope: NameScope) -> bool {
        self.port.is_none_or(|own| own == port) && (!self.imported || scope == NameScope::Federation)
    }

    /// Whether both attachments can apply to the same call.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.port.is_none() || other.port.is_none() || self.port == other.port
    }
}

/// A route of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceRoute {
    /// The port and scope that the route applies to.
    pub attachment: Attachment,
    /// The match and action. A [`Forward`] without shares leads to the service itself.
    pub plan: RoutePlan,
    /// Whether the state of any of its backends is not known yet.
    pub pending: bool,
}

impl ServiceRoute {
    /// The backends of its rule.
    #[doc(hidden)]
    #[must_use]
    pub fn backends(&self) -> Vec<BackendRef> {
        let Action::Forward(forward) = &self.plan.action else { return Vec::new() };
        let backend = |Upstream { backend: Backend { service, port, scope }, .. }: &Upstream| match port {
            PortRef::Number(port) => Some((ServicePort { service: service.clone(), port: *port }, *scope)),
            PortRef::First | PortRef::Name(_) => None,
        };
        let listed =
            |share: &Share| BackendRef { backend: share.upstream.as_ref().and_then(backend), weight: share.weight };
        forward.shares.iter().map(listed).collect()
    }
}

impl ServiceRoutes {
    /// The routes for calls to `port` by a name of this scope. `None` means that no route is attached, and calls go
    /// directly to the service.
    #[must_use]
    pub fn of(&self, port: u16, scope: NameScope) -> Option<Vec<&ServiceRoute>> {
        let covered = self.attached.iter().any(|attachment| attachment.covers(port, scope));
        covered.then(|| self.routes.iter().filter(|route| route.attachment.covers(port, scope)).collect())
    }
}

/// A request match and the action to take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutePlan {
    /// The requests that the route applies to.
    pub matching: Matching,
    /// Changes to the request headers.
    pub request_headers: HeaderModifier,
    /// Changes to the response headers.
    pub response_headers: HeaderModifier,
    /// The action for matching requests.
    pub action: Action,
}

/// Conditions on a request, all of which must be met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Matching {
    /// Whether only gRPC calls match.
    pub grpc: bool,
    /// The path match.
    pub path: PathMatch,
    /// The HTTP method, or `None` for any.
    pub method: Option<String>,
    /// The header matches.
    pub headers: Vec<TextMatch>,
    /// The query parameter matches.
    pub query: Vec<TextMatch>,
}

/// A match on a request's path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathMatch {
    /// Exactly this path.
    Exact(String),
    /// This path and all paths below it. It has no trailing slash, and the empty prefix matches all paths.
    Prefix(String),
    /// A regular expression that must match the whole path.
    Regex(String),
}

/// A match on a header or query parameter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TextMatch {
    /// The header or parameter name.
    pub name: String,
    /// The value to match.
    pub value: String,
    /// Whether `value` is a regular expression, which must match the whole value.
    pub regex: bool,
}

/// The action for a matching request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Redirects the client.
    Redirect(RedirectPlan),
    /// Forwards the request.
    Forward(Forward),
}

/// How requests are forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forward {
    /// The weighted backends. If all weights are 0, or a gateway's route has no shares, every request is rejected.
    pub shares: Vec<Share>,
    /// The host sent to the backend. Defaults to the request's host.
    pub host: Option<String>,
    /// The path sent to the backend. Defaults to the request's path.
    pub path: Option<PathChange>,
    /// The timeout for the whole request.
    pub timeout: Limit,
    /// How long one attempt at a backend may take.
    pub attempt_timeout: Limit,
}

/// A timeout that a rule may set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Limit {
    /// Not set: the service's policy applies.
    #[default]
    Unsaid,
    /// The timeout is disabled.
    Never,
    /// The timeout is this duration.
    After(Duration),
}

/// A weighted share of a rule's requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    /// The destination. `None` means that the requests are rejected.
    pub upstream: Option<Upstream>,
    /// The weight, relative to the other shares.
    pub weight: u32,
    /// Whether the backend has no usable endpoint. Some clients must then be routed to an empty cluster.
    pub idle: bool,
}

/// A backend and its protocol.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Upstream {
    /// The backend.
    pub backend: Backend,
    /// HTTP/2, which is what gRPC needs; HTTP/1.1 otherwise.
    pub http2: bool,
}

/// A redirect with its port and status resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedirectPlan {
    /// The scheme. Defaults to the request's scheme.
    pub scheme: Option<String>,
    /// The host. Defaults to the request's host.
    pub host: Option<String>,
    /// The port.
    pub port: u16,
    /// Whether `port` is the scheme's default, which a URL omits.
    pub port_is_implied: bool,
    /// The path. Defaults to the request's path.
    pub path: Option<PathChange>,
    /// The status.
    pub status: u16,
}

/// A change to a request's path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathChange {
    /// Replaces the whole path.
    Full(String),
    /// Replaces the matched prefix.
    Prefix(String),
}
