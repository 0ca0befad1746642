//! Builds and lag, as publishers and followers report them.

use tonic::transport::Endpoint;

use super::*;
use crate::fleet::{FEATURES, POLICY_RESTORE, VERSION};
use crate::nodes::frames;
use crate::replicas::Up;

const SETTLE: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
async fn a_cluster_supports_only_what_all_its_replicas_do() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1), ("never-started", 1)]);
    simulation.cluster("b").replicas = vec!["0", "1"];
    simulation.start("a");
    simulation.start("b");
    let (a, b) = (&simulation.running["a"], &simulation.running["b"]);
    let check = async |versions: &[&str], features: &[&str]| {
        sleep(SETTLE).await;
        let set = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let expected = Some(Build { versions: set(versions), features: set(features) });
        assert_eq!(a.fleet().clusters[&name("b")].build, expected);
        assert_eq!(b.fleet().clusters[&name("b")].build, expected);
    };
    check(&[VERSION], &[]).await;
    assert_eq!(a.fleet().lacking(POLICY_RESTORE), [name("b"), name("never-started")]);

    let node: NodeName = "1".parse().unwrap();
    let newer =
        proto::Build { versions: vec!["9.0.0".into()], features: vec![POLICY_RESTORE.into(), "unknown".into()] };
    for (id, build, versions, features) in [
        (1, Some(Build::own().to_proto()), &[VERSION][..], FEATURES),
        (2, None, &[VERSION, "0.1.0"], &[]),
        (3, Some(newer), &[VERSION, "9.0.0"], &[POLICY_RESTORE]),
    ] {
        let needs = Needs::of_proto(proto::Needs { build, ..proto::Needs::default() });
        let (outbox, _frames) = mpsc::channel(256);
        b.nodes.send(ReplicaEvent::Follows { node: node.clone(), id, outbox }).await.unwrap();
        b.nodes.send(ReplicaEvent::Needs { node: node.clone(), id, needs }).await.unwrap();
        check(versions, features).await;
        b.nodes.send(ReplicaEvent::Left { node: node.clone(), id }).await.unwrap();
        check(versions, features).await;
    }
    assert_eq!(a.fleet().lacking(POLICY_RESTORE), [name("never-started")]);
}

/// Starts replica `1` of `cluster`, and passes it what the publisher sends to followers.
async fn follow(simulation: &mut Simulation, cluster: &str) -> Replica {
    let mut follower = simulation.replica(cluster, "1", Election::Another(None));
    let publisher = &simulation.running[cluster];
    let (node, status) = (publisher.shared.node.clone(), *publisher.shared.replicas.status().borrow());
    // Never used, so it never connects.
    let channel = Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
    follower.shared.replicas.set_up(&node, Some(Up { channel, status }));
    let events = follower.nodes.clone();
    events.send(ReplicaEvent::Status { newest: status.newest.unwrap() }).await.unwrap();
    let (outbox, mut batches) = mpsc::channel(256);
    publisher.nodes.send(ReplicaEvent::Follows { node: follower.shared.node.clone(), id: 1, outbox }).await.unwrap();
    follower.tasks.push(AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(batch) = batches.recv().await {
            for update in batch.into_iter().filter_map(|frame| frames::decode(frame).unwrap()) {
                events.send(ReplicaEvent::Update { node: node.clone(), update }).await.unwrap();
            }
        }
    })));
    follower
}

