//! Large messages in parts. Policy shares its connection with gossip and Raft's heartbeats, and a message of megabytes
//! would hold them up for seconds on a slow link. So the sender waits for each part to be acknowledged, and sizes the
//! next one to occupy the link for half a heartbeat.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_topology::names::ClusterName;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The size of the first part. Smaller messages are sent whole.
pub(super) const FIRST_PART: usize = 32 << 10;
const SMALLEST_PART: usize = 4 << 10;
const LARGEST_PART: usize = 256 << 10;
/// The largest message that is reassembled.
const LARGEST_MESSAGE: usize = 8 << 20;
/// How many incomplete messages are kept per cluster, with how many bytes in all, and for how long.
const INCOMPLETE: usize = 16;
const INCOMPLETE_BYTES: usize = 32 << 20;
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// Where a part belongs.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Part {
    /// The hash of the whole message, so that a repeated message resumes where it was interrupted.
    pub(super) message: u64,
    pub(super) length: usize,
    pub(super) offset: usize,
}

/// The size of the next part, after one of `size` bytes took `elapsed` on a link whose idle round trip is `round_trip`.
pub(super) fn next_size(size: usize, elapsed: Duration, round_trip: Duration, heartbeat: Duration) -> usize {
    // A heartbeat is at least three round trips. A longer measurement was disturbed and would overstate the bandwidth.
    let on_the_wire = elapsed.saturating_sub(round_trip.min(heartbeat / 3)).max(Duration::from_millis(1));
    let growth = (heartbeat / 2).div_duration_f64(on_the_wire).min(4.0);
    ((size as f64 * growth) as usize).clamp(SMALLEST_PART, LARGEST_PART)
}

/// The result of adding a part.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    Whole(Vec<u8>),
    /// The sender continues at this offset.
    UpTo(usize),
    TooLarge,
}

/// The bytes of a message so far, and when the last ones came.
type Incomplete = (Vec<u8>, Instant);

/// The messages that are still arriving.
#[derive(Default)]
pub(super) struct Reassembly(Mutex<BTreeMap<ClusterName, BTreeMap<u64, Incomplete>>>);

impl Reassembly {
    pub(super) fn add(&self, from: &ClusterName, part: Part, bytes: &[u8]) -> Received {
        if part.length > LARGEST_MESSAGE {
            return Received::TooLarge;
        }
        let mut all = self.0.lock();
        all.values_mut().for_each(|messages| messages.retain(|_, (_, at)| at.elapsed() < ABANDONED_AFTER));
        let messages = all.entry(from.clone()).or_default();
        let (mut message, _) = messages.remove(&part.message).unwrap_or_else(|| (Vec::new(), Instant::now()));
        if part.offset == message.len() {
            message.extend_from_slice(bytes);
        }
        if message.len() >= part.length {
            return Received::Whole(message);
        }
        let bytes = |messages: &BTreeMap<u64, Incomplete>| messages.values().map(|(held, _)| held.len()).sum::<usize>();
        while (messages.len() >= INCOMPLETE || bytes(messages) + message.len() > INCOMPLETE_BYTES)
            && let Some(oldest) = messages.iter().min_by_key(|(_, (_, at))| *at).map(|(hash, _)| *hash)
        {
            messages.remove(&oldest);
        }
        let received = message.len();
        messages.insert(part.message, (message, Instant::now()));
        Received::UpTo(received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_message_resumes_after_an_interruption_until_it_is_abandoned() {
        let (parts, from) = (Reassembly::default(), "a".parse().unwrap());
        let add = |offset, bytes| parts.add(&from, Part { message: 7, length: 4, offset }, bytes);
        assert_eq!(add(0, b"ab"), Received::UpTo(2));
        assert_eq!(add(0, b"ab"), Received::UpTo(2));
        assert_eq!(add(2, b"cd"), Received::Whole(b"abcd".to_vec()));
        assert_eq!(add(0, b"ab"), Received::UpTo(2));
        tokio::time::advance(ABANDONED_AFTER).await;
        assert_eq!(add(2, b"cd"), Received::UpTo(0));
    }

    #[tokio::test]
    async fn one_cluster_cannot_hold_unbounded_memory() {
        let (parts, from) = (Reassembly::default(), "a".parse().unwrap());
        assert_eq!(parts.add(&from, Part { message: 0, length: usize::MAX, offset: 0 }, b"a"), Received::TooLarge);
        for message in 0..100 {
            parts.add(&from, Part { message, length: 2, offset: 0 }, b"a");
        }
        assert_eq!(parts.0.lock()[&from].len(), INCOMPLETE);
        for message in 100..110 {
            parts.add(&from, Part { message, length: LARGEST_MESSAGE, offset: 0 }, &vec![0; 4 << 20]);
        }
        assert_eq!(parts.0.lock()[&from].values().map(|(held, _)| held.len()).sum::<usize>(), INCOMPLETE_BYTES);
    }
}
