//! Which clusters may write, and whom the history names.

use openraft::Vote;
use openraft::raft::AppendEntriesRequest;
use portolan_topology::policy::Extended;

use super::super::group::Lineage;
use super::super::record;
use super::*;

fn limit_writers(group: &Group, writers: &[&str]) {
    let writers = writers.iter().map(|name| name.parse().unwrap()).collect();
    group.extension.send_modify(|extension| Arc::make_mut(extension).policy_writers = Some(writers));
}

#[tokio::test(start_paused = true)]
async fn the_leader_records_the_senders_cluster_whatever_the_sender_claims() {
    let (_group, nodes, _) = three().await;
    for (at, node) in nodes.iter().enumerate() {
        let mut claimed = Extended::from(command(NAMES[at], 10));
        let verified = claimed.verified.get_or_insert_default();
        (verified.cluster, verified.token) = ("another".to_owned(), Some("ci".to_owned()));
        // The first release reads the same command.
        assert_eq!(record::decode::<Command>(&record::encode(&claimed).unwrap()).unwrap(), claimed.base);
        Policy::Seat(node.clone()).write_extended(claimed).await.unwrap();
    }
    // The first release claims nothing.
    nodes[3].write(command("last", 10)).await.unwrap();
    for node in &nodes {
        has(node, "Drain/last").await;
        let machine = Policy::Seat(node.clone()).machine();
        let authors = machine.extended_history().map(|change| {
            let verified = change.verified.as_ref().unwrap();
            format!("{} {} {}", change.by, verified.cluster, verified.token.as_deref().unwrap_or("-"))
        });
        assert_eq!(authors.collect::<Vec<_>>(), ["ada a ci", "ada b ci", "ada c ci", "ada d ci", "ada d -"]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_writers_change_policy_and_voters_and_every_cluster_reads() {
    let (group, nodes, leader) = three().await;
    let writer = (leader + 1) % 3;
    limit_writers(&group, &[NAMES[writer]]);
    for at in (0..4).filter(|at| *at != writer) {
        let refusals = [nodes[at].write(command("x", 10)).await.err(), nodes[at].change_voters(HASH).await.err()];
        for refusal in refusals.map(|refusal| refusal.unwrap().to_string()) {
            assert!(refusal.contains(&format!("cluster {} may not write policy", NAMES[at])), "{refusal}");
        }
    }
    nodes[writer].write(command("y", 10)).await.unwrap();
    nodes[writer].change_voters(HASH).await.unwrap();
    for node in &nodes {
        node.read_barrier().await.unwrap();
        assert_eq!(Vec::from_iter(node.set().borrow().objects.keys()), ["Drain/y"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_is_no_writer_can_neither_lead_nor_replace_the_group() {
    let (group, nodes, _) = three().await;
    limit_writers(&group, &["a"]);
    let target = nodes[1].instance();
    let ours = target.caller.group.lineage().unwrap();
    let vote = Vote::new_committed(100, nodes[3].instance().seat);
    let request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let append = Frame::new(Some(ours.clone()), Request::Append { seat: target.seat, request });
    assert!(ask(&nodes[1], "d", &append).await.unexpected().contains("neither a voter nor a writer"));
    assert!(term(&nodes[1]) < 100);

    let successor = Frame::new(Some(Lineage { id: "new".to_owned(), replaces: vec![ours.id] }), Request::Introduce);
    ask(&nodes[1], "d", &successor).await;
    assert!(!target.caller.group.is_fenced());
    ask(&nodes[1], "a", &successor).await;
    assert!(target.caller.group.is_fenced());
}
