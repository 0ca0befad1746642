//! Finds the services that a drain would strand: those whose ready endpoints are all in drained scopes. Pure.
//!
//! The drained endpoints of such a service keep serving, which defeats the drain. Clients reach their own network
//! directly and other networks through gateways, so a service may be stranded on only some networks. Under
//! `stayWithin`, each cluster's clients have their own destinations. So does a port with a policy of its own.
//!
//! The backend of a route is also subject to the drains and restrictions of the dialed service. A canary is never stranded,
//! because the stable backend takes its calls.
//!
//! An unexported service has clients only in its own cluster, and they can only fail over to its other zones. It can
//! therefore block a drain of a zone, but not a drain of the whole cluster, during which it keeps serving them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;
use portolan_topology::names::{ClusterName, Locality, NetworkName, ServiceId};
use portolan_topology::policy::model::{PolicyObject, PolicySet};
use portolan_topology::policy::{Drain, DrainSpec};
use portolan_topology::service::{Health, LocalServices};
use portolan_topology::topology::Cluster;
use portolan_topology::view::Liveness;

use crate::catalog::call::can_use;
use crate::catalog::call::legs::Ways;
use crate::catalog::model::Inputs;
use crate::catalog::ports;
use crate::policy::PolicyService;

/// Who can call each service, and by which names.
#[derive(Debug, Default)]
pub(crate) struct Callers {
    /// The local services that are exported to other clusters.
    pub(crate) exported: Arc<LocalServices>,
    pub(crate) ways: Ways,
}

impl PolicyService {
    pub(crate) fn callers(&self, inputs: &Inputs) -> Callers {
        let exported = self.exports.borrow().of(&inputs.local);
        Callers { exported, ways: self.catalog.ways() }
    }
}

/// A service that would have no ready endpoints outside the drained scopes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stranded {
    pub(crate) service: ServiceId,
    /// The name of the affected port, unless all ports that get the calls are affected alike.
    pub(crate) port: Option<String>,
    /// The networks of the affected clients. Empty if all clients that had endpoints are affected.
    pub(crate) networks: Vec<NetworkName>,
    /// Under `stayWithin`, the clusters of the affected clients instead.
    pub(crate) clusters: Vec<ClusterName>,
    /// Why they cannot use its endpoints on other networks, in words.
    pub(crate) obstacles: BTreeSet<String>,
}

impl Stranded {
    /// Whether all ports and clients are affected.
    pub(super) fn is_total(&self) -> bool {
        self.port.is_none() && self.networks.is_empty() && self.clusters.is_empty()
    }

    /// The service or its port, in words.
    pub(super) fn subject(&self) -> String {
        self.port.as_ref().map_or_else(|| self.service.to_string(), |port| format!("port {port} of {}", self.service))
    }

    /// The affected clients in words, unless all are affected.
    pub(super) fn clients(&self) -> Option<String> {
        if !self.clusters.is_empty() {
            let clusters: Vec<&str> = self.clusters.iter().map(ClusterName::as_str).collect();
            return Some(format!("for clients in {}, because of `stayWithin`", clusters.join(", ")));
        }
        let networks: Vec<&str> = self.networks.iter().map(NetworkName::as_str).collect();
        (!networks.is_empty()).then(|| format!("for clients on network {}", networks.join(", ")))
    }
}

/// Sorts `all`, and removes repetitions and the parts of a service that is stranded as a whole.
fn distinct(mut all: Vec<Stranded>) -> Vec<Stranded> {
    all.sort();
    all.dedup_by(|next, kept| next == kept || (next.service == kept.service && kept.is_total()));
    all
}

impl fmt::Display for Stranded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.subject())?;
        self.clients().map_or(Ok(()), |clients| write!(f, " ({clients})"))
    }
}

/// The services that `drains`, which are in `after`, would strand at any time from `now` on, and that have endpoints
/// without those drains.
pub(crate) fn stranded(
    inputs: &Inputs,
    callers: &Callers,
    after: &PolicySet,
    drains: &[&Drain],
    now: Timestamp,
) -> Vec<Stranded> {
    // Check end times as well as start times: an end can turn a fully drained cluster into a partly drained one.
    let times = all_drains(after).flat_map(|drain| [drain.spec.start_time, drain.spec.end_time]).flatten();
    let moments: BTreeSet<Timestamp> = times.filter(|at| *at > now).chain([now]).collect();
    distinct(moments.into_iter().flat_map(|at| stranded_at(inputs, callers, after, drains, at)).collect())
}

