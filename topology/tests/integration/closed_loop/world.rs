//! The simulated world: zones with pods, and callers that behave like stock gRPC, which never leaves a failing locality.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_topology::estimate::{ClientKind, STEP, Sample, Trust};
use portolan_topology::names::Locality;
use portolan_topology::topology::{Cluster, ControlPlane, Link, Region, Topology, WeightedRegion};

use super::random::Random;

/// The length of a step, in seconds.
pub const DT: f64 = STEP.as_secs_f64();
/// Steps between two load reports of a caller.
const REPORT_EVERY: u64 = (1.0 / DT) as u64;
/// Steps after which gRPC gives up a priority to which it cannot connect.
const FAILOVER_AFTER: u64 = (10.0 / DT) as u64;

/// What a fault does to calls.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Fault {
    pub errors: f64,
    /// Seconds added to each call.
    pub delay: f64,
    /// The fraction of calls that get no answer.
    pub hung: f64,
    /// Whether packets are dropped.
    pub dropped: bool,
}

impl Fault {
    /// Both faults at once.
    pub fn and(self, other: Self) -> Self {
        let either = |a: f64, b: f64| 1.0 - (1.0 - a) * (1.0 - b);
        Self {
            errors: either(self.errors, other.errors),
            delay: self.delay + other.delay,
            hung: either(self.hung, other.hung),
            dropped: self.dropped || other.dropped,
        }
    }
}

/// A cache in each zone, which drops the keys that go unused.
#[derive(Debug, Clone, Copy)]
pub struct Cache {
    /// Seconds that a miss adds.
    pub miss: f64,
    /// The calls per second at which about a third of them miss.
    pub rate: f64,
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
    /// Whether it fails every call of a method that writes.
    pub read_only: bool,
    /// Whether its processes accept connections and never answer.
    pub frozen: bool,
    /// Calls per second that arrived in the last step.
    pub load: f64,
    /// Seconds of queued work.
    backlog: f64,
    /// The fraction of calls that miss its cache.
    misses: f64,
}

impl Zone {
    pub fn utilization(&self) -> f64 {
        self.load / (self.capacity * f64::from(self.ready.max(1)))
    }
}

/// One kind of call that a caller makes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Method {
    /// Its fraction of the caller's calls.
    pub part: f64,
    /// The fraction of its calls that fail wherever they go.
    pub errors: f64,
    /// Seconds added to each call.
    pub delay: f64,
    pub writes: bool,
}

impl Method {
    pub const READ: Self = Self { part: 1.0, errors: 0.0, delay: 0.0, writes: false };
}

pub struct Caller {
    pub zone: usize,
    pub rate: f64,
    /// Whether it calls at a fixed period, so that about as many calls are in progress at each report.
    pub paced: bool,
    /// The fraction of its calls that fail wherever they go.
    pub errors: f64,
    /// The fraction of its calls that are streams, and their mean length in seconds.
    pub streams: (f64, f64),
    /// Whether it has ever reported a call.
    pub reported: bool,
    pub identity: (u64, Trust),
    pub kind: ClientKind,
    /// Changes its reports about the first zone.
    pub edit: fn(&mut Sample),
    pub methods: Vec<Method>,
    /// The calls per second of its first method that each pod accepts from it.
    pub quota: f64,
    /// If it is shorter than the world's.
    pub deadline: f64,
    /// How often it repeats a call that fails.
    pub retries: i32,
    /// The expected fraction of its attempts that failed in the last step.
    failing: f64,
    /// Its calls in the last step.
    pub calls: Calls,
    flows: Vec<Flow>,
    /// The shares that it received in the last step.
    received: Vec<f64>,
    /// The steps of its last and next report.
    reports: (u64, u64),
    /// The steps for which it has waited for a first connection.
    waited: u64,
}

impl Caller {
    /// Attempts per second.
    pub fn attempts(&self) -> f64 {
        self.rate * (0..=self.retries).map(|retry| self.failing.powi(retry)).sum::<f64>()
    }

