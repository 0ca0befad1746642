//! Builds and encodes each resource once per key, keeps it current while it is watched, and notifies only its watchers
//! when its content changes.
//!
//! A *topic* is one catalog query and all resources built from its result and from the service's routes. A change to
//! either costs one build per resource that it may affect, and one call per watcher of the resources that changed.

mod follow;
mod pods;
#[doc(hidden)]
pub mod unserved;
mod watchers;

use std::borrow::{Borrow, Cow};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Wake as _, Waker};

use super::armeria;
use super::outages::Outages;
use parking_lot::Mutex;
use portolan_core::catalog::call::{self, Leg, Part, RouteTable};
use portolan_core::catalog::details::Details;
use portolan_core::catalog::model::{Answers, Served};
use portolan_core::catalog::served::Catalog;
use portolan_core::catalog::timings::Timings;
use portolan_core::gateway::plan::{Backend, ServiceRoute, ServiceRoutes};
use portolan_core::networks::Platform;
use portolan_core::tasks::Tasks;
use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use self::follow::Follower;
use self::watchers::Watchers;
use super::backends::Backends;
use super::build::{Recipient, Routes, build_target, is_unchanged};
use super::class::ClientClass;
use super::gateway::network::profile;
use super::hash_keys::HashKeys;
use super::name::{ResourceName, ResourceNameError};
use super::target::Target;
use super::variant::Variant;
use super::{Encoded, Kind, Lookup};

/// Receives resource changes. It is called from the task that made the change, so it must not block.
pub trait Watcher: Send + Sync + 'static {
    /// Reports that the resource `name` of `kind` changed to `lookup`.
    fn changed(&self, kind: Kind, name: &Arc<str>, lookup: Lookup);

    /// Like [`Watcher::changed`]. For endpoints, `origin` is when the cause of the change reached the catalog.
    fn changed_since(&self, kind: Kind, name: &Arc<str>, lookup: Lookup, origin: Option<Instant>) {
        let _ = origin;
        self.changed(kind, name, lookup);
    }

    /// Whether its subscription to the endpoints of `backend` shows that it may call them.
    #[doc(hidden)]
    fn calls(&self, _backend: &Backend) -> bool {
        true
    }

    /// Whether it keeps every subscription that it has ever needed.
    #[doc(hidden)]
    fn never_unsubscribes(&self) -> bool {
        false
    }

    /// Whether its subscription to routes shows that it may call their service.
    #[doc(hidden)]
    fn is_client(&self) -> bool {
        true
    }
}

/// Encoded resources by kind, name, client locality and client class. Clones share the cache.
#[derive(Clone)]
pub struct ResourceCache {
    shared: Arc<Shared>,
}

struct Shared {
    catalog: Arc<dyn Catalog>,
    topics: Mutex<HashSet<ByLeg>>,
    suspects: unserved::Suspects,
    routes: Mutex<RoutesKnown>,
    diverted: watch::Sender<BTreeSet<ServiceId>>,
    /// The cluster's DNS domain.
    domain: Mutex<Arc<str>>,
    details: Mutex<Arc<Details>>,
    peers: Mutex<Option<pods::Peers>>,
    encodes: AtomicU64,
    watches: AtomicU64,
    timings: Arc<Timings>,
    /// Supervises the topics, which are created from the unsupervised tasks of client connections.
    tasks: Tasks,
}

/// The routes of services, as far as they are known.
enum RoutesKnown {
    NotYet,
    /// The routes for this cluster's clients. Clients of other clusters get the services without routes.
    Of(Option<ClusterName>, BTreeMap<ServiceId, Arc<ServiceRoutes>>),
}

impl RoutesKnown {
    fn of(&self, Leg { query, routed, pod_cluster, .. }: &Leg) -> Routes {
        match self {
            // Routes do not apply to the calls that another route has sent, or to those for one Pod.
            _ if routed.is_some() || pod_cluster.is_some() => Routes::None,
            Self::NotYet => Routes::NotYet,
            Self::Of(Some(cluster), services) if *cluster == query.client.cluster => {
                services.get(&query.service).map_or(Routes::None, |routes| Routes::These(routes.clone()))
            }
            Self::Of(..) => Routes::None,
        }
    }
}

struct Topic {
    leg: Leg,
    cache: Weak<Shared>,
    follower: Follower,
    state: Mutex<State>,
}

