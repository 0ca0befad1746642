//! The closed loop: one estimator per cluster and the planner, around the simulated world.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use portolan_topology::estimate::replay::Recorder;
use portolan_topology::estimate::{
    Context, Destination, Destinations, Estimator, PathStatus, Probe, STEP, Source, Zones,
};
use portolan_topology::feedback::{CapacitySource, Feedback, Mode, Modes};
use portolan_topology::plan::{Paced, Solution, pace_with};
use portolan_topology::policy::EffectivePolicy;
use portolan_topology::service::EndpointCounts;
use portolan_topology::view::{LocalityFacts, ServiceView};

use super::world::{Calls, DT, World};

const PROBE_EVERY: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);

/// The default and `Enforce`.
pub const MODES: [fn(Run) -> Run; 2] = [Run::for_outages, |run| run];

/// What happened in one step.
#[derive(Clone)]
pub struct Moment {
    /// By source zone.
    pub calls: Vec<Calls>,
    /// The first zone's shares.
    pub shares: Vec<f64>,
    /// The least share that any zone's callers keep in their zone.
    pub least_at_home: f64,
    pub utilization: Vec<f64>,
}

/// One cluster's control plane.
#[derive(Default)]
struct Plane {
    estimator: Estimator,
    zones: Zones,
    recorder: Option<Recorder>,
    destinations: Destinations,
    /// By zone: when the running probe started.
    probing: BTreeMap<usize, Duration>,
}

pub struct Run {
    pub world: World,
    pub policy: EffectivePolicy,
    pub modes: Modes,
    /// One per step, unless `keep_log` is off.
    pub log: Vec<Moment>,
    pub keep_log: bool,
    /// Every change of a path's state, with its time in seconds.
    pub transitions: Vec<(f64, PathStatus)>,
    pub feedback: Feedback,
    step: u64,
    planes: BTreeMap<usize, Plane>,
    plans: BTreeMap<usize, Paced>,
    shares: Vec<Vec<f64>>,
    /// By zone: the demand as measured, and what was last planned with it and with the pods.
    measured: Vec<f64>,
    planned: Vec<(f64, [u64; 3])>,
    wake: Option<Duration>,
}

impl Run {
    pub fn new(world: World) -> Self {
        let zones = world.zones.len();
        Self {
            planes: world.callers.iter().map(|caller| (world.zones[caller.zone].region, Plane::default())).collect(),
            world,
            policy: EffectivePolicy::default(),
            modes: Modes::default(),
            log: vec![],
            keep_log: true,
            transitions: vec![],
            feedback: Feedback::default(),
            step: 0,
            plans: BTreeMap::new(),
            shares: vec![vec![0.0; zones]; zones],
            measured: vec![0.0; zones],
            planned: vec![],
            wake: Some(Duration::ZERO),
        }
    }

    pub fn with_mode(mut self, mode: Mode) -> Self {
        (self.modes.unreachable, self.modes.degraded, self.modes.capacity) = (mode, mode, mode);
        self
    }

    /// With the default, which acts only on outages.
    pub fn for_outages(mut self) -> Self {
        self.modes.outages_only = true;
        self
    }

    /// Seconds since the start.
    pub fn time(&self) -> f64 {
        self.step as f64 * DT
    }

    pub fn run(&mut self, seconds: f64) -> &mut Self {
        self.run_with(seconds, |_| {})
    }

    /// Calls `change` before each step.
    pub fn run_with(&mut self, seconds: f64, mut change: impl FnMut(&mut Self)) -> &mut Self {
        for _ in 0..(seconds / DT).round() as u64 {
            change(self);
            self.step();
        }
        self
    }

    /// Runs several services, whose callers in the first region share a control plane.
    pub fn together(runs: &mut [Self], seconds: f64) {
        for _ in 0..(seconds / DT).round() as u64 {
            let mut zones = std::mem::take(&mut runs[0].planes.get_mut(&0).unwrap().zones);
            zones.step(runs.iter().map(|run| [&run.planes[&0].estimator]), runs[0].now());
            for run in runs.iter_mut() {
                run.planes.get_mut(&0).unwrap().zones = zones.clone();
                run.step();
            }
        }
    }

    /// Restarts every control plane from what it would have stored.
    pub fn restart(&mut self) {
        let now = self.now();
        for plane in self.planes.values_mut() {
            let stored = serde_json::to_string(&plane.estimator).unwrap();
            plane.estimator = serde_json::from_str::<Estimator>(&stored).unwrap().resumed(now);
        }
        self.plans.values_mut().for_each(|plan| *plan = plan.clone().after_restart(now));
        self.wake = Some(now);
    }

    /// The recorder of the first region's control plane.
    pub fn recorder(&mut self) -> &mut Option<Recorder> {
        &mut self.planes.get_mut(&0).unwrap().recorder
    }

