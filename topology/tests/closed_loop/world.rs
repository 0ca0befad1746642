//! The simulated world: zones with pods, and callers that behave like stock gRPC, which never leaves a failing locality.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_topology::estimate::{STEP, Sample, Trust};
use portolan_topology::names::Locality;
use portolan_topology::topology::{Cluster, ControlPlane, Link, Region, Topology, WeightedRegion};

use crate::random::Random;

/// The length of a step, in seconds.
pub const DT: f64 = STEP.as_secs_f64();
/// Steps between two load reports of a caller.
const REPORT_EVERY: u64 = (1.0 / DT) as u64;

/// What a fault does to calls.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Fault {
    pub errors: f64,
    /// Seconds added to each call.
    pub delay: f64,
    /// Packets vanish.
    pub dropped: bool,
}

pub struct Zone {
    pub locality: Locality,
    pub region: usize,
    pub pods: u32,
    pub ready: u32,
    /// Changes all pod addresses.
    pub generation: u64,
    /// Calls per second that one pod can serve.
    pub capacity: f64,
    /// Whether responses carry the utilization.
    pub orca: bool,
    pub fault: Fault,
    /// Calls per second that arrived in the last step.
    pub load: f64,
    /// Seconds of queued work.
    backlog: f64,
}

impl Zone {
    pub fn utilization(&self) -> f64 {
        self.load / (self.capacity * f64::from(self.ready.max(1)))
    }
}

pub struct Caller {
    pub zone: usize,
    pub rate: f64,
    /// The fraction of its calls that fail wherever they go.
    pub errors: f64,
    /// The fraction of its calls that are streams, and their mean length in seconds.
    pub streams: (f64, f64),
    /// Whether it has ever reported a call.
    pub reported: bool,
    pub identity: (u64, Trust),
    /// Changes its reports about the first zone.
    pub edit: fn(&mut Sample),
    flows: Vec<Flow>,
}

/// One caller's calls to one zone.
#[derive(Default, Clone)]
struct Flow {
    sample: Sample,
    connected: bool,
    /// Successes and failures by the step in which they end.
    ending: BTreeMap<u64, (u64, u64)>,
}

/// The calls that one zone's callers started in one step.
#[derive(Debug, Clone, Default)]
pub struct Calls {
    pub by_zone: Vec<u64>,
    pub started: u64,
    pub succeeded: u64,
    /// The successes that were to be expected, which two runs can be compared by without their noise.
    pub expected: f64,
    /// Those that no fault delayed.
    pub fast: u64,
}

pub struct World {
    pub topology: Topology,
    pub zones: Vec<Zone>,
    pub callers: Vec<Caller>,
    /// Faults between two regions, by source and destination.
    pub links: BTreeMap<(usize, usize), Fault>,
    /// A fault that all zones share.
    pub everywhere: Fault,
    pub latency: f64,
    pub deadline: f64,
    /// The seconds of work that a zone queues before it refuses calls.
    pub queue: f64,
    pub probes_blocked: bool,
    pub random: Random,
    round_trips: Vec<Vec<f64>>,
}

