//! The xDS resources of one channel, as a gRPC library keeps them, or those of an ingress gateway with one route. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::core::v3::address::Address;
use envoy_types::pb::envoy::config::core::v3::socket_address::PortSpecifier;
use envoy_types::pb::envoy::config::core::v3::{Address as XdsAddress, HealthStatus, Locality as XdsLocality};
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterLoadAssignment, LbEndpoint};
use envoy_types::pb::envoy::config::listener::v3::{Listener, filter};
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::{RouteAction, RouteConfiguration};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::HttpConnectionManager;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_connection_manager::RouteSpecifier;
use prost::Message;

use super::xds::{Names, Update, WILDCARD};
use crate::history::Locality;

pub const TYPES: [&str; 4] = [
    "type.googleapis.com/envoy.config.listener.v3.Listener",
    "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
    "type.googleapis.com/envoy.config.cluster.v3.Cluster",
    "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
];

/// One cluster of a route.
#[derive(Debug, Clone, PartialEq)]
pub struct Backend {
    pub share: f64,
    pub cluster: String,
    pub eds_name: String,
    pub groups: Vec<Group>,
    /// How often a failed call is repeated.
    pub retries: u32,
}

/// One locality of an assignment.
#[derive(Debug, Clone, PartialEq)]
pub struct Group {
    pub name: XdsLocality,
    pub locality: Locality,
    pub priority: u32,
    pub weight: f64,
    pub healthy: Vec<SocketAddr>,
    /// The fraction of calls that its assignment does not drop.
    pub kept: f64,
}

#[derive(Default)]
pub struct Resources {
    listener: Option<RouteSpecifier>,
    routes: BTreeMap<String, RouteConfiguration>,
    /// The name of each cluster's assignment. `None` if the cluster was deleted.
    clusters: BTreeMap<String, Option<String>>,
    assignments: BTreeMap<String, Vec<Group>>,
}

impl Resources {
    pub fn accept(&mut self, response: &Update) {
        let removed = response.removed.iter().cloned();
        match response.kind {
            0 => {
                let is_deleted = self.listener.is_some() || removed.len() > 0;
                let deleted = is_deleted.then(|| RouteSpecifier::RouteConfig(RouteConfiguration::default()));
                self.listener = decoded(response).next().map(routes_of).or(deleted);
            }
            1 => {
                self.routes.extend(removed.map(|name| (name, RouteConfiguration::default())));
                self.routes.extend(decoded::<RouteConfiguration>(response).map(|it| (it.name.clone(), it)));
            }
            2 => {
                self.clusters.values_mut().for_each(|cluster| *cluster = None);
                self.clusters.extend(removed.map(|name| (name, None)));
                for cluster in decoded::<Cluster>(response) {
                    let name = Some(cluster.eds_cluster_config.unwrap().service_name).filter(|name| !name.is_empty());
                    self.clusters.insert(cluster.name.clone(), name.or(Some(cluster.name)));
                }
            }
            _ => self.assignments.extend(removed.map(|name| (name, Vec::new())).chain(decoded(response).map(groups))),
        }
    }

    /// The names to subscribe to, by index into [`TYPES`]. Forgets all other resources. A gateway dials [`WILDCARD`].
    pub fn subscriptions(&mut self, dialed: &str) -> Names {
        let routes: BTreeSet<_> = match &self.listener {
            Some(RouteSpecifier::Rds(rds)) => [rds.route_config_name.clone()].into(),
            _ => BTreeSet::new(),
        };
        let clusters: BTreeSet<_> = self.split().into_iter().flatten().map(|(name, _)| name).collect();
        self.routes.retain(|name, _| routes.contains(name));
        let is_gateway = dialed == WILDCARD;
        self.clusters.retain(|name, it| clusters.contains(name) || (is_gateway && it.is_some()));
        let assignments: BTreeSet<_> = self.clusters.values().flatten().cloned().collect();
        self.assignments.retain(|name, _| assignments.contains(name));
        [
            [dialed.to_owned()].into(),
            routes,
            if is_gateway { [WILDCARD.to_owned()].into() } else { clusters },
            assignments,
        ]
    }

    /// The backends of calls, or `None` while a resource is missing. gRPC keeps its last configuration until then.
    pub fn backends(&self) -> Option<Vec<Backend>> {
        let split = self.split()?;
        let sum: u32 = split.iter().map(|(_, weight)| weight).sum();
        let policy = self.action()?.and_then(|action| action.retry_policy.as_ref());
        let retries = policy.filter(|it| it.retry_on.contains("unavailable")).and_then(|it| it.num_retries);
        let retries = retries.map_or(0, |it| it.value);
        let backend = |(cluster, weight): (String, u32)| {
            let eds_name = self.clusters.get(&cluster)?.clone();
            let groups = eds_name.as_ref().map_or(Some(Vec::new()), |name| self.assignments.get(name).cloned())?;
            let share = f64::from(weight) / f64::from(sum);
            Some(Backend { share, cluster, eds_name: eds_name.unwrap_or_default(), groups, retries })
        };
        split.into_iter().map(backend).collect()
    }

