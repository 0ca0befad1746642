//! `Cluster.outlier_detection`: a policy's settings in each client's terms, or that client's default.
//!
//! By default, clients eject a single bad endpoint and leave failing localities to path health, which can distinguish
//! an unhealthy zone from a service that fails everywhere.

use std::time::Duration;

use envoy_types::pb::envoy::config::cluster::v3::OutlierDetection;
use portolan_topology::feedback::Mode;
use portolan_topology::policy::OutlierDetection as Detection;
use portolan_topology::policy::model::Effective;

use super::class::ClientClass;
use super::cluster::u32_value;
use super::route::duration;

/// The percentage of its calls that an endpoint may fail before a gRPC client ejects it, as in Envoy's own defaults.
const FAILURE_PERCENT: u32 = 85;
/// Envoy counts a request that times out on an open connection as one local success and one local failure. A hung
/// endpoint therefore reaches 50%, and this is reached when three in five requests time out.
const TIMEOUT_PERCENT: u32 = 30;

/// The settings for a client of `class`. Without any, the Rust client uses its own defaults and gRPC ejects nothing.
pub(super) fn present(policy: &Effective, class: ClientClass) -> Option<OutlierDetection> {
    if let Some(given) = policy.outlier_detection {
        return Some(explicit(given, class));
    }
    // A canary's errors must stay visible, and path health does not act on them.
    let mode = if policy.locality.cluster_weights.is_some() { Mode::Off } else { policy.modes.degraded };
    let keyed = policy.strategy.keyed_by().is_some();
    match class {
        ClientClass::Envoy if mode == Mode::Enforce => Some(envoy_default()),
        // Without this, Envoy keeps using endpoints that are marked healthy but fail.
        _ if class.may_be_envoy() => Some(explicit(Detection::default(), class)),
        // An ejection by chance would remap keys.
        _ if class.is_stock_grpc() && class.ejects_by_default() && mode != Mode::Off && !keyed => Some(grpc_default()),
        _ => None,
    }
}

/// Ejects endpoints whose success rate is 1.9 standard deviations below the mean (gRFC A50). Two calls per endpoint are
/// enough, because least request sends few calls to an endpoint that hangs.
///
/// One of `n` endpoints is at most `sqrt(n - 1)` deviations from the mean, so this needs five. The test ignores the size
/// of the difference, and random errors regularly pass it. With three endpoints, a factor low enough for a real outlier
/// would keep a healthy one ejected most of the time.
fn success_rate(max_ejection_percent: u32) -> OutlierDetection {
    OutlierDetection {
        interval: Some(duration(Duration::from_secs(2))),
        base_ejection_time: Some(duration(Duration::from_secs(10))),
        max_ejection_percent: u32_value(max_ejection_percent),
        enforcing_success_rate: u32_value(100),
        success_rate_stdev_factor: u32_value(1900),
        success_rate_minimum_hosts: u32_value(5),
        success_rate_request_volume: u32_value(2),
        ..OutlierDetection::default()
    }
}

/// gRPC counts every status but OK as a failure, so there is no absolute threshold. It also ejects by chance, and applies
/// the cap to the endpoints of all priorities together. The least cap allows one ejection for each hundred of them, rounded up.
fn grpc_default() -> OutlierDetection {
    OutlierDetection { enforcing_failure_percentage: u32_value(0), ..success_rate(1) }
}

/// Connection failures and timeouts eject whole localities, so Envoy fails over without a control plane. Error responses
/// are only compared. That never ejects all endpoints, and so keeps calls in their priority.
///
/// There is no HTTP/2 keepalive: gRPC servers close a connection with quiet calls after a few pings. The generated
/// bootstrap sets a TCP user timeout instead.
pub(super) fn envoy_default() -> OutlierDetection {
    let Detection { consecutive_errors, max_ejection_percent, .. } = Detection::default();
    OutlierDetection {
        split_external_local_origin_errors: true,
        enforcing_consecutive_5xx: u32_value(0),
        consecutive_local_origin_failure: u32_value(consecutive_errors),
        enforcing_local_origin_success_rate: u32_value(0),
        enforcing_failure_percentage_local_origin: u32_value(100),
        failure_percentage_threshold: u32_value(TIMEOUT_PERCENT),
        failure_percentage_minimum_hosts: u32_value(1),
        failure_percentage_request_volume: u32_value(4),
        ..success_rate(max_ejection_percent)
    }
}

