//! The effect of policies on calls when a backend fails or is slow.

use std::collections::BTreeMap;

use super::{FEW_CALLS, FOLLOWS_WITHIN, NOW, OWN_ZONE, Play, first_words};
use crate::suites::interop::faulty::{self, Faulty};
use crate::suites::interop::outcome::seconds;
use crate::suites::interop::trials::{self, Effect, Trial};

impl Play<'_> {
    /// Temporarily adds a faulty backend to each client's zone, and tests one policy feature at a time against it.
    pub(super) async fn obey_policies(&mut self) -> anyhow::Result<()> {
        let (mut backends, mut pods) = (BTreeMap::new(), BTreeMap::new());
        for (place, player) in self.players.iter().enumerate().filter(|(_, player)| !player.subject.is_server()) {
            let host = self.federation.addresses.host();
            let address = self.federation.addresses.port(host, None)?;
            backends.insert(place, Faulty::start(address)?);
            pods.insert(player.subject.service()?, address);
        }
        self.start_slowly(pods).await?;
        self.until_clients(|now| now.percent_from(faulty::NAME) > 0.0).await?;
        for trial in trials::all() {
            self.try_out(&trial, &backends).await?;
        }
        self.federation.list_faulty(BTreeMap::new())?;
        self.give_policy("").await?;
        self.until_clients(|now| now.failures() == 0 && now.percent_from(OWN_ZONE) == 100.0).await?;
        Ok(())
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
        for (place, backend) in backends {
            if !trial.unless.iter().any(|lack| self.players[*place].subject.lacks(*lack)) {
                backend.set(Some(trial.fault));
                tried.push((*place, backend));
            }
        }
        // For each player, the first observation that passed, or else the latest.
        let mut seen: BTreeMap<usize, Effect> = BTreeMap::new();
        let held = self
            .until_looked(FOLLOWS_WITHIN, async |play| {
                for &(place, backend) in &tried {
                    if seen.get(&place).is_some_and(trial.holds) {
                        continue;
                    }
                    let tally = &play.players[place].tally;
                    let (since, now) = (tally.total().since(&before[place]), tally.recent(NOW));
                    seen.insert(place, Effect { since, now, hit: backend.hit(), open: backend.open() });
                }
                Ok((0..play.players.len()).map(|place| seen.get(&place).is_none_or(trial.holds)).collect())
            })
            .await?;
        backends.values().for_each(|backend| backend.set(None));
        for (place, Effect { since, hit, open, .. }) in seen {
            let when = match (held[place], taken[place]) {
                (Some(took), _) => format!("after {}", seconds(took)),
                (None, Some(_)) => format!("not within {}", seconds(FOLLOWS_WITHIN)),
                (None, None) => "`portolan clients` does not show it SYNCED".to_owned(),
            };
            let calls = first_words(&since.to_string());
            let detail = format!("{when}; the fault hit {hit} calls, {open} are in flight to it; {calls}");
            self.players[place].found(trial.check, held[place].is_some(), detail);
        }
        self.tell();
        Ok(())
    }
}