/// A topic as a member of a set, so that its leg is stored once.
struct ByLeg(Arc<Topic>);

impl Borrow<Leg> for ByLeg {
    fn borrow(&self) -> &Leg {
        &self.0.leg
    }
}

impl Hash for ByLeg {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.leg.hash(state);
    }
}

impl PartialEq for ByLeg {
    fn eq(&self, other: &Self) -> bool {
        self.0.leg == other.0.leg
    }
}

impl Eq for ByLeg {}

#[derive(Default)]
struct State {
    /// `None` until the first watcher queries the catalog.
    source: Option<Source>,
    resources: FlatMap<Key, Resource>,
    /// When the cause of the latest result reached the catalog. `None` for the first result.
    origin: Option<Instant>,
    /// Whether the topic lost its last watcher and was removed from the cache.
    closed: bool,
}

/// A topic's inputs. They refer to the topic as their waker, so it is freed only after it has dropped them.
struct Source {
    latest: Arc<Latest>,
    own: Answers,
    backends: Backends,
    hosts: Option<AbortOnDropHandle<()>>,
}

/// What a topic's resources are built from.
struct Latest {
    served: Served,
    routes: Routes,
    /// The backends of each route that applies.
    resolved: Box<[Vec<Part>]>,
    outages: Outages,
    hash_keys: HashKeys,
    /// The last assignment that was built and suits every class.
    common: Mutex<Option<Encoded>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: Kind,
    name: Arc<str>,
    class: ClientClass,
    /// See [`Dialer::static_clusters`].
    static_clusters: bool,
    /// See [`Dialer::tls`].
    tls: Option<Box<[u8]>>,
    variant: Variant,
    /// See [`Dialer::network_gateway`].
    network_gateway: Option<Platform>,
}

/// What else decides the resources that a client gets.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Dialer<'a> {
    /// Its namespace, in which it may dial a Service by its name alone.
    pub(crate) namespace: Option<&'a str>,
    /// Whether its clusters are in its bootstrap. Its routes can then refer only to the backends' own names.
    pub(crate) static_clusters: bool,
    /// The encoded fields with which a gateway calls this cluster over TLS.
    pub(crate) tls: Option<&'a [u8]>,
    pub(crate) variant: Variant,
    /// Set for an Envoy of a network gateway.
    pub(crate) network_gateway: Option<Platform>,
}

struct Resource {
    /// `None` if it is the [`plain`] target of the topic's leg, as it nearly always is.
    parsed: Option<Box<Target>>,
    current: Lookup,
    watchers: Watchers,
}

impl Resource {
    fn target(&self, leg: &Leg) -> Cow<'_, Target> {
        self.parsed.as_deref().map_or_else(|| Cow::Owned(plain(leg)), Cow::Borrowed)
    }

    fn names_a_pod(&self) -> bool {
        self.parsed.as_ref().is_some_and(|parsed| parsed.host.is_some())
    }
}

/// The target of a name for `leg` that has no Pod, `xdstp://` authority or protocol.
fn plain(Leg { query, routed, pod_cluster, is_unmatched }: &Leg) -> Target {
    let (service, port) = (query.service.clone(), query.port.clone());
    let name = ResourceName { service, port, scope: query.scope, authority: None, http1: false };
    Target { name, host: None, cluster: pod_cluster.clone(), routed: routed.clone(), is_unmatched: *is_unmatched }
}

/// A request for a resource.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    /// Its kind.
    pub kind: Kind,
    /// The name as the client requested it.
    pub name: &'a Arc<str>,
    /// The client's locality.
    pub client: &'a Locality,
    /// The client's class.
    pub class: ClientClass,
}

/// A subscription. Its watcher is notified until it is dropped.
pub struct Watch {
    /// Whether the resource was built for this watch.
    pub(crate) first: bool,
    topic: Arc<Topic>,
    number: u64,
}