/// The services that `drains` strand at the time `at`.
pub(crate) fn stranded_at(
    inputs: &Inputs,
    Callers { exported, ways }: &Callers,
    after: &PolicySet,
    drains: &[&Drain],
    at: Timestamp,
) -> Vec<Stranded> {
    let mut stranded = Vec::new();
    if drains.is_empty() {
        return stranded;
    }
    let all: Vec<&Cluster> = inputs.topology.clusters().collect();
    let one_per_network = Vec::from_iter(BTreeMap::from_iter(all.iter().map(|it| (&it.network, *it))).into_values());
    let replaced = |old: &Drain| drains.iter().any(|new| new.name == old.name);
    let old: Vec<&DrainSpec> = all_drains(after).filter(|old| !replaced(old)).map(|drain| &drain.spec).collect();
    let new: Vec<&DrainSpec> = drains.iter().map(|drain| &drain.spec).collect();
    let called = ready_localities(inputs).into_iter().flat_map(|(service, ready)| {
        let by_own_plan = ways.of(&service).into_iter().filter(move |way| way.planned == service);
        by_own_plan.map(move |way| (way, ready.clone()))
    });
    for (way, mut ready) in called {
        let service = way.planned.clone();
        // Until the exports have synced, any service may have clients in other clusters.
        let is_private = exported.synced && !exported.services.contains_key(&service);
        if is_private && is_own_cluster_drained(inputs, after, &service, at) {
            ready.retain(|locality| locality.cluster != inputs.cluster);
        }
        let drained = |locality: &Locality, by: &[&DrainSpec]| {
            by.iter().any(|drain| [&service, &way.dialed].into_iter().any(|name| takes(drain, name, locality, at)))
        };
        let of_port = |port: Option<&str>| {
            let mut policy = way.policy(after, port, at).within(&inputs.topology);
            let numbers = ports::numbers(inputs, &service, port);
            let unmatched_in = way.is_unmatched.then_some(&inputs.cluster);
            let obstacles = inputs.networks.obstacles(&inputs.topology, &service, numbers.clone(), unmatched_in);
            policy.no_gateway = obstacles.keys().cloned().collect();
            let clients = if policy.stay_within.is_some() || !obstacles.is_empty() { &all } else { &one_per_network };
            // For each cluster whose clients have endpoints, whether they keep any under the new drains.
            let keeps = clients.iter().copied().filter_map(|client| {
                let source = Locality { region: client.region.clone(), zone: None, cluster: client.name.clone() };
                let has = |it: &&Locality| can_use(&inputs.topology, &policy, &source, it) && !drained(it, &old);
                let mut has = ready.iter().filter(|it| numbers.contains_key(&it.cluster)).filter(has).peekable();
                has.peek()?;
                Some((client, has.any(|locality| !drained(locality, &new))))
            });
            let (kept, lost): (Vec<_>, Vec<_>) = keeps.partition(|(_, keeps)| *keeps);
            let obstacles =
                obstacles.iter().filter(|((from, _), _)| lost.iter().any(|(client, _)| client.name == *from));
            let obstacles = obstacles.map(|((from, to), obstacle)| obstacle.describe(from, to)).collect();
            let mut found = Stranded {
                service: service.clone(),
                port: None,
                networks: Vec::new(),
                clusters: Vec::new(),
                obstacles,
            };
            if policy.stay_within.is_some() {
                found.clusters = lost.iter().map(|(client, _)| client.name.clone()).collect();
            } else if !kept.is_empty() {
                found.networks =
                    Vec::from_iter(BTreeSet::from_iter(lost.iter().map(|(client, _)| client.network.clone())));
            }
            (!lost.is_empty()).then_some(found)
        };
        let by_port = Vec::from_iter(way.port_names(inputs).into_iter().map(|port| (port, of_port(port))));
        let differ = by_port.windows(2).any(|pair| pair[0].1 != pair[1].1);
        for (port, found) in by_port {
            stranded.extend(found.map(|it| Stranded { port: port.filter(|_| differ).map(str::to_owned), ..it }));
        }
    }
    distinct(stranded)
}

/// The services that a drain names but that no cluster is known to have.
pub(crate) fn unknown_services<'a>(inputs: &Inputs, drain: &'a DrainSpec) -> Vec<&'a ServiceId> {
    let is_known = |service: &ServiceId| {
        inputs.local.services.contains_key(service)
            || inputs.remote.clusters.values().any(|cluster| cluster.services.contains_key(service))
    };
    drain.services.iter().flatten().filter(|service| !is_known(service)).collect()
}

