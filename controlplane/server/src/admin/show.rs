//! Builds the admin API's responses from snapshots of the pipeline stages. Read-only.

use std::collections::{BTreeMap, BTreeSet};

use portolan_core::catalog::model::Inputs;
use portolan_core::catalog::served::Query;
use portolan_core::catalog::usage::Usages;
use portolan_core::catalog::{Basis, PlanKey, notes};
use portolan_federation::clock;
use portolan_federation::fleet::Fleet;
use portolan_federation::model::{PolicyStanding, Role, Unreachable};
use portolan_federation::policy::Progress;
use portolan_federation::remote_state::RemoteCluster;
use portolan_federation::tls::CertificateStatus;
use portolan_topology::names::{ClusterName, ServiceId, ZoneName};
use portolan_topology::service::{EndpointCounts, LocalService, LocalServices, Port};
use portolan_topology::view::Liveness;
use portolan_xds::xds::clients::{ClientState, SubscriptionState};
use portolan_xds::xds::protocol::holding::SyncState;
use tokio::time::Instant;

use super::Admin;
use super::model::{
    CertificateShown, ClientShown, Clients, ClusterExplained, ClusterShown, ControlPlaneShown, Extended, Extension,
    LimitShown, PlanBasis, PolicyOfCluster, PolicyShown, ReadyOfTotal, Received, ServiceShown, ServiceTotal,
    ServiceTotals, Services, Status, SubscriptionShown, TopologyShown, UnreachableShown,
};
use super::totals::ByZone;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The most services that are planned to find the fullest one of each cluster.
const MAX_PLANNED: usize = 250;

impl Admin {
    pub(super) fn status(&self) -> Extended<Status> {
        let Extended { mut base, mut extension } = self.summary();
        let inputs = self.catalog.snapshot();
        extension.service_notes = notes::all(&inputs, &self.xds.services().details());
        let remote_routes = self.remote_route_notes(&inputs);
        drop(inputs);
        for (service, note) in self.feedback.outflows.borrow().iter().chain(&remote_routes) {
            extension.service_notes.entry(service.clone()).or_default().push(note.clone());
        }
        let (usages, gateways) = (self.catalog.usages(), self.gateways.borrow().clone());
        for cluster in &mut base.clusters {
            cluster.utilization_percent = utilization(&usages, &cluster.name);
        }
        extension.received = self.received(&usages);
        base.gateways = gateways.gateways.iter().map(|(name, status)| (name.to_string(), status.clone())).collect();
        base.gateway_troubles = gateways.troubles();
        Extended { base, extension }
    }

    /// The status without notes, utilization and gateways. At rest, its cost does not depend on the number of services.
    pub(super) fn summary(&self) -> Extended<Status> {
        let inputs = self.catalog.snapshot();
        let mut extension = Extension { tunnels: self.federation.tunnels(), ..self.extension(&inputs) };
        extension.problems = self.problems(&inputs, &extension.overrides);
        extension.incidents = self.incidents_elsewhere(&inputs.remote);
        extension.drains = self.policy.current_drains();
        extension.rollouts = self.policy.rollouts().into_iter().map(|(_, shown)| shown).collect();
        let policy_status = self.federation.policy().standing().borrow().clone();
        let mut source = self.source_status.borrow().as_ref().clone();
        for (kind, why) in self.forbidden.kinds().borrow().iter() {
            source.errors.entry(kind.clone()).or_insert_with(|| why.clone());
        }
        let mut file = self.topology_status.borrow().as_ref().clone();
        file.warnings.extend(self.policy.boundaries_warning());
        file.warnings.extend(inputs.networks.assumptions(&inputs.topology, &self.cluster));
        let seconds_since = |since| u64::try_from(clock::now().duration_since(since).as_secs()).unwrap_or(0);
        let base = Status {
            cluster: self.cluster.clone(),
            node: self.node.clone(),
            nodes: self.federation.nodes(),
            version: VERSION.to_owned(),
            uptime_seconds: self.started.elapsed().as_secs(),
            not_ready: self.readiness.left().into_iter().map(str::to_owned).collect(),
            topology: TopologyShown { name: inputs.topology.name.clone(), hash: inputs.topology.short_hash(), file },
            source_silent_seconds: source.silent_since.map(seconds_since),
            source_remembered_seconds: self.catalog.remembered_from().map(seconds_since),
            source,
            certificate: self.certificate(),
            addresses: self.addresses,
            xds_security: self.xds_security,
            plaintext_from: self.plaintext_from.iter().map(ToString::to_string).collect(),
            policy: PolicyShown {
                trouble: self.policy_trouble(&policy_status, &inputs.topology),
                revision: policy_status.revision,
                group: policy_status.group,
                leader: policy_status.leader,
                voters: policy_status.reach.voters,
                answering: policy_status.reach.answering,
                config: inputs.topology.config_clusters().map(|cluster| cluster.name.clone()).collect(),
            },
            clusters: self.clusters(&inputs, &extension),
            unreachable: self.federation.unreachable().into_iter().map(|(name, it)| (name, unreachable(it))).collect(),
            duplicates: self.catalog.duplicates(),
            gateways: Default::default(),
            gateway_troubles: Default::default(),
            clients: self.xds.clients().len(),
            clients_refusing: self.xds.clients().nacked(),
        };
        Extended { base, extension }
    }

