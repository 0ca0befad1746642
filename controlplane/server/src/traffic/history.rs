//! The last 30 minutes of each service's calls, in about 6 MB at most. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use portolan_topology::names::ServiceId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The time between two points, which is the window of load reports.
pub(crate) const STEP: Duration = Duration::from_secs(10);
const POINTS: usize = 180;
pub(super) const MAX_SERVICES: usize = 2_000;
/// How many destinations of a service are kept apart. Further ones share one more slot.
const NAMED: usize = 7;

/// The calls to one service in one step.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Sample {
    /// Calls per second by destination.
    pub(super) rates: BTreeMap<String, f32>,
    pub(super) succeeded: f32,
    pub(super) failed: f32,
}

impl Sample {
    pub(super) fn rate(&self) -> f32 {
        self.rates.values().sum()
    }
}

#[derive(Debug, Clone, Copy)]
struct Point {
    rate: f32,
    /// The fraction of finished calls that failed, or NaN without any.
    errors: f32,
    /// In 255ths.
    shares: [u8; NAMED + 1],
}

#[derive(Debug)]
struct Graph {
    destinations: Vec<String>,
    /// Oldest first.
    points: VecDeque<Point>,
}

impl Graph {
    fn push(&mut self, sample: Sample) {
        if self.points.len() == POINTS {
            self.points.pop_front();
        }
        let (rate, errors) = (sample.rate(), sample.failed / (sample.failed + sample.succeeded));
        let mut point = Point { rate, errors, shares: [0; NAMED + 1] };
        for (destination, own) in sample.rates.into_iter().filter(|(_, own)| *own > 0.0) {
            let slot = self.slot(destination, &point);
            point.shares[slot] = point.shares[slot].saturating_add((255.0 * own / rate).round() as u8);
        }
        self.points.push_back(point);
    }

    fn slot(&mut self, destination: String, next: &Point) -> usize {
        if let Some(slot) = self.destinations.iter().position(|it| *it == destination) {
            return slot;
        }
        let free = (0..NAMED).find(|slot| self.points.iter().chain([next]).all(|point| point.shares[*slot] == 0));
        let Some(slot) = free else { return NAMED };
        self.destinations.resize(self.destinations.len().max(slot + 1), String::new());
        self.destinations[slot] = destination;
        slot
    }

    fn peak(&self) -> f32 {
        self.points.iter().map(|point| point.rate).fold(0.0, f32::max)
    }
}

#[derive(Debug, Default)]
pub(crate) struct History(BTreeMap<ServiceId, Graph>);

impl History {
    /// Adds a point to every graph. Beyond the limit, the services with the highest peaks are kept.
    pub(super) fn push(&mut self, mut samples: BTreeMap<ServiceId, Sample>) {
        self.0.iter_mut().for_each(|(service, graph)| graph.push(samples.remove(service).unwrap_or_default()));
        for (service, sample) in samples {
            let graph = Graph { destinations: Vec::new(), points: VecDeque::with_capacity(POINTS) };
            self.0.entry(service).or_insert(graph).push(sample);
        }
        keep_busiest(&mut self.0, Graph::peak);
    }

    /// The points of `service`, oldest first. The last one is the newest step.
    pub(crate) fn json(&self, service: &ServiceId) -> Value {
        let graph = self.0.get(service);
        let points = || graph.into_iter().flat_map(|graph| &graph.points);
        let shares = (0..=NAMED).filter(|slot| points().any(|point| point.shares[*slot] > 0)).map(|slot| {
            let name = graph.and_then(|graph| graph.destinations.get(slot)).map_or("others", String::as_str);
            json!({"destination": name, "values": Vec::from_iter(points().map(|it| f32::from(it.shares[slot]) / 255.0))})
        });
        json!({
            "stepMs": STEP.as_millis(),
            "rates": Vec::from_iter(points().map(|point| point.rate)),
            "errors": Vec::from_iter(points().map(|point| point.errors)),
            "shares": Vec::from_iter(shares),
        })
    }
}

/// Drops the services without calls, and the least busy ones beyond [`MAX_SERVICES`].
pub(super) fn keep_busiest<T>(services: &mut BTreeMap<ServiceId, T>, rate: fn(&T) -> f32) {
    services.retain(|_, it| rate(it) > 0.0);
    if services.len() > MAX_SERVICES {
        let mut ranked = Vec::from_iter(services.iter().map(|(service, it)| (rate(it), service.clone())));
        ranked.sort_by(|a, b| b.0.total_cmp(&a.0));
        ranked[MAX_SERVICES..].iter().for_each(|(_, service)| drop(services.remove(service)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(service: usize, rate: f32, destination: usize) -> (ServiceId, Sample) {
        let rates = [(format!("zone-{destination}"), rate)].into();
        (format!("s{service}.shop").parse().unwrap(), Sample { rates, succeeded: 3.0, failed: 1.0 })
    }

    #[test]
    fn the_busiest_services_are_kept_until_they_have_been_idle_for_the_whole_span() {
        let mut history = History::default();
        history.push((0..=MAX_SERVICES).map(|n| sample(n, 1.0 + n as f32, 0)).collect());
        history.push(BTreeMap::new());
        let of = |n| history.json(&sample(n, 0.0, 0).0);
        assert_eq!(
            (&of(0)["rates"], &of(1)["rates"], &of(1)["errors"]),
            (&json!([]), &json!([2.0, 0.0]), &json!([0.25, null]))
        );
        assert!(history.0.values().map(|it| it.points.capacity() * size_of::<Point>()).sum::<usize>() < 6_000_000);
        (1..POINTS).for_each(|_| history.push(BTreeMap::new()));
        assert!(history.0.is_empty());
    }

    #[test]
    fn further_destinations_share_a_slot_until_one_is_free() {
        let mut history = History::default();
        let mut after = |destinations: Vec<usize>| {
            destinations.into_iter().for_each(|to| history.push([sample(0, 1.0, to)].into()));
            let shares = history.json(&sample(0, 0.0, 0).0)["shares"].take();
            Vec::from_iter(shares.as_array().unwrap().iter().map(|it| it["destination"].clone()))
        };
        assert_eq!(after((0..9).collect())[NAMED - 1..], ["zone-6", "others"]);
        assert_eq!(after(vec![8; 2 * POINTS]), ["zone-8"]);
    }
}
