//! Liveness: whether every pipeline stage makes progress. It depends on nothing outside the process, since a restart does
//! not help with an unreachable peer or API server, or with a slow or full disk.

use std::sync::Arc;
use std::time::Duration;

use portolan_core::incidents::{self, Incident, STALLED};
use portolan_core::tasks::Tasks;
use portolan_federation::Federation;
use portolan_federation::supervisor::STALLED_AFTER;
use portolan_topology::names::{ClusterName, NodeName};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

const REPORT_EVERY: Duration = Duration::from_secs(2);

/// Finds stalled stages without taking any of their locks.
#[derive(Clone)]
pub struct Liveness {
    pub(crate) tasks: Tasks,
    pub(crate) federation: Arc<Federation>,
}

impl Liveness {
    /// The stalled stages, and for how long each has been.
    pub fn stalled(&self) -> Vec<(&'static str, Duration)> {
        let mut stages = self.tasks.running();
        stages.push(("federation coordinator", self.federation.stalled_for()));
        stages.retain(|(_, stalled_for)| *stalled_for >= STALLED_AFTER);
        stages
    }

    /// Tells other replicas and clusters of stalls, which heartbeats do not show. It must run beside the heartbeats, and
    /// `pipeline` is the runtime of the stages.
    pub(crate) async fn report(self, cluster: ClusterName, node: NodeName, pipeline: Handle) {
        let mut since = None;
        loop {
            // Requests and streams are no stages, but they can block all threads too.
            let is_blocked = timeout(STALLED_AFTER, pipeline.spawn(async {})).await.is_err();
            let stage = self.stalled().first().map(|(stage, _)| *stage).or(is_blocked.then_some("every thread"));
            since = stage.map(|_| since.unwrap_or_else(|| self.federation.clock().now()));
            let stall = stage.zip(since).map(|(stage, since)| {
                let message =
                    format!("replica {node} is stalled in {stage}, so its endpoints and plans may be outdated");
                Incident::new(cluster.clone(), STALLED, &message, since)
            });
            incidents::gossip_stall(self.federation.exchange(), &node, stall.as_ref());
            sleep(REPORT_EVERY).await;
        }
    }
}
