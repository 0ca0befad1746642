//! Keeps gateway plans and service routes current: watches the Gateway API objects and each backend's catalog state,
//! and publishes the results to the resource caches.

#[cfg(test)]
mod fault_tests;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join_all};
use portolan_core::catalog::model::{Answers, Served};
use portolan_core::catalog::served::{Catalog, Query};
use portolan_core::catalog::served::{NameScope, PortRef};
use portolan_core::gateway::accepted::{Accepted, AcceptedRoutes};
use portolan_core::gateway::backend_tls::BackendTls;
use portolan_core::gateway::conditions::Statuses;
use portolan_core::gateway::grants::Grants;
use portolan_core::gateway::listeners::{CertificateState, Certificates};
use portolan_core::gateway::objects::{Certificate, GROUP, ObjectName};
use portolan_core::gateway::options::Options;
use portolan_core::gateway::plan::{Backend, GatewayPlan, Known};
use portolan_core::gateway::planner::{Planned, plan_next};
use portolan_core::gateway::snapshot::Snapshot;
use portolan_core::retained::Retained;
use portolan_core::tasks::changed;
use portolan_core::tasks::{self, Tasks};
use portolan_federation::tls::check_pair;
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::policy::EffectivePolicy;
use portolan_topology::topology::Topology;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

pub use super::compat::Inputs;
use crate::resources::cache::ResourceCache;
use crate::resources::gateway::GatewayResources;
use crate::resources::gateway::book::{GatewayBook, ServedGateways};

/// The longest wait for the first complete listing before services are served as if none had routes.
const SETTLE: Duration = Duration::from_secs(30);
/// The longest wait for a newly referenced backend. A Service created together with its route arrives later.
const ARRIVAL: Duration = Duration::from_secs(1);

/// The inputs of the gateway planner, and the resource caches that receive its results.
#[doc(hidden)]
pub struct Planner {
    pub cluster: ClusterName,
    pub topology: watch::Receiver<Arc<Topology>>,
    pub objects: watch::Receiver<Arc<Snapshot>>,
    pub catalog: Arc<dyn Catalog>,
    pub gateways: Arc<GatewayBook>,
    pub services: ResourceCache,
    /// Where the accepted versions of routes are kept, and those of the previous run.
    pub accepted: Option<(Retained<AcceptedRoutes>, AcceptedRoutes)>,
}

impl Planner {
    /// Starts planning. Services' RouteConfigurations are withheld until it is known which services have routes.
    pub fn start(self) -> Gateways {
        self.services.withhold_routes();
        let (slot, statuses) = watch::channel(Arc::default());
        Gateways { statuses, _task: tasks::spawn("gateway planner", run(self, slot)) }
    }
}

/// The running gateway planner. Dropping it stops the task.
#[derive(Debug)]
pub struct Gateways {
    statuses: watch::Receiver<Arc<Statuses>>,
    _task: AbortOnDropHandle<()>,
}

impl Gateways {
    /// The statuses of Gateways and routes.
    #[must_use]
    pub fn statuses(&self) -> watch::Receiver<Arc<Statuses>> {
        self.statuses.clone()
    }
}

