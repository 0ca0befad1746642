//! Jobs: extra callers with their own kind of call, which disturb a service without being measured.

use std::time::Duration;

use portolan_topology::diagnostic::Report;
use portolan_topology::document::Spanned;
use portolan_workload::method::Method;

use super::check::{at_least_one, optional, percentage, positive, time};
use super::document as doc;

/// A caller that makes a batch of calls, once or repeatedly.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Job {
    pub at: Duration,
    pub calls: u16,
    /// The time over which the calls of one batch are spread.
    pub over: Duration,
    /// The time from the start of one batch to that of the next.
    pub every: Option<Duration>,
    pub method: Method,
}

/// Validates a job. Returns `None` only after reporting an error.
pub(super) fn check(raw: &Spanned<doc::Job>, report: &mut Report) -> Option<Job> {
    at_least_one(&raw.calls, report);
    raw.quota.iter().for_each(|quota| at_least_one(quota, report));
    let not_found = raw.not_found_percent.as_ref().map_or(0.0, |percent| percentage(percent, report));
    let [at, over, latency] =
        [&raw.at, &raw.over, &raw.latency].map(|text| optional(text.as_ref(), |text| time(text, report)));
    let (over, every) = (over?.unwrap_or_default(), optional(raw.every.as_ref(), |text| positive(text, report))?);
    if let Some(text) = raw.every.as_ref().filter(|_| every < Some(over.max(Duration::from_secs(1)))) {
        report.error(text.span, "the job repeats too often").expected("at least `1s`, and at least `over`");
    }
    let method = Method { writes: raw.writes, not_found, latency: latency?, quota: raw.quota.as_ref().map(|it| **it) };
    Some(Job { at: at?.unwrap_or_default(), calls: *raw.calls, over, every, method })
}
