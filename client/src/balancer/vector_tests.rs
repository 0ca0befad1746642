//! Runs the test vectors that the default picker shares with its ports.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tonic::Code;

use super::{Balancer, Endpoint, LeastRequest, Outcome, RequestInfo, Status};
use crate::channel::error::is_the_endpoints_fault;
use crate::xds::model::{AssignedEndpoint, Assignment, EndpointHealth, LocalityEndpoints};

const PICKS: u32 = 40_000;

/// Each endpoint's port is its index.
fn balancer(weights: &[f64], now: Instant) -> Balancer {
    let endpoint = |(port, weight): (u16, &f64)| AssignedEndpoint {
        address: ([127, 0, 0, 1], port).into(),
        weight: *weight as u32,
        health: EndpointHealth::Healthy,
    };
    let endpoints = (0..).zip(weights).map(endpoint).collect();
    let priorities = vec![vec![LocalityEndpoints { locality: Default::default(), weight: 1, endpoints }]];
    let balancer = Balancer::new(LeastRequest, 1);
    balancer.assign(Arc::new(Assignment { priorities, ..Assignment::default() }), now);
    balancer.wanted().iter().for_each(|endpoint| balancer.report(endpoint, Status::Ready, now));
    balancer.tick(now);
    balancer
}

fn end(endpoint: &Endpoint<()>, code: Code, after: Duration) {
    match code {
        Code::Cancelled => endpoint.unanswered(after),
        _ if is_the_endpoints_fault(code) => endpoint.count(Outcome::Failure, Some(after), None),
        _ => endpoint.count(Outcome::Success, Some(after), None),
    }
}

#[tokio::test(start_paused = true)]
async fn the_default_picker_passes_the_shared_vectors() {
    let mut now = Instant::now();
    let mut current = balancer(&[1.0], now);
    for (number, line) in (1..).zip(include_str!("../../tests/picker-vectors.txt").lines()) {
        let Some((step, rest)) = line.split_once(' ').filter(|_| !line.starts_with('#')) else { continue };
        let values: Vec<f64> = rest.split(' ').map(|value| value.parse().unwrap()).collect();
        let endpoints = current.wanted();
        let expect = |actual: Vec<f64>, tolerance: fn(f64) -> f64| {
            let is_near = actual.iter().zip(&values).all(|(actual, value)| (actual - value).abs() <= tolerance(*value));
            assert!(is_near, "line {number}: {line}: got {actual:?}");
        };
        match (step, &values[..]) {
            ("weights", _) => current = balancer(&values, now),
            ("end", &[at, code, milliseconds, count]) => {
                let after = Duration::from_millis(milliseconds as u64);
                (0..count as u32).for_each(|_| end(&endpoints[at as usize], Code::from(code as i32), after));
            }
            ("open", _) => {
                endpoints.iter().zip(&values).for_each(|(it, count)| it.allocation.cell().add(*count as i32))
            }
            ("wait", &[seconds]) => {
                for _ in 0..seconds as u32 {
                    now += Duration::from_secs(1);
                    current.tick(now);
                }
            }
            ("slowness", _) => expect(endpoints.iter().map(|it| it.slowness().into()).collect(), |value| value / 100.0),
            ("shares", _) => {
                let mut shares = vec![0.0; endpoints.len()];
                for _ in 0..PICKS {
                    let port = current.pick(&RequestInfo::default()).unwrap().endpoint().address().port();
                    shares[usize::from(port)] += 100.0 / f64::from(PICKS);
                }
                expect(shares, |_| 1.0);
            }
            _ => panic!("line {number}: unknown step: {line}"),
        }
    }
}
