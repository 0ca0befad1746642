//! Tests of the whole balancer against endpoints with queues. They have room for the calls only if all of them serve.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, advance};

use super::tests::{OK, all_ready, assignment, down, report};
use super::{Balancer, LeastRequest, Outcome, Pick, RequestInfo, Status};
use crate::xds::model::{Assignment, DropOverload, Failback};

const STEP: Duration = Duration::from_millis(5);
/// An endpoint serves one call at a time, even if its caller has given up.
const WORK: Duration = Duration::from_millis(40);
const LONGEST_QUEUE: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(1);

/// One client's calls to zones of equal size, with Portolan's default settings. The hundreds of a port are its zone.
struct Service {
    balancer: Balancer,
    pods: u16,
    random: StdRng,
    /// When each endpoint's queue will be empty.
    idle_at: BTreeMap<u16, Instant>,
    /// Each open call, with its end, its outcome and its latency.
    open: Vec<(Pick<()>, Instant, Outcome, Duration)>,
}

impl Service {
    /// The zones are priorities, in this order.
    fn new(zones: &[u16], pods: u16, seed: u64) -> Self {
        let (balancer, random) = (Balancer::new(LeastRequest, seed), StdRng::seed_from_u64(seed));
        let service = Self { balancer, pods, random, idle_at: BTreeMap::new(), open: Vec::new() };
        service.assign(zones, 0);
        all_ready(&service.balancer);
        service
    }

    fn ports(&self, zone: u16) -> impl Iterator<Item = u16> {
        (0..self.pods).map(move |pod| 100 * zone + pod)
    }

    fn assign(&self, zones: &[u16], dropped_percent: u32) {
        let tier = |zone: &u16| {
            let endpoints = Vec::from_iter(self.ports(*zone).map(|port| (port, 1, OK)));
            assignment(&[&[(&zone.to_string(), 1, &endpoints)]]).priorities.remove(0)
        };
        let drops = (dropped_percent > 0)
            .then(|| DropOverload { category: "overload".into(), per_million: dropped_percent * 10_000 });
        let assignment = Assignment {
            priorities: zones.iter().map(tier).collect(),
            failback: Failback::default(),
            overprovisioning: vec![100_000; zones.len()],
            drops: vec![Arc::from_iter(drops); zones.len()],
            ..assignment(&[])
        };
        self.balancer.assign(Arc::new(assignment), Instant::now());
    }

    /// Calls for `seconds` at this `load`, where 1 saturates a zone. The ports that `fail` do so at once. Returns the
    /// fraction of calls that succeed.
    async fn call(&mut self, seconds: u32, load: f64, fail: impl Fn(u16) -> bool) -> f64 {
        let (mut calls, mut succeeded) = (0, 0);
        for _ in 0..seconds * (1000 / STEP.as_millis() as u32) {
            let now = self.step();
            for _ in 0..self.pods {
                if self.random.random_bool(load * STEP.div_duration_f64(WORK)) {
                    calls += 1;
                    succeeded += u32::from(self.start(&fail, now) == Outcome::Success);
                }
            }
            advance(STEP).await;
        }
        f64::from(succeeded) / f64::from(calls)
    }

    /// Ends the calls that are due, and returns the time.
    fn step(&mut self) -> Instant {
        let now = Instant::now();
        for (pick, _, outcome, latency) in self.open.extract_if(.., |call| call.1 <= now) {
            pick.finish(outcome, Some(latency), None);
        }
        self.balancer.tick(now);
        now
    }

    fn start(&mut self, fail: impl Fn(u16) -> bool, now: Instant) -> Outcome {
        let Ok(pick) = self.balancer.pick(&RequestInfo::default()) else { return Outcome::Failure };
        let port = pick.endpoint().address().port();
        let idle_at = self.idle_at.entry(port).or_insert(now);
        let latency = idle_at.saturating_duration_since(now) + WORK;
        let (outcome, latency) = if fail(port) || latency > LONGEST_QUEUE {
            (Outcome::Failure, STEP)
        } else {
            *idle_at = now + latency;
            if latency < DEADLINE { (Outcome::Success, latency) } else { (Outcome::Failure, DEADLINE) }
        };
        self.open.push((pick.hold(), now + latency, outcome, latency));
        outcome
    }
}

fn none(_: u16) -> bool {
    false
}

#[tokio::test(start_paused = true)]
async fn a_zone_serves_again_after_a_surge() {
    let mut poor = Vec::new();
    for (pods, seconds, seed) in [(2, 5, 0), (3, 5, 1), (3, 30, 2), (4, 15, 3), (10, 5, 4), (10, 30, 5)] {
        let mut service = Service::new(&[1], pods, seed);
        service.call(5, 0.75, none).await;
        service.call(seconds, 1.5, none).await;
        service.call(10, 0.75, none).await;
        let succeeded = service.call(30, 0.75, none).await;
        poor.extend((succeeded < 0.99).then_some((pods, seconds, succeeded)));
    }
    assert_eq!(poor, [], "pods, seconds of the surge, and the fraction that succeeds");
}

