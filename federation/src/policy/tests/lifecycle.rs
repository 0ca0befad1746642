//! Forming a group, writing to it, losing members, and refusing foreign messages.

use super::*;

#[tokio::test(start_paused = true)]
async fn of_writes_that_were_checked_against_the_same_drains_only_one_is_committed() {
    let (group, nodes, _) = three().await;
    *group.wires.speed.lock() = Some((1 << 20, Duration::from_millis(40)));
    let checked = revision(&write_at_last(&nodes[0], command("old", 10)).await);
    let policies: Vec<_> = nodes.iter().cloned().map(Policy::Seat).collect();
    let writes = policies.iter().zip(NAMES);
    let drain = |name| serde_json::from_value(serde_json::json!(command(name, 100))).unwrap();
    let writes = writes.map(|(policy, name)| policy.submit(drain(name), Some(checked)));
    let outcomes = futures::future::try_join_all(writes).await.unwrap();
    let winner = outcomes.iter().position(|outcome| matches!(outcome, Outcome::Applied { .. })).unwrap();
    let conflict = Outcome::Conflict { key: format!("Drain/{}", NAMES[winner]), found: revision(&outcomes[winner]) };
    assert_eq!(outcomes.iter().filter(|outcome| **outcome == conflict).count(), 3, "{outcomes:?}");
    assert!(nodes.iter().all(|node| node.set().borrow().objects.len() == 2), "the losers have the winner's Drain");
}