async fn run(mut inputs: Planner, statuses: watch::Sender<Arc<Statuses>>) {
    let mut stage = Stage::default();
    let (mut retained, stored) = inputs.accepted.take().unzip();
    stage.accepted.restore(&stored.unwrap_or_default());
    let mut settle = pin!(sleep(SETTLE));
    let mut withheld = true;
    loop {
        let topology = inputs.topology.borrow_and_update().clone();
        let mut objects = inputs.objects.borrow_and_update().clone();
        retained.iter_mut().flat_map(Retained::others).for_each(|theirs| stage.accepted.restore(&theirs));
        // Wait for the first complete listing, because a partial one could delete resources that Envoys hold.
        if let Some(client) = topology.locality(&inputs.cluster, None).filter(|_| objects.synced) {
            stage.resolve_ports(&mut objects, inputs.catalog.as_ref(), &client);
            let mut planned = stage.plan(&objects, inputs.catalog.as_ref(), &client);
            if !withheld && stage.wait_for_new_backends().await {
                planned = stage.plan(&objects, inputs.catalog.as_ref(), &client);
            }
            if let Some(retained) = &retained {
                retained.store(&stage.accepted.all());
                retained.share(&stage.accepted.fallbacks());
            }
            let latest = Arc::new(planned.statuses.clone());
            inputs.services.replace_routes(&inputs.cluster, planned.services.clone());
            withheld = false;
            inputs.gateways.replace(stage.serve(planned, &objects));
            statuses.send_if_modified(|before| {
                let differs = **before != *latest;
                *before = latest;
                differs
            });
        }
        tokio::select! {
            () = changed(&mut inputs.topology) => {}
            () = changed(&mut inputs.objects) => {}
            () = stage.news.notified() => {}
            Some(()) = OptionFuture::from(retained.as_mut().map(Retained::changed)) => {}
            // The listing is overdue. Serve services without routes instead of blocking their clients.
            () = settle.as_mut(), if withheld => {
                withheld = false;
                inputs.services.replace_routes(&inputs.cluster, BTreeMap::new());
            }
        }
    }
}

#[derive(Default)]
struct Stage {
    /// The validation result for the last seen content of each Secret.
    certificates: Certificates,
    seen: BTreeMap<ObjectName, Arc<Certificate>>,
    accepted: Accepted,
    backends: BTreeMap<Backend, Followed>,
    /// The ports that BackendTLSPolicies name and no local Service has.
    named_ports: BTreeMap<Backend, Followed>,
    /// The catalog watches of the backends that the last plan added.
    new_backends: Vec<Answers>,
    client: Option<Locality>,
    served: BTreeMap<ObjectName, (Recipe, Arc<GatewayResources>)>,
    /// Notified when a backend's state or policy changes.
    news: Arc<Notify>,
}

/// What a gateway's resources are built from.
#[derive(Clone, PartialEq)]
struct Recipe {
    plan: GatewayPlan,
    options: Options,
    /// The effective policy of each backend, or `None` if the backend's state is not known yet.
    policies: BTreeMap<Backend, Option<Arc<EffectivePolicy>>>,
    tls: BTreeMap<Backend, BackendTls>,
}

impl Recipe {
    /// Withdraws keys whose Secret or grant is gone, and applies BackendTLSPolicies. A gateway that is served from its
    /// last valid plan needs this too.
    fn secure(&mut self, objects: &Snapshot) {
        let namespace = self.plan.name.namespace.clone();
        self.plan.withdraw_secrets(|secret| {
            objects.certificates.contains_key(secret)
                && Grants(objects).allow((GROUP, "Gateway", &namespace), ("", "Secret", secret))
        });
        self.plan.withdraw_backends(|backend| !matches!(objects.tls_of(backend), Some(Err(_))));
        self.tls = self.policies.keys().filter_map(|it| Some((it.clone(), objects.tls_of(it)?.ok()?))).collect();
    }

    fn encode(&self) -> Arc<GatewayResources> {
        let Self { plan, options, policies, tls } = self;
        let pending = policies.iter().filter(|(_, policy)| policy.is_none()).map(|(backend, _)| backend.clone());
        let policy_of = |backend: &Backend| policies.get(backend).cloned().flatten().unwrap_or_default();
        Arc::new(GatewayResources::with(plan, options, tls, &pending.collect(), &policy_of))
    }
}

/// The service's effective policy, or the default if the service is absent or not known yet.
fn policy(served: &Served) -> Arc<EffectivePolicy> {
    match served {
        Served::Present(service) => Arc::new(service.policy.base.clone()),
        Served::NotYet | Served::Absent => Arc::default(),
    }
}

/// A catalog watch on a backend.
struct Followed {
    slot: Answers,
    _follower: AbortOnDropHandle<()>,
}

