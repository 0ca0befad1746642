//! Tests of the whole balancer: how request outcomes affect which endpoints are picked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::tests::{OK, Shape, address, all_ready, assignment, balancer, down, report, shares_of};
use super::{Balancer, LeastRequest, Outcome, RequestInfo, Status};
use crate::orca::OrcaReport;
use crate::xds::model::{Assignment, EndpointHealth, Failback};

const THREE: Shape<'_> = &[&[("a", 1, &[(1, 1, OK), (2, 1, OK), (3, 1, OK)])]];

/// Makes `n` picks and finishes each with the outcome and latency that `end` returns for its port.
fn serve(balancer: &Balancer, n: u32, end: impl Fn(u16) -> (Outcome, Duration)) {
    for _ in 0..n {
        let pick = balancer.pick(&RequestInfo::default()).unwrap();
        let (outcome, latency) = end(pick.endpoint().address().port());
        pick.finish(outcome, Some(latency), None);
    }
}

/// Advances by `n` seconds, with 200 picks in each.
async fn seconds(balancer: &Balancer, n: u32, end: impl Fn(u16) -> (Outcome, Duration)) {
    for _ in 0..n {
        serve(balancer, 200, &end);
        tokio::time::advance(Duration::from_secs(1)).await;
        balancer.tick(Instant::now());
    }
}

/// Advances by `seconds` without requests.
async fn idle(balancer: &Balancer, seconds: u64) {
    for _ in 0..seconds {
        tokio::time::advance(Duration::from_secs(1)).await;
        balancer.tick(Instant::now());
    }
}

/// Returns how many of `n` concurrent requests go to the endpoint on `port`.
fn held_at(balancer: &Balancer, port: u16, n: u32) -> usize {
    let held: Vec<_> = (0..n).map(|_| balancer.pick(&RequestInfo::default()).unwrap().hold()).collect();
    held.iter().filter(|pick| pick.endpoint().address() == address(port)).count()
}

fn healthy(_: u16) -> (Outcome, Duration) {
    (Outcome::Success, Duration::from_millis(10))
}

fn ready(shape: Shape<'_>) -> Balancer {
    let balancer = balancer(shape);
    all_ready(&balancer);
    balancer.tick(Instant::now());
    balancer
}

#[tokio::test(start_paused = true)]
async fn the_slower_one_gets_less() {
    let balancer = ready(THREE);
    let end = |port| (Outcome::Success, Duration::from_millis(if port == 2 { 50 } else { 10 }));
    seconds(&balancer, 5, end).await;
    assert!(shares_of(&balancer, &[2, 1, 3], 3000)[0] < 0.05);
    // The slow endpoint is tried again and found to have recovered.
    seconds(&balancer, 300, healthy).await;
    let second = held_at(&balancer, 2, 300);
    assert!((60..140).contains(&second), "{second} of 300");
}

#[tokio::test(start_paused = true)]
async fn one_that_fails_at_once_attracts_nothing_is_ejected_and_proves_itself() {
    let balancer = ready(THREE);
    seconds(&balancer, 2, healthy).await;
    let fail = |port| if port == 2 { (Outcome::Failure, Duration::from_millis(1)) } else { healthy(port) };
    let failed = || balancer.wanted().iter().map(|endpoint| endpoint.outcomes().1).sum::<u64>();
    serve(&balancer, 1000, fail);
    assert!(failed() <= 3, "{}", failed());
    // Held requests keep the failing endpoint the least busy, until it has failed five times in a row.
    let mut held = Vec::new();
    while failed() < 5 {
        let pick = balancer.pick(&RequestInfo::default()).unwrap().hold();
        if pick.endpoint().address() == address(2) {
            pick.finish(Outcome::Failure, Some(Duration::from_millis(1)), None);
        } else {
            held.push(pick);
        }
    }
    drop(held);
    tokio::time::advance(Duration::from_secs(1)).await;
    balancer.tick(Instant::now());
    assert_eq!(shares_of(&balancer, &[2, 1, 3], 300)[0], 0.0);
    // After the ten-second ejection, the endpoint gets one request at a time.
    idle(&balancer, 30).await;
    assert_eq!(held_at(&balancer, 2, 300), 1);
    seconds(&balancer, 90, healthy).await;
    assert!(balancer.wanted().iter().any(|it| it.address() == address(2) && it.outcomes().0 > 100));
}

