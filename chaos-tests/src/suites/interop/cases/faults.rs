//! Faults: a killed control plane, a corrupted xDS response, and the loss of a region.

use std::time::Duration;

use super::{FEW_CALLS, HOME, NOW, OTHER_ZONE, OWN_ZONE, Play, WEST, WITHIN, first_words, in_time};
use crate::runner::manifests::Readiness;
use crate::suites::interop::federation::Seen;
use crate::suites::interop::outcome::{CALLS_AT_LEAST, seconds};
use crate::suites::interop::player::{Player, TIMEOUT};
use crate::suites::interop::relay::{Relay, Spoiled};
use crate::suites::interop::security::Security;
use crate::suites::interop::tally::Counts;

impl Play<'_> {
    /// Kills and restarts the control plane. No call may fail, and clients must follow later endpoint changes.
    pub(super) async fn lose_the_control_plane(&mut self) -> anyhow::Result<()> {
        let before = self.mark();
        self.federation.kill_plane().await?;
        tokio::time::sleep(Duration::from_secs(4)).await;
        for (player, before) in self.players.iter_mut().zip(&before) {
            let since = player.tally.total().since(before);
            let passed = since.failures() == 0 && since.answers() > 0;
            player.found("calls continue without the control plane", passed, since.to_string());
        }
        self.federation.restart_plane().await?;
        let synced = self.until_seen(WITHIN, |_, seen| seen.is_synced()).await?;
        self.federation.set(OWN_ZONE, Some(Readiness::Unready))?;
        let followed = self.until_clients(|now| now.percent_from(OTHER_ZONE) == 100.0).await?;
        self.federation.set(OWN_ZONE, Some(Readiness::Ready))?;
        self.until_clients(|now| now.percent_from(OWN_ZONE) >= 95.0).await?;
        for (((player, before), synced), followed) in self.players.iter_mut().zip(before).zip(synced).zip(followed) {
            let since = player.tally.total().since(&before);
            let detail = match (synced, followed) {
                (Some(synced), Some(followed)) => {
                    let (synced, followed) = (seconds(synced), seconds(followed));
                    format!("SYNCED {synced} after it was ready, a change of endpoints took {followed}, {since}")
                }
                (None, _) => "`portolan clients` does not show it SYNCED".to_owned(),
                (_, None) => "a change of endpoints had no effect".to_owned(),
            };
            let passed = synced.is_some() && in_time(followed) && since.failures() == 0;
            player.found("resynchronizes with a restarted control plane", passed, detail);
        }
        self.print_new_checks();
        Ok(())
    }

    /// The relay corrupts a response. Clients must NACK it, keep the last valid one, and ACK the next valid one.
    pub(super) async fn refuse_and_recover(&mut self) -> anyhow::Result<()> {
        let (clients, servers) = (self.relay().await?, self.relay().await?);
        servers.spoil(Spoiled::Listeners);
        clients.hide_names(true);
        for player in &mut self.players {
            let through = if player.subject.is_server() { &servers } else { &clients };
            player.stop().await?;
            let mut connection = self.federation.connection(player.subject.slug(), Security::Plain)?;
            connection.server = through.address;
            player.start(self.federation, connection).await?;
        }
        // Count only calls of the restarted clients. Otherwise a slow starter could get the corrupted response first,
        // and have no valid one to keep.
        let restarted = self.mark();
        self.until_since(&restarted, WITHIN, |since| since.answers() >= FEW_CALLS).await?;
        self.come_as_strangers(&clients, &restarted).await?;
        self.until_clients(|now| now.failures() == 0).await?;
        // Wait for the calls that began while a client was starting.
        tokio::time::sleep(TIMEOUT).await;
        let before = self.mark();
        clients.spoil(Spoiled::Assignments);
        self.federation.set(&format!("{OWN_ZONE}-1"), Some(Readiness::Unready))?;
        let refused = self.until_seen(WITHIN, |_, seen| seen.nack().is_some_and(|reason| !reason.is_empty())).await?;
        let reasons: Vec<Option<String>> = {
            let seen = self.federation.clients().await?;
            let of = |player: &Player| seen.iter().find(|seen| seen.node == player.subject.slug()).cloned();
            self.players.iter().map(|player| of(player)?.nack().map(first_words)).collect()
        };
        clients.spoil(Spoiled::Nothing);
        servers.spoil(Spoiled::Nothing);
        // A server's Listener never changes, so it is sent again only on a new stream.
        servers.break_streams();
        self.federation.set(OWN_ZONE, Some(Readiness::Unready))?;
        let recovered = self.until_clients(|now| now.percent_from(OTHER_ZONE) == 100.0).await?;
        let synced = self.until_seen(WITHIN, |_, seen| seen.is_synced()).await?;
        let serve = self.until(WITHIN, |player| player.tally.recent(NOW).answers() > 20).await?;
        self.federation.set(OWN_ZONE, Some(Readiness::Ready))?;
        self.until_clients(|now| now.percent_from(OWN_ZONE) >= 95.0).await?;
        for (index, player) in self.players.iter_mut().enumerate() {
            let since = player.tally.total().since(&before[index]);
            let server = player.subject.is_server();
            let reason = reasons[index].clone().unwrap_or_else(|| "`portolan clients` shows no NACK".to_owned());
            player.found("NACKs an invalid response", refused[index].is_some() && reasons[index].is_some(), reason);
            let back = if server { serve[index] } else { recovered[index] };
            // A server gets its Listener on its next stream, and its own backoff decides when that opens.
            let followed = if server { back.is_some() } else { in_time(back) && since.failures() == 0 };
            let passed = followed && synced[index].is_some();
            let detail = match (back, synced[index]) {
                (Some(took), Some(_)) => {
                    format!("SYNCED, and calls follow after {}; {since}", seconds(took))
                }
                (None, _) => format!("calls did not follow the next response; {since}"),
                (_, None) => "`portolan clients` does not show it SYNCED".to_owned(),
            };
            player.found("ACKs the next valid response", passed, detail);
        }
        self.print_new_checks();
        Ok(())
    }

    /// While `relay` hides the user agents, each client must work with the resources for unrecognized clients. The
    /// clients then reconnect with their user agents.
    async fn come_as_strangers(&mut self, relay: &Relay, restarted: &[Counts]) -> anyhow::Result<()> {
        let synced = |player: &Player, seen: &Seen, nameless: bool| {
            player.subject.is_server() || (seen.user_agent.is_empty() == nameless && seen.is_synced())
        };
        let taken = self.until_seen(WITHIN, |player, seen| synced(player, seen, true)).await?;
        for ((player, restarted), taken) in self.players.iter_mut().zip(restarted).zip(taken) {
            if player.subject.is_server() {
                continue;
            }
            let shown = if taken.is_some() { "SYNCED" } else { "`portolan clients` does not show it SYNCED" };
            let detail = format!("{shown}; {}", player.tally.total().since(restarted));
            let passed = taken.is_some() && player.tally.recent(NOW).answers() > 0;
            player.found("works with an unknown user agent", passed, detail);
        }
        relay.hide_names(false);
        relay.break_streams();
        self.until_seen(WITHIN, |player, seen| synced(player, seen, false)).await?;
        Ok(())
    }

    /// Kills the control plane and backends of the clients' region. Calls must fail over by the topology's weights.
    pub(super) async fn lose_the_region(&mut self) -> anyhow::Result<()> {
        for player in self.players.iter_mut().filter(|player| player.subject.is_server()) {
            player.end_calls();
            player.stop().await?;
        }
        // The previous step connected the clients through a relay, in plaintext.
        self.restart_clients(None).await?;
        let restarted = self.mark();
        self.until_since(&restarted, WITHIN, |since| since.answers() >= FEW_CALLS).await?;
        self.federation.lose_region().await?;
        let moved = self.until_clients(|now| now.percent_from(HOME) == 0.0 && now.failures() == 0).await?;
        let before = self.mark();
        self.until_since(&before, WITHIN, |since| since.answers() >= CALLS_AT_LEAST).await?;
        for ((player, before), moved) in self.players.iter_mut().zip(before).zip(moved) {
            if player.subject.is_server() {
                continue;
            }
            let since = player.tally.total().since(&before);
            let west = since.percent_from(WEST);
            let detail = match moved {
                Some(took) => format!("moved after {}, {west:.0}/{:.0} over {since}", seconds(took), 100.0 - west),
                None => format!("calls still fail; {since}"),
            };
            let served = since.answers() >= CALLS_AT_LEAST && since.failures() == 0;
            let passed = in_time(moved) && served && (west - 70.0).abs() <= 6.0;
            player.found("fails over 70/30 when its region is lost", passed, detail);
        }
        self.print_new_checks();
        Ok(())
    }

    async fn relay(&mut self) -> anyhow::Result<Relay> {
        let host = self.federation.addresses.host();
        let address = self.federation.addresses.port(host, None)?;
        Relay::start(address, self.federation.home()?.xds, &self.federation.paths.certs()).await
    }
}
