//! A hash of every message of a history, with its time. Two runs of one history must have the same.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use portolan_federation::net::BoxStream;
use tokio_util::io::{InspectReader, InspectWriter};

thread_local! {
    static TRANSCRIPT: RefCell<DefaultHasher> = RefCell::default();
}

pub fn add(message: impl Hash) {
    TRANSCRIPT.with_borrow_mut(|hasher| (turmoil::sim_elapsed(), message).hash(hasher));
}

/// Adds both directions of a connection. ring draws TLS keys from the kernel, so encrypted bytes count by their length.
pub fn follow(stream: BoxStream, is_encrypted: bool) -> BoxStream {
    let inspect = move |bytes: &[u8]| if is_encrypted { add(bytes.len()) } else { add(bytes) };
    Box::new(InspectWriter::new(InspectReader::new(stream, inspect), inspect))
}

pub fn hash() -> u64 {
    TRANSCRIPT.with_borrow(DefaultHasher::finish)
}
