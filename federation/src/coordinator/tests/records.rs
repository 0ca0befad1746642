//! Gossiped records: limits, restarts, and what release 0.1.0 reads of the messages and files that carry them.

use bytes::Bytes;
use prost::Message;

use super::*;
use crate::disk::Disk;
use crate::exchange::{Entries, MAX_RECORD, MAX_RECORD_KEY};
use crate::gossip::state::{GossipState, Incoming};
use crate::gossip::value;
use crate::proto::follow_response::Frame;

const SETTLE: Duration = Duration::from_secs(3);

fn entries(all: &[(&str, usize)]) -> Entries {
    all.iter().map(|(key, len)| ((*key).to_owned(), Bytes::from(vec![0xff; *len]))).collect()
}

fn gossip(replica: &Replica, entries: Entries) {
    replica.shared.replicas.exchange.gossip("topic", entries);
}

/// The records of cluster `b`, as `replica` has them.
fn of_b(replica: &Replica) -> Entries {
    let records = replica.shared.replicas.exchange.records().borrow().clone();
    records.get(&name("b"), "topic").map(|entries| Entries::clone(entries)).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn a_record_that_is_too_large_is_left_out_and_the_others_arrive() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1)]);
    simulation.start_all();
    let (a, b) = (&simulation.running["a"], &simulation.running["b"]);
    let (longest, too_long) = ("k".repeat(MAX_RECORD_KEY), "k".repeat(MAX_RECORD_KEY + 1));
    gossip(b, entries(&[("grows", 1), (&longest, MAX_RECORD), (&too_long, 1)]));
    sleep(SETTLE).await;
    assert_eq!(of_b(a), entries(&[("grows", 1), (&longest, MAX_RECORD)]));
    gossip(b, entries(&[("grows", MAX_RECORD + 1), ("empty", 0)]));
    sleep(SETTLE).await;
    assert_eq!(of_b(a), entries(&[("empty", 0)]));
    simulation.check_for(Duration::from_secs(20), "with records").await;
}

#[tokio::test(start_paused = true)]
async fn records_are_read_from_disk_and_end_with_their_publisher() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1)]);
    simulation.start_all();
    gossip(&simulation.running["b"], entries(&[("key", 3)]));
    sleep(SETTLE).await;
    simulation.stop("b");
    simulation.start("a");
    assert_eq!(of_b(&simulation.running["a"]), entries(&[("key", 3)]));
    // It has no records now, as after a downgrade.
    simulation.start("b");
    sleep(SETTLE).await;
    assert_eq!(of_b(&simulation.running["a"]), Entries::new());
}

/// Reads values as release 0.1.0 does. It discards a file, and distrusts a frame, that has a key of any other kind.
fn read_as_released(values: Vec<proto::StoredFact>) -> GossipState {
    let mut gossip = GossipState::default();
    for proto::StoredFact { key, value: raw } in values {
        let kind = key.split('/').next().unwrap();
        assert!(["fact", "demand", "ports", "about", "inventory"].contains(&kind), "{key}");
        gossip.apply(Incoming { key: key.parse().unwrap(), value: value::decode(&raw).unwrap(), raw });
    }
    gossip
}

#[tokio::test(start_paused = true)]
async fn the_first_release_finds_files_and_frames_with_records_complete() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1)]);
    simulation.cluster("a").replicas = vec!["0", "1"];
    simulation.start_all();
    gossip(&simulation.running["b"], entries(&[("key", 3)]));
    sleep(SETTLE).await;

    let file = simulation.clusters["a"].disk.read("facts/b").unwrap().unwrap();
    let file = proto::StoredFacts::decode(file.as_slice()).unwrap();
    assert_eq!((file.format, file.records.len()), (1, 1));
    assert!(read_as_released(file.facts).complete());

    let (outbox, mut batches) = mpsc::channel(256);
    let follows = ReplicaEvent::Follows { node: "1".parse().unwrap(), id: 1, outbox };
    simulation.running["a"].nodes.send(follows).await.unwrap();
    let Frame::Facts(frame) = batches.recv().await.unwrap().remove(0) else { panic!("facts come first") };
    assert_eq!((frame.whole, frame.records.len()), (true, 1));
    assert!(read_as_released(frame.facts).complete());
}