#[tokio::test(start_paused = true)]
async fn a_new_endpoint_among_others_begins_with_one_request() {
    let balancer = ready(&[&[("a", 1, &[(1, 1, OK), (2, 1, OK)])]]);
    seconds(&balancer, 2, healthy).await;
    balancer.assign(Arc::new(assignment(THREE)), Instant::now());
    report(&balancer, 3, &Status::Ready);
    let tried = (0..50).filter(|_| held_at(&balancer, 3, 10) > 0).count();
    assert!(tried < 40, "{tried} of 50: not every client at once");
    idle(&balancer, 20).await;
    assert_eq!(held_at(&balancer, 3, 100), 1);
    seconds(&balancer, 2, healthy).await;
    let early = held_at(&balancer, 3, 300);
    assert!((1..40).contains(&early), "{early}");
    seconds(&balancer, 70, healthy).await;
    let late = held_at(&balancer, 3, 300);
    assert!((80..120).contains(&late), "{late}");
}

#[tokio::test(start_paused = true)]
async fn a_stream_shows_by_its_first_byte_that_a_new_endpoint_serves_and_by_its_head_that_it_may_be_tried() {
    let balancer = ready(&[&[("a", 1, &[(1, 1, OK), (2, 1, OK)])]]);
    seconds(&balancer, 2, healthy).await;
    balancer.assign(Arc::new(assignment(THREE)), Instant::now());
    report(&balancer, 3, &Status::Ready);
    idle(&balancer, 20).await;
    let open: Vec<_> = (0..100).map(|_| balancer.pick(&RequestInfo::default()).unwrap().hold()).collect();
    let mut stream = open.into_iter().find(|pick| pick.endpoint().address() == address(3)).unwrap();
    stream.answered(Duration::from_millis(10));
    idle(&balancer, 5).await;
    assert_eq!(held_at(&balancer, 3, 100), 0, "what it answered may be an error");
    stream.opened();
    idle(&balancer, 70).await;
    let few = held_at(&balancer, 3, 300);
    assert!((1..40).contains(&few), "{few}");
    stream.accepted();
    seconds(&balancer, 70, healthy).await;
    let beside = held_at(&balancer, 3, 300);
    assert!((80..120).contains(&beside), "{beside}");
}

#[tokio::test(start_paused = true)]
async fn ejection_and_warm_up_are_as_the_assignment_says() {
    let balancer = ready(&[&[("a", 1, &[(1, 1, OK), (2, 1, OK)])]]);
    let mut assignment = assignment(THREE);
    assignment.outlier_detection.consecutive_errors = 2;
    assignment.outlier_detection.base_ejection_time = Duration::from_secs(100);
    // Ejection for consecutive errors does not wait for this interval.
    assignment.outlier_detection.interval = Duration::from_secs(60);
    assignment.warmup.window = Duration::ZERO;
    balancer.assign(Arc::new(assignment), Instant::now());
    report(&balancer, 3, &Status::Ready);
    // With no warm-up window, the first success gives the new endpoint its full share.
    seconds(&balancer, 2, healthy).await;
    let held: Vec<_> = (0..300).map(|_| balancer.pick(&RequestInfo::default()).unwrap().hold()).collect();
    let third = held.iter().filter(|pick| pick.endpoint().address() == address(3)).count();
    assert!((80..120).contains(&third), "{third}");
    // Two consecutive failures eject an endpoint, for longer than the default time.
    let mut failed = 0;
    for pick in held.into_iter().filter(|pick| pick.endpoint().address() == address(2)).take(2) {
        pick.finish(Outcome::Failure, Some(Duration::from_millis(10)), None);
        failed += 1;
    }
    assert_eq!(failed, 2);
    tokio::time::advance(Duration::from_secs(1)).await;
    balancer.tick(Instant::now());
    tokio::time::advance(Duration::from_secs(50)).await;
    balancer.tick(Instant::now());
    assert_eq!(shares_of(&balancer, &[2, 1, 3], 300)[0], 0.0);
}

