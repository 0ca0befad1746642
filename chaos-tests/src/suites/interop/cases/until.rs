//! Waits with a timeout until a condition holds for each player. The clients are third-party programs that send no
//! notifications, so conditions are polled.

use std::time::Duration;

use super::{NOW, Play, WITHIN};
use crate::poll::Poller;
use crate::suites::interop::federation::Seen;
use crate::suites::interop::player::Player;
use crate::suites::interop::tally::Counts;

/// The polling interval.
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl Play<'_> {
    /// A snapshot of each player's call counts.
    pub(super) fn mark(&self) -> Vec<Counts> {
        self.players.iter().map(|player| player.tally.total()).collect()
    }

    /// Polls until `look` has returned true for every player, or `within` has passed. Returns how long each player
    /// took. Players whose process has exited are not waited for.
    pub(super) async fn poll_players(
        &mut self,
        within: Duration,
        mut look: impl AsyncFnMut(&mut Self) -> anyhow::Result<Vec<bool>>,
    ) -> anyhow::Result<Vec<Option<Duration>>> {
        let poller = Poller::new(within, LOOK_EVERY);
        let mut took = vec![None; self.players.len()];
        loop {
            for (took, holds) in took.iter_mut().zip(look(self).await?) {
                if took.is_none() && holds {
                    *took = Some(poller.elapsed());
                }
            }
            let running: Vec<bool> = self.players.iter_mut().map(Player::runs).collect();
            let settled = took.iter().zip(running).all(|(took, runs)| took.is_some() || !runs);
            if settled || !poller.again().await {
                return Ok(took);
            }
        }
    }

    /// Waits until `holds` is true for each player.
    pub(super) async fn until(
        &mut self,
        within: Duration,
        holds: impl Fn(&Player) -> bool,
    ) -> anyhow::Result<Vec<Option<Duration>>> {
        self.poll_players(within, async |play| Ok(play.players.iter().map(&holds).collect())).await
    }

    /// Waits until `holds` is true for each client's recent calls. xDS servers are skipped.
    pub(super) async fn until_clients(
        &mut self,
        holds: impl Fn(&Counts) -> bool,
    ) -> anyhow::Result<Vec<Option<Duration>>> {
        self.until(WITHIN, |player| {
            let now = player.tally.recent(NOW);
            player.subject.is_server() || (now.answers() > 0 && holds(&now))
        })
        .await
    }

    /// Waits until `holds` is true for each client's calls since `before`. Returns for which players it became true.
    pub(super) async fn until_since(
        &mut self,
        before: &[Counts],
        within: Duration,
        holds: impl Fn(&Counts) -> bool,
    ) -> anyhow::Result<Vec<bool>> {
        let holds = |(player, before): (&Player, &Counts)| {
            player.subject.is_server() || holds(&player.tally.total().since(before))
        };
        let look = async |play: &mut Self| Ok(play.players.iter().zip(before).map(holds).collect());
        Ok(self.poll_players(within, look).await?.iter().map(Option::is_some).collect())
    }

    /// Waits until `holds` is true for each player's stream, as `portolan clients` shows it.
    pub(super) async fn until_seen(
        &mut self,
        within: Duration,
        holds: impl Fn(&Player, &Seen) -> bool,
    ) -> anyhow::Result<Vec<Option<Duration>>> {
        self.poll_players(within, async |play| {
            let seen = play.federation.clients().await?;
            let of = |player: &Player| {
                let node = player.subject.slug();
                seen.iter().any(|seen| seen.node == node && holds(player, seen))
            };
            Ok(play.players.iter().map(of).collect())
        })
        .await
    }
}
