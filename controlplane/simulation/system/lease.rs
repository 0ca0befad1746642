//! A simulated Kubernetes Lease for replicas in simulated time. The real one is tested against a real API server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_controlplane::kube::lease::Standing;
use portolan_controlplane::publishing::{PublisherFrom, identity};
use portolan_topology::names::NodeName;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The real Lease's duration, renew deadline and polling interval.
const DURATION: Duration = Duration::from_secs(10);
const RENEW_LIMIT: Duration = Duration::from_secs(7);
const LOOK: Duration = Duration::from_secs(2);

/// The Lease.
#[derive(Default)]
pub struct SimLease {
    /// The holder, and the simulated time of its last renewal.
    held: Mutex<Option<(String, Duration)>>,
    /// The replicas that cannot reach the Lease.
    pub cut: Mutex<BTreeSet<&'static str>>,
}

impl SimLease {
    /// Spawns a task on the calling host that acquires and renews the Lease until the result is dropped.
    pub fn claim(self: Arc<Self>, node: NodeName, life: u64) -> PublisherFrom {
        let (slot, receiver) = watch::channel(Standing::default());
        let identity = identity(&node, life);
        let us = identity.clone();
        tokio::spawn(async move {
            let mut renewed: Option<Instant> = None;
            while !slot.is_closed() {
                match self.ask(&node, &us) {
                    Some(holder) => {
                        let mine = holder == us;
                        renewed = mine.then(Instant::now);
                        slot.send_replace(Standing { mine, holder: Some(holder), ..Standing::default() });
                    }
                    None if renewed.is_some_and(|at| at.elapsed() >= RENEW_LIMIT) => {
                        slot.send_modify(|status| status.mine = false);
                    }
                    None => {}
                }
                sleep(LOOK).await;
            }
        });
        PublisherFrom::Given { standing: receiver, identity }
    }

    /// Makes a replica that does not run its holder, as of `now`.
    pub fn give_away(&self, now: Duration) {
        *self.held.lock() = Some(("nobody".to_owned(), now));
    }

    /// Tries to acquire or renew the Lease as `us`. Returns the holder, or `None` if the Lease is unreachable.
    fn ask(&self, node: &NodeName, us: &str) -> Option<String> {
        if self.cut.lock().contains(node.as_str()) {
            return None;
        }
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let mut held = self.held.lock();
        match &*held {
            Some((holder, since)) if holder != us && now < *since + DURATION => Some(holder.clone()),
            _ => {
                *held = Some((us.to_owned(), now));
                Some(us.to_owned())
            }
        }
    }
}