    fn received(&self, usages: &Usages) -> BTreeMap<ClusterName, Received> {
        let (planner, now) = self.catalog.planner();
        let shown = |(service, fraction): (_, f64)| Received { service, percent: (100.0 * fraction).round() as u32 };
        planner.fullest(usages, now, MAX_PLANNED).into_iter().map(|(cluster, it)| (cluster, shown(it))).collect()
    }

    fn extension(&self, inputs: &Inputs) -> Extension {
        let extension = extension(&self.federation.fleet().borrow(), &self.federation.policy().progress(), inputs);
        Extension { paths: self.feedback.paths.borrow().to_vec(), overrides: self.overrides.list(), ..extension }
    }

    /// What the plan for `query` is based on.
    pub(super) fn basis(&self, query: &Query, port: u16) -> PlanBasis {
        let key = PlanKey { service: query.service.clone(), port, scope: query.scope, client: query.client.clone() };
        let Basis { modes, demand, loads, limits, terminating, further_regions, stay_within } =
            self.catalog.basis(&key);
        let mut paths = self.feedback.paths.borrow().to_vec();
        paths.retain(|it| {
            (&it.service, it.port, it.scope, &it.status.source) == (&key.service, port, key.scope, &key.client)
        });
        let limits = limits.into_iter().map(|(destination, limit)| LimitShown { destination, limit }).collect();
        let mut notes = self.notes(&query.service);
        notes.extend(stay_within);
        if terminating {
            notes.push("no endpoint is ready, so terminating endpoints that still serve count as ready".to_owned());
        }
        if further_regions > 0 {
            notes.push(format!(
                "more distant regions that are not served until a failover needs them: {further_regions}"
            ));
        }
        PlanBasis { modes, demand, loads, paths, limits, notes, rules: Vec::new() }
    }

    pub(super) fn notes(&self, service: &ServiceId) -> Vec<String> {
        let inputs = self.catalog.snapshot_of(service);
        let mut notes = notes::of(&inputs, &self.xds.services().details(), service);
        notes.extend(self.remote_route_note(&inputs, service));
        notes
    }

    fn certificate(&self) -> CertificateShown {
        let CertificateStatus { expires, error } = self.credentials.status().borrow().clone();
        let expires_in_seconds = expires.duration_since(clock::now()).as_secs();
        CertificateShown { expires, expires_in_seconds, error }
    }

