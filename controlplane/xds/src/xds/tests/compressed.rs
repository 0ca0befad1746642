//! A client that compresses its requests unasked.

use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use tonic::Code;
use tonic::codec::CompressionEncoding;

use super::harness::Plane;

#[tokio::test(start_paused = true)]
async fn it_is_refused_with_the_accepted_encodings() {
    let plane = Plane::start();
    let client = AggregatedDiscoveryServiceClient::new(plane.channel.clone());
    let mut client = client.send_compressed(CompressionEncoding::Gzip);
    let requests = tokio_stream::iter([DiscoveryRequest::default()]);
    let refused = client.stream_aggregated_resources(requests).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unimplemented);
    assert_eq!(refused.metadata().get("grpc-accept-encoding").unwrap(), "identity");
    assert_eq!(plane.server.counts().refused_streams, 1);
}
