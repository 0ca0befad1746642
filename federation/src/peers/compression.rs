//! Compresses gossip messages. chitchat compresses its deltas but not its digests, which are most of the traffic in a large
//! federation. Pure.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::budget::GOSSIP_FRAME;
use crate::proto::gossip_frame::Frame;

/// The sizes that are worth it: from the digest of about a dozen clusters, to messages that are mostly a delta.
const SIZES: RangeInclusive<usize> = 1024..=32 * 1024;

/// The smaller of the two frames for `message`.
pub(crate) fn frame(message: Bytes) -> Frame {
    let compressed = SIZES.contains(&message.len()).then(|| zstd::bulk::compress(&message, 1).ok()).flatten();
    match compressed.filter(|compressed| compressed.len() < message.len()) {
        Some(compressed) => Frame::CompressedGossip(compressed.into()),
        None => Frame::Gossip(message),
    }
}

/// The message, unless it is malformed or larger than a frame may be.
pub(super) fn decompress(compressed: &[u8]) -> Option<Bytes> {
    let size = zstd::zstd_safe::get_frame_content_size(compressed).ok()??;
    let size = usize::try_from(size).ok().filter(|size| *size <= GOSSIP_FRAME)?;
    zstd::bulk::decompress(compressed, size).ok().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_cannot_expand_beyond_the_limit_of_a_frame() {
        let message = Bytes::from(vec![7; 2000]);
        let Frame::CompressedGossip(compressed) = frame(message.clone()) else { panic!("it was not compressed") };
        assert_eq!(decompress(&compressed), Some(message));
        for (size, accepted) in [(GOSSIP_FRAME, true), (GOSSIP_FRAME + 1, false)] {
            assert_eq!(decompress(&zstd::bulk::compress(&vec![7; size], 1).unwrap()).is_some(), accepted);
        }
        assert_eq!(decompress(b"not zstd"), None);
    }
}
