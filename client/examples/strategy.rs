//! A custom strategy that compares endpoints by outstanding work instead of request count.
//!
//! Simulates 10,000 requests over 10 endpoints, with the default strategy and with this one. One request in ten costs
//! 100 times as much as the others. No control plane is needed: `cargo run --example strategy`.
#![expect(clippy::print_stdout, reason = "an example program prints")]

use std::collections::VecDeque;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use portolan_client::balancer::{
    Balancer, Chosen, Cost, End, LeastRequest, Member, Outcome, RequestInfo, Status, Strategy,
};
use portolan_client::xds::model::{AssignedEndpoint, Assignment, EndpointHealth, LocalityEndpoints};

/// Picks the endpoint with less outstanding work from two random candidates.
#[derive(Debug)]
struct LeastWork;

impl Strategy for LeastWork {
    type Node = Arc<AtomicU64>;
    type Table = ();

    fn node(&self, _: SocketAddr) -> Self::Node {
        Arc::default()
    }

    fn table(&self, _: &[Member<Self::Node>]) {}

    fn load(&self, work: &Self::Node, _in_flight: u32, _: &RequestInfo<'_>) -> f64 {
        work.load(Relaxed) as f64
    }

    fn started(&self, work: &Self::Node, request: &RequestInfo<'_>) {
        work.fetch_add(request.cost.rest.into(), Relaxed);
    }

    fn ended(&self, work: &Self::Node, end: &End<'_>) {
        work.fetch_sub(end.cost.rest.into(), Relaxed);
    }
}

/// Returns the peak outstanding work of any endpoint, divided by the mean.
fn worst(strategy: impl Into<Chosen>) -> Result<f64, Box<dyn Error>> {
    let endpoint = |port| AssignedEndpoint {
        address: SocketAddr::from(([127, 0, 0, 1], port)),
        weight: 1,
        health: EndpointHealth::Healthy,
    };
    let locality =
        LocalityEndpoints { locality: Default::default(), weight: 1, endpoints: (1..=10).map(endpoint).collect() };
    let assignment =
        Assignment { cluster: "example".into(), priorities: vec![vec![locality]], ..Assignment::default() };
    let balancer: Balancer = Balancer::new(strategy, 7);
    let now = tokio::time::Instant::now();
    balancer.assign(Arc::new(assignment), now);
    balancer.wanted().iter().for_each(|endpoint| balancer.report(endpoint, Status::Ready, now));
    let mut open = VecDeque::new();
    let mut work = [0u64; 11];
    let (mut most, mut sum) = (0, 0);
    for i in 0..10_000u32 {
        let cost = if i % 10 == 0 { 100 } else { 1 };
        let request = RequestInfo { cost: Cost { first: 0, rest: cost }, ..RequestInfo::default() };
        let pick = balancer.pick(&request)?.hold();
        work[usize::from(pick.endpoint().address().port())] += u64::from(cost);
        open.push_back((pick, cost));
        // Keep 100 requests in flight.
        if open.len() > 100
            && let Some((ended, cost)) = open.pop_front()
        {
            work[usize::from(ended.endpoint().address().port())] -= u64::from(cost);
            ended.finish(Outcome::Success, None, None);
        }
        most = most.max(work.iter().copied().max().unwrap_or(0));
        sum += work.iter().sum::<u64>() / 10;
    }
    Ok(most as f64 / (sum as f64 / 10_000.0))
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("peak work per endpoint, relative to the mean:");
    println!("least request  {:.2}", worst(LeastRequest)?);
    println!("least work     {:.2}", worst(LeastWork)?);
    Ok(())
}
