//! `Cluster.load_balancing_policy`: translates a policy's strategy for each client class, or picks the closest
//! supported one. Never produces a configuration that the client is known to NACK.

use envoy_types::pb::envoy::config::cluster::v3::LoadBalancingPolicy;
use envoy_types::pb::envoy::config::cluster::v3::cluster::LbPolicy;
use envoy_types::pb::envoy::config::cluster::v3::load_balancing_policy::Policy;
use envoy_types::pb::envoy::config::core::v3::{RuntimeDouble, TypedExtensionConfig};
use envoy_types::pb::envoy::extensions::load_balancing_policies::client_side_weighted_round_robin::v3::ClientSideWeightedRoundRobin;
use envoy_types::pb::envoy::extensions::load_balancing_policies::common::v3::locality_lb_config::{
    LocalityConfigSpecifier, LocalityWeightedLbConfig,
};
use envoy_types::pb::envoy::extensions::load_balancing_policies::common::v3::{
    ConsistentHashingLbConfig, LocalityLbConfig, SlowStartConfig,
};
use envoy_types::pb::envoy::extensions::load_balancing_policies::least_request::v3::LeastRequest;
use envoy_types::pb::envoy::extensions::load_balancing_policies::maglev::v3::Maglev;
use envoy_types::pb::envoy::extensions::load_balancing_policies::ring_hash::v3::{RingHash, ring_hash::HashFunction};
use envoy_types::pb::envoy::extensions::load_balancing_policies::round_robin::v3::RoundRobin;
use envoy_types::pb::envoy::extensions::load_balancing_policies::wrr_locality::v3::WrrLocality;
use envoy_types::pb::envoy::r#type::v3::Percent;
use envoy_types::pb::google::protobuf::{Any, Struct};
use envoy_types::util::pack_any;
use portolan_topology::policy::{EffectivePolicy, Strategy, Warmup};
use prost::Message;

use super::class::ClientClass;
use super::cluster::u32_value;
use super::route::duration;
use super::shard;
use super::variant::{PICKER, Variant};

/// Envoy looks up the aggression under this runtime key. It is never set, so the default value applies.
const AGGRESSION_KEY: &str = "portolan.warmup.aggression";
const TYPED_STRUCT: &str = "type.googleapis.com/xds.type.v3.TypedStruct";

/// `xds.type.v3.TypedStruct`, which identifies a custom policy by name.
#[derive(Clone, PartialEq, Message)]
struct TypedStruct {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Struct>,
}

/// `lb_policy` and `load_balancing_policy`. Every variant honors locality weights, because they carry the plan. For a
/// sharded service, Envoy gets a subset load balancer; gRPC has no equivalent.
pub(super) fn present(
    class: ClientClass,
    variant: Variant,
    asked: &EffectivePolicy,
    sharded: bool,
) -> (LbPolicy, Option<LoadBalancingPolicy>) {
    if variant.uses_picker(asked) {
        return within_localities(vec![by_name(PICKER), least_request(2, None, None)]);
    }
    with_bound(class, asked, sharded, Some(bounded()))
}

/// Like [`present`]. `bound` limits the load that hashing puts on one endpoint.
pub(super) fn with_bound(
    class: ClientClass,
    asked: &EffectivePolicy,
    sharded: bool,
    bound: Option<ConsistentHashingLbConfig>,
) -> (LbPolicy, Option<LoadBalancingPolicy>) {
    let (strategy, warmup, choices) = (asked.strategy, asked.warmup.as_ref(), asked.choice_count.unwrap_or(2));
    // A client library skips a name that is not registered with it (gRFC A52) and uses the default.
    let or_default =
        |name: Option<&str>| name.map(by_name).into_iter().chain([least_request(choices, None, None)]).collect();
    match class {
        ClientClass::Envoy => {
            let policies = list(envoy(strategy, choices, warmup, bound));
            let policies = if sharded { list(vec![shard::subsets(policies)]) } else { policies };
            (LbPolicy::LoadBalancingPolicyConfig, Some(policies))
        }
        // All clients accept the legacy enum, and gRPC still honors locality weights with it.
        ClientClass::Unknown => (LbPolicy::RoundRobin, None),
        // gRPC has no slow start and ignores that setting. Ring hash is its only key-based policy.
        _ if class.is_stock_grpc() && strategy.keyed_by().is_some() => hashed(vec![ring_hash(None, bound)]),
        ClientClass::GrpcCore | ClientClass::GrpcJs | ClientClass::GrpcGo | ClientClass::GrpcJava => {
            within_localities(match strategy {
                Strategy::RoundRobin => vec![],
                Strategy::WeightedRoundRobin => vec![weighted_round_robin()],
                _ => or_default(asked.custom_name.as_deref()),
            })
        }
        ClientClass::Portolan if strategy == Strategy::RingHash => hashed(vec![ring_hash(None, bound)]),
        ClientClass::Portolan if strategy == Strategy::Maglev => hashed(vec![maglev(None, bound)]),
        ClientClass::Portolan => within_localities(match strategy {
            // Version 0.1.0 serves a count of 2 even if none is set, so an explicit one has a name of its own. Older
            // clients skip it.
            Strategy::LeastRequest if asked.choice_count.is_some() => {
                vec![by_name(&format!("portolan.Choices{choices}")), least_request(choices, warmup, None)]
            }
            // The Rust client has no round robin. Its default policy spreads calls as evenly.
            Strategy::LeastRequest | Strategy::RoundRobin => vec![least_request(choices, warmup, None)],
            Strategy::WeightedRoundRobin => vec![weighted_round_robin()],
            Strategy::Custom => or_default(asked.custom_name.as_deref()),
            ours => or_default(Some(&format!("portolan.{}", ours.as_str()))),
        }),
    }
}