impl Followed {
    fn new(catalog: &dyn Catalog, backend: &Backend, client: &Locality, news: &Arc<Notify>) -> Self {
        let Backend { service, port, scope } = backend.clone();
        let slot = catalog.answers(Query { service, port, scope, client: client.clone() });
        let (mut follower, news) = (slot.clone(), news.clone());
        // Read the baseline before spawning, so that a change before the task first runs still triggers planning.
        let look = |served: &Served| (known(served), policy(served), number(served));
        let mut before = look(&follower.latest());
        let follower = Tasks::current().spawn_finite("gateway backend watch", async move {
            loop {
                follower.changed().await;
                let now = look(&follower.latest());
                if now != before {
                    news.notify_one();
                }
                before = now;
            }
        });
        Self { slot, _follower: follower }
    }
}

fn number(served: &Served) -> Option<u16> {
    if let Served::Present(service) = served { Some(service.port) } else { None }
}

fn known(served: &Served) -> Known {
    match served {
        Served::NotYet => Known::NotYet,
        Served::Absent => Known::Absent,
        Served::Present(service) if !service.is_usable() => Known::Idle,
        Served::Present(_) => Known::Present,
    }
}

impl Stage {
    /// Finds the ports of BackendTLSPolicies in other clusters. Until then, a policy covers all ports of its service.
    fn resolve_ports(&mut self, objects: &mut Arc<Snapshot>, catalog: &dyn Catalog, client: &Locality) {
        let mut before = std::mem::take(&mut self.named_ports);
        Snapshot::resolve_other_ports(objects, |service, name| {
            let service = ServiceId::new(&*service.name, &*service.namespace).ok()?;
            let backend = Backend { service, port: PortRef::Name(name.to_owned()), scope: NameScope::Federation };
            let follow =
                || before.remove(&backend).unwrap_or_else(|| Followed::new(catalog, &backend, client, &self.news));
            number(&self.named_ports.entry(backend.clone()).or_insert_with(follow).slot.clone().latest())
        });
    }

    fn plan(&mut self, objects: &Snapshot, catalog: &dyn Catalog, client: &Locality) -> Planned {
        self.look_at_certificates(objects);
        self.new_backends.clear();
        if self.client.as_ref() != Some(client) {
            self.backends.clear();
            self.client = Some(client.clone());
        }
        loop {
            let of = |backend: &Backend| {
                self.backends.get(backend).map_or(Known::NotYet, |it| known(&it.slot.clone().latest()))
            };
            let planned = plan_next(objects, &self.certificates, &mut self.accepted, of);
            self.backends.retain(|backend, _| planned.backends.contains(backend));
            let new: Vec<_> = planned.backends.iter().filter(|it| !self.backends.contains_key(it)).cloned().collect();
            if new.is_empty() {
                return planned;
            }
            for backend in new {
                let followed = Followed::new(catalog, &backend, client, &self.news);
                self.new_backends.push(followed.slot.clone());
                self.backends.insert(backend, followed);
            }
        }
    }

    /// Waits up to [`ARRIVAL`] until the backends that the last plan added exist. Returns whether it added any.
    async fn wait_for_new_backends(&mut self) -> bool {
        let arrivals = self.new_backends.drain(..).map(|mut slot| async move {
            while !matches!(slot.latest(), Served::Present(_)) {
                slot.changed().await;
            }
        });
        !timeout(ARRIVAL, join_all(arrivals)).await.is_ok_and(|arrived| arrived.is_empty())
    }

    /// Validates the certificates that changed. If one is invalid, the last valid one stays in use.
    fn look_at_certificates(&mut self, objects: &Snapshot) {
        self.certificates.retain(|name, _| objects.certificates.contains_key(name));
        self.seen.retain(|name, _| objects.certificates.contains_key(name));
        for (name, certificate) in &objects.certificates {
            if self.seen.get(name) == Some(certificate) {
                continue;
            }
            self.seen.insert(name.clone(), certificate.clone());
            let last = match self.certificates.remove(name) {
                Some(CertificateState::Usable(last)) => Some(last),
                Some(CertificateState::Broken(_, last)) => last,
                None => None,
            };
            let state = match check_pair(&certificate.chain, &certificate.key) {
                Ok(()) => CertificateState::Usable(certificate.clone()),
                Err(why) => CertificateState::Broken(why, last),
            };
            self.certificates.insert(name.clone(), state);
        }
    }

