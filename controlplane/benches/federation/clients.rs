//! xDS clients that subscribe to the endpoints of many services, and can report load on them.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::address::Address;
use envoy_types::pb::envoy::config::core::v3::{HealthStatus, Locality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterLoadAssignment, ClusterStats, LbEndpoint, LocalityLbEndpoints, UpstreamLocalityStats,
};
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use envoy_types::pb::google::protobuf::Duration as ProtoDuration;
use hyper_util::rt::TokioIo;
use portolan_federation::net::Net;
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::fleet::{Plane, service, zone};

const EDS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
pub(crate) const SERVICES_PER_CLIENT: usize = 100;
const PATIENCE: Duration = Duration::from_secs(120);

/// What a client holds of one service.
pub(crate) struct Held {
    /// The cluster of each locality that has a usable endpoint, by priority.
    pub(crate) clusters: Vec<String>,
    pub(crate) addresses: Vec<Ipv4Addr>,
}

/// A control plane, and how clients use it.
pub(crate) struct Server {
    pub(crate) cluster: usize,
    pub(crate) xds: SocketAddr,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) services_per_client: usize,
}

impl Server {
    async fn connect(&self) -> Channel {
        let (net, address) = (self.net.clone(), self.xds.to_string());
        let dial = tower::service_fn(move |_: Uri| {
            let (net, address) = (net.clone(), address.clone());
            async move { net.dial(&address).await.map(TokioIo::new) }
        });
        Endpoint::from_static("http://portolan").connect_with_connector(dial).await.unwrap()
    }
}

/// By zone and resource name.
type AllHeld = HashMap<(usize, String), Held>;

/// Dropping them disconnects them.
pub(crate) struct Clients {
    held: watch::Sender<AllHeld>,
    subscriptions: usize,
    _tasks: JoinSet<()>,
}

fn resource(number: usize) -> String {
    format!("{}.shop:8080", service(number))
}

impl Clients {
    /// Watches `services` from the first `zones` of the plane's cluster. Each zone reports `rate` calls a second to each.
    pub(crate) async fn start(plane: &Plane, services: Range<usize>, zones: usize, rate: f64) -> Self {
        Self::connect(plane.server(), services, zones, rate).await
    }

    pub(crate) async fn connect(server: Server, services: Range<usize>, zones: usize, rate: f64) -> Self {
        let (held, mut tasks) = (watch::Sender::default(), JoinSet::new());
        let (names, n): (Vec<String>, _) = (services.map(resource).collect(), server.cluster);
        for number in 0..zones {
            for (index, names) in names.chunks(server.services_per_client).enumerate() {
                let locality = Locality { region: format!("r{n}"), zone: zone(n, number), sub_zone: format!("c{n}") };
                let node = Node { id: format!("client-{number}-{index}"), locality: Some(locality), ..Node::default() };
                let channel = server.connect().await;
                tasks.spawn(subscribe(channel.clone(), node.clone(), names.to_vec(), number, held.clone()));
                if rate > 0.0 {
                    let rng = StdRng::seed_from_u64((1_000_000 * n + 1000 * number + index) as u64);
                    tasks.spawn(report(channel, node, names.to_vec(), rate, rng));
                }
            }
        }
        Self { held, subscriptions: zones * names.len(), _tasks: tasks }
    }

    async fn until(&self, what: &str, condition: impl FnMut(&AllHeld) -> bool) {
        let reached = tokio::time::timeout(PATIENCE, self.held.subscribe().wait_for(condition)).await.is_ok();
        assert!(reached, "the clients did not get {what} within {PATIENCE:?}");
    }

    /// Waits until every subscription satisfies `condition`.
    pub(crate) async fn all(&self, what: &str, condition: impl Fn(&Held) -> bool) {
        self.until(what, |held| held.len() == self.subscriptions && held.values().all(&condition)).await;
    }

