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

/// The nodes as everything on the peer port sees them.
pub(crate) struct Replicas {
    own: NodeName,
    /// In order: the first holds the seat. Never empty.
    all: Vec<(NodeName, String)>,
    /// The nodes that follow us and that `all` does not name yet, by the number of the stream, each with the address
    /// that it gives: one of them may come to publish before we are started again with the longer list.
    newcomers: watch::Sender<BTreeMap<u64, (NodeName, String)>>,
    /// Whether this node publishes, and the newest publisher that it has heard of.
    standing: watch::Sender<proto::Standing>,
    /// The streams to the others that are up.
    up: watch::Sender<BTreeMap<NodeName, Up>>,
    /// Told when those streams are to begin anew.
    pub(crate) anew: watch::Sender<()>,
    pub(crate) exchange: Exchange,
}

/// Another node that answers us.
#[derive(Debug, Clone)]
pub(crate) struct Up {
    pub(crate) channel: Channel,
    /// What it said last.
    pub(crate) standing: proto::Standing,
}

impl Replicas {
    /// The nodes that `all` names, or `own` alone.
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
        let (newcomers, standing, up, anew) = Default::default();
        Ok(Self { exchange: Exchange::new(own.clone()), own, all, newcomers, standing, up, anew })
    }

    /// This replica's position in the list, which determines its epochs.
    pub(crate) fn position(&self) -> u64 {
        self.all.iter().position(|(name, _)| *name == self.own).unwrap_or_default() as u64
    }

    /// The node that holds the seat.
    pub(crate) fn seat(&self) -> &NodeName {
        &self.all[0].0
    }

    /// Whether this node holds the seat.
    pub(crate) fn is_seat(&self) -> bool {
        *self.seat() == self.own
    }

    /// Whether this node publishes.
    pub(crate) fn publishing(&self) -> bool {
        self.standing.borrow().publishing
    }

    /// Who publishes, as this node knows it.
    pub(crate) fn standing(&self) -> watch::Receiver<proto::Standing> {
        self.standing.subscribe()
    }

    /// Says who publishes.
    pub(crate) fn stand(&self, newest: proto::Publisher, publishing: bool) {
        let now = proto::Standing { newest: Some(newest), publishing };
        self.standing.send_if_modified(|standing| std::mem::replace(standing, now) != now);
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

    /// Returns once this node does not publish any more.
    pub(crate) async fn deposed(&self) {
        let mut standing = self.standing();
        // We hold the sender.
        let _ = standing.wait_for(|standing| !standing.publishing).await;
    }

    /// Has the publisher tell everything again: some of what it said was of clusters that this node did not know yet.
    pub(crate) fn follow_anew(&self) {
        self.anew.send_replace(());
    }

    /// Where the others find this node; empty: it was told of no other.
    pub(crate) fn address(&self) -> &str {
        self.all.iter().find(|(name, _)| *name == self.own).map_or("", |(_, address)| address.as_str())
    }

    /// `node` follows us by the stream of this number, and says that its peer port is at `address`.
    pub(crate) fn came(&self, stream: u64, node: &NodeName, address: &str) {
        // A node of an older release does not say where it is.
        if !address.is_empty() && !self.all.iter().any(|(name, _)| name == node) {
            self.newcomers.send_if_modified(|all| all.insert(stream, (node.clone(), address.to_owned())).is_none());
        }
    }

    /// The stream of this number has ended.
    pub(crate) fn left(&self, stream: u64) {
        self.newcomers.send_if_modified(|all| all.remove(&stream).is_some());
    }

    /// Changes whenever a newcomer does.
    pub(crate) fn newcomers(&self) -> watch::Receiver<BTreeMap<u64, (NodeName, String)>> {
        self.newcomers.subscribe()
    }

    /// Every node, this one included: those of the list in its order, then the newcomers.
    pub(crate) fn known(&self) -> Vec<(NodeName, String)> {
        // One that has just come back may have two streams.
        let newcomers: BTreeMap<_, _> = self.newcomers.borrow().values().cloned().collect();
        self.all.iter().cloned().chain(newcomers).collect()
    }

    /// The way to the node that publishes, unless it is this one, and its name.
    pub(crate) fn publisher(&self) -> Option<(NodeName, Channel)> {
        let up = self.up.borrow();
        let publishing = up.iter().filter(|(_, up)| up.standing.publishing);
        let newest = publishing.max_by_key(|(_, up)| up.standing.newest.map(|newest| newest.epoch));
        newest.map(|(node, up)| (node.clone(), up.channel.clone()))
    }

    /// Whether `node` says that it is the publisher `newest`.
    pub(crate) fn follows(&self, node: &NodeName, newest: proto::Publisher) -> bool {
        let up = self.up.borrow();
        up.get(node).is_some_and(|up| up.standing.publishing && up.standing.newest == Some(newest))
    }

    /// The way to `node`, while it answers us.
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

    /// Every node, for people.
    pub(crate) fn shown(&self) -> Vec<NodeShown> {
        let (standing, up) = (*self.standing.borrow(), self.up.borrow().clone());
        let shown = |(name, address): (NodeName, String)| {
            let own = name == self.own;
            let of = if own { Some(&standing) } else { up.get(&name).map(|up| &up.standing) };
            NodeShown {
                own,
                reachable: of.is_some(),
                publisher: of.is_some_and(|standing| standing.publishing),
                seat: name == *self.seat(),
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
