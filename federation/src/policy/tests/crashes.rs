//! A crash between every two storage operations of a member.

use super::*;

/// Runs writes, a snapshot install and a compaction while the store of the leader, or of the follower that installs the
/// snapshot, dies after `operations`. Then restarts that member and checks it. Returns whether the limit was reached.
async fn crash_after(operations: usize, of_leader: bool, power_cut: bool) -> bool {
    let (mut group, mut nodes, leader) = three().await;
    let follower = (leader + 1) % 3;
    let victim = if of_leader { leader } else { follower };
    let (store, seat) = (Arc::clone(&group.stores[NAMES[victim]]), nodes[victim].instance().seat);
    write_at_last(&nodes[follower], command("first", 10)).await;
    store.fail_after(Some(operations));

    group.wires.cut.lock().insert(NAMES[follower].to_owned());
    let mut acknowledged = vec!["first"];
    if nodes[3].write(command("missed", 10)).await.is_ok() {
        acknowledged.push("missed");
    }
    compact(&nodes[leader]).await;
    group.wires.cut.lock().clear();
    tokio::time::sleep(Duration::from_secs(3)).await;
    write_at_last(&nodes[3], command("last", 10)).await;
    acknowledged.push("last");
    // The write can commit without the follower, which would then have nothing to compact. With a dead store it never applies it.
    let _ = timeout(LONG, nodes[follower].set().wait_for(|set| set.objects.contains_key("Drain/last"))).await;
    compact(&nodes[follower]).await;

    let reached = store.has_failed();
    group.wires.nodes.lock().remove(NAMES[victim]);
    nodes[victim].stop().await;
    if power_cut {
        store.crash();
    }
    store.fail_after(None);
    nodes[victim] = group.start(NAMES[victim]).await;
    assert_eq!(nodes[victim].instance().seat, seat, "after {operations} operations the member lost its vote");
    write_at_last(&nodes[victim], command("restarted", 10)).await;
    for name in acknowledged {
        has(&nodes[victim], &format!("Drain/{name}")).await;
    }
    for name in NAMES {
        group.crash(name).await;
    }
    reached
}

async fn crash_everywhere(of_leader: bool) {
    for power_cut in [false, true] {
        let mut operations = 0;
        while crash_after(operations, of_leader, power_cut).await {
            operations += 1;
        }
        assert!(operations >= 10, "only {operations} storage operations were tried");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_installs_a_snapshot_survives_a_crash_at_every_step() {
    crash_everywhere(false).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_survives_a_crash_at_every_step() {
    crash_everywhere(true).await;
}

#[tokio::test(start_paused = true)]
async fn a_founder_survives_a_crash_at_every_step() {
    for operations in 2.. {
        let mut group = Group::of(THREE);
        let store = Arc::clone(group.stores.entry("a".to_owned()).or_default());
        store.fail_after(Some(operations));
        let nodes = group.start_all().await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let reached = store.has_failed();
        group.crash("a").await;
        store.fail_after(None);
        let founder = group.start("a").await;
        write_at_last(&founder, command("first", 10)).await;
        has(&nodes[3], "Drain/first").await;
        if !reached {
            assert!(operations >= 10, "only {operations} storage operations were tried");
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_whose_log_was_purged_before_its_snapshot_arrived_rejoins_as_a_new_member() {
    let (mut group, nodes, leader) = three().await;
    let follower = (leader + 1) % 3;
    write_at_last(&nodes[follower], command("before", 10)).await;
    compact(&nodes[follower]).await;
    group.crash(NAMES[follower]).await;
    // Version 0.1.0 left this state behind when it was killed during a snapshot install.
    group.stores[NAMES[follower]].apply(vec![(b"snapshot".to_vec(), None)]).unwrap();
    group.stores[NAMES[follower]].watermark.lock().take();
    let restarted = group.start(NAMES[follower]).await;
    has(&restarted, "Drain/before").await;
    until(&restarted, |standing| standing.role == Some(Role::Learner)).await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_raft_is_reported_to_the_supervisor_and_a_disk_error_is_not() {
    let (group, nodes, leader) = three().await;
    let (full, panicking) = ((leader + 1) % 3, 3);
    group.stores[NAMES[full]].fill(true);
    nodes[leader].write(command("x", 10)).await.unwrap();
    until(&nodes[full], |standing| standing.ended.is_some()).await;
    nodes[panicking].instance().raft.external_request(|_| panic!("a bug in Raft"));
    let report = |at: usize| timeout(LONG, Policy::Seat(nodes[at].clone()).panicked());
    assert_eq!(report(panicking).await, Ok(Err("it panicked")));
    assert!(report(full).await.is_err());
}
