//! Finds the assignments through which a network gateway forwards tunnels, from its load reports.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tokio::time::Instant;

use super::store::{Calls, LoadStore};
use super::window::WINDOW;

/// By assignment, when it last had an open tunnel.
#[derive(Debug, Default)]
pub(super) struct Tunneled(watch::Sender<BTreeMap<String, Instant>>);

impl Tunneled {
    /// Envoy counts a tunnel as one open HTTP/1.1 request.
    pub(super) fn note(&self, Calls { name, dialed, forwarded, reports, .. }: &Calls) {
        if *forwarded && name.http1 && reports.iter().any(|(_, it)| it.in_progress >= it.issued.max(1)) {
            let assignment = dialed.as_ref().map_or(name.to_string(), |dialed| format!("{name}@{dialed}"));
            self.0.send_if_modified(|all| {
                let is_new = all.insert(assignment, Instant::now()).is_none_or(|at| at.elapsed() >= WINDOW);
                if is_new {
                    all.retain(|_, at| at.elapsed() < 6 * WINDOW);
                }
                is_new
            });
        }
    }
}

impl LoadStore {
    /// See [`Tunnels`](crate::resources::gateway::network::Tunnels). It is marked as changed when an entry is added.
    #[doc(hidden)]
    pub fn tunneled(&self) -> watch::Receiver<BTreeMap<String, Instant>> {
        self.tunneled.0.subscribe()
    }
}
