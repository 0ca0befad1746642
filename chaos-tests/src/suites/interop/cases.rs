//! The test cases. All clients go through the same steps at the same time, and each is evaluated separately.

mod eds_alone;
mod effects;
mod endpoints;
mod faults;
mod policy;
mod shares;
mod slow_start;
mod start;
mod status;
mod until;

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::federation::Federation;
use super::outcome::Outcome;
use super::player::Player;
use super::subject::{Lack, Subject};
use crate::runner::run::Interrupts;
use crate::terminal::Terminal;

/// The default timeout. It allows for backoff in both client and control plane on a busy machine.
pub(super) const WITHIN: Duration = Duration::from_secs(30);
/// How long a change may take to reach the clients. It is shorter than the 15 s after which a client stops waiting for
/// a missing resource, so that the two cases can be distinguished.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(10);
/// The window of recent calls that shows where traffic currently goes.
pub(super) const NOW: Duration = Duration::from_millis(800);
/// The sample size for measuring a traffic share.
pub(super) const SHARE_CALLS: u64 = 2_000;
/// The number of calls that shows that a client works.
const FEW_CALLS: u64 = 50;

/// Name prefixes of the backends in the clients' cluster, their zone, the cluster's other zone, and a remote cluster.
const HOME: &str = "echo-use1";
pub(super) const OWN_ZONE: &str = "echo-use1-us-east-1a";
pub(super) const OTHER_ZONE: &str = "echo-use1-us-east-1b";
pub(super) const WEST: &str = "echo-usw2";

/// Runs the test cases until one returns an error, and returns each player's outcome. `grpcurl` is that tool's
/// directory, or its installation error.
pub(super) async fn play(
    players: Vec<Player>,
    federation: &mut Federation,
    grpcurl: Result<PathBuf, String>,
    interrupts: &mut Interrupts,
    terminal: &Terminal,
) -> Vec<Outcome> {
    let mut play = Play { players, federation, terminal };
    let played = tokio::select! {
        played = play.all(grpcurl.as_ref().map(PathBuf::as_path)) => played,
        () = interrupts.next() => Err(anyhow::anyhow!("interrupted")),
    };
    if let Err(error) = played {
        // The results so far are kept.
        for player in &mut play.players {
            player.found("completes all test cases", false, format!("{error:#}"));
        }
    }
    play.end().await
}

struct Play<'a> {
    players: Vec<Player>,
    federation: &'a mut Federation,
    terminal: &'a Terminal,
}

impl Play<'_> {
    async fn all(&mut self, grpcurl: Result<&Path, &String>) -> anyhow::Result<()> {
        self.begin_before_the_control_plane().await?;
        self.try_every_security().await?;
        self.name_an_authority().await?;
        self.hold_what_is_new().await?;
        self.fail_over_and_back().await?;
        self.weigh_clusters().await?;
        self.take_every_policy().await?;
        self.fail_over_in_part().await?;
        self.obey_policies().await?;
        // Runs long after the last endpoint change, because flapping endpoints are held back for a while.
        self.lose_every_endpoint().await?;
        self.except(Subject::is_armeria, async |play| play.show_status(grpcurl).await).await?;
        self.ask_for_endpoints_alone().await?;
        self.serve_gateways().await?;
        self.delete_the_services().await?;
        self.except(|it| it.lacks(Lack::Splits), Self::follow_routes).await?;
        self.except(|it| it.lacks(Lack::Splits), Self::fail_over_under_a_split).await?;
        self.lose_the_control_plane().await?;
        // This step leaves clients calling another service. The next step restarts them.
        self.call_what_does_not_exist().await?;
        self.except(Subject::is_armeria, Self::refuse_and_recover).await?;
        self.except(|it| it.lacks(Lack::OwnFailover), Self::lose_the_region).await
    }

    /// Runs `case` without the subjects to which it does not apply. They keep calling meanwhile.
    async fn except(
        &mut self,
        is_exempt: fn(&Subject) -> bool,
        case: impl AsyncFnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let order = Vec::from_iter(self.players.iter().map(|player| player.subject.slug()));
        let exempt = Vec::from_iter(self.players.extract_if(.., |player| is_exempt(player.subject)));
        let result = if self.players.is_empty() { Ok(()) } else { case(self).await };
        self.players.extend(exempt);
        self.players.sort_by_key(|player| order.iter().position(|slug| *slug == player.subject.slug()));
        result
    }

    async fn end(mut self) -> Vec<Outcome> {
        for player in &mut self.players {
            player.end_calls();
            if let Err(error) = player.stop().await {
                player.found("exits when killed", false, format!("{error:#}"));
            }
        }
        self.print_new_checks();
        self.players.into_iter().map(Player::outcome).collect()
    }

    /// Prints one line for each check that has not been printed yet.
    fn print_new_checks(&mut self) {
        for player in &mut self.players {
            for check in player.checks.iter().skip(player.printed_checks) {
                check.print(&player.subject.title(), self.terminal);
            }
            player.printed_checks = player.checks.len();
        }
    }
}

/// Whether a change reached a client within [`FOLLOWS_WITHIN`].
pub(super) fn in_time(took: Option<Duration>) -> bool {
    took.is_some_and(|took| took < FOLLOWS_WITHIN)
}

/// The start of a long error message, on one line.
fn first_words(reason: &str) -> String {
    let line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(140) {
        Some((cut, _)) => format!("{}…", &line[..cut]),
        None => line,
    }
}
