//! Adding, removing and replacing voters.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_first_voter_whose_disk_was_wiped_founds_no_second_group_and_votes_again_when_asked_to() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let id = joined(&nodes).await[0].group.clone();
    write_at_last(&nodes[1], command("before", 10)).await;
    group.crash("a").await;
    group.stores.remove("a");
    let wiped = group.start("a").await;
    write_at_last(&nodes[1], command("without-a", 10)).await;
    let standing = until(&wiped, |standing| standing.leader.is_some() && standing.role.is_some()).await;
    assert_eq!((standing.group, standing.role), (id, Some(Role::Learner)), "a seat without its log has no vote");
    let mut set = wiped.set();
    timeout(LONG, set.wait_for(|set| set.objects.len() == 2)).await.unwrap().unwrap();
    let lost = |voter: &Voter| voter.cluster == "a" && voter.answers == Answers::WithAnotherSeat;
    until(&nodes[1], |standing| standing.reach.answering == 2 && standing.voters.iter().any(lost)).await;

    let changed = group.change_voters(&wiped, &["a", "b", "c"]).await.unwrap();
    assert_eq!(changed, VotersChanged { added: ["a".to_owned()].into(), removed: ["a".to_owned()].into() });
    assert_eq!(group.change_voters(&nodes[2], &["a", "b", "c"]).await.unwrap(), VotersChanged::default());
    until(&wiped, |standing| standing.reach == Reach { voters: 3, answering: 3 }).await;
    group.crash("c").await;
    write_at_last(&wiped, command("by-a-and-b", 10)).await;
}

#[tokio::test(start_paused = true)]
async fn one_voter_becomes_three_and_the_first_may_go() {
    let mut group = Group::of(&[("a", true), ("b", false), ("c", false)]);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    write_at_last(&nodes[2], command("before", 10)).await;
    let changed = group.change_voters(&nodes[2], &["a", "b", "c"]).await.unwrap();
    assert_eq!(changed, VotersChanged { added: ["b".to_owned(), "c".to_owned()].into(), removed: [].into() });
    group.crash("a").await;
    write_at_last(&nodes[1], command("after", 10)).await;
    assert!(nodes[1].set().borrow().objects.contains_key("Drain/before"));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_to_vote_no_more_follows_the_next_one() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let others: Vec<&str> = ["a", "b", "c", "d"].into_iter().filter(|name| *name != leader).collect();
    let changed = group.change_voters(&nodes[3], &others).await.unwrap();
    assert_eq!(changed, VotersChanged { added: ["d".to_owned()].into(), removed: [leader.clone()].into() });
    let old = ["a", "b", "c"].into_iter().position(|name| name == leader).unwrap();
    let elected = |standing: &Standing| standing.leader.as_ref().is_some_and(|now| *now != leader);
    until(&nodes[old], |standing| elected(standing) && standing.role == Some(Role::Learner)).await;
    write_at_last(&nodes[old], command("after", 10)).await;
}

#[tokio::test(start_paused = true)]
async fn who_loses_its_vote_together_with_the_leader_knows_it_before_the_next_one_leads() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let names = ["a", "b", "c"];
    let at = names.into_iter().position(|name| name == leader).unwrap();
    let (other, stays) = ((at + 1) % 3, (at + 2) % 3);
    let before = term(&nodes[other]);
    group.change_voters(&nodes[3], &[names[stays], "d"]).await.unwrap();
    until(&nodes[other], |standing| standing.role == Some(Role::Learner)).await;
    assert_eq!(term(&nodes[other]), before, "until now it could have stood for election");
    until(&nodes[at], |standing| standing.role == Some(Role::Learner)).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_voters_that_was_broken_off_half_way_is_ended() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let names = ["a", "b", "c", "d"];
    let at = names.into_iter().position(|name| name == leader).unwrap();
    let gone = (at + 1) % 3;
    let stay =
        nodes.iter().enumerate().filter(|(number, _)| *number != gone).map(|(_, node)| node.instance().seat).collect();
    let raft = nodes[at].instance().raft.clone();
    let mut metrics = raft.metrics();
    tokio::select! {
        biased;
        _ = metrics.wait_for(|now| now.membership_config.membership().get_joint_config().len() == 2) => {}
        _ = raft.change_membership(openraft::ChangeMembers::ReplaceAllVoters(stay), true) => panic!("not broken off"),
    }
    until(&nodes[gone], |standing| standing.voters.len() == 4).await;
    let voters = until(&nodes[gone], |standing| standing.voters.len() == 3).await.voters;
    assert!(voters.iter().all(|voter| voter.cluster != names[gone]), "{voters:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_left_leaves_a_new_cluster_to_the_next_one() {
    // It keeps leading for up to one and a half heartbeats, which spans several membership checks.
    let heartbeat = Duration::from_secs(2);
    let mut group = Group { heartbeat, ..Group::of(&[("a", true), ("b", false), ("c", false)]) };
    let nodes = [group.start("a").await, group.start("b").await];
    joined(&nodes).await;
    group.change_voters(&nodes[1], &["b"]).await.unwrap();
    let mut metrics = nodes[0].instance().raft.metrics();
    let left = metrics.wait_for(|now| now.membership_config.membership().get_node(&now.id).is_none());
    timeout(LONG, left).await.unwrap().unwrap();
    let c = group.start("c").await;
    until(&c, |standing| standing.leader.as_deref() == Some("b")).await;
    until(&nodes[0], |standing| standing.leader.as_deref() == Some("b")).await;
}

#[tokio::test(start_paused = true)]
async fn the_voters_stay_if_the_asker_has_another_topology_or_a_new_one_another_group() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    joined(&nodes).await;
    let refused = nodes[3].change_voters(HASH + 1).await.unwrap_err().to_string();
    assert!(refused.contains("it runs a different topology"), "{refused}");

    // Another seed, or it would make the same group.
    let mut other = Group { seed: 100, ..Group::of(&[("d", true)]) };
    let alone = other.start("d").await;
    until(&alone, |standing| standing.leader.is_some()).await;
    other.crash("d").await;
    group.crash("d").await;
    group.stores.extend(other.stores);
    group.start("d").await;
    let refused = group.change_voters(&nodes[0], &["a", "b", "c", "d"]).await.unwrap_err().to_string();
    assert!(refused.contains("d cannot become a voter because it belongs to another Raft group"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn the_voters_stay_while_a_new_one_or_a_majority_is_silent() {
    let mut group = Group::of(THREE);
    let nodes = group.start_all().await;
    let leader = joined(&nodes).await[0].leader.clone().unwrap();
    let at = ["a", "b", "c"].into_iter().position(|name| name == leader).unwrap();
    group.crash("d").await;
    let refused = group.change_voters(&nodes[at], &["a", "b", "c", "d"]).await.unwrap_err().to_string();
    assert!(refused.ends_with("d cannot become a voter because it is unreachable; nothing was changed"), "{refused}");
    for other in ["a", "b", "c"].into_iter().filter(|name| *name != leader) {
        group.crash(other).await;
    }
    let refused = group.change_voters(&nodes[at], &[leader.as_str()]).await.unwrap_err().to_string();
    assert!(refused.contains("1 of 3 voters are reachable"), "{refused}");
}