impl ResourceCache {
    /// Creates a cache of resources built from `catalog`.
    #[must_use]
    pub fn new(catalog: Arc<dyn Catalog>) -> Self {
        let shared = Shared {
            catalog,
            topics: Mutex::default(),
            suspects: unserved::Suspects::default(),
            routes: Mutex::new(RoutesKnown::Of(None, BTreeMap::new())),
            diverted: watch::Sender::default(),
            domain: Mutex::new("cluster.local".into()),
            details: Mutex::default(),
            peers: Mutex::default(),
            encodes: AtomicU64::new(0),
            watches: AtomicU64::new(0),
            timings: Arc::default(),
            tasks: Tasks::current(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Resolves names in the DNS domain `domain` too, and the hostnames of endpoints by `details`.
    #[doc(hidden)]
    pub fn follow_source(&self, domain: Option<&str>, mut details: watch::Receiver<Arc<Details>>) {
        if let Some(domain) = domain {
            *self.shared.domain.lock() = domain.trim().trim_matches('.').to_ascii_lowercase().into();
        }
        self.shared.replace_details(&details.borrow_and_update());
        let shared = Arc::downgrade(&self.shared);
        let follow = async move {
            while details.changed().await.is_ok()
                && let Some(shared) = shared.upgrade()
            {
                shared.replace_details(&details.borrow_and_update());
            }
        };
        self.shared.tasks.spawn_finite("service details", follow).detach();
    }

    /// The histograms. Changes are timed once these observe the catalog.
    #[doc(hidden)]
    pub fn timings(&self) -> &Arc<Timings> {
        &self.shared.timings
    }

    /// The source's latest details.
    #[doc(hidden)]
    pub fn details(&self) -> Arc<Details> {
        self.shared.details.lock().clone()
    }

    /// What `asked` means to a client in `namespace`.
    #[doc(hidden)]
    pub fn resolve(&self, asked: &str, namespace: Option<&str>) -> Result<Target, ResourceNameError> {
        Target::resolve(asked, &self.domain(), namespace)
    }

    /// Marks routes as unknown. RouteConfigurations are then withheld, and clients keep the ones they have.
    pub fn withhold_routes(&self) {
        self.shared.reroute(RoutesKnown::NotYet);
    }

    /// Replaces the routes of all services, for the clients of `cluster`. There are none before the first call.
    pub fn replace_routes(&self, cluster: &ClusterName, routes: BTreeMap<ServiceId, Arc<ServiceRoutes>>) {
        let rule = |route: &ServiceRoute| (route.attachment.port, route.backends());
        let table = routes.iter().map(|(service, it)| (service.clone(), it.routes.iter().map(rule).collect()));
        let table: RouteTable = table.collect();
        let diverted = table.iter().filter(|(service, rules)| {
            let mut backends = rules.iter().flat_map(|(_, backends)| backends).filter_map(|it| it.backend.as_ref());
            backends.any(|(backend, _)| backend.service != **service)
        });
        let diverted = diverted.map(|(service, _)| service.clone()).collect();
        self.shared.catalog.set_routes(table);
        self.shared.reroute(RoutesKnown::Of(Some(cluster.clone()), routes));
        self.shared.diverted.send_replace(diverted);
    }

    /// The services whose routes lead to other services. It is marked as changed whenever routes are replaced.
    #[doc(hidden)]
    pub fn diverted(&self) -> watch::Receiver<BTreeSet<ServiceId>> {
        self.shared.diverted.subscribe()
    }

    /// The routes of a service, as served to the local cluster's clients.
    #[must_use]
    pub fn routes(&self, service: &ServiceId) -> Option<Arc<ServiceRoutes>> {
        match &*self.shared.routes.lock() {
            RoutesKnown::NotYet => None,
            RoutesKnown::Of(_, services) => services.get(service).cloned(),
        }
    }

    /// Each backend of a route, with the port that leads to it. That is `None` if all of its service's ports do.
    #[doc(hidden)]
    pub fn backends(&self) -> BTreeSet<(ServicePort, ServiceId, Option<u16>)> {
        let mut found = BTreeSet::new();
        for (service, routes) in self.all_routes().unwrap_or_default() {
            for route in &routes.routes {
                let backends = route.backends().into_iter().filter_map(|it| it.backend);
                found.extend(backends.map(|(backend, _)| (backend, service.clone(), route.attachment.port)));
            }
        }
        found
    }

    /// The routes of all services, once they are known.
    pub(super) fn all_routes(&self) -> Option<BTreeMap<ServiceId, Arc<ServiceRoutes>>> {
        match &*self.shared.routes.lock() {
            RoutesKnown::NotYet => None,
            RoutesKnown::Of(_, services) => Some(services.clone()),
        }
    }

    /// The cluster's DNS domain.
    pub(super) fn domain(&self) -> Arc<str> {
        self.shared.domain.lock().clone()
    }

    /// Returns the current state of `wanted`, and notifies `watcher` of changes until the [`Watch`] is dropped. There
    /// is no `Watch` if the name is not a valid service name, because the result can never change.
    pub fn watch(&self, wanted: Wanted<'_>, watcher: &Arc<dyn Watcher>) -> (Lookup, Option<Watch>) {
        self.watch_in(wanted, Dialer::default(), watcher)
    }

    /// Like [`ResourceCache::watch`], with more knowledge of the client.
    pub(crate) fn watch_in(
        &self,
        wanted: Wanted<'_>,
        Dialer { namespace, static_clusters, tls, variant, network_gateway }: Dialer<'_>,
        watcher: &Arc<dyn Watcher>,
    ) -> (Lookup, Option<Watch>) {
        let Wanted { kind, name, client, class } = wanted;
        let is_armeria = variant == Variant::Armeria;
        let class = if is_armeria { ClientClass::Envoy } else { class };
        let Ok(parsed) = self.resolve(name, namespace.filter(|_| kind == Kind::Lds)) else {
            let lookup = build_target(kind, name, None, &Served::Absent, &Routes::None, None, class.into());
            return (if is_armeria { armeria::reduce(lookup) } else { lookup }, None);
        };
        let leg = Leg {
            query: parsed.name.query(client.clone()),
            routed: parsed.routed.clone(),
            pod_cluster: parsed.cluster.clone(),
            is_unmatched: parsed.is_unmatched,
        };
        let class = if kind == Kind::Eds { class.for_endpoints() } else { class };
        let tls = tls.filter(|_| kind == Kind::Cds).map(Box::from);
        let static_clusters = static_clusters && kind == Kind::Rds;
        let network_gateway = network_gateway.filter(|_| kind == Kind::Cds);
        let variant = if is_armeria || matches!(kind, Kind::Cds | Kind::Eds) { variant } else { Variant::Plain };
        let key = Key { kind, name: name.clone(), class, static_clusters, tls, variant, network_gateway };
        loop {
            let topic = self.shared.topic(&leg);
            let mut state = topic.state.lock();
            if state.closed {
                continue;
            }
            let source = state.source.get_or_insert_with(|| topic.ask(&self.shared));
            let latest = source.latest.clone();
            let resource = state.resources.get_or_insert_with(&key, || {
                let current = self.shared.build(&key, &parsed, &latest);
                let parsed = (parsed != plain(&leg)).then(|| Box::new(parsed));
                Resource { parsed, current, watchers: Watchers::default() }
            });
            let lookup = resource.current.clone();
            let number = self.shared.watches.fetch_add(1, Ordering::Relaxed);
            self.shared.suspects.watched(number);
            let first = resource.watchers.is_empty();
            resource.watchers.add(number, watcher.clone());
            drop(state);
            return (lookup, Some(Watch { topic, number, first }));
        }
    }

    /// How many resources were encoded since the start.
    #[must_use]
    pub fn encodes(&self) -> u64 {
        self.shared.encodes.load(Ordering::Relaxed)
    }

    /// The number of watched resources.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.all_topics().iter().map(|topic| topic.state.lock().resources.len()).sum()
    }

    /// Whether no resource is watched.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Shared {
    fn topic(self: &Arc<Self>, leg: &Leg) -> Arc<Topic> {
        let mut topics = self.topics.lock();
        if let Some(ByLeg(topic)) = topics.get(leg) {
            return topic.clone();
        }
        let topic =
            Topic { leg: leg.clone(), cache: Arc::downgrade(self), follower: Follower::new(), state: Mutex::default() };
        let topic = Arc::new(topic);
        topics.insert(ByLeg(topic.clone()));
        topic
    }

    fn all_topics(&self) -> Vec<Arc<Topic>> {
        self.topics.lock().iter().map(|ByLeg(topic)| topic.clone()).collect()
    }

    /// Replaces the routes and wakes the topics whose routes changed.
    fn reroute(&self, now: RoutesKnown) {
        let before = std::mem::replace(&mut *self.routes.lock(), now);
        // A topic created after this snapshot reads the new routes from the start.
        for topic in self.all_topics() {
            if before.of(&topic.leg) != self.routes.lock().of(&topic.leg) {
                topic.wake();
            }
        }
    }

    /// Wakes the topics whose hostnames may have changed.
    fn replace_details(&self, now: &Arc<Details>) {
        let before = std::mem::replace(&mut *self.details.lock(), now.clone());
        for ByLeg(topic) in &*self.topics.lock() {
            let service = &topic.leg.query.service;
            if before.synced != now.synced || before.services.get(service) != now.services.get(service) {
                topic.wake_by_ref();
            }
        }
    }

    fn build(&self, key: &Key, parsed: &Target, latest: &Latest) -> Lookup {
        if key.variant == Variant::Armeria {
            return armeria::reduce(self.encode(key, parsed, latest));
        }
        let is_renamed = key.class == ClientClass::GrpcCore && !latest.outages.is_empty();
        let has_groups = || matches!(&latest.served, Served::Present(service) if super::groups::exist(service));
        if key.kind != Kind::Eds
            || parsed.host.is_some()
            || is_renamed
            || key.variant == Variant::TonicXds
            || has_groups()
        {
            return self.encode(key, parsed, latest);
        }
        let mut common = latest.common.lock();
        if let Some(assignment) = common.as_ref().filter(|assignment| *assignment.name() == key.name) {
            return Lookup::Present(assignment.clone());
        }
        let lookup = self.encode(key, parsed, latest);
        if let Lookup::Present(assignment) = &lookup {
            *common = Some(assignment.clone());
        }
        lookup
    }

    fn encode(&self, key: &Key, parsed: &Target, latest: &Latest) -> Lookup {
        let Latest { served, routes, resolved, outages, hash_keys, .. } = latest;
        let one = self.only_pod(parsed, served);
        // The routes of a service do not apply to calls to one of its endpoints.
        let (served, routes) = one.as_ref().map_or((served, routes), |one| (one, &Routes::None));
        let resolved = (!key.static_clusters).then_some(&resolved[..]);
        let to = Recipient {
            class: key.class,
            variant: key.variant,
            outages: (key.class == ClientClass::GrpcCore).then_some(outages),
            hash_keys: (!hash_keys.is_empty() && key.variant != Variant::Armeria).then_some(hash_keys),
        };
        let mut lookup = build_target(key.kind, &key.name, Some(parsed), served, routes, resolved, to);
        if let (Lookup::Present(cluster), Served::Present(service), Some(platform)) =
            (&mut lookup, served, key.network_gateway)
        {
            *cluster = profile::cluster(cluster, &parsed.name, service, platform);
        }
        if let (Lookup::Present(cluster), Some(tls)) = (&mut lookup, &key.tls) {
            *cluster =
                Encoded::cluster(key.name.clone(), cluster.assignment().clone(), &[&cluster.bytes()[..], tls].concat());
        }
        if matches!(lookup, Lookup::Present(_) | Lookup::Absent(Some(_))) {
            self.encodes.fetch_add(1, Ordering::Relaxed);
        }
        lookup
    }
}

impl Topic {
    fn ask(self: &Arc<Self>, cache: &Shared) -> Source {
        let waker = Waker::from(self.clone());
        let mut own = cache.catalog.answers_to(self.leg.call()).waking(&waker);
        let (mut backends, mut hosts) = (Backends::default(), None);
        let latest = self.resolve(cache, own.latest(), None, &mut backends, &mut hosts);
        Source { latest, own, backends, hosts }
    }

    /// Combines the catalog's answer with the current routes and the answers for their backends.
    fn resolve(
        self: &Arc<Self>,
        cache: &Shared,
        own: Served,
        before: Option<&Latest>,
        backends: &mut Backends,
        hosts: &mut Option<AbortOnDropHandle<()>>,
    ) -> Arc<Latest> {
        let (routes, query) = (cache.routes.lock().of(&self.leg), &self.leg.query);
        let latest = backends.follow(&*cache.catalog, &self.clone().into(), |lookup| {
            let served = self.leg.served(own, lookup);
            let resolved = match (&served, &routes) {
                (Served::Present(service), Routes::These(routes)) => {
                    let routes = routes.of(service.port, query.scope).into_iter().flatten();
                    routes.map(|route| call::resolve_leg(&self.leg, service, &route.backends(), lookup)).collect()
                }
                _ => Box::default(),
            };
            let outages = before.map(|it| it.outages.clone().after(&it.served, &served)).unwrap_or_default();
            let hashed = match &served {
                Served::Present(service) if service.policy.hashes_hostnames() => Some(service),
                _ => None,
            };
            if hosts.is_none() && (hashed.is_some() || self.leg.pod_cluster.is_some()) {
                *hosts = cache.follow_hosts(&query.service, self.clone().into());
            }
            let hash_keys = hashed.map(|service| cache.hash_keys(service)).unwrap_or_default();
            Arc::new(Latest { served, routes, resolved, outages, hash_keys, common: Mutex::default() })
        });
        cache.suspects.update(&self.leg, before, &latest, cache.watches.load(Ordering::Relaxed));
        latest
    }

    /// Applies the catalog's latest answers and the current routes, and rebuilds the affected resources.
    fn take(self: &Arc<Self>) {
        let Some(cache) = self.cache.upgrade() else { return };
        let mut state = self.state.lock();
        let State { source: Some(source), resources, origin, .. } = &mut *state else { return };
        let now =
            self.resolve(&cache, source.own.latest(), Some(&source.latest), &mut source.backends, &mut source.hosts);
        let before = std::mem::replace(&mut source.latest, now.clone());
        if let (Served::Present(before), Served::Present(now)) = (&before.served, &now.served) {
            *origin = if Arc::ptr_eq(before, now) { None } else { cache.timings.origin(&self.leg.query.service) };
        } else {
            *origin = None;
        }
        let same_routes = (&before.routes, &before.resolved) == (&now.routes, &now.resolved);
        for (key, resource) in resources.iter_mut() {
            let same = is_unchanged(key.kind, &before.served, &now.served) && (same_routes || key.kind != Kind::Rds);
            if same && before.hash_keys == now.hash_keys && !resource.names_a_pod() {
                continue;
            }
            let current = cache.build(key, &resource.target(&self.leg), &now);
            // Most changes leave most resources unchanged. Their watchers then keep sharing the old bytes.
            if current != resource.current {
                resource.current = current;
                resource.watchers.resource_changed();
            }
        }
    }

    /// Notifies a batch of the watchers that are out of date. Returns whether more may remain.
    fn notify(&self) -> bool {
        // If several kinds changed, do not yield: a stream should get both a cluster and its endpoints before it
        // responds.
        let mut all_at_once = false;
        loop {
            let (news, more, origin) = {
                let mut state = self.state.lock();
                let notifying = state.resources.iter_mut().filter(|(_, resource)| resource.watchers.notifying);
                let batches = notifying
                    .map(|(key, resource)| (key.clone(), resource.current.clone(), resource.watchers.portion()));
                (
                    batches.collect::<Vec<_>>(),
                    state.resources.values().any(|resource| resource.watchers.notifying),
                    state.origin,
                )
            };
            // Notify outside the topic's lock. The same task handles the next change, so order is preserved.
            for (key, current, portion) in &news {
                for watcher in portion {
                    watcher.changed_since(
                        key.kind,
                        &key.name,
                        current.clone(),
                        origin.filter(|_| key.kind == Kind::Eds),
                    );
                }
            }
            all_at_once |= news.windows(2).any(|pair| pair[0].0.kind != pair[1].0.kind);
            if !more || !all_at_once {
                return more;
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let is_empty = {
            let mut state = self.topic.state.lock();
            state.resources.retain(|_, resource| {
                resource.watchers.remove(self.number);
                !resource.watchers.is_empty()
            });
            state.resources.is_empty()
        };
        if !is_empty {
            return;
        }
        let Some(cache) = self.topic.cache.upgrade() else {
            self.topic.state.lock().source = None;
            return;
        };
        let mut topics = cache.topics.lock();
        let mut state = self.topic.state.lock();
        // Another watcher may have subscribed while the lock was released.
        if state.resources.is_empty() && !state.closed {
            state.closed = true;
            state.source = None;
            cache.suspects.remove(&self.topic.leg);
            topics.remove(&self.topic.leg);
            let room = 4 * topics.len();
            topics.shrink_to(room);
        }
    }
}

impl std::fmt::Debug for ResourceCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ResourceCache").field("resources", &self.len()).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("leg", &self.topic.leg).finish_non_exhaustive()
    }
}
