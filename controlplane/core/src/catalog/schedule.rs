//! When Drains begin and end by the wall clock. Pure.

use std::ops::Range;
use std::time::Duration;

use portolan_topology::policy::model::{PolicyObject, PolicySet};

use super::core::since_epoch;

/// The period around `wall` in which no Drain begins or ends. It ends at [`Duration::MAX`] if none will.
pub(super) fn period(policy: Option<&PolicySet>, wall: Duration) -> Range<Duration> {
    let objects = policy.into_iter().flat_map(|policy| policy.objects.values());
    let times = objects.filter_map(|stored| match &stored.object {
        PolicyObject::Drain(drain) => Some([drain.spec.start_time, drain.spec.end_time]),
        PolicyObject::TrafficPolicy(_) => None,
    });
    times.flatten().flatten().filter_map(since_epoch).fold(Duration::ZERO..Duration::MAX, |period, at| {
        if at <= wall { period.start.max(at)..period.end } else { period.start..period.end.min(at) }
    })
}