/// Envoy NACKs wrr_locality over anything but client-side weighted round robin. Without those, it uses the next policy.
fn envoy(
    strategy: Strategy,
    choices: u32,
    warmup: Option<&Warmup>,
    bound: Option<ConsistentHashingLbConfig>,
) -> Vec<Policy> {
    let weighted = LocalityLbConfig {
        locality_config_specifier: Some(LocalityConfigSpecifier::LocalityWeightedLbConfig(LocalityWeightedLbConfig {})),
    };
    match strategy {
        Strategy::RingHash => vec![ring_hash(Some(LocalityWeightedLbConfig {}), bound)],
        Strategy::Maglev => vec![maglev(Some(LocalityWeightedLbConfig {}), bound)],
        Strategy::RoundRobin => vec![round_robin(warmup, Some(weighted))],
        Strategy::WeightedRoundRobin => {
            vec![wrr_locality(vec![weighted_round_robin()]), least_request(choices, None, Some(weighted))]
        }
        // Envoy supports none of the remaining strategies.
        _ => vec![least_request(choices, warmup, Some(weighted))],
    }
}

/// Wraps `policies` in wrr_locality, without which they ignore locality weights. Round robin is the common fallback.
fn within_localities(mut policies: Vec<Policy>) -> (LbPolicy, Option<LoadBalancingPolicy>) {
    policies.push(round_robin(None, None));
    (LbPolicy::RoundRobin, Some(list(vec![wrr_locality(policies), round_robin(None, None)])))
}

/// Uses one ring or table across all localities, with each endpoint taking its part of its locality's weight. Hashing
/// within localities would send the same key to one endpoint in each.
fn hashed(mut policies: Vec<Policy>) -> (LbPolicy, Option<LoadBalancingPolicy>) {
    policies.push(round_robin(None, None));
    (LbPolicy::RoundRobin, Some(list(policies)))
}

fn list(policies: Vec<Policy>) -> LoadBalancingPolicy {
    LoadBalancingPolicy { policies }
}

fn wrr_locality(policies: Vec<Policy>) -> Policy {
    let config = WrrLocality { endpoint_picking_policy: Some(list(policies)) };
    policy("envoy.load_balancing_policies.wrr_locality", pack_any(config))
}

fn least_request(choices: u32, warmup: Option<&Warmup>, locality_lb_config: Option<LocalityLbConfig>) -> Policy {
    let config = LeastRequest {
        choice_count: u32_value(choices),
        slow_start_config: warmup.map(slow_start),
        locality_lb_config,
        ..LeastRequest::default()
    };
    policy("envoy.load_balancing_policies.least_request", pack_any(config))
}

fn round_robin(warmup: Option<&Warmup>, locality_lb_config: Option<LocalityLbConfig>) -> Policy {
    let config = RoundRobin { slow_start_config: warmup.map(slow_start), locality_lb_config };
    policy("envoy.load_balancing_policies.round_robin", pack_any(config))
}

/// Envoy honors locality weights only if `locality_weighted_lb_config` is set.
fn ring_hash(
    locality_weighted_lb_config: Option<LocalityWeightedLbConfig>,
    bound: Option<ConsistentHashingLbConfig>,
) -> Policy {
    let config = RingHash {
        hash_function: HashFunction::XxHash.into(),
        consistent_hashing_lb_config: bound,
        locality_weighted_lb_config,
        ..RingHash::default()
    };
    policy("envoy.load_balancing_policies.ring_hash", pack_any(config))
}

fn maglev(
    locality_weighted_lb_config: Option<LocalityWeightedLbConfig>,
    bound: Option<ConsistentHashingLbConfig>,
) -> Policy {
    let config = Maglev { consistent_hashing_lb_config: bound, locality_weighted_lb_config, ..Maglev::default() };
    policy("envoy.load_balancing_policies.maglev", pack_any(config))
}

/// Bounds each endpoint's load at 125% of the mean. gRPC ignores this setting.
fn bounded() -> ConsistentHashingLbConfig {
    ConsistentHashingLbConfig { hash_balance_factor: u32_value(125), ..ConsistentHashingLbConfig::default() }
}

/// Weights endpoints by the load that servers report in their responses.
fn weighted_round_robin() -> Policy {
    policy(
        "envoy.load_balancing_policies.client_side_weighted_round_robin",
        pack_any(ClientSideWeightedRoundRobin::default()),
    )
}

/// A custom policy without settings, for a name that is not an Envoy extension.
fn by_name(name: &str) -> Policy {
    let named = TypedStruct { type_url: format!("type.googleapis.com/{name}"), value: Some(Struct::default()) };
    policy(name, Any { type_url: TYPED_STRUCT.to_owned(), value: named.encode_to_vec() })
}

fn policy(name: &str, config: Any) -> Policy {
    let config = TypedExtensionConfig { name: name.to_owned(), typed_config: Some(config) };
    Policy { typed_extension_config: Some(config) }
}

fn slow_start(warmup: &Warmup) -> SlowStartConfig {
    SlowStartConfig {
        slow_start_window: Some(duration(warmup.window)),
        aggression: Some(RuntimeDouble { default_value: warmup.aggression, runtime_key: AGGRESSION_KEY.to_owned() }),
        min_weight_percent: Some(Percent { value: warmup.min_percent.into() }),
    }
}