    /// What the route does, once it is known. Histories have only routes that match every call.
    fn action(&self) -> Option<Option<&RouteAction>> {
        let routes = match self.listener.as_ref()? {
            RouteSpecifier::Rds(rds) => self.routes.get(&rds.route_config_name)?,
            RouteSpecifier::RouteConfig(routes) => routes,
            RouteSpecifier::ScopedRoutes(_) => panic!("gRPC rejects scoped routes"),
        };
        let route = routes.virtual_hosts.iter().flat_map(|host| &host.routes).next();
        Some(if let Some(Action::Route(action)) = route.and_then(|it| it.action.as_ref()) {
            Some(action)
        } else {
            None
        })
    }

    /// The clusters of the route, with their weights.
    fn split(&self) -> Option<Vec<(String, u32)>> {
        let Some(action) = self.action()? else { return Some(Vec::new()) };
        let mut split = match action.cluster_specifier.as_ref()? {
            ClusterSpecifier::Cluster(name) => vec![(name.clone(), 1)],
            ClusterSpecifier::WeightedClusters(weighted) => {
                weighted.clusters.iter().map(|it| (it.name.clone(), it.weight.map_or(0, |it| it.value))).collect()
            }
            other => panic!("gRPC rejects {other:?}"),
        };
        split.retain(|(_, weight)| *weight > 0);
        Some(split)
    }
}

/// The routes of gRPC's kind of listener, or of Envoy's.
pub fn routes_of(mut listener: Listener) -> RouteSpecifier {
    let manager = listener.api_listener.and_then(|it| it.api_listener).unwrap_or_else(|| {
        let filter = listener.filter_chains.swap_remove(0).filters.swap_remove(0);
        let Some(filter::ConfigType::TypedConfig(any)) = filter.config_type else { panic!("{}", filter.name) };
        any
    });
    HttpConnectionManager::decode(&*manager.value).unwrap().route_specifier.unwrap()
}

pub fn decoded<M: Message + Default>(response: &Update) -> impl Iterator<Item = M> {
    response.resources.iter().map(|any| M::decode(&*any.value).unwrap())
}

/// Panics at an assignment that gRPC would NACK.
pub fn groups(assignment: ClusterLoadAssignment) -> (String, Vec<Group>) {
    let drops = assignment.policy.iter().flat_map(|policy| &policy.drop_overloads);
    let kept = drops
        .filter_map(|it| it.drop_percentage)
        .map(|it| 1.0 - f64::from(it.numerator) / [1e2, 1e4, 1e6][it.denominator as usize]);
    let kept = kept.product();
    let groups = Vec::from_iter(assignment.endpoints.iter().map(|group| {
        let name = group.locality.clone().unwrap();
        let healthy = group.lb_endpoints.iter().filter(|endpoint| endpoint.health_status() == HealthStatus::Healthy);
        Group {
            locality: Locality::parse(&name.region, &name.zone, &name.sub_zone)
                .unwrap_or_else(|| panic!("no such {name:?}")),
            name,
            priority: group.priority,
            weight: group.load_balancing_weight.map_or(0.0, |weight| weight.value.into()),
            healthy: healthy.map(address).collect(),
            kept,
        }
    }));
    let addresses = Vec::from_iter(assignment.endpoints.iter().flat_map(|group| &group.lb_endpoints).map(address));
    let priorities = BTreeSet::from_iter(groups.iter().map(|group| group.priority));
    let is_valid = BTreeSet::from_iter(&addresses).len() == addresses.len()
        && BTreeSet::from_iter(groups.iter().map(|group| (group.locality, &group.name.region))).len() == groups.len()
        && (0..).zip(priorities).all(|(index, priority)| index == priority);
    assert!(is_valid, "{} repeats an address or a locality, or skips a priority: {groups:?}", assignment.cluster_name);
    (assignment.cluster_name, groups)
}

fn address(endpoint: &LbEndpoint) -> SocketAddr {
    let Some(HostIdentifier::Endpoint(endpoint)) = &endpoint.host_identifier else { panic!("{endpoint:?}") };
    socket(endpoint.address.as_ref())
}

pub fn socket(address: Option<&XdsAddress>) -> SocketAddr {
    let Some(Address::SocketAddress(socket)) = address.and_then(|it| it.address.as_ref()) else {
        panic!("{address:?}")
    };
    let Some(PortSpecifier::PortValue(port)) = socket.port_specifier else { panic!("{socket:?}") };
    SocketAddr::new(socket.address.parse().unwrap(), port.try_into().unwrap())
}
