//! Changes arrive within 5 seconds at any time after restarts, with state larger than one delta.
//!
//! chitchat drops a dead generation from its digests after 7.5 minutes and forgets it after 15. A removed key becomes a
//! tombstone after 15 to 20 minutes, and the tombstone is collected 15 minutes later.

use rand::seq::IndexedRandom;

use super::*;

/// Stops `b` for two minutes. It learns of its own dead generation two minutes after `a` did, so it also drops it later.
async fn restart_large_cluster(released: &[&str]) -> Simulation {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", LARGE)]);
    released.iter().for_each(|cluster| simulation.cluster(cluster).released = true);
    simulation.start_all();
    simulation.check_for(Duration::ZERO, "at the start").await;
    simulation.stop("b");
    sleep(minutes(2)).await;
    simulation.start("b");
    simulation
}

#[tokio::test(start_paused = true)]
async fn a_replaced_generation_does_not_delay_changes() {
    restart_large_cluster(&[]).await.check_for(minutes(9), "after the restart").await;
}

#[tokio::test(start_paused = true)]
async fn one_upgraded_side_is_enough() {
    for released in ["a", "b"] {
        restart_large_cluster(&[released]).await.check_for(minutes(9), &format!("{released} is not upgraded")).await;
    }
}

/// Also shows that the other tests here have enough state to starve unfiltered gossip.
#[tokio::test(start_paused = true)]
async fn starved_gossip_is_reported_as_lagging() {
    let mut simulation = restart_large_cluster(&["a", "b"]).await;
    sleep(minutes(6)).await;
    let changed = Instant::now();
    assert_eq!(simulation.late().await, [("b", "a")]);
    sleep(Duration::from_secs(2)).await;
    let a = &simulation.running["a"];
    assert_eq!(a.remote.borrow().clusters[&name("b")].liveness, Liveness::Fresh);
    assert!(a.lagging_since("b").is_some_and(|since| since >= changed && since < changed + Duration::from_secs(1)));
    assert_eq!(simulation.running["b"].lagging_since("a"), None);
    sleep(minutes(2)).await;
    simulation.check_for(Duration::ZERO, "after both dropped the dead generation").await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_stays_down_does_not_delay_the_others() {
    for released in ["a", "b"] {
        let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1), ("c", LARGE)]);
        simulation.cluster(released).released = true;
        simulation.start_all();
        simulation.check_for(Duration::ZERO, "at the start").await;
        simulation.stop("c");
        sleep(minutes(2)).await;
        simulation.start("b");
        simulation.check_for(minutes(8), &format!("{released} is not upgraded")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_loop_does_not_delay_a_cluster_that_starts_later() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", LARGE), ("c", 1)]);
    simulation.start("a");
    for _ in 0..20 {
        simulation.start("b");
        sleep(Duration::from_secs(5)).await;
    }
    simulation.start("c");
    simulation.check_for(Duration::ZERO, "after the crash loop").await;
}

/// Each collection of tombstones makes a peer that is still catching up start over.
#[tokio::test(start_paused = true)]
async fn frequent_removals_do_not_keep_a_restarted_cluster_from_catching_up() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 2 * LARGE)]);
    simulation.start_all();
    for _ in 0..100 {
        simulation.change();
        sleep(Duration::from_millis(300)).await;
    }
    for (wait, context) in
        [(minutes(30) - Duration::from_secs(25), "first"), (minutes(5) - Duration::from_secs(12), "second")]
    {
        sleep(wait).await;
        simulation.start("a");
        simulation.check_for(Duration::ZERO, &format!("after the {context} restart")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_cluster_catches_up_with_thirty_deltas() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 8 * LARGE)]);
    simulation.start_all();
    simulation.check_for(Duration::ZERO, "at the start").await;
}

/// `PORTOLAN_TEST_RESTART_SEEDS` sets the number of sequences. Odd seeds leave one cluster on the first release.
#[tokio::test(start_paused = true)]
async fn changes_arrive_after_any_sequence_of_restarts() {
    let seeds = std::env::var("PORTOLAN_TEST_RESTART_SEEDS").map_or(1, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut simulation = Simulation::new(seed, &[("a", LARGE), ("b", LARGE), ("c", 1)]);
        simulation.cluster("a").released = seed % 2 == 1;
        simulation.start_all();
        let (start, mut steps) = (Instant::now(), format!("seed {seed}"));
        while start.elapsed() < minutes(24) {
            let cluster = *["a", "b", "c"].choose(&mut simulation.rng).unwrap();
            let step = *["stop", "start", "start", "wipe and start"].choose(&mut simulation.rng).unwrap();
            simulation.stop(cluster);
            if step == "wipe and start" {
                simulation.cluster(cluster).disk = MemoryDisk::default();
            }
            if step != "stop" {
                simulation.start(cluster);
            }
            steps += &format!(", {step} {cluster} at {} s", start.elapsed().as_secs());
            let wait = *[0, 0, 20, 120, 300].choose(&mut simulation.rng).unwrap();
            simulation.check_for(Duration::from_secs(wait), &steps).await;
        }
        simulation.check_for(minutes(16), &steps).await;
        simulation.start_all();
        simulation.check_for(Duration::ZERO, &steps).await;
    }
}
