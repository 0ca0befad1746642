//! Everything that plans are made from, and how it becomes the solver's input for one service port. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::feedback::{Feedback, Limit, Mode, Modes};
use portolan_topology::names::{ClusterName, Locality, RegionName, ServiceId, ServicePort};
use portolan_topology::plan::{Load, Plan, Solution, full_target, limits_of};
use portolan_topology::policy::model::{Effective, PolicySet};
use portolan_topology::policy::{Warmup, WeightedCluster};
use portolan_topology::topology::Topology;

use super::arrivals::Arrivals;
use super::assemble::{Assembled, Waiting, assemble_via, listed_regions};
use super::call::RouteTable;
use super::core::{Key, PlanKey, timestamp};
use super::crossing;
use super::distinct::{Duplicate, has_duplicates, keep_nearest};
use super::drain_history::DrainHistory;
use super::findings::{AllFindings, Controls};
use super::inputs::Inputs;
use super::lost_policy::Residencies;
use super::policies::Index;
use super::ports::Reference;
use super::resolve::{has_no_policy, port_name, revision};
use super::served::NameScope;
use super::standby_set::{self, StandbySet};
use super::terminating;
use super::usage::{Usages, usages};

/// The figures behind a plan.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Basis {
    pub modes: Modes,
    /// The first attempts per second of the clients in the plan's locality.
    pub demand: Option<f64>,
    /// The load of all sources on each destination.
    pub loads: Vec<Load>,
    /// The limits on the plan's paths, by destination.
    pub limits: BTreeMap<Locality, Limit>,
    /// Whether terminating endpoints are served as ready.
    pub terminating: bool,
    /// How many regions have endpoints that are not served, because nearer ones are enough for a failover.
    pub further_regions: usize,
    /// Where `stayWithin` keeps the calls, and the clusters that it leaves out, in words.
    pub stay_within: Option<String>,
}

pub(super) type BySource = BTreeMap<(NameScope, Locality), f64>;

/// Takes the calls that are `stranded` on other ports out of the demand for the federated and the cluster-local name. They
/// replace those that were left out before.
pub(super) fn leave_out(
    stranded: &BySource,
    [federated, local]: [&mut BTreeMap<Locality, f64>; 2],
    counted: &mut BySource,
) {
    for (key @ (scope, source), stranded) in stranded {
        let demand = if *scope == NameScope::Cluster { &mut *local } else { &mut *federated };
        if let Some(rate) = demand.get_mut(source).filter(|rate| **rate > 0.0) {
            let fraction = counted.entry(key.clone()).or_insert(1.0);
            let whole = *rate / *fraction;
            *fraction = (1.0 - stranded / whole).max(0.0);
            *rate = whole * *fraction;
        }
    }
}

/// The planner's inputs. Without duplicate addresses, they are the same for all clients of one cluster.
#[derive(Clone)]
pub(super) struct Prepared {
    pub(super) assembled: Assembled,
    pub(super) policy: Effective,
    pub(super) feedback: Feedback,
    /// The demand for the cluster-local name, by source, unless it is in the view.
    pub(super) local_demand: BTreeMap<Locality, f64>,
    /// The fraction of a source's demand that counts, where the rest calls another port and finds no endpoint.
    pub(super) counted: BySource,
    pub(super) duplicates: Vec<Duplicate>,
    /// The time until the next warm-up step changes these inputs.
    pub(super) changes_in: Option<Duration>,
    /// Whether terminating endpoints are served as ready.
    pub(super) terminating: bool,
    /// The regions that are in every standby set, because only their lists show which pods have the port.
    listed_regions: StandbySet,
}

impl Prepared {
    pub(super) fn solve<'a>(&'a self, topology: &'a Topology) -> Solution<'a> {
        Solution::full(&self.assembled.view, topology, &self.policy, &self.feedback)
            .with_cluster_local(&self.local_demand)
    }

    /// The destinations that path health limits for `source`.
    pub(super) fn limited(&self, source: &Locality) -> BTreeSet<Locality> {
        limits_of(&self.feedback, &self.policy, source).map(|(to, _)| to.clone()).collect()
    }

