//! How long to wait before the next attempt to connect.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::balancer::{Balancer, Endpoint, Rng};

const FIRST: Duration = Duration::from_millis(100);
const FACTOR: f64 = 1.6;
/// The initial cap. It is short so that a restarted process is reconnected within 2 s; an attempt costs one packet.
const MOST: Duration = Duration::from_millis(1600);
/// After this much total backoff, the endpoint is assumed not to be restarting.
const LONG: Duration = Duration::from_secs(60);
/// The cap after `LONG`, so that a thousand clients do not dial a dead machine every two seconds indefinitely.
const MOST_WHEN_LONG: Duration = Duration::from_secs(30);
/// The relative jitter in either direction, so that clients do not all reconnect at once.
const JITTER: f64 = 0.2;

/// The reconnect backoff of one endpoint.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
    /// The total backoff since the last connection.
    waited: Duration,
    /// Whether the endpoint was in a standby priority at the last look.
    was_standby: bool,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { next: FIRST, waited: Duration::ZERO, was_standby: false }
    }

    /// Waits before the next attempt. A long wait ends early if the balancer cannot pick, since callers are waiting,
    /// or if the control plane has given calls back to `endpoint`.
    pub(crate) async fn wait<T>(&mut self, balancer: &Balancer<T>, endpoint: &Endpoint<T>) {
        let due = Instant::now() + self.next(balancer.rng());
        while Instant::now() < due {
            sleep_until(due.min(Instant::now() + MOST)).await;
            let was_standby = std::mem::replace(&mut self.was_standby, endpoint.place().priority > 0);
            if balancer.problem().is_some() || (was_standby && !self.was_standby) {
                return;
            }
        }
    }

    /// The next delay: 0.1 s, growing by 1.6 times up to 1.6 s, or up to 30 s after a minute in total; each ±20%.
    fn next(&mut self, rng: &Rng) -> Duration {
        let wait = self.next;
        self.waited += wait;
        let most = if self.waited < LONG { MOST } else { MOST_WHEN_LONG };
        self.next = wait.mul_f64(FACTOR).min(most);
        wait.mul_f64(1.0 - JITTER + 2.0 * JITTER * rng.fraction())
    }

    /// Resets the backoff after a successful connection.
    pub(crate) fn reset(&mut self) {
        *self = Self::new();
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use tokio::time::sleep;

    use super::*;
    use crate::balancer::{LeastRequest, Status};
    use crate::xds::model::Assignment;

    #[test]
    fn waits_grow_to_the_cap_and_start_again() {
        let (mut backoff, rng) = (Backoff::new(), Rng::new(1));
        let waits: Vec<_> = (0..20).map(|_| backoff.next(&rng)).collect();
        assert!(waits[0] >= Duration::from_millis(80) && waits[0] <= Duration::from_millis(120));
        assert!(waits.iter().all(|wait| *wait < Duration::from_secs(2)));
        assert!(waits[19] > Duration::from_secs(1));
        assert!(waits[10..].windows(2).any(|pair| pair[0] != pair[1]), "jitter");
        backoff.reset();
        assert!(backoff.next(&rng) <= Duration::from_millis(120));
    }

    #[test]
    fn who_is_dead_for_long_is_tried_less_often_until_it_is_back() {
        let (mut backoff, rng) = (Backoff::new(), Rng::new(1));
        let mut waited = Duration::ZERO;
        while waited < LONG * 5 / 6 {
            let wait = backoff.next(&rng);
            assert!(wait < Duration::from_secs(2), "{wait:?} after {waited:?}");
            waited += wait;
        }
        let waits: Vec<_> = (0..30).map(|_| backoff.next(&rng)).collect();
        assert!(waits.iter().all(|wait| *wait <= Duration::from_secs(36)));
        assert!(waits[29] >= Duration::from_secs(24), "{waits:?}");
        backoff.reset();
        let waits: Vec<_> = (0..20).map(|_| backoff.next(&rng)).collect();
        assert!(waits.iter().all(|wait| *wait < Duration::from_secs(2)), "{waits:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_is_over_when_nothing_else_serves() {
        let balancer: Balancer = Balancer::new(LeastRequest, 1);
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        balancer.assign(Arc::new(Assignment::of("c", [address])), Instant::now());
        let other = balancer.wanted().remove(0);
        balancer.report(&other, Status::Ready, Instant::now());
        let mut backoff = Backoff { next: MOST_WHEN_LONG, waited: LONG, ..Backoff::new() };
        let start = Instant::now();
        backoff.wait(&balancer, &other).await;
        assert!(start.elapsed() >= MOST_WHEN_LONG.mul_f64(1.0 - JITTER), "another one serves");

        let start = Instant::now();
        let dies = async {
            sleep(MOST * 2).await;
            balancer.report(&other, Status::Connecting, Instant::now());
        };
        tokio::join!(backoff.wait(&balancer, &other), dies);
        assert!(start.elapsed() < MOST * 4, "{:?}", start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_is_over_when_a_standby_is_to_get_calls() {
        let balancer: Balancer = Balancer::new(LeastRequest, 1);
        let assign = |ports: [u16; 2]| {
            let tier = |port| Assignment::of("c", [SocketAddr::from(([127, 0, 0, 1], port))]).priorities.remove(0);
            let assignment = Assignment { priorities: ports.map(tier).into(), ..Assignment::default() };
            balancer.assign(Arc::new(assignment), Instant::now());
        };
        assign([1, 2]);
        let [serving, standby] = balancer.wanted().try_into().unwrap();
        balancer.report(&serving, Status::Ready, Instant::now());
        let mut backoff = Backoff { next: MOST_WHEN_LONG, waited: LONG, ..Backoff::new() };
        let start = Instant::now();
        let returns = async {
            sleep(MOST * 2).await;
            assign([2, 1]);
        };
        tokio::join!(backoff.wait(&balancer, &standby), returns);
        assert!(start.elapsed() < MOST * 4, "{:?}", start.elapsed());
        backoff.wait(&balancer, &standby).await;
        assert!(start.elapsed() >= MOST_WHEN_LONG.mul_f64(1.0 - JITTER), "only once");
    }
}
