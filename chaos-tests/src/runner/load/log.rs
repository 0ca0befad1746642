//! Keeps every call in memory until the run is evaluated. Scenario validation limits their number.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::measure::{BackendId, Call, ClientId, EarlierAttempt};

/// How many different error messages are kept.
const KINDS_OF_ERRORS: usize = 20;

/// All calls of a run.
#[derive(Debug)]
pub struct Log {
    zero: Instant,
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    calls: Vec<Call>,
    earlier: Vec<EarlierAttempt>,
    /// The first message of each kind, and how often that kind was seen.
    errors: BTreeMap<String, (String, usize)>,
    /// Whether new calls are discarded.
    closed: bool,
    /// The number of calls that [`Log::live`] has already counted.
    looked_at: usize,
}

/// The calls that ended since the previous [`Log::live`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Live {
    /// Successful calls, by client and backend.
    pub answered: BTreeMap<(ClientId, BackendId), usize>,
    /// Calls that failed, by client.
    pub failed: BTreeMap<ClientId, usize>,
}

impl Log {
    pub(super) fn new(zero: Instant) -> Self {
        Self { zero, kept: Mutex::default() }
    }

    pub(super) fn since_zero(&self, moment: Instant) -> Duration {
        moment.saturating_duration_since(self.zero)
    }

    pub(super) fn push(
        &self,
        call: Call,
        earlier: impl Iterator<Item = (BackendId, Duration, Duration)>,
        error: Option<String>,
    ) {
        let error = error.map(|error| (without_durations(&error), error));
        let mut kept = self.kept.lock();
        if kept.closed {
            return;
        }
        let index = kept.calls.len();
        kept.calls.push(call);
        kept.earlier.extend(earlier.map(|(backend, start, end)| EarlierAttempt { call: index, backend, start, end }));
        if let Some((kind, error)) = error
            && (kept.errors.len() < KINDS_OF_ERRORS || kept.errors.contains_key(&kind))
        {
            kept.errors.entry(kind).or_insert((error, 0)).1 += 1;
        }
    }

    /// Counts the calls that ended since this method was last called.
    #[must_use]
    pub fn live(&self) -> Live {
        let mut kept = self.kept.lock();
        let mut live = Live::default();
        for call in &kept.calls[kept.looked_at..] {
            match call.backend.filter(|_| call.ok) {
                Some(backend) => *live.answered.entry((call.client, backend)).or_default() += 1,
                None => *live.failed.entry(call.client).or_default() += 1,
            }
        }
        kept.looked_at = kept.calls.len();
        live
    }

    /// Takes the calls that began before `until`, their earlier attempts, and the count of each error. Closes the log,
    /// so later calls are discarded.
    #[must_use]
    pub fn take(&self, until: Duration) -> (Vec<Call>, Vec<EarlierAttempt>, BTreeMap<String, usize>) {
        let Kept { calls, earlier, errors, .. } = {
            let mut kept = self.kept.lock();
            std::mem::replace(&mut *kept, Kept { closed: true, ..Kept::default() })
        };
        let mut count = 0;
        let new_indices: Vec<Option<usize>> = calls
            .iter()
            .map(|call| {
                let kept = call.start < until;
                count += usize::from(kept);
                kept.then(|| count - 1)
            })
            .collect();
        let calls = calls.into_iter().filter(|call| call.start < until).collect();
        let earlier = earlier
            .into_iter()
            .filter_map(|attempt| new_indices[attempt.call].map(|call| EarlierAttempt { call, ..attempt }))
            .collect();
        (calls, earlier, errors.into_values().collect())
    }
}

/// gRPC libraries put a call's own timing into its error, so that no two timeouts have the same message.
fn without_durations(message: &str) -> String {
    let is_duration = |word: &str| {
        let number = word.trim_end_matches('.').strip_suffix('s');
        number.is_some_and(|it| it.trim_end_matches(['m', 'n']).parse::<f64>().is_ok())
    };
    message.split([' ', ',']).filter(|word| !is_duration(word)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(start: u64) -> Call {
        let start = Duration::from_millis(start);
        let backend = Some(BackendId(0));
        Call { client: ClientId(1), start, sent: start, end: start, backend, callee: None, ok: start.is_zero() }
    }

    #[tokio::test]
    async fn errors_that_differ_only_in_durations_count_as_one() {
        let log = Log::new(Instant::now());
        let late =
            |millis| format!("Deadline exceeded after 1.{millis:03}s,LB pick: {millis}ms,remote_addr=10.0.0.1:80");
        let others = ["refused by 10.0.0.1:80", "refused by 10.0.0.2:80", "status 503", "status 504"].map(String::from);
        for error in (0..100).map(late).chain(others) {
            log.push(call(1), std::iter::empty(), Some(error));
        }
        let (_, _, errors) = log.take(Duration::MAX);
        assert_eq!((errors[&late(0)], errors.len()), (100, 5));
    }

    #[tokio::test]
    async fn late_calls_go_and_attempts_stay_with_their_calls() {
        let log = Log::new(Instant::now());
        for start in [0, 500, 100] {
            let attempt = (BackendId(9), Duration::from_millis(start), Duration::from_millis(start));
            log.push(call(start), [attempt].into_iter(), Some("no".to_owned()));
        }
        let live = log.live();
        assert_eq!((live.answered[&(ClientId(1), BackendId(0))], live.failed[&ClientId(1)]), (1, 2));
        assert_eq!(log.live(), Live::default(), "nothing new");
        let (calls, earlier, errors) = log.take(Duration::from_millis(500));
        assert_eq!(calls, [call(0), call(100)]);
        let attempts: Vec<_> = earlier.iter().map(|attempt| (attempt.call, attempt.start.as_millis())).collect();
        assert_eq!(attempts, [(0, 0), (1, 100)]);
        assert_eq!(errors["no"], 3);
        log.push(call(1), std::iter::empty(), None);
        assert!(log.take(Duration::MAX).0.is_empty(), "closed");
    }
}
