//! Feeds untrusted bytes to the decoders, the state machines of both variants, and the load reporting service. The fuzz
//! target and the property tests share one entry point, so the tests keep the target working.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use bytes::{Buf, Bytes};
use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryResponse, DiscoveryResponse};
use http_body_util::{BodyExt as _, Full};
use portolan_topology::topology::Topology;
use prost::Message;
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::codegen::http::Request;
use tower::Service as _;

use super::clients::{Identity, Peer};
use super::delta::{self, Delta};
use super::membership::Membership;
use super::port::messages::Messages;
use super::protocol::{Response, Stream};
use super::sotw::{self, StateOfTheWorld};
use super::wire::{self, Wire};
use crate::lrs::known::IsKnown;
use crate::lrs::service::LoadReports;
use crate::lrs::store::LoadStore;
use crate::resources::{Encoded, Kind, Lookup};
use crate::xds_common::Settings;
use crate::xds_common::locality::NodeLocality;
use crate::xds_common::principal::Principal;

/// The control plane's cluster, the only one in the topology.
const CLUSTER: &str = "use1-a";
static TOPOLOGY: LazyLock<Arc<Topology>> = LazyLock::new(|| {
    let text = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
    - name: us-east
      zones: [a]
      clusters:
        - {name: use1-a, controlPlane: {address: 127.0.0.1, voter: true}}
";
    Arc::new(Topology::parse("topology", text).expect("it is one").0)
});

/// Drives one stream. The first byte selects whether the rest are protocol steps, a load report or frames. Panics if
/// the stream fails on any input, writes a response that does not decode as intended, or never stops responding.
pub fn drive(bytes: &[u8]) {
    let Some((stream, rest)) = bytes.split_first() else { return };
    match stream % 4 {
        0 => run::<StateOfTheWorld>(rest),
        1 => run::<Delta>(rest),
        2 => report(rest),
        _ => frames(rest),
    }
}

/// Checks that framing gives the same result whether `bytes` arrive at once or one by one.
fn frames(bytes: &[u8]) {
    let read = |size: usize| {
        let (mut messages, mut taken) = (Messages::default(), Vec::new());
        let ended = bytes.chunks(size).try_for_each(|piece| {
            messages.push(Bytes::copy_from_slice(piece));
            while let Some(message) = messages.next()? {
                taken.push(message);
            }
            Ok(())
        });
        (taken, ended.and_then(|()| messages.end()))
    };
    assert_eq!(read(usize::MAX), read(1));
}

/// Sends a load report twice: as the first request, which identifies the client, and as a later one.
fn report(content: &[u8]) {
    let store = Arc::new(LoadStore::default());
    let (_, topology) = watch::channel(Arc::clone(&TOPOLOGY));
    let known = Arc::new(|| -> IsKnown { Box::new(|_| true) });
    let cluster = CLUSTER.parse().expect("it is a name");
    let reports = LoadReports::new(store.clone(), known, Arc::default(), topology, cluster);
    let length = u32::try_from(content.len()).expect("a fuzzer's inputs are small").to_be_bytes();
    let frames = [&[0_u8][..], &length, content].concat().repeat(2);
    let request = Request::post("/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats");
    let request = request.body(Full::new(Bytes::from(frames))).expect("it is a request");
    let runtime = Builder::new_current_thread().enable_time().build().expect("time needs nothing of the system");
    runtime.block_on(async {
        let Ok(response) = reports.service().call(request).await;
        // It may end with a status.
        let _ = response.into_body().collect().await;
    });
    assert!(store.snapshot().loads.values().all(|load| load.in_progress == 0), "what a client has open ends with it");
}

/// Derives a client's identity, locality and gateway from its node, as a stream does.
fn introduce(node: &Node) {
    let own = CLUSTER.parse().expect("it is a name");
    let principal = Principal::default();
    let locality = NodeLocality::of(node, &principal)
        .locality(&TOPOLOGY, &own, &Settings::default().zones)
        .expect("it is somewhere");
    Membership::of(node, &Identity::new(node, false, Peer::default(), locality), &principal, TOPOLOGY.name.as_str());
}

/// The variant-specific operations.
trait Fuzzed: Wire {
    /// ACKs or NACKs `response`, keeping its names subscribed.
    fn answer(stream: &mut Stream<Self>, response: &Response, error: Option<&str>);
    /// Decodes an encoded response. Returns its nonce and its number of resources.
    fn read_back(bytes: &[u8]) -> (String, usize);
}

impl Fuzzed for StateOfTheWorld {
    fn answer(stream: &mut Stream<Self>, response: &Response, error: Option<&str>) {
        let names: Vec<String> = response.resources.iter().map(|encoded| encoded.name().to_string()).collect();
        let (version_info, nonce) = (response.version.to_string(), response.nonce());
        let request =
            sotw::Request { kind: response.kind, version_info: &version_info, names: &names, nonce: &nonce, error };
        follow(stream, request);
    }