#[tokio::test(start_paused = true)]
async fn peers_are_compared_over_the_interval_that_the_assignment_names() {
    let five: Shape<'_> = &[&[("a", 1, &[(1, 1, OK), (2, 1, OK), (3, 1, OK), (4, 1, OK), (5, 1, OK)])]];
    let balancer = ready(five);
    let mut assignment = assignment(five);
    assignment.outlier_detection.interval = Duration::from_secs(10);
    balancer.assign(Arc::new(assignment), Instant::now());
    for _ in 0..10 {
        assert!(ejected(&balancer).is_empty());
        // Three requests to each: too few in a second, and enough in ten.
        for port in 1..=5 {
            let others: Vec<_> = (1..=5).filter(|other| *other != port).map(address).collect();
            let request = RequestInfo { avoid: &others, ..RequestInfo::default() };
            for outcome in [Outcome::Failure, Outcome::Failure, Outcome::Success] {
                let outcome = if port == 2 { outcome } else { Outcome::Success };
                balancer.pick(&request).unwrap().finish(outcome, Some(Duration::from_millis(10)), None);
            }
        }
        tokio::time::advance(Duration::from_secs(1)).await;
        balancer.tick(Instant::now());
    }
    assert_eq!(ejected(&balancer), [2]);
}

#[tokio::test(start_paused = true)]
async fn a_process_that_came_back_is_a_new_one() {
    let balancer = ready(THREE);
    seconds(&balancer, 2, healthy).await;
    report(&balancer, 3, &down());
    report(&balancer, 3, &Status::Ready);
    idle(&balancer, 20).await;
    assert_eq!(held_at(&balancer, 3, 100), 1);
}

#[tokio::test(start_paused = true)]
async fn streams_that_outlive_a_connection_do_not_keep_others_from_the_next_one() {
    let balancer = ready(THREE);
    seconds(&balancer, 2, healthy).await;
    let streams: Vec<_> = (0..30).map(|_| balancer.pick(&RequestInfo::default()).unwrap().hold()).collect();
    report(&balancer, 3, &down());
    report(&balancer, 3, &Status::Ready);
    idle(&balancer, 20).await;
    let beside = held_at(&balancer, 3, 300);
    assert!((1..40).contains(&beside), "{beside}");
    drop(streams);
    idle(&balancer, 20).await;
    assert_eq!(held_at(&balancer, 3, 100), 1);
}

#[tokio::test(start_paused = true)]
async fn one_that_was_out_of_reach_is_a_new_one_whatever_it_was_called_meanwhile() {
    let balancer = ready(THREE);
    seconds(&balancer, 2, healthy).await;
    report(&balancer, 3, &down());
    // The control plane marks the endpoint unhealthy too, so the client does not connect until it is healthy again.
    let unhealthy = assignment(&[&[("a", 1, &[(1, 1, OK), (2, 1, OK), (3, 1, EndpointHealth::Unhealthy)])]]);
    balancer.assign(Arc::new(unhealthy), Instant::now());
    report(&balancer, 3, &Status::Idle);
    idle(&balancer, 20).await;
    balancer.assign(Arc::new(assignment(THREE)), Instant::now());
    report(&balancer, 3, &Status::Connecting);
    report(&balancer, 3, &Status::Ready);
    idle(&balancer, 20).await;
    assert_eq!(held_at(&balancer, 3, 100), 1);
    // Probing happens only once: replacing a connection later does not restart it.
    serve(&balancer, 200, healthy);
    idle(&balancer, 100).await;
    report(&balancer, 3, &Status::Connecting);
    report(&balancer, 3, &Status::Ready);
    assert!(held_at(&balancer, 3, 99) > 20);
}