    /// The local cluster first, then the others in topology order, then those known only from gossip.
    fn clusters(&self, inputs: &Inputs, extension: &Extension) -> Vec<ClusterShown> {
        let leader = self.federation.policy().standing().borrow().leader.clone();
        let known: Vec<&ClusterName> = inputs.topology.clusters().map(|cluster| &cluster.name).collect();
        let others = known.iter().copied().filter(|name| **name != self.cluster);
        let strays = inputs.remote.clusters.keys().filter(|name| !known.contains(name) && **name != self.cluster);
        let others = others.chain(strays).map(|name| {
            let ReadyOfTotal { ready, total } = self.endpoints(inputs, name);
            ClusterShown { ready, total, ..other_cluster(inputs, name, extension.lagging_ms(name), leader.as_deref()) }
        });
        std::iter::once(self.own_cluster(inputs)).chain(others).collect()
    }

    fn endpoints(&self, inputs: &Inputs, cluster: &ClusterName) -> ReadyOfTotal {
        self.endpoints_by_zone(inputs, cluster).into_values().fold(ReadyOfTotal::default(), add)
    }

    /// Zones are named as the cluster reports them.
    pub(super) fn endpoints_by_zone(&self, inputs: &Inputs, cluster: &ClusterName) -> ByZone {
        fn sum<'a>(all: impl Iterator<Item = (&'a Option<ZoneName>, EndpointCounts)>) -> ByZone {
            let mut sums = ByZone::new();
            for (zone, counts) in all {
                let sum = sums.entry(zone.clone()).or_default();
                *sum = add(*sum, ready_of_total(counts));
            }
            sums
        }
        if *cluster == self.cluster {
            let count = |local: &LocalServices| sum(local.services.values().flat_map(|it| it.counts_by_zone()));
            return self.totals.endpoints(cluster, &inputs.local, count);
        }
        let count = |remote: &RemoteCluster| {
            sum(remote.services.values().flat_map(|it| &it.zones).map(|(zone, it)| (zone, it.endpoints)))
        };
        inputs.remote.clusters.get(cluster).map(|it| self.totals.endpoints(cluster, it, count)).unwrap_or_default()
    }

    fn own_cluster(&self, inputs: &Inputs) -> ClusterShown {
        let policy_status = self.federation.policy().standing().borrow().clone();
        let sum = self.endpoints(inputs, &self.cluster);
        let declared = inputs.topology.cluster(&self.cluster);
        ClusterShown {
            name: self.cluster.clone(),
            region: declared.map(|cluster| cluster.region.clone()),
            zones: declared.map(|cluster| cluster.zones.clone()).unwrap_or_default(),
            own: true,
            state: Liveness::Fresh,
            heard_ms: None,
            complete: inputs.local.synced,
            services: inputs.local.services.len(),
            ready: sum.ready,
            total: sum.total,
            utilization_percent: None,
            policy: policy_status
                .role
                .map(|role| PolicyOfCluster { revision: policy_status.revision, role: role_name(role).to_owned() }),
            topology: Some(inputs.topology.short_hash()),
            nacked: Some(self.federation.nacked()),
        }
    }

    pub(super) fn explain_cluster(&self, name: &ClusterName) -> Option<Extended<ClusterExplained>> {
        let (inputs, usages) = (self.catalog.snapshot(), self.catalog.usages());
        let extension = Extension { received: self.received(&usages), ..self.extension(&inputs) };
        let mut cluster = self.clusters(&inputs, &extension).into_iter().find(|cluster| cluster.name == *name)?;
        cluster.utilization_percent = utilization(&usages, name);
        let services = if cluster.own {
            inputs.local.services.iter().map(|(id, service)| (id.clone(), local_counts(service))).collect()
        } else {
            let remote = inputs.remote.clusters.get(name);
            let gossiped = remote.into_iter().flat_map(|remote| remote.services.keys().map(move |id| (remote, id)));
            gossiped.map(|(remote, id)| (id.clone(), remote_counts(remote, id))).collect()
        };
        let lists = inputs.remote.lists.keys().filter(|(cluster, _)| cluster == name).count();
        let because = super::words::cluster(&cluster, &extension, &inputs.topology.short_hash());
        Some(Extended {
            base: ClusterExplained { cluster, from: self.cluster.clone(), services, lists, because },
            extension,
        })
    }

    pub(super) fn clients(&self) -> Clients {
        let others = self.federation.nodes().into_iter().filter(|node| !node.own);
        Clients {
            clients: self.xds.clients().snapshot().into_iter().map(client).collect(),
            other_nodes: others.map(|node| node.name).collect(),
        }
    }

    pub(super) fn services(&self) -> Extended<Services, ServiceTotals> {
        let (inputs, usages) = (self.catalog.snapshot(), self.catalog.usages());
        let mut services: BTreeMap<ServiceId, ServiceShown> = BTreeMap::new();
        let watched: BTreeSet<ServiceId> = self.catalog.watched();
        let mut add = |id: &ServiceId, ports: &[Port], cluster: &ClusterName, counts: ReadyOfTotal| {
            let shown = services.entry(id.clone()).or_insert_with(|| ServiceShown {
                service: id.clone(),
                ports: ports.to_vec(),
                clusters: BTreeMap::new(),
                watched: watched.contains(id),
                demand: usages.get(id).and_then(|clusters| clusters.get(&self.cluster)?.demand),
            });
            shown.clusters.insert(cluster.clone(), counts);
        };
        for (id, service) in &inputs.local.services {
            add(id, &service.ports, &self.cluster, local_counts(service));
        }
        for remote in inputs.remote.clusters.values().filter(|remote| remote.name != self.cluster) {
            for (id, service) in &remote.services {
                add(id, &service.ports, &remote.name, remote_counts(remote, id));
            }
        }
        let totals = usages.into_iter().map(|(id, clusters)| {
            let demand = clusters.values().filter_map(|usage| usage.demand).fold(0.0, |sum, demand| sum + demand);
            (
                id,
                ServiceTotal {
                    demand,
                    capacity: clusters.values().filter_map(|usage| usage.capacity).reduce(|a, b| a + b),
                },
            )
        });
        let extension = ServiceTotals { totals: totals.collect() };
        Extended { base: Services { services: services.into_values().collect() }, extension }
    }
}

