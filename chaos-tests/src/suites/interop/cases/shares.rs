//! Traffic shares by policy weights, readiness and routes, and the load reports that reflect them.

use std::time::Duration;

use tokio::time::Instant;

use super::{HOME, NOW, OTHER_ZONE, OWN_ZONE, Play, SHARE_CALLS, WEST, WITHIN, in_time};
use crate::runner::manifests::Readiness;
use crate::suites::interop::load_reports::{self, Called};
use crate::suites::interop::outcome::seconds;
use crate::suites::interop::player::Player;
use crate::suites::interop::subject::Kind;
use crate::suites::interop::subject::Lack;
use crate::suites::interop::tally::Counts;
use crate::suites::interop::{gateway, routes};

/// The calls that a client makes in the 10 s over which control planes aggregate load reports.
const REPORTED_CALLS: u64 = 1_000;
/// After this many calls, all earlier calls have ended: a client has only a few in flight.
const STRAGGLERS: u64 = 100;
/// With this many calls, 6 points are four standard deviations of a 70/30 split.
const SPILL_CALLS: u64 = 1_000;
/// With this many calls, 3 points are 4.7 standard deviations of a random 80/20 split. With half as many, a correct client
/// would fail in one of 1,300 runs.
const WEIGHT_CALLS: u64 = 4_000;