impl World {
    /// One cluster per region, with these pods in each zone. The first region fails over to the next ones by `weights`.
    pub fn new(pods: &[&[u32]], weights: &[u32], seed: u64) -> Self {
        let name = |region: usize| format!("r{region}");
        let round_trip = |a: usize, b: usize| if a == b { 0.0 } else { 0.02 + 0.02 * (a + b) as f64 };
        let mut topology =
            Topology { name: "test".into(), regions: vec![], links: vec![], failover: BTreeMap::new(), hash: 0 };
        let mut zones = Vec::new();
        for (index, pods) in pods.iter().enumerate() {
            let names: Vec<_> = (0..pods.len()).map(|zone| format!("r{index}-z{zone}").parse().unwrap()).collect();
            let cluster = Cluster {
                name: format!("c{index}").parse().unwrap(),
                region: name(index).parse().unwrap(),
                zones: names.clone(),
                network: "default".parse().unwrap(),
                gateways: vec![],
                control_plane: ControlPlane { host: "localhost".into(), port: 7443, voter: true, config: false },
            };
            zones.extend(names.iter().zip(*pods).map(|(zone, pods)| Zone {
                locality: Locality {
                    region: cluster.region.clone(),
                    zone: Some(zone.clone()),
                    cluster: cluster.name.clone(),
                },
                region: index,
                pods: *pods,
                ready: *pods,
                generation: 0,
                capacity: f64::INFINITY,
                orca: false,
                fault: Fault::default(),
                load: 0.0,
                backlog: 0.0,
            }));
            topology.links.extend((0..index).map(|other| Link {
                between: [cluster.region.clone(), name(other).parse().unwrap()],
                symmetric: true,
                rtt: Duration::from_secs_f64(round_trip(index, other)),
                cost: 1.0,
            }));
            topology.regions.push(Region { name: cluster.region.clone(), zones: names, clusters: vec![cluster] });
        }
        let targets = weights.iter().zip(1..);
        let targets = targets.map(|(weight, to)| WeightedRegion { region: name(to).parse().unwrap(), weight: *weight });
        if !weights.is_empty() {
            topology.failover.insert(name(0).parse().unwrap(), targets.collect());
        }
        Self {
            topology,
            zones,
            callers: vec![],
            links: BTreeMap::new(),
            everywhere: Fault::default(),
            latency: 0.01,
            deadline: 1.0,
            queue: 0.5,
            probes_blocked: false,
            random: Random(seed),
            round_trips: (0..pods.len()).map(|a| (0..pods.len()).map(|b| round_trip(a, b)).collect()).collect(),
        }
    }

    /// Three regions of two zones of three pods, failing over 70 to 30, with one caller in the first zone.
    pub fn standard(rate: f64, seed: u64) -> Self {
        Self::new(&[&[3, 3], &[3, 3], &[3, 3]], &[70, 30], seed).with_callers(0, 1, rate)
    }

    pub fn with_callers(mut self, zone: usize, count: usize, rate: f64) -> Self {
        let flows = vec![Flow::default(); self.zones.len()];
        let caller = || Caller {
            zone,
            rate,
            errors: 0.0,
            streams: (0.0, 0.0),
            reported: false,
            identity: (0, Trust::Unchecked),
            edit: |_| {},
            flows: flows.clone(),
        };
        self.callers.extend((0..count).map(|_| caller()));
        self
    }

    pub fn with_capacity(mut self, per_pod: f64) -> Self {
        self.zones.iter_mut().for_each(|zone| zone.capacity = per_pod);
        self
    }

    /// All faults on the way from a region to a zone.
    pub fn fault(&self, region: usize, zone: usize) -> Fault {
        let zone = &self.zones[zone];
        let link = self.links.get(&(region, zone.region)).copied().unwrap_or_default();
        [link, self.everywhere].iter().fold(zone.fault, |a, b| Fault {
            errors: 1.0 - (1.0 - a.errors) * (1.0 - b.errors),
            delay: a.delay + b.delay,
            dropped: a.dropped || b.dropped,
        })
    }

    /// Runs step number `step`. `shares` are by source zone and destination; `report` gets each load report.
    pub fn step(&mut self, step: u64, shares: &[Vec<f64>], mut report: impl FnMut(usize, usize, Sample)) -> Vec<Calls> {
        let count = self.zones.len();
        let mut calls = vec![Calls { by_zone: vec![0; count], ..Calls::default() }; count];
        let queues = self.advance_queues(shares);
        for index in 0..self.callers.len() {
            let from = self.callers[index].zone;
            for to in 0..count {
                if shares[from][to] > 0.0 {
                    self.call(index, to, shares[from][to], queues[to], step, &mut calls[from]);
                }
                let caller = &mut self.callers[index];
                let flow = &mut caller.flows[to];
                if let Some((succeeded, failed)) = flow.ending.remove(&step) {
                    flow.sample.succeeded += succeeded;
                    flow.sample.failed += failed;
                    flow.sample.in_progress -= succeeded + failed;
                }
                let Sample { issued, succeeded, failed, in_progress, .. } = flow.sample;
                if (step + index as u64).is_multiple_of(REPORT_EVERY) && issued + succeeded + failed + in_progress > 0 {
                    let mut sample = std::mem::take(&mut flow.sample);
                    flow.sample.in_progress = in_progress;
                    (sample.caller, sample.interval) = (index as u64, Duration::from_secs(1));
                    sample.utilization = self.zones[to].orca.then(|| self.zones[to].utilization().min(1.0));
                    (sample.identity, sample.trust) = caller.identity;
                    if to == 0 {
                        (caller.edit)(&mut sample);
                    }
                    caller.reported = true;
                    report(from, to, sample);
                }
            }
        }
        calls
    }

