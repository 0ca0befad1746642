//! Runs each random history with the controller, with `Off`, and with a chooser that knows the truth. Harm is what fails
//! beyond `Off`. Benefit is the part of the chooser's gain that the controller gets.

use portolan_topology::feedback::Mode;

use super::chooser::choose;
use super::for_seeds;
use super::history::History;
use super::run::Run;
use super::world::{DT, World};

/// The expected calls per second and failures of each zone's callers, in each step from the first event on.
#[derive(Default)]
struct Failures(Vec<Vec<(f64, f64)>>);

impl Failures {
    fn record(&mut self, world: &World) {
        let mut zones = vec![(0.0, 0.0); world.zones.len()];
        for caller in &world.callers {
            zones[caller.zone] = (zones[caller.zone].0 + caller.rate, zones[caller.zone].1 + caller.failures());
        }
        self.0.push(zones);
    }

    fn ratio(&self) -> f64 {
        let (calls, failed) = self.0.iter().flatten().fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        failed / calls
    }

    /// The longest time in which most of some zone's calls fail, while under a quarter do for the `chooser`. Only two good
    /// seconds in a row end it.
    fn longest_outage(&self, chooser: &Self) -> f64 {
        let longest = |zone: usize| {
            let is_avoidable = |step: &usize| {
                let ((calls, failed), (_, unavoidable)) = (self.0[*step][zone], chooser.0[*step][zone]);
                calls >= 25.0 && failed > calls / 2.0 && unavoidable < calls / 4.0
            };
            let steps: Vec<usize> = (0..self.0.len()).filter(is_avoidable).collect();
            steps.chunk_by(|a, b| (b - a) as f64 * DT <= 2.0).map(<[usize]>::len).max().unwrap_or(0)
        };
        (0..self.0[0].len()).map(longest).max().unwrap_or(0) as f64 * DT
    }
}

fn with_mode(seed: u64, mode: Mode) -> (Failures, Run) {
    let (world, history) = History::draw(seed);
    let (mut run, mut failures) = (Run::new(world).with_mode(mode), Failures::default());
    run.keep_log = mode != Mode::Off;
    for step in 0..history.steps().end {
        history.apply(&mut run.world, step as f64 * DT);
        run.run(DT);
        if history.steps().contains(&step) {
            failures.record(&run.world);
        }
    }
    (failures, run)
}

fn with_chooser(seed: u64) -> Failures {
    let ((mut world, history), mut failures) = (History::draw(seed), Failures::default());
    world.lagging = false;
    for step in history.steps() {
        history.apply(&mut world, step as f64 * DT);
        world.step(step, &choose(&world), |_, _, _| {});
        failures.record(&world);
    }
    failures
}

/// The failure ratios of one history.
#[derive(Debug)]
struct Regret {
    on: f64,
    off: f64,
    best: f64,
    /// Seconds.
    outage: f64,
}

impl Regret {
    fn of(seed: u64) -> Self {
        let ([on, off], chooser) = ([Mode::Enforce, Mode::Off].map(|mode| with_mode(seed, mode).0), with_chooser(seed));
        let best = chooser.ratio().min(off.ratio()).min(on.ratio());
        Self { on: on.ratio(), off: off.ratio(), best, outage: on.longest_outage(&chooser) }
    }

    fn is_harmed(&self) -> bool {
        self.on > 1.1 * self.off && self.on > self.off + 0.002
    }
}

fn story(seed: u64) -> String {
    let (world, history) = History::draw(seed);
    let pods = Vec::from_iter(world.zones.iter().map(|zone| zone.pods));
    let callers = Vec::from_iter(world.callers.iter().map(|it| (it.zone, it.retries, it.deadline.min(world.deadline))));
    let (latency, queue, targets, cache) =
        (world.latency, world.queue, !world.topology.failover.is_empty(), world.cache);
    format!(
        "seed {seed}: {:.4?}\n{history:.2?}\npods {pods:?}, latency {latency:.3}, queue {queue:.1}, cache {cache:.2?}, failover \
         targets {targets}, callers' zones, retries and deadlines {callers:.2?}{}",
        Regret::of(seed),
        with_mode(seed, Mode::Enforce).1.story()
    )
}

#[test]
fn regret() {
    let mut all = for_seeds(Regret::of);
    if let [(seed, _)] = all[..] {
        println!("{}", story(seed));
    }
    let gain = |of: fn(&Regret) -> f64| all.iter().map(|(_, it)| it.off - of(it)).sum::<f64>();
    let benefit = gain(|it| it.on) / gain(|it| it.best).max(f64::MIN_POSITIVE);
    let harmed = Vec::from_iter(all.iter().filter(|(_, it)| it.is_harmed()).map(|(seed, _)| *seed));
    all.sort_by(|a, b| b.1.outage.total_cmp(&a.1.outage));
    let long = Vec::from_iter(all.iter().take_while(|(_, it)| it.outage > 10.0).map(|(seed, it)| (*seed, it.outage)));
    println!("Of {} histories, {} are worse than with Off: {harmed:?}", all.len(), harmed.len());
    println!(
        "Longest avoidable outage: {} s at the 99th percentile; over 10 s: {long:?}",
        all[all.len() / 100].1.outage
    );
    println!("Benefit: {:.1}%", 100.0 * benefit);
    assert!(100 * harmed.len() <= all.len(), "{}", story(harmed[0]));
    assert!(100 * long.len() <= all.len(), "{}", story(long[0].0));
    // A few histories may offer nothing but faults that end before they can be told from chance.
    assert!(benefit >= 0.75 || all.len() < 100, "the benefit is {benefit}");
}
