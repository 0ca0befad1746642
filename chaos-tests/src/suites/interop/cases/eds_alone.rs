//! Envoys that use only `EndpointDiscoveryService`, in each protocol variant, without ADS.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_topology::names::ServiceId;

use super::{HOME, NOW, OTHER_ZONE, OWN_ZONE, Play, WITHIN, in_time};
use crate::suites::interop::federation::Seen;
use crate::suites::interop::outcome::seconds;
use crate::suites::interop::player::Running;
use crate::suites::interop::subject::{Kind, NAMESPACE, Subject};
use crate::suites::interop::tally::Counts;

/// A service that only this test case calls.
const SERVICE: &str = "alone";

impl Play<'_> {
    /// A second process of each Envoy calls its own zone, and moves to the other zone when its own loses its pods.
    pub(super) async fn ask_for_endpoints_alone(&mut self) -> anyhow::Result<()> {
        self.federation.offer_part(SERVICE, HOME)?;
        self.federation.until_discovered().await?;
        let mut probes = BTreeMap::new();
        for (index, player) in self.players.iter().enumerate() {
            if matches!(player.subject.kind, Kind::Envoy { .. }) {
                let mut connection =
                    self.federation.connection(node_of(player.subject), player.subject.best_security())?;
                connection.service = Some(ServiceId::new(SERVICE, NAMESPACE)?);
                connection.endpoints_alone = true;
                probes.insert(index, player.probe(self.federation, connection).await?);
            }
        }
        let served = self.until_probes_call(&probes, OWN_ZONE).await?;
        let before: Vec<Counts> = probes.values().map(|probe| probe.tally().total()).collect();
        self.federation.offer_part(SERVICE, OTHER_ZONE)?;
        let moved = self.until_probes_call(&probes, OTHER_ZONE).await?;
        let streams = self.federation.clients().await?;
        for ((index, probe), before) in probes.into_iter().zip(before) {
            let types = types_of(&streams, &node_of(self.players[index].subject));
            let since = probe.tally().total().since(&before);
            let detail = match (served[index], moved[index]) {
                (None, _) => format!("its own zone does not answer all calls; {before}"),
                (_, None) => format!("calls did not move; {since}"),
                (_, Some(took)) => format!("subscribes to {types}; in the other zone after {}, {since}", seconds(took)),
            };
            let passed = served[index].is_some() && in_time(moved[index]) && since.failures() == 0 && types == "EDS";
            self.players[index].found("follows endpoints with EDS only", passed, detail);
            probe.stop().await?;
        }
        self.print_new_checks();
        self.federation.withdraw_part(SERVICE)
    }

    /// Waits until `backends` answer all calls of `probes`, which are keyed by player index.
    async fn until_probes_call(
        &mut self,
        probes: &BTreeMap<usize, Running>,
        backends: &str,
    ) -> anyhow::Result<Vec<Option<Duration>>> {
        let calls = |index: usize| {
            let now = probes.get(&index).map(|probe| probe.tally().recent(NOW));
            now.is_none_or(|now| now.failures() == 0 && now.percent_from(backends) >= 100.0)
        };
        self.poll_players(WITHIN, async |play| Ok((0..play.players.len()).map(calls).collect())).await
    }
}

fn node_of(subject: &Subject) -> String {
    format!("{}-{SERVICE}", subject.slug())
}

/// The resource types that `node` subscribes to, over all of its streams.
fn types_of(streams: &[Seen], node: &str) -> String {
    let types = streams.iter().filter(|seen| seen.node == node).flat_map(|seen| seen.subscriptions.keys());
    types.map(String::as_str).collect::<Vec<_>>().join(", ")
}
