//! Counts the finished calls in load reports by distance: same zone, same region or another region.

use std::sync::atomic::{AtomicU64, Ordering};

use portolan_topology::names::Locality;

const TIERS: [&str; 3] = ["zone", "region", "other_region"];
const RESULTS: [&str; 2] = ["succeeded", "failed"];

#[derive(Debug, Default)]
pub struct Traffic([[AtomicU64; RESULTS.len()]; TIERS.len()]);

impl Traffic {
    pub(super) fn add(&self, source: &Locality, destination: &Locality, succeeded: u64, failed: u64) {
        let [zone, region, other_region] = &self.0;
        let tier = match source.region == destination.region {
            true if source.zone.is_some() && source.zone == destination.zone => zone,
            true => region,
            false => other_region,
        };
        for (counter, calls) in tier.iter().zip([succeeded, failed]) {
            counter.fetch_add(calls, Ordering::Relaxed);
        }
    }

    /// The calls since the start, by tier and result.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        TIERS.into_iter().zip(&self.0).flat_map(|(tier, counters)| {
            RESULTS.into_iter().zip(counters).map(move |(result, calls)| (tier, result, calls.load(Ordering::Relaxed)))
        })
    }
}

#[cfg(test)]
mod tests {
    use portolan_core::fixtures::{place, place_in};

    use super::*;

    #[test]
    fn a_zone_spans_clusters_and_an_unknown_zone_is_no_match() {
        let traffic = Traffic::default();
        traffic.add(&place("a"), &place_in("use1-b", "a"), 1, 2);
        traffic.add(&place("a"), &place("b"), 10, 0);
        traffic.add(&place(""), &place(""), 20, 0);
        traffic.add(&place("a"), &Locality { region: "eu".parse().unwrap(), ..place("a") }, 100, 200);
        assert_eq!(traffic.counts().map(|(.., calls)| calls).collect::<Vec<_>>(), [1, 2, 30, 0, 100, 200]);
    }
}
