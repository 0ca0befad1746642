//! Tests that concurrent requests are shared by weight at any concurrency.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use tokio::time::Instant;

use super::tests::{OK, all_ready, assignment};
use super::{Admission, Balancer, LeastRequest, Outcome, Pick, RequestInfo};

/// Builds a default-strategy balancer over endpoints with these weights. Those with a fraction are in slow start.
fn over(endpoints: &[(u32, Option<f64>)], seed: u64) -> Balancer {
    let balancer = Balancer::new(LeastRequest, seed);
    let members: Vec<_> = (1..).zip(endpoints).map(|(port, (weight, _))| (port, *weight, OK)).collect();
    balancer.assign(Arc::new(assignment(&[&[("a", 1, &members)]])), Instant::now());
    all_ready(&balancer);
    for endpoint in balancer.wanted() {
        if let Some(fraction) = endpoints[usize::from(endpoint.address().port()) - 1].1 {
            balancer.admit(&endpoint, Admission::fraction(fraction), Instant::now());
        }
    }
    balancer
}

/// Counts how many of `n` requests each endpoint gets, with `open` in flight at a time that end in random order.
fn shared(balancer: &Balancer, endpoints: usize, open: usize, n: u32) -> Vec<f64> {
    let mut held: Vec<Pick<()>> = Vec::new();
    let mut seen = vec![0u32; endpoints];
    for _ in 0..n {
        if held.len() >= open {
            drop(held.swap_remove(balancer.rng().below(open as u32) as usize));
        }
        let pick = balancer.pick(&RequestInfo::default()).unwrap().hold();
        seen[usize::from(pick.endpoint().address().port()) - 1] += 1;
        held.push(pick);
    }
    seen.into_iter().map(f64::from).collect()
}

/// Returns the share of the endpoints that `which` selects, divided by their share of the weight.
fn over_part(seen: &[f64], weights: &[f64], which: impl Fn(usize) -> bool) -> f64 {
    let of = |values: &[f64]| {
        let all: f64 = values.iter().sum();
        (0..values.len()).filter(|at| which(*at)).map(|at| values[at]).sum::<f64>() / all
    };
    of(seen) / of(weights)
}

fn inside<R>(run: impl FnOnce() -> R) -> R {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let _inside = runtime.enter();
    run()
}

#[tokio::test(start_paused = true)]
async fn endpoints_that_are_slow_only_because_they_are_hardly_asked_get_their_part() {
    const ENDPOINTS: usize = 4;
    let balancer = over(&[(1, None); ENDPOINTS], 7);
    let (mut asked, mut seen) = ([Instant::now(); ENDPOINTS], [0u32; ENDPOINTS]);
    for request in 0..6000 {
        tokio::time::advance(Duration::from_millis(10)).await;
        balancer.tick(Instant::now());
        let pick = balancer.pick(&RequestInfo::default()).unwrap();
        let at = usize::from(pick.endpoint().address().port()) - 1;
        // 4 to 10 ms, plus up to 4 ms after a pause of 300 ms. One endpoint is slow at first.
        let cold = asked[at].elapsed().as_secs_f64().min(0.3) / 0.3 * 0.004;
        let bad = if at == 0 && request < 500 { 0.03 } else { 0.0 };
        let latency = 0.004 + f64::from(balancer.rng().below(600)) * 1e-5 + cold + bad;
        pick.finish(Outcome::Success, Some(Duration::from_secs_f64(latency)), None);
        asked[at] = Instant::now();
        seen[at] += u32::from(request >= 2000);
    }
    assert!(seen.iter().all(|its| (900..1100).contains(its)), "{seen:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn the_endpoints_of_a_small_locality_share_alike_however_many_requests_overlap(
        n in 2usize..=16, open in 0.1f64..3.0, seed: u64,
    ) {
        let open = ((n as f64 * open) as usize).max(1);
        let seen = inside(|| shared(&over(&vec![(1, None); n], seed), n, open, 200_000));
        let mean = 200_000.0 / n as f64;
        prop_assert!(seen.iter().all(|its| (its / mean - 1.0).abs() < 0.05), "{open} open: {seen:?}");
    }

    #[test]
    fn unequal_weights_hold_however_many_requests_overlap(n in 10usize..50, open in 0.1f64..3.0, seed: u64) {
        let endpoints: Vec<_> = (0..n).map(|at| (if at % 2 == 0 { 1 } else { 4 }, None)).collect();
        let weights: Vec<f64> = endpoints.iter().map(|(weight, _)| f64::from(*weight)).collect();
        let open = ((n as f64 * open) as usize).max(1);
        let seen = inside(|| shared(&over(&endpoints, seed), n, open, 50_000));
        let (light, heavy) = (over_part(&seen, &weights, |at| at % 2 == 0), over_part(&seen, &weights, |at| at % 2 == 1));
        prop_assert!((0.7..1.05).contains(&light) && (0.95..1.1).contains(&heavy), "{open} open: {light} {heavy}");
    }

    #[test]
    fn one_that_starts_slowly_gets_no_more_than_its_part_however_busy_the_others_are(
        n in 5usize..50, open in 0.1f64..3.0, seed: u64,
    ) {
        let endpoints: Vec<_> = (0..n).map(|at| (1, (at % 5 == 0).then_some(0.1))).collect();
        let weights: Vec<f64> = endpoints.iter().map(|(_, fraction)| fraction.unwrap_or(1.0)).collect();
        let open = ((n as f64 * open) as usize).max(1);
        let seen = inside(|| shared(&over(&endpoints, seed), n, open, 50_000));
        let new = over_part(&seen, &weights, |at| at % 5 == 0);
        prop_assert!((0.5..1.2).contains(&new), "{open} open: {new}");
    }
}