/// The localities in which each known service has ready endpoints.
fn ready_localities(inputs: &Inputs) -> BTreeMap<ServiceId, BTreeSet<Locality>> {
    let mut localities: BTreeMap<ServiceId, BTreeSet<Locality>> = BTreeMap::new();
    let mut add = |service: &ServiceId, locality: Option<Locality>| {
        if let Some(locality) = locality {
            localities.entry(service.clone()).or_default().insert(locality);
        }
    };
    for service in inputs.local.services.values() {
        for (zone, endpoints) in service.endpoints.values().flatten() {
            if endpoints.iter().any(|endpoint| endpoint.health == Health::Ready) {
                add(&service.id, inputs.topology.locality(&inputs.cluster, zone.as_ref()));
            }
        }
    }
    let others = inputs.remote.clusters.values().filter(|cluster| cluster.name != inputs.cluster);
    for cluster in others.filter(|cluster| cluster.liveness != Liveness::Failed) {
        for (id, service) in &cluster.services {
            for (zone, _) in service.zones.iter().filter(|(_, state)| state.endpoints.ready > 0) {
                add(id, inputs.topology.locality(&cluster.name, zone.as_ref()));
            }
        }
    }
    localities
}

fn all_drains(set: &PolicySet) -> impl Iterator<Item = &Drain> {
    set.objects.values().filter_map(|stored| match &stored.object {
        PolicyObject::Drain(drain) => Some(drain),
        PolicyObject::TrafficPolicy(_) => None,
    })
}

/// Whether drains without a `services` list fully drain every zone of the local cluster for `service` at `at`.
fn is_own_cluster_drained(inputs: &Inputs, set: &PolicySet, service: &ServiceId, at: Timestamp) -> bool {
    let zones = inputs.topology.cluster(&inputs.cluster).into_iter().flat_map(|own| &own.zones);
    let mut localities = zones.filter_map(|zone| inputs.topology.locality(&inputs.cluster, Some(zone)));
    let drains = || all_drains(set).map(|drain| &drain.spec).filter(|drain| drain.services.is_none());
    localities.all(|locality| drains().any(|drain| takes(drain, service, &locality, at)))
}

/// Whether `drain` removes 100% of `locality` for `service` at the time `at`.
fn takes(drain: &DrainSpec, service: &ServiceId, locality: &Locality, at: Timestamp) -> bool {
    drain.percent == 100 && drain.is_active(service, at) && drain.scope.contains(locality)
}

#[cfg(test)]
mod tests {
    use portolan_topology::service::Port;

    use super::super::fixtures::{drain, inputs, set};
    use super::*;

    /// The services that `new` would strand together with the drains `in_force`, formatted as `SERVICE (…)`.
    fn left(inputs: &Inputs, exported: &LocalServices, in_force: &[Drain], new: &Drain) -> Vec<String> {
        let all: Vec<Drain> = in_force.iter().chain([new]).cloned().collect();
        let now = Timestamp::from_second(1_000).unwrap();
        let callers = Callers { exported: Arc::new(exported.clone()), ..Callers::default() };
        stranded(inputs, &callers, &set(&all), &[new], now).iter().map(ToString::to_string).collect()
    }

    #[track_caller]
    fn check(ready: &[&str], in_force: &[Drain], new: Drain, wanted: &[&str]) {
        let inputs = inputs(ready, &["usw1-a"]);
        assert_eq!(left(&inputs, &inputs.local, in_force, &new), wanted);
    }

    #[test]
    fn a_service_with_somewhere_left_is_fine() {
        check(&["use1-a/a", "use1-a/b"], &[], drain("zone=a"), &[]);
        check(&["use1-a/a", "use1-b/a"], &[], drain("cluster=use1-a"), &[]);
    }

    #[test]
    fn a_service_is_stranded_when_all_its_ready_localities_are_drained() {
        check(&["use1-a/a"], &[], drain("zone=a"), &["checkout.shop"]);
        check(&["use1-a/a", "use1-b/a", "use1-b/b"], &[], drain("region=us-east"), &["checkout.shop"]);
        check(&["use1-a/a", "use1-b/b"], &[drain("zone=b")], drain("zone=a"), &["checkout.shop"]);
    }

