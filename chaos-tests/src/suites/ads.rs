//! Waits until a control plane serves an xDS resource with a given content.

use std::net::SocketAddr;

use anyhow::{Context, bail};
use envoy_types::pb::envoy::config::core::v3::address::Address;
use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use futures::channel::mpsc;
use portolan_topology::names::ServiceId;
use prost::Message;

use super::planes::{PATIENCE, PORT};
use crate::runner::ControlPlaneSite;

/// Waits until `plane` lists `address` among the endpoints of `service`.
pub(super) async fn serves_endpoint(
    plane: &ControlPlaneSite,
    service: &ServiceId,
    address: SocketAddr,
) -> anyhow::Result<()> {
    let lists = |assignment: ClusterLoadAssignment| {
        assignment.endpoints.into_iter().flat_map(|locality| locality.lb_endpoints).any(|endpoint| {
            let Some(HostIdentifier::Endpoint(endpoint)) = endpoint.host_identifier else { return false };
            let listed = endpoint.address.and_then(|address| address.address);
            matches!(listed, Some(Address::SocketAddress(socket)) if socket.address == address.ip().to_string())
        })
    };
    serves(plane, "envoy.config.endpoint.v3.ClusterLoadAssignment", service, lists).await
}

/// Subscribes to the resource of type `message` for `service`, and waits for a version that `is_wanted`.
pub(super) async fn serves<M: Message + Default>(
    plane: &ControlPlaneSite,
    message: &str,
    service: &ServiceId,
    is_wanted: impl Fn(M) -> bool,
) -> anyhow::Result<()> {
    let (cluster, own) = (plane.cluster.to_string(), &plane.locality);
    let zone = own.zone.as_ref().map(ToString::to_string).unwrap_or_default();
    let locality = Locality { region: own.region.to_string(), zone, sub_zone: cluster.clone() };
    let request = DiscoveryRequest {
        node: Some(Node { id: "suite".to_owned(), cluster, locality: Some(locality), ..Node::default() }),
        resource_names: vec![format!("{service}:{PORT}")],
        type_url: format!("type.googleapis.com/{message}"),
        ..DiscoveryRequest::default()
    };
    let watch = async {
        let address = plane.plaintext.context("there is no plaintext xDS port")?;
        let mut client = AggregatedDiscoveryServiceClient::connect(format!("http://{address}")).await?;
        let (requests, stream) = mpsc::unbounded();
        requests.unbounded_send(request.clone())?;
        let mut responses = client.stream_aggregated_resources(stream).await?.into_inner();
        while let Some(response) = responses.message().await? {
            if response.resources.iter().any(|resource| M::decode(resource.value.as_ref()).is_ok_and(&is_wanted)) {
                return Ok(());
            }
            let (version_info, response_nonce) = (response.version_info, response.nonce);
            requests.unbounded_send(DiscoveryRequest { version_info, response_nonce, ..request.clone() })?;
        }
        bail!("the stream ended")
    };
    let served = tokio::time::timeout(PATIENCE, watch).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    served.with_context(|| format!("{} does not serve the expected {message} for {service}", plane.cluster))
}