/// A policy's settings are absolute, and compare no endpoints.
fn explicit(given: Detection, class: ClientClass) -> OutlierDetection {
    let common = OutlierDetection {
        interval: Some(duration(given.interval)),
        base_ejection_time: Some(duration(given.base_ejection_time)),
        max_ejection_percent: u32_value(given.max_ejection_percent),
        enforcing_success_rate: u32_value(0),
        ..OutlierDetection::default()
    };
    if class.is_stock_grpc() {
        // gRPC does not count consecutive errors. It ejects an endpoint that failed most of as many calls in one
        // interval, unless that is the only one.
        return OutlierDetection {
            enforcing_failure_percentage: u32_value(100),
            failure_percentage_threshold: u32_value(FAILURE_PERCENT),
            failure_percentage_request_volume: u32_value(given.consecutive_errors),
            failure_percentage_minimum_hosts: u32_value(2),
            ..common
        };
    }
    OutlierDetection { consecutive_5xx: u32_value(given.consecutive_errors), ..common }
}

#[cfg(test)]
mod tests {
    use portolan_topology::feedback::Modes;
    use portolan_topology::policy::{EffectivePolicy, Strategy};

    use super::super::tests::CLASSES;
    use super::*;

    fn under(mut policy: EffectivePolicy, mode: Mode, class: ClientClass) -> Option<OutlierDetection> {
        let mut modes = Modes::default();
        modes.degraded = mode;
        policy.apply_modes(modes);
        present(&policy.into(), class)
    }

    /// What version 0.1.0 serves without a policy.
    fn released(class: ClientClass) -> Option<OutlierDetection> {
        class.may_be_envoy().then(|| OutlierDetection {
            consecutive_5xx: u32_value(5),
            interval: Some(duration(Duration::from_secs(1))),
            base_ejection_time: Some(duration(Duration::from_secs(10))),
            max_ejection_percent: u32_value(50),
            enforcing_success_rate: u32_value(0),
            ..OutlierDetection::default()
        })
    }

    #[test]
    fn by_default_error_responses_are_only_compared() {
        for class in [ClientClass::GrpcCore, ClientClass::GrpcJs, ClientClass::GrpcGo, ClientClass::Envoy] {
            let served = under(EffectivePolicy::default(), Mode::Enforce, class).unwrap();
            assert_eq!(served.enforcing_success_rate, u32_value(100), "{class:?}");
            assert_eq!(served.enforcing_failure_percentage.unwrap_or_default().value, 0, "{class:?}");
            let (factor, hosts) =
                (served.success_rate_stdev_factor.unwrap(), served.success_rate_minimum_hosts.unwrap());
            assert!(f64::from(factor.value) / 1000.0 < f64::from(hosts.value - 1).sqrt(), "no outlier is that far off");
            if class == ClientClass::Envoy {
                assert!(served.split_external_local_origin_errors);
                assert_eq!(served.enforcing_consecutive_5xx, u32_value(0));
            } else {
                assert_eq!(served.max_ejection_percent, u32_value(1), "standbys must not raise the cap");
            }
        }
        for class in [ClientClass::GrpcJava, ClientClass::Portolan, ClientClass::Unknown] {
            assert_eq!(under(EffectivePolicy::default(), Mode::Enforce, class), released(class), "{class:?}");
        }
    }

    #[test]
    fn envoy_keeps_its_own_failover_where_path_health_does_not_act() {
        let mut canary = EffectivePolicy::default();
        canary.locality.cluster_weights = Some(Vec::new());
        let hashed = EffectivePolicy { strategy: Strategy::RingHash, ..EffectivePolicy::default() };
        for class in CLASSES {
            assert_eq!(under(EffectivePolicy::default(), Mode::Off, class), released(class), "{class:?}");
            assert_eq!(under(canary.clone(), Mode::Enforce, class), released(class), "{class:?}");
            assert_eq!(under(hashed.clone(), Mode::Observe, class), released(class), "{class:?}");
            let ejects = class.is_stock_grpc() && class != ClientClass::GrpcJava;
            let observed = if ejects { Some(grpc_default()) } else { released(class) };
            assert_eq!(under(EffectivePolicy::default(), Mode::Observe, class), observed, "{class:?}");
        }
    }

    #[test]
    fn explicit_settings_do_not_depend_on_path_health() {
        let given = Detection { consecutive_errors: 3, ..Detection::default() };
        let policy = EffectivePolicy { outlier_detection: Some(given), ..EffectivePolicy::default() };
        for (class, mode) in CLASSES.into_iter().flat_map(|class| [(class, Mode::Observe), (class, Mode::Off)]) {
            assert_eq!(under(policy.clone(), mode, class), Some(explicit(given, class)), "{class:?}");
        }
    }
}
