//! The client status that the control plane reports through CSDS.

use std::path::Path;

use super::{Play, WITHIN};
use crate::suites::interop::player::Player;
use crate::suites::interop::status_tool;

impl Play<'_> {
    /// grpcurl must show every client as synced.
    pub(super) async fn show_status(&mut self, grpcurl: Result<&Path, &String>) -> anyhow::Result<()> {
        let server = self.federation.home()?.xds;
        let certs = self.federation.paths.certs();
        let mut found = Vec::new();
        // Poll, because the latest response may not have been ACKed yet.
        let held = self
            .poll_players(WITHIN, async |play| {
                let shown = match grpcurl {
                    Ok(tool) => status_tool::fetch(tool, server, &certs).await.map_err(|error| format!("{error:#}")),
                    Err(why) => Err(format!("cannot install grpcurl: {why}")),
                };
                let evaluate = |player: &Player| match &shown {
                    Ok(shown) => status_tool::evaluate(shown, &player.subject.slug()),
                    Err(why) => (false, why.clone()),
                };
                found = play.players.iter().map(evaluate).collect();
                Ok(found.iter().map(|(passed, _)| *passed).collect())
            })
            .await?;
        for ((player, (_, detail)), held) in self.players.iter_mut().zip(found).zip(held) {
            player.found("grpcurl shows its status through CSDS", held.is_some(), detail);
        }
        self.print_new_checks();
        Ok(())
    }
}
