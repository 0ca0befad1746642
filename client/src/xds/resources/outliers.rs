//! Decodes `Cluster.outlier_detection`. Unset fields take the defaults of TrafficPolicy.
//!
//! Gateway and local-origin errors are not distinguished from other errors, so their fields are ignored.

use std::time::Duration;

use envoy_types::pb::envoy::config::cluster::v3::OutlierDetection as Proto;
use envoy_types::pb::google::protobuf::{Duration as ProtoDuration, UInt32Value};

use super::{Invalid, duration};
use crate::xds::model::{OutlierDetection, PeerRule};

/// `whole_locality` comes from the cluster's metadata, because the proto has no field for it.
pub(super) fn validate(proto: Option<&Proto>, whole_locality: Option<bool>) -> Result<OutlierDetection, Invalid> {
    let default = OutlierDetection::default();
    let eject_whole_locality = whole_locality.unwrap_or(default.eject_whole_locality);
    let Some(proto) = proto else { return Ok(OutlierDetection { eject_whole_locality, ..default }) };
    let enforced = percent("enforcing_consecutive_5xx", proto.enforcing_consecutive_5xx, 100)?;
    let errors = number(proto.consecutive_5xx, default.consecutive_errors);
    Ok(OutlierDetection {
        // As in Envoy, setting either field to 0 disables this rule.
        consecutive_errors: if enforced == 0 || errors == 0 { u32::MAX } else { errors },
        interval: time("interval", proto.interval.as_ref(), default.interval)?,
        base_ejection_time: time("base_ejection_time", proto.base_ejection_time.as_ref(), default.base_ejection_time)?,
        max_ejection_time: time("max_ejection_time", proto.max_ejection_time.as_ref(), default.max_ejection_time)?,
        max_ejection_percent: percent(
            "max_ejection_percent",
            proto.max_ejection_percent,
            default.max_ejection_percent,
        )?,
        eject_whole_locality,
        success_rate: PeerRule {
            enforced_percent: percent(
                "enforcing_success_rate",
                proto.enforcing_success_rate,
                default.success_rate.enforced_percent,
            )?,
            threshold: number(proto.success_rate_stdev_factor, default.success_rate.threshold),
            minimum_hosts: number(proto.success_rate_minimum_hosts, default.success_rate.minimum_hosts),
            request_volume: number(proto.success_rate_request_volume, default.success_rate.request_volume),
        },
        failure_percentage: PeerRule {
            enforced_percent: percent(
                "enforcing_failure_percentage",
                proto.enforcing_failure_percentage,
                default.failure_percentage.enforced_percent,
            )?,
            threshold: percent(
                "failure_percentage_threshold",
                proto.failure_percentage_threshold,
                default.failure_percentage.threshold,
            )?,
            minimum_hosts: number(proto.failure_percentage_minimum_hosts, default.failure_percentage.minimum_hosts),
            request_volume: number(proto.failure_percentage_request_volume, default.failure_percentage.request_volume),
        },
    })
}

fn number(given: Option<UInt32Value>, default: u32) -> u32 {
    given.map_or(default, |given| given.value)
}

fn percent(field: &str, given: Option<UInt32Value>, default: u32) -> Result<u32, Invalid> {
    match number(given, default) {
        0..=100 => Ok(number(given, default)),
        _ => Err(Invalid::new(field, "must be at most 100")),
    }
}

fn time(field: &str, given: Option<&ProtoDuration>, default: Duration) -> Result<Duration, Invalid> {
    match given.map(|given| duration(field, given)).transpose()? {
        Some(Duration::ZERO) => Err(Invalid::new(field, "must be greater than 0")),
        given => Ok(given.unwrap_or(default)),
    }
}
