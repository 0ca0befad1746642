//! The schedule of one client's calls.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

#[derive(Debug)]
pub(super) struct Pace {
    pub begin: Instant,
    /// The fraction of a period before the first call at each rate.
    pub phase: f64,
    /// Multiplies `rate`.
    pub scale: f64,
    /// Calls per second. With 0, the client is idle.
    pub rate: watch::Receiver<f64>,
}

impl Pace {
    /// Runs `call` on schedule, and catches up after a delay. It does not return while there are calls to make.
    pub(super) async fn run(mut self, call: impl Fn()) {
        let (mut from, mut made) = (self.begin, 0.0);
        let mut adjustable = true;
        loop {
            let offset = Duration::try_from_secs_f64((made + self.phase) / (*self.rate.borrow() * self.scale));
            let due = offset.ok().and_then(|offset| from.checked_add(offset));
            tokio::select! {
                biased;
                changed = self.rate.changed(), if adjustable => match changed {
                    Ok(()) => (from, made) = (self.begin.max(Instant::now()), 0.0),
                    Err(_) => adjustable = false,
                },
                () = sleep_until(due.unwrap_or(from)), if due.is_some() => {
                    call();
                    made += 1.0;
                }
                else => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::fixtures::ms;

    #[tokio::test(start_paused = true)]
    async fn calls_follow_the_start_time_and_each_new_rate() {
        let (zero, calls) = (Instant::now(), RefCell::new(Vec::new()));
        let (demand, rate) = watch::channel(1.0);
        let pace = Pace { begin: zero + ms(1_000), phase: 0.5, scale: 2.0, rate };
        let steps = async move {
            for (at, rate) in [(2_000, 0.0), (5_000, 4.0), (5_300, 0.0)] {
                sleep_until(zero + ms(at)).await;
                demand.send_replace(rate);
            }
        };
        tokio::join!(pace.run(|| calls.borrow_mut().push(zero.elapsed().as_millis())), steps);
        assert_eq!(calls.into_inner(), [1_250, 1_750, 5_063, 5_188]);
    }
}