impl Play<'_> {
    /// A policy splits a service 80/20 over two clusters.
    pub(super) async fn weigh_clusters(&mut self) -> anyhow::Result<()> {
        let failback = "failback: {ramp: 1s, holdDown: 1s}";
        let weights = "clusterWeights: [{cluster: use1, weight: 80}, {cluster: usw2, weight: 20}]";
        self.federation.apply(&format!("{{{failback}, {weights}}}")).await?;
        let west = |counts: &Counts| counts.percent_from(WEST);
        // The share in a sample of about one second can be several points off.
        self.until_clients(|now| (west(now) - 20.0).abs() < 8.0).await?;
        // Wait for the rest of the shift.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let before = self.mark();
        let enough = self.until_since(&before, WITHIN * 4, |since| since.answers() >= WEIGHT_CALLS).await?;
        for ((player, before), enough) in self.players.iter_mut().zip(&before).zip(enough) {
            if player.subject.is_server() {
                continue;
            }
            let called = player.tally.total().since(before);
            let share = west(&called);
            let detail = format!("{:.1}/{share:.1} over {} calls", 100.0 - share, called.answers());
            player.found("80/20 locality weights within 3 points", enough && (share - 20.0).abs() <= 3.0, detail);
        }
        self.except(|it| it.lacks(Lack::LoadReports), Self::read_load_reports).await?;
        self.federation.apply(&format!("{{{failback}}}")).await?;
        self.until_clients(|now| now.percent_from(OWN_ZONE) >= 95.0).await?;
        self.print_new_checks();
        Ok(())
    }

    /// One of the two pods in the clients' zone becomes unready. With 140% overprovisioning, the other takes 70% and
    /// the next zone the rest. gRPC does not spill by itself, and Envoy must not spill a second time.
    pub(super) async fn fail_over_in_part(&mut self) -> anyhow::Result<()> {
        let [remaining, failing] = [0, 1].map(|pod| format!("{OWN_ZONE}-{pod}"));
        // The calls that grpc-java keeps counting after a failover look like slowness, and a split would change the shares.
        self.give_policy("  timeout: 9s\n  pathHealth: Off\n").await?;
        let whole = self.mark();
        self.federation.set(&failing, Some(Readiness::Unready))?;
        let spilled =
            self.until_clients(|now| now.percent_from(&failing) == 0.0 && now.percent_from(OTHER_ZONE) > 0.0).await?;
        let before = self.mark();
        let enough = self.until_since(&before, WITHIN, |since| since.answers() >= SPILL_CALLS).await?;
        let after = self.mark();
        self.federation.set(&failing, Some(Readiness::Ready))?;
        let back =
            self.until_clients(|now| now.percent_from(&failing) > 0.0 && now.percent_from(OWN_ZONE) >= 95.0).await?;
        for (index, player) in self.players.iter_mut().enumerate().filter(|(_, player)| !player.subject.is_server()) {
            let (split, all) = (after[index].since(&before[index]), player.tally.total().since(&whole[index]));
            let (own, other) = (split.percent_from(&remaining), split.percent_from(OTHER_ZONE));
            let times = match (spilled[index], back[index]) {
                (Some(spilled), Some(back)) => format!("after {}, back after {}", seconds(spilled), seconds(back)),
                (None, _) => "calls did not spill over".to_owned(),
                (_, None) => "calls did not fail back".to_owned(),
            };
            let as_planned = enough[index] && (own - 70.0).abs() <= 6.0 && (other - 30.0).abs() <= 6.0;
            let passed = as_planned && in_time(spilled[index]) && back[index].is_some() && all.failures() == 0;
            let detail = format!("{own:.1}/{other:.1} over {} calls; {times}; {all}", split.answers());
            player.found("spills 70/30 when half its zone is unready, within 6 points", passed, detail);
        }
        self.print_new_checks();
        Ok(())
    }

    /// Each client's load reports must match its calls in the same period.
    async fn read_load_reports(&mut self) -> anyhow::Result<()> {
        let mut found = Vec::new();
        let held = self
            .poll_players(WITHIN, async |play| {
                found.clear();
                let (before, began) = (play.mark(), Instant::now());
                play.until_since(&before, WITHIN, |since| since.answers() >= REPORTED_CALLS).await?;
                let after: Vec<Called> = std::iter::zip(&play.players, &before)
                    .map(|(player, before)| Called {
                        counts: player.tally.total().since(before),
                        over: began.elapsed(),
                    })
                    .collect();
                for (player, called) in play.players.iter().zip(after) {
                    if player.subject.is_server() {
                        found.push((true, String::new()));
                    } else {
                        let reported = play.federation.loads(&player.subject.service()?).await?;
                        found.push(load_reports::evaluate(&reported, &called, player.subject));
                    }
                }
                Ok(found.iter().map(|(held, _)| *held).collect())
            })
            .await?;
        for ((player, (_, detail)), held) in self.players.iter_mut().zip(found).zip(held) {
            if !player.subject.is_server() {
                player.found("its load reports match its calls", held.is_some(), detail);
            }
        }
        Ok(())
    }

    /// Runs additional Envoys, one for each ADS variant, as gateways of the clients' cluster.
    pub(super) async fn serve_gateways(&mut self) -> anyhow::Result<()> {
        let mut envoys = Vec::new();
        for (index, player) in self.players.iter().enumerate() {
            if let Kind::Envoy { delta } = player.subject.kind {
                envoys.push((index, delta));
            }
        }
        let Some((first, _)) = envoys.first() else { return Ok(()) };
        let (folder, service) = (self.players[*first].folder().to_owned(), self.players[*first].subject.service()?);
        let variants: Vec<bool> = envoys.iter().map(|(_, delta)| *delta).collect();
        let found = gateway::play(self.federation, &folder, &variants, &service).await?;
        for ((index, _), checks) in envoys.into_iter().zip(found) {
            self.players[index].checks.extend(checks);
        }
        // The gateway cases restart the control plane, so wait for the clients to reconnect.
        self.until_seen(WITHIN, |_, seen| seen.is_synced()).await?;
        self.print_new_checks();
        Ok(())
    }

    /// Creates and deletes a GRPCRoute for each client's service. Every second call matches its header rule, and the
    /// rest are split by weight. No call may fail, except through a known race in the client.
    pub(super) async fn follow_routes(&mut self) -> anyhow::Result<()> {
        let clients = self.players.iter().filter(|player| !player.subject.is_server());
        let services = clients.map(|player| player.subject.service()).collect::<Result<Vec<_>, _>>()?;
        let whole = self.mark();
        routes::publish(self.federation, &services)?;
        let routed = |now: &Counts| now.percent_from(routes::BLUE) > 30.0;
        let came = self.until_clients(routed).await?;
        // Skip the calls that began before the route took effect.
        let came_at = self.mark();
        self.until_since(&came_at, WITHIN, |since| since.answers() >= STRAGGLERS).await?;
        let before = self.mark();
        // Only the calls without the header are split, which is every second call.
        let enough = self.until_since(&before, WITHIN * 4, |since| since.answers() >= 2 * SHARE_CALLS).await?;
        let steered: Vec<Counts> =
            self.players.iter().zip(&before).map(|(player, before)| player.tally.total().since(before)).collect();
        routes::remove(self.federation)?;
        let went = self.until_clients(|now| now.percent_from(OWN_ZONE) >= 95.0).await?;
        for (index, player) in self.players.iter_mut().enumerate().filter(|(_, player)| !player.subject.is_server()) {
            let since = &steered[index];
            let [blue, steady, fresh] =
                [routes::BLUE, routes::STEADY, routes::FRESH].map(|prefix| since.percent_from(prefix));
            let detail = format!("{blue:.1}% by the header, {steady:.1}/{fresh:.1} of the others, {since}");
            let split = (100.0 * fresh / (steady + fresh).max(1.0) - 20.0).abs() <= 4.0;
            let held = came[index].is_some() && enough[index] && (blue - 50.0).abs() <= 1.0 && split;
            player.found("follows a GRPCRoute's header match and 80/20 split, within 4 points", held, detail);
            let all = player.tally.total().since(&whole[index]);
            let detail = match (came[index], went[index]) {
                (Some(came), Some(went)) => {
                    format!("applied after {}, removed after {}, {all}", seconds(came), seconds(went))
                }
                (None, _) => format!("calls did not follow the route; {all}"),
                (_, None) => format!("calls still follow the deleted route; {all}"),
            };
            let clean = routes::clean(player.subject, &all);
            let passed = came[index].is_some() && went[index].is_some() && clean;
            player.found("follows the creation and deletion of a GRPCRoute", passed, detail);
        }
        self.print_new_checks();
        Ok(())
    }

    /// Under a canary route, the service's pods in the clients' cluster become unready and recover. The canary's calls
    /// must leave and return with the others, although its own pod stays ready. No call may fail.
    pub(super) async fn fail_over_under_a_split(&mut self) -> anyhow::Result<()> {
        // An Envoy with static clusters cannot be given the clusters that fail over.
        let takes_part = |player: &Player| {
            !player.subject.is_server() && !matches!(player.subject.kind, Kind::Envoy { delta: false })
        };
        let clients = self.players.iter().filter(|player| takes_part(player));
        let services = clients.map(|player| player.subject.service()).collect::<Result<Vec<_>, _>>()?;
        let is_split = |player: &Player| {
            let now = player.tally.recent(NOW);
            let (own, fresh) = (now.percent_from(OWN_ZONE), now.percent_from(routes::FRESH));
            !takes_part(player) || (own > 70.0 && fresh > 10.0 && own + fresh > 99.0)
        };
        routes::publish_canary(self.federation, &services)?;
        let came = self.until(WITHIN, is_split).await?;
        // Skip the calls that began while the route changed.
        let came_at = self.mark();
        self.until_since(&came_at, WITHIN, |since| since.answers() >= STRAGGLERS).await?;
        let before = self.mark();
        self.federation.set(HOME, Some(Readiness::Unready))?;
        let moved = self.until_clients(|now| now.percent_from(HOME) == 0.0).await?;
        self.federation.set(HOME, Some(Readiness::Ready))?;
        let back = self.until(WITHIN, is_split).await?;
        for (index, player) in self.players.iter_mut().enumerate().filter(|(_, player)| takes_part(player)) {
            let since = player.tally.total().since(&before[index]);
            let (passed, what) = match (came[index], moved[index], back[index]) {
                (Some(_), Some(moved), Some(back)) => (
                    in_time(Some(moved)) && since.failures() == 0,
                    format!("failed over after {}, failed back after {}", seconds(moved), seconds(back)),
                ),
                (None, ..) => (false, "calls did not follow the route".to_owned()),
                (_, None, _) => (false, "calls did not fail over".to_owned()),
                (.., None) => (false, "calls did not fail back".to_owned()),
            };
            player.found("fails over and back under a route that splits", passed, format!("{what}; {since}"));
        }
        routes::remove(self.federation)?;
        self.until_clients(|now| now.percent_from(OWN_ZONE) >= 95.0).await?;
        self.print_new_checks();
        Ok(())
    }
}
