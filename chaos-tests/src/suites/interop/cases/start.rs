//! Client startup: before and after the control plane, with each security mode, and with each kind of name.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use portolan_topology::names::ServiceId;
use tokio::process::Command;

use super::{FEW_CALLS, NOW, Play, WITHIN};
use crate::suites::interop::bootstrap::{self, Names};
use crate::suites::interop::outcome::seconds;
use crate::suites::interop::security::Security;
use crate::suites::interop::subject::{Kind, Lack, TRUST_STORE_PASSWORD};

/// An unsupported security mode is observed for this much longer than the slowest supported one took to start.
const WATCHED: Duration = Duration::from_secs(10);

impl Play<'_> {
    /// Every subject starts while its control plane is down, and must work once the control plane is up.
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
                // The suite's own client calls the server, and uses mTLS for xDS.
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
            let passed = player.version == player.subject.version;
            let reported = if player.version.is_empty() { "no version" } else { &player.version };
            player.found("reports the installed version", passed, format!("it reports {reported}"));
        }
        self.print_new_checks();
        Ok(())
    }

    /// Restarts every client with its strongest security mode. It calls `service`, or else its own service.
    pub(super) async fn restart_clients(&mut self, service: Option<&ServiceId>) -> anyhow::Result<()> {
        for player in self.players.iter_mut().filter(|player| !player.subject.is_server()) {
            player.stop().await?;
            let mut connection = self.federation.connection(player.subject.slug(), player.subject.best_security())?;
            connection.service = service.cloned();
            player.start(self.federation, connection).await?;
        }
        Ok(())
    }

    /// Tries each security mode in a second process, which starts after the control plane. Exactly the documented modes
    /// must work. These processes run one at a time, because JVMs that start together starve each other.
    pub(super) async fn try_every_security(&mut self) -> anyhow::Result<()> {
        for index in 0..self.players.len() {
            let documented = self.players[index].subject.supported_security();
            let (mut works, mut errors, mut slowest) = (Vec::new(), String::new(), Duration::ZERO);
            for &security in documented {
                match self.try_security(index, security, 2 * WITHIN).await? {
                    Ok(took) => {
                        works.push(security);
                        slowest = slowest.max(took);
                    }
                    Err(seen) => errors = format!("; {security}: {seen}"),
                }
            }
            for security in Security::ALL.into_iter().filter(|it| !documented.contains(it)) {
                if self.try_security(index, security, slowest + WATCHED).await?.is_ok() {
                    works.push(security);
                }
            }
            let player = &mut self.players[index];
            let names = |list: &[Security]| match list {
                [] => "nothing".to_owned(),
                list => list.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
            };
            let best = player.subject.best_security();
            let after = works.contains(&best);
            let verb = if after { "works" } else { "does not work" };
            player.found("works when started after its control plane", after, format!("{best} {verb}"));
            let detail = format!("works: {}; documented: {}{errors}", names(&works), names(documented));
            player.found("security is as documented", works == documented, detail);
        }
        self.print_new_checks();
        Ok(())
    }

    /// How long a new process of a player takes to work with `security`, or else the errors of its calls.
    async fn try_security(
        &mut self,
        index: usize,
        security: Security,
        within: Duration,
    ) -> anyhow::Result<Result<Duration, String>> {
        let subject = self.players[index].subject;
        let node = format!("{}-{}", subject.slug(), security.slug());
        let connection = self.federation.connection(node.clone(), security)?;
        let probe = self.players[index].probe(self.federation, connection).await?;
        let works = |of: usize| of != index || probe.works(subject.kind);
        let took = self.poll_players(within, async |play| Ok((0..play.players.len()).map(works).collect())).await?;
        // mTLS counts only if the control plane saw the client's certificate.
        let has_identity = self.federation.clients().await?.iter().any(|it| it.node == node && it.identity.is_some());
        let result = took[index].filter(|_| security != Security::Mtls || has_identity).ok_or_else(|| probe.errors());
        probe.stop().await?;
        Ok(result)
    }

    /// A second process of each gRPC client that supports authorities resolves its service through `xdstp` names. They
    /// run one at a time, because together with the running clients they would compete for CPU.
    pub(super) async fn name_an_authority(&mut self) -> anyhow::Result<()> {
        for index in 0..self.players.len() {
            let player = &self.players[index];
            if !matches!(player.subject.kind, Kind::Caller(_)) || player.subject.lacks(Lack::Authorities) {
                continue;
            }
            let node = format!("{}-authority", player.subject.slug());
            let mut connection = self.federation.connection(node, player.subject.best_security())?;
            connection.names = Names::OfAuthority;
            let probe = player.probe(self.federation, connection).await?;
            let works = |of: usize| of != index || probe.answers() >= FEW_CALLS;
            let took = self.poll_players(WITHIN, async |play| Ok((0..play.players.len()).map(works).collect())).await?;
            let detail = match took[index] {
                Some(took) => format!("{FEW_CALLS} calls succeeded within {}", seconds(took)),
                None => format!("calls fail: {}", probe.errors()),
            };
            self.players[index].found("resolves an xdstp name with an authority", took[index].is_some(), detail);
            probe.stop().await?;
        }
        self.print_new_checks();
        Ok(())
    }
}

/// grpc-java uses the JVM's trust store and ignores the CA in its bootstrap.
async fn make_trust_store(certs: &Path) -> anyhow::Result<()> {
    let mut keytool = Command::new("keytool");
    keytool.args(["-importcert", "-noprompt", "-alias", "interop", "-storetype", "PKCS12"]);
    keytool.args(["-storepass", TRUST_STORE_PASSWORD]);
    keytool.arg("-file").arg(certs.join("ca.pem")).arg("-keystore").arg(certs.join("trust.p12"));
    let output = keytool.output().await.context("cannot run keytool, which comes with the JDK")?;
    anyhow::ensure!(output.status.success(), "keytool failed: {}", String::from_utf8_lossy(&output.stdout).trim());
    Ok(())
}
