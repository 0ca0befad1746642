//! A member that Raft does not reach fetches policy from others.

use super::*;
use crate::disk::MemoryDisk;

impl Source for Seat {
    async fn fetch(&self, body: Vec<u8>, _: Duration) -> io::Result<Vec<u8>> {
        Policy::Seat(self.clone()).answer_fetch(&body).await
    }
}

/// Lets `node` fetch from `source` for five seconds.
async fn fetch(node: &Seat, source: &Seat) {
    let catch_up = Policy::Seat(node.clone()).catch_up(Arc::new(MemoryDisk::default()), || vec![source.clone()]);
    timeout(Duration::from_secs(5), catch_up).await.unwrap_err();
}

fn drains(node: &Seat) -> Vec<String> {
    node.set().borrow().objects.keys().map(|key| key.replace("Drain/", "")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_member_on_a_new_disk_gets_policy_without_a_quorum() {
    let (mut group, nodes, _) = three().await;
    write_at_last(&nodes[2], large_command("large", 10, 100_000)).await;
    for name in ["a", "b"] {
        group.crash(name).await;
    }
    group.stores.remove("a");
    let rebuilt = group.start("a").await;
    fetch(&rebuilt, &nodes[2]).await;
    assert_eq!(machine(&rebuilt), machine(&nodes[2]));
    assert!(Policy::Seat(rebuilt.clone()).progress().unjoined);
    assert!(matches!(rebuilt.write(command("here", 10)).await, Err(WriteError::ReadOnly { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_member_on_a_new_disk_gets_policy_although_a_leader_without_a_quorum_sends_heartbeats() {
    let (mut group, nodes, leader) = three().await;
    write_at_last(&nodes[leader], command("ours", 10)).await;
    let [down, wiped] = [1, 2].map(|offset| NAMES[(leader + offset) % 3]);
    group.crash(down).await;
    group.crash(wiped).await;
    group.stores.remove(wiped);
    let rebuilt = group.start(wiped).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(rebuilt.instance().metrics().last_log_index.is_some(), "the leader reaches it");
    fetch(&rebuilt, &nodes[leader]).await;
    assert_eq!(drains(&rebuilt), ["ours"]);
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_hears_no_leader_fetches_and_never_goes_back() {
    let (group, nodes, leader) = three().await;
    let stale = (leader + 1) % 3;
    write_at_last(&nodes[3], command("first", 10)).await;
    group.wires.cut.lock().insert("d".to_owned());
    write_at_last(&nodes[stale], command("second", 10)).await;
    group.wires.cut.lock().insert(NAMES[stale].to_owned());
    write_at_last(&nodes[leader], command("third", 10)).await;
    for source in [leader, stale] {
        fetch(&nodes[3], &nodes[source]).await;
        assert_eq!(machine(&nodes[3]), machine(&nodes[leader]));
    }
    group.wires.cut.lock().clear();
    write_at_last(&nodes[3], command("fourth", 10)).await;
    assert_eq!(machine(&nodes[3]), machine(&nodes[leader]));
    assert!(nodes[3].outputs.fetched.borrow().is_none());
}

#[tokio::test(start_paused = true)]
async fn policy_of_another_group_is_taken_only_if_that_replaced_ours() {
    let (group, nodes, _) = three().await;
    let mut other = Group { seed: 100, ..Group::of(&[("a", true)]) };
    let stranger = other.start("a").await;
    write_at_last(&nodes[3], command("ours", 10)).await;
    has(&nodes[0], "Drain/ours").await;
    for percent in 1..20 {
        write_at_last(&stranger, command("theirs", percent)).await;
    }
    group.wires.cut.lock().insert("d".to_owned());
    fetch(&nodes[3], &stranger).await;
    assert_eq!(drains(&nodes[3]), ["ours"]);

    Policy::Seat(nodes[0].clone()).recover(Some(Arc::default()), false).await.unwrap();
    write_at_last(&nodes[0], command("restored", 10)).await;
    fetch(&nodes[3], &nodes[0]).await;
    assert_eq!(drains(&nodes[3]), ["restored"]);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_rolled_back_does_not_replace_writes_that_it_has_lost() {
    let mut group = Group::of(&[("a", true), ("d", false)]);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[1], command("first", 10)).await;
    let volume = group.stores["a"].snapshot();
    write_at_last(&nodes[1], command("lost", 10)).await;
    group.wires.cut.lock().insert("d".to_owned());
    group.crash("a").await;
    group.stores.insert("a".to_owned(), volume);
    let forked = group.start("a").await;
    for percent in 1..5 {
        write_at_last(&forked, command("fork", percent)).await;
    }
    fetch(&nodes[1], &forked).await;
    assert_eq!(drains(&nodes[1]), ["first", "lost"]);
}

#[test]
fn without_a_voter_only_writers_with_the_newest_revision_are_asked() {
    let cluster =
        |name: &str, flags: &str| format!("{{name: {name}, controlPlane: {{address: {name}.test, {flags}}}}}");
    let clusters = [("voter", "voter: true"), ("a", "writer: true"), ("b", "writer: true"), ("reader", "")];
    let text = format!(
        "{{apiVersion: portolan.dev/v1alpha1, kind: Topology, metadata: {{name: test}}, \
         spec: {{regions: [{{name: east, zones: [e1], clusters: [{}]}}]}}}}",
        clusters.map(|(name, flags)| cluster(name, flags)).join(", ")
    );
    let topology = portolan_topology::topology::FullTopology::parse("test", &text).unwrap().0;
    let names = clusters.map(|(name, _)| name.parse::<ClusterName>().unwrap());
    for (connected, revisions, own, expected) in [
        (&names[..], [5, 7, 7, 7], 0, &["voter"][..]),
        (&names[1..], [7, 7, 6, 7], 0, &["a"]),
        (&names[1..], [5, 7, 7, 7], 6, &["a", "b"]),
        (&names[1..], [7, 7, 7, 7], 7, &[]),
        (&names[1..], [8, 7, 7, 7], 0, &[]),
    ] {
        let asked = clusters_to_ask(&topology, connected.iter(), &names.iter().zip(revisions).collect(), own);
        assert_eq!(Vec::from_iter(asked.into_iter().map(ClusterName::as_str)), expected, "{revisions:?}, {own}");
    }
}
