//! Merges a client's reports on the groups of one locality. Pure.

use super::store::Report;

#[derive(Debug, Default)]
pub(super) struct Merged {
    pub(super) all: Report,
    /// The issued and open calls of warming groups that answer. One that does not may hang, which must stay visible.
    warming: (u64, u64),
}

impl Merged {
    pub(super) fn add(&mut self, report: Report, is_warming: bool) {
        let Report { issued, repeated, succeeded, failed, in_progress, metrics } = report;
        let mut sums = [
            (&mut self.all.issued, issued),
            (&mut self.all.repeated, repeated),
            (&mut self.all.succeeded, succeeded),
            (&mut self.all.failed, failed),
            (&mut self.all.in_progress, in_progress),
        ];
        sums.iter_mut().for_each(|(sum, more)| **sum = sum.saturating_add(*more));
        if is_warming && succeeded > 0 {
            self.warming = (self.warming.0.saturating_add(issued), self.warming.1.saturating_add(in_progress));
        }
        for (name, more) in metrics {
            match self.all.metrics.iter_mut().take(super::store::MAX_METRICS).find(|(known, _)| *known == name) {
                Some((_, sum)) => sum.add(more),
                None => self.all.metrics.push((name, more)),
            }
        }
    }

    /// The calls that would be open if warming endpoints were as fast as the others. `None` unless it has calls to both.
    pub(super) fn open_if_warm(&self) -> Option<u64> {
        let (issued, open) = (self.all.issued - self.warming.0, self.all.in_progress - self.warming.1);
        let scaled = || (open as f64 * self.all.issued as f64 / issued as f64).round() as u64;
        (issued > 0 && self.warming.1 > 0).then(|| scaled().min(self.all.in_progress))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warming_endpoints_count_as_demand_and_as_slow_only_if_they_hang() {
        for (succeeded, expected) in [(100, Some(10)), (0, None)] {
            let mut merged = Merged::default();
            merged.add(Report { issued: 400, succeeded: 400, in_progress: 8, ..Report::default() }, false);
            merged.add(Report { issued: 100, succeeded, in_progress: 16, ..Report::default() }, true);
            assert_eq!((merged.all.issued, merged.all.in_progress, merged.open_if_warm()), (500, 24, expected));
        }
    }
}
