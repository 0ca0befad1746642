//! Counts the finished calls in load reports: in total by distance, and by service and destination. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use portolan_topology::names::{ClusterName, Locality, ServiceId};

/// How far a call goes.
pub const TIERS: [&str; 3] = ["zone", "region", "other_region"];
pub const RESULTS: [&str; 2] = ["succeeded", "failed"];
/// The most combinations of service, cluster and tier that are counted apart.
const MAX_DESTINATIONS: usize = 5_000;
/// A counter outlives its calls by this long, so that scrapes see its last value.
const KEPT_SECONDS: u64 = 600;

/// A service in a cluster, or `None` for all beyond the limit; and an index into [`TIERS`].
pub type Destination = (Option<(ServiceId, ClusterName)>, usize);

/// Shared by the load series of one destination, so that a report needs no lookup.
#[derive(Debug, Default)]
pub(super) struct Counter {
    tier: usize,
    finished: [AtomicU64; RESULTS.len()],
    in_progress: AtomicU64,
    /// The second of the last report.
    last: AtomicU64,
}

impl Counter {
    /// Follows a change in the open calls of one series.
    pub(super) fn replace_open(&self, before: u64, now: u64) {
        self.in_progress.fetch_add(now.wrapping_sub(before), Relaxed);
    }
}

#[derive(Debug, Default)]
pub(super) struct Traffic {
    totals: [[u64; RESULTS.len()]; TIERS.len()],
    destinations: BTreeMap<Destination, Arc<Counter>>,
}

/// The values of the counters.
#[derive(Debug)]
pub struct Counts {
    /// Finished calls by tier and result.
    pub totals: [[u64; RESULTS.len()]; TIERS.len()],
    /// Each destination with its finished calls by result, and its calls in progress.
    pub destinations: Vec<(Destination, [u64; RESULTS.len()], u64)>,
}

impl Traffic {
    pub(super) fn counter(&mut self, service: &ServiceId, source: &Locality, destination: &Locality) -> Arc<Counter> {
        let tier = match source.region == destination.region {
            true if source.zone.is_some() && source.zone == destination.zone => 0,
            true => 1,
            false => 2,
        };
        let mut key = (Some((service.clone(), destination.cluster.clone())), tier);
        if self.destinations.len() >= MAX_DESTINATIONS && !self.destinations.contains_key(&key) {
            key.0 = None;
        }
        self.destinations.entry(key).or_insert_with(|| Arc::new(Counter { tier, ..Counter::default() })).clone()
    }

    pub(super) fn add(&mut self, counter: &Counter, finished: [u64; RESULTS.len()], now: u64) {
        counter.last.store(now, Relaxed);
        for ((total, own), calls) in self.totals[counter.tier].iter_mut().zip(&counter.finished).zip(finished) {
            *total = total.wrapping_add(calls);
            own.fetch_add(calls, Relaxed);
        }
    }

    pub(super) fn expire(&mut self, now: u64) {
        self.destinations.retain(|_, it| Arc::strong_count(it) > 1 || now < it.last.load(Relaxed) + KEPT_SECONDS);
    }

    pub(super) fn counts(&self) -> Counts {
        let destinations = self.destinations.iter().map(|(key, it)| {
            (key.clone(), it.finished.each_ref().map(|calls| calls.load(Relaxed)), it.in_progress.load(Relaxed))
        });
        Counts { totals: self.totals, destinations: destinations.collect() }
    }
}

#[cfg(test)]
mod tests {
    use portolan_core::fixtures::{place, place_in};

    use super::*;

    fn add(traffic: &mut Traffic, service: &str, from: &str, to: &Locality, finished: [u64; 2]) -> Arc<Counter> {
        let counter = traffic.counter(&service.parse().unwrap(), &place(from), to);
        traffic.add(&counter, finished, 0);
        counter
    }

    #[test]
    fn a_zone_spans_clusters_and_an_unknown_zone_is_no_match() {
        let mut traffic = Traffic::default();
        add(&mut traffic, "a.b", "a", &place_in("use1-b", "a"), [1, 2]);
        add(&mut traffic, "a.b", "a", &place("b"), [10, 0]);
        add(&mut traffic, "a.b", "", &place(""), [20, 0]);
        add(&mut traffic, "a.b", "a", &Locality { region: "eu".parse().unwrap(), ..place("a") }, [100, 200]);
        assert_eq!(traffic.counts().totals, [[1, 2], [30, 0], [100, 200]]);
    }

    #[test]
    fn destinations_are_bounded_without_losing_calls_and_idle_ones_expire() {
        let mut traffic = Traffic::default();
        let in_use = add(&mut traffic, "open.b", "a", &place("a"), [0, 0]);
        in_use.replace_open(0, 7);
        in_use.replace_open(7, 3);
        (0..MAX_DESTINATIONS + 9).for_each(|n| drop(add(&mut traffic, &format!("s{n}.b"), "a", &place("a"), [1, 0])));
        traffic.expire(KEPT_SECONDS - 1);
        let all = traffic.counts().destinations;
        assert_eq!((all.len(), &all[0]), (MAX_DESTINATIONS + 1, &((None, 0), [10, 0], 0)));
        traffic.expire(KEPT_SECONDS);
        assert!(matches!(traffic.counts().destinations[..], [(_, _, 3)]));
    }
}
