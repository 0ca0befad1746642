//! Partitions and crashes between clusters remove no endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portolan_topology::view::Liveness;

use super::script::Fleet;
use super::{LONGER_THAN_STALE_AFTER, POLICY};

tests![
    three_regions_come_up_and_a_client_gets_the_endpoints_of_all,
    a_partition_removes_nothing_and_heals,
    a_cluster_cut_off_from_everything_takes_itself_for_the_lost_one,
    a_policy_written_in_one_region_shifts_the_clients_of_another,
    a_crashed_control_plane_takes_no_endpoints_with_it_and_returns_with_a_higher_epoch,
];

/// The assignment's regions by priority, and the weights of the second priority in percent.
fn failover_order(fleet: &Fleet) -> (Vec<BTreeSet<String>>, BTreeMap<String, u32>) {
    let received = fleet.last_received().unwrap();
    let regions = received.priorities.values().map(|regions| regions.keys().cloned().collect()).collect();
    let second = received.priorities.get(&1).cloned().unwrap_or_default();
    let all: u32 = second.values().sum();
    (regions, second.into_iter().map(|(region, weight)| (region, (weight * 100 + all / 2) / all)).collect())
}

/// Asserts that assignment number `seen`, counted from 1, and every later one list all endpoints as healthy.
fn nothing_went_since(seen: usize, fleet: &Fleet) {
    let received = fleet.received_since(seen - 1);
    assert!(received.iter().all(|assignment| assignment.healthy == fleet.endpoints), "{received:#?}");
}

fn regions(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn shares(of: &[(&str, u32)]) -> BTreeMap<String, u32> {
    of.iter().map(|(region, share)| ((*region).to_owned(), *share)).collect()
}

fn three_regions_come_up_and_a_client_gets_the_endpoints_of_all() {
    let fleet = Fleet::settled(1);
    let (priorities, second) = failover_order(&fleet);
    assert_eq!(priorities, [regions(&["r0"]), regions(&["r2", "r1"])]);
    assert_eq!(second, shares(&[("r1", 70), ("r2", 30)]));
}

fn a_partition_removes_nothing_and_heals() {
    let mut fleet = Fleet::settled(2);
    let seen = fleet.received_count();
    fleet.partition("c0-0", &["c1-0", "c2-0"]);
    fleet.pass(LONGER_THAN_STALE_AFTER);
    for other in ["c1", "c2"] {
        assert_eq!(fleet.liveness("c0", other), Some(Liveness::Stale), "{other}");
        assert_eq!(fleet.liveness(other, "c0"), Some(Liveness::Stale), "c0, seen from {other}");
    }
    assert_eq!(fleet.liveness("c1", "c2"), Some(Liveness::Fresh), "the others go on");
    fleet.repair("c0-0", &["c1-0", "c2-0"]);
    fleet.until("all is fresh again, in the one group", Fleet::is_whole);
    nothing_went_since(seen, &fleet);
}

fn a_cluster_cut_off_from_everything_takes_itself_for_the_lost_one() {
    let mut fleet = Fleet::settled(3);
    let seen = fleet.received_count();
    let everything = ["c1-0", "pods-c1", "c2-0", "pods-c2"];
    fleet.partition("c0-0", &everything);
    fleet.pass(LONGER_THAN_STALE_AFTER);
    for other in ["c1", "c2"] {
        assert_eq!(fleet.liveness("c0", other), Some(Liveness::Isolated), "{other}");
    }
    fleet.repair("c0-0", &everything);
    fleet.until("all is fresh again", Fleet::is_whole);
    nothing_went_since(seen, &fleet);
}

fn a_policy_written_in_one_region_shifts_the_clients_of_another() {
    let mut fleet = Fleet::settled(4);
    let revision = fleet.write("c2", POLICY);
    fleet.until("c0 has applied it", |fleet| fleet.revision("c0") == Some(revision));
    fleet.until("the client receives the new weights", |fleet| {
        failover_order(fleet).1 == shares(&[("r1", 20), ("r2", 80)])
    });
    assert_eq!(failover_order(&fleet).0, [regions(&["r0"]), regions(&["r2", "r1"])]);
}

fn a_crashed_control_plane_takes_no_endpoints_with_it_and_returns_with_a_higher_epoch() {
    let mut fleet = Fleet::settled(5);
    let (seen, group) = (fleet.received_count(), fleet.raft_status("c0").unwrap().group);
    let (before, _) = fleet.remote("c0", "c1").unwrap().version;
    fleet.crash("c1");
    fleet.until("c1 is suspected", |fleet| fleet.liveness("c0", "c1") == Some(Liveness::Suspect));
    fleet.pass(Duration::from_secs(20));
    assert_eq!(fleet.liveness("c0", "c1"), Some(Liveness::Suspect), "its backends answer: it has not failed");
    nothing_went_since(seen, &fleet);
    let revision = fleet.write("c2", POLICY);
    fleet.bounce("c1");
    fleet.until("c1 is back, whole", |fleet| fleet.is_whole() && fleet.remote("c0", "c1").unwrap().version.0 > before);
    assert_eq!(fleet.raft_status("c1").unwrap().group, group, "the group is born once");
    fleet.until("c1 has what it missed", |fleet| fleet.revision("c1") == Some(revision));
    nothing_went_since(seen, &fleet);
}
