//! Resolves a target from its Listener down to its endpoints. A [`Resolution`] is built only from complete inputs.
//!
//! This module only reads the resources that the ADS state machine has cached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::model::{Assignment, Leaf, Resolution, Shards};
use super::resources::cluster::{Cluster, Discovery};
use super::resources::endpoints::Endpoints;
use super::resources::listener::{Listener, Routes};
use super::resources::route::RouteConfig;
use super::resources::{Decoded, Kind};
use super::routing::{NoCluster, Route, Routing};
use super::sotw::SotwClient;
use super::target::Target;

/// The cache status of a resource.
pub(super) enum Found<'a> {
    Good(&'a Decoded),
    /// The resource is unavailable, for this reason.
    Missing(String),
    /// The resource has not arrived yet.
    Awaited,
}

/// The resources that a `Routing` was built from.
#[derive(Debug, Clone)]
pub(super) struct Inputs {
    listener: Arc<Listener>,
    routes: Option<Arc<RouteConfig>>,
    clusters: BTreeMap<Arc<str>, Result<Vec<Part>, NoCluster>>,
}

/// One input of an assignment: the cluster itself, or one available leaf of an aggregate cluster.
#[derive(Debug, Clone)]
struct Part {
    name: Arc<str>,
    cluster: Arc<Cluster>,
    endpoints: Arc<Endpoints>,
}

impl Part {
    /// The EDS service name used in load reports.
    fn eds_service(&self) -> Arc<str> {
        match &self.cluster.discovery {
            Discovery::Eds(service) => service.as_str().into(),
            Discovery::Aggregate(_) => Arc::default(),
        }
    }

    fn same(&self, other: &Self) -> bool {
        self.name == other.name
            && Arc::ptr_eq(&self.cluster, &other.cluster)
            && Arc::ptr_eq(&self.endpoints, &other.endpoints)
    }
}

fn all_same(these: &[Part], others: &[Part]) -> bool {
    these.len() == others.len() && these.iter().zip(others).all(|(one, other)| one.same(other))
}

impl Inputs {
    fn same(&self, other: &Self) -> bool {
        let routes = match (&self.routes, &other.routes) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (None, None) => true,
            _ => false,
        };
        routes
            && Arc::ptr_eq(&self.listener, &other.listener)
            && self.clusters.len() == other.clusters.len()
            && self.clusters.iter().zip(&other.clusters).all(|((name, one), (others, other))| {
                name == others
                    && match (one, other) {
                        (Ok(one), Ok(other)) => all_same(one, other),
                        (one, other) => one.as_ref().err() == other.as_ref().err(),
                    }
            })
    }
}

/// The maximum nesting depth of aggregate clusters, including the leaf, as in gRPC.
const DEEPEST: usize = 16;

/// A resolved cluster.
enum Discovered<'a> {
    Leaf(Part),
    Aggregate(&'a [Arc<str>]),
}

/// The leaves collected for a cluster.
#[derive(Default)]
struct Collected {
    parts: Vec<Part>,
    /// Why the first missing leaf is not in `parts`.
    missing: Option<NoCluster>,
    seen: BTreeSet<Arc<str>>,
}

/// Why a routing or an assignment cannot be built.
enum Stop {
    /// A resource has not arrived yet.
    Awaited,
    /// A resource is missing or invalid.
    NotFound(NoCluster),
}

