//! Merges changes that come in bursts, such as the NACKs of a thousand clients, into one event. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use portolan_topology::names::ServiceId;
use tokio::time::Instant;

use super::history::History;
use super::model::Event;

/// Changes that are merged with others that have the same key.
pub(super) struct Similar {
    pub(super) key: String,
    /// How long after the first change later ones are merged.
    pub(super) window: Duration,
    pub(super) count: u64,
    pub(super) event: Event,
}

/// The bursts whose window is open, by key.
#[derive(Default)]
pub(super) struct Bursts(BTreeMap<String, Burst>);

struct Burst {
    first: Event,
    services: BTreeSet<ServiceId>,
    count: u64,
    ends: Instant,
    dirty: bool,
}

impl Bursts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, Similar { key, window, count, mut event }: Similar, now: Instant) {
        let (services, at) = (std::mem::take(&mut event.services), event.at);
        let new = || Burst { first: event, services: BTreeSet::new(), count: 0, ends: now + window, dirty: true };
        let burst = self.0.entry(key).or_insert_with(new);
        burst.services.extend(services);
        burst.count += count;
        (burst.first.until, burst.dirty) = (at, true);
    }

    /// Updates the history, and ends the bursts whose window has passed, or `all` of them.
    pub(super) fn flush(&mut self, history: &mut History, now: Instant, wall: Timestamp, all: bool) {
        self.0.retain(|_, burst| {
            let ongoing = !all && now < burst.ends;
            if std::mem::take(&mut burst.dirty) || !ongoing {
                let services = burst.services.iter().cloned().collect();
                let mut event = Event { ongoing, services, ..burst.first.clone() };
                if burst.count > 1 {
                    event.message.push_str(&format!(" (and {} more)", burst.count - 1));
                }
                burst.first.id = history.put(event, wall);
            }
            ongoing
        });
    }
}
