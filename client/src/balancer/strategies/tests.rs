//! Tests of each strategy inside a balancer, as a channel uses it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use tokio::time::Instant;

use super::super::tests::{OK, all_ready, assignment};
use super::super::{
    Admission, Balancer, Candidates, Choice, Chosen, Cost, LeastRequest, Member, Outcome, Pick, RequestInfo, Status,
    Strategy,
};
use super::*;
use crate::orca::OrcaReport;
use crate::xds::balancing::{TableSize, Weighting};

fn over(strategy: impl Into<Chosen>, weights: &[u32]) -> Balancer {
    let balancer = Balancer::new(strategy, 7);
    let endpoints: Vec<_> = (1..).zip(weights).map(|(port, weight)| (port, *weight, OK)).collect();
    balancer.assign(Arc::new(assignment(&[&[("a", 1, &endpoints)]])), Instant::now());
    for endpoint in balancer.wanted() {
        balancer.report(&endpoint, Status::Ready, Instant::now());
    }
    balancer
}

fn port(pick: &Pick<()>) -> u16 {
    pick.endpoint().address().port()
}

fn key(hash: u64) -> RequestInfo<'static> {
    RequestInfo { hash: Some(hash), ..RequestInfo::default() }
}

/// Where each key goes while nothing is in flight.
fn placed(balancer: &Balancer, keys: u64) -> BTreeMap<u64, u16> {
    (0..keys).map(|hash| (hash, port(&balancer.pick(&key(hash)).unwrap()))).collect()
}

