//! chitchat's digests, in a form that can be read and edited. chitchat keeps their fields private, but not their encoding.

use std::collections::BTreeMap;

use chitchat::{ChitchatId, Deserializable, Serializable};

/// How much of one generation's state the sender of a digest has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) heartbeat: u64,
    pub(super) last_gc_version: u64,
    pub(super) max_version: u64,
}

/// An entry for each generation: one run of one cluster's publisher.
pub(super) type Digest = BTreeMap<ChitchatId, Entry>;

/// Reads chitchat's digest.
pub(super) fn read(digest: &impl Serializable) -> anyhow::Result<Digest> {
    let bytes = digest.serialize_to_vec();
    let rest = &mut bytes.as_slice();
    let entries = (0..u16::deserialize(rest)?).map(|_| {
        let id = ChitchatId::deserialize(rest)?;
        let mut next = || u64::deserialize(rest);
        Ok((id, Entry { heartbeat: next()?, last_gc_version: next()?, max_version: next()? }))
    });
    entries.collect()
}
