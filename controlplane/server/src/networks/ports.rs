//! Assigns a port of the network gateway to each destination. Pure.
//!
//! A port that changed its meaning would send calls to the wrong service. So only the publisher assigns them, all replicas
//! store them, and a port is given to a second destination only when all have been used. After every disk is lost, the
//! Envoys say which they have, and a hash of the destination gives nearly all others the same port again.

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
    /// What the other ports have led to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    former: BTreeMap<u16, BTreeSet<Destination>>,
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

    /// Gives each `wanted` destination a port while there are free ones, and frees those that have long been unused. `held`
    /// are the ports that the connected Envoys came with.
    pub(super) fn assign(
        &mut self,
        mut wanted: BTreeSet<&Destination>,
        held: &BTreeSet<&(u16, Destination)>,
        now: Instant,
    ) {
        let (before, mut changed) = (std::mem::take(&mut self.unused_since), false);
        for (port, destination) in held.iter().copied() {
            match self.destinations.get(port) {
                Some(assigned) if assigned == destination => continue,
                None if self.former_of(*port).any(|it| it == destination) => continue,
                None if self.former_of(*port).next().is_none() => {
                    drop(self.destinations.insert(*port, destination.clone()))
                }
                // Clients may know either meaning, so the port gets neither.
                _ => self
                    .former
                    .entry(*port)
                    .or_default()
                    .extend(self.destinations.remove(port).into_iter().chain([destination.clone()])),
            }
            changed = true;
        }
        let assigned = BTreeSet::from_iter(self.destinations.values().cloned());
        self.destinations.retain(|port, destination| {
            let kept = wanted.contains(destination) || {
                let since = before.get(port).copied().unwrap_or(now);
                self.unused_since.insert(*port, since);
                now < since + RETENTION
            };
            changed |= !kept;
            if !kept {
                self.former.entry(*port).or_default().insert(destination.clone());
            }
            kept
        });
        wanted.retain(|destination| !assigned.contains(destination));
        let in_use = BTreeSet::from_iter(held.iter().map(|(port, _)| *port));
        for destination in wanted {
            let hash = xxh3_64(destination.to_string().as_bytes());
            let first = OUTBOUND_PORTS.start + (hash % OUTBOUND_PORTS.len() as u64) as u16;
            let free = (first..OUTBOUND_PORTS.end).chain(OUTBOUND_PORTS.start..first);
            let mut free = free.filter(|port| !self.destinations.contains_key(port));
            let unambiguous = free.clone().find(|port| self.former_of(*port).all(|it| it == destination));
            let Some(port) = unambiguous.or_else(|| free.find(|port| !in_use.contains(port))) else { break };
            self.former.remove(&port);
            self.destinations.insert(port, destination.clone());
            changed = true;
        }
        self.version += u64::from(changed);
    }

    fn former_of(&self, port: u16) -> impl Iterator<Item = &Destination> {
        self.former.get(&port).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use portolan_topology::names::ServicePort;

    use super::*;

    fn destinations(count: u16) -> Vec<Destination> {
        let (cluster, service) = ("west".parse().unwrap(), "cart.shop".parse().unwrap());
        let first = Destination::new(cluster, ServicePort { service, port: 0 });
        (0..count)
            .map(|port| Destination { port: ServicePort { port, ..first.port.clone() }, ..first.clone() })
            .collect()
    }

    #[test]
    fn a_port_keeps_its_meaning_under_collisions_and_a_new_publisher() {
        let (all, now, mut first) = (destinations(3000), Instant::now(), Ports::default());
        first.assign(all[1500..].iter().collect(), &[].into(), now);
        let mut second = Ports::default();
        second.adopt(&serde_json::from_value(serde_json::json!(first)).unwrap());
        second.assign(all.iter().collect(), &[].into(), now);
        second.adopt(&first);
        assert_eq!(BTreeSet::from_iter(second.destinations.values()).len(), all.len());
        assert!(first.destinations.iter().all(|(port, destination)| second.destinations[port] == *destination));
    }

    /// Whether no port of `before` leads elsewhere in `after`.
    fn agree(before: &Ports, after: &Ports) -> bool {
        before.destinations.iter().all(|(port, it)| after.destinations.get(port).is_none_or(|now| now == it))
    }

    #[test]
    fn a_freed_port_returns_only_to_its_destination() {
        let (all, start, mut ports) = (destinations(3000), Instant::now(), Ports::default());
        ports.assign(all[..1500].iter().collect(), &[].into(), start);
        let first = ports.clone();
        for hours in [1, 2] {
            ports.assign([].into(), &[].into(), start + hours * RETENTION);
        }
        assert!(ports.destinations.is_empty());
        for wanted in [&all[1500..], &all] {
            ports.assign(wanted.iter().collect(), &[].into(), start + 2 * RETENTION);
            assert!(agree(&first, &ports));
        }
        assert_eq!(ports.destinations.len(), all.len());
    }

    #[test]
    fn after_every_disk_is_lost_no_port_of_an_envoy_changes_its_meaning() {
        let (all, now, mut lost) = (destinations(3000), Instant::now(), Ports::default());
        lost.assign(all[1500..].iter().collect(), &[].into(), now);
        let held = Vec::from_iter(lost.destinations.clone());
        for is_late in [false, true] {
            let mut ports = Ports::default();
            ports.assign(all.iter().filter(|_| is_late).collect(), &[].into(), now);
            let early = ports.clone();
            assert_eq!(agree(&lost, &early), !is_late, "the hashes must collide");
            ports.assign(all.iter().collect(), &held.iter().collect(), now);
            assert!(agree(&lost, &ports) && agree(&early, &ports));
            assert_eq!(BTreeSet::from_iter(ports.destinations.values()).len(), all.len());
            let settled = ports.version;
            ports.assign(all.iter().collect(), &held.iter().collect(), now);
            assert_eq!(ports.version, settled);
        }
    }

    #[test]
    fn a_port_is_freed_an_hour_after_its_last_use() {
        let (all, start, mut ports) = (destinations(2), Instant::now(), Ports::default());
        for (minutes, wanted, kept) in [(0, 2, 2), (100, 1, 2), (150, 2, 2), (170, 1, 2), (229, 1, 2), (230, 1, 1)] {
            ports.assign(all[..wanted].iter().collect(), &[].into(), start + Duration::from_secs(60 * minutes));
            assert_eq!(ports.destinations.len(), kept, "after {minutes} minutes");
        }
    }
}
