//! The entry points of the fuzz targets, and valid samples for each. A seeded test calls them with mutated samples.
//!
//! Each entry point accepts any bytes, and panics only on a bug. For messages and records, the first byte selects the kind.

use std::sync::{Arc, LazyLock};

use portolan_topology::document::{self, Fields};
use portolan_topology::policy::document::parse_extended;
use portolan_topology::topology::Topology;

use crate::{coordinator, policy};

const TOPOLOGY: &str = "apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
    - name: east
      zones: &zones [east-1, east-2]
      clusters:
        - {name: a, zones: *zones, controlPlane: {address: 'a.example:7443', voter: true, config: true}}
    - name: west
      zones: [west-1]
      clusters:
        - {name: b, controlPlane: {address: 192.0.2.1}}
  links:
    - {between: [east, west], rtt: 60ms}
";

const POLICY: &str = "apiVersion: portolan.dev/v1alpha1
kind: TrafficPolicy
metadata: {name: cart, namespace: shop}
spec:
  targetRefs: [{kind: Service, name: cart}]
  timeout: 1s
  capacity: {requestsPerSecond: 5}
  pathHealth: Observe
---
apiVersion: portolan.dev/v1alpha1
kind: Drain
metadata: {name: east}
spec:
  scope: {region: east}
  percent: 50
  over: 5m
  reason: |
    two
    lines
";

fn topology() -> Arc<Topology> {
    static PARSED: LazyLock<Arc<Topology>> =
        LazyLock::new(|| Arc::new(Topology::parse("topology", TOPOLOGY).expect("the sample is valid").0));
    PARSED.clone()
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime starts").block_on(work)
}

/// Reads `bytes` as a topology and as policy. Errors must be printable, and valid input must survive being written out.
pub fn document(bytes: &[u8]) {
    let Ok(text) = document::decode("input", bytes) else { return };
    for document in document::parse("input", &text).into_iter().flatten() {
        let _ = document.read::<serde_json::Value>(Fields::Any).map_err(|errors| errors.to_string());
    }
    match Topology::parse("input", &text) {
        Ok((read, _)) => {
            let (again, _) = Topology::parse("written", &read.to_yaml()).expect("it is read back");
            // The hash also covers the fields that `Topology` does not hold.
            assert_eq!(Topology { hash: read.hash, ..again }, read);
        }
        Err(errors) => assert!(!errors.to_string().is_empty()),
    }
    let topology = topology();
    match parse_extended("input", &text, Some(&topology)) {
        Ok(objects) => {
            for object in objects.iter().map(|object| objects.extend(object)) {
                let again = parse_extended("written", &object.to_yaml(), Some(&topology)).expect("it is read back");
                assert_eq!(again, object.map(|object| vec![object]));
            }
        }
        Err(errors) => assert!(!errors.to_string().is_empty()),
    }
}

/// Valid inputs of [`document`].
#[must_use]
pub fn document_samples() -> Vec<Vec<u8>> {
    let objects = parse_extended("sample", POLICY, None).expect("the sample is valid");
    let json = objects.iter().map(|object| objects.extend(object).to_json().to_string().into_bytes());
    [TOPOLOGY.into(), POLICY.into()].into_iter().chain(json).collect()
}

/// Decodes and applies a message of another cluster or replica.
pub fn peer_message(bytes: &[u8]) {
    let Some((kind, message)) = bytes.split_first() else { return };
    match kind % 4 {
        0 => crate::gossip::fuzz_message(message),
        1 => block_on(coordinator::fuzz::frames(topology(), message)),
        2 => policy::fuzz::raft_frame(message),
        _ => block_on(policy::fuzz::news(message)),
    }
}

/// Valid inputs of [`peer_message`].
#[must_use]
pub fn peer_message_samples() -> Vec<Vec<u8>> {
    let (cluster, policy) = (block_on(coordinator::fuzz::samples(topology())), policy::fuzz::samples(POLICY));
    with_kinds([cluster.gossip, vec![cluster.frames], policy.frames, policy.news])
}

/// Opens a data directory that holds one record.
pub fn stored_record(bytes: &[u8]) {
    let Some((kind, record)) = bytes.split_first() else { return };
    match usize::from(kind % 6) {
        kind @ 0..3 => block_on(coordinator::fuzz::record(topology(), coordinator::fuzz::RECORDS[kind], record)),
        3 => block_on(policy::fuzz::copy(record)),
        4 => policy::fuzz::snapshot(record),
        _ => policy::fuzz::log_entry(record),
    }
}

/// Valid inputs of [`stored_record`].
#[must_use]
pub fn stored_record_samples() -> Vec<Vec<u8>> {
    let (cluster, policy) = (block_on(coordinator::fuzz::samples(topology())), policy::fuzz::samples(POLICY));
    with_kinds(cluster.records.into_iter().chain([policy.copy, policy.snapshot, policy.entry]).map(|one| vec![one]))
}

/// Prefixes each sample with the index of its group.
fn with_kinds(groups: impl IntoIterator<Item = Vec<Vec<u8>>>) -> Vec<Vec<u8>> {
    let prefixed = |(kind, group): (u8, Vec<Vec<u8>>)| group.into_iter().map(move |one| [vec![kind], one].concat());
    (0..).zip(groups).flat_map(prefixed).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Runs `target` on each sample, and on samples with up to three bytes changed, ranges removed or ranges inserted.
    fn mutate(target: fn(&[u8]), samples: &[Vec<u8>]) {
        samples.iter().for_each(|sample| target(sample));
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..1000 {
            let mut input = samples.choose(&mut rng).unwrap().clone();
            for _ in 0..rng.random_range(1..=3) {
                let at = rng.random_range(0..input.len());
                match rng.random_range(0..4) {
                    0 => input[at] = rng.random(),
                    1 => input[at] ^= 1 << rng.random_range(0..8),
                    2 => drop(input.drain(at..(at + 8).min(input.len() - 1))),
                    _ => {
                        let other = samples.choose(&mut rng).unwrap();
                        let from = rng.random_range(0..other.len());
                        input.splice(at..at, other[from..].iter().take(12).copied());
                    }
                }
            }
            assert!(std::panic::catch_unwind(|| target(&input)).is_ok(), "b\"{}\"", input.escape_ascii());
        }
    }

    #[test]
    fn damaged_documents_are_rejected_or_survive_being_written() {
        mutate(document, &document_samples());
    }

    #[test]
    fn damaged_peer_messages_cause_no_panic() {
        mutate(peer_message, &peer_message_samples());
    }

    #[test]
    fn damaged_records_cause_no_panic() {
        mutate(stored_record, &stored_record_samples());
    }
}
