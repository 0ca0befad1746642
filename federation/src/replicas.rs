//! The replicas of this cluster: which exist, which are connected, and which one publishes.
//!
//! [`crate::nodes`] keeps this registry up to date, and the peer port reads it.

use std::collections::BTreeMap;

use portolan_topology::names::NodeName;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::error::StartError;
use crate::exchange::{Exchange, Role};
use crate::model::{MAX_NODES, NodeShown};
use crate::proto;

/// The registry of this cluster's replicas, shared across the peer port.
pub(crate) struct Replicas {
    own: NodeName,
    /// In list order: the first is the Raft member. Never empty.
    all: Vec<(NodeName, String)>,
    /// Followers that are not in `all` yet, by stream id, each with its advertised address. One of them may become the
    /// publisher before this replica restarts with the longer list.
    newcomers: watch::Sender<BTreeMap<u64, (NodeName, String)>>,
    /// Whether this replica publishes, and the newest publisher that it knows.
    status: watch::Sender<proto::Standing>,
    /// The connected streams to the other replicas.
    up: watch::Sender<BTreeMap<NodeName, Up>>,
    /// Notified when those streams must restart.
    pub(crate) resync: watch::Sender<()>,
    pub(crate) exchange: Exchange,
}

/// Another replica that is connected.
#[derive(Debug, Clone)]
pub(crate) struct Up {
    pub(crate) channel: Channel,
    /// Its last reported publisher status.
    pub(crate) status: proto::Standing,
}