fn extension(fleet: &Fleet, raft: &Progress, inputs: &Inputs) -> Extension {
    let fleet = fleet.clusters.iter().map(|(name, status)| {
        let build = status.build.clone().unwrap_or_default();
        // Missing heartbeats are the more serious state.
        let heartbeats = inputs.remote.clusters.get(name).is_none_or(|remote| remote.liveness == Liveness::Fresh);
        let shown = ControlPlaneShown {
            versions: build.versions,
            features: build.features,
            lagging_ms: status.lagging_since.filter(|_| heartbeats).map(milliseconds_since),
            policy_lag: raft.lag.get(name.as_str()).copied().unwrap_or(0),
        };
        (name.clone(), shown)
    });
    Extension {
        no_quorum: raft.no_quorum,
        policy_fetched: raft.fetched,
        fleet: fleet.collect(),
        ..Extension::default()
    }
}

/// The status of a remote cluster, without its endpoint counts.
fn other_cluster(inputs: &Inputs, name: &ClusterName, lagging_ms: Option<u64>, leader: Option<&str>) -> ClusterShown {
    let remote = inputs.remote.clusters.get(name);
    let hash = remote.and_then(|remote| remote.topology_hash);
    let declared = inputs.topology.cluster(name);
    ClusterShown {
        name: name.clone(),
        region: declared.map(|cluster| cluster.region.clone()),
        zones: declared.map(|cluster| cluster.zones.clone()).unwrap_or_default(),
        own: false,
        state: remote.filter(|_| lagging_ms.is_none()).map_or(Liveness::Suspect, |remote| remote.liveness),
        // For a fresh cluster, `heard` is only as recent as its last change, so it would overstate the age.
        heard_ms: remote
            .filter(|remote| remote.liveness != Liveness::Fresh)
            .and_then(|remote| remote.heard)
            .map(milliseconds_since)
            .or(lagging_ms),
        complete: remote.is_some_and(|remote| remote.complete),
        services: remote.map_or(0, |remote| remote.services.len()),
        ready: 0,
        total: 0,
        utilization_percent: None,
        policy: remote
            .and_then(|remote| remote.policy)
            .map(|policy_status| policy_shown(policy_status, leader == Some(name.as_str()))),
        topology: hash.map(short),
        nacked: remote.and_then(|remote| remote.nacked),
    }
}

