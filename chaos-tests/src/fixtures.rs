//! A synthetic scenario and run, for the verdict and report tests.

use std::time::Duration;

use portolan_topology::names::Locality;
use portolan_topology::topology::Topology;

use crate::measure::{Backend, BackendId, Call, Client, ClientId, Death, Record};
use crate::scenario::{Experiment, Scenario, builtin, parse};
use crate::verdict::{Observed, StepTime};

pub(crate) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Three regions with one cluster of two zones each.
pub(crate) fn small_topology() -> Topology {
    Topology::parse("topology.yaml", builtin::TOPOLOGIES[0].2).unwrap().0
}

/// Parses a scenario on [`small_topology`], or returns its first error. Each line of `fields` replaces a spec field.
pub(crate) fn experiment(fields: &str) -> Result<Experiment, String> {
    experiment_for(fields, &[])
}

pub(crate) fn experiment_for(fields: &str, kinds: &[crate::clients::Kind]) -> Result<Experiment, String> {
    let defaults = [
        "select: {home: {zone: first}}",
        "services: [{name: checkout.shop, port: 8080, backendsPerZone: 2}]",
        "clients: [{service: checkout.shop, within: $home, rate: 100, kinds: [rust, envoy]}]",
        "duration: 50s",
        "expect: [{name: e, failed: {max: 0}}]",
    ];
    let is_replaced = |default: &str| fields.lines().any(|line| line.split(':').next() == default.split(':').next());
    let spec: Vec<&str> = fields.lines().chain(defaults.into_iter().filter(|default| !is_replaced(default))).collect();
    let text = format!(
        "apiVersion: portolan.dev/v1alpha1\nkind: Scenario\nmetadata: {{name: s}}\nspec:\n  {}",
        spec.join("\n  ")
    );
    Experiment::parse_for("s.yaml", &text, &small_topology(), kinds).map_err(|refused| refused.first().headline())
}

/// A region is killed at 10 s and restarted at 25 s; the run ends at 50 s.
pub(crate) fn scenario(expectations: &[&str]) -> Scenario {
    let topology = Topology::parse("topology.yaml", builtin::TOPOLOGY).unwrap().0;
    let text = format!(
        "apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {{name: by-hand}}
spec:
  select: {{lost: {{region: first}}}}
  services: [{{name: checkout.shop, port: 8080, backendsPerZone: 1}}]
  clients: [{{service: checkout.shop, rate: 500}}]
  steps:
    - {{name: kill, at: 10s, kill: {{scope: $lost}}}}
    - {{name: restart, at: 25s, restart: {{scope: $lost}}}}
  duration: 50s
  expect: [{}]
",
        expectations.join(",\n           ")
    );
    parse("by-hand.yaml", &text, &topology).unwrap_or_else(|refused| panic!("{refused}"))
}

/// One client and one backend in each region. The us-east client makes 500 calls a second, the others 100. After the
/// kill, its calls fail for 520 ms, with two more in flight. Then 70% go to us-west until failback, from 30 s to 40 s.
pub(crate) fn region_loss() -> Observed {
    let locality_of = |region: &str, zone: &str, cluster: &str| Locality {
        region: region.parse().unwrap(),
        zone: Some(zone.parse().unwrap()),
        cluster: cluster.parse().unwrap(),
    };
    let localities = [
        locality_of("us-east", "us-east-1a", "use1-a"),
        locality_of("us-west", "us-west-2a", "usw2-a"),
        locality_of("eu-west", "eu-west-1a", "euw1-a"),
    ];
    let service = || "checkout.shop".parse().unwrap();
    let mut calls: Vec<Call> = (0..25_000_u64)
        .map(|index| {
            let start = index * 2;
            // Shuffled with a step coprime to 100, so that the shares are even over time.
            let ticket = (index * 37) % 100;
            let remote = if ticket % 10 < 7 { 1 } else { 2 };
            let home_percent = start.saturating_sub(30_000) / 100;
            let (backend, ok) = match start {
                ..10_000 => (0, true),
                10_000..10_520 => (0, false),
                10_520..30_000 => (remote, true),
                _ => (if (index * 59) % 100 < home_percent { 0 } else { remote }, true),
            };
            call(0, start, backend, ok)
        })
        .collect();
    for client in [1, 2] {
        calls.extend((0..5_000_u64).map(|index| call(client, index * 10, client, true)));
    }
    Observed {
        record: Record {
            clients: localities.iter().map(|at| Client { service: service(), locality: at.clone() }).collect(),
            backends: localities
                .iter()
                .map(|at| Backend {
                    name: format!("checkout-{}", at.cluster),
                    service: service(),
                    locality: at.clone(),
                    removed: None,
                })
                .collect(),
            calls,
            earlier: Vec::new(),
            // Long enough for all the failed calls to be in flight.
            deaths: vec![Death { backend: BackendId(0), killed: ms(10_000), gone: ms(10_520) }],
        },
        steps: vec![StepTime { began: ms(10_000), done: ms(10_520) }, StepTime { began: ms(25_000), done: ms(26_000) }],
        duration: ms(50_000),
        ..Observed::default()
    }
}

fn call(client: u16, start: u64, backend: u16, ok: bool) -> Call {
    Call {
        client: ClientId(client),
        start: ms(start),
        sent: ms(start),
        end: ms(start + 5),
        backend: Some(BackendId(backend)),
        callee: None,
        ok,
    }
}