    /// Waits until the first zone has `address` as an endpoint of one service.
    pub(crate) async fn have(&self, service: usize, address: Ipv4Addr) {
        let key = (0, resource(service));
        self.until("a new endpoint", |held| held.get(&key).is_some_and(|held| held.addresses.contains(&address))).await;
    }
}

async fn subscribe(channel: Channel, node: Node, names: Vec<String>, zone: usize, held: watch::Sender<AllHeld>) {
    let request = DiscoveryRequest { type_url: EDS.to_owned(), resource_names: names, ..DiscoveryRequest::default() };
    let (requests, outgoing) = mpsc::unbounded_channel();
    requests.send(DiscoveryRequest { node: Some(node), ..request.clone() }).unwrap();
    let mut client = AggregatedDiscoveryServiceClient::new(channel);
    let mut responses =
        client.stream_aggregated_resources(UnboundedReceiverStream::new(outgoing)).await.unwrap().into_inner();
    while let Ok(Some(response)) = responses.message().await {
        let assignments = response.resources.iter().map(|any| ClusterLoadAssignment::decode(&*any.value).unwrap());
        held.send_modify(|held| held.extend(assignments.map(|it| ((zone, it.cluster_name.clone()), summary(it)))));
        let _ = requests.send(DiscoveryRequest {
            version_info: response.version_info,
            response_nonce: response.nonce,
            ..request.clone()
        });
    }
}

fn summary(mut assignment: ClusterLoadAssignment) -> Held {
    let address = |endpoint: &LbEndpoint| {
        let HostIdentifier::Endpoint(endpoint) = endpoint.host_identifier.as_ref()? else { return None };
        let Address::SocketAddress(socket) = endpoint.address.as_ref()?.address.as_ref()? else { return None };
        socket.address.parse().ok()
    };
    let is_usable = |locality: &LocalityLbEndpoints| {
        locality.lb_endpoints.iter().any(|endpoint| endpoint.health_status() != HealthStatus::Unhealthy)
    };
    assignment.endpoints.sort_by_key(|locality| locality.priority);
    Held {
        addresses: assignment
            .endpoints
            .iter()
            .flat_map(|locality| &locality.lb_endpoints)
            .filter_map(address)
            .collect(),
        clusters: assignment
            .endpoints
            .into_iter()
            .filter(is_usable)
            .filter_map(|it| Some(it.locality?.sub_zone))
            .collect(),
    }
}

/// Reports Poisson arrivals that all succeed in the client's own zone, after 10 ms.
async fn report(channel: Channel, node: Node, names: Vec<String>, rate: f64, mut rng: StdRng) {
    let (requests, outgoing) = mpsc::unbounded_channel();
    let locality = node.locality.clone();
    requests.send(LoadStatsRequest { node: Some(node), cluster_stats: Vec::new() }).unwrap();
    let mut client = LoadReportingServiceClient::new(channel);
    let _responses = client.stream_load_stats(UnboundedReceiverStream::new(outgoing)).await.unwrap();
    tokio::time::sleep(Duration::from_secs_f64(rng.random())).await;
    let mut poisson = |mean: f64| {
        let products = std::iter::repeat_with(|| rng.random::<f64>()).scan(1.0, |product, next| {
            *product *= next;
            Some(*product)
        });
        products.take_while(|product| *product > (-mean).exp()).count() as u64
    };
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    while !requests.is_closed() {
        ticks.tick().await;
        let stats = names.iter().map(|name| {
            let calls = poisson(rate);
            ClusterStats {
                cluster_name: name.clone(),
                load_report_interval: Some(ProtoDuration { seconds: 1, nanos: 0 }),
                upstream_locality_stats: vec![UpstreamLocalityStats {
                    locality: locality.clone(),
                    total_issued_requests: calls,
                    total_successful_requests: calls,
                    total_requests_in_progress: poisson(rate / 100.0),
                    ..UpstreamLocalityStats::default()
                }],
                ..ClusterStats::default()
            }
        });
        let _ = requests.send(LoadStatsRequest { node: None, cluster_stats: stats.collect() });
    }
}
