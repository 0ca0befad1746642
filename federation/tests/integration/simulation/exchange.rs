//! The exchange between the replicas `a0` and `a1` of cluster `a`, and cluster `b`.

use bytes::Bytes;
use portolan_federation::exchange::{Entries, Exchange, MAX_MESSAGE, Role};
use portolan_federation::nodes::Election;
use tokio::time::sleep;

use super::*;

const TOPIC: &str = "topic";

#[derive(Clone)]
struct Replica {
    exchange: Exchange,
    election: watch::Sender<Election>,
}

impl Replica {
    fn role(&self) -> Role {
        self.exchange.role().borrow().clone()
    }

    fn shared_by(&self, replica: &str) -> Option<Entries> {
        self.exchange.shared().borrow().get(&node(replica), TOPIC).map(|entries| Entries::clone(entries))
    }

    fn records_of(&self, name: &str) -> Option<Entries> {
        self.exchange.records().borrow().get(&cluster(name), TOPIC).map(|entries| Entries::clone(entries))
    }
}

fn node(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

fn entries(all: &[(&str, &'static str)]) -> Entries {
    all.iter().map(|(key, payload)| ((*key).to_owned(), Bytes::from(*payload))).collect()
}

/// Runs `script` with `a0`, `a1` and `b0`, once `a1` follows `a0`.
fn simulate<F: Future<Output = ()> + 'static>(script: impl FnOnce([Replica; 3]) -> F + 'static) {
    const HOSTS: [&str; 3] = ["a0", "a1", "b0"];
    let mut topology = topology(&[("a", PEER_PORT), ("b", PEER_PORT)]);
    for cluster in topology.regions.iter_mut().flat_map(|region| &mut region.clusters) {
        cluster.control_plane.host = format!("{}0", cluster.name);
    }
    let folder = tempfile::tempdir().unwrap();
    certs::dev(folder.path(), &topology, &[], jiff::Timestamp::now()).unwrap();
    let mut sim = turmoil::Builder::new()
        .simulation_duration(Duration::from_secs(300))
        .tick_duration(Duration::from_millis(5))
        .max_message_latency(Duration::from_millis(10))
        .rng_seed(7)
        .build();
    let replicas = Rc::new(RefCell::new(BTreeMap::new()));
    for (seed, host) in (0..).zip(HOSTS) {
        let name = &host[..1];
        let election = if host == "a1" { Election::Another(None) } else { Election::Us { until: None } };
        let election = watch::Sender::new(election);
        let all = HOSTS.iter().filter(|other| other[..1] == host[..1]);
        let all = all.map(|host| (node(host), format!("{host}:{PEER_PORT}"))).collect();
        let config = RefCell::new(Some(Config {
            cluster: cluster(name),
            node: node(host),
            topology: watch::channel(Arc::new(topology.clone())).1,
            credentials: credentials(folder.path(), name),
            port: PeerPort::At((Ipv4Addr::UNSPECIFIED, PEER_PORT).into()),
            nodes: Nodes { all, election: election.subscribe() },
        }));
        let replicas = replicas.clone();
        sim.host(host, move || {
            let (config, election, replicas) = (config.take().unwrap(), election.clone(), replicas.clone());
            async move {
                let disk = Arc::new(MemoryDisk::default());
                let federation = start(config, Arc::new(SimulatedNet), disk, StdRng::seed_from_u64(seed)).await?;
                federation.publish(watch::channel(checkout_at(&[])).1);
                replicas.borrow_mut().insert(host, Replica { exchange: federation.exchange().clone(), election });
                std::future::pending().await
            }
        });
    }
    sim.client("script", async move {
        until(Duration::from_secs(10), "all have started", || replicas.borrow().len() == HOSTS.len()).await;
        let [a0, a1, b0] = HOSTS.map(|host| replicas.borrow()[host].clone());
        until(Duration::from_secs(10), "a1 follows a0", || a1.role() == Role::Follower(node("a0"))).await;
        until(Duration::from_secs(10), "a0 hears a1", || a0.exchange.shared().borrow().contains(&node("a1"))).await;
        script([a0, a1, b0]).await;
        Ok(())
    });
    sim.run().unwrap();
}

#[test]
fn messages_reach_the_current_publisher_and_queues_are_bounded() {
    simulate(|[a0, a1, _]| async move {
        let [mut at_a0, mut at_a1] = [&a0, &a1].map(|replica| replica.exchange.receive(TOPIC));
        let other_topic = a0.exchange.receive("other");
        for (replica, name) in [(&a0, "a0"), (&a1, "a1")] {
            assert!(replica.exchange.send_to_publisher(TOPIC, name.into()));
            let message = at_a0.recv().await.unwrap();
            assert_eq!((message.from, message.payload), (node(name), name.into()));
            assert!(!replica.exchange.send_to_publisher(TOPIC, vec![0; MAX_MESSAGE + 1].into()));
            let queued = (0..1000).filter(|_| replica.exchange.send_to_publisher(TOPIC, Bytes::new())).count();
            assert!((1..=64).contains(&queued), "{queued}");
            sleep(Duration::from_secs(1)).await;
            while at_a0.try_recv().is_ok() {}
        }
        assert!(other_topic.is_empty() && at_a1.is_empty());

        a0.election.send_replace(Election::Another(None));
        until(Duration::from_millis(500), "a1 has no publisher", || a1.role() == Role::Unconnected).await;
        assert!(!a1.exchange.send_to_publisher(TOPIC, Bytes::new()));
        a1.election.send_replace(Election::Us { until: None });
        until(Duration::from_millis(500), "a0 follows a1", || a0.role() == Role::Follower(node("a1"))).await;
        assert!(a0.exchange.send_to_publisher(TOPIC, "later".into()));
        assert_eq!(at_a1.recv().await.unwrap().payload, "later");
    });
}

#[test]
fn a_replica_notices_a_silent_publisher_and_gets_the_whole_state_when_it_reconnects() {
    simulate(|[a0, a1, _]| async move {
        let first = entries(&[("kept", "1"), ("changed", "1"), ("removed", "1")]);
        a0.exchange.share(TOPIC, first.clone());
        a1.exchange.share(TOPIC, entries(&[("own", "1")]));
        until(Duration::from_millis(200), "a0's state arrives", || a1.shared_by("a0") == Some(first.clone())).await;
        until(Duration::from_millis(200), "a1's state arrives", || {
            a0.shared_by("a1") == Some(entries(&[("own", "1")]))
        })
        .await;

        turmoil::partition("a0", "a1");
        until(Duration::from_millis(2100), "a1 notices", || {
            a1.role() == Role::Unconnected && a1.shared_by("a0").is_none()
        })
        .await;
        assert_eq!(a0.role(), Role::Publisher);
        let second = entries(&[("kept", "1"), ("changed", "2")]);
        a0.exchange.share(TOPIC, second.clone());
        turmoil::repair("a0", "a1");
        until(Duration::from_secs(30), "a1 follows again", || a1.role() == Role::Follower(node("a0"))).await;
        assert_eq!(a1.shared_by("a0"), Some(second));
    });
}

#[test]
fn the_publishers_records_reach_every_replica_of_another_cluster() {
    simulate(|[a0, a1, b0]| async move {
        for records in [entries(&[("x", "1"), ("y/z", "1")]), entries(&[("x", "2")]), Entries::new()] {
            b0.exchange.gossip(TOPIC, records.clone());
            let arrived = |replica: &Replica| replica.records_of("b").unwrap_or_default() == records;
            until(Duration::from_secs(5), "b's records arrive", || arrived(&a0) && arrived(&a1)).await;
        }

        a0.exchange.gossip(TOPIC, entries(&[("of-a0", "1")]));
        a1.exchange.gossip(TOPIC, entries(&[("of-a1", "1")]));
        until(Duration::from_secs(5), "a0's records arrive", || b0.records_of("a") == Some(entries(&[("of-a0", "1")])))
            .await;
        a0.election.send_replace(Election::Another(None));
        a1.election.send_replace(Election::Us { until: None });
        until(Duration::from_secs(15), "a1's replace them", || b0.records_of("a") == Some(entries(&[("of-a1", "1")])))
            .await;
    });
}
