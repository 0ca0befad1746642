//! What clients make of a policy.

use std::time::Duration;

use portolan_topology::policy::Strategy;

use super::{FEW_CALLS, FOLLOWS_WITHIN, OWN_ZONE, Play, first_words};
use crate::suites::interop::federation::Seen;
use crate::suites::interop::policies;

/// The shortest timeout that a policy gives calls, in seconds.
const TIMEOUT: usize = 20;
/// The `locality` part of each.
const FAILBACK: &str = "{failback: {ramp: 1s, holdDown: 1s}}";

impl Play<'_> {
    /// Applies a policy with these lines, which must change the routes; how long each client took to acknowledge it.
    pub(super) async fn give_policy(&mut self, lines: &str) -> anyhow::Result<Vec<Option<Duration>>> {
        let earlier = self.federation.clients().await?;
        self.federation.apply_with(FAILBACK, lines).await?;
        let is_new = |seen: &Seen| earlier.iter().all(|it| it.node != seen.node || it.routes() != seen.routes());
        self.until_seen(FOLLOWS_WITHIN, |player, seen| player.subject.is_server() || (seen.is_synced() && is_new(seen)))
            .await
    }

    /// One load balancer after the other, each with all else that a policy can say: every client takes it, and no call fails.
    pub(super) async fn take_every_policy(&mut self) -> anyhow::Result<()> {
        let before = self.mark();
        let mut missed = vec![Vec::new(); self.players.len()];
        for (place, strategy) in Strategy::ALL.into_iter().enumerate() {
            // Another timeout each time, which stands in the routes: every client has new ones, whatever its balancer becomes.
            let taken = self.give_policy(&policies::everything(strategy, TIMEOUT + place)).await?;
            let taken_at = self.mark();
            let called = self.until_since(&taken_at, FOLLOWS_WITHIN, |since| since.answers() >= FEW_CALLS).await?;
            let seen = self.federation.clients().await?;
            for (place, player) in self.players.iter().enumerate() {
                let node = player.subject.slug();
                let why = match seen.iter().filter(|seen| seen.node == node).find_map(Seen::nack) {
                    Some(refusal) => first_words(refusal),
                    None if taken[place].is_none() => "`portolan clients` does not show it SYNCED".to_owned(),
                    None if !called[place] => "calls do not succeed".to_owned(),
                    None => continue,
                };
                missed[place].push(format!("{}: {why}", strategy.as_str()));
            }
        }
        self.federation.apply(FAILBACK).await?;
        self.until_clients(|now| now.percent_from(OWN_ZONE) >= 95.0).await?;
        for ((player, before), missed) in self.players.iter_mut().zip(&before).zip(missed) {
            if player.subject.is_server() {
                continue;
            }
            let since = player.tally.total().since(before);
            let detail = match missed.as_slice() {
                [] => format!("SYNCED with each of {}; {since}", Strategy::ALL.len()),
                missed => format!("{}; {since}", missed.join("; ")),
            };
            let passed = missed.is_empty() && since.failures() == 0;
            player.found(
                "accepts every load balancer type, with limits, retries and outlier detection",
                passed,
                detail,
            );
        }
        self.tell();
        Ok(())
    }
}
