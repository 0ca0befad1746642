//! Rebuilding the group from a survivor or from a backup.

use portolan_topology::policy::Owner;

use super::*;
use crate::disk::MemoryDisk;

fn keys(node: &Seat) -> Vec<String> {
    node.set().borrow().objects.keys().cloned().collect()
}

/// Writes an object of a Kubernetes owner twice, so that it has a history.
async fn write_owned(node: &Seat) {
    for percent in [10, 20] {
        let owner = Owner::Kubernetes("a".parse().unwrap());
        write_at_last(node, Command { owner, ..command("owned", percent) }).await;
    }
}

async fn wipe(group: &mut Group, cluster: &str) -> Seat {
    group.crash(cluster).await;
    group.stores.remove(cluster);
    group.start(cluster).await
}

#[tokio::test(start_paused = true)]
async fn any_survivor_rebuilds_the_group_after_the_other_disks_are_lost() {
    for after_leader in [Some(0), Some(1), None] {
        let (mut group, mut nodes, leader) = three().await;
        let survivor = after_leader.map_or(3, |step| (leader + step) % 3);
        write_owned(&nodes[survivor]).await;
        let before = machine(&nodes[survivor]);
        let lost: Vec<usize> = (0..3).filter(|at| *at != survivor).collect();
        for at in &lost {
            group.crash(NAMES[*at]).await;
        }
        for at in &lost {
            nodes[*at] = wipe(&mut group, NAMES[*at]).await;
        }
        tokio::time::sleep(Duration::from_secs(10)).await;

        let plan = nodes[survivor].recover(None, true).await.unwrap();
        assert_eq!((plan.objects, plan.changes, plan.joining.len()), (1, 2, 3));
        assert!(nodes[survivor].write(command("early", 10)).await.is_err(), "a dry run changes nothing");
        let done = nodes[survivor].recover(None, false).await.unwrap();
        assert_eq!(done.voters, ["a", "b", "c"].map(str::to_owned).into());
        for node in &nodes {
            has(node, "Drain/owned").await;
            assert_eq!(machine(node), before);
        }
        let next = revision(&write_at_last(&nodes[3], command("after", 10)).await);
        assert!(next > before.set().revision);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_majority_that_comes_back_is_fenced_and_keeps_its_policy_aside() {
    let (mut group, mut nodes, leader) = three().await;
    let survivor = (leader + 1) % 3;
    write_at_last(&nodes[survivor], command("before", 10)).await;
    group.wires.cut.lock().insert(NAMES[survivor].to_owned());
    for percent in 1..=20 {
        write_at_last(&nodes[3], command("old-side", percent)).await;
    }
    let done = nodes[survivor].recover(None, false).await.unwrap();
    assert_eq!((done.voters.len(), done.unreachable.len()), (1, 3));
    group.crash(NAMES[survivor]).await;
    nodes[survivor] = group.start(NAMES[survivor]).await;
    write_at_last(&nodes[survivor], command("new-side", 10)).await;

    // A replica of the learner's cluster follows along, although the new group's revision is lower.
    let copy = Copy::open("d-0".parse().unwrap(), Arc::new(Member(nodes[3].clone())), Arc::new(MemoryDisk::default()));
    let (copy, mut feed) = (copy.unwrap(), nodes[3].feed());
    let following = async {
        while !copy.set().borrow().objects.contains_key("Drain/new-side") {
            copy.take(&feed.next().await.unwrap()).unwrap();
            assert!(copy.set().borrow().objects.contains_key("Drain/before"), "policy is served without a gap");
            group.wires.cut.lock().clear();
        }
    };
    timeout(LONG, following).await.unwrap();
    assert_eq!(Policy::Copy(copy.clone()).machine(), machine(&nodes[survivor]));
    for node in &nodes {
        has(node, "Drain/new-side").await;
        assert_eq!(keys(node), ["Drain/before", "Drain/new-side"]);
    }
    let aside = copy.replaced_policy().await.unwrap().unwrap();
    assert!(aside.set().objects.contains_key("Drain/old-side"));
    assert_eq!(copy.recover(None, true).await, Err(RecoveryError::HasQuorum));
}

struct Member(Seat);

#[async_trait]
impl ToSeat for Member {
    async fn call(&self, body: Vec<u8>) -> io::Result<Vec<u8>> {
        Ok(self.0.answer_node(&body).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_was_acknowledged_just_before_the_loss_is_recovered() {
    // An entry waits for a heartbeat that is on its way, so the write begins at each phase of one.
    for phase in (0..1000).step_by(50).map(Duration::from_millis) {
        let (group, nodes, leader) = three().await;
        let survivor = (leader + 1) % 3;
        *group.wires.speed.lock() = Some((1 << 20, Duration::from_millis(100)));
        tokio::time::sleep(phase).await;
        group.wires.cut.lock().extend([NAMES[(leader + 2) % 3], "d"].map(str::to_owned));
        let mut received = nodes[survivor].instance().raft.metrics();
        let next = Some(last_index(&nodes[leader]) + 1);
        let lose_leader = async {
            received.wait_for(|now| now.last_log_index == next).await.unwrap();
            // The acknowledgement is on its way; the commit index that follows it will not arrive.
            group.wires.cut.lock().insert(NAMES[leader].to_owned());
        };
        let (written, ()) = tokio::join!(nodes[leader].write(command("last", 10)), lose_leader);
        written.unwrap();
        assert!(keys(&nodes[survivor]).is_empty());
        nodes[survivor].recover(None, false).await.unwrap();
        assert_eq!(keys(&nodes[survivor]), ["Drain/last"]);
    }
}

#[tokio::test(start_paused = true)]
async fn recovery_is_refused_with_a_quorum_without_data_and_behind_another_survivor() {
    let (mut group, nodes, leader) = three().await;
    assert_eq!(nodes[3].recover(None, false).await, Err(RecoveryError::HasQuorum));
    let survivor = (leader + 1) % 3;
    group.wires.cut.lock().insert("d".to_owned());
    write_at_last(&nodes[survivor], command("x", 10)).await;
    group.crash(NAMES[(leader + 2) % 3]).await;
    let wiped = wipe(&mut group, NAMES[leader]).await;
    group.wires.cut.lock().clear();
    assert_eq!(wiped.recover(None, false).await, Err(RecoveryError::NoData));
    assert_eq!(nodes[3].recover(None, false).await, Err(RecoveryError::Behind(NAMES[survivor].to_owned())));
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_restored_whole_into_a_new_federation() {
    let (_old, nodes, _) = three().await;
    for percent in 1..=20 {
        write_at_last(&nodes[0], command("x", percent)).await;
    }
    write_owned(&nodes[0]).await;
    let backup = machine(&nodes[0]);

    let (_new, nodes, _) = three().await;
    write_at_last(&nodes[0], command("overwritten", 10)).await;
    let done = nodes[3].recover(Some(Arc::clone(&backup)), false).await.unwrap();
    assert_eq!(done.voters, ["a", "b", "c"].map(str::to_owned).into());
    for node in &nodes {
        has(node, "Drain/owned").await;
        assert_eq!(machine(node), backup);
    }
    assert!(revision(&write_at_last(&nodes[1], command("after", 10)).await) > backup.set().revision);
}

/// The voters have lost their disks, so none of them knows the learner's group.
#[tokio::test(start_paused = true)]
async fn a_cluster_that_was_down_during_a_restore_joins_on_first_contact() {
    for new_leader in [false, true] {
        let (mut group, mut nodes, _) = three().await;
        write_at_last(&nodes[0], command("saved", 10)).await;
        let backup = machine(&nodes[0]);
        write_at_last(&nodes[3], command("later", 10)).await;
        for name in NAMES {
            group.crash(name).await;
        }
        for at in 0..3 {
            nodes[at] = wipe(&mut group, NAMES[at]).await;
        }
        joined(&nodes[..3]).await;
        let done = nodes[1].recover(Some(Arc::clone(&backup)), false).await.unwrap();
        assert_eq!(done.unreachable, ["d".to_owned()].into());
        if new_leader {
            group.crash("b").await;
        }
        write_at_last(&nodes[0], command("after", 10)).await;

        let returned = group.start("d").await;
        has(&returned, "Drain/after").await;
        assert_eq!(keys(&returned), ["Drain/after", "Drain/saved"]);
        assert!(returned.replaced_policy().unwrap().unwrap().set().objects.contains_key("Drain/later"));
    }
}

#[tokio::test(start_paused = true)]
async fn two_restores_that_missed_each_other_both_keep_their_policy() {
    let mut group = Group::of(&[("a", true), ("b", false)]);
    group.wires.cut.lock().insert("b".to_owned());
    let nodes = group.start_all().await;
    for (node, name) in nodes.iter().zip(NAMES) {
        node.recover(Some(Arc::default()), false).await.unwrap();
        write_at_last(node, command(name, 10)).await;
    }
    group.wires.cut.lock().clear();
    tokio::time::sleep(Duration::from_secs(10)).await;
    for (node, name) in nodes.iter().zip(NAMES) {
        node.write(command(name, 20)).await.unwrap();
        assert_eq!(keys(node), [format!("Drain/{name}")]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_outside_the_topology_cannot_fence_the_group() {
    let (_group, nodes, leader) = three().await;
    let ours = nodes[leader].standing().borrow().group.clone().unwrap();
    let successor = crate::policy::group::Lineage { id: "other".to_owned(), replaces: vec![ours.clone()] };
    ask(&nodes[leader], "removed", &Frame::new(Some(successor), Request::Introduce)).await;
    nodes[leader].write(command("x", 10)).await.unwrap();
    assert_eq!(nodes[leader].instance().caller.group.id(), Some(ours));
}
