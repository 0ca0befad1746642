//! Converts a cluster's gossiped state into the snapshot that the rest of the control plane reads. Pure.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::changes::put;
use portolan_topology::names::{ClusterName, ServiceId, ZoneName};
use portolan_topology::pool::Pool;
use portolan_topology::service::{EndpointCounts, Export, ExportedPort, Port};
use portolan_topology::view::Liveness;
use tokio::time::Instant;

use crate::fleet::Build;
use crate::gossip::key::Key;
use crate::gossip::state::GossipState;
use crate::model::{Demand, Fact, PolicyStanding, RemoteService, Role};
use crate::proto;
use crate::proto::value::Body;
use crate::remote_state::RemoteCluster;

/// A cluster with the services and demand that it had `before`, and everything else up to date.
pub(crate) fn cluster(
    name: &ClusterName,
    before: Option<RemoteCluster>,
    gossip: &GossipState,
    liveness: Liveness,
    heard: Option<Instant>,
) -> RemoteCluster {
    let (version, about) = (gossip.version(), about(gossip));
    let about = about.as_ref();
    let (services, demand) = before.map(|before| (before.services, before.demand)).unwrap_or_default();
    RemoteCluster {
        name: name.clone(),
        liveness,
        heard,
        complete: gossip.complete(),
        version: (version.epoch, version.sequence),
        topology_hash: about.map(|about| about.topology_hash),
        policy: about.and_then(|about| policy(about.policy.as_ref()?)),
        services,
        demand,
        nacked: about.and_then(|about| about.nacked),
    }
}

/// Updates the service `id` of `cluster`, and returns whether it differs.
pub(crate) fn update_service(
    cluster: &mut RemoteCluster,
    id: &ServiceId,
    gossip: &GossipState,
    pool: &mut Pool<RemoteService>,
    now: Instant,
) -> bool {
    let before = cluster.services.get(id);
    let zones = gossip.counts(id).map(|(zone, _, counts)| {
        let state = zone_state(&counts, before.and_then(|before| before.zones.get(&zone)), now);
        (zone, state)
    });
    // Endpoint counts without ports belong to a service whose ports have not arrived yet.
    let service = match gossip.get(&Key::Ports(id.clone())) {
        Some(Body::Ports(published)) => Some(RemoteService {
            ports: ports(&published),
            zones: zones.collect(),
            export: published.export.as_ref().map(export),
        }),
        _ => None,
    };
    let mut service = service.filter(|service| !service.ports.is_empty()).map(Arc::new);
    service.iter_mut().for_each(|service| pool.share(hash(service), service));
    let differs = before != service.as_ref();
    put(&mut cluster.services, id.clone(), service);
    differs
}

fn hash(service: &RemoteService) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&service.ports, &service.export).hash(&mut hasher);
    for (zone, Fact { endpoints, capacity, recovering }) in &service.zones {
        (zone, endpoints.total, endpoints.ready_weight, capacity.map(f64::to_bits), recovering).hash(&mut hasher);
    }
    hasher.finish()
}

/// Updates the demand of `cluster` for the service `id`, and returns whether it differs.
pub(crate) fn update_demand(cluster: &mut RemoteCluster, id: &ServiceId, gossip: &GossipState) -> bool {
    let demand = gossip.demand(id).filter(|(_, rate)| rate.is_finite());
    replace_rates(&mut cluster.demand, id, demand.map(|(zone, rate)| (zone, rate.max(0.0))).collect())
}

/// The demand for one service, by source zone.
type Rates = Vec<(Option<ZoneName>, f64)>;

pub(crate) fn rates(demand: &Demand, id: &ServiceId) -> Rates {
    let own = demand.range((id.clone(), None)..).take_while(|((of, _), _)| of == id);
    own.map(|((_, zone), rate)| (zone.clone(), *rate)).collect()
}

/// Returns whether the `new` rates differ.
pub(crate) fn replace_rates(demand: &mut Demand, id: &ServiceId, new: Rates) -> bool {
    let before = rates(demand, id);
    let differs = before != new;
    before.into_iter().for_each(|(zone, _)| _ = demand.remove(&(id.clone(), zone)));
    demand.extend(new.into_iter().map(|(zone, rate)| ((id.clone(), zone), rate)));
    differs
}

/// Every service that `gossip` or `cluster` mention.
pub(crate) fn all_services(cluster: &RemoteCluster, gossip: &GossipState) -> BTreeSet<ServiceId> {
    let listed = cluster.services.keys().chain(cluster.demand.keys().map(|(service, _)| service));
    listed.chain(gossip.services()).cloned().collect()
}

fn about(gossip: &GossipState) -> Option<proto::About> {
    let Body::About(about) = gossip.get(&Key::About)? else { return None };
    Some(about)
}

/// The build that the cluster advertises, once its description of itself has arrived.
pub(crate) fn build(gossip: &GossipState) -> Option<Build> {
    about(gossip).map(|about| Build::from_proto(about.build))
}

/// Whether the cluster reports that it cannot serve.
pub(crate) fn reports_failure(gossip: &GossipState) -> bool {
    about(gossip).is_some_and(|about| about.failed)
}

