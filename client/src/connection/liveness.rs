//! Decides when to PING a silent peer and when to declare it dead. Pure: the caller supplies the time.
//!
//! One PING is sent when a response is outstanding and nothing has arrived for half of the silence limit (1 s by
//! default). The peer is dead if nothing arrives in the other half. gRPC servers close the connection after three PINGs
//! within five minutes with no data between them. The same silent period is therefore pinged again only after five
//! minutes, or after one minute if a request was opened since the last PING.

use std::time::Duration;

use tokio::time::Instant;

/// The interval between PINGs in one silent period, if a request was opened since the last PING.
const AGAIN_FOR_REQUEST: Duration = Duration::from_secs(60);
/// The interval between PINGs in one silent period otherwise. Just above the minimum that gRPC servers allow.
const AGAIN: Duration = Duration::from_secs(310);

/// A snapshot of a connection's activity.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seen {
    /// Streams that are open.
    pub(crate) open: usize,
    /// When data was last received.
    pub(crate) last_received: Instant,
    /// When the first request was opened since then; older than `last_received` if there was none.
    pub(crate) asked: Instant,
    /// When the last request was opened.
    pub(crate) last_asked: Instant,
}

/// The next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// No response is outstanding. Re-evaluate when a request is opened.
    Rest,
    /// Re-evaluate at this time.
    Until(Instant),
    /// Send a PING, and re-evaluate after its timeout.
    Ping,
    /// Close the connection.
    Dead,
}

/// The PING state of one connection.
#[derive(Debug)]
pub(crate) struct Liveness {
    /// Half of the silence limit: both the delay before a PING and its timeout.
    half: Duration,
    last: Option<Ping>,
}

#[derive(Debug, Clone, Copy)]
struct Ping {
    sent: Instant,
    answered: Option<Instant>,
}

impl Liveness {
    /// `silence` is how long the peer may send nothing while a response is outstanding.
    pub(crate) fn new(silence: Duration) -> Self {
        Self { half: silence / 2, last: None }
    }

    /// Records the PING's ACK.
    pub(crate) fn answered(&mut self, now: Instant) {
        if let Some(ping) = &mut self.last {
            ping.answered.get_or_insert(now);
        }
    }

    /// Returns the next action.
    pub(crate) fn step(&mut self, now: Instant, seen: Seen) -> Step {
        if let Some(Ping { sent, answered: None }) = self.last {
            if seen.last_received > sent {
                // Any data proves liveness as well as the ACK, which will follow.
                self.answered(seen.last_received);
            } else {
                let end = sent + self.half;
                return if now >= end { Step::Dead } else { Step::Until(end) };
            }
        }
        // A cancelled request counts as outstanding until data arrives, so cancellations cannot hide a dead peer.
        if seen.open == 0 && seen.asked <= seen.last_received {
            return Step::Rest;
        }
        let mut due = seen.last_received.max(seen.asked) + self.half;
        if let Some(Ping { sent, answered: Some(answered) }) = self.last
            && seen.last_received <= answered
        {
            // Only the PING's ACK has arrived, so this is the same silent period.
            let again = if seen.last_asked > sent { AGAIN_FOR_REQUEST } else { AGAIN };
            due = due.max(sent + again);
        }
        if now < due {
            return Step::Until(due);
        }
        self.last = Some(Ping { sent: now, answered: None });
        Step::Ping
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds)
    }

    /// One request opened at `asked` seconds, still open; the last bytes came at `last_received`.
    fn seen(start: Instant, last_received: f64, asked: f64) -> Seen {
        Seen { open: 1, last_received: start + s(last_received), asked: start + s(asked), last_asked: start + s(asked) }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_left_alone() {
        let start = Instant::now();
        let idle = Seen { open: 0, ..seen(start, 5.0, 1.0) };
        assert_eq!(Liveness::new(s(2.0)).step(start + s(10_000.0), idle), Step::Rest);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_is_asked_after_a_second_and_dead_after_two() {
        let start = Instant::now();
        let (mut liveness, owed) = (Liveness::new(s(2.0)), seen(start, 0.0, 5.0));
        assert_eq!(liveness.step(start + s(5.0), owed), Step::Until(start + s(6.0)));
        assert_eq!(liveness.step(start + s(6.0), owed), Step::Ping);
        assert_eq!(liveness.step(start + s(6.1), owed), Step::Until(start + s(7.0)));
        assert_eq!(liveness.step(start + s(7.0), owed), Step::Dead);
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_may_be_silent_for_longer_is_asked_and_given_up_later() {
        let start = Instant::now();
        let (mut liveness, owed) = (Liveness::new(s(20.0)), seen(start, 0.0, 5.0));
        assert_eq!(liveness.step(start + s(14.0), owed), Step::Until(start + s(15.0)));
        assert_eq!(liveness.step(start + s(15.0), owed), Step::Ping);
        assert_eq!(liveness.step(start + s(24.0), owed), Step::Until(start + s(25.0)));
        assert_eq!(liveness.step(start + s(25.0), owed), Step::Dead);
    }

    #[tokio::test(start_paused = true)]
    async fn callers_who_give_up_do_not_hide_a_dead_peer() {
        let start = Instant::now();
        let (mut liveness, owed) = (Liveness::new(s(2.0)), Seen { open: 0, ..seen(start, 0.0, 5.0) });
        assert_eq!(liveness.step(start + s(6.0), owed), Step::Ping);
        assert_eq!(liveness.step(start + s(7.0), owed), Step::Dead);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_is_asked_for_once() {
        let start = Instant::now();
        let mut liveness = Liveness::new(s(2.0));
        assert_eq!(liveness.step(start + s(1.0), seen(start, 0.0, 0.0)), Step::Ping);
        liveness.answered(start + s(1.1));
        let silent = seen(start, 1.1, 0.0);
        assert_eq!(liveness.step(start + s(2.5), silent), Step::Until(start + s(311.0)));
        assert_eq!(liveness.step(start + s(311.0), silent), Step::Ping);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_request_in_an_old_silence_is_asked_for_after_a_minute() {
        let start = Instant::now();
        let mut liveness = Liveness::new(s(2.0));
        assert_eq!(liveness.step(start + s(1.0), seen(start, 0.0, 0.0)), Step::Ping);
        liveness.answered(start + s(1.1));
        assert_eq!(liveness.step(start + s(4.0), seen(start, 1.1, 3.0)), Step::Until(start + s(61.0)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_ends_the_silence_and_the_next_is_a_new_one() {
        let start = Instant::now();
        let mut liveness = Liveness::new(s(2.0));
        assert_eq!(liveness.step(start + s(1.0), seen(start, 0.0, 0.0)), Step::Ping);
        // Data came instead of the answer to the PING, and later more.
        assert_eq!(liveness.step(start + s(2.0), seen(start, 1.2, 1.5)), Step::Until(start + s(61.0)));
        assert_eq!(liveness.step(start + s(3.0), seen(start, 2.5, 2.7)), Step::Until(start + s(3.7)));
        assert_eq!(liveness.step(start + s(3.7), seen(start, 2.5, 2.7)), Step::Ping);
    }
}