fn check_hashing(strategy: impl Into<Chosen> + Copy, tolerance: f64) {
    let weights = [1, 1, 1, 1, 2, 2];
    let all = over(strategy, &weights);
    let before = placed(&all, 4000);
    assert_eq!(before, placed(&over(strategy, &weights), 4000), "the same in every process");
    for (port, weight) in (1..).zip(weights) {
        let share = before.values().filter(|at| **at == port).count() as f64 / 4000.0;
        let wanted = f64::from(weight) / 8.0;
        assert!((share / wanted - 1.0).abs() < tolerance, "{port}: {share}, not {wanted}");
    }
    let after = placed(&over(strategy, &weights[..5]), 4000);
    let moved = before.iter().filter(|(hash, at)| **at != 6 && after[hash] != **at).count();
    assert!(moved < 400, "{moved} keys moved whose endpoint stayed");
    // With a hundred requests for one key, no endpoint exceeds the weighted mean by more than a quarter.
    let held: Vec<_> = (0..100).map(|_| all.pick(&key(5)).unwrap().hold()).collect();
    for (at, weight) in (1..).zip(weights) {
        let has = held.iter().filter(|pick| port(pick) == at).count() as f64;
        assert!(has <= (1.25 * 107.0 * f64::from(weight) / 8.0).ceil(), "{at} has {has}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_ring_keeps_keys_in_place_and_loads_bounded() {
    check_hashing(RingHash::default(), 0.35);
}

#[tokio::test(start_paused = true)]
async fn maglev_keeps_keys_in_place_and_loads_bounded() {
    check_hashing(Maglev::default(), 0.15);
}

#[test]
fn tables_have_the_size_that_is_asked_for_and_everybody_a_slot() {
    let members = |weights: &[u32]| -> Vec<Member<()>> {
        let member =
            |(port, weight): (u16, &u32)| Member { address: ([127, 0, 0, 1], port).into(), weight: *weight, node: () };
        (1..).zip(weights).map(member).collect()
    };
    let ring = |least, most, weights: &[u32]| RingHash { least, most, ..RingHash::default() }.table(&members(weights));
    assert_eq!(ring(1024, 8 << 20, &[1; 2]).len(), 1024, "two would have 512");
    assert_eq!(ring(0, 8 << 20, &[1; 2]).len(), 512);
    assert_eq!(ring(0, 100, &[1; 4]).len(), 100);
    assert_eq!(ring(4000, 4000, &[1, 1, 2]).len(), 4000);
    let few = ring(0, 2, &[1; 5]);
    assert!((0..5).all(|at| few.iter().any(|point| point.1 == at)), "one place for each at least");
    assert!(ring(8 << 20, 8 << 20, &[1; 3]).len() <= (1 << 20) + 3, "whatever is asked for");

    let table = |size| Maglev { size, ..Maglev::default() }.table(&members(&[1, 1, 2]));
    let two_and_more = table(TableSize::new(5));
    assert_eq!(two_and_more.len(), 5);
    assert_eq!(table(TableSize::new(10_007)).iter().filter(|at| **at == 2).count() / 100, 50);
    assert_eq!(table(None).len(), 1009);
}

#[tokio::test(start_paused = true)]
async fn one_of_ten_that_leaves_moves_its_own_keys_and_few_others() {
    for strategy in [Chosen::from(RingHash::default()), Maglev::default().into()] {
        let all = over(strategy, &[1; 10]);
        let before = placed(&all, 4000);
        let gone = all.wanted().into_iter().find(|endpoint| endpoint.address().port() == 4).unwrap();
        all.report(&gone, Status::Down("it is gone".into()), Instant::now());
        let after = placed(&all, 4000);
        let moved = before.iter().filter(|(hash, at)| after[hash] != **at).count();
        assert!((300..600).contains(&moved), "{moved} of 4000, {all:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn second_attempts_of_one_key_stay_together_and_those_of_all_keys_spread() {
    for strategy in [Chosen::from(RingHash::default()), Maglev::default().into(), PrefixAffinity::default().into()] {
        let balancer = over(strategy, &[1; 10]);
        let mut seen = HashMap::<u16, u32>::new();
        for hash in (0..2000u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
            let request = RequestInfo { prefix: &[hash], ..key(hash) };
            let first = balancer.pick(&request).unwrap().endpoint().address();
            let second = || port(&balancer.pick(&RequestInfo { avoid: &[first], ..request }).unwrap());
            let at = second();
            assert_ne!(at, first.port());
            assert_eq!(at, second());
            *seen.entry(at).or_default() += 1;
        }
        assert!(seen.len() == 10 && seen.values().all(|n| (120..300).contains(n)), "{seen:?}, {balancer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_peak_repels_at_once_and_is_forgiven_in_time() {
    let balancer = over(PeakEwma::default(), &[1, 1]);
    let serve = |slow: u16, slowness: u64| {
        let mut seen = HashMap::<u16, u32>::new();
        for _ in 0..200 {
            let pick = balancer.pick(&RequestInfo::default()).unwrap();
            let at = port(&pick);
            *seen.entry(at).or_default() += 1;
            let latency = Duration::from_millis(if at == slow { slowness } else { 10 });
            pick.finish(Outcome::Success, Some(latency), None);
        }
        seen
    };
    assert!(serve(1, 500).get(&1).copied().unwrap_or(0) <= 2);
    tokio::time::advance(Duration::from_secs(120)).await;
    let seen = serve(1, 10);
    assert!(seen[&1] > 0 && seen[&2] > 0, "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn turns_follow_what_servers_report() {
    let balancer = over(WeightedRoundRobin::default(), &[1, 1, 1]);
    let serve = |n: u32| {
        let mut seen = HashMap::<u16, u32>::new();
        for _ in 0..n {
            let pick = balancer.pick(&RequestInfo::default()).unwrap();
            *seen.entry(port(&pick)).or_default() += 1;
            // The first endpoint reports the same utilization as the others at half their request rate.
            let rps_fractional = if port(&pick) == 1 { 50.0 } else { 100.0 };
            let report = OrcaReport { application_utilization: 0.5, rps_fractional, ..OrcaReport::default() };
            pick.finish(Outcome::Success, None, Some(&report));
        }
        seen
    };
    let even = serve(300);
    assert!(even.values().all(|n| *n == 100), "in turn until the blackout is over: {even:?}");
    tokio::time::advance(Duration::from_secs(11)).await;
    serve(30);
    let seen = serve(1000);
    assert!(seen[&1].abs_diff(200) < 20 && seen[&2].abs_diff(400) < 20, "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn weights_count_from_when_and_for_as_long_as_is_asked_for() {
    let weighting = Weighting {
        blackout: Duration::ZERO,
        expiry: Duration::from_secs(20),
        update: Duration::from_secs(5),
        error_penalty: 1.0,
    };
    let balancer = over(WeightedRoundRobin::from(weighting), &[1, 1]);
    let serve = |report: bool| {
        let mut seen = HashMap::<u16, u32>::new();
        for _ in 0..300 {
            let pick = balancer.pick(&RequestInfo::default()).unwrap();
            *seen.entry(port(&pick)).or_default() += 1;
            // The first endpoint's error ratio equals its utilization, which halves its weight.
            let eps = if port(&pick) == 1 { 50.0 } else { 0.0 };
            let load_report =
                OrcaReport { application_utilization: 0.5, rps_fractional: 100.0, eps, ..OrcaReport::default() };
            pick.finish(Outcome::Success, None, report.then_some(&load_report));
        }
        seen[&1]
    };
    assert_eq!(serve(true), 150, "taken up at the first request, when nothing was known");
    tokio::time::advance(Duration::from_secs(4)).await;
    assert_eq!(serve(true), 150, "not yet taken up");
    tokio::time::advance(Duration::from_secs(1)).await;
    assert!(serve(false).abs_diff(100) < 3);
    tokio::time::advance(Duration::from_secs(20)).await;
    assert_eq!(serve(false), 150, "not heard of for too long");
}

#[tokio::test(start_paused = true)]
async fn hot_servers_are_left_alone() {
    let balancer = over(HotCold, &[1; 8]);
    let mut seen = HashMap::<u16, u32>::new();
    for i in 0..2000 {
        let pick = balancer.pick(&RequestInfo::default()).unwrap();
        if i >= 500 {
            *seen.entry(port(&pick)).or_default() += 1;
        }
        let in_flight = if port(&pick) == 3 { 90.0 } else { 10.0 };
        let named_metrics = [("in_flight".to_owned(), in_flight)].into();
        let report = OrcaReport { named_metrics, ..OrcaReport::default() };
        // This endpoint is hot, although its responses are the fastest.
        let latency = Duration::from_millis(if port(&pick) == 3 { 5 } else { 10 });
        pick.finish(Outcome::Success, Some(latency), Some(&report));
    }
    assert!(seen.get(&3).copied().unwrap_or(0) < 40, "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_was_hot_once_is_asked_again() {
    let balancer = over(HotCold, &[1; 10]);
    let mut seen = 0;
    for _ in 0..5000 {
        let pick = balancer.pick(&RequestInfo::default()).unwrap();
        let in_flight = if port(&pick) == 3 && seen == 0 { 1000.0 } else { 1.0 };
        seen += u32::from(port(&pick) == 3);
        let report =
            OrcaReport { named_metrics: [("in_flight".to_owned(), in_flight)].into(), ..OrcaReport::default() };
        pick.finish(Outcome::Success, Some(Duration::from_millis(10)), Some(&report));
    }
    assert!(seen > 300, "{seen} of 5000");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_reports_an_absurd_rate_does_not_get_everything() {
    for (absurd, its_part) in [(1e30, 1000), (1e300, 400)] {
        let balancer = over(WeightedRoundRobin::default(), &[1; 3]);
        let at_the_first = |_: &u32| {
            let pick = balancer.pick(&RequestInfo::default()).unwrap();
            let first = port(&pick) == 1;
            let rps_fractional = if first { absurd } else { 100.0 };
            let report = OrcaReport { application_utilization: 0.5, rps_fractional, ..OrcaReport::default() };
            pick.finish(Outcome::Success, None, Some(&report));
            first
        };
        assert_eq!((0..3).filter(at_the_first).count(), 1);
        tokio::time::advance(Duration::from_secs(11)).await;
        let seen = (0..1200).filter(at_the_first).count();
        assert!(seen.abs_diff(its_part) < 5, "{absurd}: {seen} of 1200");
    }
}

#[tokio::test(start_paused = true)]
async fn no_strategy_allocates_for_a_pick_among_few_or_many() {
    for endpoints in [1, 2, 10, 10_000] {
        // Rings and tables for thousands of endpoints take seconds to build.
        let strategies = if endpoints > 10 { vec![("least request", LeastRequest.into())] } else { all() };
        for (name, strategy) in strategies {
            let balancer = over(strategy, &(0..endpoints).map(|at| 1 + at % 4).collect::<Vec<_>>());
            let pick = |hash| drop(balancer.pick(&RequestInfo { prefix: &[hash], ..key(hash) }).unwrap());
            pick(0);
            let counted = allocation_counter::measure(|| (0..1000).for_each(pick));
            assert_eq!(counted.count_total, 0, "{name} among {endpoints}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn all_go_to_the_first_until_it_is_gone() {
    let served = |balancer: &Balancer| -> Vec<u16> {
        let held: Vec<_> = (0..50).map(|_| balancer.pick(&RequestInfo::default()).unwrap().hold()).collect();
        let mut ports: Vec<u16> = held.iter().map(port).collect();
        ports.dedup();
        ports
    };
    let balancer = over(PickFirst::default(), &[1, 9, 1]);
    for first in 1..=3 {
        assert_eq!(served(&balancer), [first]);
        let endpoint = balancer.wanted().into_iter().find(|endpoint| endpoint.address().port() == first).unwrap();
        balancer.report(&endpoint, Status::Down("it is gone".into()), Instant::now());
    }
    let shuffled = |seed| served(&over(PickFirst { seed: Some(seed) }, &[1; 3]));
    let firsts: BTreeSet<Vec<u16>> = (0..50).map(shuffled).collect();
    assert_eq!(Vec::from_iter(firsts), [[1], [2], [3]], "each client has one, and not all the same");
}

/// The strategies that spread requests over endpoints, plus a minimal user-defined one.
fn all() -> Vec<(&'static str, Chosen)> {
    vec![
        ("least request", LeastRequest.into()),
        ("peak EWMA", PeakEwma::default().into()),
        ("weighted round robin", WeightedRoundRobin::default().into()),
        ("ring hash", RingHash::default().into()),
        ("Maglev", Maglev::default().into()),
        ("hot and cold", HotCold.into()),
        ("request cost", RequestCost.into()),
        ("prefix affinity", PrefixAffinity::default().into()),
        ("two choices", TwoChoices.into()),
    ]
}

/// A strategy that implements only the required methods.
#[derive(Debug)]
struct TwoChoices;

impl Strategy for TwoChoices {
    type Node = ();
    type Table = ();

    fn node(&self, _: SocketAddr) {}

    fn table(&self, _: &[Member<()>]) {}
}

/// Counts how many of `n` requests, five open at a time, go to the first endpoint. `fails`: it fails each in 1 ms.
fn at_the_first(balancer: &Balancer, n: u64, fails: bool) -> u64 {
    let (mut open, mut seen) = (std::collections::VecDeque::<Pick<()>>::new(), 0);
    let load_report = || {
        let named_metrics = [("in_flight".to_owned(), 1.0)].into();
        OrcaReport { application_utilization: 0.5, rps_fractional: 100.0, named_metrics, ..OrcaReport::default() }
    };
    for i in 0..n {
        // Keys and prompts never repeat.
        let hash = i.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let request = RequestInfo { hash: Some(hash), prefix: &[hash], ..costs(10, 10) };
        let pick = balancer.pick(&request).unwrap().hold();
        let first = port(&pick) == 1;
        seen += u64::from(first);
        if first && fails {
            pick.finish(Outcome::Failure, Some(Duration::from_millis(1)), None);
        } else {
            open.push_back(pick);
        }
        if open.len() > 5 {
            open.pop_front().unwrap().finish(Outcome::Success, Some(Duration::from_millis(10)), Some(&load_report()));
        }
    }
    seen
}

#[tokio::test(start_paused = true)]
async fn whatever_the_strategy_one_that_starts_slowly_gets_its_part_and_no_more() {
    for (name, strategy) in all() {
        let balancer = over(strategy, &[1; 10]);
        let first = balancer.wanted().into_iter().find(|endpoint| endpoint.address().port() == 1).unwrap();
        balancer.admit(&first, Admission::fraction(0.2), Instant::now());
        let seen = at_the_first(&balancer, 20_000, false);
        // A fifth of what each of the others gets is 435; a ring shares less evenly than the others.
        assert!((200..650).contains(&seen), "{name}: {seen}");
    }
}

#[tokio::test(start_paused = true)]
async fn whatever_the_strategy_one_that_fails_at_once_attracts_nothing() {
    for (name, strategy) in all() {
        let balancer = over(strategy, &[1; 10]);
        // The balancer is never ticked, so the endpoint is not ejected.
        let seen = at_the_first(&balancer, 2000, true);
        assert!(seen < 40, "{name}: {seen}, a tenth would be 200");
    }
}

/// Chooses an out-of-range index.
#[derive(Debug)]
struct Beyond;

impl Strategy for Beyond {
    type Node = ();
    type Table = ();

    fn node(&self, _: SocketAddr) {}

    fn table(&self, _: &[Member<()>]) {}

    fn choose(&self, candidates: &Candidates<'_, ()>, (): &(), _: &RequestInfo<'_>) -> Choice {
        Choice { at: candidates.len(), over: Some(usize::MAX) }
    }
}

#[tokio::test(start_paused = true)]
async fn a_strategy_that_chooses_nobody_gets_somebody() {
    let balancer = over(Beyond, &[1, 1]);
    let pick = balancer.pick(&RequestInfo::default()).unwrap();
    assert!(pick.preferred_to().is_none());
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_gives_the_same_turns() {
    let turns = || {
        let balancer = over(WeightedRoundRobin::default(), &[1; 7]);
        (0..20).map(|_| port(&balancer.pick(&RequestInfo::default()).unwrap())).collect::<Vec<_>>()
    };
    let first = turns();
    // Keep other balancers alive, so that later allocations get different memory addresses.
    let others: Vec<_> = (0..50).map(|_| over(WeightedRoundRobin::default(), &[1; 7])).collect();
    assert!((0..5).all(|_| turns() == first));
    drop(others);
}

fn costs(first: u32, rest: u32) -> RequestInfo<'static> {
    RequestInfo { cost: Cost { first, rest }, ..RequestInfo::default() }
}

#[tokio::test(start_paused = true)]
async fn one_long_request_weighs_as_much_as_many_short_ones_and_less_once_it_answers() {
    let balancer = over(RequestCost, &[1, 1]);
    let mut long = balancer.pick(&costs(800, 200)).unwrap().hold();
    let short: Vec<_> = (0..10).map(|_| balancer.pick(&costs(50, 50)).unwrap().hold()).collect();
    assert!(short[..9].iter().all(|pick| port(pick) != port(&long)));
    long.answered(Duration::from_millis(3));
    assert_eq!(port(&balancer.pick(&costs(50, 50)).unwrap()), port(&long));
    drop((long, short));
    let held =
        [balancer.pick(&RequestInfo::default()).unwrap().hold(), balancer.pick(&RequestInfo::default()).unwrap()];
    assert_ne!(port(&held[0]), port(&held[1]), "what names no cost counts as one");
}

#[tokio::test(start_paused = true)]
async fn the_longest_known_beginning_wins_while_there_is_room() {
    let balancer = over(PrefixAffinity::default(), &[1; 4]);
    let (one, two) = ([11 << 32, 12 << 32], [11 << 32, 13 << 32]);
    let prompt = |prefix| RequestInfo { prefix, ..RequestInfo::default() };
    let first = port(&balancer.pick(&prompt(&one)).unwrap());
    for _ in 0..20 {
        assert_eq!(port(&balancer.pick(&prompt(&one)).unwrap()), first);
    }
    assert_eq!(port(&balancer.pick(&prompt(&two)).unwrap()), first, "they share a beginning");
    let held: Vec<_> = (0..40).map(|_| balancer.pick(&prompt(&one)).unwrap().hold()).collect();
    let most = (1..=4).map(|at| held.iter().filter(|pick| port(pick) == at).count()).max().unwrap();
    assert!(most <= 17, "{most} of 40");
}

#[tokio::test(start_paused = true)]
async fn conversations_stay_in_their_locality_and_localities_keep_their_shares() {
    let balancer: Balancer = Balancer::new(PrefixAffinity::default(), 7);
    let localities = assignment(&[&[("a", 3, &[(1, 1, OK), (2, 1, OK)]), ("b", 1, &[(3, 1, OK), (4, 1, OK)])]]);
    balancer.assign(Arc::new(localities), Instant::now());
    all_ready(&balancer);
    let ask = |prefix: &[u64]| port(&balancer.pick(&RequestInfo { prefix, ..RequestInfo::default() }).unwrap());
    let hash = |i: u64| i.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    // All conversations start from one shared prompt.
    let system = hash(999_999);
    ask(&[system]);
    let mut conversations = vec![(vec![system], 0); 400];
    let (mut messages, mut moved) = (0, 0);
    for turn in 0..4 {
        for (prompt, last_endpoint) in &mut conversations {
            messages += 1;
            prompt.push(hash(messages));
            let at = ask(prompt);
            moved += u32::from(turn > 0 && at != *last_endpoint);
            *last_endpoint = at;
        }
    }
    assert!(moved < 40, "{moved} of 1200 turns went elsewhere");
    let at_b = conversations.iter().filter(|(_, last_endpoint)| *last_endpoint > 2).count();
    assert!((60..140).contains(&at_b), "{at_b} of 400, not a quarter");
    let at_b = (0..400).filter(|_| ask(&[hash(777_777), hash(888_888)]) > 2).count();
    assert!((60..140).contains(&at_b), "{at_b} of 400 that are the same, not a quarter");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    /// For any order of starts, first responses and ends, no cost remains at the end.
    #[test]
    fn costs_are_given_back(steps in proptest::collection::vec((0u8..3, 0u32..1000, 0u32..1000, any::<prop::sample::Index>()), 1..60)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _inside = runtime.enter();
        let balancer = over(RequestCost, &[1, 1]);
        let mut open = Vec::new();
        for (what, first, rest, which) in steps {
            match what {
                0 => open.push(balancer.pick(&costs(first, rest)).unwrap().hold()),
                1 if !open.is_empty() => which.get_mut(&mut open).answered(Duration::from_millis(1)),
                _ if !open.is_empty() => drop(open.swap_remove(which.index(open.len()))),
                _ => {}
            }
        }
        drop(open);
        // Both endpoints have zero outstanding cost, so held requests alternate.
        let held: Vec<_> = (0..10).map(|_| balancer.pick(&costs(5, 5)).unwrap().hold()).collect();
        prop_assert_eq!(held.iter().filter(|pick| port(pick) == 1).count(), 5);
    }
}