pub(super) struct Resolver<'a> {
    held: &'a SotwClient,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(held: &'a SotwClient) -> Self {
        Self { held }
    }

    /// The clusters that a target's routes reference, including the known children of aggregates.
    pub(super) fn clusters(&self, target: &Target) -> BTreeSet<String> {
        let mut clusters = BTreeSet::new();
        let Ok((listener, named)) = self.listener(target) else { return clusters };
        let Ok(routes) = routes(target, &listener, named.as_deref()) else { return clusters };
        let mut todo: Vec<&str> = names(routes).map(|name| &**name).collect();
        while let Some(name) = todo.pop() {
            if clusters.insert(name.to_owned())
                && let Found::Good(Decoded::Cluster(cluster)) = self.held.find(Kind::Cluster, name)
                && let Discovery::Aggregate(of) = &cluster.discovery
            {
                todo.extend(of.iter().map(|name| &**name));
            }
        }
        clusters
    }

    /// Whether the target is still waiting for a resource.
    pub(super) fn is_incomplete(&self, target: &Target) -> bool {
        matches!(self.inputs(target), Err(Stop::Awaited))
    }

    /// Resolves a target. Returns `None` if it is incomplete or its inputs are unchanged. `before` holds the previous
    /// inputs and resolution.
    pub(super) fn resolve(
        &self,
        target: &Target,
        before: (Option<&Inputs>, &Resolution),
    ) -> Option<(Option<Inputs>, Resolution)> {
        match self.inputs(target) {
            Ok(inputs) if before.0.is_some_and(|before| before.same(&inputs)) => None,
            Ok(inputs) => {
                let routing = routing(target, &inputs, before)?;
                Some((Some(inputs), Resolution::Routing(Arc::new(routing))))
            }
            Err(Stop::NotFound(NoCluster { resource, reason })) => {
                Some((None, Resolution::NotFound { resource, reason }))
            }
            Err(Stop::Awaited) => None,
        }
    }

    /// Collects a target's resources. A missing cluster fails only its own calls; if all are missing, the target fails.
    fn inputs(&self, target: &Target) -> Result<Inputs, Stop> {
        let (listener, named) = self.listener(target)?;
        let mut clusters = BTreeMap::new();
        for name in names(routes(target, &listener, named.as_deref())?) {
            if clusters.contains_key(name) {
                continue;
            }
            let parts = match self.parts(name) {
                Ok(parts) => Ok(parts),
                Err(Stop::NotFound(missing)) => Err(missing),
                Err(Stop::Awaited) => return Err(Stop::Awaited),
            };
            clusters.insert(Arc::clone(name), parts);
        }
        if clusters.values().all(Result::is_err)
            && let Some(Err(missing)) = clusters.values().next()
        {
            // An unreachable server may have one of the clusters, so the previous resolution remains in effect.
            let hidden = self.clusters(target).iter().any(|name| self.held.is_out_of_reach(name));
            return Err(if hidden { Stop::Awaited } else { Stop::NotFound(missing.clone()) });
        }
        Ok(Inputs { listener, routes: named, clusters })
    }

    /// Returns a cluster's available leaves. An aggregate needs at least one.
    fn parts(&self, name: &Arc<str>) -> Result<Vec<Part>, Stop> {
        let mut collected = Collected::default();
        self.collect(name, &mut Vec::new(), &mut collected)?;
        match collected.missing.filter(|_| collected.parts.is_empty()) {
            Some(missing) => Err(Stop::NotFound(missing)),
            None => Ok(collected.parts),
        }
    }

    /// Collects a cluster's leaves. A duplicate keeps its first position. `above` lists the enclosing aggregates.
    fn collect<'n>(&self, name: &'n Arc<str>, above: &mut Vec<&'n str>, collected: &mut Collected) -> Result<(), Stop>
    where
        'a: 'n,
    {
        if above.contains(&&**name) {
            return Err(not_found(Kind::Cluster, name, "aggregate cluster contains itself".to_owned()));
        }
        if above.len() >= DEEPEST {
            let reason = format!("nested in more than {} aggregate clusters", DEEPEST - 1);
            return Err(not_found(Kind::Cluster, name, reason));
        }
        if !collected.seen.insert(Arc::clone(name)) {
            return Ok(());
        }
        match self.discovered(name) {
            Ok(Discovered::Leaf(part)) => collected.parts.push(part),
            Ok(Discovered::Aggregate(of)) => {
                above.push(name);
                of.iter().try_for_each(|name| self.collect(name, above, collected))?;
                above.pop();
            }
            Err(Stop::NotFound(why)) => {
                collected.missing.get_or_insert(why);
            }
            Err(Stop::Awaited) => return Err(Stop::Awaited),
        }
        Ok(())
    }

    fn discovered(&self, name: &Arc<str>) -> Result<Discovered<'a>, Stop> {
        let Decoded::Cluster(cluster) = self.need(Kind::Cluster, name)? else { return Err(Stop::Awaited) };
        let service = match &cluster.discovery {
            Discovery::Aggregate(of) => return Ok(Discovered::Aggregate(of)),
            Discovery::Eds(service) if service.is_empty() => &**name,
            Discovery::Eds(service) => service.as_str(),
        };
        let Decoded::ClusterLoadAssignment(endpoints) = self.need(Kind::ClusterLoadAssignment, service)? else {
            return Err(Stop::Awaited);
        };
        let (cluster, endpoints) = (Arc::clone(cluster), Arc::clone(endpoints));
        Ok(Discovered::Leaf(Part { name: Arc::clone(name), cluster, endpoints }))
    }

    /// Returns the Listener and, unless its routes are inline, the RouteConfiguration.
    fn listener(&self, target: &Target) -> Result<(Arc<Listener>, Option<Arc<RouteConfig>>), Stop> {
        let Decoded::Listener(listener) = self.need(Kind::Listener, target.listener())? else {
            return Err(Stop::Awaited);
        };
        match &listener.routes {
            Routes::Inline(_) => Ok((listener.clone(), None)),
            Routes::Named(name) => match self.need(Kind::RouteConfiguration, name)? {
                Decoded::RouteConfiguration(routes) => Ok((listener.clone(), Some(routes.clone()))),
                _ => Err(Stop::Awaited),
            },
        }
    }

    fn need(&self, kind: Kind, name: &str) -> Result<&'a Decoded, Stop> {
        match self.held.find(kind, name) {
            Found::Good(content) => Ok(content),
            Found::Missing(reason) => Err(not_found(kind, name, reason)),
            Found::Awaited => Err(Stop::Awaited),
        }
    }
}

