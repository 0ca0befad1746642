//! Assigns a port of the network gateway to each destination. Pure.
//!
//! A port that changed its meaning would send calls to the wrong service. So only the publisher assigns them, all replicas
//! store them, and a port stays assigned long after its last use. It starts from a hash of the destination, so nearly all
//! ports are the same again after every disk is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portolan_core::networks::{Destination, OUTBOUND_PORTS};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// How long a port is kept without a subscriber. A client that has lost its control plane may still use it.
const RETENTION: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Ports {
    version: u64,
    pub(super) destinations: BTreeMap<u16, Destination>,
    #[serde(skip)]
    unused_since: BTreeMap<u16, Instant>,
}

impl Ports {
    /// Takes another replica's assignments if they are newer.
    pub(super) fn adopt(&mut self, other: &Self) {
        if (other.version, &other.destinations) > (self.version, &self.destinations) {
            *self = other.clone();
        }
    }

    /// Gives each `wanted` destination a port while there are free ones, and frees those that have long been unused.
    pub(super) fn assign(&mut self, mut wanted: BTreeSet<&Destination>, now: Instant) {
        let (before, mut changed) = (std::mem::take(&mut self.unused_since), false);
        self.destinations.retain(|port, destination| {
            let kept = wanted.remove(destination) || {
                let since = before.get(port).copied().unwrap_or(now);
                self.unused_since.insert(*port, since);
                now < since + RETENTION
            };
            changed |= !kept;
            kept
        });
        for destination in wanted {
            let hash = xxh3_64(format!("{}/{}", destination.cluster, destination.port).as_bytes());
            let first = OUTBOUND_PORTS.start + (hash % OUTBOUND_PORTS.len() as u64) as u16;
            let mut candidates = (first..OUTBOUND_PORTS.end).chain(OUTBOUND_PORTS.start..first);
            let Some(port) = candidates.find(|port| !self.destinations.contains_key(port)) else { break };
            self.destinations.insert(port, destination.clone());
            changed = true;
        }
        self.version += u64::from(changed);
    }
}

#[cfg(test)]
mod tests {
    use portolan_topology::names::ServicePort;

    use super::*;

    fn destinations(count: u16) -> Vec<Destination> {
        let (cluster, service) = ("west".parse().unwrap(), "cart.shop".parse().unwrap());
        let first = Destination { cluster, port: ServicePort { service, port: 0 } };
        (0..count)
            .map(|port| Destination { port: ServicePort { port, ..first.port.clone() }, ..first.clone() })
            .collect()
    }

    #[test]
    fn a_port_keeps_its_meaning_under_collisions_and_a_new_publisher() {
        let (all, now, mut first) = (destinations(3000), Instant::now(), Ports::default());
        first.assign(all[1500..].iter().collect(), now);
        let mut second = Ports::default();
        second.adopt(&serde_json::from_value(serde_json::json!(first)).unwrap());
        second.assign(all.iter().collect(), now);
        second.adopt(&first);
        assert_eq!(BTreeSet::from_iter(second.destinations.values()).len(), all.len());
        assert!(first.destinations.iter().all(|(port, destination)| second.destinations[port] == *destination));
    }

    #[test]
    fn a_port_is_freed_an_hour_after_its_last_use() {
        let (all, start, mut ports) = (destinations(2), Instant::now(), Ports::default());
        for (minutes, wanted, kept) in [(0, 2, 2), (100, 1, 2), (150, 2, 2), (170, 1, 2), (229, 1, 2), (230, 1, 1)] {
            ports.assign(all[..wanted].iter().collect(), start + Duration::from_secs(60 * minutes));
            assert_eq!(ports.destinations.len(), kept, "after {minutes} minutes");
        }
    }
}