    /// The resources to serve for each gateway. A rejected gateway keeps its last valid resources, and a gateway with
    /// unchanged inputs is not encoded again.
    fn serve(&mut self, planned: Planned, objects: &Snapshot) -> ServedGateways {
        let Planned { gateways, refused, pending, .. } = planned;
        let before = std::mem::take(&mut self.served);
        let in_force = |backend: &Backend| {
            let followed = self.backends.get(backend).filter(|_| !pending.contains(backend))?;
            Some(policy(&followed.slot.clone().latest()))
        };
        let valid = gateways.into_values().map(|plan| {
            let policies = plan.upstreams().iter().map(|it| (it.backend.clone(), in_force(&it.backend))).collect();
            Recipe { options: Options::of(&plan.name, objects), plan, policies, tls: BTreeMap::new() }
        });
        for mut recipe in valid.chain(refused.iter().filter_map(|name| Some(before.get(name)?.0.clone()))) {
            recipe.secure(objects);
            let same = before.get(&recipe.plan.name).filter(|(before, _)| *before == recipe);
            let resources = same.map_or_else(|| recipe.encode(), |(_, resources)| resources.clone());
            self.served.insert(recipe.plan.name.clone(), (recipe, resources));
        }
        // After a restart, a rejected gateway's last valid resources are unknown, but its Envoys may still hold them.
        let mut all: ServedGateways = refused.into_iter().map(|name| (name, None)).collect();
        all.extend(self.served.iter().map(|(name, (_, resources))| (name.clone(), Some(resources.clone()))));
        all
    }
}

#[cfg(test)]
mod tests {
    use portolan_core::catalog::served::{Served, ServedService};
    use portolan_core::fixtures::{FakeCatalog, place, served, topology};
    use portolan_kube::fixtures::{GATEWAY, objects, snapshot};

    use super::*;

    #[tokio::test]
    async fn a_backend_that_comes_before_its_follower_has_begun_is_news() {
        let (catalog, news) = (FakeCatalog::default(), Arc::new(Notify::new()));
        catalog.publish("checkout.shop", &Served::Absent);
        let backend =
            Backend { service: "checkout.shop".parse().unwrap(), port: PortRef::First, scope: NameScope::Federation };
        let followed = Followed::new(&catalog, &backend, &place("a"), &news);
        // The watch task has not run yet when the first change arrives.
        for (state, found) in
            [(Served::Absent, Known::Absent), (served(&["10.0.0.1:80"]), Known::Present), (served(&[]), Known::Idle)]
        {
            if found != Known::Absent {
                catalog.publish("checkout.shop", &state);
                let planned = tokio::time::timeout(Duration::from_secs(5), news.notified()).await;
                planned.expect("the plan is made anew");
            }
            assert_eq!(known(&followed.slot.clone().latest()), found);
        }
    }

