//! Detects clusters where clients' calls hang. This evidence of failure supplements the control planes' own checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::ClusterName;
use tokio::sync::watch;

use super::store::LoadStore;

/// How often the load store is checked.
const EVERY: Duration = Duration::from_secs(2);
/// Consecutive checks that must find a hang. They span more than a report window, because clients that all open long
/// streams at once look like a hang for one window.
const LOOKS: u32 = 6;

/// Keeps `hanging` up to date. It also removes the store's expired series.
pub async fn run(store: Arc<LoadStore>, hanging: watch::Sender<BTreeSet<ClusterName>>) {
    let mut evidence = Evidence::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep(EVERY) => {}
            () = hanging.closed() => return,
        }
        hanging.send_replace(evidence.look(store.hanging()));
    }
}

/// For each cluster, the number of consecutive checks that found a hang.
#[derive(Debug, Default)]
struct Evidence {
    hanging: BTreeMap<ClusterName, u32>,
}

impl Evidence {
    /// Takes the result of one check, and returns the clusters that have been `hanging` for [`LOOKS`] checks.
    fn look(&mut self, hanging: BTreeSet<ClusterName>) -> BTreeSet<ClusterName> {
        let looks = |cluster| self.hanging.get(cluster).map_or(1, |looks| looks.saturating_add(1));
        self.hanging = hanging.iter().map(|cluster| (cluster.clone(), looks(cluster))).collect();
        self.hanging.iter().filter(|(_, looks)| **looks >= LOOKS).map(|(cluster, _)| cluster.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use portolan_core::fixtures::{place, place_in};

    use super::*;
    use crate::lrs::store::{INTERVAL, LoadKey, Report};

    #[tokio::test(start_paused = true)]
    async fn a_cluster_hangs_where_requests_are_begun_for_a_while_and_none_ends() {
        let store = Arc::<LoadStore>::default();
        let (sender, hanging) = watch::channel(BTreeSet::new());
        tokio::spawn(run(store.clone(), sender));
        let mut reporter = store.reporter();
        // Reports the begun, failed and open requests of each service every second. Returns the clusters that hang then.
        let mut after = async |seconds: u64, loads: &[(&str, u64, u64, u64)]| {
            for _ in 0..seconds {
                reporter.report(loads.iter().map(|&(service, issued, failed, in_progress)| {
                    let (service, upstream) = (service.parse().unwrap(), place_in("use1-b", "b"));
                    let key = LoadKey { service, source: place("a"), upstream, endpoint: None };
                    (key, Report { issued, failed, in_progress, ..Report::default() }, INTERVAL)
                }));
                tokio::time::sleep(INTERVAL).await;
            }
            Vec::from_iter(hanging.borrow().iter().map(ToString::to_string))
        };
        let hangs = [("a.shop", 5, 0, 50)];
        for (other, why) in [
            (&[("a.shop", 5, 0, 50), ("b.shop", 1, 1, 0)][..], "another service answers"),
            (&[("a.shop", 0, 0, 50)], "long streams"),
            (&[("a.shop", 5, 0, 0)], "nothing is open"),
            (&[], "nobody calls"),
        ] {
            for round in 0..3 {
                assert!(after(9, &hangs).await.is_empty(), "{why}, {round}");
                // Requests that began in the last window still count.
                assert!(after(14, other).await.is_empty(), "{why}, {round}");
            }
            assert_eq!(after(24, &hangs).await, ["use1-b"], "{why}");
            assert!(after(14, other).await.is_empty(), "{why}");
        }
        after(25, &[]).await;
        assert!(!store.has(&(
            LoadKey {
                service: "a.shop".parse().unwrap(),
                source: place("a"),
                upstream: place_in("use1-b", "b"),
                endpoint: None
            },
            None
        )));
    }
}