    /// What the first region's control plane would store.
    pub fn stored(&self) -> serde_json::Value {
        serde_json::to_value(&self.planes[&0].estimator).unwrap()
    }

    /// The unhealthy paths from the first region.
    pub fn paths(&self) -> Vec<PathStatus> {
        self.planes[&0].estimator.paths(self.now())
    }

    fn now(&self) -> Duration {
        STEP * u32::try_from(self.step).unwrap()
    }

    fn step(&mut self) {
        let now = self.now();
        self.plan(now);
        self.estimate(now);
        self.plan(now);
        let localities: Vec<_> = self.world.zones.iter().map(|zone| (zone.region, zone.locality.clone())).collect();
        let calls = self.world.step(self.step, &self.shares, |from, to, sample| {
            let estimator = &mut self.planes.get_mut(&localities[from].0).unwrap().estimator;
            estimator.record(&localities[from].1, &localities[to].1, sample);
        });
        for (zone, measured) in self.measured.iter_mut().enumerate() {
            let rate: f64 = self.world.callers.iter().filter(|it| it.zone == zone).map(|it| it.rate).sum();
            *measured += (rate - *measured) * DT / 1.5;
        }
        if self.keep_log {
            let utilization = self.world.zones.iter().map(|zone| zone.utilization()).collect();
            let least_at_home = self.plans.keys().map(|zone| self.shares[*zone][*zone]).fold(1.0, f64::min);
            self.log.push(Moment { calls, shares: self.shares[0].clone(), least_at_home, utilization });
        }
        self.step += 1;
    }

    fn estimate(&mut self, now: Duration) {
        let world = &self.world;
        let mut changed = false;
        for (region, plane) in &mut self.planes {
            plane.finish_probes(world, *region, now);
            let plans = self.plans.iter().filter(|(zone, _)| world.zones[**zone].region == *region);
            let sources = plans.map(|(zone, paced)| {
                let mut source = Source::new(&paced.plan);
                source.silent = world.callers.iter().any(|caller| caller.zone == *zone && !caller.reported);
                source
            });
            let sources: Vec<_> = sources.collect();
            let mut context = Context::new(&world.topology, &self.policy, &sources, &plane.destinations);
            (context.modes, context.zones) = (self.modes, Some(&plane.zones));
            let outcome = match &mut plane.recorder {
                Some(recorder) => recorder.step(&mut plane.estimator, &context, now),
                None => plane.estimator.step(&context, now),
            };
            let periodic = now.as_millis().is_multiple_of(PROBE_EVERY.as_millis());
            for (index, zone) in world.zones.iter().enumerate() {
                if periodic || outcome.probe.contains(&zone.locality) {
                    plane.probing.entry(index).or_insert(now);
                }
            }
            self.transitions.extend(outcome.transitions.into_iter().map(|status| (now.as_secs_f64(), status)));
            changed |= outcome.changed;
        }
        if changed {
            self.feedback = Feedback::default();
            for plane in self.planes.values() {
                self.feedback.limits.extend(plane.estimator.limits());
                for (to, new) in
                    plane.estimator.estimates().into_iter().filter(|_| self.modes.capacity == Mode::Enforce)
                {
                    let known = self.feedback.estimates.entry(to).or_insert(new);
                    if (new.source, new.per_endpoint) < (known.source, known.per_endpoint) {
                        *known = new;
                    }
                }
            }
            self.wake = Some(now);
        }
    }