#[tokio::test(start_paused = true)]
async fn the_group_is_born_once_and_every_cluster_has_its_part() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let standings = joined(&nodes).await;
    assert!(standings.iter().all(|standing| standing.group == standings[0].group));
    assert_eq!(standings[3].role, Some(Role::Learner));
    assert_eq!(standings.iter().filter(|standing| standing.role == Some(Role::Leader)).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_founding_election_whose_votes_are_lost_is_held_again() {
    let mut group = Group::of(THREE);
    *group.wires.votes_lost.lock() = 2;
    let nodes = group.start_all().await;
    joined(&nodes).await;
    assert_eq!(*group.wires.votes_lost.lock(), 0);
}

#[tokio::test(start_paused = true)]
async fn no_group_is_born_before_every_voter_answers_with_the_same_topology() {
    let mut group = Group::of(THREE);
    let a = group.start("a").await;
    let _b = group.start("b").await;
    let found =
        timeout(Duration::from_secs(30), a.standing().wait_for(|standing| standing.group.is_some())).await.is_ok();
    assert!(!found, "founded without c");
    group.start("c").await;
    until(&a, |standing| standing.leader.is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_at_any_member_is_applied_there_when_it_returns_and_everywhere_soon() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    for (number, node) in nodes.iter().enumerate() {
        let outcome = node.write(command(&format!("drain-{number}"), 100)).await.unwrap();
        assert_eq!(node.set().borrow().revision, revision(&outcome));
    }
    for node in &nodes {
        let mut set = node.set();
        timeout(LONG, set.wait_for(|set| set.objects.len() == 4)).await.unwrap().unwrap();
        let history = node.history(Some("Drain/drain-1"));
        assert_eq!((history.len(), history[0].by.as_str()), (1, "ada"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_expected_revision_that_is_not_the_objects_is_a_conflict() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    let written = revision(&nodes[3].write(command("x", 10)).await.unwrap());
    let stale = Command { expected_revision: Some(written + 1), ..command("x", 20) };
    let outcome = nodes[1].write(stale).await.unwrap();
    assert_eq!(outcome, Outcome::Conflict { key: "Drain/x".to_owned(), found: written });
    let fresh = Command { expected_revision: Some(written), ..command("x", 20) };
    assert!(matches!(nodes[1].write(fresh).await.unwrap(), Outcome::Applied { .. }));
}

#[tokio::test(start_paused = true)]
async fn after_a_leaders_death_writes_work_again_within_fifteen_seconds() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let acknowledged = revision(&nodes[3].write(command("before", 10)).await.unwrap());
    group.crash(&leader).await;
    let died = Instant::now();
    write_at_last(&nodes[3], command("after", 10)).await;
    assert!(died.elapsed() < Duration::from_secs(15), "{:?}", died.elapsed());
    assert!(nodes[3].history(None).iter().any(|change| change.revision == acknowledged));
}

/// Acknowledges some writes, crashes every member at once, and returns whether all the writes survived.
async fn acknowledged_survives(stores: impl Fn() -> CrashStore) -> bool {
    let mut group = Group::of(THREE);
    for cluster in ["a", "b", "c", "d"] {
        group.stores.insert(cluster.to_owned(), Arc::new(stores()));
    }
    let nodes = group.start_all().await;
    joined(&nodes).await;
    let mut acknowledged = Vec::new();
    for number in 0..10 {
        acknowledged.push(revision(&nodes[number % 4].write(command(&format!("drain-{number}"), 50)).await.unwrap()));
    }
    for cluster in ["a", "b", "c", "d"] {
        group.crash(cluster).await;
    }
    let nodes = group.start_all().await;
    joined(&nodes).await;
    let last = write_at_last(&nodes[0], command("after", 50)).await;
    let history = nodes[0].history(None);
    acknowledged.iter().all(|revision| history.iter().any(|change| change.revision == *revision))
        && acknowledged.iter().all(|old| *old < revision(&last))
}

#[tokio::test(start_paused = true)]
async fn a_crash_of_every_member_loses_nothing_acknowledged() {
    assert!(acknowledged_survives(CrashStore::default).await);
}

#[tokio::test(start_paused = true)]
async fn without_the_flush_a_crash_loses_what_was_acknowledged_and_the_check_sees_it() {
    assert!(!acknowledged_survives(CrashStore::that_does_not_flush).await);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_cut_off_comes_back_without_a_new_term() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let standings = joined(&nodes).await;
    let leader = standings[0].leader.clone().unwrap();
    let cut = ["a", "b", "c"].into_iter().position(|name| name != leader).unwrap();
    let name = ["a", "b", "c"][cut].to_owned();
    let before = term(&nodes[cut]);
    group.wires.cut.lock().insert(name.clone());
    until(&nodes[cut], |standing| standing.reach.answering == 1).await;
    // Long enough for many elections, if they were enabled.
    let mut standing = nodes[cut].standing();
    let elected = timeout(Duration::from_secs(60), standing.wait_for(|standing| standing.role == Some(Role::Leader)));
    assert!(elected.await.is_err());
    group.wires.cut.lock().clear();
    until(&nodes[cut], |standing| standing.reach.answering == 3).await;
    write_at_last(&nodes[cut], command("after", 10)).await;
    assert_eq!(term(&nodes[cut]), before);
    assert_eq!(nodes[cut].standing().borrow().leader, Some(leader));
}

#[tokio::test(start_paused = true)]
async fn a_minority_reads_the_last_policy_and_reports_that_it_is_read_only() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[0], command("before", 10)).await;
    let mut set = nodes[2].set();
    timeout(LONG, set.wait_for(|set| set.objects.len() == 1)).await.unwrap().unwrap();
    group.crash("a").await;
    group.crash("b").await;
    let error = loop {
        match nodes[2].write(command("after", 10)).await {
            Err(error @ WriteError::ReadOnly { .. }) => break error,
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            Ok(outcome) => panic!("a minority wrote: {outcome:?}"),
        }
    };
    assert!(error.to_string().starts_with("no quorum, read-only: 1 of 3 voters"), "{error}");
    assert!(nodes[2].set().borrow().objects.contains_key("Drain/before"));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_starts_alone_serves_the_last_write_that_it_had_applied() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[1], command("before", 10)).await;
    for cluster in ["a", "b", "c", "d"] {
        group.crash(cluster).await;
    }
    let mut set = group.start("b").await.set();
    timeout(LONG, set.wait_for(|set| set.objects.contains_key("Drain/before"))).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_voter_whose_disk_is_full_reports_it_and_is_not_counted_until_there_is_space() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let (full, other) = if leader == "a" { (1, 0) } else { (0, 1) };
    let name = ["a", "b"][full];
    group.stores[name].fill(true);
    write_at_last(&nodes[other], command("meanwhile", 10)).await;
    let ended = until(&nodes[full], |standing| standing.ended.is_some()).await;
    assert_eq!((ended.role, ended.leader.as_ref()), (None, None));
    assert!(matches!(nodes[full].write(command("here", 10)).await, Err(WriteError::Ended { .. })));
    until(&nodes[other], |standing| standing.reach.answering == 2).await;

    tokio::time::sleep(LONG).await;
    assert_eq!(*nodes[full].standing().borrow(), ended);

    group.stores[name].fill(false);
    has(&nodes[full], "Drain/meanwhile").await;
    until(&nodes[other], |standing| standing.reach.answering == 3).await;
    write_at_last(&nodes[full], command("here", 10)).await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_first_starts_on_a_full_disk_votes_once_there_is_space() {
    let mut group = Group::of(THREE);
    group.stores.entry("b".to_owned()).or_default().fill(true);
    let nodes = group.start_all().await;
    until(&nodes[1], |standing| standing.ended.is_some()).await;
    group.stores["b"].fill(false);
    write_at_last(&nodes[1], command("here", 10)).await;
    until(&nodes[0], |standing| standing.reach.answering == 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_stays_stopped_after_another_disk_error_or_if_it_has_lost_state() {
    for is_full in [false, true] {
        let (group, nodes, leader) = three().await;
        write_at_last(&nodes[3], command("first", 10)).await;
        let store = &group.stores["d"];
        if is_full {
            store.fill(true)
        } else {
            store.fail_after(Some(0))
        }
        write_at_last(&nodes[leader], command("second", 10)).await;
        until(&nodes[3], |standing| standing.ended.is_some()).await;
        store.fill(false);
        store.fail_after(None);
        if is_full {
            let entries = store.range(b"log/", b"log0").unwrap().into_iter().map(|(key, _)| (key, None));
            store.apply(entries.collect()).and_then(|()| store.flush()).unwrap();
        }
        tokio::time::sleep(LONG).await;
        let why = nodes[3].standing().borrow().ended.clone().unwrap();
        assert!(why.contains(if is_full { "has lost acknowledged entries" } else { "has died" }), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_learner_whose_disk_was_wiped_follows_again_under_a_new_member_id() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[0], command("before", 10)).await;
    group.crash("d").await;
    group.stores.remove("d");
    let wiped = group.start("d").await;
    let mut set = wiped.set();
    timeout(LONG, set.wait_for(|set| set.objects.contains_key("Drain/before"))).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn another_group_another_member_id_and_another_clusters_member_id_are_refused() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let ours = joined(&nodes).await[0].group.clone();
    let seat = nodes[0].instance().seat;
    let b = nodes[1].instance().seat;
    let vote = |to, candidate| Request::Vote {
        seat: to,
        request: openraft::raft::VoteRequest::new(openraft::Vote::new(99, candidate), None),
    };

    let frame = |group, message| Frame { group, ..Frame::new(None, message) };

    let foreign = frame(Some("another".to_owned()), Request::ReadIndex);
    assert!(matches!(ask(&nodes[0], "b", &foreign).await, Reply::Refused(Refusal::AnotherGroup { .. })));
    let none = frame(None, Request::ReadIndex);
    assert!(matches!(ask(&nodes[0], "b", &none).await, Reply::Refused(Refusal::AnotherGroup { .. })));
    let misdirected = frame(ours.clone(), vote(seat + 1, b));
    assert!(matches!(ask(&nodes[0], "b", &misdirected).await, Reply::Refused(Refusal::AnotherSeat { .. })));
    let impostor = frame(ours, vote(seat, b));
    let refused = ask(&nodes[0], "d", &impostor).await;
    assert!(matches!(refused, Reply::Refused(Refusal::NotYourSeat { owner, .. }) if owner == "b"));
}

#[tokio::test]
async fn what_is_not_a_frame_is_an_error_and_no_panic() {
    let mut group = Group::of(&[("a", true)]);
    let node = group.start("a").await;
    let from = ClusterName::new("b").unwrap();
    for body in [&b""[..], b"\xff\xff\xff", b"\x08\x01\x12\x02{}"] {
        assert!(node.answer(&from, body).await.is_err());
    }
}
