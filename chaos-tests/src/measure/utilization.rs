//! The utilization of each zone: the calls that reach its backends, including rejected ones, over their capacity.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_topology::names::{Locality, ServiceId};

use super::record::{BackendId, Record, Window};

/// The distance between the intervals that are compared.
const STRIDE: Duration = Duration::from_millis(250);

/// A call that reached a backend.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub backend: BackendId,
    pub at: Duration,
}

/// The zones of one service.
#[derive(Debug)]
pub(crate) struct Zones<'a> {
    zones: BTreeMap<&'a Locality, Zone>,
    /// The capacity of one backend, in calls per second.
    capacity: f64,
}

#[derive(Debug, Default)]
struct Zone {
    /// In ascending order.
    arrivals: Vec<Duration>,
    /// When each backend was deleted, or never. A killed backend gets no calls but still counts.
    removed: Vec<Duration>,
}

impl Zone {
    fn arrivals(&self, window: Window) -> usize {
        let before = |moment| self.arrivals.partition_point(|at| *at < moment);
        before(window.until).saturating_sub(before(window.from))
    }
}

impl<'a> Zones<'a> {
    pub(crate) fn new(record: &'a Record, arrivals: &[Arrival], service: &ServiceId, capacity: f64) -> Self {
        let mut zones: BTreeMap<_, Zone> = BTreeMap::new();
        for backend in record.backends.iter().filter(|backend| backend.service == *service) {
            zones.entry(&backend.locality).or_default().removed.push(backend.removed.unwrap_or(Duration::MAX));
        }
        for arrival in arrivals {
            let backend = record.backend(arrival.backend);
            if backend.service == *service && backend.removed.is_none_or(|removed| arrival.at < removed) {
                zones.entry(&backend.locality).or_default().arrivals.push(arrival.at);
            }
        }
        zones.values_mut().for_each(|zone| zone.arrivals.sort_unstable());
        Self { zones, capacity }
    }

    pub(crate) fn arrivals(&self, window: Window) -> usize {
        self.zones.values().map(|zone| zone.arrivals(window)).sum()
    }

    /// Each zone's utilization as a fraction; `None` if it has no backends then.
    pub(crate) fn during(&self, window: Window) -> impl Iterator<Item = (&'a Locality, Option<f64>)> {
        self.zones.iter().map(move |(locality, zone)| {
            let served = zone.removed.iter().map(|removed| window.until.min(*removed).saturating_sub(window.from));
            let capacity = served.sum::<Duration>().as_secs_f64() * self.capacity;
            (*locality, (capacity > 0.0).then(|| zone.arrivals(window) as f64 / capacity))
        })
    }

    /// The highest utilization of any zone in any interval of length `over` within `window`.
    pub(crate) fn hottest(&self, window: Window, over: Duration) -> Option<(&'a Locality, f64)> {
        let over = over.min(window.length());
        let starts = (0..).map(|index| window.from + STRIDE * index).take_while(|from| *from + over <= window.until);
        let all = starts.flat_map(|from| self.during(Window::new(from, from + over)));
        all.filter_map(|(locality, fraction)| Some((locality, fraction?))).max_by(|a, b| a.1.total_cmp(&b.1))
    }
}
