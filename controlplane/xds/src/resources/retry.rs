//! Builds retry policies for each client class. Besides the configured retries, Envoy always retries on another
//! endpoint if no byte of a request reached a server, as gRPC clients do by themselves. These functions are pure.

use std::time::Duration;

use envoy_types::pb::envoy::config::route::v3::RetryPolicy;
use envoy_types::pb::envoy::config::route::v3::retry_policy::{
    RetryBackOff, RetryHostPredicate, RetryPriority, retry_host_predicate, retry_priority,
};
use envoy_types::pb::envoy::extensions::retry::host::previous_hosts::v3::PreviousHostsPredicate;
use envoy_types::pb::envoy::extensions::retry::priority::previous_priorities::v3::PreviousPrioritiesConfig;
use envoy_types::pb::google::protobuf::UInt32Value;
use envoy_types::util::pack_any;
use portolan_topology::policy::{Retry, RetryOn};

use super::class::ClientClass;
use super::route::duration;

/// Envoy's retry conditions for requests that never reached a server.
const NEVER_SENT: [&str; 3] = ["connect-failure", "refused-stream", "reset-before-request"];
/// The number of such retries if no policy sets one: two passes through the five tiers, any of which may be down before
/// the failure is reported.
const NEVER_SENT_RETRIES: u32 = 10;
/// Attempts per priority before moving to the next. Envoy would send a second attempt to the same priority unchecked,
/// and fail the call permanently if that priority's last endpoint had been ejected since the first.
const TRIES_PER_PRIORITY: i32 = 1;
/// How many times Envoy picks again when it selects an endpoint that was already tried.
const DRAWS: i64 = 5;
const NEVER_SENT_BASE: Duration = Duration::from_millis(5);
const NEVER_SENT_MAX: Duration = Duration::from_millis(50);

/// The retry policy of a route. `None` means no retries, which cannot be stated explicitly: gRPC NACKs 0 retries.
pub(super) fn policy(retry: Option<&Retry>, class: ClientClass) -> Option<RetryPolicy> {
    let asked = retry.filter(|retry| retry.attempts > 0 && !retry.on.is_empty()).map(|retry| asked(retry, class));
    if class != ClientClass::Envoy {
        return asked;
    }
    let policy = asked.unwrap_or_else(|| RetryPolicy {
        num_retries: Some(UInt32Value { value: NEVER_SENT_RETRIES }),
        retry_back_off: Some(back_off(NEVER_SENT_BASE, NEVER_SENT_MAX)),
        ..RetryPolicy::default()
    });
    let reasons = policy.retry_on.split(',').filter(|reason| !reason.is_empty()).chain(NEVER_SENT);
    Some(RetryPolicy {
        retry_on: reasons.collect::<Vec<_>>().join(","),
        retry_priority: Some(RetryPriority {
            name: "envoy.retry_priorities.previous_priorities".to_owned(),
            config_type: Some(retry_priority::ConfigType::TypedConfig(pack_any(PreviousPrioritiesConfig {
                update_frequency: TRIES_PER_PRIORITY,
            }))),
        }),
        retry_host_predicate: vec![RetryHostPredicate {
            name: "envoy.retry_host_predicates.previous_hosts".to_owned(),
            config_type: Some(retry_host_predicate::ConfigType::TypedConfig(pack_any(PreviousHostsPredicate {}))),
        }],
        host_selection_retry_max_attempts: DRAWS,
        ..policy
    })
}

fn asked(retry: &Retry, class: ClientClass) -> RetryPolicy {
    let on = |status: &RetryOn| match status {
        RetryOn::Cancelled => "cancelled",
        RetryOn::DeadlineExceeded => "deadline-exceeded",
        RetryOn::Internal => "internal",
        RetryOn::ResourceExhausted => "resource-exhausted",
        RetryOn::Unavailable => "unavailable",
    };
    let per_try_timeout = retry.per_try_timeout.filter(|_| !class.is_stock_grpc());
    // Envoy treats a per-try timeout as a reset, regardless of status.
    let too_slow = per_try_timeout.map(|_| "reset");
    RetryPolicy {
        retry_on: retry.on.iter().map(on).chain(too_slow).collect::<Vec<_>>().join(","),
        num_retries: Some(UInt32Value { value: retry.attempts }),
        per_try_timeout: per_try_timeout.map(duration),
        retry_back_off: Some(back_off(retry.backoff.base, retry.backoff.max)),
        ..RetryPolicy::default()
    }
}

fn back_off(base: Duration, max: Duration) -> RetryBackOff {
    RetryBackOff { base_interval: Some(duration(base)), max_interval: Some(duration(max)) }
}