    /// Returns each zone's queueing delay and the fraction of calls that it refuses.
    fn advance_queues(&mut self, shares: &[Vec<f64>]) -> Vec<(f64, f64)> {
        let queue = |(index, zone): (usize, &mut Zone)| {
            zone.load = self.callers.iter().map(|caller| caller.rate * shares[caller.zone][index]).sum();
            let utilization = zone.utilization();
            let before = zone.backlog;
            let offered = before + (utilization - 1.0) * DT;
            zone.backlog = offered.clamp(0.0, self.queue);
            let refused = (offered - self.queue).max(0.0) / (utilization * DT).max(1e-9);
            let near_saturation = self.latency * utilization.min(0.98).powi(8) / (1.0 - utilization.min(0.98)) / 4.0;
            ((before + zone.backlog) / 2.0 + near_saturation, refused)
        };
        self.zones.iter_mut().enumerate().map(queue).collect()
    }

    fn call(&mut self, index: usize, to: usize, share: f64, (wait, refused): (f64, f64), step: u64, calls: &mut Calls) {
        let region = self.zones[self.callers[index].zone].region;
        let fault = self.fault(region, to);
        let round_trip = self.round_trips[region][self.zones[to].region];
        let (random, caller) = (&mut self.random, &mut self.callers[index]);
        let started = random.poisson(caller.rate * share * DT);
        calls.started += started;
        calls.by_zone[to] += started;
        let flow = &mut caller.flows[to];
        flow.connected |= !fault.dropped;
        // gRPC does not report a call that waits for its first connection.
        if started == 0 || !flow.connected {
            return;
        }
        flow.sample.issued += started;
        flow.sample.in_progress += started;
        let mut end = |random: &mut Random, count: u64, seconds: f64, succeeded: bool| {
            let later = random.binomial(count, (seconds / DT).fract());
            for (steps, count) in [(0, count - later), (1, later)].into_iter().filter(|(_, count)| *count > 0) {
                let ending = flow.ending.entry(step + (seconds / DT) as u64 + steps).or_default();
                *(if succeeded { &mut ending.0 } else { &mut ending.1 }) += count;
            }
        };
        if fault.dropped {
            return end(random, started, self.deadline, false);
        }
        let rejected = random.binomial(started, refused);
        end(random, rejected, round_trip, false);
        let latency = self.latency + fault.delay + round_trip + wait;
        if latency >= self.deadline {
            return end(random, started - rejected, self.deadline, false);
        }
        let failed = random.binomial(started - rejected, 1.0 - (1.0 - fault.errors) * (1.0 - caller.errors));
        end(random, failed, latency, false);
        let succeeded = started - rejected - failed;
        let streams = random.binomial(succeeded, caller.streams.0);
        end(random, succeeded - streams, latency, true);
        for _ in 0..streams {
            let length = -random.unit().ln() * caller.streams.1;
            end(random, 1, length, true);
        }
        calls.succeeded += succeeded;
        calls.expected += started as f64 * (1.0 - refused) * (1.0 - fault.errors) * (1.0 - caller.errors);
        calls.fast += if fault.delay == 0.0 { succeeded } else { 0 };
    }
}
