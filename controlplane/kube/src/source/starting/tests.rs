use std::future::pending;
use std::num::NonZeroU32;

use portolan_topology::service::{Endpoint, EndpointCounts, EndpointsByZone, Health, Port};
use tokio::sync::{oneshot, watch};

use super::*;

/// A zone with one endpoint for each letter: `r` is ready, `n` is not, `d` is draining and `-` is not listed.
fn services(zone: &str) -> LocalServices {
    let endpoints = (0..).zip(zone.chars()).filter_map(|(host, letter)| {
        let health = [('r', Health::Ready), ('n', Health::NotReady), ('d', Health::Draining)];
        let (_, health) = health.into_iter().find(|(it, _)| *it == letter)?;
        Some(Endpoint { address: ([10, 0, 0, host], 80).into(), weight: NonZeroU32::MIN, health, shard: None })
    });
    let endpoints: Vec<_> = endpoints.collect();
    let zones: EndpointsByZone =
        (!endpoints.is_empty()).then(|| ("AD_1".parse().ok(), endpoints)).into_iter().collect();
    let (id, ports) = ("a.shop".parse::<ServiceId>().unwrap(), vec![Port { number: 80, name: None }]);
    let service = LocalService { id: id.clone(), ports, endpoints: [(80, zones)].into(), capacity: None, warmup: None };
    LocalServices { synced: true, services: [(id, Arc::new(service))].into() }
}

/// The ready endpoints, and those that are listed and not draining.
fn counts(shown: &LocalServices) -> (u32, u32) {
    let zones = shown.services.values().flat_map(|service| service.counts_by_zone().into_values());
    zones.map(|EndpointCounts { total, ready, draining, .. }| (ready, total - draining)).next().unwrap_or_default()
}

#[derive(Default)]
struct Replica(Expected, LocalServices);

impl Replica {
    fn take(&mut self, seconds: u64, services: LocalServices) -> (u32, u32) {
        self.0.show(services, &Selection::all(), &mut self.1, Duration::from_secs(seconds));
        counts(&self.1)
    }

    #[track_caller]
    fn check(mut self, steps: &[(u64, &str, (u32, u32))]) -> Self {
        for (seconds, zone, expected) in steps {
            assert_eq!(self.take(*seconds, services(zone)), *expected, "{zone} after {seconds} s");
        }
        self
    }

    fn restarted(self) -> Self {
        Self(Expected::new(self.1.services), LocalServices::default())
    }
}

#[test]
fn starting_endpoints_count_once_they_have_been_ready() {
    Replica::default().check(&[
        (0, "rrr", (3, 3)),
        (1, "rrrnnnnnn", (3, 3)),
        (900, "rrrnnnnnr", (4, 4)),
        (901, "rrrrrrrrr", (9, 9)),
        (902, "rrrnnnnnn", (3, 9)),
    ]);
}

#[test]
fn the_endpoints_that_failed_during_a_scale_up_stay_listed() {
    let replica = Replica::default().check(&[(0, "-r-rr", (3, 3)), (1, "nrnrrn", (3, 3)), (2, "nnnnrn", (1, 3))]);
    assert_eq!(replica.1, services("-n-nr"));
}

#[test]
fn a_rollout_whose_new_endpoints_never_start_is_a_loss() {
    for gap in ["rddddddddd", "r", ""] {
        let replaced = "r---------nnnnnnnnn";
        Replica::default().check(&[
            (0, "rrrrrrrrrr", (10, 10)),
            (100, gap, if gap.is_empty() { (0, 0) } else { (1, 1) }),
            (119, replaced, (1, 10)),
            (900, replaced, (1, 10)),
        ]);
    }
}

#[test]
fn the_surge_of_a_rolling_update_is_no_peak() {
    let first = [(0, "rr", (2, 2)), (60, "rrn", (2, 2)), (65, "rrr", (3, 3))];
    let second = [(67, "drrn", (2, 2)), (80, "-rrn", (2, 2)), (95, "-rrr", (3, 3)), (95, "-drr", (2, 2))];
    Replica::default().check(&first).check(&second).check(&[(97, "-nrr", (2, 2)), (98, "--rn", (1, 2))]);
    Replica::default().check(&first).check(&[(65, "drr", (2, 2))]).check(&second);
}

#[test]
fn a_peak_is_forgotten_after_twenty_seconds_with_fewer_endpoints() {
    let steps = [(0, "rrrrrrrrr", (9, 9)), (1, "rrrrrr", (6, 6)), (10, "rrr", (3, 3))];
    for (seconds, expected) in [(20, 9), (21, 6), (30, 3)] {
        Replica::default().check(&steps).check(&[(seconds, "rrrnnnnnn", (3, expected))]);
    }
}

#[test]
fn without_history_every_listed_endpoint_is_expected() {
    Replica::default().check(&[(0, "rnnn", (1, 4)), (1, "rnnnnn", (1, 4))]);
    Replica::default().check(&[(0, "n", (0, 1)), (1, "nnn", (0, 3)), (2, "rnnn", (1, 4))]);
    Replica::default().check(&[(0, "r", (1, 1)), (1, "", (0, 0)), (30, "n", (0, 1)), (31, "rnn", (1, 3))]);
    let mut recreated = Replica::default().check(&[(0, "r", (1, 1))]);
    recreated.take(1, LocalServices { synced: true, ..LocalServices::default() });
    recreated.check(&[(2, "rnn", (1, 3))]);
}

#[test]
fn a_restart_keeps_the_counts_even_if_the_source_is_slow() {
    for (before, during, expected) in [("rrr", "rrrnnnnnn", 3), ("rrrrrrrrr", "rrrnnnnnn", 9)] {
        let replica = Replica::default().check(&[(0, before, (expected, expected)), (1, during, (3, expected))]);
        let mut replica = replica.restarted();
        replica.take(0, LocalServices::default());
        replica.take(1, LocalServices { synced: false, ..services("r") });
        replica.check(&[(60, "rrrnnnnnn", (3, expected))]);
    }
    let rolling = Replica::default().check(&[(0, "rrr", (3, 3)), (1, "rdd", (1, 1))]);
    rolling.restarted().check(&[(1, "r--nn", (1, 3))]);
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_history_or_with_an_old_one_takes_the_publishers() {
    for (before, stored, expected) in [("rrr", None, 3), ("rrrrrrrrr", Some("rrr"), 9)] {
        let (source, given) = watch::channel(Arc::new(services(before)));
        let (slot, mut shared) = watch::channel(Entries::new());
        let share = move |entries| drop(slot.send_replace(entries));
        let publisher = start(given.clone().into(), Expected::default(), pending(), share).snapshots();
        source.send_replace(Arc::new(services("rrrnnnnnn")));
        shared.changed().await.unwrap();
        assert_eq!(counts(&publisher.borrow()), (3, expected));

        let (connect, connected) = oneshot::channel();
        let stored = Expected::new(stored.map(services).unwrap_or_default().services);
        let mut follower = start(given.into(), stored, connected.map(Result::ok), drop).snapshots();
        assert_ne!(counts(&follower.borrow_and_update()), (3, expected));
        connect.send(Arc::new(shared.borrow().clone())).unwrap();
        follower.changed().await.unwrap();
        assert_eq!(**follower.borrow(), **publisher.borrow());

        source.send_replace(Arc::new(services("rrrrrrrrr")));
        shared.wait_for(Entries::is_empty).await.unwrap();
    }
}
