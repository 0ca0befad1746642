//! Asks control planes throughout a run for the reports that its expectations check.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use portolan_topology::names::ClusterName;
use tokio::time::{Instant, MissedTickBehavior};

use super::policy::PolicyWriter;
use crate::scenario::{Experiment, Goal};
use crate::verdict::Reading;

const ASK_EVERY: Duration = Duration::from_secs(1);

/// Adds to `readings` until it is dropped. `zero` is the run's time 0.
pub(super) async fn take(scenario: &Experiment, policy: &PolicyWriter, zero: Instant, readings: &Mutex<Vec<Reading>>) {
    let mut questions: BTreeSet<(&'static [&'static str], &ClusterName)> = BTreeSet::new();
    for check in &scenario.expectations {
        if let Goal::Reports { claim, clusters } = &check.kind {
            questions.extend(clusters.iter().map(|cluster| (claim.command(), cluster)));
        }
    }
    let asking = questions.into_iter().map(|(command, cluster)| async move {
        let planes = &policy.site.control_planes;
        let replicas: Vec<usize> = (0..planes.len()).filter(|plane| planes[*plane].cluster == *cluster).collect();
        let mut ticks = tokio::time::interval(ASK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let asked = zero.elapsed();
            let output = policy.command(command, &replicas).await.and_then(|text| Ok(serde_json::from_str(&text)?));
            let output = output.map_err(|error| format!("{error:#}"));
            readings.lock().push(Reading {
                command,
                cluster: cluster.clone(),
                asked,
                answered: zero.elapsed(),
                output,
            });
        }
    });
    join_all(asking).await;
    std::future::pending().await
}