impl Replicas {
    /// The replicas in `all`, or only `own` if that is empty.
    pub(crate) fn new(own: NodeName, mut all: Vec<(NodeName, String)>) -> Result<Self, StartError> {
        if all.is_empty() {
            all.push((own.clone(), String::new()));
        }
        let known = || all.iter().map(|(name, _)| name.to_string()).collect::<Vec<_>>().join(", ");
        if !all.iter().any(|(name, _)| *name == own) {
            return Err(StartError::UnknownNode { node: own, known: known() });
        }
        let mut names: Vec<_> = all.iter().map(|(name, _)| name).collect();
        names.sort();
        if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(StartError::NodeTwice { node: twice[0].clone() });
        }
        if all.len() as u64 > MAX_NODES {
            return Err(StartError::TooManyNodes { nodes: all.len() });
        }
        let (newcomers, status, up, resync) = Default::default();
        Ok(Self { exchange: Exchange::new(own.clone()), own, all, newcomers, status, up, resync })
    }

    /// This replica's position in the list, which determines its epochs.
    pub(crate) fn position(&self) -> u64 {
        self.all.iter().position(|(name, _)| *name == self.own).unwrap_or_default() as u64
    }

    /// The replica that is the Raft member.
    pub(crate) fn raft_member(&self) -> &NodeName {
        &self.all[0].0
    }

    /// Whether this replica is the Raft member.
    pub(crate) fn is_raft_member(&self) -> bool {
        *self.raft_member() == self.own
    }

    /// Whether this replica is the publisher.
    pub(crate) fn publishing(&self) -> bool {
        self.status.borrow().publishing
    }

    /// Watches this replica's publisher status.
    pub(crate) fn status(&self) -> watch::Receiver<proto::Standing> {
        self.status.subscribe()
    }

    /// Sets this replica's publisher status.
    pub(crate) fn set_status(&self, newest: proto::Publisher, publishing: bool) {
        let now = proto::Standing { newest: Some(newest), publishing };
        self.status.send_if_modified(|status| std::mem::replace(status, now) != now);
        self.update_role();
    }

    /// Applies an update of the state that `node` shares.
    pub(crate) fn merge_shared(&self, node: &NodeName, update: proto::SharedState) {
        self.exchange.merge(node, update);
        self.update_role();
    }

    fn update_role(&self) {
        self.exchange.update_role(|shared| match self.publisher() {
            _ if self.publishing() => Role::Publisher,
            Some((publisher, _)) if shared.contains(&publisher) => Role::Follower(publisher),
            _ => Role::Unconnected,
        });
    }

    /// Returns once this replica is not the publisher.
    pub(crate) async fn stepped_down(&self) {
        let mut status = self.status();
        // `self` holds the sender, so this cannot fail.
        let _ = status.wait_for(|status| !status.publishing).await;
    }

    /// Makes the publisher resend its full state, for example after updates for then unknown clusters were dropped.
    pub(crate) fn request_resync(&self) {
        self.resync.send_replace(());
    }

    /// This replica's advertised address; empty if no replica list was configured.
    pub(crate) fn address(&self) -> &str {
        self.all.iter().find(|(name, _)| *name == self.own).map_or("", |(_, address)| address.as_str())
    }

    /// Records that `node` follows this replica on `stream`, and advertises its peer port at `address`.
    pub(crate) fn came(&self, stream: u64, node: &NodeName, address: &str) {
        // A replica of an older release does not advertise its address.
        if !address.is_empty() && !self.all.iter().any(|(name, _)| name == node) {
            self.newcomers.send_if_modified(|all| all.insert(stream, (node.clone(), address.to_owned())).is_none());
        }
    }

    /// Records the end of `stream`.
    pub(crate) fn left(&self, stream: u64) {
        self.newcomers.send_if_modified(|all| all.remove(&stream).is_some());
    }

    /// Watches the followers that are not in the replica list.
    pub(crate) fn newcomers(&self) -> watch::Receiver<BTreeMap<u64, (NodeName, String)>> {
        self.newcomers.subscribe()
    }

    /// Every replica, including this one: the listed ones in order, then unlisted followers.
    pub(crate) fn known(&self) -> Vec<(NodeName, String)> {
        // A replica that has just reconnected may have two streams.
        let newcomers: BTreeMap<_, _> = self.newcomers.borrow().values().cloned().collect();
        self.all.iter().cloned().chain(newcomers).collect()
    }

    /// The publisher's name and channel, if it is another replica and connected.
    pub(crate) fn publisher(&self) -> Option<(NodeName, Channel)> {
        let up = self.up.borrow();
        let publishing = up.iter().filter(|(_, up)| up.status.publishing);
        let newest = publishing.max_by_key(|(_, up)| up.status.newest.map(|newest| newest.epoch));
        newest.map(|(node, up)| (node.clone(), up.channel.clone()))
    }

    /// Whether `node` reports that it is the publisher `newest`.
    pub(crate) fn follows(&self, node: &NodeName, newest: proto::Publisher) -> bool {
        let up = self.up.borrow();
        up.get(node).is_some_and(|up| up.status.publishing && up.status.newest == Some(newest))
    }

    /// The channel to `node`, while it is connected.
    pub(crate) fn channel(&self, node: &NodeName) -> Option<Channel> {
        self.up.borrow().get(node).map(|up| up.channel.clone())
    }

    pub(crate) fn set_up(&self, node: &NodeName, up: Option<Up>) {
        let down = up.is_none();
        self.up.send_modify(|all| {
            match up {
                Some(up) => all.insert(node.clone(), up),
                None => all.remove(node),
            };
        });
        self.update_role();
        if down {
            self.exchange.forget(node);
        }
    }

    /// Every replica, for status output.
    pub(crate) fn shown(&self) -> Vec<NodeShown> {
        let (status, up) = (*self.status.borrow(), self.up.borrow().clone());
        let shown = |(name, address): (NodeName, String)| {
            let own = name == self.own;
            let of = if own { Some(&status) } else { up.get(&name).map(|up| &up.status) };
            NodeShown {
                own,
                reachable: of.is_some(),
                publisher: of.is_some_and(|status| status.publishing),
                seat: name == *self.raft_member(),
                name,
                address,
            }
        };
        self.known().into_iter().map(shown).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newcomer_is_known_for_as_long_as_it_follows_us() {
        let node = |name: &str, address: &str| (NodeName::new(name).unwrap(), address.to_owned());
        let listed = vec![node("n-0", "zero:1"), node("n-1", "one:1")];
        let nodes = Replicas::new(listed[0].0.clone(), listed.clone()).unwrap();
        let (newcomer, address) = node("n-2", "two:1");
        nodes.came(1, &listed[1].0, "elsewhere:1");
        nodes.came(2, &newcomer, "");
        assert_eq!(nodes.known(), listed, "the list stands, and nobody is followed nowhere");
        nodes.came(3, &newcomer, &address);
        nodes.came(4, &newcomer, &address);
        nodes.left(3);
        assert_eq!(nodes.known(), [listed.clone(), vec![(newcomer, address)]].concat(), "its later stream is up");
        nodes.left(4);
        assert_eq!(nodes.known(), listed);
    }
}
