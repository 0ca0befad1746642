//! Elects the publisher, the replica that gossips for its cluster, through a Lease. A single replica publishes without
//! waiting for the Lease, but still acquires it, so that replicas added later know the publisher.

use std::sync::Arc;

use portolan_core::tasks::Tasks;
use portolan_federation::Federation;
use portolan_federation::nodes::Election;
use portolan_topology::names::NodeName;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::kube::lease::{Claim, Lease, Standing, Timing};

/// How the publisher is elected.
pub enum PublisherFrom {
    /// This replica always publishes. The cluster must never have another replica.
    Always,
    /// The holder of a Lease that the caller manages publishes. For tests and simulations.
    Given {
        /// The status of the Lease.
        standing: watch::Receiver<Standing>,
        /// The holder identity with which this replica claims the Lease.
        identity: String,
    },
    /// The holder of this Kubernetes Lease publishes.
    Lease(kube::Client, Box<Claim>),
}

/// A running publisher election.
#[doc(hidden)]
pub struct Publishing {
    election: Arc<watch::Sender<Election>>,
    lease: Option<Lease>,
    _following: Option<AbortOnDropHandle<()>>,
}

impl Publishing {
    /// Starts the election, and returns a receiver for its result. `only` means that no other replica is known.
    pub fn start(from: PublisherFrom, only: bool) -> (Self, watch::Receiver<Election>) {
        let (standing, identity, lease) = match from {
            PublisherFrom::Always => {
                let election = Arc::new(watch::Sender::new(Election::Us { until: None }));
                let receiver = election.subscribe();
                return (Self { election, lease: None, _following: None }, receiver);
            }
            PublisherFrom::Given { standing, identity } => (standing, identity, None),
            PublisherFrom::Lease(client, claim) => {
                let identity = claim.identity.clone();
                let lease = Lease::start(client, *claim);
                (lease.standing(), identity, Some(lease))
            }
        };
        let election = Arc::new(watch::Sender::new(first(only)));
        let receiver = election.subscribe();
        let following =
            Tasks::current().spawn_finite("publisher election", follow(standing, identity, election.clone()));
        (Self { election, lease, _following: Some(following) }, receiver)
    }

    /// Stops publishing, and only then releases the Lease to another replica.
    pub async fn stop(self, federation: &Federation) {
        drop(self._following);
        self.election.send_replace(Election::Another(None));
        federation.stepped_down().await;
        if let Some(lease) = self.lease {
            lease.release().await;
        }
    }
}

/// Updates `election` from the status of the Lease.
async fn follow(mut standing: watch::Receiver<Standing>, identity: String, election: Arc<watch::Sender<Election>>) {
    // Once this process has held the Lease, another holder with the same replica name must be a newer process.
    let mut held = false;
    loop {
        let now = elected(&standing.borrow_and_update(), &identity, &election.borrow(), held);
        held |= now == Election::Us { until: None };
        election.send_if_modified(|election| std::mem::replace(election, now.clone()) != now);
        if standing.changed().await.is_err() {
            return;
        }
    }
}

/// The state before the Lease is read. A single replica must publish even if the API server is unreachable. It counts
/// as elected for one Lease duration, the time for which its previous process's Lease would exclude other replicas.
fn first(only: bool) -> Election {
    if only {
        Election::Us { until: Some(Instant::now() + Timing::default().duration) }
    } else {
        Election::Another(None)
    }
}

/// Derives the publisher from the status of the Lease. `held` is whether this process has ever held it.
fn elected(standing: &Standing, identity: &str, before: &Election, held: bool) -> Election {
    let holder = standing.holder.as_deref();
    match before {
        _ if standing.mine => Election::Us { until: None },
        // The Lease has expired and no other holder is known. An unreachable API server must not stop publishing, but
        // this replica cannot be sure that it is the only publisher.
        Election::Us { until: None } if holder == Some(identity) => Election::Us { until: Some(Instant::now()) },
        Election::Us { .. }
            if holder.is_none_or(|it| it == identity || (!held && node_of(it) == node_of(identity))) =>
        {
            before.clone()
        }
        _ => Election::Another(holder.and_then(node_of)),
    }
}

/// A replica's holder identity for the Lease. It is unique per process, so the previous process's Lease expires first.
#[must_use]
pub fn identity(node: &NodeName, life: u64) -> String {
    format!("{node}_{life:016x}")
}

fn node_of(identity: &str) -> Option<NodeName> {
    NodeName::new(identity.rsplit_once('_')?.0).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(mine: bool, holder: Option<&str>) -> Standing {
        Standing { mine, holder: holder.map(str::to_owned), ..Standing::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn who_cannot_renew_goes_on_until_another_is_known() {
        let us = identity(&NodeName::new("portolan-1").unwrap(), 7);
        let held = elected(&standing(true, Some(&us)), &us, &Election::Another(None), false);
        assert_eq!(held, Election::Us { until: None });
        let lapsed = elected(&standing(false, Some(&us)), &us, &held, true);
        assert_eq!(lapsed, Election::Us { until: Some(Instant::now()) });
        let again = elected(&standing(false, Some(&us)), &us, &lapsed, true);
        assert_eq!(again, lapsed, "the same moment, whenever it is read");
        let node = NodeName::new("portolan-1").unwrap();
        let later = standing(false, Some(&identity(&node, 8)));
        assert_eq!(elected(&later, &us, &lapsed, true), Election::Another(Some(node)), "a later life of this node");
        let other = identity(&NodeName::new("portolan-2").unwrap(), 9);
        let taken = elected(&standing(false, Some(&other)), &us, &lapsed, true);
        assert_eq!(taken, Election::Another(Some(NodeName::new("portolan-2").unwrap())));
    }

    #[tokio::test(start_paused = true)]
    async fn the_only_replica_does_not_wait_but_yields_to_another() {
        let node = NodeName::new("portolan-0").unwrap();
        let us = identity(&node, 7);
        let begun = first(true);
        assert!(matches!(begun, Election::Us { until: Some(until) } if until > Instant::now()), "{begun:?}");
        assert_eq!(elected(&standing(false, None), &us, &begun, false), begun, "the API server does not answer");
        assert_eq!(
            elected(&standing(false, Some(&identity(&node, 1))), &us, &begun, false),
            begun,
            "an earlier life holds it"
        );
        assert_eq!(elected(&standing(true, Some(&us)), &us, &begun, false), Election::Us { until: None });
        let other = NodeName::new("portolan-1").unwrap();
        let before = standing(false, Some(&identity(&other, 9)));
        assert_eq!(
            elected(&before, &us, &begun, false),
            Election::Another(Some(other)),
            "the cluster had two nodes until now"
        );
    }

    #[test]
    fn an_earlier_life_is_not_this_one() {
        let node = NodeName::new("portolan-0").unwrap();
        let before = standing(false, Some(&identity(&node, 1)));
        let now = elected(&before, &identity(&node, 2), &Election::Another(None), false);
        assert_eq!(now, Election::Another(Some(node)));
    }
}