    /// Plans again if that is due, or if pods or demand have changed.
    fn plan(&mut self, now: Duration) {
        let zones = &self.world.zones;
        let pods = |zone: usize| [zones[zone].pods.into(), zones[zone].ready.into(), zones[zone].generation];
        let differs = |(zone, (demand, before)): (usize, &(f64, [u64; 3]))| {
            (self.measured[zone] - demand).abs() > 0.05 * demand + 0.5 || pods(zone) != *before
        };
        if self.wake.is_none_or(|at| now < at) && !self.planned.iter().enumerate().any(differs) {
            return;
        }
        self.planned = (0..zones.len()).map(|zone| (self.measured[zone], pods(zone))).collect();
        let localities = zones.iter().filter(|zone| zone.pods > 0).map(|zone| {
            let endpoints =
                EndpointCounts { total: zone.pods, ready: zone.ready, draining: 0, ready_weight: zone.ready.into() };
            (zone.locality.clone(), LocalityFacts { endpoints, ..LocalityFacts::default() })
        });
        let demand = zones.iter().zip(&self.measured).filter(|(_, demand)| **demand > 0.0);
        let view = ServiceView {
            service: "checkout.shop".parse().unwrap(),
            localities: localities.collect(),
            demand: demand.map(|(zone, demand)| (zone.locality.clone(), *demand)).collect(),
            liveness: BTreeMap::new(),
        };
        let solution = Solution::new(&view, &self.world.topology, &self.policy, &self.feedback);
        self.wake = None;
        for from in (0..zones.len()).filter(|zone| self.world.callers.iter().any(|caller| caller.zone == *zone)) {
            let target = solution.plan(&zones[from].locality);
            let (paced, wait) = pace_with(self.plans.get(&from), &target, &view, &self.policy, &self.feedback, now);
            let planned =
                |zone: usize| paced.plan.priorities.iter().flatten().find(|it| it.locality == zones[zone].locality);
            self.shares[from] = (0..zones.len()).map(|zone| planned(zone).map_or(0.0, |it| it.share)).collect();
            self.wake = self.wake.into_iter().chain(wait.map(|wait| now + wait)).min();
            self.plans.insert(from, paced);
        }
        for (region, plane) in &mut self.planes {
            for (index, zone) in zones.iter().enumerate() {
                let destination: &mut Destination = plane.destinations.entry(zone.locality.clone()).or_default();
                let address = |pod: u32| (u64::from(pod) + 1000 * zone.generation).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                destination.endpoints = (0..zone.ready).map(address).collect();
                destination.weight = zone.ready.into();
                let remote = (0..zones.len()).filter(|from| zones[*from].region != *region);
                destination.remote_load = remote.map(|from| self.measured[from] * self.shares[from][index]).sum();
                destination.has_learned_capacity =
                    self.feedback.estimates.get(&zone.locality).is_some_and(|it| it.source == CapacitySource::Learned);
            }
        }
    }

    /// The steps within `seconds`.
    pub fn during(&self, seconds: Range<f64>) -> &[Moment] {
        &self.log[(seconds.start / DT) as usize..((seconds.end / DT) as usize).min(self.log.len())]
    }

    /// The fraction of all calls started within `seconds` that `count` counts.
    pub fn fraction(&self, seconds: Range<f64>, count: impl Fn(&Calls) -> u64) -> f64 {
        let all = || self.during(seconds.clone()).iter().flat_map(|moment| &moment.calls);
        all().map(count).sum::<u64>() as f64 / all().map(|calls| calls.started).sum::<u64>().max(1) as f64
    }

    pub fn success(&self, seconds: Range<f64>) -> f64 {
        self.fraction(seconds, |calls| calls.succeeded)
    }

    /// The success ratio of the whole run, without the noise of single calls.
    pub fn expected_success(&self) -> f64 {
        let all = || self.log.iter().flat_map(|moment| &moment.calls);
        all().map(|calls| calls.expected).sum::<f64>() / all().map(|calls| calls.started as f64).sum::<f64>()
    }

    /// The highest utilization of any zone within `seconds`.
    pub fn peak(&self, seconds: Range<f64>) -> f64 {
        self.during(seconds).iter().flat_map(|moment| moment.utilization.iter().copied()).fold(0.0, f64::max)
    }

    /// The changes of the first zone's shares and of all paths' states, for the message of a failed test.
    pub fn story(&self) -> String {
        let moves =
            self.log.iter().enumerate().filter(|(step, it)| *step == 0 || it.shares != self.log[step - 1].shares);
        let moves = moves.map(|(step, it)| (step as f64 * DT, format!("shares {:.3?}", it.shares)));
        let states = self
            .transitions
            .iter()
            .map(|(at, it)| (*at, format!("{} -> {}: {:?} {:.3?}", it.source, it.destination, it.state, it.evidence)));
        let loads = self.log.iter().enumerate().step_by((60.0 / DT) as usize);
        let loads = loads.map(|(step, it)| (step as f64 * DT, format!("utilization {:.2?}", it.utilization)));
        let estimates: Vec<_> = self.feedback.estimates.values().map(|it| it.per_endpoint).collect();
        let end = (self.time(), format!("estimates {estimates:.0?}, limits {:.2?}", self.feedback.limits));
        let mut lines: Vec<_> = states.chain(moves).chain(loads).chain([end]).collect();
        lines.sort_by(|a, b| a.0.total_cmp(&b.0));
        lines.iter().map(|(at, line)| format!("\n{at:7.2} {line}")).collect()
    }
}

impl Plane {
    fn finish_probes(&mut self, world: &World, region: usize, now: Duration) {
        self.probing.retain(|zone, started| {
            let answered = !world.probes_blocked && !world.fault(region, *zone).dropped;
            if !answered && now < *started + PROBE_TIMEOUT {
                return true;
            }
            let there = &world.zones[*zone].locality;
            let mut cluster = self.destinations.iter().filter(|(to, _)| to.cluster == there.cluster);
            let before = cluster.any(|(_, it)| it.probe.is_some_and(|probe| probe.answered || probe.answered_before));
            self.destinations.get_mut(there).unwrap().probe = Some(Probe::new(*started, answered, before));
            false
        });
    }
}