    /// Narrows the inputs to the `cluster` of a Pod that is called by name, if there is one. Restrictions still apply.
    /// Rules that only shift calls do not, because these have nowhere else to go.
    pub(super) fn for_pod_in(mut self, cluster: Option<&ClusterName>) -> Self {
        let Some(cluster) = cluster else { return self };
        self.assembled.view.localities.retain(|locality, _| locality.cluster == *cluster);
        self.assembled.endpoints.retain(|locality, _| locality.cluster == *cluster);
        self.assembled.waiting.retain(|locality| locality.cluster == *cluster);
        self.policy.locality.cluster_weights = None;
        self.policy.drains.clear();
        self.feedback = Feedback::default();
        self
    }

    pub(super) fn standby_set(&self, plan: &Plan) -> StandbySet {
        let mut standby_set = standby_set::of(plan, &self.assembled.view, self.feedback.limits.get(&plan.client));
        standby_set.extend(self.listed_regions.iter().cloned());
        standby_set
    }
}

/// The state behind all plans.
#[derive(Debug, Clone)]
pub struct Planner {
    pub(super) inputs: Inputs,
    pub(super) findings: AllFindings,
    pub(super) controls: Controls,
    pub(super) arrivals: Arrivals,
    /// The last wall clock reading, and the catalog time at which it was taken.
    pub(super) wall: (Duration, Duration),
    /// The routes of this cluster's clients. Only predictions read them: a subscription names the dialed service itself.
    pub(super) routes: Arc<RouteTable>,
    /// The services that a client calls under an [unmatched](super::call::Call::is_unmatched) name. Only a snapshot has them.
    pub(super) unmatched: BTreeSet<ServiceId>,
    pub(super) drain_history: Arc<DrainHistory>,
    /// Set if a cluster of another Raft group has restrictions.
    pub(super) other_group: Option<Arc<Residencies>>,
    /// The index of the policy in `inputs`.
    index: Arc<Index>,
}

impl Planner {
    pub(super) fn new(inputs: Inputs, now: Duration) -> Self {
        let index = Arc::new(inputs.policy.as_deref().map(Index::of).unwrap_or_default());
        let (findings, controls, arrivals, routes, unmatched, drain_history) = Default::default();
        Self {
            inputs,
            findings,
            controls,
            arrivals,
            wall: (now, now),
            routes,
            unmatched,
            drain_history,
            other_group: None,
            index,
        }
    }

    /// Whether calls are [confined](Residencies::confine), because any service may have a restriction that this replica lacks.
    pub(super) fn is_confined(&self) -> bool {
        has_no_policy(&self.inputs) || (self.other_group.is_some() && revision(&self.inputs) == 0)
    }

    /// Replaces the policy objects, and returns an index of those that changed.
    pub(super) fn replace_policy(&mut self, policy: Option<Arc<PolicySet>>) -> Index {
        let before = std::mem::replace(&mut self.inputs.policy, policy.clone());
        Arc::make_mut(&mut self.index).update(&before.unwrap_or_default(), &policy.unwrap_or_default())
    }

    /// Like [`Self::replace_policy`], at a cost that does not depend on the replaced objects.
    pub(super) fn with_policy(mut self, policy: PolicySet) -> Self {
        (self.index, self.inputs.policy) = (Arc::new(Index::of(&policy)), Some(Arc::new(policy)));
        self
    }

    /// What the wall clock shows at `now`.
    pub(super) fn wall_at(&self, now: Duration) -> Duration {
        let (wall, read) = self.wall;
        wall + now.saturating_sub(read)
    }

    /// The objects that may apply to `services`, for clients in `region`. Those of another region come here when their own
    /// control plane is down, and a rollout may not have reached them.
    fn relevant(&self, services: &[&ServiceId], region: Option<&RegionName>) -> Option<PolicySet> {
        let Inputs { cluster, topology, policy, .. } = &self.inputs;
        let set = policy.as_ref()?;
        let mut relevant = self.index.relevant(set, services);
        let is_foreign = || topology.cluster(cluster).zip(region).is_some_and(|(own, region)| own.region != *region);
        for (key, stable) in set.stable.iter().take_while(|_| is_foreign()) {
            relevant.objects.remove(key);
            relevant.objects.extend(stable.clone().map(|stable| (key.clone(), stable)));
        }
        Some(relevant)
    }

