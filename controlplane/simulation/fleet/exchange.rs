//! The exchange between two replicas of `c0`, and with the cluster `c1`.

use std::time::Duration;

use bytes::Bytes;
use portolan_federation::exchange::{Entries, Exchange, MAX_MESSAGE, Role};
use portolan_topology::names::{ClusterName, NodeName};

use super::replicas::{others, publisher};
use super::script::Fleet;

tests![
    messages_reach_the_current_publisher_and_queues_are_bounded,
    a_replica_notices_a_silent_publisher_and_gets_the_whole_state_when_it_reconnects,
    the_publishers_records_reach_every_replica_of_another_cluster,
];

const TOPIC: &str = "topic";

struct Replica {
    name: &'static str,
    exchange: Exchange,
}

impl Replica {
    fn node(&self) -> NodeName {
        NodeName::new(self.name).unwrap()
    }

    fn role(&self) -> Role {
        self.exchange.role().borrow().clone()
    }

    fn follows(&self, other: &Self) -> bool {
        self.role() == Role::Follower(other.node())
    }

    fn shared_by(&self, other: &Self) -> Option<Entries> {
        self.exchange.shared().borrow().get(&other.node(), TOPIC).map(|entries| Entries::clone(entries))
    }

    fn records_of(&self, cluster: &str) -> Entries {
        let records = self.exchange.records().borrow().clone();
        records
            .get(&ClusterName::new(cluster).unwrap(), TOPIC)
            .map(|entries| Entries::clone(entries))
            .unwrap_or_default()
    }
}

fn entries(all: &[(&str, &'static str)]) -> Entries {
    all.iter().map(|(key, payload)| ((*key).to_owned(), Bytes::from(*payload))).collect()
}

/// A fleet with the publisher of `c0`, its follower, and the replica of `c1`.
fn start() -> (Fleet, [Replica; 3]) {
    let mut fleet = Fleet::unwatched(7, 2);
    let names = [publisher(&fleet), others(publisher(&fleet))[0], "c1-0"];
    let all = names.map(|name| Replica { name, exchange: fleet.federation(name).unwrap().exchange().clone() });
    let is_heard = || all[0].exchange.shared().borrow().contains(&all[1].node());
    fleet.until("they hear each other", |_| all[1].follows(&all[0]) && is_heard());
    (fleet, all)
}

#[track_caller]
fn within(fleet: &mut Fleet, milliseconds: u64, what: &str, mut holds: impl FnMut() -> bool) {
    let begun = fleet.elapsed();
    fleet.until(what, |_| holds());
    assert!(
        fleet.elapsed() - begun <= Duration::from_millis(milliseconds),
        "{what} after {:?}",
        fleet.elapsed() - begun
    );
}

/// Takes the Lease from the publisher `old`, which does not get it again.
fn depose(fleet: &mut Fleet, old: &Replica) {
    fleet.lease.give_away(fleet.elapsed());
    fleet.until("the publisher steps down", |fleet| fleet.publishers().is_empty());
    fleet.lease.cut.lock().insert(old.name);
}

fn messages_reach_the_current_publisher_and_queues_are_bounded() {
    let (mut fleet, [old, new, _]) = start();
    let [mut at_old, mut at_new] = [&old, &new].map(|replica| replica.exchange.receive(TOPIC));
    let other_topic = old.exchange.receive("other");
    for replica in [&old, &new] {
        assert!(replica.exchange.send_to_publisher(TOPIC, replica.name.into()));
        fleet.until("it arrives", |_| !at_old.is_empty());
        let message = at_old.try_recv().unwrap();
        assert_eq!((message.from, message.payload), (replica.node(), replica.name.into()));
        assert!(!replica.exchange.send_to_publisher(TOPIC, vec![0; MAX_MESSAGE + 1].into()));
        let queued = (0..1000).filter(|_| replica.exchange.send_to_publisher(TOPIC, Bytes::new())).count();
        assert!((1..=64).contains(&queued), "{queued}");
        fleet.pass(Duration::from_secs(1));
        while at_old.try_recv().is_ok() {}
    }
    assert!(other_topic.is_empty() && at_new.is_empty());

    depose(&mut fleet, &old);
    within(&mut fleet, 500, "the follower has no publisher", || new.role() == Role::Unconnected);
    assert!(!new.exchange.send_to_publisher(TOPIC, Bytes::new()));
    fleet.until("it takes over", |_| new.role() == Role::Publisher);
    within(&mut fleet, 500, "the old one follows", || old.follows(&new));
    assert!(old.exchange.send_to_publisher(TOPIC, "later".into()));
    fleet.until("it arrives", |_| !at_new.is_empty());
    assert_eq!(at_new.try_recv().unwrap().payload, "later");
}

fn a_replica_notices_a_silent_publisher_and_gets_the_whole_state_when_it_reconnects() {
    let (mut fleet, [publisher, follower, _]) = start();
    let (first, own) = (entries(&[("kept", "1"), ("changed", "1"), ("removed", "1")]), entries(&[("own", "1")]));
    publisher.exchange.share(TOPIC, first.clone());
    follower.exchange.share(TOPIC, own.clone());
    within(&mut fleet, 200, "the publisher's state arrives", || {
        follower.shared_by(&publisher).as_ref() == Some(&first)
    });
    within(&mut fleet, 200, "the follower's state arrives", || publisher.shared_by(&follower).as_ref() == Some(&own));

    fleet.partition(publisher.name, &[follower.name]);
    within(&mut fleet, 2100, "the follower notices", || {
        follower.role() == Role::Unconnected && follower.shared_by(&publisher).is_none()
    });
    assert_eq!(publisher.role(), Role::Publisher);
    let second = entries(&[("kept", "1"), ("changed", "2")]);
    publisher.exchange.share(TOPIC, second.clone());
    fleet.repair(publisher.name, &[follower.name]);
    within(&mut fleet, 30_000, "it follows again", || follower.follows(&publisher));
    assert_eq!(follower.shared_by(&publisher), Some(second));
}

fn the_publishers_records_reach_every_replica_of_another_cluster() {
    let (mut fleet, [old, new, other]) = start();
    for records in [entries(&[("x", "1"), ("y/z", "1")]), entries(&[("x", "2")]), Entries::new()] {
        other.exchange.gossip(TOPIC, records.clone());
        within(&mut fleet, 5000, "c1's records arrive", || {
            [&old, &new].iter().all(|it| it.records_of("c1") == records)
        });
    }

    let [of_old, of_new] = ["old", "new"].map(|key| entries(&[(key, "1")]));
    old.exchange.gossip(TOPIC, of_old.clone());
    new.exchange.gossip(TOPIC, of_new.clone());
    within(&mut fleet, 5000, "the publisher's records arrive", || other.records_of("c0") == of_old);
    depose(&mut fleet, &old);
    fleet.until("the other takes over", |_| new.role() == Role::Publisher);
    within(&mut fleet, 15_000, "its records replace them", || other.records_of("c0") == of_new);
}
