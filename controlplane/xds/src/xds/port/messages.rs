//! Reassembles gRPC messages from DATA frames, and validates them before a service decodes them. Pure.

use bytes::{Bytes, BytesMut};
use prost::Message;
use tonic::Status;

/// The size of the message prefix: a compression flag and a length.
pub(in crate::xds) const HEAD: usize = 5;
/// The largest message, in bytes: room for all the names that a stream may have, and an Envoy's node.
const MAX_BYTES: usize = 4 << 20;

/// Why a message is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(in crate::xds) enum BadMessage {
    #[error("a message of {0} bytes exceeds the limit of {MAX_BYTES}")]
    TooLarge(usize),
    #[error("the frame is not an uncompressed protobuf message")]
    Malformed,
    #[error("the stream ended in the middle of a message")]
    Truncated,
}

impl From<BadMessage> for Status {
    fn from(bad: BadMessage) -> Self {
        match bad {
            BadMessage::TooLarge(_) => Self::resource_exhausted(bad.to_string()),
            BadMessage::Malformed | BadMessage::Truncated => Self::internal(bad.to_string()),
        }
    }
}

/// The bytes received on one stream that have not been returned as messages yet.
#[derive(Debug, Default)]
pub(in crate::xds) struct Messages {
    unread: Bytes,
}

impl Messages {
    /// How many bytes it holds.
    pub(super) fn held(&self) -> usize {
        self.unread.len()
    }

    /// Appends received bytes.
    pub(in crate::xds) fn push(&mut self, piece: Bytes) {
        if self.unread.is_empty() {
            self.unread = piece;
        } else {
            // Copied once; from then on the buffer is ours alone, and grows in place.
            let mut joined = BytesMut::from(std::mem::take(&mut self.unread));
            joined.extend_from_slice(&piece);
            self.unread = joined.freeze();
        }
    }

    /// The next complete message, including its prefix. An oversized message is rejected as soon as its prefix arrives.
    pub(in crate::xds) fn next(&mut self) -> Result<Option<Bytes>, BadMessage> {
        let Some((&[compressed, ref length @ ..], rest)) = self.unread.split_first_chunk::<HEAD>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if compressed != 0 {
            return Err(BadMessage::Malformed);
        }
        if length > MAX_BYTES {
            return Err(BadMessage::TooLarge(length));
        }
        let Some(message) = rest.get(..length) else { return Ok(None) };
        // Decoding as an empty message skips every field, which checks only the wire format.
        <()>::decode(message).map_err(|_| BadMessage::Malformed)?;
        Ok(Some(self.unread.split_to(HEAD + length)))
    }

    /// Checks that the stream did not end in the middle of a message.
    pub(in crate::xds) fn end(&self) -> Result<(), BadMessage> {
        if self.unread.is_empty() { Ok(()) } else { Err(BadMessage::Truncated) }
    }
}