/// Whether the cluster is known to have neither endpoints nor demand.
pub(crate) fn is_empty(gossip: &GossipState) -> bool {
    let is_unused = |id| gossip.counts(id).all(|(.., it)| it.total == 0) && gossip.demand(id).all(|(_, it)| it <= 0.0);
    gossip.complete() && gossip.services().all(is_unused)
}

fn zone_state(counts: &proto::Counts, before: Option<&Fact>, now: Instant) -> Fact {
    let proto::Counts { total, ready, draining, ready_weight, capacity, recovering_millis } = *counts;
    // Clamp impossible counts: ready and draining endpoints cannot exceed the total.
    let ready = ready.min(total);
    let endpoints = EndpointCounts { total, ready, draining: draining.min(total - ready), ready_weight };
    let recovering = recovering_millis.and_then(|age| {
        // The age is as of publication, so keep the recovery's start time while the counts are unchanged.
        let same = before.filter(|before| before.endpoints == endpoints);
        same.and_then(|same| same.recovering).or_else(|| now.checked_sub(Duration::from_millis(age)))
    });
    Fact { endpoints, capacity: capacity.filter(|capacity| capacity.is_finite() && *capacity >= 0.0), recovering }
}

fn ports(ports: &proto::Ports) -> Vec<Port> {
    let port = |port: &proto::Port| Some(Port { number: u16::try_from(port.number).ok()?, name: port.name.clone() });
    ports.ports.iter().filter_map(port).collect()
}

fn export(export: &proto::Export) -> Export {
    let port = |port: &proto::ExportedPort| {
        let number = u16::try_from(port.number).ok()?;
        let (name, protocol, app_protocol) = (port.name.clone(), port.protocol.clone(), port.app_protocol.clone());
        Some(ExportedPort { number, name, protocol, app_protocol })
    };
    Export {
        since: export.since_seconds,
        headless: export.headless,
        affinity: export.affinity_seconds,
        ports: export.ports.iter().filter_map(port).collect(),
    }
}

fn policy(policy: &proto::Policy) -> Option<PolicyStanding> {
    let role = match policy.role() {
        proto::Role::Leader => Role::Leader,
        proto::Role::Voter => Role::Voter,
        proto::Role::Learner => Role::Learner,
        // A role from a newer version.
        proto::Role::Unspecified => return None,
    };
    Some(PolicyStanding { revision: policy.revision, role })
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::gossip::publish::Publisher;
    use crate::gossip::state::Incoming;
    use crate::model::Local;

    /// What the others see of a cluster whose `about` passed through `on_the_way`.
    fn seen(local: &Local, on_the_way: impl Fn(&mut proto::About)) -> RemoteCluster {
        let mut gossip = GossipState::default();
        for outgoing in Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 }).update(local) {
            let mut value = outgoing.value;
            if let Some(Body::About(about)) = &mut value.body {
                on_the_way(about);
            }
            let raw = value.encode_to_vec();
            let value = proto::Value::decode(raw.as_slice()).unwrap();
            gossip.apply(Incoming { key: outgoing.key, value, raw: raw.into() });
        }
        cluster(&"a".parse().unwrap(), None, &gossip, Liveness::Fresh, None)
    }

    #[test]
    fn a_recovery_keeps_ageing_while_its_counts_are_unchanged() {
        let start = Instant::now() + Duration::from_secs(60);
        let at = |seconds| start + Duration::from_secs(seconds);
        let back = |ready, age: Option<u64>, before: Option<&Fact>, now| {
            let recovering_millis = age.map(|age| age * 1000);
            zone_state(&proto::Counts { total: 9, ready, recovering_millis, ..proto::Counts::default() }, before, now)
        };
        let first = back(1, Some(10), None, at(0));
        assert_eq!(first.recovering, start.checked_sub(Duration::from_secs(10)));
        assert_eq!(back(1, Some(10), Some(&first), at(30)), first);
        assert_eq!(back(2, Some(45), Some(&first), at(35)).recovering, first.recovering);
        assert_eq!(back(2, Some(5), Some(&first), at(35)).recovering, Some(at(30)), "it was lost again");
        assert_eq!(back(1, None, Some(&first), at(90)).recovering, None);
    }

    #[test]
    fn a_clusters_own_fields_arrive() {
        let policy = PolicyStanding { revision: 42, role: Role::Voter };
        let local = Local { topology_hash: 7, policy: Some(policy), nacked: 3, ..Local::default() };
        let seen = seen(&local, |_| {});
        assert_eq!((seen.topology_hash, seen.policy, seen.nacked), (Some(7), Some(policy), Some(3)));
    }

    #[test]
    fn a_peer_that_advertises_no_build_is_the_first_release() {
        let mut gossip = GossipState::default();
        assert_eq!(build(&gossip), None);
        for outgoing in Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 }).update(&Local::default()) {
            gossip.apply(Incoming {
                key: outgoing.key,
                raw: outgoing.value.encode_to_vec().into(),
                value: outgoing.value,
            });
        }
        assert_eq!(build(&gossip), Some(Build { versions: ["0.1.0".to_owned()].into(), features: [].into() }));
    }

    #[test]
    fn the_nack_count_of_an_older_peer_is_unknown() {
        let local = Local { topology_hash: 7, nacked: 3, ..Local::default() };
        let seen = seen(&local, |about| about.nacked = None);
        assert_eq!((seen.topology_hash, seen.nacked), (Some(7), None));
    }
}