#[tokio::test(start_paused = true)]
async fn all_endpoints_serve_again_after_an_outage_that_they_shared() {
    let mut poor = Vec::new();
    for zones in [&[1][..], &[1, 2]] {
        for (pods, seconds, seed) in [(2, 3, 0), (3, 3, 1), (3, 30, 2), (4, 15, 3), (10, 3, 4), (10, 30, 5)] {
            let mut service = Service::new(zones, pods, seed);
            service.call(5, 0.75, none).await;
            service.call(seconds, 0.75, |_| true).await;
            let succeeded = service.call(40, 0.75, none).await;
            poor.extend((succeeded < 0.98).then_some((zones.len(), pods, seconds, succeeded)));
        }
    }
    assert_eq!(poor, [], "zones, pods, seconds of the outage, and the fraction that succeeds");
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_stays_broken_after_a_shared_outage_is_left() {
    let mut service = Service::new(&[1], 4, 0);
    service.call(5, 0.5, |_| true).await;
    let succeeded = service.call(60, 0.5, |port| port == 100).await;
    assert!(succeeded > 0.99, "{succeeded}");
}

/// The other zone has no room for the calls that were dropped.
#[tokio::test(start_paused = true)]
async fn a_zone_that_ends_the_drops_gets_no_hold_down() {
    for reconnects_first in [true, false] {
        let mut service = Service::new(&[1, 2], 3, 0);
        service.call(5, 0.75, none).await;
        service.ports(1).for_each(|port| report(&service.balancer, port, &down()));
        service.assign(&[2, 1], 50);
        service.call(20, 0.75, none).await;
        let reconnect = || service.ports(1).for_each(|port| report(&service.balancer, port, &Status::Ready));
        reconnects_first.then(reconnect);
        service.assign(&[1, 2], 0);
        reconnect();
        service.call(2, 0.75, none).await;
        let succeeded = service.call(20, 0.75, |port| port >= 200).await;
        assert_eq!(succeeded, 1.0, "reconnects first: {reconnects_first}");
    }
}

/// With so many open calls on the other endpoints, one that fails at once is the least busy by far.
#[tokio::test(start_paused = true)]
async fn endpoints_that_fail_at_once_after_a_surge_attract_no_calls() {
    for (broken, seed) in [(1, 0), (2, 0), (2, 3), (3, 0)] {
        let mut service = Service::new(&[1], 4, seed);
        let opened = Vec::from_iter((0..80).map(|_| service.balancer.pick(&RequestInfo::default()).unwrap().hold()));
        let _streams = Vec::from_iter(opened.into_iter().filter(|it| it.endpoint().address().port() >= 100 + broken));
        service.call(3, 0.15, none).await;
        service.call(5, 1.5, none).await;
        service.call(4, 0.15, |port| port < 100 + broken).await;
        let succeeded = service.call(20, 0.15, |port| port < 100 + broken).await;
        assert!(succeeded > 0.95, "{broken} fail: {succeeded}");
    }
}

/// Another control plane may shed some load all the time.
#[tokio::test(start_paused = true)]
async fn drops_that_go_on_leave_the_hold_down_alone() {
    let mut service = Service::new(&[1, 2], 3, 0);
    service.assign(&[1, 2], 1);
    service.ports(1).for_each(|port| report(&service.balancer, port, &down()));
    service.call(5, 0.5, none).await;
    service.ports(1).for_each(|port| report(&service.balancer, port, &Status::Ready));
    service.call(1, 0.5, none).await;
    service.assign(&[1, 2], 1);
    service.idle_at.clear();
    service.call(3, 0.5, none).await;
    assert!(service.ports(2).all(|port| service.idle_at.contains_key(&port)), "{:?}", service.idle_at.keys());
}

#[tokio::test(start_paused = true)]
async fn the_first_endpoint_to_succeed_after_a_shared_outage_is_not_overloaded() {
    for (pods, seed) in [2, 3].into_iter().flat_map(|pods| (0..20).map(move |seed| (pods, seed))) {
        let mut service = Service::new(&[1], pods, seed);
        service.call(2, 0.75, none).await;
        service.call(4, 0.75, |_| true).await;
        let succeeded = service.call(10, 0.75, none).await;
        assert!(succeeded > 0.99, "{pods} pods, seed {seed}: {succeeded}");
    }
}

/// Such failures take as long as timeouts do, but are no sign of a queue. Even shares would fail 7.5%.
#[tokio::test(start_paused = true)]
async fn a_slow_service_avoids_an_endpoint_that_fails_some_calls() {
    let (mut service, mut outcomes) = (Service::new(&[1], 4, 0), Vec::new());
    for _ in 0..6000 {
        let now = service.step();
        let pick = service.balancer.pick(&RequestInfo::default()).unwrap();
        let fails = pick.endpoint().address().port() == 100 && service.random.random_bool(0.3);
        let outcome = if fails { Outcome::Failure } else { Outcome::Success };
        let latency = Duration::from_millis(service.random.random_range(1000..2000));
        service.open.push((pick.hold(), now + latency, outcome, latency));
        outcomes.push(outcome);
        advance(10 * STEP).await;
    }
    let failed = outcomes.iter().filter(|it| **it == Outcome::Failure).count();
    assert!(failed < outcomes.len() / 50, "{failed} of {}", outcomes.len());
}
