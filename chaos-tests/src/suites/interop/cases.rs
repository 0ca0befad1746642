//! What happens to the clients, and what must hold: the same steps for all at once, each client judged by itself.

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
use crate::runner::run::Interrupts;
use crate::terminal::Terminal;

/// How long anything may take that has no time of its own: backoffs on both sides, on a busy machine.
pub(super) const WITHIN: Duration = Duration::from_secs(30);
/// How long a change may take to reach the clients. One that misses a resource goes on without it after 15 s: that must be told
/// from this.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(10);
/// The time over which it is looked where calls go now.
pub(super) const NOW: Duration = Duration::from_millis(800);
/// Calls behind a share.
pub(super) const SHARE_CALLS: u64 = 2_000;
/// That a client works at all.
const FEW_CALLS: u64 = 50;

/// The backends of the clients' cluster, of their own zone, of the other zone of their cluster, and of one elsewhere.
const HOME: &str = "echo-use1";
pub(super) const OWN_ZONE: &str = "echo-use1-us-east-1a";
pub(super) const OTHER_ZONE: &str = "echo-use1-us-east-1b";
pub(super) const WEST: &str = "echo-usw2";

/// Plays everything, or as much as goes; what was found of each player. `grpcurl` is that tool's folder, or why it cannot be
/// had.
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
        // What was found until then stands.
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
        // Long after the last change of them: endpoints that come and go too often are held back for a while.
        self.lose_every_endpoint().await?;
        self.show_status(grpcurl).await?;
        self.ask_for_endpoints_alone().await?;
        self.serve_gateways().await?;
        self.delete_the_services().await?;
        self.follow_routes().await?;
        self.lose_the_control_plane().await?;
        // Clients call something else in it; the next step starts them anew in any case.
        self.call_what_does_not_exist().await?;
        self.refuse_and_recover().await?;
        self.lose_the_region().await
    }

    async fn end(mut self) -> Vec<Outcome> {
        for player in &mut self.players {
            player.end_calls();
            if let Err(error) = player.stop().await {
                player.found("exits when killed", false, format!("{error:#}"));
            }
        }
        self.tell();
        self.players.into_iter().map(Player::outcome).collect()
    }

    /// One line for each check since the last time.
    fn tell(&mut self) {
        for player in &mut self.players {
            for check in player.checks.iter().skip(player.told) {
                check.say(&player.subject.title(), self.terminal);
            }
            player.told = player.checks.len();
        }
    }
}

/// Whether a change reached somebody, and soon enough.
pub(super) fn in_time(took: Option<Duration>) -> bool {
    took.is_some_and(|took| took < FOLLOWS_WITHIN)
}

/// The begin of a long reason, on one line.
fn first_words(reason: &str) -> String {
    let line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(140) {
        Some((cut, _)) => format!("{}…", &line[..cut]),
        None => line,
    }
}
