//! Determines from the written bytes which streams the peer may have received. Pure.
//!
//! h2 does not report when a request is written. Streams are opened in ID order (RFC 9113, 5.1.1), so the highest
//! written ID covers all of them. Only frame headers are parsed.

/// The length of the client connection preface, in bytes (RFC 9113, 3.4).
const PREFACE: usize = 24;
/// The length of a frame header, in bytes (RFC 9113, 4.1).
const HEAD: usize = 9;

/// The parser state for a connection's outgoing bytes.
#[derive(Debug)]
pub(super) struct Sent {
    /// The bytes to skip before the next frame header.
    ahead: usize,
    head: [u8; HEAD],
    filled: usize,
    last_stream: u32,
}

impl Sent {
    pub(super) fn new() -> Self {
        Self { ahead: PREFACE, head: [0; HEAD], filled: 0, last_stream: 0 }
    }

    /// Consumes the next written bytes.
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while let Some([byte, rest @ ..]) = bytes.get(self.ahead..) {
            self.head[self.filled] = *byte;
            (self.ahead, self.filled, bytes) = (0, (self.filled + 1) % HEAD, rest);
            if self.filled == 0 {
                let [high, middle, low, _, _, stream @ ..] = self.head;
                self.ahead = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.last_stream = self.last_stream.max(u32::from_be_bytes(stream));
            }
        }
        self.ahead -= bytes.len();
    }

    /// The highest stream ID written, or 0 if there is none.
    pub(super) fn last_stream(&self) -> u32 {
        self.last_stream
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_stream_has_left_with_the_head_of_its_first_frame_however_the_bytes_are_cut(
            frames in vec((prop_oneof![0u32..12, 0u32..300, Just(70_000)], 0u32..1 << 31), 0..6),
            piece in prop_oneof![1usize..12, 1usize..1000],
        ) {
            let (mut bytes, mut heads) = (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), vec![(0, 0)]);
            for (length, stream) in frames {
                bytes.extend([&length.to_be_bytes()[1..], &[1, 4], &stream.to_be_bytes()].concat());
                heads.push((bytes.len(), stream));
                bytes.extend(vec![0xff; length as usize]);
            }
            let (mut sent, mut left) = (Sent::new(), 0);
            for piece in bytes.chunks(piece) {
                sent.push(piece);
                left += piece.len();
                let whole = heads.iter().filter(|(end, _)| *end <= left).map(|(_, stream)| *stream);
                prop_assert_eq!(Some(sent.last_stream()), whole.max());
            }
        }
    }
}