    #[test]
    fn what_stay_within_excludes_is_nowhere_to_go() {
        let mut inputs = inputs(&["use1-a/a", "use1-b/b", "usw1-a/d"], &[]);
        let us = ["us-east", "us-west"].map(|region| (region.parse().unwrap(), "us".to_owned()));
        std::sync::Arc::make_mut(&mut inputs.topology).boundaries = us.into();
        for (value, scope, clients) in [
            ("Cluster", "cluster=use1-a", Some("use1-a")),
            ("Region", "cluster=use1-a", None),
            ("Region", "region=us-east", Some("use1-a, use1-b")),
            ("Boundary", "region=us-east", None),
        ] {
            let text = format!(
                "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: p, namespace: shop}}, \
                 spec: {{targetRefs: [{{kind: Namespace, name: shop}}], stayWithin: {value}}}}}"
            );
            let (new, objects) = (drain(scope), portolan_topology::policy::model::parse("p", &text, None).unwrap());
            let after = crate::policy::preview::with_objects(&set(std::slice::from_ref(&new)), &objects);
            let left = stranded(&inputs, &Callers::default(), &after, &[&new], Timestamp::UNIX_EPOCH);
            let wanted = clients.map(|it| format!("checkout.shop (for clients in {it}, because of `stayWithin`)"));
            assert_eq!(left.first().map(ToString::to_string), wanted, "{value} {scope}");
        }
    }

