//! Whether clients accept each kind of policy.

use std::time::Duration;

use portolan_topology::policy::Strategy;

use super::{FEW_CALLS, FOLLOWS_WITHIN, OWN_ZONE, Play, first_words};
use crate::suites::interop::federation::Seen;
use crate::suites::interop::policies;

/// The shortest timeout that a policy gives calls, in seconds.
const TIMEOUT: usize = 20;
/// The `locality` field of every policy here.
const FAILBACK: &str = "{failback: {ramp: 1s, holdDown: 1s}}";

impl Play<'_> {
    /// Applies a policy with these lines, which must change the routes. Returns how long each client took to ACK it.
    pub(super) async fn give_policy(&mut self, lines: &str) -> anyhow::Result<Vec<Option<Duration>>> {
        let earlier = self.federation.clients().await?;
        self.federation.apply_with(FAILBACK, lines).await?;
        let is_new = |seen: &Seen| earlier.iter().all(|it| it.node != seen.node || it.routes() != seen.routes());
        self.until_seen(FOLLOWS_WITHIN, |player, seen| player.subject.is_server() || (seen.is_synced() && is_new(seen)))
            .await
    }

    /// Applies each load balancer type with all other client settings. Every client must ACK it, and no call may fail.
    pub(super) async fn take_every_policy(&mut self) -> anyhow::Result<()> {
        let before = self.mark();
        let mut missed = vec![Vec::new(); self.players.len()];
        for (offset, strategy) in Strategy::ALL.into_iter().enumerate() {
            // A different timeout changes the routes, so every client gets an update, whichever balancer it is sent.
            let taken = self.give_policy(&policies::everything(strategy, TIMEOUT + offset)).await?;
            let taken_at = self.mark();
            let called = self.until_since(&taken_at, FOLLOWS_WITHIN, |since| since.answers() >= FEW_CALLS).await?;
            let seen = self.federation.clients().await?;
            for (index, player) in self.players.iter().enumerate() {
                let node = player.subject.slug();
                let why = match seen.iter().filter(|seen| seen.node == node).find_map(Seen::nack) {
                    Some(refusal) => first_words(refusal),
                    None if taken[index].is_none() => "`portolan clients` does not show it SYNCED".to_owned(),
                    None if !called[index] => "calls do not succeed".to_owned(),
                    None => continue,
                };
                missed[index].push(format!("{}: {why}", strategy.as_str()));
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
        self.print_new_checks();
        Ok(())
    }
}
