//! A backend's finite capacity: it starts calls at a fixed rate, queues a few, and rejects the rest.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The period over which utilization is reported.
const RECENT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Queue {
    /// The time between two starts at full capacity.
    interval: Duration,
    /// How many calls may wait.
    length: u32,
    /// The start times of recent and waiting calls.
    starts: VecDeque<Instant>,
}

impl Queue {
    pub(super) fn new(calls_per_second: f64, length: u32) -> Self {
        let interval = Duration::try_from_secs_f64(1.0 / calls_per_second).unwrap_or_default();
        Self { interval, length, starts: VecDeque::new() }
    }

    /// When a call that arrives `now` starts; `None` if the queue is full.
    pub(super) fn admit(&mut self, now: Instant) -> Option<Instant> {
        let start = self.starts.back().map_or(now, |last| now.max(*last + self.interval));
        while self.starts.front().is_some_and(|oldest| *oldest + RECENT.max(self.interval) <= now) {
            self.starts.pop_front();
        }
        (start - now <= self.interval * self.length).then(|| {
            self.starts.push_back(start);
            start
        })
    }

    /// The calls started in the last second, and their fraction of the capacity.
    pub(super) fn load(&self, now: Instant) -> (f64, f64) {
        let rate = self.starts.iter().filter(|start| **start <= now && now < **start + RECENT).count() as f64;
        (rate, (rate * self.interval.as_secs_f64()).min(1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn calls_wait_their_turn_and_overload_is_rejected() {
        let ms = Duration::from_millis;
        let (mut queue, zero) = (Queue::new(10.0, 2), Instant::now());
        let waits: Vec<_> = (0..4).map(|_| queue.admit(zero).map(|start| start - zero)).collect();
        assert_eq!(waits, [Some(ms(0)), Some(ms(100)), Some(ms(200)), None]);
        // Four times the capacity, for ten seconds.
        let admitted = (0..400).filter_map(|call| queue.admit(zero + ms(5_000 + call * 25))).count();
        assert_eq!(admitted, 102);
        assert_eq!(queue.load(zero + ms(14_975)), (10.0, 1.0));
        assert_eq!(queue.load(zero + ms(20_000)), (0.0, 0.0));
    }
}
