//! Finds the subscribed names whose calls have no endpoint. Clients do not report such calls, so only state shows them.
//!
//! Each change of a topic updates an index of suspects, so a search does not visit the healthy ones.

use std::collections::HashSet;

use parking_lot::Mutex;
use portolan_core::catalog::model::Served;
use portolan_core::catalog::served::Query;
use portolan_core::gateway::plan::{Action, Backend};
use portolan_topology::names::ClusterName;

use super::ResourceCache;
use crate::resources::Kind;
use crate::resources::build::Routes;
use crate::resources::name::ResourceName;
use crate::resources::target::only_host;

/// A name that clients subscribe to, and why some or all of its calls have no endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unserved {
    pub name: ResourceName,
    /// The cluster of the clients.
    pub cluster: ClusterName,
    pub cause: Cause,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// The service or its port does not exist.
    Absent,
    /// The service has no usable endpoint.
    Idle,
    /// A route gives weight to this backend, which has no usable endpoint.
    IdleBackend(ResourceName),
    /// A route gives weight to a backend that is missing or invalid.
    InvalidBackend,
}

/// The queries of the topics whose service or routes have a [`Cause`], whether or not it affects a subscriber.
#[derive(Default)]
pub(super) struct Suspects(Mutex<HashSet<Query>>);

impl Suspects {
    pub(super) fn update(&self, query: &Query, served: &Served, routes: &Routes) {
        if of_service(served).is_none() && of_routes(query, served, routes).is_empty() {
            self.remove(query);
        } else {
            self.0.lock().insert(query.clone());
        }
    }

    pub(super) fn remove(&self, query: &Query) {
        self.0.lock().remove(query);
    }
}

impl ResourceCache {
    /// The subscribed names whose calls have no endpoint now, in no order and possibly repeated.
    #[doc(hidden)]
    pub fn unserved(&self) -> Vec<Unserved> {
        let (suspects, details) = (self.shared.suspects.0.lock().clone(), self.details());
        let mut found = Vec::new();
        for query in suspects {
            let Some(topic) = self.shared.topics.lock().get(&query).cloned() else { continue };
            let state = topic.state.lock();
            let Some(source) = &state.source else { continue };
            let backend = Backend { service: query.service.clone(), port: query.port.clone(), scope: query.scope };
            let name = match &source.latest {
                Served::Present(service) => name_of(&backend).canonical(service.port),
                Served::Absent | Served::NotYet => name_of(&backend),
            };
            for (key, resource) in &state.resources {
                let one = resource.parsed.host.as_ref().map(|host| only_host(&source.latest, host, &details));
                // A Pod's name has no routes. While other Pods are ready, its restart is no outage of the service.
                let own = of_service(&source.latest).filter(|_| one.is_none_or(|one| of_service(&one).is_some()));
                let causes = match key.kind {
                    Kind::Rds if resource.parsed.host.is_none() => of_routes(&query, &source.latest, &source.routes),
                    Kind::Rds => Vec::from_iter(own),
                    Kind::Lds => Vec::from_iter(own.filter(|cause| *cause == Cause::Absent)),
                    Kind::Eds if resource.watchers.values().any(|it| it.watcher.calls(&backend)) => Vec::from_iter(own),
                    Kind::Eds | Kind::Cds | Kind::Sds => continue,
                };
                let unserved = |cause| Unserved { name: name.clone(), cluster: query.client.cluster.clone(), cause };
                found.extend(causes.into_iter().map(unserved));
            }
        }
        found
    }
}

fn of_service(served: &Served) -> Option<Cause> {
    match served {
        Served::NotYet => None,
        Served::Absent => Some(Cause::Absent),
        Served::Present(service) => (!service.is_usable()).then_some(Cause::Idle),
    }
}

/// The causes for a client that follows `routes`. The service itself counts only if a rule leads to it.
fn of_routes(query: &Query, served: &Served, routes: &Routes) -> Vec<Cause> {
    let rules = match (served, routes) {
        (Served::Present(_), Routes::NotYet) => return Vec::new(),
        (Served::Present(service), Routes::These(routes)) => routes.of(service.port, query.scope),
        _ => None,
    };
    let Some(rules) = rules else { return Vec::from_iter(of_service(served)) };
    let mut causes = Vec::new();
    for rule in rules {
        let Action::Forward(forward) = &rule.plan.action else { continue };
        if forward.shares.is_empty() {
            causes.extend(of_service(served));
        }
        causes.extend(forward.shares.iter().filter(|share| share.weight > 0).filter_map(|share| {
            let Some(upstream) = &share.upstream else { return Some(Cause::InvalidBackend) };
            share.idle.then(|| Cause::IdleBackend(name_of(&upstream.backend)))
        }));
    }
    causes
}

fn name_of(backend: &Backend) -> ResourceName {
    let Backend { service, port, scope } = backend.clone();
    ResourceName { service, port, scope, authority: None, http1: false }
}
