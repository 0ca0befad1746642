//! chitchat's transport: its messages travel on the streams of the peer port.
//!
//! chitchat identifies members by socket address. Each cluster gets a stable synthetic one: with real addresses, a
//! cluster whose address changes would become a new member.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatId, ChitchatMessage, Deserializable, Serializable};
use portolan_topology::names::ClusterName;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_128;

use super::digest::{self, Filter};
use crate::peers::Shared;
use crate::tls::Refusal;

/// A delta of this size was probably truncated. chitchat's limit is 64 KB, less the digest and up to 16 KB that it has not
/// compressed yet.
const FULL_DELTA: usize = 32 * 1024;

/// The synthetic address of a cluster: unique-local IPv6 with 120 bits of the name's hash.
pub(super) fn address_of(cluster: &ClusterName) -> SocketAddr {
    let mut octets = xxh3_128(cluster.as_str().as_bytes()).to_be_bytes();
    octets[0] = 0xfd;
    SocketAddr::new(IpAddr::V6(Ipv6Addr::from(octets)), 1)
}

/// Messages from peers, with their senders. Outlives a chitchat instance.
pub(super) type Inbox = Arc<Mutex<mpsc::Receiver<(ClusterName, Bytes)>>>;

/// What the transport observes in received messages, until the run's [`Node`](super::node::Node) takes it.
#[derive(Debug, Default)]
pub(super) struct Observed {
    /// The highest version of each generation that a peer's digest announced.
    pub(super) announced: BTreeMap<ChitchatId, u64>,
    /// The peers whose delta was full, and which therefore have more to send.
    pub(super) has_more: BTreeSet<ClusterName>,
}

/// The peer port as the transport of one run.
#[derive(Clone)]
pub(super) struct PeerTransport {
    pub(super) shared: Arc<Shared>,
    pub(super) inbox: Inbox,
    pub(super) observed: Arc<parking_lot::Mutex<Observed>>,
    /// `None` only in tests, which then gossip as release 0.1.0 does.
    pub(super) filter: Option<Filter>,
}

#[async_trait]
impl Transport for PeerTransport {
    async fn open(&self, _address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Socket for PeerTransport {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let topology = self.shared.topology.borrow().clone();
        // An error would stop chitchat, so a message to a peer that is unreachable or has left the topology is dropped.
        if let Some(cluster) = topology.clusters().find(|cluster| address_of(&cluster.name) == to) {
            let bytes = self.encode(to, message)?;
            self.shared.links.send(&cluster.name, &bytes);
        }
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        let mut inbox = self.inbox.clone().lock_owned().await;
        loop {
            let (cluster, bytes) = inbox.recv().await.ok_or_else(|| anyhow::anyhow!("shutting down"))?;
            let decoded = decode(&cluster, &bytes, &mut self.observed.lock(), self.filter.as_mut());
            match decoded {
                Ok(message) => return Ok((address_of(&cluster), message)),
                Err(error) => self.malformed(&cluster, &error.to_string()),
            }
        }
    }
}

impl PeerTransport {
    fn encode(&mut self, to: SocketAddr, mut message: ChitchatMessage) -> anyhow::Result<Bytes> {
        if let ChitchatMessage::Syn { digest, .. } | ChitchatMessage::SynAck { digest, .. } = &mut message
            && let Some(filter) = &mut self.filter
        {
            let mut entries = digest::read(digest)?;
            filter.outgoing(to, &mut entries);
            *digest = digest::write(&entries)?;
        }
        Ok(message.serialize_to_vec().into())
    }

    fn malformed(&self, cluster: &ClusterName, why: &str) {
        let why = format!("a malformed gossip message from `{cluster}`: {why}");
        self.shared.refusals.refuse(address_of(cluster).ip(), Refusal::Malformed, &why);
    }
}

fn decode(
    from: &ClusterName,
    mut bytes: &[u8],
    observed: &mut Observed,
    mut filter: Option<&mut Filter>,
) -> anyhow::Result<ChitchatMessage> {
    let mut message = ChitchatMessage::deserialize(&mut bytes)?;
    anyhow::ensure!(bytes.is_empty(), "trailing bytes");
    if let ChitchatMessage::SynAck { delta, .. } | ChitchatMessage::Ack { delta } = &message {
        let full = delta.serialized_len() >= FULL_DELTA;
        observed.has_more.extend(full.then(|| from.clone()));
        filter.iter_mut().for_each(|filter| filter.received_delta(address_of(from), full));
    }
    if let ChitchatMessage::Syn { digest, .. } | ChitchatMessage::SynAck { digest, .. } = &mut message {
        let mut entries = digest::read(digest)?;
        if let Some(filter) = filter {
            filter.incoming(address_of(from), &mut entries);
            filter.decline_repeats(address_of(from), &mut entries, Instant::now());
            *digest = digest::write(&entries)?;
        }
        for (id, version) in digest::versions(entries) {
            let announced = observed.announced.entry(id).or_default();
            *announced = version.max(*announced);
        }
    }
    Ok(message)
}

/// Decodes a message of any content. A digest must survive the filter's rewriting.
#[cfg(any(test, feature = "fuzz"))]
pub(crate) fn fuzz_message(bytes: &[u8]) {
    let from = ClusterName::new("b").expect("it is a name");
    let message = decode(&from, bytes, &mut Observed::default(), Some(&mut Filter::default()));
    if let Ok(ChitchatMessage::Syn { digest, .. } | ChitchatMessage::SynAck { digest, .. }) = message {
        digest::read(&digest).expect("the rewritten digest is readable");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_stable_and_differ() {
        let address = |name: &str| address_of(&ClusterName::new(name).unwrap());
        assert_eq!(address("use1-a"), address("use1-a"));
        let all: std::collections::BTreeSet<_> = (0..1000).map(|n| address(&format!("c{n}"))).collect();
        assert_eq!(all.len(), 1000);
    }
}