/// The routes of a target; at least one of them leads to a cluster.
fn routes<'r>(
    target: &Target,
    listener: &'r Listener,
    named: Option<&'r RouteConfig>,
) -> Result<&'r Arc<[Route]>, Stop> {
    let (kind, name, config) = match (&listener.routes, named) {
        (Routes::Inline(config), _) => (Kind::Listener, target.listener(), config),
        (Routes::Named(name), Some(config)) => (Kind::RouteConfiguration, name.as_str(), config),
        (Routes::Named(_), None) => return Err(Stop::Awaited),
    };
    let reason = match config.find(target.name()) {
        Some(host) if names(&host.routes).next().is_some() => return Ok(&host.routes),
        Some(_) => format!("no route leads to a cluster: the control plane does not know service `{}`", target.name()),
        None if config.virtual_hosts.is_empty() => {
            format!("no virtual hosts: the control plane does not know service `{}`", target.name())
        }
        None => format!("no virtual host matches `{}`", target.name()),
    };
    Err(not_found(kind, name, reason))
}

/// The clusters that the routes reference, possibly with duplicates.
fn names(routes: &[Route]) -> impl Iterator<Item = &Arc<str>> {
    let forwards = routes.iter().filter_map(|route| route.forward.as_ref());
    forwards.flat_map(|forward| &forward.clusters).map(|share| &share.cluster)
}

/// Builds the routing, reusing each assignment whose inputs are unchanged.
fn routing(target: &Target, inputs: &Inputs, before: (Option<&Inputs>, &Resolution)) -> Option<Routing> {
    let kept = |name: &Arc<str>, parts: &[Part]| {
        let (Some(inputs), Resolution::Routing(routing)) = before else { return None };
        let same = inputs.clusters.get(name)?.as_ref().is_ok_and(|before| all_same(before, parts));
        routing.clusters.get(name).filter(|_| same)?.as_ref().ok().cloned()
    };
    let made = |(name, parts): (&Arc<str>, &Result<Vec<Part>, NoCluster>)| {
        let made = parts.as_ref().map_err(NoCluster::clone);
        let made = made.map(|parts| kept(name, parts).unwrap_or_else(|| Arc::new(assignment(name, parts))));
        (Arc::clone(name), made)
    };
    Some(Routing {
        routes: Arc::clone(routes(target, &inputs.listener, inputs.routes.as_deref()).ok()?),
        clusters: inputs.clusters.iter().map(made).collect(),
        timeout: inputs.listener.timeout.filter(|timeout| !timeout.is_zero()),
    })
}

/// Builds an assignment. An aggregate concatenates the priorities of its leaves and takes its other settings from the
/// first leaf. Those limits apply to all leaves together, since callers see a single cluster.
fn assignment(name: &Arc<str>, parts: &[Part]) -> Assignment {
    let Some(first) = parts.first() else {
        return Assignment { cluster: Arc::clone(name), ..Assignment::default() };
    };
    let is_aggregate = first.name != *name;
    let leaf = |part: &Part| Leaf {
        cluster: Arc::clone(&part.name),
        eds_service: part.eds_service(),
        report_load: part.cluster.report_load,
        priorities: part.endpoints.priorities.len(),
    };
    let cluster = &first.cluster;
    Assignment {
        cluster: Arc::clone(name),
        eds_service: if is_aggregate { Arc::default() } else { first.eds_service() },
        leaves: if is_aggregate { parts.iter().map(leaf).collect() } else { Vec::new() },
        priorities: parts.iter().flat_map(|part| part.endpoints.priorities.iter().cloned()).collect(),
        overprovisioning: parts
            .iter()
            .flat_map(|part| part.endpoints.priorities.iter().map(|_| part.endpoints.overprovisioning))
            .collect(),
        drops: parts
            .iter()
            .flat_map(|part| part.endpoints.priorities.iter().map(|_| Arc::clone(&part.endpoints.drops)))
            .collect(),
        shards: shards(parts),
        max_requests: cluster.max_requests,
        max_pending_requests: cluster.max_pending_requests,
        connect_timeout: cluster.connect_timeout,
        outlier_detection: cluster.outlier_detection,
        balancing: cluster.balancing.clone(),
        warmup: cluster.warmup,
        failback: cluster.failback,
        max_retries: cluster.max_retries,
        retry_percent: cluster.retry_percent,
        report_load: cluster.report_load,
    }
}

/// Merges the shards of all parts.
fn shards(parts: &[Part]) -> Shards {
    let mut shards = Shards::new();
    for (name, endpoints) in parts.iter().flat_map(|part| &part.endpoints.shards) {
        shards.entry(Arc::clone(name)).or_default().extend(endpoints);
    }
    shards
}

fn not_found(kind: Kind, name: &str, reason: String) -> Stop {
    Stop::NotFound(NoCluster { resource: format!("{kind} `{name}`").into(), reason: reason.into() })
}
