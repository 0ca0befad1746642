//! The keys that identify endpoints under hashing in place of their addresses (gRFC A76).

use std::collections::HashMap;
use std::net::SocketAddr;

use xxhash_rust::xxh64::xxh64;

use crate::xds::model::{Assignment, HASH_KEY};

/// The hash of the key of each endpoint that has one.
pub(super) type HashKeys = HashMap<SocketAddr, u64>;

pub(super) fn of(assignment: &Assignment) -> HashKeys {
    let mut keys = HashKeys::new();
    for (name, addresses) in &assignment.shards {
        if let Some(key) = name.strip_prefix(HASH_KEY) {
            keys.extend(addresses.iter().map(|address| (*address, xxh64(key.as_bytes(), 0))));
        }
    }
    keys
}
