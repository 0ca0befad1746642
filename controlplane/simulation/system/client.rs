//! A model of a stock gRPC client. It speaks ADS and LRS to a replica of its cluster, and reconnects when that fails.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::{Locality as XdsLocality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, UpstreamLocalityStats};
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use envoy_types::pb::google::protobuf::value::Kind;
use envoy_types::pb::google::protobuf::{Struct, Value};
use hyper_util::rt::TokioIo;
use portolan_federation::net::Net as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint, Uri};

use super::balancer::flows;
use super::net::{ClusterNet, host};
use super::replica::XDS_PORT;
use super::resources::{Backend, Resources, TYPES};
use crate::history::{Call, Locality, split};

pub struct Client {
    pub number: usize,
    pub call: Call,
    pub locality: Locality,
    pub net: ClusterNet,
    /// Calls per second.
    pub rate: Cell<u32>,
    /// The configuration in use. It outlives the connection.
    pub backends: RefCell<Vec<Backend>>,
    /// The replica that it has a connection to.
    pub replica: Cell<Option<usize>>,
    pub rng: RefCell<StdRng>,
}

impl Client {
    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        let mut resources = Resources::default();
        loop {
            let replica = self.net.backends.lock().next(self.call.cluster);
            if let Some(replica) = replica
                && let Ok(channel) = self.connect(replica).await
            {
                self.replica.set(Some(replica));
                let _ = tokio::try_join!(self.subscribe(channel.clone(), &mut resources), self.report(channel));
                self.replica.set(None);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn connect(&self, replica: usize) -> Result<Channel, tonic::transport::Error> {
        let (net, address) = (self.net.clone(), format!("{}:{XDS_PORT}", host(self.call.cluster, replica)));
        let dial = tower::service_fn(move |_: Uri| {
            let (net, address) = (net.clone(), address.clone());
            async move {
                Ok::<_, io::Error>(TokioIo::new(
                    tokio::time::timeout(Duration::from_secs(3), net.dial(&address)).await??,
                ))
            }
        });
        let endpoint = Endpoint::from_static("http://portolan").http2_keep_alive_interval(Duration::from_secs(10));
        endpoint.keep_alive_timeout(Duration::from_secs(5)).connect_with_connector(dial).await
    }

    fn node(&self) -> Node {
        let namespace = Value { kind: Some(Kind::StringValue(split(&self.call.service).1.to_owned())) };
        Node {
            id: format!("client-{}", self.number),
            user_agent_name: "gRPC Go".to_owned(),
            locality: Some(XdsLocality { zone: self.locality.zone_name(), ..XdsLocality::default() }),
            metadata: Some(Struct { fields: [("portolan.dev/namespace".to_owned(), namespace)].into() }),
            ..Node::default()
        }
    }

    async fn subscribe(&self, channel: Channel, resources: &mut Resources) -> turmoil::Result {
        let (sender, outgoing) = mpsc::unbounded_channel();
        let mut requests = TYPES.map(|url| DiscoveryRequest { type_url: url.to_owned(), ..Default::default() });
        let (mut node, dialed) = (Some(self.node()), self.call.dialed());
        // Sends each request whose names have changed, and the ACK of the type `answered`.
        let mut send = |requests: &mut [DiscoveryRequest; 4], names: [BTreeSet<String>; 4], answered: &str| {
            for (request, names) in requests.iter_mut().zip(names.map(Vec::from_iter)) {
                if request.resource_names != names || request.type_url == answered {
                    request.resource_names = names;
                    let _ = sender.send(DiscoveryRequest { node: node.take(), ..request.clone() });
                }
            }
        };
        send(&mut requests, resources.subscriptions(&dialed), "");
        let mut service = AggregatedDiscoveryServiceClient::new(channel);
        let mut responses =
            service.stream_aggregated_resources(UnboundedReceiverStream::new(outgoing)).await?.into_inner();
        while let Some(response) = responses.message().await? {
            resources.accept(&response);
            let request = requests.iter_mut().find(|request| request.type_url == response.type_url).unwrap();
            (request.version_info, request.response_nonce) = (response.version_info, response.nonce);
            send(&mut requests, resources.subscriptions(&dialed), &response.type_url);
            if let Some(backends) = resources.backends() {
                self.backends.replace(backends);
            }
        }
        Err("the stream ended".into())
    }

    async fn report(&self, channel: Channel) -> turmoil::Result {
        let (sender, outgoing) = mpsc::unbounded_channel();
        sender.send(LoadStatsRequest { node: Some(self.node()), cluster_stats: Vec::new() })?;
        let mut service = LoadReportingServiceClient::new(channel);
        let mut responses = service.stream_load_stats(UnboundedReceiverStream::new(outgoing)).await?.into_inner();
        let interval = responses.message().await?.and_then(|it| it.load_reporting_interval).ok_or("no interval")?;
        let seconds = interval.seconds.unsigned_abs();
        loop {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let mut cluster_stats = self.make_calls(seconds * u64::from(self.rate.get()));
            cluster_stats.iter_mut().for_each(|stats| stats.load_report_interval = Some(interval));
            sender.send(LoadStatsRequest { node: None, cluster_stats })?;
        }
    }

    /// Draws the destination and outcome of each call. Calls that find no endpoint are not reported, as in gRPC.
    fn make_calls(&self, calls: u64) -> Vec<ClusterStats> {
        let (backends, mut rng) = (self.backends.borrow(), self.rng.borrow_mut());
        let mut clusters = BTreeMap::new();
        let (mut calls_left, mut share_left) = (calls, 1.0);
        let mut binomial = |trials: u64, chance: f64| match chance {
            ..1e-9 => 0,
            0.999_999.. => trials,
            _ => (0..trials).filter(|_| rng.random_bool(chance)).count() as u64,
        };
        for flow in flows(&self.net.world.lock(), self.call.cluster, &backends) {
            let issued = binomial(calls_left, flow.share / f64::max(share_left, flow.share));
            (calls_left, share_left) = (calls_left - issued, share_left - flow.share);
            let succeeded = binomial(issued, flow.success);
            let stats = clusters.entry(&flow.backend.cluster).or_insert_with(|| ClusterStats {
                cluster_name: flow.backend.cluster.clone(),
                cluster_service_name: flow.backend.eds_name.clone(),
                ..ClusterStats::default()
            });
            stats.upstream_locality_stats.extend((issued > 0).then(|| UpstreamLocalityStats {
                locality: Some(flow.group.name.clone()),
                total_issued_requests: issued,
                total_successful_requests: succeeded,
                total_error_requests: issued - succeeded,
                // A call whose packets vanish is in progress until its deadline of about one report.
                total_requests_in_progress: if flow.arrives { 0 } else { issued },
                ..UpstreamLocalityStats::default()
            }));
        }
        clusters.into_values().collect()
    }
}
