//! A client that follows routes to clusters and endpoints, and works out where its calls would go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::core::v3::address::Address;
use envoy_types::pb::envoy::config::core::v3::{HealthStatus, Locality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterLoadAssignment, ClusterStats, LbEndpoint, LocalityLbEndpoints, UpstreamLocalityStats,
};
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::{RouteAction, RouteConfiguration};
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DiscoveryRequest, DiscoveryResponse};
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use portolan_controlplane::Running;
use portolan_controlplane::resources::Kind;
use prost::Message;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use crate::common::LIMIT;

pub(super) struct Client {
    node: Node,
    requests: mpsc::UnboundedSender<DiscoveryRequest>,
    responses: Streaming<DiscoveryResponse>,
    /// The latest request of each kind.
    sent: BTreeMap<Kind, DiscoveryRequest>,
    /// Whether it has its clusters already, and asks for no others.
    is_static: bool,
    pub(super) rules: Vec<RouteAction>,
    pub(super) clusters: BTreeMap<String, Cluster>,
    assignments: BTreeMap<String, ClusterLoadAssignment>,
}

impl Client {
    /// A client in zone `e1` that dials `name`. `declared` are the clusters in its bootstrap.
    pub(super) async fn dial(running: &Running, agent: &str, name: &str, declared: &[&str]) -> Self {
        let address = format!("http://{}", running.addresses().xds);
        let mut client = AggregatedDiscoveryServiceClient::connect(address).await.unwrap();
        let locality = Some(Locality { zone: "e1".into(), ..Locality::default() });
        let node = Node { id: "test".into(), user_agent_name: agent.into(), locality, ..Node::default() };
        let (requests, outgoing) = mpsc::unbounded_channel();
        let mut sent = BTreeMap::new();
        for (kind, names) in [(Kind::Eds, declared), (Kind::Rds, &[name])].into_iter().filter(|it| !it.1.is_empty()) {
            let first = request(&node, kind, names.iter().map(|name| (*name).to_owned()).collect());
            requests.send(first.clone()).unwrap();
            sent.insert(kind, first);
        }
        let responses = client.stream_aggregated_resources(UnboundedReceiverStream::new(outgoing)).await;
        let (responses, is_static) = (responses.unwrap().into_inner(), !declared.is_empty());
        let (rules, clusters, assignments) = Default::default();
        Self { node, requests, responses, sent, is_static, rules, clusters, assignments }
    }

    /// Waits until each rule's calls go as `expected`: percentages by the last byte of the pod's address, or `fail`.
    pub(super) async fn expect(&mut self, expected: &[&str]) {
        self.until(&format!("{expected:?}"), |client| client.calls().is_some_and(|calls| calls == expected)).await;
    }

