//! How clients start: before and after their control plane, over each way of talking to it, with each kind of name.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use portolan_topology::names::ServiceId;
use tokio::process::Command;
use tokio::time::Instant;

use super::{FEW_CALLS, NOW, Play, WITHIN};
use crate::suites::interop::bootstrap::{self, Names};
use crate::suites::interop::outcome::seconds;
use crate::suites::interop::player::Player;
use crate::suites::interop::security::Security;
use crate::suites::interop::subject::{Kind, Lack, TRUST_STORE_PASSWORD};

/// For how long a way that is not known to work is watched, at least.
const WATCHED: Duration = Duration::from_secs(10);

impl Play<'_> {
    /// Every subject starts while its control plane is down, and works once that is there.
    pub(super) async fn begin_before_the_control_plane(&mut self) -> anyhow::Result<()> {
        self.federation.start().await?;
        if self.players.iter().any(|player| player.subject.recipe.tools.iter().any(|tool| tool.program == "javac")) {
            make_trust_store(&self.federation.paths.certs()).await?;
        }
        self.federation.kill_plane().await?;
        for player in &mut self.players {
            let connection = self.federation.connection(player.subject.slug(), player.subject.best_security())?;
            player.start(self.federation, connection).await?;
            if player.subject.is_server() {
                // Its client is the suite's own, over mutual TLS.
                let node = format!("{}-caller", player.subject.slug());
                let connection = self.federation.connection(node.clone(), Security::Mtls)?;
                let bootstrap = bootstrap::grpc(self.federation, &connection).await?;
                let file = self.federation.paths.bootstrap(&node);
                std::fs::write(&file, serde_json::to_vec_pretty(&bootstrap)?)?;
                player.call_server(&file)?;
            }
        }
        let tried = self.until(2 * WITHIN, |player| player.tally.total().failures() > 0).await?;
        let early: Vec<u64> = self.players.iter().map(|player| player.tally.total().answers()).collect();
        self.federation.restart_plane().await?;
        let took = self.until(2 * WITHIN, |player| player.tally.recent(NOW).answers() > 20).await?;
        for (((player, took), early), tried) in self.players.iter_mut().zip(took).zip(early).zip(tried) {
            player.learn_version();
            let detail = match took {
                _ if tried.is_none() => "the client made no call before the control plane started".to_owned(),
                Some(took) if early == 0 => {
                    format!("calls succeed {} after the control plane was ready", seconds(took))
                }
                Some(_) => format!("{early} calls succeeded before the control plane started"),
                None => format!("no call succeeded: {}", player.tally.total().errors()),
            };
            let passed = tried.is_some() && took.is_some() && early == 0;
            player.found("works when started before its control plane", passed, detail);
            let said = player.version == player.subject.version;
            player.found("reports the installed version", said, format!("it reports {}", player.version));
        }
        self.tell();
        Ok(())
    }

    /// Starts every client anew, as well protected as it can be. It calls `service`, or its own.
    pub(super) async fn restart_clients(&mut self, service: Option<&ServiceId>) -> anyhow::Result<()> {
        for player in self.players.iter_mut().filter(|player| !player.subject.is_server()) {
            player.stop().await?;
            let mut connection = self.federation.connection(player.subject.slug(), player.subject.best_security())?;
            connection.service = service.cloned();
            player.start(self.federation, connection).await?;
        }
        Ok(())
    }

    /// Each way of talking to the control plane is tried by a second process; those that work must be those that are known
    /// to. They start after the control plane.
    pub(super) async fn try_every_security(&mut self) -> anyhow::Result<()> {
        let mut works = vec![Vec::new(); self.players.len()];
        let mut errors = vec![String::new(); self.players.len()];
        for security in Security::ALL {
            let mut probes = Vec::new();
            for player in &self.players {
                let node = format!("{}-{}", player.subject.slug(), security.slug());
                let connection = self.federation.connection(node.clone(), security)?;
                probes.push((node, player.probe(self.federation, connection).await?));
            }
            let expected = |place: usize, players: &[Player]| players[place].subject.security.contains(&security);
            // Those that are known to work may take their time. The others are watched meanwhile, and for a while in any case.
            let kinds: Vec<_> = self.players.iter().map(|player| player.subject.kind).collect();
            let began = Instant::now();
            let settled = |play: &Self, place: usize| {
                let given_up = !expected(place, &play.players) && began.elapsed() >= WATCHED;
                given_up || probes[place].1.works(kinds[place])
            };
            self.until_looked(2 * WITHIN, async |play| {
                Ok((0..kinds.len()).map(|place| settled(play, place)).collect())
            })
            .await?;
            let seen = self.federation.clients().await?;
            for (place, (node, probe)) in probes.into_iter().enumerate() {
                let identity = seen.iter().filter(|seen| seen.node == node).find_map(|seen| seen.identity.clone());
                // Mutual only if the control plane saw the client's certificate.
                if probe.works(kinds[place]) && (security != Security::Mtls || identity.is_some()) {
                    works[place].push(security);
                } else if expected(place, &self.players) {
                    errors[place] = format!("; {security}: {}", probe.errors());
                }
                probe.stop().await?;
            }
        }
        for ((player, works), errors) in self.players.iter_mut().zip(works).zip(errors) {
            let names = |list: &[Security]| match list {
                [] => "nothing".to_owned(),
                list => list.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
            };
            let best = player.subject.best_security();
            let after = works.contains(&best);
            let verb = if after { "works" } else { "does not work" };
            player.found("works when started after its control plane", after, format!("{best} {verb}"));
            let held = works == player.subject.security;
            let detail = format!("works: {}; documented: {}{errors}", names(&works), names(player.subject.security));
            player.found("security is as documented", held, detail);
        }
        self.tell();
        Ok(())
    }

    /// A second process of each gRPC client that can names its service by an authority, and so all that follows from it. One
    /// after the other: together, beside all that runs already, they would wait for the cores.
    pub(super) async fn name_an_authority(&mut self) -> anyhow::Result<()> {
        for place in 0..self.players.len() {
            let player = &self.players[place];
            if !matches!(player.subject.kind, Kind::Caller(_)) || player.subject.lacks(Lack::Authorities) {
                continue;
            }
            let node = format!("{}-authority", player.subject.slug());
            let mut connection = self.federation.connection(node, player.subject.best_security())?;
            connection.names = Names::OfAuthority;
            let probe = player.probe(self.federation, connection).await?;
            let works = |of: usize| of != place || probe.answers() >= FEW_CALLS;
            let took = self.until_looked(WITHIN, async |play| Ok((0..play.players.len()).map(works).collect())).await?;
            let detail = match took[place] {
                Some(took) => format!("{FEW_CALLS} calls succeeded within {}", seconds(took)),
                None => format!("calls fail: {}", probe.errors()),
            };
            self.players[place].found("resolves an xdstp name with an authority", took[place].is_some(), detail);
            probe.stop().await?;
        }
        self.tell();
        Ok(())
    }
}

/// grpc-java trusts what the JVM trusts, and nothing of its bootstrap.
async fn make_trust_store(certs: &Path) -> anyhow::Result<()> {
    let mut keytool = Command::new("keytool");
    keytool.args(["-importcert", "-noprompt", "-alias", "interop", "-storetype", "PKCS12"]);
    keytool.args(["-storepass", TRUST_STORE_PASSWORD]);
    keytool.arg("-file").arg(certs.join("ca.pem")).arg("-keystore").arg(certs.join("trust.p12"));
    let output = keytool.output().await.context("cannot run keytool, which comes with the JDK")?;
    anyhow::ensure!(output.status.success(), "keytool failed: {}", String::from_utf8_lossy(&output.stdout).trim());
    Ok(())
}
