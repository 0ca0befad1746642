//! Gossip and endpoint lists go round a broken link.

use std::time::Duration;

use portolan_topology::view::Liveness;

use super::script::{Fleet, cluster_of, clusters};
use crate::history::{Cluster, Event};

tests![
    a_partition_drops_nothing_and_what_changed_meanwhile_comes_after,
    gossip_goes_round_a_broken_link,
    endpoint_lists_go_round_a_broken_link_within_five_seconds,
    endpoint_lists_follow_a_chain_of_clusters,
];

/// The ready endpoints of the cluster `other`, as gossiped to `of`.
fn ready(fleet: &Fleet, of: &str, other: &str) -> u32 {
    let services = fleet.remote(of, other).map(|it| it.services.clone()).unwrap_or_default();
    services.values().flat_map(|service| service.zones.values()).map(|zone| zone.endpoints.ready).sum()
}

fn scale(fleet: &mut Fleet, cluster: usize, pods: usize) {
    fleet.apply(&Event::Scale { service: "checkout.shop".to_owned(), cluster, pods });
}

/// Replaces the pods of `from`. Returns how long after its own watcher `to` has their list.
fn roll(fleet: &mut Fleet, from: &str, to: &str) -> Duration {
    let own =
        |fleet: &Fleet| fleet.received_at(from).pop().and_then(|mut it| it.healthy.remove(&from.replace('c', "r")));
    fleet.until("its watcher has its pods", |fleet| own(fleet).is_some());
    let before = own(fleet);
    fleet.apply(&Event::Rollout { service: "checkout.shop".to_owned(), cluster: cluster_of(from) });
    fleet.until("it has read its source", |fleet| own(fleet) != before);
    let (begun, now) = (fleet.elapsed(), own(fleet).unwrap());
    fleet.until("the new endpoints arrive", |fleet| now.is_subset(&fleet.held(to, from)));
    fleet.elapsed() - begun
}

fn a_partition_drops_nothing_and_what_changed_meanwhile_comes_after() {
    let (mut fleet, others) = (Fleet::settled(7), ["c1", "c2"]);
    others.into_iter().for_each(|at| fleet.connect(at));
    fleet.until("they have c0's list", |fleet| others.iter().all(|at| fleet.held(at, "c0").len() == 3));
    fleet.partition("c0-0", &["c1-0", "c2-0"]);
    let is_fresh = |fleet: &Fleet, of: &str, other: &str| fleet.liveness(of, other) == Some(Liveness::Fresh);
    fleet.until("each suspects the other", |fleet| !is_fresh(fleet, "c1", "c0") && !is_fresh(fleet, "c0", "c1"));
    assert_eq!((ready(&fleet, "c0", "c1"), ready(&fleet, "c1", "c0")), (4, 3));
    assert!(is_fresh(&fleet, "c1", "c2"));
    scale(&mut fleet, 0, 5);
    fleet.pass(Duration::from_secs(3));
    fleet.repair("c0-0", &["c1-0", "c2-0"]);
    fleet.until("c0 is back, with its change", |fleet| {
        others.iter().all(|at| is_fresh(fleet, at, "c0") && ready(fleet, at, "c0") == 5)
    });
}

fn gossip_goes_round_a_broken_link() {
    let mut fleet = Fleet::unwatched(7, 1);
    fleet.partition("c0-0", &["c1-0"]);
    // Long enough for every stream between them to time out.
    fleet.pass(Duration::from_secs(10));
    assert_eq!(fleet.liveness("c1", "c0"), Some(Liveness::Fresh), "c2 relays its heartbeats");
    scale(&mut fleet, 0, 5);
    fleet.until("the change arrives through c2", |fleet| ready(fleet, "c1", "c0") == 5);
}

fn endpoint_lists_go_round_a_broken_link_within_five_seconds() {
    let mut fleet = Fleet::settled(7);
    fleet.connect("c1");
    roll(&mut fleet, "c1", "c0");
    fleet.partition("c0-0", &["c1-0"]);
    let first = roll(&mut fleet, "c1", "c0");
    assert!(first < Duration::from_secs(5), "{first:?}");
    for _ in 0..5 {
        fleet.pass(Duration::from_secs(3));
        assert!(roll(&mut fleet, "c1", "c0") < Duration::from_millis(500));
    }
    fleet.repair("c0-0", &["c1-0"]);
    fleet.partition("c0-0", &["c2-0"]);
    roll(&mut fleet, "c1", "c0");
}

fn endpoint_lists_follow_a_chain_of_clusters() {
    let last = Cluster { region: 3, replicas: 1, one_zone: true, ..Cluster::default() };
    let mut fleet = Fleet::of(7, [clusters(1), vec![last]].concat());
    scale(&mut fleet, 3, 1);
    ["c0", "c3"].into_iter().for_each(|at| fleet.connect(at));
    fleet.partition("c0-0", &["c2-0", "c3-0"]);
    fleet.partition("c1-0", &["c3-0"]);
    fleet.until("c3's state arrives", |fleet| ready(fleet, "c0", "c3") == 1);
    roll(&mut fleet, "c3", "c0");
    assert!(roll(&mut fleet, "c3", "c0") < Duration::from_secs(1));
}
