//! How Envoy applies a policy's warm-up within a zone.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use portolan_topology::names::ServiceId;

use super::{OWN_ZONE, Play, WITHIN};
use crate::suites::interop::faulty;
use crate::suites::interop::subject::{Kind, Lack, Subject};

/// Envoy rebuilds the cluster for a new policy, so all pods enter slow start. The hold gives the old pods a lead, and
/// the new pod then gets less than a tenth of the calls for several seconds.
const POLICY: &str =
    "  timeout: 9s\n  loadBalancer: {warmup: {hold: 6s, window: 20s, aggression: 0.5, minPercent: 1}}\n";
/// The sample size for the new pod's share.
const CALLS: u64 = 200;

impl Play<'_> {
    /// Adds `pods`, each as the third in its zone. Envoy must at first send one less than half of an old pod's share.
    pub(super) async fn start_slowly(&mut self, pods: BTreeMap<ServiceId, SocketAddr>) -> anyhow::Result<()> {
        let Some(index) = self.players.iter().position(|player| has_slow_start(player.subject)) else {
            return self.federation.list_faulty(pods);
        };
        self.give_policy(POLICY).await?;
        self.federation.list_faulty(pods)?;
        let tally = self.players[index].tally.clone();
        let called = self.until(WITHIN, |_| tally.total().answered.contains_key(faulty::NAME)).await?;
        let before = tally.total();
        self.until(WITHIN, |_| tally.total().since(&before).answers() >= CALLS).await?;
        let since = tally.total().since(&before);
        let (new, old) = (since.percent_from(faulty::NAME), since.percent_from(OWN_ZONE) / 2.0);
        let detail = match called[index] {
            Some(_) => format!("{new:.1}% to it, {old:.1}% to each old one; {since}"),
            None => "the new pod received no call".to_owned(),
        };
        let passed = since.answers() >= CALLS && new > 0.0 && new < old / 2.0 && since.failures() == 0;
        self.players[index].found("a policy's warm-up starts a new pod slowly", passed, detail);
        self.print_new_checks();
        Ok(())
    }
}

fn has_slow_start(subject: &Subject) -> bool {
    matches!(subject.kind, Kind::Envoy { .. }) && !subject.lacks(Lack::ServedCluster)
}