#[tokio::test(start_paused = true)]
async fn a_locality_that_fails_whole_is_ejected_whole() {
    let balancer = ready(&[&[("a", 1, &[(1, 1, OK), (2, 1, OK)])], &[("b", 1, &[(3, 1, OK)])]]);
    seconds(&balancer, 2, |port| if port < 3 { (Outcome::Failure, Duration::from_millis(1)) } else { healthy(port) })
        .await;
    assert_eq!(shares_of(&balancer, &[3, 1, 2], 100), [1.0, 0.0, 0.0]);
}

#[tokio::test(start_paused = true)]
async fn the_last_locality_is_not_ejected_whole_though_all_fail_in_the_same_second() {
    let balancer = ready(&[&[("a", 1, &[(1, 1, OK), (2, 1, OK)]), ("b", 1, &[(3, 1, OK), (4, 1, OK)])]]);
    seconds(&balancer, 1, |_| (Outcome::Failure, Duration::from_millis(1))).await;
    assert!(balancer.pick(&RequestInfo::default()).is_ok());
}

#[tokio::test(start_paused = true)]
async fn many_new_ones_are_tried_later_when_the_first_that_were_are_slow() {
    /// Returns how many of 20 new endpoints were tried: the median over `seeds` runs, since a single run is noisy.
    async fn tried_in(seeds: u64, seconds_of: u32, cold: Duration) -> usize {
        let mut tried = Vec::new();
        for seed in 0..seeds {
            tried.push(tried_with(seed, seconds_of, cold).await);
        }
        tried.sort_unstable();
        tried[tried.len() / 2]
    }
    async fn tried_with(seed: u64, seconds_of: u32, cold: Duration) -> usize {
        let ports: Vec<(u16, u32, _)> = (1..=60).map(|port| (port, 1, OK)).collect();
        let balancer: Balancer = Balancer::new(LeastRequest, seed);
        balancer.assign(Arc::new(assignment(&[&[("a", 1, &ports[..40])]])), Instant::now());
        all_ready(&balancer);
        balancer.tick(Instant::now());
        seconds(&balancer, 2, healthy).await;
        balancer.assign(Arc::new(assignment(&[&[("a", 1, &ports)]])), Instant::now());
        (41..=60).for_each(|port| report(&balancer, port, &Status::Ready));
        let end = |port| (Outcome::Success, if port > 40 { cold } else { Duration::from_millis(10) });
        seconds(&balancer, seconds_of, end).await;
        balancer.wanted().iter().filter(|it| it.address().port() > 40 && it.outcomes().0 > 0).count()
    }
    let (as_fast, slow) = (Duration::from_millis(10), Duration::from_millis(200));
    let (warm, cold) = (tried_in(501, 9, as_fast).await, tried_in(501, 9, slow).await);
    assert!(warm >= 15 && cold >= 3 && cold * 4 <= warm * 3, "{warm} and {cold} of 20");
    assert_eq!(tried_in(11, 200, slow).await, 20, "each in the end");
}