#[tokio::test(start_paused = true)]
async fn every_replica_reports_lag_while_only_heartbeats_arrive() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1)]);
    simulation.cluster("a").replicas = vec!["0", "1"];
    simulation.start_all();
    sleep(SETTLE).await;
    let follower = follow(&mut simulation, "a").await;
    let lagging = |simulation: &Simulation| [&simulation.running["a"], &follower].map(|a| a.lagging_since("b"));
    sleep(minutes(1)).await;
    assert_eq!(lagging(&simulation), [None, None]);
    assert!(follower.fleet().supports(&name("b"), POLICY_RESTORE));

    for end_by_stopping in [false, true] {
        simulation.network.drops_gossip.store(true, Ordering::Relaxed);
        let dropped = Instant::now();
        sleep(Duration::from_secs(30)).await;
        for since in lagging(&simulation) {
            let since = since.expect("b is lagging");
            assert!(since.max(dropped) - since.min(dropped) < Duration::from_secs(1));
        }
        // A cluster that is down is unreachable, not lagging.
        if end_by_stopping {
            simulation.stop("b");
        } else {
            simulation.network.drops_gossip.store(false, Ordering::Relaxed);
        }
        sleep(SETTLE).await;
        assert_eq!(lagging(&simulation), [None, None]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_source_is_not_synced_is_not_lagging() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1)]);
    simulation.start_all();
    sleep(SETTLE).await;
    simulation.edit("b", |services| services.synced = false);
    simulation.clusters["b"].local.send_modify(|local| Arc::make_mut(local).nacked = 1);
    for _ in 0..2 {
        sleep(minutes(1)).await;
        assert_eq!(simulation.running["a"].lagging_since("b"), None);
        simulation.start("b");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_ignored_the_publisher_asks_for_everything_again() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1)]);
    simulation.cluster("a").replicas = vec!["0", "1"];
    simulation.start_all();
    sleep(SETTLE).await;
    let follower = follow(&mut simulation, "a").await;
    let mut resync = follower.shared.replicas.resync.subscribe();
    sleep(SETTLE).await;
    assert!(!resync.has_changed().unwrap());

    // A restarted replica reports its stored epoch without the incarnation, until the publisher's next heartbeat.
    let newest = simulation.running["a"].shared.replicas.status().borrow().newest.unwrap();
    for newest in [proto::Publisher { incarnation: 0, ..newest }, newest] {
        follower.nodes.send(ReplicaEvent::Status { newest }).await.unwrap();
        sleep(SETTLE).await;
    }
    assert!(resync.has_changed().unwrap());
    resync.mark_unchanged();
    sleep(SETTLE).await;
    assert!(!resync.has_changed().unwrap(), "once is enough");
}

fn duplicated(replica: &Replica) -> Vec<String> {
    let fleet = replica.fleet();
    fleet.clusters.iter().filter(|(_, status)| status.duplicated).map(|(name, _)| name.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_second_control_plane_of_one_cluster_is_reported_everywhere_while_it_runs() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1)]);
    simulation.start_all();
    sleep(SETTLE).await;
    // It dials `b`, but the topology's address leads to the first one, so it receives only heartbeats.
    let mut second = simulation.replica("a", "0", Election::Us { until: None });
    let (b, events) = (simulation.running["b"].shared.clone(), second.shared.events.clone());
    let carry = simulation.network.clone().carry(second.shared.clone(), name("b"));
    second.tasks.push(AbortOnDropHandle::new(tokio::spawn(carry)));
    second.tasks.push(AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            sleep(HEARTBEAT).await;
            let remembered = (b.remembered)(&name("a"));
            events.send(PeerEvent::Heard { cluster: name("b"), remembered }).await.unwrap();
        }
    })));
    sleep(Duration::from_secs(30)).await;
    for _ in 0..200 {
        sleep(Duration::from_millis(700)).await;
        assert_eq!([&simulation.running["a"], &simulation.running["b"], &second].map(duplicated), [["a"]; 3]);
    }
    drop(second);
    sleep(minutes(1) + SETTLE).await;
    assert!(simulation.running.values().all(|replica| duplicated(replica).is_empty()));
}

#[tokio::test(start_paused = true)]
async fn restarts_and_replaced_disks_are_not_taken_for_a_second_control_plane() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1), ("c", 1)]);
    simulation.start_all();
    for restart in 0..24 {
        if restart % 3 > 0 {
            simulation.cluster("a").disk = MemoryDisk::default();
        }
        simulation.start("a");
        for _ in 0..=restart % 8 {
            sleep(Duration::from_secs(1)).await;
            assert!(simulation.running.values().all(|replica| duplicated(replica).is_empty()), "restart {restart}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_reports_the_duplicate_that_its_publisher_detects() {
    let mut simulation = Simulation::new(1, &[("a", 1), ("b", 1)]);
    simulation.cluster("a").replicas = vec!["0", "1"];
    simulation.start_all();
    sleep(SETTLE).await;
    let (follower, publisher) = (follow(&mut simulation, "a").await, &simulation.running["a"]);
    for round in 1..=6 {
        let newest = proto::Publisher { epoch: 1000 * round, incarnation: round };
        publisher.nodes.send(ReplicaEvent::Status { newest }).await.unwrap();
        sleep(SETTLE).await;
    }
    assert_eq!(duplicated(&follower), [""; 0]);
    let shared = publisher.shared.replicas.exchange.feed(&follower.shared.node).next().await;
    let proto::follow_response::Frame::Shared(update) = shared else { panic!("a stream begins with the shared state") };
    follower.shared.replicas.merge_shared(&publisher.shared.node, update);
    sleep(SETTLE).await;
    assert_eq!(duplicated(&follower), ["a"]);
}