    fn read_back(bytes: &[u8]) -> (String, usize) {
        let read = DiscoveryResponse::decode(bytes).expect("what we write is a response");
        (read.nonce, read.resources.len())
    }
}

impl Fuzzed for Delta {
    fn answer(stream: &mut Stream<Self>, response: &Response, error: Option<&str>) {
        let (nonce, initial_versions) = (response.nonce(), Default::default());
        let request = delta::Request {
            kind: response.kind,
            subscribe: &[],
            unsubscribe: &[],
            initial_versions: &initial_versions,
            nonce: &nonce,
            error,
        };
        follow(stream, request);
    }

    fn read_back(bytes: &[u8]) -> (String, usize) {
        let read = DeltaDiscoveryResponse::decode(bytes).expect("what we write is a response");
        (read.nonce, read.resources.len())
    }
}

fn run<V: Fuzzed>(mut steps: &[u8]) {
    let mut stream = Stream::<V>::default();
    let mut last: Option<Response> = None;
    while steps.remaining() >= 2 {
        let (step, argument) = (steps.get_u8(), steps.get_u8());
        let (kind, content) = (Kind::ALL[usize::from(argument) % Kind::ALL.len()], argument / 5);
        match step % 6 {
            0 | 1 => {
                let frame = steps.copy_to_bytes(usize::from(argument).min(steps.remaining()));
                // What does not decode ends the stream.
                let Ok(message) = V::Message::decode(frame) else { return };
                if let Some(node) = V::node(&message) {
                    introduce(node);
                }
                let kind = Kind::of_type_url(V::type_url(&message)).unwrap_or(kind);
                if !follow(&mut stream, V::read(&message, kind)) {
                    return;
                }
            }
            2 => last = flush(&mut stream).pop().or(last),
            3 => {
                if let Some(response) = &last {
                    let error = format!("{}: no", response.nonce());
                    V::answer(&mut stream, response, (argument % 3 == 0).then_some(error.as_str()));
                }
            }
            4 => {
                for name in stream.names(kind) {
                    stream.update(kind, &name, lookup(kind, &name, content));
                }
            }
            _ => {
                let members: BTreeSet<Arc<str>> = (0..content % 4).map(|name| name.to_string().into()).collect();
                let changes = match kind {
                    Kind::Cds => stream.set_clusters(members),
                    _ => stream.set_members(kind, members),
                };
                for name in changes.added {
                    stream.update(kind, &name, lookup(kind, &name, content));
                }
            }
        }
    }
    flush(&mut stream);
}

/// Processes a request. Returns whether the stream stays open.
fn follow<V: Fuzzed>(stream: &mut Stream<V>, request: V::Request<'_>) -> bool {
    let kind = V::kind(request);
    let Ok((_, changes)) = stream.request(request, Instant::now()) else { return false };
    for name in changes.added {
        let content = name.len();
        stream.update(kind, &name, lookup(kind, &name, u8::try_from(content % 256).unwrap_or_default()));
    }
    true
}

fn lookup(kind: Kind, name: &Arc<str>, content: u8) -> Lookup {
    let encoded = || Encoded::new(kind, name.clone(), &[content]);
    match content % 5 {
        0 => Lookup::Unknown,
        1 => Lookup::Absent((kind != Kind::Cds).then(encoded)),
        _ => Lookup::Present(encoded()),
    }
}

fn flush<V: Fuzzed>(stream: &mut Stream<V>) -> Vec<Response> {
    let responses = stream.flush();
    assert!(responses.len() <= Kind::ALL.len() + 1, "each type once, and clusters again to take some away");
    assert!(stream.flush().is_empty(), "there is an end of it");
    for response in &responses {
        let mut bytes = Vec::new();
        wire::put::<V>(response, &mut bytes);
        assert_eq!(V::read_back(&bytes), (response.nonce(), response.resources.len()));
    }
    responses
}

