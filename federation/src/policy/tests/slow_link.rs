//! Large writes and snapshots on links of 2 Mbit/s with a round trip of 150 ms.

use super::*;

const RATE: u32 = 250_000;
const SLOW: Option<(u32, Duration)> = Some((RATE, Duration::from_millis(150)));
/// The largest write that the admin API accepts.
const LARGEST: usize = 2 << 20;

fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / f64::from(RATE))
}

#[tokio::test(start_paused = true)]
async fn the_largest_write_reaches_every_member_without_an_election() {
    let (group, nodes, leader) = three().await;
    let before = term(&nodes[leader]);
    *group.wires.speed.lock() = SLOW;
    let everywhere = async {
        nodes[leader].write(large_command("large", 10, LARGEST)).await.unwrap();
        for node in &nodes {
            has(node, "Drain/large").await;
        }
    };
    timeout(3 * transfer_time(LARGEST), everywhere).await.expect("too slow");
    assert!(nodes.iter().all(|node| term(node) == before));
}

#[tokio::test(start_paused = true)]
async fn the_largest_write_is_forwarded_to_the_leader_while_small_ones_go_on() {
    let (group, nodes, leader) = three().await;
    *group.wires.speed.lock() = SLOW;
    let large = timeout(2 * 3 * transfer_time(LARGEST), nodes[3].write(large_command("large", 10, LARGEST)));
    let small = async {
        for percent in 1..=5 {
            nodes[leader].write(command("small", percent)).await.unwrap();
            tokio::time::sleep(Duration::from_secs(4)).await;
        }
    };
    let (written, ()) = tokio::join!(large, small);
    assert!(matches!(written.expect("too slow").unwrap(), Outcome::Applied { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_reaches_a_voter_without_an_election() {
    let (group, nodes, leader) = three().await;
    let (follower, before) = ((leader + 1) % 3, term(&nodes[leader]));
    group.wires.cut.lock().insert(NAMES[follower].to_owned());
    nodes[leader].write(large_command("large", 10, LARGEST)).await.unwrap();
    compact(&nodes[leader]).await;
    *group.wires.speed.lock() = SLOW;
    group.wires.cut.lock().clear();
    let size = group.stores[NAMES[leader]].bytes("snapshot");
    assert!(size > LARGEST);
    timeout(3 * transfer_time(size), has(&nodes[follower], "Drain/large")).await.expect("too slow");
    assert!(nodes.iter().all(|node| term(node) == before));
}
