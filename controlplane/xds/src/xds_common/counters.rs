//! What the xDS server counts, for `/metrics`.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::Serialize;

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// Counters since the start.
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[$doc])* pub(crate) $name: AtomicU64,)*
        }

        /// The counters at one moment.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
        #[serde(rename_all = "camelCase")]
        pub struct Counts {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counters {
            /// Reads the current values.
            #[must_use]
            pub fn read(&self) -> Counts {
                Counts { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Streams whose first request identified the node.
    streams,
    /// Refused streams, including LRS: no node, no request for a minute, too many names, no locality in the topology,
    /// no valid token, an exceeded memory budget, compressed requests, polling, or an unknown method.
    refused_streams,
    /// Requests received.
    requests,
    /// Responses handed to the transport.
    responses,
    /// Responses that clients accepted.
    acks,
    /// Responses that clients NACKed.
    nacks,
    /// Requests whose nonce was outdated or never issued.
    stale_requests,
    /// Requests ignored because of their type.
    unknown_types,
    /// Streams that ended because of a malformed or oversized message.
    bad_frames,
    /// Streams closed because their client did not read.
    stalled_streams,
}

pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
