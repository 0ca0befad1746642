//! The log and the history stay bounded.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_write_that_changes_nothing_appends_nothing() {
    let (_group, nodes, leader) = three().await;
    let written = revision(&nodes[3].write(command("x", 10)).await.unwrap());
    let before = last_index(&nodes[leader]);
    for node in &nodes {
        assert_eq!(node.write(command("x", 10)).await.unwrap(), Outcome::Unchanged { revision: written });
        let stale = Command { expected_revision: Some(written + 1), ..command("x", 20) };
        assert!(matches!(node.write(stale).await.unwrap(), Outcome::Conflict { .. }));
    }
    assert_eq!(last_index(&nodes[leader]), before);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_behind_does_not_take_a_change_for_unchanged() {
    let (group, nodes, leader) = three().await;
    nodes[3].write(command("x", 10)).await.unwrap();
    group.wires.cut.lock().insert("d".to_owned());
    nodes[leader].write(command("x", 20)).await.unwrap();
    group.wires.cut.lock().clear();
    assert!(matches!(nodes[3].write(command("x", 10)).await.unwrap(), Outcome::Applied { .. }));
}

#[tokio::test(start_paused = true)]
async fn large_edits_are_compacted_by_size_even_while_a_member_is_down() {
    let mut group = Group::of(&[("a", true), ("b", false)]);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    group.crash("b").await;
    for percent in 1..=24 {
        nodes[0].write(large_command("x", percent, 1 << 20)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let store = &group.stores["a"];
    assert!(store.bytes("log/") < 10 << 20, "the log has {} bytes", store.bytes("log/"));
    assert!(store.bytes("snapshot") < 18 << 20, "the snapshot has {} bytes", store.bytes("snapshot"));
}
