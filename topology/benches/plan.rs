//! How long the planner takes for one service in 100 clusters: 10 regions of 10 clusters, with 1 or 3 zones each.
//!
//! Every zone of every cluster has endpoints and clients, so each has a plan that lists all the others. A control plane
//! needs only the plans of its own cluster.
//!
//! Each figure is mean CPU time, and includes the shared solve and freeing the plans. Prints a table and, as its last line,
//! one JSON object.

#![expect(clippy::print_stdout, reason = "a benchmark prints its result")]
#![expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;
use std::hint::black_box;
use std::time::{Duration, Instant};

use portolan_topology::feedback::{CapacitySource, Estimate, Feedback, Limit};
use portolan_topology::names::Locality;
use portolan_topology::plan::Solution;
use portolan_topology::policy::EffectivePolicy;
use portolan_topology::service::EndpointCounts;
use portolan_topology::topology::{API_VERSION, Topology};
use portolan_topology::view::{LocalityFacts, ServiceView};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

const REGIONS: usize = 10;
const CLUSTERS_PER_REGION: usize = 10;
/// Each measurement repeats until it has used this much time.
const MEASURE: Duration = Duration::from_millis(300);
const RPS_PER_ENDPOINT: f64 = 100.0;

#[derive(Clone, Copy, PartialEq)]
enum Known {
    Nothing,
    Configured,
    Estimated,
}

/// Name, capacity, the utilization of every third region and of the others, and whether some paths are limited.
const CASES: [(&str, Known, [f64; 2], bool); 6] = [
    ("no capacity", Known::Nothing, [0.5, 0.5], false),
    ("configured, no pressure", Known::Configured, [0.4, 0.4], false),
    ("configured, 4 regions spill", Known::Configured, [1.2, 0.4], false),
    ("configured, all overloaded", Known::Configured, [1.5, 1.0], false),
    ("estimated, 4 regions spill", Known::Estimated, [1.2, 0.4], false),
    ("the same, with path limits", Known::Estimated, [1.2, 0.4], true),
];

fn topology(zones: usize) -> Result<Topology, Box<dyn Error>> {
    let mut text = format!("apiVersion: {API_VERSION}\nkind: Topology\nmetadata: {{name: bench}}\nspec:\n  regions:\n");
    for r in 0..REGIONS {
        let zones: Vec<_> = (0..zones).map(|zone| format!("r{r}-z{zone}")).collect();
        writeln!(text, "    - name: r{r}\n      zones: [{}]\n      clusters:", zones.join(", "))?;
        for c in 0..CLUSTERS_PER_REGION {
            let voter = c == 0 && r < 3;
            writeln!(
                text,
                "        - {{name: r{r}-c{c}, controlPlane: {{address: r{r}-c{c}.example.com, voter: {voter}}}}}"
            )?;
        }
    }
    text.push_str("  links:\n");
    for (a, b) in (0..REGIONS).flat_map(|a| (0..a).map(move |b| (a, b))) {
        writeln!(text, "    - {{between: [r{a}, r{b}], rtt: {}ms}}", 10 * (a - b) + a)?;
    }
    text.push_str("  failover:\n");
    for r in 0..REGIONS {
        let (first, second) = ((r + 1) % REGIONS, (r + 2) % REGIONS);
        writeln!(text, "    r{r}: [{{region: r{first}, weight: 70}}, {{region: r{second}, weight: 30}}]")?;
    }
    Ok(Topology::parse("topology.yaml", &text).map_err(|refused| refused.to_string())?.0)
}

/// A number from 0.5 to 1.5 that depends only on its arguments.
fn scatter(what: &str, locality: &Locality) -> f64 {
    0.5 + (xxh3_64(format!("{what} {locality}").as_bytes()) % 1000) as f64 / 1000.0
}

/// The mean time of `run`: this thread's CPU time on Linux, and elapsed time elsewhere.
fn cpu_milliseconds(run: impl Fn()) -> f64 {
    let origin = Instant::now();
    let clock = || {
        let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
        let nanoseconds = statistics.and_then(|text| text.split(' ').next()?.parse().ok());
        nanoseconds.map_or_else(|| origin.elapsed(), Duration::from_nanos)
    };
    let (start, mut runs) = (clock(), 0);
    while clock().saturating_sub(start) < MEASURE {
        run();
        runs += 1;
    }
    clock().saturating_sub(start).as_secs_f64() * 1000.0 / f64::from(runs)
}

fn measure(zones_per_cluster: usize) -> Result<Value, Box<dyn Error>> {
    let (topology, policy) = (topology(zones_per_cluster)?, EffectivePolicy::default());
    let zones = topology.clusters().flat_map(|cluster| cluster.zones.iter().map(move |zone| (cluster, zone)));
    let clients: Vec<_> = zones.filter_map(|(cluster, zone)| topology.locality(&cluster.name, Some(zone))).collect();
    let mut results = BTreeMap::new();
    println!(
        "{:30} {:>12} {:>12} {:>12}",
        format!("{} LOCALITIES, MILLISECONDS", clients.len()),
        "ONE PLAN",
        "ONE CLUSTER",
        "ALL PLANS"
    );
    for (name, known, utilization, limited) in CASES {
        let service = "checkout.shop".parse()?;
        let mut view =
            ServiceView { service, localities: BTreeMap::new(), demand: BTreeMap::new(), liveness: BTreeMap::new() };
        let mut feedback = Feedback::default();
        for (index, client) in clients.iter().enumerate() {
            let ready = (10.0 * scatter("endpoints", client)) as u32;
            let endpoints = EndpointCounts { total: ready, ready, draining: 0, ready_weight: u64::from(ready) };
            let capacity = f64::from(ready) * RPS_PER_ENDPOINT;
            let configured = (known == Known::Configured).then_some(capacity);
            view.localities
                .insert(client.clone(), LocalityFacts { endpoints, capacity: configured, ..Default::default() });
            let hot = (index / (clients.len() / REGIONS)).is_multiple_of(3);
            view.demand.insert(client.clone(), capacity * utilization[usize::from(!hot)] * scatter("demand", client));
            if known == Known::Estimated {
                let estimate = Estimate::new(RPS_PER_ENDPOINT * scatter("estimate", client), CapacitySource::Reported);
                feedback.estimates.insert(client.clone(), estimate);
            }
            if limited && index % 10 == 0 {
                let limit = if index % 20 == 0 { Limit::Unreachable } else { Limit::Degraded { share: 0.005 } };
                feedback.limits.insert(client.clone(), BTreeMap::from([(client.clone(), limit)]));
            }
        }
        let milliseconds = |plans: usize| {
            cpu_milliseconds(|| {
                let solution = Solution::new(&view, &topology, &policy, &feedback);
                clients[..plans].iter().for_each(|client| drop(black_box(solution.plan(client))));
            })
        };
        let [one, cluster, all] = [1, zones_per_cluster, clients.len()].map(milliseconds);
        println!("{name:30} {one:12.2} {cluster:12.2} {all:12.2}");
        results.insert(name, json!({"onePlanMs": one, "clusterPlansMs": cluster, "allPlansMs": all}));
    }
    Ok(json!(results))
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("{}", json!({"oneZone": measure(1)?, "threeZones": measure(3)?}));
    Ok(())
}
