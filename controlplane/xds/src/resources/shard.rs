//! Shard routing for Envoy: endpoint metadata names each endpoint's shard, a request header selects a shard, and a
//! subset load balancer around the usual one matches the two.

use envoy_types::pb::envoy::config::cluster::v3::LoadBalancingPolicy;
use envoy_types::pb::envoy::config::cluster::v3::load_balancing_policy::Policy;
use envoy_types::pb::envoy::config::core::v3::TypedExtensionConfig;
use envoy_types::pb::envoy::extensions::filters::http::header_to_metadata::v3::Config as HeaderToMetadata;
use envoy_types::pb::envoy::extensions::filters::http::header_to_metadata::v3::config::{KeyValuePair, Rule};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::HttpFilter;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_filter::ConfigType;
use envoy_types::pb::envoy::extensions::load_balancing_policies::subset::v3::Subset;
use envoy_types::pb::envoy::extensions::load_balancing_policies::subset::v3::subset::{
    LbSubsetFallbackPolicy, LbSubsetSelector,
};
use envoy_types::util::pack_any;

/// The header by which a request names its shard.
const HEADER: &str = "portolan-shard";
/// The namespace that Envoy's load balancers read in endpoint and request metadata.
pub(super) const NAMESPACE: &str = "envoy.lb";
pub(super) const KEY: &str = "shard";

/// Applies `policies` within the request's shard. A request with a missing or unknown shard may go to any endpoint.
pub(super) fn subsets(policies: LoadBalancingPolicy) -> Policy {
    let config = Subset {
        fallback_policy: LbSubsetFallbackPolicy::AnyEndpoint.into(),
        subset_selectors: vec![LbSubsetSelector { keys: vec![KEY.to_owned()], ..LbSubsetSelector::default() }],
        // Scale each locality's weight by the fraction of its endpoints that are in the shard.
        locality_weight_aware: true,
        scale_locality_weight: true,
        subset_lb_policy: Some(policies),
        ..Subset::default()
    };
    let name = "envoy.load_balancing_policies.subset".to_owned();
    let config = TypedExtensionConfig { name, typed_config: Some(pack_any(config)) };
    Policy { typed_extension_config: Some(config) }
}

/// The filter that copies the shard header into the request's metadata.
pub(super) fn filter() -> HttpFilter {
    let shard =
        KeyValuePair { metadata_namespace: NAMESPACE.to_owned(), key: KEY.to_owned(), ..KeyValuePair::default() };
    let rule = Rule { header: HEADER.to_owned(), on_header_present: Some(shard), ..Rule::default() };
    HttpFilter {
        name: "envoy.filters.http.header_to_metadata".to_owned(),
        config_type: Some(ConfigType::TypedConfig(pack_any(HeaderToMetadata {
            request_rules: vec![rule],
            ..HeaderToMetadata::default()
        }))),
        ..HttpFilter::default()
    }
}
