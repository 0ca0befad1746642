//! Several sources follow a step in demand. Each learns its own demand from load reports, and that of other clusters a
//! little later. An endpoint carries 100 requests a second.

use std::collections::BTreeMap;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::cases::share;
use super::pacing::Run;
use super::world::{World, failover, locality, region};
use crate::names::Locality;

/// Time passes in ticks of 100 ms.
const SECOND: i32 = 10;
const GOSSIP_DELAY: i32 = 4;

/// A region: its name, the endpoints in each zone, and each zone's demand before and after the step.
type Region = (&'static str, u32, f64, f64);

struct Zone {
    locality: Locality,
    capacity: f64,
    before: f64,
    after: f64,
    /// The tick within each second at which its clients report.
    phase: i32,
}

impl Zone {
    /// The rate in the last report before `tick`. The step is at tick 0.
    fn measured(&self, tick: i32) -> f64 {
        let reported = tick - (tick - self.phase).rem_euclid(SECOND);
        self.before + (self.after - self.before) * f64::from(reported.clamp(0, SECOND)) / f64::from(SECOND)
    }
}

#[derive(Debug, Default)]
struct Outcome {
    /// The highest utilization of any zone in each second after the step.
    peaks: Vec<f64>,
    /// The largest share that a source moved to or from a destination, and then moved back.
    reversed: f64,
}

/// Runs the 45 seconds after the step. Every region fails over to `hub`.
fn step(regions: &[Region], zone_names: &[&str], seed: u64) -> Outcome {
    let (mut world, mut zones) = (World::new(), Vec::new());
    world.configured(100.0).view.localities.clear();
    world.topology.regions = regions.iter().map(|(name, ..)| region(name)).collect();
    world.topology.links.clear();
    world.topology.failover =
        regions.iter().map(|(name, ..)| (name.parse().unwrap(), failover(&[("hub", 1)]))).collect();
    for &(name, endpoints, before, after) in regions {
        for place in zone_names.iter().map(|zone| format!("{name}-{zone}/{name}-a")) {
            world.endpoints(&place, endpoints, endpoints).demand(&place, before);
            let phase = (xxh3_64_with_seed(place.as_bytes(), seed) % 10) as i32;
            zones.push(Zone {
                locality: locality(&place),
                capacity: 100.0 * f64::from(endpoints),
                before,
                after,
                phase,
            });
        }
    }
    let start = |zone: &Zone| {
        let mut run = Run::new(World { client: zone.locality.clone(), ..world.clone() });
        run.world.policy.locality.failback = crate::policy::Failback::default();
        run.wait(60.0);
        run
    };
    let mut runs: Vec<_> = zones.iter().map(start).collect();
    let shares = |runs: &[Run]| -> Vec<Vec<f64>> {
        runs.iter().map(|run| zones.iter().map(|to| share(run.plan(), &to.locality)).collect()).collect()
    };
    let mut log = vec![shares(&runs)];
    for tick in 0..45 * SECOND {
        for run in &mut runs {
            let delay = |zone: &Zone| if zone.locality.cluster == run.world.client.cluster { 0 } else { GOSSIP_DELAY };
            let demand: BTreeMap<_, _> =
                zones.iter().map(|zone| (zone.locality.clone(), zone.measured(tick - delay(zone)))).collect();
            let elapsed = Duration::from_millis(100);
            run.now += elapsed;
            run.next = run.next.map(|next| next.saturating_sub(elapsed));
            if std::mem::replace(&mut run.world.view.demand, demand) != run.world.view.demand
                || run.next == Some(Duration::ZERO)
            {
                run.pace();
            }
        }
        log.push(shares(&runs));
    }
    let mut outcome = Outcome::default();
    for second in log[1..].chunks(SECOND as usize) {
        let load =
            |shares: &[Vec<f64>], to: usize| zones.iter().zip(shares).map(|(from, it)| from.after * it[to]).sum();
        let peak = |shares: &Vec<Vec<f64>>| {
            let loads = (0..zones.len()).map(|to| -> f64 { load(shares, to) });
            loads.zip(&zones).map(|(load, zone)| load / zone.capacity).fold(0.0, f64::max)
        };
        outcome.peaks.push(second.iter().map(peak).fold(0.0, f64::max));
    }
    for (from, to) in (0..zones.len()).flat_map(|from| (0..zones.len()).map(move |to| (from, to))) {
        let moves = || log.windows(2).map(|pair| pair[1][from][to] - pair[0][from][to]);
        let reversed = (moves().map(f64::abs).sum::<f64>() - moves().sum::<f64>().abs()) / 2.0;
        outcome.reversed = outcome.reversed.max(reversed);
    }
    outcome
}

/// Whenever the clients report, no zone is saturated after 4 s, all are at the optimum after 10 s, and no share turns around
/// by more than the dead band. Weights resolve 0.2 points, which adds up to 2 points on a small shared neighbor.
#[track_caller]
fn check_settles(regions: &[Region]) {
    let mut failed = Vec::new();
    for (zones, seed) in [&["1a"][..], &["1a", "1b"]].into_iter().flat_map(|zones| (0..12).map(move |it| (zones, it))) {
        let Outcome { peaks, reversed } = step(regions, zones, seed);
        let [soon, later, last] = [4, 10, 35].map(|from| peaks[from..].iter().copied().fold(0.0, f64::max));
        if soon >= 1.0 || later > 0.82 || reversed > 0.02 {
            failed.push(format!(
                "{zones:?}, seed {seed}: peaks {soon:.2}, {later:.2}, {last:.2}; {reversed:.3} reversed"
            ));
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn three_regions_share_one_neighbor_and_send_the_rest_farther() {
    let hot = [("one", 10, 400.0, 1100.0), ("two", 10, 400.0, 1300.0), ("three", 10, 400.0, 1500.0)];
    check_settles(&[&hot[..], &[("hub", 10, 400.0, 400.0), ("far", 30, 400.0, 400.0)]].concat());
}

#[test]
fn zones_whose_demand_steps_together_do_not_spill_onto_each_other() {
    check_settles(&[("one", 10, 500.0, 1600.0), ("hub", 20, 0.0, 0.0)]);
}

#[test]
fn a_step_that_exceeds_the_neighbor_does_not_overshoot_onto_it() {
    check_settles(&[("one", 10, 500.0, 3000.0), ("hub", 10, 200.0, 200.0), ("far", 40, 200.0, 200.0)]);
}

#[test]
fn small_changes_of_many_sources_do_not_leave_their_neighbor_hot() {
    let hot = [("one", 10, 1100.0, 1100.0), ("two", 10, 1300.0, 1300.0), ("three", 10, 1500.0, 1500.0)];
    check_settles(&[&hot[..], &[("hub", 5, 100.0, 160.0), ("far", 30, 400.0, 400.0)]].concat());
}
