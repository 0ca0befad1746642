//! The endpoint assignments that each client subscribes to. xDS streams write them, and load report streams read them.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use envoy_types::pb::envoy::config::core::v3::Node;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

/// Links a client's xDS stream to its load report stream. Clients with the same `node.id` count as one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ClientId(pub(crate) u64);

impl ClientId {
    pub(crate) fn of(node: &Node) -> Self {
        Self(xxh3_64(node.id.as_bytes()))
    }
}

/// The most ended subscriptions that are kept between two calls of [`Subscribers::take_ended`].
const MAX_ENDED: usize = 10_000;

/// The EDS subscriptions of the clients of one replica.
#[derive(Debug, Default)]
pub struct Subscribers(Mutex<State>);

type Ended = BTreeMap<Arc<str>, Arc<str>>;

#[derive(Debug, Default)]
struct State {
    changes: u64,
    clients: HashMap<ClientId, Names>,
    /// How many streams of a client have not accepted the endpoints that they were last sent.
    behind: HashMap<ClientId, usize>,
    /// While they are recorded, the names that lost a subscriber, each with the `node.id` of one.
    ended: Option<Ended>,
}

#[derive(Debug, Default)]
struct Names {
    /// The client's `node.id`.
    node: Arc<str>,
    /// Changes whenever the set of names does. Never 0.
    version: u64,
    streams: BTreeMap<Arc<str>, usize>,
}

/// One subscription. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Subscribed {
    subscribers: Arc<Subscribers>,
    client: ClientId,
    name: Arc<str>,
}

/// Marks a client as not having its current endpoints, until this is dropped.
#[derive(Debug)]
pub(crate) struct Behind {
    subscribers: Arc<Subscribers>,
    client: ClientId,
}

impl Subscribers {
    pub(crate) fn mark_behind(self: &Arc<Self>, client: ClientId) -> Behind {
        *self.0.lock().behind.entry(client).or_default() += 1;
        Behind { subscribers: self.clone(), client }
    }

    pub(crate) fn is_behind(&self, client: ClientId) -> bool {
        self.0.lock().behind.contains_key(&client)
    }

    pub(crate) fn add(self: &Arc<Self>, client: ClientId, node: &str, name: Arc<str>) -> Subscribed {
        let State { changes, clients, .. } = &mut *self.0.lock();
        let names = clients.entry(client).or_insert_with(|| Names { node: node.into(), ..Names::default() });
        let streams = names.streams.entry(name.clone()).or_default();
        *streams += 1;
        if *streams == 1 {
            *changes += 1;
            names.version = *changes;
        }
        Subscribed { subscribers: self.clone(), client, name }
    }

    /// The `node.id` and the subscriptions of each client that is not among `ids`.
    pub(crate) fn except(&self, ids: &BTreeSet<u64>) -> Vec<(Arc<str>, Vec<Arc<str>>)> {
        let state = self.0.lock();
        let others = state.clients.iter().filter(|(client, _)| !ids.contains(&client.0));
        others.map(|(_, names)| (names.node.clone(), names.streams.keys().cloned().collect())).collect()
    }

    /// The subscriptions that have ended since the last call, if that asked to `record` them.
    pub(crate) fn take_ended(&self, record: bool) -> Ended {
        std::mem::replace(&mut self.0.lock().ended, record.then(Ended::new)).unwrap_or_default()
    }

    /// The names that `client` subscribes to, if they have changed since `version`, which is then updated. Start with 0.
    pub(crate) fn changed(&self, client: ClientId, version: &mut u64) -> Option<Vec<Arc<str>>> {
        let state = self.0.lock();
        let names = state.clients.get(&client);
        let current = names.map_or(0, |names| names.version);
        (std::mem::replace(version, current) != current)
            .then(|| names.into_iter().flat_map(|names| names.streams.keys().cloned()).collect())
    }
}

impl Drop for Behind {
    fn drop(&mut self) {
        if let Entry::Occupied(mut streams) = self.subscribers.0.lock().behind.entry(self.client) {
            *streams.get_mut() -= 1;
            if *streams.get() == 0 {
                streams.remove();
            }
        }
    }
}

impl Drop for Subscribed {
    fn drop(&mut self) {
        let State { changes, clients, ended, .. } = &mut *self.subscribers.0.lock();
        let Some(names) = clients.get_mut(&self.client) else { return };
        let Some(streams) = names.streams.get_mut(&self.name) else { return };
        *streams -= 1;
        if *streams == 0 {
            names.streams.remove(&self.name);
            if let Some(ended) = ended.as_mut().filter(|it| it.len() < MAX_ENDED) {
                ended.insert(self.name.clone(), names.node.clone());
            }
            *changes += 1;
            names.version = *changes;
        }
        if names.streams.is_empty() {
            clients.remove(&self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_subscribed_to_until_the_last_stream_of_its_client_drops_it() {
        let (subscribers, client, mut version) = (Arc::new(Subscribers::default()), ClientId(1), 0);
        let _other = subscribers.add(ClientId(2), "two", "cart.shop".into());
        assert_eq!(subscribers.changed(client, &mut version), None);
        let [first, second] = [(); 2].map(|()| subscribers.add(client, "one", "checkout.shop".into()));
        assert_eq!(subscribers.changed(client, &mut version), Some(vec!["checkout.shop".into()]));
        drop(first);
        assert_eq!(subscribers.changed(client, &mut version), None);
        drop(second);
        assert_eq!(subscribers.changed(client, &mut version), Some(Vec::new()));
    }
}
