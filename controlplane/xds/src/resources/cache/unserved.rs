//! Finds the subscribed names whose calls have no endpoint. Clients do not report such calls, so only state shows them.
//!
//! Each change of a topic updates an index of suspects, so a search does not visit the healthy ones.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use portolan_core::catalog::call::{Leg, Part};
use portolan_core::catalog::model::Served;
use portolan_core::catalog::served::Query;
use portolan_core::gateway::plan::{Action, Backend, Share};
use portolan_topology::names::ClusterName;
use tokio::time::Instant;

use super::{Latest, ResourceCache};
use crate::resources::Kind;
use crate::resources::build::Routes;
use crate::resources::name::ResourceName;

/// A client that has subscribed this recently wants to call, although its load reports may not show that yet.
const JUST_DIALED: Duration = Duration::from_secs(5);

/// A name that clients subscribe to, and why some or all of its calls have no endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unserved {
    pub name: ResourceName,
    /// The cluster of the clients.
    pub cluster: ClusterName,
    pub cause: Cause,
    /// Whether a client has subscribed since just before the name became unusable, which shows that it wants to call.
    pub is_dialed: bool,
}

impl Unserved {
    pub(crate) fn unanswered(backend: &Backend, cluster: ClusterName) -> Self {
        Self { name: name_of(backend), cluster, cause: Cause::Unanswered, is_dialed: false }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// The service or its port does not exist.
    Absent,
    /// The answer for the service or a backend waits for other clusters, or for policy.
    Unanswered,
    /// The service has no usable endpoint.
    Idle,
    /// A route gives weight to this backend, which has no usable endpoint.
    IdleBackend(ResourceName),
    /// A route gives weight to a backend that is missing or invalid.
    InvalidBackend,
}

#[derive(Default)]
pub(super) struct Suspects {
    /// The legs of the topics whose service or routes have a [`Cause`], whether or not it affects a subscriber. Each has the
    /// number of the first watch that [counts as dialing](Unserved::is_dialed) it.
    legs: Mutex<HashMap<Leg, u64>>,
    /// The first watch of each recent second.
    recent: Mutex<VecDeque<(Instant, u64)>>,
    /// When legs lately lost their routes. Their calls were reported for other backends, so they only seem idle.
    unrouted: Mutex<HashMap<Leg, Instant>>,
}

impl Suspects {
    pub(super) fn watched(&self, number: u64) {
        let (mut recent, now) = (self.recent.lock(), Instant::now());
        if recent.back().is_none_or(|(at, _)| now >= *at + Duration::from_secs(1)) {
            recent.retain(|(at, _)| now < *at + JUST_DIALED);
            recent.push_back((now, number));
        }
    }

    pub(super) fn update(&self, leg: &Leg, before: Option<&Latest>, latest: &Latest, next_watch: u64) {
        if before.is_some_and(is_routed) && !is_routed(latest) {
            let mut unrouted = self.unrouted.lock();
            unrouted.retain(|_, at| at.elapsed() < JUST_DIALED);
            unrouted.insert(leg.clone(), Instant::now());
        }
        let routed = |static_clusters| of_routes(&leg.query, latest, static_clusters).is_empty();
        if of_service(&latest.served).is_none() && routed(false) && routed(true) {
            self.remove(leg);
        } else {
            let was_usable = before.is_some_and(|it| matches!(&it.served, Served::Present(it) if it.is_usable()));
            let recent = self.recent.lock().iter().find(|(at, _)| at.elapsed() < JUST_DIALED).map(|(_, it)| *it);
            let mut suspects = self.legs.lock();
            let first_watch = suspects.entry(leg.clone()).or_default();
            if self.unrouted.lock().get(leg).is_some_and(|at| at.elapsed() < JUST_DIALED) {
                *first_watch = 0;
            } else if was_usable {
                *first_watch = recent.unwrap_or(next_watch);
            }
        }
    }