    /// The expected calls per second that failed in the last step, after all their attempts.
    pub fn failures(&self) -> f64 {
        self.rate * self.failing.powi(1 + self.retries)
    }
}

/// What happens to the calls of one method that a zone accepts.
struct Fate {
    fault: Fault,
    latency: f64,
    deadline: f64,
    /// The fraction of the answers that are successes.
    success: f64,
}

impl Fate {
    fn expected(&self) -> f64 {
        if self.fault.dropped || self.latency >= self.deadline { 0.0 } else { self.success * (1.0 - self.fault.hung) }
    }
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
    /// The expected number of successes, for comparing two runs without sampling noise.
    pub expected: f64,
    /// The calls that no fault delayed.
    pub fast: u64,
}

impl Calls {
    pub fn add(&mut self, other: &Self) {
        self.by_zone.resize(other.by_zone.len(), 0);
        self.by_zone.iter_mut().zip(&other.by_zone).for_each(|(sum, calls)| *sum += calls);
        self.started += other.started;
        self.succeeded += other.succeeded;
        self.expected += other.expected;
        self.fast += other.fast;
    }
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
    pub cache: Option<Cache>,
    pub probes_blocked: bool,
    /// Whether callers get new shares a step late, and their reports drift.
    pub lagging: bool,
    pub random: Random,
    /// In seconds, by region. They start as the topology says.
    pub round_trips: Vec<Vec<f64>>,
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
                read_only: false,
                frozen: false,
                load: 0.0,
                backlog: 0.0,
                misses: 0.0,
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
            cache: None,
            probes_blocked: false,
            lagging: false,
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
            paced: false,
            errors: 0.0,
            streams: (0.0, 0.0),
            reported: false,
            identity: (0, Trust::Unchecked),
            kind: ClientKind::Grpc,
            edit: |_| {},
            methods: vec![Method::READ],
            quota: f64::INFINITY,
            deadline: f64::INFINITY,
            retries: 0,
            failing: 0.0,
            calls: Calls::default(),
            flows: flows.clone(),
            received: vec![],
            reports: (0, 0),
            waited: 0,
        };
        self.callers.extend((0..count).map(|_| caller()));
        self
    }

    pub fn with_capacity(mut self, per_pod: f64) -> Self {
        self.zones.iter_mut().for_each(|zone| zone.capacity = per_pod);
        self
    }

    /// Opens `count` streams from a caller to a zone. They end successfully at second `until`.
    pub fn open_streams(&mut self, caller: usize, zone: usize, count: u64, until: f64) {
        let flow = &mut self.callers[caller].flows[zone];
        flow.sample.issued += count;
        flow.sample.in_progress += count;
        flow.ending.entry((until / DT) as u64).or_default().0 += count;
    }

    /// All faults on the way from a region to a zone.
    pub fn fault(&self, region: usize, zone: usize) -> Fault {
        let zone = &self.zones[zone];
        let link = self.links.get(&(region, zone.region)).copied().unwrap_or_default();
        zone.fault.and(link).and(self.everywhere)
    }

    /// The fraction of a caller's attempts that would succeed in a zone that has room.
    pub fn prospect(&self, index: usize, to: usize) -> f64 {
        let methods = self.callers[index].methods.iter().enumerate();
        methods.map(|(at, method)| method.part * self.fate(index, at, to, 1.0, 0.0).expected()).sum()
    }

    fn fate(&self, index: usize, method: usize, to: usize, share: f64, wait: f64) -> Fate {
        let (zone, caller) = (&self.zones[to], &self.callers[index]);
        let (quota, method) = (if method == 0 { caller.quota } else { f64::INFINITY }, caller.methods[method]);
        let region = self.zones[caller.zone].region;
        let mut fault = self.fault(region, to);
        fault.dropped |= zone.frozen;
        fault.errors = if zone.read_only && method.writes { 1.0 } else { fault.errors };
        let admitted = (quota * f64::from(zone.ready.max(1)) / (caller.attempts() * method.part * share)).min(1.0);
        Fate {
            fault,
            latency: self.latency + method.delay + fault.delay + self.round_trips[region][zone.region] + wait,
            deadline: self.deadline.min(caller.deadline),
            success: (1.0 - fault.errors) * (1.0 - caller.errors) * (1.0 - method.errors) * admitted,
        }
    }

    /// Runs step number `step`. `shares` are by source zone and destination; `report` gets each load report.
    pub fn step(&mut self, step: u64, shares: &[Vec<f64>], mut report: impl FnMut(usize, usize, Sample)) -> Vec<Calls> {
        let count = self.zones.len();
        let mut calls = vec![Calls { by_zone: vec![0; count], ..Calls::default() }; count];
        let queues = self.advance_queues(shares);
        for index in 0..self.callers.len() {
            let from = self.callers[index].zone;
            let shares = self.picks(index, &shares[from]);
            let interval = self.report_due(index, step);
            let mut own = Calls { by_zone: vec![0; count], ..Calls::default() };
            let mut succeeding = 0.0;
            for to in 0..count {
                for method in (0..self.callers[index].methods.len()).filter(|_| shares[to] > 0.0) {
                    succeeding += self.call((index, method), to, shares[to], queues[to], step, &mut own);
                }
                let caller = &mut self.callers[index];
                let flow = &mut caller.flows[to];
                if let Some((succeeded, failed)) = flow.ending.remove(&step) {
                    flow.sample.succeeded += succeeded;
                    flow.sample.failed += failed;
                    flow.sample.in_progress -= succeeded + failed;
                }
                let Sample { issued, succeeded, failed, in_progress, .. } = flow.sample;
                if let Some(interval) = interval.filter(|_| issued + succeeded + failed + in_progress > 0) {
                    let mut sample = std::mem::take(&mut flow.sample);
                    flow.sample.in_progress = in_progress;
                    (sample.caller, sample.kind, sample.interval) = (index as u64, caller.kind, interval);
                    sample.utilization = self.zones[to].orca.then(|| self.zones[to].utilization().min(1.0));
                    (sample.identity, sample.trust) = caller.identity;
                    if to == 0 {
                        (caller.edit)(&mut sample);
                    }
                    caller.reported = true;
                    report(from, to, sample);
                }
            }
            let dropped = 1.0 - shares.iter().sum::<f64>();
            if dropped > 1e-3 {
                own.started += self.random.poisson(self.callers[index].attempts() * dropped * DT);
            }
            calls[from].add(&own);
            (self.callers[index].calls, self.callers[index].failing) = (own, (1.0 - succeeding).max(0.0));
        }
        calls
    }

    /// The shares by which a caller picks. gRPC leaves out the zones to which it is still connecting.
    fn picks(&mut self, index: usize, served: &[f64]) -> Vec<f64> {
        let caller = &mut self.callers[index];
        let earlier = std::mem::replace(&mut caller.received, served.to_vec());
        let shares = if self.lagging && !earlier.is_empty() { earlier } else { served.to_vec() };
        let connecting = |to: usize| self.zones[to].frozen && !caller.flows[to].connected;
        if !(0..shares.len()).any(connecting) {
            return shares;
        }
        let ready: Vec<f64> = (0..shares.len()).map(|to| if connecting(to) { 0.0 } else { shares[to] }).collect();
        let (sum, standby) = (ready.iter().sum::<f64>(), (0..shares.len()).find(|to| !connecting(*to)));
        caller.waited += 1;
        match sum > 0.0 {
            true => ready.iter().map(|share| share / sum * shares.iter().sum::<f64>()).collect(),
            false if caller.waited > FAILOVER_AFTER => {
                (0..shares.len()).map(|to| f64::from(Some(to) == standby)).collect()
            }
            false => shares,
        }
    }

    /// The time that a caller's report covers, if it sends one in this step.
    fn report_due(&mut self, index: usize, step: u64) -> Option<Duration> {
        if !self.lagging {
            return (step + index as u64).is_multiple_of(REPORT_EVERY).then_some(Duration::from_secs(1));
        }
        let (last, next) = self.callers[index].reports;
        if step < next {
            return None;
        }
        let wait =
            if next == 0 { 1 + self.random.below(4) as u64 } else { REPORT_EVERY + self.random.binomial(1, 0.1) };
        self.callers[index].reports = (step, step + wait);
        (next > 0).then(|| Duration::from_secs_f64((step - last) as f64 * DT))
    }

    /// Returns each zone's delay from its queue and its cache, and the fraction of calls that it refuses.
    fn advance_queues(&mut self, shares: &[Vec<f64>]) -> Vec<(f64, f64)> {
        let queue = |(index, zone): (usize, &mut Zone)| {
            zone.load = self.callers.iter().map(|caller| caller.attempts() * shares[caller.zone][index]).sum();
            let utilization = zone.utilization();
            let before = zone.backlog;
            let offered = before + (utilization - 1.0) * DT;
            zone.backlog = offered.clamp(0.0, self.queue);
            let refused = (offered - self.queue).max(0.0) / (utilization * DT).max(1e-9);
            let near_saturation = self.latency * utilization.min(0.98).powi(8) / (1.0 - utilization.min(0.98)) / 4.0;
            let missed = self.cache.map_or(0.0, |cache| {
                zone.misses += ((-zone.load / cache.rate).exp() - zone.misses) * DT / 4.0;
                zone.misses * cache.miss
            });
            ((before + zone.backlog) / 2.0 + near_saturation + missed, refused)
        };
        self.zones.iter_mut().enumerate().map(queue).collect()
    }

    /// Returns the expected fraction of all of the caller's attempts that succeed this way.
    fn call(
        &mut self,
        (index, method): (usize, usize),
        to: usize,
        share: f64,
        (wait, refused): (f64, f64),
        step: u64,
        calls: &mut Calls,
    ) -> f64 {
        let (fate, method) = (self.fate(index, method, to, share, wait), self.callers[index].methods[method]);
        let (expected, Fate { fault, latency, deadline, success }) = ((1.0 - refused) * fate.expected(), fate);
        let succeeding = method.part * share * expected;
        let round_trip = self.round_trips[self.zones[self.callers[index].zone].region][self.zones[to].region];
        let (random, caller) = (&mut self.random, &mut self.callers[index]);
        let (paced, mean) = (caller.paced, caller.attempts() * method.part * share * DT);
        let started = if paced { (mean + random.unit()) as u64 } else { random.poisson(mean) };
        calls.started += started;
        calls.by_zone[to] += started;
        let flow = &mut caller.flows[to];
        flow.connected |= !fault.dropped;
        // gRPC does not report a call that waits for its first connection.
        if started == 0 || !flow.connected {
            return succeeding;
        }
        flow.sample.issued += started;
        flow.sample.in_progress += started;
        let mut end = |random: &mut Random, count: u64, seconds: f64, succeeded: bool| {
            let part = (seconds / DT).fract();
            let later = if paced { (count as f64 * part + random.unit()) as u64 } else { random.binomial(count, part) };
            for (steps, count) in [(0, count - later), (1, later)].into_iter().filter(|(_, count)| *count > 0) {
                let ending = flow.ending.entry(step + (seconds / DT) as u64 + steps).or_default();
                *(if succeeded { &mut ending.0 } else { &mut ending.1 }) += count;
            }
        };
        let rejected = if fault.dropped { 0 } else { random.binomial(started, refused) };
        end(random, rejected, round_trip, false);
        let hung = if fault.dropped || latency >= deadline { 1.0 } else { fault.hung };
        let hung = random.binomial(started - rejected, hung);
        end(random, hung, deadline, false);
        let failed = random.binomial(started - rejected - hung, 1.0 - success);
        end(random, failed, latency, false);
        let succeeded = started - rejected - hung - failed;
        let streams = random.binomial(succeeded, caller.streams.0);
        end(random, succeeded - streams, latency, true);
        for _ in 0..streams {
            let length = -random.unit().ln() * caller.streams.1;
            end(random, 1, length, true);
        }
        calls.succeeded += succeeded;
        calls.expected += started as f64 * expected;
        calls.fast += if fault.delay == 0.0 { succeeded } else { 0 };
        succeeding
    }
}