#[tokio::test(start_paused = true)]
async fn a_locality_that_comes_back_slow_takes_little_of_its_share_until_it_is_healthy_and_all_in_the_end() {
    let balancer = ready(&[&[("a", 1, &[(1, 1, OK), (2, 1, OK)]), ("b", 1, &[(3, 1, OK), (4, 1, OK)])]]);
    seconds(&balancer, 3, healthy).await;
    (3..5).for_each(|port| report(&balancer, port, &down()));
    (3..5).for_each(|port| report(&balancer, port, &Status::Ready));
    let share = |balancer: &Balancer| balancer.explain(Instant::now())[1].share;
    let slow = |port| (Outcome::Success, Duration::from_millis(if port > 2 { 80 } else { 10 }));
    // After the three-second hold-down, the ten-second ramp would be over if nothing slowed it.
    seconds(&balancer, 14, slow).await;
    let held = share(&balancer);
    assert!(held > 0.0 && held < 0.05, "{held}");
    seconds(&balancer, 8, healthy).await;
    let better = share(&balancer);
    assert!(better > 2.0 * held, "{held} {better}");
    seconds(&balancer, 40, slow).await;
    assert!((share(&balancer) - 0.5).abs() < 1e-9, "the ramp ends, however slow it is");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_reports_how_warm_it_is_gets_as_much() {
    let balancer = ready(&[&[("a", 1, &[(1, 1, OK), (2, 1, OK)])]]);
    seconds(&balancer, 2, healthy).await;
    balancer.assign(Arc::new(assignment(THREE)), Instant::now());
    report(&balancer, 3, &Status::Ready);
    seconds(&balancer, 20, healthy).await;
    let reporting =
        |warmth: f64| OrcaReport { named_metrics: [("warmth".into(), warmth)].into(), ..OrcaReport::default() };
    let third = || balancer.wanted().into_iter().find(|it| it.address() == address(3)).unwrap();
    let answer = |report: &OrcaReport| {
        loop {
            let pick = balancer.pick(&RequestInfo::default()).unwrap();
            let hit = pick.endpoint().address() == address(3);
            pick.finish(Outcome::Success, Some(Duration::from_millis(10)), hit.then_some(report));
            if hit {
                break;
            }
        }
    };
    let got = || third().allocation.cell().admission().factor();
    answer(&reporting(0.8));
    idle(&balancer, 7).await;
    assert!((got() - 0.8).abs() < 1e-3, "{}: nothing else was heard since", got());
    // For six seconds, responses report no warmth, so the normal ramp continues from the last reported value.
    seconds(&balancer, 6, healthy).await;
    assert!((got() - 0.9).abs() < 1e-3, "{}", got());
    for (warmth, factor) in [(0.5, 0.5), (0.2, 0.2), (0.0, 0.1), (7.0, 1.0)] {
        answer(&reporting(warmth));
        tokio::time::advance(Duration::from_secs(1)).await;
        balancer.tick(Instant::now());
        assert!((got() - factor).abs() < 1e-3, "{warmth}: {}", got());
    }
}

/// Sends one request to the endpoint on `port`, one of three, and finishes it with `outcome`.
fn end_at(balancer: &Balancer, port: u16, outcome: Outcome, report: Option<&OrcaReport>) {
    let others: Vec<_> = (1..=3).filter(|other| *other != port).map(address).collect();
    let pick = balancer.pick(&RequestInfo { avoid: &others, ..RequestInfo::default() }).unwrap();
    assert_eq!(pick.endpoint().address(), address(port));
    pick.finish(outcome, Some(Duration::from_millis(10)), report);
}

fn ejected(balancer: &Balancer) -> Vec<u16> {
    balancer.endpoints().iter().filter(|state| state.ejected).map(|state| state.endpoint.address().port()).collect()
}

fn restart(balancer: &Balancer, port: u16) {
    report(balancer, port, &down());
    report(balancer, port, &Status::Ready);
}

#[tokio::test(start_paused = true)]
async fn failed_probes_eject_no_more_than_the_most() {
    let balancer = ready(THREE);
    for port in 1..=3 {
        restart(&balancer, port);
        end_at(&balancer, port, Outcome::Failure, None);
    }
    idle(&balancer, 3).await;
    assert_eq!(ejected(&balancer).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_failure_behind_a_good_answer_is_no_failed_probe() {
    let balancer = ready(THREE);
    restart(&balancer, 2);
    end_at(&balancer, 2, Outcome::Success, None);
    end_at(&balancer, 2, Outcome::Failure, None);
    idle(&balancer, 3).await;
    assert!(ejected(&balancer).is_empty());
}

#[tokio::test(start_paused = true)]
async fn who_was_ejected_is_tried_at_once_when_nobody_else_is_left() {
    let losses: [fn(&Balancer); 2] = [
        |balancer| (2..=3).for_each(|port| report(balancer, port, &down())),
        |balancer| balancer.assign(Arc::new(assignment(&[&[("a", 1, &[(1, 1, OK)])]])), Instant::now()),
    ];
    for lose_the_others in losses {
        let balancer = ready(THREE);
        (0..5).for_each(|_| end_at(&balancer, 1, Outcome::Failure, None));
        idle(&balancer, 1).await;
        assert_eq!(ejected(&balancer), [1]);
        lose_the_others(&balancer);
        assert_eq!(held_at(&balancer, 1, 10), 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_reports_it_is_cold_is_believed_by_a_client_that_has_just_begun() {
    let balancer = ready(THREE);
    let cold = OrcaReport { named_metrics: [("warmth".into(), 0.2)].into(), ..OrcaReport::default() };
    end_at(&balancer, 3, Outcome::Success, Some(&cold));
    idle(&balancer, 1).await;
    let share = shares_of(&balancer, &[3, 1, 2], 3000)[0];
    assert!((0.06..0.12).contains(&share), "a fifth of what each of the others gets: {share}");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_failed_everywhere_near_goes_to_the_next_priority() {
    let balancer =
        ready(&[&[("a", 1, &[(1, 1, OK)])], &[("b", 1, &[(2, 1, OK), (3, 1, OK)])], &[("c", 1, &[(4, 1, OK)])]]);
    let after = |tried: &[u16]| -> Vec<u16> {
        let avoid: Vec<_> = tried.iter().copied().map(address).collect();
        let request = RequestInfo { avoid: &avoid, ..RequestInfo::default() };
        let ports: BTreeSet<_> =
            (0..50).map(|_| balancer.pick(&request).unwrap().endpoint().address().port()).collect();
        ports.into_iter().collect()
    };
    assert_eq!(after(&[]), [1]);
    assert_eq!(after(&[1]), [2, 3]);
    assert_eq!(after(&[1, 2, 3]), [4]);
    assert_eq!(after(&[1, 2, 3, 4]), [1]);
}

#[tokio::test(start_paused = true)]
async fn of_the_control_plane_s_ramp_and_the_client_s_own_the_slower_holds() {
    let balancer = ready(&[&[("a", 1, &[(1, 1, OK)])], &[("b", 1, &[(2, 1, OK)])]]);
    idle(&balancer, 2).await;
    restart(&balancer, 1);
    // Three seconds of hold-down, and half of the ramp.
    idle(&balancer, 8).await;
    for (planned, expected) in [(20, 0.2), (50, 0.5), (80, 0.5)] {
        let plan = assignment(&[&[("a", planned, &[(1, 1, OK)]), ("b", 100 - planned, &[(2, 1, OK)])]]);
        balancer.assign(Arc::new(plan), Instant::now());
        let share = balancer.explain(Instant::now())[0].share;
        assert!((share - expected).abs() < 1e-9, "{planned}% are planned: {share}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failback_that_the_control_plane_paces_gets_no_second_hold_down() {
    // A control plane that jumps to the whole share has no ramp of its own.
    for (steps, expected) in [(&[10][..], 0.1), (&[10, 40, 70], 0.7), (&[70], 0.0), (&[10, 70], 0.1)] {
        let balancer = ready(&[&[("a", 70, &[(1, 1, OK)]), ("b", 30, &[(2, 1, OK)])]]);
        idle(&balancer, 2).await;
        balancer
            .assign(Arc::new(assignment(&[&[("b", 1, &[(2, 1, OK)])], &[("a", 1, &[(1, 1, OK)])]])), Instant::now());
        idle(&balancer, 15).await;
        restart(&balancer, 1);
        for &planned in steps {
            let plan = assignment(&[&[("a", planned, &[(1, 1, OK)]), ("b", 100 - planned, &[(2, 1, OK)])]]);
            balancer.assign(Arc::new(plan), Instant::now());
        }
        let share = balancer.explain(Instant::now())[0].share;
        assert!((share - expected).abs() < 1e-9, "{steps:?}% are planned: {share}");
    }
}

/// The caller's zone, its other zone and two other regions. The tens digit of a port is its locality.
const REGIONS: Shape<'_> = &[
    &[("a1", 1, &[(11, 1, OK), (12, 1, OK), (13, 1, OK)])],
    &[("a2", 1, &[(21, 1, OK), (22, 1, OK), (23, 1, OK)])],
    &[("b1", 1, &[(31, 1, OK), (32, 1, OK), (33, 1, OK)]), ("b2", 1, &[(41, 1, OK), (42, 1, OK), (43, 1, OK)])],
    &[("c1", 1, &[(51, 1, OK), (52, 1, OK), (53, 1, OK)]), ("c2", 1, &[(61, 1, OK), (62, 1, OK), (63, 1, OK)])],
];

/// A client of [`REGIONS`] with Portolan's default settings, which makes 25 calls a second.
struct Caller {
    balancer: Balancer,
    random: StdRng,
}

impl Caller {
    async fn new(seed: u64) -> Self {
        let balancer = Balancer::new(LeastRequest, seed);
        let (failback, overprovisioning) = (Failback::default(), vec![100_000; REGIONS.len()]);
        balancer.assign(Arc::new(Assignment { failback, overprovisioning, ..assignment(REGIONS) }), Instant::now());
        all_ready(&balancer);
        balancer.tick(Instant::now());
        let mut caller = Self { balancer, random: StdRng::seed_from_u64(seed) };
        caller.call(10, |_| 0.0).await;
        caller
    }

    /// Calls for `seconds` while each locality has a failure ratio. Returns the fractions of calls that stayed in the zone
    /// and that succeeded.
    async fn call(&mut self, seconds: u32, failure_ratio: impl Fn(u16) -> f64) -> (f64, f64) {
        let (mut stayed, mut succeeded) = (0, 0);
        for _ in 0..seconds {
            for _ in 0..25 {
                let pick = self.balancer.pick(&RequestInfo::default()).unwrap();
                let locality = pick.endpoint().address().port() / 10;
                let fails = self.random.random_bool(failure_ratio(locality));
                (stayed, succeeded) = (stayed + u32::from(locality == 1), succeeded + u32::from(!fails));
                pick.finish(
                    if fails { Outcome::Failure } else { Outcome::Success },
                    Some(Duration::from_millis(10)),
                    None,
                );
            }
            idle(&self.balancer, 1).await;
        }
        (f64::from(stayed) / f64::from(25 * seconds), f64::from(succeeded) / f64::from(25 * seconds))
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_release_in_all_regions_moves_under_five_percent() {
    let mut moved = Vec::new();
    for ratio in [0.2, 0.3, 0.5, 0.7, 0.9, 1.0] {
        for seed in 0..5 {
            let (stayed, _) = Caller::new(seed).await.call(600, |_| ratio).await;
            moved.extend((stayed < 0.95).then_some((ratio, seed, 1.0 - stayed)));
        }
    }
    assert_eq!(moved, [], "failure ratio, seed and fraction moved");
}

#[tokio::test(start_paused = true)]
async fn failing_tiers_are_left_for_a_better_one() {
    for (failing, elsewhere) in [(1, 0.0), (2, 0.0), (4, 0.0), (1, 0.2)] {
        let ratio = |locality| if locality <= failing { 1.0 } else { elsewhere };
        let mut caller = Caller::new(1).await;
        caller.call(8, ratio).await;
        let (_, succeeded) = caller.call(300, ratio).await;
        assert!(succeeded > 0.97 - elsewhere, "{failing} localities fail: {succeeded}");
    }
}

#[tokio::test(start_paused = true)]
async fn failover_resumes_after_an_outage_everywhere() {
    let own_zone = |locality| if locality == 1 { 1.0 } else { 0.0 };
    // The zone either recovers with the others and fails again, or never recovers.
    for (healthy, wait) in [(30, 5), (0, 310)] {
        let mut caller = Caller::new(1).await;
        caller.call(30, |_| 1.0).await;
        caller.call(healthy, |_| 0.0).await;
        caller.call(wait, own_zone).await;
        let (_, succeeded) = caller.call(60, own_zone).await;
        assert!(succeeded > 0.97, "after {healthy} healthy seconds: {succeeded}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_down_ends_when_the_localities_in_use_fail() {
    for seed in 0..5 {
        let mut caller = Caller::new(seed).await;
        caller.call(3, |locality| if locality == 1 { 1.0 } else { 0.3 }).await;
        let elsewhere = |locality| if locality == 1 { 0.0 } else { 0.3 };
        caller.call(12, elsewhere).await;
        let (_, succeeded) = caller.call(30, elsewhere).await;
        assert!(succeeded > 0.97, "seed {seed}: {succeeded}");
    }
}