    pub(super) fn remove(&self, leg: &Leg) {
        self.legs.lock().remove(leg);
    }
}

impl ResourceCache {
    /// The subscribed names whose calls have no endpoint now, in no order and possibly repeated.
    #[doc(hidden)]
    pub fn unserved(&self) -> Vec<Unserved> {
        let suspects = self.shared.suspects.legs.lock().clone();
        let mut found = Vec::new();
        for (leg, first_watch) in suspects {
            let Some(topic) = self.shared.topics.lock().get(&leg).map(|topic| topic.0.clone()) else { continue };
            let state = topic.state.lock();
            let Some(source) = &state.source else { continue };
            let (query, served) = (&leg.query, &source.latest.served);
            let backend = backend_of(query);
            let name = match served {
                Served::Present(service) => name_of(&backend).canonical(service.port),
                Served::Absent | Served::NotYet => name_of(&backend),
            };
            for (key, resource) in &state.resources {
                let one = self.shared.only_pod(&resource.target(&leg), served);
                // A Pod's name has no routes. While other Pods are ready, its restart is no outage of the service.
                let own = of_service(served).filter(|_| one.is_none_or(|one| of_service(&one).is_some()));
                // The plan for a Pod in a named cluster does not show whether other clusters have ready ones.
                let own = own.filter(|cause| leg.pod_cluster.is_none() || *cause != Cause::Idle);
                let causes = match key.kind {
                    _ if !resource.watchers.any(|it| it.is_client()) => continue,
                    Kind::Rds if !resource.names_a_pod() => of_routes(query, &source.latest, key.static_clusters),
                    Kind::Rds => Vec::from_iter(own),
                    Kind::Lds => Vec::from_iter(own.filter(|cause| *cause != Cause::Idle)),
                    Kind::Eds if resource.watchers.any(|it| it.calls(&backend)) => Vec::from_iter(own),
                    Kind::Eds | Kind::Cds | Kind::Sds => continue,
                };
                let is_dialed =
                    resource.watchers.any_from(first_watch, |it| it.is_client() && !it.never_unsubscribes());
                let cluster = &query.client.cluster;
                let unserved = |cause| Unserved { name: name.clone(), cluster: cluster.clone(), cause, is_dialed };
                found.extend(causes.into_iter().map(unserved));
            }
        }
        found
    }
}

/// Whether a route leads to another backend.
fn is_routed(latest: &Latest) -> bool {
    latest.resolved.iter().flatten().flat_map(|part| &part.leg).any(|leg| leg.routed.is_some())
}

fn of_service(served: &Served) -> Option<Cause> {
    match served {
        Served::NotYet => Some(Cause::Unanswered),
        Served::Absent => Some(Cause::Absent),
        Served::Present(service) => (!service.is_usable()).then_some(Cause::Idle),
    }
}

/// The causes for a client that follows the routes. The service itself counts only if a rule leads to it.
fn of_routes(query: &Query, Latest { served, routes, resolved, .. }: &Latest, static_clusters: bool) -> Vec<Cause> {
    let rules = match (served, routes) {
        (Served::Present(_), Routes::NotYet) => return Vec::new(),
        (Served::Present(service), Routes::These(routes)) => routes.of(service.port, query.scope),
        _ => None,
    };
    let Some(rules) = rules else { return Vec::from_iter(of_service(served)) };
    let mut causes = Vec::new();
    for (rule, parts) in rules.into_iter().zip(resolved) {
        let Action::Forward(forward) = &rule.plan.action else { continue };
        if forward.shares.is_empty() {
            causes.extend(of_service(served));
        } else if static_clusters {
            causes.extend(forward.shares.iter().filter(|share| share.weight > 0).filter_map(of_share));
        } else {
            causes.extend(parts.iter().filter(|part| part.weight > 0).filter_map(of_part));
        }
    }
    causes
}

fn of_part(part: &Part) -> Option<Cause> {
    match (&part.leg, of_service(&part.served)?) {
        (Some(leg), Cause::Idle) => Some(Cause::IdleBackend(name_of(&backend_of(&leg.query)))),
        (_, Cause::Unanswered) => Some(Cause::Unanswered),
        _ => Some(Cause::InvalidBackend),
    }
}

/// For a client with static clusters, which calls a backend by its own name.
fn of_share(share: &Share) -> Option<Cause> {
    let Some(upstream) = &share.upstream else { return Some(Cause::InvalidBackend) };
    share.idle.then(|| Cause::IdleBackend(name_of(&upstream.backend)))
}

fn backend_of(query: &Query) -> Backend {
    Backend { service: query.service.clone(), port: query.port.clone(), scope: query.scope }
}

fn name_of(backend: &Backend) -> ResourceName {
    let Backend { service, port, scope } = backend.clone();
    ResourceName { service, port, scope, authority: None, http1: false }
}
