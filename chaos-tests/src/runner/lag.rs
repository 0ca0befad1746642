//! Measures how late the runner's own tasks start. On a starved machine, a missed limit says nothing about Portolan.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::wording::spoken;

const TICK: Duration = Duration::from_millis(10);
/// Timers are this late on an idle machine too.
const NOISE: Duration = Duration::from_millis(2);
/// The machine is starved if the runner waits for this part of the run, or for this long at once.
const STARVED: (f64, Duration) = (0.2, Duration::from_secs(1));
const SATURATED_PERCENT: u64 = 95;

/// The delays so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Lag {
    elapsed: Duration,
    total: Duration,
    longest: Duration,
}

impl Lag {
    /// Measures until `done`. Run it as a task of its own, so that it waits for a thread as calls do.
    pub(super) async fn measure(done: CancellationToken) -> Self {
        let mut lag = Self::default();
        while !done.is_cancelled() {
            let before = Instant::now();
            sleep(TICK).await;
            lag.add(before.elapsed());
        }
        lag
    }

    fn add(&mut self, took: Duration) {
        let late = took.saturating_sub(TICK + NOISE);
        *self = Self { elapsed: self.elapsed + took, total: self.total + late, longest: self.longest.max(late) };
    }

    /// Why a failure would be inconclusive, if it would.
    pub(super) fn starvation(self) -> Option<String> {
        let part = self.total.div_duration_f64(self.elapsed.max(TICK));
        (part >= STARVED.0 || self.longest >= STARVED.1).then(|| {
            format!(
                "the machine is starved: the runner waited for a processor for {:.0}% of the run, and up to {} at once. \
                 Run it again with less other load",
                100.0 * part,
                spoken(self.longest)
            )
        })
    }
}

/// The machine's processor time so far, in ticks. The scheduler favors light tasks, so [`Lag`] stays low when a scenario's
/// own processes use up the processors.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    idle: u64,
    total: u64,
}

impl Usage {
    /// `None` except on Linux.
    pub(super) fn now() -> Option<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat").ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        // The columns from `user` to `steal`. The fourth and fifth are `idle` and `iowait`.
        let ticks: Vec<u64> = stat.split_whitespace().skip(1).take(8).map_while(|it| it.parse().ok()).collect();
        Some(Self { idle: ticks.get(3..5)?.iter().sum(), total: ticks.iter().sum() })
    }

    /// A warning if the processors have had no time to spare since `start`. Many such runs pass, so it changes no verdict.
    pub(super) fn saturation(self, start: Self) -> Option<String> {
        let (idle, total) = (self.idle.checked_sub(start.idle)?, self.total.checked_sub(start.total)?);
        let busy = (100 * total.checked_sub(idle)?).checked_div(total)?;
        (busy >= SATURATED_PERCENT).then(|| {
            format!("warning: the processors were {busy}% busy. If calls timed out, use fewer clients or lower rates")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_processors_without_spare_time_get_a_warning() {
        let start = Usage::parse("cpu  500 0 100 9000 10 0 0 0 0 0\ncpu0 1").unwrap();
        let warning = |stat| Usage::parse(stat).unwrap().saturation(start);
        assert!(warning("cpu  1300 0 280 9020 10 0 0 0 0 0").unwrap().contains("98% busy"));
        assert_eq!(warning("cpu  1200 0 200 9020 190 0 0 0 0 0"), None);
        assert_eq!(start.saturation(start), None);
    }
}
