//! Which streams a peer may have heard of, told from the bytes that left for it. Pure.
//!
//! h2 does not say when a request leaves. Streams are opened in the order of their ids (RFC 9113, 5.1.1), so that one number
//! tells it for all. Nothing but the heads of frames is looked at.

/// What a client says before its first frame, in bytes (RFC 9113, 3.4).
const PREFACE: usize = 24;
/// A frame's length, type, flags and stream, in bytes (RFC 9113, 4.1).
const HEAD: usize = 9;

/// How far a client's side of a connection has come.
#[derive(Debug)]
pub(super) struct Sent {
    /// Bytes before the next head.
    ahead: usize,
    head: [u8; HEAD],
    filled: usize,
    last_stream: u32,
}

impl Sent {
    pub(super) fn new() -> Self {
        Self { ahead: PREFACE, head: [0; HEAD], filled: 0, last_stream: 0 }
    }

    /// These bytes left next.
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

    /// The highest id that has left; 0 before the first.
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
