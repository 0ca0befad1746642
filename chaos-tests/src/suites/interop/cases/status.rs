//! What the control plane shows of the clients.

use std::path::Path;

use super::{Play, WITHIN};
use crate::suites::interop::player::Player;
use crate::suites::interop::status_tool;

impl Play<'_> {
    /// A public tool shows every client as synced.
    pub(super) async fn show_status(&mut self, grpcurl: Result<&Path, &String>) -> anyhow::Result<()> {
        let server = self.federation.home()?.xds;
        let certs = self.federation.paths.certs();
        let mut found = Vec::new();
        // What was just sent may not have been acknowledged.
        let held = self
            .until_looked(WITHIN, async |play| {
                let shown = match grpcurl {
                    Ok(tool) => status_tool::fetch(tool, server, &certs).await.map_err(|error| format!("{error:#}")),
                    Err(why) => Err(format!("cannot install grpcurl: {why}")),
                };
                let judge = |player: &Player| match &shown {
                    Ok(shown) => status_tool::judge(shown, &player.subject.slug()),
                    Err(why) => (false, why.clone()),
                };
                found = play.players.iter().map(judge).collect();
                Ok(found.iter().map(|(well, _)| *well).collect())
            })
            .await?;
        for ((player, (_, detail)), held) in self.players.iter_mut().zip(found).zip(held) {
            player.found("grpcurl shows its status through CSDS", held.is_some(), detail);
        }
        self.tell();
        Ok(())
    }
}
