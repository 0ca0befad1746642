//! Three whole control planes in one process, in simulated time, with injected I/O: turmoil's sockets, in-memory disks,
//! and tokio's paused clock. Nothing here sleeps or opens a real socket.
//!
//! Seeds control turmoil and Portolan's own generators. They do not control openraft's election timeouts, TLS keys,
//! hash map order, tokio's `select!`, or `spawn_blocking` (flushes, records), which uses real threads that simulated
//! time waits for. A seed therefore does not fix the order of all events, and assertions must hold in every order.

mod caller;
mod client;
mod clocks;
mod drains;
mod feedback;
mod lease;
mod outages;
mod overrides;
mod policy;
mod replicas;
mod traffic;
mod verdicts;
mod wall;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portolan_topology::view::Liveness;

use self::world::Fleet;

/// Longer than the federation takes to mark a silent cluster as stale.
const LONGER_THAN_STALE_AFTER: Duration = Duration::from_secs(75);

/// Overrides the topology's failover targets for `checkout`.
const POLICY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: TrafficPolicy
metadata: {name: checkout, namespace: shop}
spec:
  targetRefs: [{group: '', kind: Service, name: checkout}]
  locality: {failover: [{region: eu, weight: 20}, {region: ap, weight: 80}]}
";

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

#[test]
fn three_regions_come_up_and_a_client_gets_the_endpoints_of_all() {
    let fleet = Fleet::settled(1);
    let (priorities, second) = failover_order(&fleet);
    assert_eq!(priorities, [regions(&["us"]), regions(&["ap", "eu"])]);
    assert_eq!(second, shares(&[("eu", 70), ("ap", 30)]));
}

#[test]
fn a_partition_removes_nothing_and_heals() {
    let mut fleet = Fleet::settled(2);
    let seen = fleet.received_count();
    fleet.partition("plane-a", &["plane-b", "plane-c"]);
    fleet.pass(LONGER_THAN_STALE_AFTER);
    for other in ["b", "c"] {
        assert_eq!(fleet.liveness("a", other), Some(Liveness::Stale), "{other}");
        assert_eq!(fleet.liveness(other, "a"), Some(Liveness::Stale), "a, seen from {other}");
    }
    assert_eq!(fleet.liveness("b", "c"), Some(Liveness::Fresh), "the others go on");
    fleet.repair("plane-a", &["plane-b", "plane-c"]);
    fleet.until("all is fresh again, in the one group", Fleet::is_whole);
    nothing_went_since(seen, &fleet);
}

#[test]
fn a_cluster_cut_off_from_everything_takes_itself_for_the_lost_one() {
    let mut fleet = Fleet::settled(3);
    let seen = fleet.received_count();
    let everything = ["plane-b", "backends-b", "plane-c", "backends-c"];
    fleet.partition("plane-a", &everything);
    fleet.pass(LONGER_THAN_STALE_AFTER);
    for other in ["b", "c"] {
        assert_eq!(fleet.liveness("a", other), Some(Liveness::Isolated), "{other}");
    }
    fleet.repair("plane-a", &everything);
    fleet.until("all is fresh again", Fleet::is_whole);
    nothing_went_since(seen, &fleet);
}

#[test]
fn a_policy_written_in_one_region_shifts_the_clients_of_another() {
    let mut fleet = Fleet::settled(4);
    let revision = fleet.write("c", POLICY);
    fleet.until("a has applied it", |fleet| fleet.revision("a") == Some(revision));
    fleet.until("the client receives the new weights", |fleet| {
        failover_order(fleet).1 == shares(&[("eu", 20), ("ap", 80)])
    });
    assert_eq!(failover_order(&fleet).0, [regions(&["us"]), regions(&["ap", "eu"])]);
}

#[test]
fn a_crashed_control_plane_takes_no_endpoints_with_it_and_returns_with_a_higher_epoch() {
    let mut fleet = Fleet::settled(5);
    let (seen, group) = (fleet.received_count(), fleet.raft_status("a").unwrap().group);
    let (before, _) = fleet.remote("a", "b").unwrap().version;
    fleet.crash("b");
    fleet.until("b is suspected", |fleet| fleet.liveness("a", "b") == Some(Liveness::Suspect));
    fleet.pass(Duration::from_secs(20));
    assert_eq!(fleet.liveness("a", "b"), Some(Liveness::Suspect), "its backends answer: it has not failed");
    nothing_went_since(seen, &fleet);
    let revision = fleet.write("c", POLICY);
    fleet.bounce("b");
    fleet.until("b is back, whole", |fleet| fleet.is_whole() && fleet.remote("a", "b").unwrap().version.0 > before);
    assert_eq!(fleet.raft_status("b").unwrap().group, group, "the group is born once");
    fleet.until("b has what it missed", |fleet| fleet.revision("b") == Some(revision));
    nothing_went_since(seen, &fleet);
}