    /// What a drain of `scope` strands. checkout.shop has the ports `grpc` and `admin` in `use1-a` and `usw1-a`, and each
    /// of `policies` is the port that it targets, if any, and its fields.
    fn left_under(policies: &[(Option<&str>, &str)], scope: &str) -> Vec<String> {
        let mut inputs = inputs(&["use1-a/a", "usw1-a/d"], &[]);
        let ports = [(80, "grpc"), (90, "admin")].map(|(number, name)| Port { number, name: Some(name.to_owned()) });
        for service in Arc::make_mut(&mut inputs.local).services.values_mut() {
            Arc::make_mut(service).ports = ports.to_vec();
        }
        for cluster in Arc::make_mut(&mut inputs.remote).clusters.values_mut() {
            Arc::make_mut(cluster)
                .services
                .values_mut()
                .for_each(|service| Arc::make_mut(service).ports = ports.to_vec());
        }
        let objects = policies.iter().enumerate().flat_map(|(index, (port, fields))| {
            let section = port.map(|port| format!(", sectionName: {port}")).unwrap_or_default();
            let text = format!(
                "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: p{index}, namespace: shop}}, \
                 spec: {{targetRefs: [{{kind: Service, name: checkout{section}}}], {fields}}}}}"
            );
            portolan_topology::policy::model::parse("p", &text, None).unwrap()
        });
        let new = drain(scope);
        let after = crate::policy::preview::with_objects(&set(std::slice::from_ref(&new)), &Vec::from_iter(objects));
        let left = stranded(&inputs, &Callers::default(), &after, &[&new], Timestamp::UNIX_EPOCH);
        left.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_restriction_of_one_port_counts() {
        let (east, stays) = ("locality: {allowedRegions: [us-east]}", "stayWithin: Region");
        assert_eq!(left_under(&[(Some("admin"), east)], "region=us-east"), ["port admin of checkout.shop"]);
        assert_eq!(left_under(&[(Some("admin"), east)], "region=us-west"), [""; 0]);
        assert_eq!(left_under(&[(Some("missing"), east)], "region=us-east"), [""; 0]);
        assert_eq!(left_under(&[(None, east), (Some("admin"), "timeout: 1s")], "region=us-east"), ["checkout.shop"]);
        assert_eq!(
            left_under(&[(Some("admin"), stays), (Some("grpc"), east)], "region=us-east"),
            [
                "port admin of checkout.shop (for clients in use1-a, use1-b, because of `stayWithin`)",
                "port grpc of checkout.shop"
            ]
        );
    }

    #[test]
    fn a_cluster_without_the_port_is_nowhere_to_go() {
        let mut inputs = inputs(&["use1-a/a", "usw1-a/d"], &[]);
        let ports = [(80, "grpc"), (90, "admin")].map(|(number, name)| Port { number, name: Some(name.to_owned()) });
        for service in Arc::make_mut(&mut inputs.local).services.values_mut() {
            Arc::make_mut(service).ports = ports.to_vec();
        }
        assert_eq!(left(&inputs, &inputs.local, &[], &drain("region=us-east")), ["port admin of checkout.shop"]);
        assert_eq!(left(&inputs, &inputs.local, &[], &drain("region=us-west")), [""; 0]);
    }

    #[test]
    fn a_failed_cluster_is_nowhere_to_go() {
        check(&["use1-a/a", "usw1-a/d"], &[], drain("zone=a"), &["checkout.shop"]);
    }

    #[test]
    fn another_network_without_a_gateway_is_nowhere_to_go_for_the_clients_of_this_one() {
        check(&["use1-a/a", "euw1-a/c"], &[], drain("zone=a"), &["checkout.shop (for clients on network us)"]);
    }

    #[test]
    fn what_does_not_concern_a_service_does_not_count() {
        check(&["use1-a/a"], &[], drain("zone=b"), &[]);
        check(&["use1-a/a"], &[drain("zone=a")], drain("zone=b"), &[]);
        let other = DrainSpec { services: Some(vec!["cart.shop".parse().unwrap()]), ..drain("zone=a").spec };
        check(&["use1-a/a"], &[], Drain { name: "x".to_owned(), spec: other }, &[]);
        let half = DrainSpec { percent: 50, ..drain("zone=a").spec };
        check(&["use1-a/a"], &[], Drain { name: "x".to_owned(), spec: half }, &[]);
        let over = DrainSpec { end_time: Some(Timestamp::from_second(999).unwrap()), ..drain("zone=b").spec };
        let over = Drain { name: "over".to_owned(), spec: over };
        check(&["use1-a/a", "use1-b/b"], &[over], drain("zone=a"), &[]);
    }

    #[test]
    fn only_drains_that_are_in_force_at_one_time_add_up() {
        let at = |second| Some(Timestamp::from_second(second).unwrap());
        let during = |scope, start, end| {
            let spec = DrainSpec { start_time: at(start), end_time: at(end), ..drain(scope).spec };
            Drain { spec, ..drain(scope) }
        };
        let (both, later) = (&["use1-a/a", "use1-b/b"], &[during("zone=b", 2_000, 3_000)]);
        check(both, later, during("zone=a", 3_000, 4_000), &[]);
        check(both, later, during("zone=a", 1_500, 2_000), &[]);
        check(both, later, during("zone=a", 2_999, 4_000), &["checkout.shop"]);
        check(both, later, drain("zone=a"), &["checkout.shop"]);
    }

    #[test]
    fn what_is_not_exported_holds_up_a_drain_of_a_zone_but_none_of_its_whole_cluster() {
        let nothing = LocalServices { synced: true, ..LocalServices::default() };
        let check = |ready: &[&str], in_force: &[Drain], new: Drain, wanted: &[&str]| {
            let left = left(&inputs(ready, &[]), &nothing, in_force, &new);
            assert_eq!(left, wanted, "{}", new.spec.scope);
        };
        check(&["use1-a/a"], &[], drain("cluster=use1-a"), &[]);
        check(&["use1-a/a"], &[], drain("region=us-east"), &[]);
        check(&["use1-a/a"], &[drain("zone=b")], drain("zone=a"), &[]);
        check(&["use1-a/a"], &[], drain("zone=a"), &["checkout.shop"]);
        // After the drain of zone b ends, only zone a is drained.
        let end_time = Some(Timestamp::from_second(2_000).unwrap());
        let until = Drain { spec: DrainSpec { end_time, ..drain("zone=b").spec }, ..drain("zone=b") };
        check(&["use1-a/a"], &[until], drain("zone=a"), &["checkout.shop"]);
        // A drain of only this service leaves its clients in the cluster.
        let services = Some(vec!["checkout.shop".parse().unwrap()]);
        let named = DrainSpec { services, ..drain("cluster=use1-a").spec };
        check(&["use1-a/a"], &[], Drain { name: "x".to_owned(), spec: named }, &["checkout.shop"]);
        // Another cluster exports a service of the same name, so it may have clients everywhere.
        check(&["use1-a/a", "use1-b/b"], &[], drain("region=us-east"), &["checkout.shop"]);
    }

    #[test]
    fn until_the_exports_are_read_every_service_counts_as_exported() {
        let left = left(&inputs(&["use1-a/a"], &[]), &LocalServices::default(), &[], &drain("cluster=use1-a"));
        assert_eq!(left, ["checkout.shop"]);
    }

    #[test]
    fn a_stronger_drain_of_the_same_scope_is_evaluated_again() {
        check(&["use1-a/a"], &[drain("zone=a")], drain("zone=a"), &["checkout.shop"]);
    }

    #[test]
    fn services_that_no_cluster_reports_are_named() {
        let services = ["checkout.shop", "chekout.shop"].map(|name| name.parse().unwrap());
        let spec = DrainSpec { services: Some(services.into()), ..drain("zone=a").spec };
        let inputs = inputs(&["use1-a/a"], &[]);
        assert_eq!(unknown_services(&inputs, &spec), [&"chekout.shop".parse().unwrap()]);
    }
}
