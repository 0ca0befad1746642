//! Detects clusters where clients' calls hang. This evidence of failure supplements the control planes' own checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::ClusterName;
use tokio::sync::watch;

use super::store::{Load, LoadStore};

/// How often the load store is checked.
const EVERY: Duration = Duration::from_secs(2);
/// Consecutive checks that must find a hang. They span more than a report window, because clients that all open long
/// streams at once look like a hang for one window.
const LOOKS: u32 = 6;

/// Keeps `hanging` up to date. Each check also removes the store's expired series.
pub async fn run(store: Arc<LoadStore>, hanging: watch::Sender<BTreeSet<ClusterName>>) {
    let mut evidence = Evidence::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep(EVERY) => {}
            () = hanging.closed() => return,
        }
        hanging.send_replace(evidence.look(&store.by_cluster()));
    }
}

/// For each cluster, the number of consecutive checks that found a hang.
#[derive(Debug, Default)]
struct Evidence {
    hanging: BTreeMap<ClusterName, u32>,
}

impl Evidence {
    /// Runs one check. Returns the clusters where requests keep starting but none has finished for [`LOOKS`] checks.
    fn look(&mut self, loads: &BTreeMap<ClusterName, Load>) -> BTreeSet<ClusterName> {
        let hanging = loads.iter().filter(|(_, load)| load.hangs() && load.issued_per_second > 0.0);
        let looks = |cluster| self.hanging.get(cluster).map_or(1, |looks| looks.saturating_add(1));
        self.hanging = hanging.map(|(cluster, _)| (cluster.clone(), looks(cluster))).collect();
        self.hanging.iter().filter(|(_, looks)| **looks >= LOOKS).map(|(cluster, _)| cluster.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use portolan_core::fixtures::{place, place_in};

    use super::*;
    use crate::lrs::store::{LoadKey, LoadSnapshot};

    fn snapshot(loads: &[(&str, f64, u64, u64)]) -> BTreeMap<ClusterName, Load> {
        let loads = loads.iter().map(|(service, begun, ended, open)| {
            let (service, upstream) = (service.parse().unwrap(), place_in("use1-b", "b"));
            let key = LoadKey { service, source: place("a"), upstream, endpoint: None };
            (key, Load { issued_per_second: *begun, failed: *ended, in_progress: *open, ..Load::default() })
        });
        LoadSnapshot { loads: loads.collect(), ..LoadSnapshot::default() }.by_cluster()
    }

    #[test]
    fn a_cluster_hangs_where_requests_are_begun_for_a_while_and_none_ends() {
        let hangs = snapshot(&[("a.shop", 5.0, 0, 50)]);
        for (other, why) in [
            (snapshot(&[("a.shop", 5.0, 0, 50), ("b.shop", 1.0, 1, 0)]), "another service answers"),
            (snapshot(&[("a.shop", 0.0, 0, 50)]), "long streams"),
            (snapshot(&[]), "nobody calls"),
        ] {
            let mut evidence = Evidence::default();
            for round in 0..3 {
                for _ in 1..LOOKS {
                    assert_eq!(evidence.look(&hangs), BTreeSet::new(), "{why}, {round}");
                }
                assert_eq!(evidence.look(&other), BTreeSet::new(), "{why}, {round}");
            }
            (1..LOOKS).for_each(|_| drop(evidence.look(&hangs)));
            assert_eq!(evidence.look(&hangs), ["use1-b".parse().unwrap()].into());
        }
    }
}
