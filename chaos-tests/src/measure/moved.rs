//! Failover time: how long after a kill the killed scope's clients were served from outside it.

use std::time::Duration;

use portolan_topology::policy::Scope;

use super::record::{Record, Selection, Window};

/// The length of the windows into which calls are grouped, starting at the kill.
pub const WINDOW: Duration = Duration::from_millis(200);

/// The percentage of a window's calls that must succeed outside the killed scope.
pub const MOVED_PERCENT: usize = 99;

/// The time from the kill (the start of `after`) to the first [`WINDOW`] from which on, in every window of `after`, at
/// least 99% of the calls by clients in `killed` succeed outside that scope. The result can be 0.
///
/// Windows without calls are ignored. `None` if traffic never moved, or if there were no calls.
#[must_use]
pub fn moved(record: &Record, killed: &Scope, after: Window) -> Option<Duration> {
    let count = after.length().as_nanos().div_ceil(WINDOW.as_nanos());
    let mut windows = vec![(0_usize, 0_usize); usize::try_from(count).unwrap_or(usize::MAX)];
    let selection = Selection::by_clients_in(after, killed);
    for call in record.select(&selection) {
        let (calls, elsewhere) = &mut windows[((call.start - after.from).as_nanos() / WINDOW.as_nanos()) as usize];
        *calls += 1;
        let outside = call.backend.is_some_and(|backend| !killed.contains(&record.backend(backend).locality));
        *elsewhere += usize::from(call.ok && outside);
    }
    if windows.iter().all(|(calls, _)| *calls == 0) {
        return None;
    }
    let still_there = windows.iter().rposition(|(calls, elsewhere)| elsewhere * 100 < calls * MOVED_PERCENT);
    let first = still_there.map_or(0, |last| last + 1);
    // At least one window after the last bad one must contain calls.
    windows[first..].iter().any(|(calls, _)| *calls > 0).then(|| WINDOW * u32::try_from(first).unwrap_or(u32::MAX))
}