    pub(super) async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        while !holds(self) {
            let Ok(response) = tokio::time::timeout(LIMIT, self.responses.message()).await else {
                panic!("expected {what}, but calls go {:?} to {:?}", self.calls(), self.clusters.keys());
            };
            self.take(response.unwrap().unwrap());
        }
    }

    fn take(&mut self, response: DiscoveryResponse) {
        let kind = Kind::of_type_url(&response.type_url).unwrap();
        for bytes in response.resources.iter().map(|resource| resource.value.as_slice()) {
            match kind {
                Kind::Rds => {
                    let routes = RouteConfiguration::decode(bytes).unwrap().virtual_hosts.remove(0).routes;
                    let forwarding = |action| if let Some(Action::Route(it)) = action { Some(it) } else { None };
                    self.rules = routes.into_iter().map(|route| route.action).filter_map(forwarding).collect();
                }
                Kind::Cds => {
                    let cluster = Cluster::decode(bytes).unwrap();
                    assert_eq!(cluster.eds_cluster_config.as_ref().unwrap().service_name, cluster.name);
                    self.clusters.insert(cluster.name.clone(), cluster);
                }
                _ => {
                    let assignment = ClusterLoadAssignment::decode(bytes).unwrap();
                    self.assignments.insert(assignment.cluster_name.clone(), assignment);
                }
            }
        }
        let ack = self.sent.get_mut(&kind).unwrap();
        (ack.version_info, ack.response_nonce) = (response.version_info, response.nonce);
        self.requests.send(ack.clone()).unwrap();
        if kind == Kind::Rds && !self.is_static {
            let names: BTreeSet<String> = self.rules.iter().flat_map(split).map(|(name, _)| name).collect();
            self.clusters.retain(|name, _| names.contains(name));
            self.assignments.retain(|name, _| names.contains(name));
            for kind in [Kind::Cds, Kind::Eds] {
                let next = self.sent.entry(kind).or_insert_with(|| request(&self.node, kind, Vec::new()));
                next.resource_names = names.iter().cloned().collect();
                self.requests.send(next.clone()).unwrap();
            }
        }
    }

    /// Reports 100 calls a second for each rule, until the result is dropped. That sets the streams which are open in `e1`.
    pub(super) async fn call(mut self, running: &Running, open: u64) -> watch::Sender<u64> {
        self.until("endpoints", |client| client.calls().is_some_and(|calls| !calls.is_empty())).await;
        let address = format!("http://{}", running.addresses().xds);
        let mut service = LoadReportingServiceClient::connect(address).await.unwrap();
        let ((reports, outgoing), (sender, open)) = (mpsc::unbounded_channel(), watch::channel(open));
        reports.send(LoadStatsRequest { node: Some(self.node.clone()), cluster_stats: Vec::new() }).unwrap();
        let stream = service.stream_load_stats(UnboundedReceiverStream::new(outgoing)).await.unwrap();
        tokio::spawn(async move {
            let (_stream, mut seconds) = (stream, tokio::time::interval(Duration::from_secs(1)));
            while open.has_changed().is_ok() {
                tokio::select! {
                    Ok(Some(response)) = self.responses.message() => self.take(response),
                    _ = seconds.tick() => {
                        let cluster_stats = self.second(*open.borrow());
                        // The control plane may stop first.
                        let _ = reports.send(LoadStatsRequest { node: None, cluster_stats });
                    }
                }
            }
        });
        sender
    }

    /// The load report of one second.
    fn second(&self, open: u64) -> Vec<ClusterStats> {
        let mut all = Vec::new();
        for clusters in self.rules.iter().map(split) {
            let sum: f64 = clusters.iter().map(|(_, weight)| weight).sum();
            for (cluster_name, weight) in clusters {
                let Some(assignment) = self.assignments.get(&cluster_name) else { continue };
                let calls = in_use(assignment)
                    .into_iter()
                    .map(|(it, share)| (it.locality.clone(), (100.0 * share * weight / sum).round() as u64, 0));
                let home = Locality { region: "east".into(), zone: "e1".into(), sub_zone: super::EAST.into() };
                let stats = calls.chain([(Some(home), 0, open)]).filter(|(_, calls, open)| calls + open > 0);
                let stats = stats.map(|(locality, calls, open)| UpstreamLocalityStats {
                    locality,
                    total_issued_requests: calls,
                    total_successful_requests: calls,
                    total_requests_in_progress: open,
                    ..Default::default()
                });
                all.push(ClusterStats { cluster_name, upstream_locality_stats: stats.collect(), ..Default::default() });
            }
        }
        all
    }

    /// `None` while an assignment is missing.
    fn calls(&self) -> Option<Vec<String>> {
        let of_rule = |rule| {
            let (clusters, mut shares) = (split(rule), BTreeMap::<String, f64>::new());
            let sum: f64 = clusters.iter().map(|(_, weight)| weight).sum();
            for (name, weight) in clusters {
                for (pod, share) in destinations(self.assignments.get(&name)?) {
                    *shares.entry(pod).or_default() += 100.0 * share * weight / sum;
                }
            }
            Some(Vec::from_iter(shares.iter().map(|(pod, percent)| format!("{pod}={percent:.0}"))).join(" "))
        };
        self.rules.iter().map(of_rule).collect()
    }
}

fn request(node: &Node, kind: Kind, resource_names: Vec<String>) -> DiscoveryRequest {
    DiscoveryRequest {
        node: Some(node.clone()),
        type_url: kind.type_url().into(),
        resource_names,
        ..Default::default()
    }
}

fn split(rule: &RouteAction) -> Vec<(String, f64)> {
    match rule.cluster_specifier.as_ref().unwrap() {
        ClusterSpecifier::Cluster(name) => vec![(name.clone(), 1.0)],
        ClusterSpecifier::WeightedClusters(all) => {
            all.clusters.iter().map(|it| (it.name.clone(), it.weight.unwrap().value.into())).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn healthy(locality: &LocalityLbEndpoints) -> Vec<String> {
    locality.lb_endpoints.iter().filter(|it| it.health_status() == HealthStatus::Healthy).map(pod).collect()
}

/// The share of each locality in the first priority that has a healthy pod.
fn in_use(assignment: &ClusterLoadAssignment) -> Vec<(&LocalityLbEndpoints, f64)> {
    let usable = || assignment.endpoints.iter().filter(|locality| !healthy(locality).is_empty());
    let first = usable().map(|locality| locality.priority).min();
    let used = || usable().filter(|locality| Some(locality.priority) == first);
    let weight = |locality: &LocalityLbEndpoints| f64::from(locality.load_balancing_weight.unwrap().value);
    let sum: f64 = used().map(weight).sum();
    used().map(|locality| (locality, weight(locality) / sum)).collect()
}

/// The share of each pod.
fn destinations(assignment: &ClusterLoadAssignment) -> Vec<(String, f64)> {
    let shares = Vec::from_iter(in_use(assignment).into_iter().flat_map(|(locality, share)| {
        let share = share / healthy(locality).len() as f64;
        healthy(locality).into_iter().map(move |pod| (pod, share))
    }));
    if shares.is_empty() { vec![("fail".to_owned(), 1.0)] } else { shares }
}

fn pod(endpoint: &LbEndpoint) -> String {
    let Some(HostIdentifier::Endpoint(host)) = &endpoint.host_identifier else { panic!("{endpoint:?}") };
    let Some(Address::SocketAddress(socket)) = &host.address.as_ref().unwrap().address else { panic!("{host:?}") };
    socket.address.rsplit('.').next().unwrap().to_owned()
}
