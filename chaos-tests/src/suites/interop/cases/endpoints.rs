//! Calls while endpoints and whole services are added and removed.

use std::time::Duration;

use portolan_topology::names::ServiceId;

use super::{FOLLOWS_WITHIN, HOME, NOW, OWN_ZONE, Play, SHARE_CALLS, WITHIN, first_words, in_time};
use crate::runner::manifests::Readiness;
use crate::suites::interop::federation::Federation;
use crate::suites::interop::outcome::seconds;
use crate::suites::interop::player::Player;
use crate::suites::interop::subject::{Kind, NAMESPACE};
use crate::suites::interop::tally::Counts;

/// The warm-up hold of a new pod.
const HOLD: Duration = Duration::from_secs(5);
/// The name prefix of all backends.
const EVERYWHERE: &str = "echo-";
/// A service that no cluster has at first.
const NOTHING: &str = "nothing";

impl Play<'_> {
    /// A new pod gets no calls during its hold, and then adds to its zone's weight according to its warm-up. No other
    /// pod may have been added since the control plane started, or it would warm up too.
    pub(super) async fn hold_what_is_new(&mut self) -> anyhow::Result<()> {
        let new = format!("{OWN_ZONE}-1");
        let locality = "{preference: Region, failback: {ramp: 1s, holdDown: 1s}}";
        self.federation.set(&new, None)?;
        let hold = HOLD.as_secs();
        let warmup = format!("  loadBalancer: {{warmup: {{hold: {hold}s, window: 3600s}}}}\n");
        self.federation.apply_with(locality, &warmup).await?;
        // One pod in the clients' zone and two in the other zone.
        let third = |now: &Counts| now.percent_from(&new) == 0.0 && (now.percent_from(OWN_ZONE) - 33.3).abs() < 8.0;
        self.until_clients(third).await?;
        self.federation.set(&new, Some(Readiness::Ready))?;
        let called = self.until_clients(|now| now.percent_from(&new) > 0.0).await?;
        let before = self.mark();
        let enough = self.until_since(&before, WITHIN * 2, |since| since.answers() >= SHARE_CALLS).await?;
        for (index, player) in self.players.iter_mut().enumerate().filter(|(_, player)| !player.subject.is_server()) {
            let since = player.tally.total().since(&before[index]);
            // The zone's weight is 1.1 pods of 3.1. By pod count, it would get half of the calls.
            let zone = since.percent_from(OWN_ZONE);
            let held = called[index].is_some_and(|called| called >= HOLD);
            let passed = held && enough[index] && (zone - 35.5).abs() <= 4.0 && since.failures() == 0;
            let detail = match called[index] {
                Some(called) => {
                    format!(
                        "called after {} of at least {hold} s, then {zone:.1}% to its zone; {since}",
                        seconds(called)
                    )
                }
                None => "the new pod received no call".to_owned(),
            };
            player.found("a new pod is held back, and its zone's weight follows the warm-up", passed, detail);
        }
        self.federation.apply("{failback: {ramp: 1s, holdDown: 1s}}").await?;
        self.until_clients(|now| now.percent_from(OWN_ZONE) >= 95.0).await?;
        self.print_new_checks();
        Ok(())
    }

    /// The clients' zone loses its endpoints in three ways, and recovers each time. No call may fail.
    pub(super) async fn fail_over_and_back(&mut self) -> anyhow::Result<()> {
        for (check, gone) in [
            ("fails over from unhealthy endpoints and back", Some(Readiness::Unready)),
            ("fails over from draining endpoints and back", Some(Readiness::Terminating)),
            ("fails over from removed endpoints and back", None),
        ] {
            let before = self.mark();
            self.federation.set(OWN_ZONE, gone)?;
            let moved = self.until_clients(|now| now.percent_from(OWN_ZONE) == 0.0).await?;
            self.federation.set(OWN_ZONE, Some(Readiness::Ready))?;
            let back = self.until_clients(|now| now.percent_from(OWN_ZONE) >= 95.0).await?;
            for (((player, before), moved), back) in self.players.iter_mut().zip(before).zip(moved).zip(back) {
                if player.subject.is_server() {
                    continue;
                }
                let since = player.tally.total().since(&before);
                let (passed, detail) = match (moved, back) {
                    (Some(moved), Some(back)) => {
                        let times =
                            format!("failed over after {}, failed back after {}", seconds(moved), seconds(back));
                        (moved < FOLLOWS_WITHIN && since.failures() == 0, format!("{times}, {since}"))
                    }
                    (None, _) => (false, format!("calls did not fail over; {since}")),
                    (_, None) => (false, format!("calls did not fail back; {since}")),
                };
                player.found(check, passed, detail);
            }
            self.print_new_checks();
        }
        Ok(())
    }

    /// When no endpoint is ready in any cluster, calls must fail at once rather than go to the last ready endpoints.
    pub(super) async fn lose_every_endpoint(&mut self) -> anyhow::Result<()> {
        self.stop_and_go_on("stops calling when all endpoints are removed", |federation, gone| {
            federation.set(EVERYWHERE, Some(if gone { Readiness::Unready } else { Readiness::Ready }))
        })
        .await
    }

    /// Deletes the services in every cluster and re-creates them unchanged. They are not yet reported as missing,
    /// because the last known remote endpoints remain a last resort for a minute.
    pub(super) async fn delete_the_services(&mut self) -> anyhow::Result<()> {
        self.stop_and_go_on("recovers when a deleted service is recreated unchanged", |federation, gone| {
            federation.offer(!gone)
        })
        .await
    }

    /// Every client calls a service that does not exist. The gRPC libraries must be notified, or they wait for 15 s.
    /// Envoy is exempt, because it does not return UNAVAILABLE. The service is then created in the clients' cluster
    /// only, deleted, and re-created unchanged. While it is deleted, no cluster has any state for it.
    pub(super) async fn call_what_does_not_exist(&mut self) -> anyhow::Result<()> {
        self.restart_clients(Some(&ServiceId::new(NOTHING, NAMESPACE)?)).await?;
        let mut refused = vec![None; self.players.len()];
        self.poll_players(2 * WITHIN, async |play| {
            for (player, refused) in play.players.iter().zip(&mut refused) {
                let now = player.tally.recent(NOW);
                let unavailable = |error: &String| error.to_uppercase().starts_with("UNAVAILABLE");
                if refused.is_none() && now.failures() > 0 && now.failed.keys().all(unavailable) {
                    *refused = player.calls_for();
                }
            }
            let settled = |(player, refused): (&Player, &Option<Duration>)| !is_library(player) || refused.is_some();
            Ok(play.players.iter().zip(&refused).map(settled).collect())
        })
        .await?;
        for (player, refused) in self.players.iter_mut().zip(refused).filter(|(player, _)| is_library(player)) {
            let errors = first_words(&player.tally.recent(NOW).errors());
            let detail = match refused {
                Some(took) => format!("UNAVAILABLE after {} ({errors})", seconds(took)),
                None => format!("calls do not fail with UNAVAILABLE: {errors}"),
            };
            player.found("calls to a service that does not exist fail immediately", in_time(refused), detail);
        }
        self.federation.offer_part(NOTHING, HOME)?;
        self.until_clients(|now| now.failures() == 0 && now.percent_from(OWN_ZONE) >= 95.0).await?;
        self.stop_and_go_on("recovers when a service returns after deletion from every cluster", |federation, gone| {
            if gone { federation.withdraw_part(NOTHING) } else { federation.offer_part(NOTHING, HOME) }
        })
        .await
    }

    /// Calls `change` with `true` to make every call fail, and then with `false` to restore service.
    async fn stop_and_go_on(
        &mut self,
        check: &'static str,
        change: impl Fn(&mut Federation, bool) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        change(self.federation, true)?;
        let stopped = self.until(WITHIN, |player| {
            let now = player.tally.recent(NOW);
            player.subject.is_server() || (now.answers() == 0 && now.failures() > 0)
        });
        let stopped = stopped.await?;
        let errors: Vec<String> = self.players.iter().map(|player| player.tally.recent(NOW).errors()).collect();
        change(self.federation, false)?;
        let back = self.until_clients(|now| now.failures() == 0 && now.percent_from(OWN_ZONE) >= 95.0).await?;
        for (index, player) in self.players.iter_mut().enumerate().filter(|(_, player)| !player.subject.is_server()) {
            let detail = match (stopped[index], back[index]) {
                (Some(stopped), Some(back)) => {
                    let error = first_words(&errors[index]);
                    format!("fails after {} ({error}), back after {}", seconds(stopped), seconds(back))
                }
                (None, _) => "calls still succeed".to_owned(),
                (_, None) => format!("calls did not fail back: {}", player.tally.recent(NOW).errors()),
            };
            player.found(check, in_time(stopped[index]) && back[index].is_some(), detail);
        }
        self.print_new_checks();
        Ok(())
    }
}

/// Whether the player is a client that uses a gRPC library's built-in xDS support.
fn is_library(player: &Player) -> bool {
    matches!(player.subject.kind, Kind::Caller(_)) && !player.subject.is_armeria()
}