    /// A gateway with a route to the service of its own name.
    fn gateway(name: &str) -> String {
        let gateway = GATEWAY.replace("name: edge", &format!("name: {name}"));
        format!(
            "{gateway}---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: {name}, namespace: shop}}
spec: {{parentRefs: [{{name: {name}}}], rules: [{{backendRefs: [{{name: {name}, port: 80}}]}}]}}
"
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_route_waits_a_moment_for_a_backend_that_is_created_with_it() {
        for (arrives_after, is_missing) in [(ARRIVAL / 2, false), (ARRIVAL * 2, true)] {
            let catalog = Arc::new(FakeCatalog::default());
            catalog.publish("edge.shop", &Served::Absent);
            let (source, objects_slot) = watch::channel(Arc::new(objects(GATEWAY)));
            let stage = Gateways::start(Inputs {
                cluster: place("a").cluster,
                topology: watch::channel(Arc::new(topology())).1,
                objects: objects_slot,
                catalog: catalog.clone(),
                book: Arc::default(),
                services: ResourceCache::new(catalog.clone()),
            });
            let mut statuses = stage.statuses();
            statuses.wait_for(|statuses| statuses.synced).await.unwrap();
            source.send_replace(Arc::new(objects(&gateway("edge"))));
            let arrives = async {
                sleep(arrives_after).await;
                catalog.publish("edge.shop", &served(&["10.0.0.1:80"]));
            };
            let first = async { statuses.wait_for(|it| !it.routes.is_empty()).await.unwrap().troubles() };
            let (troubles, ()) = tokio::join!(first, arrives);
            assert_eq!(troubles.len(), usize::from(is_missing), "{troubles:?}");
        }
    }

    #[tokio::test]
    async fn a_change_encodes_what_it_concerns_and_nothing_else() {
        let (catalog, book, mut stage) = (FakeCatalog::default(), GatewayBook::default(), Stage::default());
        let mut encodes = |text: &str| {
            let before = book.encodes();
            let planned = stage.plan(&snapshot(text), &catalog, &place("a"));
            book.replace(stage.serve(planned, &snapshot(text)));
            book.encodes() - before
        };
        let (one, both) = (gateway("edge"), [gateway("edge"), gateway("inner")].join("---"));
        assert_eq!(encodes(&one), 1, "the listener: of its routes nothing can be said yet");
        catalog.publish("edge.shop", &served(&["10.0.0.1:80"]));
        assert_eq!(encodes(&one), 2, "and the routes");
        catalog.publish("edge.shop", &served(&["10.0.0.2:80"]));
        assert_eq!(encodes(&one), 0, "endpoints are no part of a gateway");
        catalog.publish("inner.shop", &served(&["10.0.0.3:80"]));
        assert_eq!(encodes(&both), 2, "one gateway comes, and the other stays as it is");
        let Served::Present(service) = served(&["10.0.0.2:80"]) else { panic!("it is there") };
        let policy = EffectivePolicy { timeout: Some(Duration::from_secs(9)), ..EffectivePolicy::default() };
        let service = ServedService { policy: Arc::new(policy), ..(*service).clone() };
        catalog.publish("edge.shop", &Served::Present(Arc::new(service)));
        assert_eq!(encodes(&both), 2, "a policy holds for the routes that lead to its service");
    }

    #[tokio::test]
    async fn a_gateway_serves_the_last_accepted_version_of_a_route_until_it_is_deleted() {
        let (catalog, mut stage) = (FakeCatalog::default(), Stage::default());
        catalog.publish("edge.shop", &served(&["10.0.0.1:80"]));
        let mut plan = |text: &str| {
            let planned = stage.plan(&snapshot(text), &catalog, &place("a"));
            let troubles = planned.statuses.troubles().into_iter().map(|trouble| trouble.condition.message);
            (planned.gateways[&ObjectName::new("shop", "edge")].upstreams().len(), troubles.collect::<String>())
        };
        let mirrored = gateway("edge").replace("rules: [{", "rules: [{filters: [{type: RequestMirror}], ");
        let rejected = "the filter `RequestMirror` is not supported yet";
        assert_eq!(plan(&gateway("edge")), (1, String::new()));
        for _ in 0..2 {
            assert_eq!(plan(&mirrored), (1, format!("{rejected}; the last accepted version is still served")));
        }
        assert_eq!(plan(GATEWAY), (0, String::new()));
        assert_eq!(plan(&mirrored), (0, rejected.to_owned()));
    }

    #[tokio::test]
    async fn a_backend_tls_policy_also_applies_to_a_gateway_that_keeps_its_last_valid_plan() {
        let (catalog, mut stage) = (FakeCatalog::default(), Stage::default());
        catalog.publish("edge.shop", &served(&["10.0.0.1:80"]));
        let mut backends = |text: &str| {
            let planned = stage.plan(&snapshot(text), &catalog, &place("a"));
            stage.serve(planned, &snapshot(text));
            stage.served[&ObjectName::new("shop", "edge")].0.plan.upstreams().len()
        };
        let invalid = gateway("edge").replace("  listeners:", "  infrastructure: {}\n  listeners:");
        let policy = "---\n{apiVersion: gateway.networking.k8s.io/v1, kind: BackendTLSPolicy,
            metadata: {name: p, namespace: shop}, spec: {targetRefs: [{name: edge}]}}";
        assert_eq!([gateway("edge"), invalid.clone(), invalid + policy].map(|text| backends(&text)), [1, 1, 0]);
    }
}