    fn policy(&self, service: &ServiceId, port: Option<&str>, region: Option<&RegionName>, now: Duration) -> Effective {
        let relevant = self.relevant(&[service], region);
        relevant.map(|set| set.effective(service, port, timestamp(self.wall_at(now)))).unwrap_or_default()
    }

    fn named<'a>(&'a self, ServicePort { service, port }: &'a ServicePort) -> (&'a ServiceId, Option<&'a str>) {
        (service, Reference::find(&self.inputs, service, *port).and_then(|it| it.port.name.as_deref()))
    }

    fn inherited(
        &self,
        backend: (&ServiceId, Option<&str>),
        dialed: &ServicePort,
        region: &RegionName,
        now: Duration,
    ) -> Effective {
        let (service, port) = self.named(dialed);
        let relevant = self.relevant(&[backend.0, service], Some(region));
        relevant.map(|set| set.inherited(backend, (service, port), timestamp(self.wall_at(now)))).unwrap_or_default()
    }

    pub(super) fn prepare(&self, key: &Key, now: Duration, waiting: Waiting) -> Prepared {
        let dialed = key.via.as_ref().map(|via| &via.dialed);
        let Inputs { cluster, topology, .. } = &self.inputs;
        let port = port_name(&self.inputs, key);
        let mut policy = match dialed {
            None => self.policy(&key.service, port, Some(&key.client.region), now),
            Some(dialed) => self.inherited((&key.service, port), dialed, &key.client.region, now),
        };
        if self.is_confined() {
            let ports = Vec::from_iter([(&key.service, port)].into_iter().chain(dialed.map(|it| self.named(it))));
            self.other_group.clone().unwrap_or_default().confine(&mut policy, &ports, &key.client.region);
        }
        let mut policy = policy.within(topology);
        let services = || [&key.service].into_iter().chain(dialed.map(|dialed| &dialed.service));
        // The local Service's warm-up annotation applies unless a policy sets `warmup`.
        let annotated = || self.inputs.local.services.get(&key.service)?.warmup;
        let window = |window| Warmup { window, ..Warmup::default() };
        policy.warmup = policy.warmup.or_else(|| annotated().map(window));
        if key.client.cluster == *cluster {
            policy.drains.extend(services().flat_map(|service| self.controls.overrides.drains(service)));
        }
        let mut assembled = assemble_via(&self.inputs, key, dialed, waiting);
        crossing::restrict(&self.inputs, key, &mut assembled, &mut policy);
        let sharded = assembled.endpoints.values().flatten().any(|endpoint| endpoint.shard.is_some());
        let Controls { defaults, old_cluster, overrides } = &self.controls;
        let modes = policy.resolve_modes(*defaults, *old_cluster, sharded);
        policy.modes = services().fold(modes, |modes, service| overrides.modes(service, modes));
        let mut feedback = self.findings.feedback(&self.inputs, key, policy.modes);
        // A canary follows the stable backend's paths. Its own calls reach no estimator, so they could never lift a limit.
        if key.via.as_ref().is_some_and(|via| !via.served) {
            feedback.limits.clear();
        }
        let mut local_demand = self.findings.local_demand(&self.inputs, &key.service);
        let (mut counted, stranded) = (BySource::new(), self.findings.stranded(&self.inputs, key));
        leave_out(&stranded, [&mut assembled.view.demand, &mut local_demand], &mut counted);
        if key.scope == NameScope::Cluster {
            // The plans of the federated name leave room for these calls, so only they count here.
            assembled.view.demand = std::mem::take(&mut local_demand);
            assembled.view.demand.retain(|source, _| source.cluster == key.client.cluster);
            // These calls have nowhere else to go, so they need no entry in `clusterWeights`.
            let is_own = |it: &WeightedCluster| it.cluster == key.client.cluster && it.weight > 0;
            policy.locality.cluster_weights.take_if(|weights| !weights.iter().any(is_own));
        }
        let mut duplicates = Vec::new();
        if has_duplicates(&assembled.endpoints) {
            let wanted = full_target(&assembled.view, &key.client, topology, &policy);
            duplicates = keep_nearest(&mut assembled, &wanted);
        }
        let aged = policy.warmup.and_then(|warmup| self.arrivals.age(&assembled, &key.service_port(), &warmup, now));
        let changes_in = aged.map(|aged| {
            assembled = aged.assembled;
            aged.changes_in
        });
        let terminating = terminating::fall_back(&mut assembled, &key.client, topology, &policy);
        let listed_regions = listed_regions(&self.inputs, key);
        Prepared {
            assembled,
            policy,
            feedback,
            local_demand,
            counted,
            duplicates,
            changes_in,
            terminating,
            listed_regions,
        }
    }

    /// The requests per second that other clusters are planned to send to each locality of `key`'s port. Calls that enter
    /// through this cluster's gateways are left out, because the gateways report them here.
    pub(super) fn remote_loads(&self, key: &PlanKey, now: Duration) -> BTreeMap<Locality, f64> {
        let Inputs { cluster, topology, .. } = &self.inputs;
        let first = (key.service.clone(), None);
        let mut demands = self.inputs.others().filter_map(|other| other.demand.range(&first..).next());
        let local_demand = self.findings.local_demand(&self.inputs, &key.service);
        if !demands.any(|((service, _), _)| *service == key.service)
            && local_demand.keys().all(|it| it.cluster == *cluster)
        {
            return BTreeMap::new();
        }
        let key = PlanKey { scope: NameScope::Federation, ..key.clone() };
        let network = |name: &ClusterName| topology.cluster(name).map(|cluster| &cluster.network);
        let (prepared, mut loads) = (self.prepare(&key.into(), now, Waiting::Counted), BTreeMap::new());
        for (source, _, destination, rate) in prepared.solve(topology).flows() {
            let is_forwarded = destination.cluster == *cluster && network(&source.cluster) != network(cluster);
            if source.cluster != *cluster && !is_forwarded {
                *loads.entry(destination.clone()).or_default() += rate;
            }
        }
        loads
    }

    pub(super) fn basis(&self, key: &PlanKey, further_regions: usize, now: Duration) -> Basis {
        let mut prepared = self.prepare(&key.clone().into(), now, Waiting::Counted);
        let mut loads = prepared.solve(&self.inputs.topology).loads();
        if prepared.policy.modes.capacity == Mode::Observe {
            // The plan ignores the estimates, but they are shown.
            prepared.feedback.estimates = self.findings.estimates(&self.inputs, &key.service, Some(key.port));
            let estimated = prepared.solve(&self.inputs.topology).loads();
            for (load, estimated) in loads.iter_mut().zip(estimated) {
                (load.capacity, load.capacity_source) = (estimated.capacity, estimated.capacity_source);
                load.utilization = load.capacity.filter(|it| *it > 0.0).map(|it| load.requests_per_second / it);
            }
        }
        let Prepared { assembled, policy, feedback, terminating, .. } = prepared;
        let limits = feedback.limits.get(&key.client).cloned().unwrap_or_default();
        let demand = assembled.view.demand.get(&key.client).copied();
        let outside = assembled.view.localities.keys().filter(|it| !policy.stays_within(&key.client, it));
        let outside = Vec::from_iter(BTreeSet::from_iter(outside.map(|it| it.cluster.as_str()))).join(", ");
        let confined = self.is_confined().then(|| match policy.locality.allowed_regions {
            Some(_) => "the restrictions that another cluster reports apply until this replica has policy".to_owned(),
            None => "calls stay in their cluster until this replica has policy".to_owned(),
        });
        let stay_within = confined
            .or_else(|| policy.describe_stay(&key.client))
            .map(|kept| if outside.is_empty() { kept } else { format!("{kept}; left out: {outside}") });
        Basis { modes: policy.modes, demand, loads, limits, terminating, further_regions, stay_within }
    }

    pub(super) fn usages(&self, now: Duration) -> Usages {
        usages(&self.inputs, &self.findings, |service| self.policy(service, None, None, now).capacity)
    }
}
