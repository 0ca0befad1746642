//! The backend behavior that a job's calls request, and the quota that limits them.

use std::time::Duration;

use tokio::time::Instant;

/// The header that carries a [`Method`], as JSON.
pub(crate) const METHOD: &str = "x-chaos-method";

/// A kind of call with its own errors and latency.
#[derive(Debug, Clone, Copy, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Method {
    /// Whether faults that affect only writes apply to it.
    pub writes: bool,
    /// The fraction of its calls that end with `NOT_FOUND`.
    pub not_found: f64,
    /// Replaces the backend's latency.
    pub latency: Option<Duration>,
    /// The calls per second that each backend accepts.
    pub quota: Option<u16>,
}

/// A token bucket that holds one second's calls. All jobs with a quota share it.
#[derive(Debug, Default)]
pub(crate) struct Quota(Option<(f64, Instant)>);

impl Quota {
    pub(crate) fn admits(&mut self, per_second: u16, now: Instant) -> bool {
        let rate = f64::from(per_second);
        let tokens = self.0.map_or(rate, |(tokens, at)| rate.min(tokens + rate * (now - at).as_secs_f64()));
        self.0 = Some((if tokens >= 1.0 { tokens - 1.0 } else { tokens }, now));
        tokens >= 1.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_admits_one_seconds_calls_at_once_and_then_its_rate() {
        let (mut quota, start) = (Quota::default(), Instant::now());
        assert_eq!((0..100).filter(|_| quota.admits(20, start)).count(), 20);
        let later = (1..=640).map(|call| start + Duration::from_secs(call) / 64);
        assert_eq!(later.filter(|now| quota.admits(20, *now)).count(), 200);
    }
}