#[cfg(test)]
mod tests {
    use envoy_types::pb::envoy::config::core::v3::Locality;
    use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, EndpointLoadMetricStats, UpstreamLocalityStats};
    use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DiscoveryRequest};
    use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
    use envoy_types::pb::google::protobuf::{Duration, Struct, Value, value};
    use proptest::prelude::*;

    use super::*;
    use crate::xds::membership::GATEWAY;

    /// Nodes whose fields hold plausible names, not always of the right kind.
    fn nodes() -> impl Strategy<Value = Node> {
        let words = vec!["", "a", "use1-a", "Mars", "envoy", "gRPC Go", "shop/edge", "shop/edge/8080"];
        let word = move || prop::sample::select(words.clone()).prop_map(str::to_owned);
        (word(), word(), word(), word()).prop_map(|(cluster, zone, user_agent_name, gateway)| {
            let gateway = Value { kind: Some(value::Kind::StringValue(gateway)) };
            let metadata = Some(Struct { fields: [(GATEWAY.to_owned(), gateway)].into() });
            let locality = Some(Locality { zone, ..Locality::default() });
            Node { cluster, user_agent_name, metadata, locality, ..Node::default() }
        })
    }

    /// Reports for a valid service name, with arbitrary numbers.
    fn reports() -> impl Strategy<Value = Vec<u8>> {
        let numbers = (any::<[u64; 4]>(), any::<f64>(), any::<i64>(), any::<i32>());
        (nodes(), prop::collection::vec(numbers, 0..4)).prop_map(|(node, numbers)| {
            let stats = numbers.into_iter().map(|([issued, ended, failed, open], value, seconds, nanos)| {
                let metric = EndpointLoadMetricStats {
                    metric_name: "named_metrics.queue".to_owned(),
                    num_requests_finished_with_metric: ended,
                    total_metric_value: value,
                };
                let upstream = UpstreamLocalityStats {
                    locality: Some(Locality { sub_zone: CLUSTER.to_owned(), ..Locality::default() }),
                    total_issued_requests: issued,
                    total_successful_requests: ended,
                    total_error_requests: failed,
                    total_requests_in_progress: open,
                    load_metric_stats: vec![metric],
                    ..UpstreamLocalityStats::default()
                };
                ClusterStats {
                    cluster_name: "checkout.shop:8080".to_owned(),
                    upstream_locality_stats: vec![upstream],
                    load_report_interval: Some(Duration { seconds, nanos }),
                    ..ClusterStats::default()
                }
            });
            LoadStatsRequest { node: Some(node), cluster_stats: stats.collect() }.encode_to_vec()
        })
    }

    /// Frames that read as requests, so that the state machine is reached.
    fn frames() -> impl Strategy<Value = Vec<u8>> {
        let word =
            || prop::sample::select(vec!["", "a", "b", "*", "0", "CDS-1", "EDS-1", "EDS-2"]).prop_map(str::to_owned);
        // The second value has Portolan's version format, so it claims resources from an earlier stream.
        let held = prop::sample::select(vec!["", "0000000000000007"]).prop_map(str::to_owned);
        let names = move || prop::collection::vec(word(), 0..3);
        let node = prop::option::of(nodes());
        (any::<bool>(), node, held, word(), names(), names()).prop_map(|(delta, node, held, nonce, names, others)| {
            if delta {
                let request = DeltaDiscoveryRequest {
                    node,
                    resource_names_subscribe: names,
                    resource_names_unsubscribe: others,
                    response_nonce: nonce,
                    ..DeltaDiscoveryRequest::default()
                };
                request.encode_to_vec()
            } else {
                let request = DiscoveryRequest {
                    node,
                    version_info: held,
                    resource_names: names,
                    response_nonce: nonce,
                    ..DiscoveryRequest::default()
                };
                request.encode_to_vec()
            }
        })
    }

    fn steps() -> impl Strategy<Value = Vec<u8>> {
        let request = (0..2_u8, frames()).prop_map(|(step, frame)| {
            let length = u8::try_from(frame.len()).unwrap_or(u8::MAX);
            [vec![step, length], frame].concat()
        });
        let other = (2..6_u8, any::<u8>()).prop_map(|(step, argument)| vec![step, argument]);
        let all = prop::collection::vec(prop_oneof![request, other], 0..60);
        (0..2_u8, all).prop_map(|(variant, steps)| [vec![variant], steps.concat()].concat())
    }

    #[test]
    fn a_cluster_may_be_deleted_when_each_type_has_a_response_due() {
        let subscribe = |kind: Kind, names: &[&str]| {
            let request = DiscoveryRequest {
                type_url: kind.type_url().to_owned(),
                resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
                ..DiscoveryRequest::default()
            };
            let frame = request.encode_to_vec();
            [vec![0, u8::try_from(frame.len()).expect("it is short")], frame].concat()
        };
        let (flush, clusters_are_absent) = (vec![2, 0], vec![4, 5]);
        let mut steps = vec![vec![0], subscribe(Kind::Cds, &["bb"]), flush, clusters_are_absent];
        steps.push(subscribe(Kind::Cds, &["bb", "ccc"]));
        steps.extend(Kind::ALL[1..].iter().map(|kind| subscribe(*kind, &["bb"])));
        drive(&steps.concat());
    }

    proptest! {
        #[test]
        fn a_stream_takes_anything(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            drive(&bytes);
        }

        #[test]
        fn a_stream_takes_any_order_of_requests_and_changes(bytes in steps()) {
            drive(&bytes);
        }

        #[test]
        fn load_reports_may_contain_anything(content in reports()) {
            drive(&[vec![2], content].concat());
        }
    }
}