fn local_counts(service: &LocalService) -> ReadyOfTotal {
    service.counts_by_zone().into_values().map(ready_of_total).fold(ReadyOfTotal::default(), add)
}

fn remote_counts(remote: &RemoteCluster, id: &ServiceId) -> ReadyOfTotal {
    let zones = remote.services.get(id).into_iter().flat_map(|service| service.zones.values());
    zones.map(|zone_state| ready_of_total(zone_state.endpoints)).fold(ReadyOfTotal::default(), add)
}

fn ready_of_total(counts: EndpointCounts) -> ReadyOfTotal {
    ReadyOfTotal { ready: counts.ready.into(), total: counts.total.into() }
}

fn add(a: ReadyOfTotal, b: ReadyOfTotal) -> ReadyOfTotal {
    ReadyOfTotal { ready: a.ready + b.ready, total: a.total + b.total }
}

/// The demand of a cluster's clients as a percentage of its capacity, over the called services whose capacity is known.
fn utilization(usages: &Usages, cluster: &ClusterName) -> Option<u32> {
    let known = usages.values().filter_map(|clusters| clusters.get(cluster));
    let known = known.filter_map(|usage| Some((usage.demand.unwrap_or(0.0), usage.capacity?)));
    let (demand, capacity) = known.fold((0.0, 0.0), |sum, (demand, capacity)| (sum.0 + demand, sum.1 + capacity));
    (capacity > 0.0).then(|| (100.0 * demand / capacity).round() as u32)
}

fn unreachable(Unreachable { address, since, why }: Unreachable) -> UnreachableShown {
    UnreachableShown { address, seconds: since.elapsed().as_secs(), why }
}

/// A gossiped role outlives a failed cluster, so it is shown as leader only while the local Raft state agrees.
fn policy_shown(policy_status: PolicyStanding, leads: bool) -> PolicyOfCluster {
    let role = if policy_status.role == Role::Leader && !leads { Role::Voter } else { policy_status.role };
    PolicyOfCluster { revision: policy_status.revision, role: role_name(role).to_owned() }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Voter => "voter",
        Role::Learner => "learner",
    }
}

/// Formats a hash like [`portolan_topology::topology::Topology::short_hash`].
fn short(hash: u64) -> String {
    format!("{:04x}", hash >> 48)
}

fn milliseconds_since(at: Instant) -> u64 {
    u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX)
}

fn client(state: ClientState) -> ClientShown {
    let subscriptions = state.subscriptions.into_iter();
    ClientShown {
        stream: state.stream,
        node: state.node,
        user_agent: state.user_agent,
        version: state.version,
        address: state.address,
        identity: state.identity,
        locality: state.locality,
        connected_ms: state.connected_ms,
        subscriptions: subscriptions.map(|(kind, it)| (format!("{kind:?}").to_uppercase(), subscription(it))).collect(),
    }
}

