//! Elects the publisher, the replica that gossips for its cluster, through a Lease. A single replica publishes without
//! waiting for the Lease, but still acquires it, so that replicas added later know the publisher.

use std::sync::Arc;

use portolan_federation::Federation;
use portolan_federation::nodes::Election;
use portolan_topology::names::NodeName;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::kube::lease::{Claim, Lease, Standing, Timing};
use crate::tasks::Tasks;

/// How it is decided which node publishes.
pub enum PublisherFrom {
    /// This one does: there is no other, and none will come.
    Always,
    /// Whoever holds a Lease that somebody else asks for: for tests and simulations.
    Given {
        /// How the Lease stands.
        standing: watch::Receiver<Standing>,
        /// By which name it is asked for.
        identity: String,
    },
    /// Whoever holds this Lease.
    Lease(kube::Client, Box<Claim>),
}

/// The election under way.
pub(crate) struct Publishing {
    election: Arc<watch::Sender<Election>>,
    lease: Option<Lease>,
    _following: Option<AbortOnDropHandle<()>>,
}

impl Publishing {
    /// Begins; what comes of it is in the returned slot. `only`: no other node of the cluster is known.
    pub(crate) fn start(from: PublisherFrom, only: bool) -> (Self, watch::Receiver<Election>) {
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

    /// Ends it in order: first this node publishes no more, then another may.
    pub(crate) async fn stop(self, federation: &Federation) {
        drop(self._following);
        self.election.send_replace(Election::Another(None));
        federation.stepped_down().await;
        if let Some(lease) = self.lease {
            lease.release().await;
        }
    }
}

/// Keeps `election` what the Lease says.
async fn follow(mut standing: watch::Receiver<Standing>, identity: String, election: Arc<watch::Sender<Election>>) {
    // Whoever of this node's name holds the Lease after this process did is a later life of it, not an earlier one.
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

/// Before anything is known of the Lease. An API server that is away must not silence the only node. It counts as elected
/// for as long as the Lease of an earlier life of its own would keep others away.
fn first(only: bool) -> Election {
    if only {
        Election::Us { until: Some(Instant::now() + Timing::default().duration) }
    } else {
        Election::Another(None)
    }
}

/// What a Lease says of who publishes. `held`: whether this process has held it.
fn elected(standing: &Standing, identity: &str, before: &Election, held: bool) -> Election {
    let holder = standing.holder.as_deref();
    match before {
        _ if standing.mine => Election::Us { until: None },
        // It lapsed, and nobody else is known to hold it: an API server that is away stops nobody from publishing, but it
        // does not say either that nobody else does.
        Election::Us { until: None } if holder == Some(identity) => Election::Us { until: Some(Instant::now()) },
        Election::Us { .. }
            if holder.is_none_or(|it| it == identity || (!held && node_of(it) == node_of(identity))) =>
        {
            before.clone()
        }
        _ => Election::Another(holder.and_then(node_of)),
    }
}

/// The name by which a node claims the Lease: unique among its lives, since the Lease of the last one must run out first.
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
    async fn the_only_node_waits_for_nobody_but_gives_way_to_another() {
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
