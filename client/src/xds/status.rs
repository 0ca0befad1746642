//! Formats an ADS client's accepted and NACKed resources for the Client Status Discovery Service (CSDS).
//!
//! This module has no clock, so timestamps are omitted.

use envoy_types::pb::envoy::admin::v3::{ClientResourceStatus, UpdateFailureState};
use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::status::v3::client_config::GenericXdsConfig;
use envoy_types::pb::envoy::service::status::v3::{ClientConfig, ClientStatusResponse};
use envoy_types::pb::google::protobuf::Any;

use super::resources::Kind;

/// The status of a subscribed resource.
#[derive(Debug)]
pub(super) struct ResourceStatus<'a> {
    pub(super) kind: Kind,
    pub(super) name: &'a str,
    /// The resource in use, and its version.
    pub(super) good: Option<(&'a Any, &'a str)>,
    /// Whether the resource is known not to exist on the server.
    pub(super) absent: bool,
    /// The last NACKed version and its error, unless a valid version followed.
    pub(super) nacked: Option<(&'a str, &'a str)>,
}

impl ResourceStatus<'_> {
    fn config(&self) -> GenericXdsConfig {
        let status = match self {
            Self { nacked: Some(_), .. } => ClientResourceStatus::Nacked,
            Self { good: Some(_), .. } => ClientResourceStatus::Acked,
            Self { absent: true, .. } => ClientResourceStatus::DoesNotExist,
            _ => ClientResourceStatus::Requested,
        };
        let failure = self.nacked.map(|(version, why)| UpdateFailureState {
            details: why.to_owned(),
            version_info: version.to_owned(),
            ..UpdateFailureState::default()
        });
        GenericXdsConfig {
            type_url: self.kind.type_url().to_owned(),
            name: self.name.to_owned(),
            version_info: self.good.map(|(_, version)| version.to_owned()).unwrap_or_default(),
            xds_config: self.good.map(|(raw, _)| raw.clone()),
            client_status: status.into(),
            error_state: failure,
            ..GenericXdsConfig::default()
        }
    }
}

/// Builds the CSDS response for all resources.
pub(super) fn response<'a>(node: &Node, resources: impl Iterator<Item = ResourceStatus<'a>>) -> ClientStatusResponse {
    let generic_xds_configs = resources.map(|resource| resource.config()).collect();
    let config = ClientConfig { node: Some(node.clone()), generic_xds_configs, ..ClientConfig::default() };
    ClientStatusResponse { config: vec![config] }
}
