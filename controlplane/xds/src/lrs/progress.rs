//! Tracks whether the calls to each cluster finish. Reports update it, so that a check does not visit their series. Pure.

use std::collections::{BTreeMap, BTreeSet};

use portolan_topology::names::ClusterName;

use super::store::{LoadKey, Report};
use super::window::WINDOW;

/// By destination cluster. Times are in the store's seconds, which start above [`WINDOW`].
#[derive(Debug, Default)]
pub(super) struct Progress(BTreeMap<ClusterName, Calls>);

#[derive(Debug, Default)]
struct Calls {
    open: u128,
    last_issued: u64,
    last_finished: u64,
}

impl Progress {
    /// The calls to the cluster of `key`. Those of a single endpoint are counted in its locality.
    fn calls(&mut self, key: &LoadKey) -> Option<&mut Calls> {
        key.endpoint.is_none().then(|| self.0.entry(key.upstream.cluster.clone()).or_default())
    }

    pub(super) fn add(&mut self, key: &LoadKey, report: &Report, now: u64) {
        let Some(calls) = self.calls(key) else { return };
        if report.issued > 0 {
            calls.last_issued = now;
        }
        if report.succeeded > 0 || report.failed > 0 {
            calls.last_finished = now;
        }
    }

    /// Follows a change in the open calls of one series.
    pub(super) fn replace_open(&mut self, key: &LoadKey, before: u64, now: u64) {
        self.calls(key).into_iter().for_each(|calls| calls.open = calls.open + u128::from(now) - u128::from(before));
    }

    /// The clusters where calls are open, and some have begun within the last window but none has finished.
    pub(super) fn hanging(&mut self, now: u64) -> BTreeSet<ClusterName> {
        let is_recent = |second: u64| second + WINDOW.as_secs() > now;
        self.0.retain(|_, calls| calls.open > 0 || is_recent(calls.last_issued.max(calls.last_finished)));
        let hangs = |calls: &Calls| calls.open > 0 && is_recent(calls.last_issued) && !is_recent(calls.last_finished);
        self.0.iter().filter(|(_, calls)| hangs(calls)).map(|(cluster, _)| cluster.clone()).collect()
    }
}
