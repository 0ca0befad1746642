//! The effect of policies on calls when a backend fails or is slow.

use std::collections::BTreeMap;

use super::{FEW_CALLS, FOLLOWS_WITHIN, NOW, OWN_ZONE, Play, first_words};
use crate::suites::interop::bootstrap::Connection;
use crate::suites::interop::faulty::{self, Faulty};
use crate::suites::interop::outcome::seconds;
use crate::suites::interop::trials::{self, Effect, Trial};

impl Play<'_> {
    /// Temporarily adds a faulty backend to each client's zone, and tests one policy feature at a time against it.
    pub(super) async fn obey_policies(&mut self) -> anyhow::Result<()> {
        let (mut backends, mut pods) = (BTreeMap::new(), BTreeMap::new());
        for (index, player) in self.players.iter().enumerate().filter(|(_, player)| !player.subject.is_server()) {
            let host = self.federation.addresses.host();
            let address = self.federation.addresses.port(host, None)?;
            backends.insert(index, Faulty::start(address)?);
            pods.insert(player.subject.service()?, address);
        }
        self.start_slowly(pods).await?;
        self.until_clients(|now| now.percent_from(faulty::NAME) > 0.0).await?;
        for trial in trials::all() {
            if trial.policy.contains("maxRequests") {
                self.restart_grpc_java().await?;
            }
            self.try_out(&trial, &backends).await?;
        }
        self.federation.list_faulty(BTreeMap::new())?;
        self.give_policy("").await?;
        self.until_clients(|now| now.failures() == 0 && now.percent_from(OWN_ZONE) == 100.0).await?;
        Ok(())
    }

    /// A call that expires just as it gets a connection counts toward grpc-java's `maxRequests` until it restarts. That
    /// happens at failovers and in a slow start, so the new process connects before it calls.
    async fn restart_grpc_java(&mut self) -> anyhow::Result<()> {
        self.except(
            |it| it.client != "grpc-java",
            async |play| {
                for player in &mut play.players {
                    player.stop().await?;
                    let usual = play.federation.connection(player.subject.slug(), player.subject.best_security())?;
                    player.start(play.federation, Connection { connects_first: true, ..usual }).await?;
                }
                let before = play.mark();
                play.until_since(&before, super::WITHIN, |since| since.answers() >= 10 * FEW_CALLS).await.map(drop)
            },
        )
        .await
    }

    /// Runs one trial. `backends` is keyed by player index.
    async fn try_out(&mut self, trial: &Trial, backends: &BTreeMap<usize, Faulty>) -> anyhow::Result<()> {
        // Path health would move calls out of the zone before the client's own settings could act.
        let taken = self.give_policy(&format!("{}  pathHealth: Off\n", trial.policy)).await?;
        // A client ACKs a policy shortly before applying it to calls.
        let taken_at = self.mark();
        self.until_since(&taken_at, FOLLOWS_WITHIN, |since| since.answers() >= FEW_CALLS).await?;
        let before = self.mark();
        let mut tried = Vec::new();
        for (index, backend) in backends {
            if !trial.unless.iter().any(|lack| self.players[*index].subject.lacks(*lack)) {
                backend.set(Some(trial.fault));
                tried.push((*index, backend));
            }
        }
        // For each player, the first observation that passed, or else the latest.
        let mut seen: BTreeMap<usize, Effect> = BTreeMap::new();
        let held = self
            .poll_players(FOLLOWS_WITHIN, async |play| {
                for &(index, backend) in &tried {
                    if seen.get(&index).is_some_and(trial.holds) {
                        continue;
                    }
                    let tally = &play.players[index].tally;
                    let (since, now) = (tally.total().since(&before[index]), tally.recent(NOW));
                    seen.insert(index, Effect { since, now, hit: backend.hit(), open: backend.open() });
                }
                Ok((0..play.players.len()).map(|index| seen.get(&index).is_none_or(trial.holds)).collect())
            })
            .await?;
        backends.values().for_each(|backend| backend.set(None));
        for (index, Effect { since, hit, open, .. }) in seen {
            let when = match (held[index], taken[index]) {
                (Some(took), _) => format!("after {}", seconds(took)),
                (None, Some(_)) => format!("not within {}", seconds(FOLLOWS_WITHIN)),
                (None, None) => "`portolan clients` does not show it SYNCED".to_owned(),
            };
            let calls = first_words(&since.to_string());
            let detail = format!("{when}; the fault hit {hit} calls, {open} are in flight to it; {calls}");
            self.players[index].found(trial.check, held[index].is_some(), detail);
        }
        self.print_new_checks();
        Ok(())
    }
}
