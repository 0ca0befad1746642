//! Refused connections and requests: each is counted, and logged once per peer, reason and minute.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A peer and reason are logged again after this long.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// How many peers' last log times are remembered, so that a flood of distinct addresses cannot exhaust memory.
const REMEMBERED: usize = 1024;

/// The label of a refusal for an exceeded budget.
const BUDGET: &str = "budget";

/// Why a connection or a message was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Refusal {
    /// The TLS handshake failed: plain text, a foreign CA, an expired certificate, none at all.
    Handshake,
    /// The handshake, or the beginning of HTTP/2 after it, took too long.
    HandshakeTimeout,
    /// The certificate is valid, but its identity is not allowed here.
    Identity,
    /// The address is not among those that may use the port.
    Network,
    /// A peer claimed an identity that does not match its certificate.
    Impersonation,
    /// A message that cannot be understood, or another protocol than HTTP/2.
    Malformed,
}

impl Refusal {
    /// The reason as metrics label it.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Handshake => "handshake",
            Self::HandshakeTimeout => "handshake_timeout",
            Self::Identity => "identity",
            Self::Network => "network",
            Self::Impersonation => "impersonation",
            Self::Malformed => "malformed",
        }
    }
}

/// The refusals of one port.
#[derive(Debug)]
pub struct Refusals {
    port: &'static str,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    counts: BTreeMap<Refusal, u64>,
    over_budget: u64,
    last_over_budget: Option<(Instant, String)>,
    logged: HashMap<(IpAddr, &'static str), Instant>,
}

impl Refusals {
    /// The refusals of the port that is called `port` in the log.
    #[must_use]
    pub fn new(port: &'static str) -> Self {
        Self { port, state: Mutex::default() }
    }

    /// Counts a refusal of `peer`, and logs it if that was not done within the last minute. Returns whether it did.
    pub fn refuse(&self, peer: IpAddr, refusal: Refusal, why: &dyn fmt::Display) -> bool {
        *self.state.lock().counts.entry(refusal).or_default() += 1;
        self.log(peer, refusal.label(), why)
    }

    /// Like [`Self::refuse`], for a peer or client that exceeds a budget.
    pub fn over_budget(&self, peer: IpAddr, why: &dyn fmt::Display) -> bool {
        {
            let mut state = self.state.lock();
            state.over_budget += 1;
            state.last_over_budget = Some((Instant::now(), why.to_string()));
        }
        self.log(peer, BUDGET, why)
    }

    /// When and why [`Self::over_budget`] was last called.
    #[must_use]
    pub fn last_over_budget(&self) -> Option<(Instant, String)> {
        self.state.lock().last_over_budget.clone()
    }

    fn log(&self, peer: IpAddr, reason: &'static str, why: &dyn fmt::Display) -> bool {
        let now = Instant::now();
        let log = {
            let mut state = self.state.lock();
            if state.logged.len() >= REMEMBERED {
                state.logged.retain(|_, at| now.duration_since(*at) < LOG_EVERY);
            }
            match state.logged.get(&(peer, reason)) {
                Some(at) if now.duration_since(*at) < LOG_EVERY => false,
                _ if state.logged.len() >= REMEMBERED => false,
                _ => {
                    state.logged.insert((peer, reason), now);
                    true
                }
            }
        };
        if log {
            tracing::warn!(port = self.port, %peer, reason, "refused: {why}");
        }
        log
    }

    /// How many there were of each kind.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<Refusal, u64> {
        self.state.lock().counts.clone()
    }

    /// Like [`Self::counts`], by metric label and with exceeded budgets.
    #[must_use]
    pub fn labeled_counts(&self) -> Vec<(&'static str, u64)> {
        let state = self.state.lock();
        let budget = (state.over_budget > 0).then_some((BUDGET, state.over_budget));
        state.counts.iter().map(|(refusal, count)| (refusal.label(), *count)).chain(budget).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_is_counted_and_one_a_minute_logged() {
        let refusals = Refusals::new("peer");
        let peer = IpAddr::from([10, 0, 0, 1]);
        assert!(refusals.refuse(peer, Refusal::Handshake, &"no"));
        assert!(!refusals.refuse(peer, Refusal::Handshake, &"no"));
        assert!(refusals.refuse(peer, Refusal::Identity, &"another reason"));
        assert!(refusals.refuse(IpAddr::from([10, 0, 0, 2]), Refusal::Handshake, &"another peer"));
        tokio::time::advance(LOG_EVERY).await;
        assert!(refusals.refuse(peer, Refusal::Handshake, &"no"));
        assert_eq!(refusals.counts(), [(Refusal::Handshake, 4), (Refusal::Identity, 1)].into());
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_addresses_is_bounded() {
        let refusals = Refusals::new("peer");
        let logged =
            (0..5000u32).filter(|n| refusals.refuse(IpAddr::from(n.to_be_bytes()), Refusal::Handshake, &"no")).count();
        assert_eq!(logged, REMEMBERED);
        assert_eq!(refusals.counts()[&Refusal::Handshake], 5000);
    }
}
