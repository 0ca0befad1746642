//! A minimal HTTP/2 client (RFC 9113) for the load generator, without I/O.
//!
//! With h2, 5,000 connections take as long to receive a change as the server takes to send it, so the figures would
//! measure the generator. This client reads no headers, and assumes that its few small requests fit the server's
//! flow-control windows. A flow-control error ends the run.

use bytes::BufMut;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// A frame's length, type, flags and stream.
const HEAD: usize = 9;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;

const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW_SIZE: u16 = 4;

/// Flow-control windows, in bytes. A window is replenished when half of it is used.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// A connection whose streams are numbered from 0.
pub(crate) struct Connection {
    /// The bytes of an incomplete frame.
    partial: Vec<u8>,
    /// What is used of the connection's window, and of each stream's.
    used: (u32, Vec<u32>),
}

/// Frames to be written.
#[derive(Default)]
pub(crate) struct Outgoing(pub(crate) Vec<u8>);

impl Outgoing {
    pub(crate) fn data(&mut self, stream: usize, payload: &[u8]) {
        self.frame(DATA, 0, id(stream), payload);
    }

    fn frame(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        self.0.reserve(HEAD + payload.len());
        self.0.put_uint(payload.len() as u64, 3);
        self.0.put_slice(&[kind, flags]);
        self.0.put_u32(id);
        self.0.put_slice(payload);
    }

    fn grant(&mut self, id: u32, window: u32, used: &mut u32, read: u32) {
        *used += read;
        if *used >= window / 2 {
            self.frame(WINDOW_UPDATE, 0, id, &std::mem::take(used).to_be_bytes());
        }
    }
}

fn id(stream: usize) -> u32 {
    u32::try_from(2 * stream + 1).unwrap()
}

fn headers(path: &str) -> Vec<u8> {
    let mut headers = Vec::new();
    for header in [
        [":method", "POST"],
        [":scheme", "http"],
        [":authority", "bench"],
        [":path", path],
        ["content-type", "application/grpc"],
        ["te", "trailers"],
    ] {
        // A literal with incremental indexing, as gRPC clients send (RFC 7541, section 6.2.1).
        headers.push(0x40);
        for text in header {
            headers.put_i8(text.len().try_into().unwrap());
            headers.put_slice(text.as_bytes());
        }
    }
    headers
}

impl Connection {
    /// Opens a connection with these calls, each a path and its first message.
    pub(crate) fn open(calls: &[(&str, &[u8])], out: &mut Outgoing) -> Self {
        out.0.put_slice(PREFACE);
        out.frame(SETTINGS, 0, 0, &[&INITIAL_WINDOW_SIZE.to_be_bytes()[..], &STREAM_WINDOW.to_be_bytes()].concat());
        out.frame(WINDOW_UPDATE, 0, 0, &CONNECTION_WINDOW.to_be_bytes());
        for (stream, (path, first)) in calls.iter().enumerate() {
            out.frame(HEADERS, END_HEADERS, id(stream), &headers(path));
            out.data(stream, first);
        }
        Self { partial: Vec::new(), used: (0, vec![0; calls.len()]) }
    }

    /// Processes received bytes, and passes each stream's data to `take`.
    pub(crate) fn receive(
        &mut self,
        read: &[u8],
        out: &mut Outgoing,
        mut take: impl FnMut(usize, &[u8], &mut Outgoing),
    ) {
        let joined = (!self.partial.is_empty()).then(|| [&self.partial, read].concat());
        let mut rest = joined.as_deref().unwrap_or(read);
        while let Some(&[high, middle, low, kind, flags, ref id @ ..]) = rest.first_chunk::<HEAD>() {
            let (length, id) = (u32::from_be_bytes([0, high, middle, low]), u32::from_be_bytes(*id));
            let Some(frame) = rest.split_off(..HEAD + length as usize) else { break };
            let payload = &frame[HEAD..];
            match (kind, flags) {
                (DATA, 0) => {
                    let stream = id as usize / 2;
                    out.grant(0, CONNECTION_WINDOW, &mut self.used.0, length);
                    out.grant(id, STREAM_WINDOW, &mut self.used.1[stream], length);
                    take(stream, payload, out);
                }
                (SETTINGS, 0) => out.frame(SETTINGS, ACK, 0, &[]),
                (PING, 0) => out.frame(PING, ACK, 0, payload),
                (SETTINGS, ACK) | (HEADERS, END_HEADERS) | (WINDOW_UPDATE, 0) => {}
                _ => panic!("the server ended a stream or a connection: frame {kind}, flags {flags}, {payload:?}"),
            }
        }
        self.partial = rest.to_vec();
    }
}
