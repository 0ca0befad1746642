//! Exact latency percentiles of successful calls, by the nearest-rank method.

use std::time::Duration;

use super::record::{Call, Record, Selection};

/// The p99 latency and the number of the selected successful calls. `None` if there are none.
#[must_use]
pub fn p99(record: &Record, selection: &Selection) -> Option<(Duration, usize)> {
    p99_of(record.select(selection))
}

/// Like [`p99`], for the clients outside the selection's scope.
pub(crate) fn p99_of_other_clients(record: &Record, selection: &Selection) -> Option<(Duration, usize)> {
    let scope = selection.clients_in.as_ref()?;
    let all = Selection { clients_in: None, ..selection.clone() };
    p99_of(record.select(&all).filter(|call| !scope.contains(&record.client(call.client).locality)))
}

fn p99_of<'a>(calls: impl Iterator<Item = &'a Call>) -> Option<(Duration, usize)> {
    let mut latencies: Vec<_> = calls.filter(|call| call.ok).map(|call| call.end - call.start).collect();
    let calls = latencies.len();
    percentile(&mut latencies, 99).map(|latency| (latency, calls))
}

/// The `percent`th percentile by nearest rank; `latencies` is reordered. `None` if it is empty.
#[must_use]
pub fn percentile(latencies: &mut [Duration], percent: usize) -> Option<Duration> {
    let rank = (latencies.len() * percent).div_ceil(100).max(1);
    (rank <= latencies.len()).then(|| *latencies.select_nth_unstable(rank - 1).1)
}