fn subscription(state: SubscriptionState) -> SubscriptionShown {
    let word = match state.state {
        SyncState::NotSent => "NOT_SENT",
        SyncState::Synced => "SYNCED",
        SyncState::Stale => "STALE",
        SyncState::Nacked => "NACKED",
    };
    SubscriptionShown {
        names: state.names.iter().map(ToString::to_string).collect(),
        state: word.to_owned(),
        state_ms: state.state_ms,
        sent: state.sent.to_string(),
        accepted: state.accepted.to_string(),
        nack: state.nack.map(|nack| nack.to_string()),
        nack_ms: state.nack_ms,
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;
    use std::sync::Arc;

    use portolan_core::catalog::Demand;
    use portolan_core::catalog::usage::usages;
    use portolan_core::policy::drain::fixtures::inputs;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lagging_cluster_is_not_fresh_and_a_failed_one_is_not_lagging() {
        let inputs = inputs(&["use1-b/b", "usw1-a/d"], &["usw1-a"]);
        let (mut fleet, mut raft) = (Fleet::default(), Progress::default());
        let [lagging, failed]: [ClusterName; 2] = ["use1-b", "usw1-a"].map(|name| name.parse().unwrap());
        for name in [&lagging, &failed] {
            fleet.clusters.entry(name.clone()).or_default().lagging_since = Some(Instant::now());
        }
        raft.no_quorum = true;
        raft.lag.insert("use1-b".to_owned(), 3);
        tokio::time::advance(std::time::Duration::from_secs(12)).await;
        let extension = extension(&fleet, &raft, &inputs);
        assert!(extension.no_quorum);
        assert_eq!((extension.fleet[&lagging].policy_lag, extension.fleet[&failed].policy_lag), (3, 0));
        let shown = |name| other_cluster(&inputs, name, extension.lagging_ms(name), None);
        assert_eq!((shown(&lagging).state, shown(&lagging).heard_ms), (Liveness::Suspect, Some(12_000)));
        assert_eq!((shown(&failed).state, extension.lagging_ms(&failed)), (Liveness::Failed, None));
        assert_eq!(other_cluster(&inputs, &lagging, None, None).state, Liveness::Fresh);
    }

    #[test]
    fn a_cluster_that_last_gossiped_as_leader_is_shown_so_only_while_it_leads() {
        let mut inputs = inputs(&["usw1-a/d"], &["usw1-a"]);
        let name: ClusterName = "usw1-a".parse().unwrap();
        let remote = Arc::make_mut(&mut inputs.remote).clusters.get_mut(&name).unwrap();
        Arc::make_mut(remote).policy = Some(PolicyStanding { revision: 2, role: Role::Leader });
        let role = |leader| other_cluster(&inputs, &name, None, leader).policy.unwrap().role;
        assert_eq!([Some("usw1-a"), Some("use1-a"), None].map(role), ["leader", "voter", "voter"]);
    }

    /// `checkout.shop` has one endpoint of 200 rps in each cluster. The capacity of `cart.shop` is unknown.
    #[test]
    fn a_cluster_is_as_busy_as_its_services_of_known_capacity() {
        let mut inputs = inputs(&["use1-a/a", "use1-b/b"], &[]);
        let rate = |service: &str, rate| ((service.parse().unwrap(), None), rate);
        let demand = Demand::from([rate("checkout.shop", 50.0), rate("cart.shop", 20_000.0)]);
        let shown = |inputs: &Inputs| {
            let usages = usages(inputs, &Default::default(), |_| None);
            ["use1-a", "use1-b"].map(|name| utilization(&usages, &name.parse().unwrap()))
        };
        fn remote(inputs: &mut Inputs) -> &mut RemoteCluster {
            Arc::make_mut(Arc::make_mut(&mut inputs.remote).clusters.get_mut(&"use1-b".parse().unwrap()).unwrap())
        }
        (inputs.demand, remote(&mut inputs).demand) = (Arc::new(demand.clone()), demand);
        assert_eq!(shown(&inputs), [None, None]);

        for service in Arc::make_mut(&mut inputs.local).services.values_mut() {
            Arc::make_mut(service).capacity = NonZeroU32::new(200);
        }
        for zone_state in
            remote(&mut inputs).services.values_mut().flat_map(|it| std::sync::Arc::make_mut(it).zones.values_mut())
        {
            zone_state.capacity = Some(200.0);
        }
        assert_eq!(shown(&inputs), [Some(25), Some(25)]);
        (inputs.demand, remote(&mut inputs).demand) = Default::default();
        assert_eq!(shown(&inputs), [None, None]);
    }
}
