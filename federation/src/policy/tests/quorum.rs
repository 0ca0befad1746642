//! Losing the quorum.

use super::*;

/// Silences two of three voters, and checks the third and the learner.
async fn without_quorum(leader_survives: bool) {
    let (group, nodes, leader) = three().await;
    let survivor = if leader_survives { leader } else { (leader + 1) % 3 };
    nodes[survivor].write(command("before", 10)).await.unwrap();
    group.wires.silent.lock().extend((0..3).filter(|at| *at != survivor).map(|at| NAMES[at].to_owned()));
    let lost = Instant::now();

    let early = timeout(Duration::from_secs(10), nodes[survivor].write(command("early", 10))).await;
    assert_eq!(early.expect("the write hangs").unwrap_err().reason(), Reason::ReadOnly);
    tokio::time::sleep_until(lost + Duration::from_secs(10)).await;
    for node in [&nodes[survivor], &nodes[3]] {
        let standing = node.standing().borrow().clone();
        assert_eq!(standing.leader, None);
        assert_ne!(standing.role, Some(Role::Leader));
        let asked = Instant::now();
        let refused = node.write(command("late", 10)).await.unwrap_err();
        assert!(refused.to_string().starts_with("no quorum, read-only: 1 of 3 voters"), "{refused}");
        assert_eq!(asked.elapsed(), Duration::ZERO);
    }

    group.wires.silent.lock().clear();
    write_at_last(&nodes[3], command("after", 10)).await;
    let keys: Vec<String> = nodes[3].set().borrow().objects.keys().cloned().collect();
    assert_eq!(keys, ["Drain/after", "Drain/before"], "a refused write is never applied");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_reports_it_and_refuses_writes() {
    without_quorum(true).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_without_a_quorum_reports_it_and_refuses_writes() {
    without_quorum(false).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_loses_the_quorum_after_it_was_appended_has_an_unknown_outcome() {
    for at_learner in [false, true] {
        let (group, nodes, leader) = three().await;
        *group.wires.speed.lock() = Some((1 << 20, Duration::from_millis(100)));
        let before = last_index(&nodes[leader]);
        let lose_quorum = async {
            let mut metrics = nodes[leader].instance().raft.metrics();
            metrics.wait_for(|now| now.last_log_index > Some(before)).await.unwrap();
            group.wires.silent.lock().extend((0..3).filter(|at| *at != leader).map(|at| NAMES[at].to_owned()));
        };
        let writer = &nodes[if at_learner { 3 } else { leader }];
        let (written, ()) = tokio::join!(timeout(Duration::from_secs(9), writer.write(command("x", 10))), lose_quorum);
        let error = written.expect("the write hangs").unwrap_err();
        assert_eq!(error.reason(), Reason::MayBeWritten, "{error}");
        assert!(error.to_string().contains("portolan policy history"), "{error}");
    }
}
