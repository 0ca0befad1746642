//! Runs each random history with the controller, with `Off`, and with a chooser that knows the truth. Harm is what fails
//! beyond `Off`. Benefit is the part of the chooser's gain that the controller gets.

use std::collections::BTreeMap;

use portolan_topology::feedback::Mode;

use super::chooser::{choose, spare_room};
use super::for_seeds;
use super::history::{FLAPPING, History, IN_ONE_REGION};
use super::run::Run;
use super::world::{DT, World};

/// The expected calls and failures from the first event on.
#[derive(Default)]
struct Failures {
    calls: f64,
    failed: f64,
    /// By zone: the steps in which most of its calls failed while zones that work had room for them, with their failure ratios.
    outages: BTreeMap<usize, Vec<(u64, f64)>>,
}

impl Failures {
    fn record(&mut self, world: &World, step: u64) {
        for zone in 0..world.zones.len() {
            let callers = world.callers.iter().filter(|caller| caller.zone == zone);
            let (calls, failed) = callers.fold((0.0, 0.0), |sum, it| (sum.0 + it.rate, sum.1 + it.failures()));
            (self.calls, self.failed) = (self.calls + calls, self.failed + failed);
            if calls >= 25.0 && failed > calls / 2.0 && spare_room(world, zone) >= failed {
                self.outages.entry(zone).or_default().push((step, failed / calls));
            }
        }
    }

    fn ratio(&self) -> f64 {
        self.failed / self.calls
    }

    /// Keeps only the outages that the default acts on.
    fn of_nearly_every_call(mut self) -> Self {
        self.outages.values_mut().for_each(|steps| steps.retain(|(_, ratio)| *ratio > 0.9));
        self
    }

    /// Its seconds, its zone and its start. Only two good seconds in a row end an outage.
    fn longest_outage(&self) -> (f64, usize, f64) {
        let all = self.outages.iter().flat_map(|(zone, steps)| {
            steps.chunk_by(|a, b| (b.0 - a.0) as f64 * DT <= 2.0).map(|steps| (steps.len(), *zone, steps[0].0))
        });
        let (steps, zone, first) = all.max().unwrap_or_default();
        (steps as f64 * DT, zone, first as f64 * DT)
    }
}

fn with_mode(seed: u64, mode: Mode) -> (Failures, Run) {
    with(seed, |run| run.with_mode(mode))
}

fn with(seed: u64, configure: impl FnOnce(Run) -> Run) -> (Failures, Run) {
    let (world, history) = History::draw(seed);
    let (mut run, mut failures) = (configure(Run::new(world)), Failures::default());
    run.keep_log = run.modes.degraded != Mode::Off;
    for step in 0..history.steps().end {
        history.apply(&mut run.world, step as f64 * DT);
        run.run(DT);
        if history.steps().contains(&step) {
            failures.record(&run.world, step);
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
        failures.record(&world, step);
    }
    failures
}

/// The failure ratios of one history.
#[derive(Debug)]
struct Regret {
    on: f64,
    off: f64,
    best: f64,
    outage: (f64, usize, f64),
}

impl Regret {
    fn of(seed: u64) -> Self {
        Self::with(seed, &with_mode(seed, Mode::Enforce).0)
    }

    /// The default leaves partial faults alone, so they count only for its harm.
    fn of_the_default(seed: u64) -> Self {
        Self::with(seed, &with(seed, Run::for_outages).0.of_nearly_every_call())
    }

    fn with(seed: u64, on: &Failures) -> Self {
        let (off, chooser) = (with_mode(seed, Mode::Off).0, with_chooser(seed));
        let best = chooser.ratio().min(off.ratio()).min(on.ratio());
        Self { on: on.ratio(), off: off.ratio(), best, outage: on.longest_outage() }
    }

    fn is_harmed(&self) -> bool {
        self.on > 1.1 * self.off && self.on > self.off + 0.002
    }
}

fn story(seed: u64) -> String {
    story_of(seed, &Regret::of(seed), &with_mode(seed, Mode::Enforce).1)
}

fn story_of_the_default(seed: u64) -> String {
    story_of(seed, &Regret::of_the_default(seed), &with(seed, Run::for_outages).1)
}

fn story_of(seed: u64, regret: &Regret, run: &Run) -> String {
    let (world, history) = History::draw(seed);
    let pods = Vec::from_iter(world.zones.iter().map(|zone| zone.pods));
    let callers = Vec::from_iter(world.callers.iter().map(|it| (it.zone, it.retries, it.deadline.min(world.deadline))));
    let (latency, queue, targets, cache) =
        (world.latency, world.queue, !world.topology.failover.is_empty(), world.cache);
    format!(
        "seed {seed}: {regret:.4?}\n{history:.2?}\npods {pods:?}, latency {latency:.3}, queue {queue:.1}, cache {cache:.2?}, failover \
         targets {targets}, callers' zones, retries and deadlines {callers:.2?}{}",
        run.story()
    )
}

#[test]
fn no_earlier_finding_prolongs_an_outage() {
    for (seed, after) in [
        (768, "a stream that ends on an unreachable path"),
        (982, "a tie before hung calls reached their deadline"),
        (1486, "an overload in which every call fails"),
        (1521, "a receiver that is well only with few calls"),
        (1585, "an overload of a zone that then fails"),
        (1700, "a tie at few errors"),
        (1798, "a failover in which one caller always failed"),
        (2338, "an outage that was all that another region had seen"),
        (2853, "a tie at many errors"),
        (5853, "a failover to many small paths"),
        (40256, "an overload of all receivers"),
        (40485, "slowness of the only zone that works"),
        (40971, "a shift that harmed a caller"),
        (40481, "a cure that spared some callers"),
        (40590, "an overload of each region in turn"),
        (70341, "a long trial of the next zone"),
        (70566, "a trial that overloaded the other region"),
        (70598, "a tie before calls began to hang"),
        (110080, "shared errors on a path that is held below its share"),
    ] {
        let (seconds, ..) = with_mode(seed, Mode::Enforce).0.longest_outage();
        assert!(seconds <= 10.0, "{seconds} s after {after}; {}", story(seed));
    }
}

#[test]
fn one_overload_teaches_no_capacity_far_below_the_true_one() {
    for (seed, after) in [
        (36, "an outage everywhere, with retries"),
        (41, "a failover from an unready zone, and a quota"),
        (59, "a surge while a region hangs"),
    ] {
        let (world, history) = History::draw(seed);
        let (capacity, mut run) = (world.zones[0].capacity, Run::new(world).for_outages());
        for step in 0..history.steps().end {
            history.apply(&mut run.world, step as f64 * DT);
            let least = run.run(DT).feedback.estimates.values().map(|it| it.per_endpoint).fold(capacity, f64::min);
            assert!(least >= 0.6 * capacity, "{least} of {capacity} after {after}{}", run.story());
        }
    }
}

#[test]
fn a_zone_that_collapses_under_retries_takes_no_other_with_it() {
    for seed in [970, 1291, 3843] {
        let (on, run) = with(seed, Run::for_outages);
        assert!(!Regret::with(seed, &on).is_harmed(), "seed {seed}{}", run.story());
    }
}

#[test]
fn no_limit_keeps_calls_on_a_dead_zone_beside_one_with_room() {
    for (seed, cause) in [(840, "calls that hang everywhere"), (6834, "a shift whose first step took all calls")] {
        let (seconds, ..) = with(seed, Run::for_outages).0.of_nearly_every_call().longest_outage();
        assert!(seconds <= 15.0, "{seconds} s after {cause}; {}", story_of_the_default(seed));
    }
}

#[test]
fn a_collapse_does_not_outlast_the_failover_that_caused_it() {
    for seed in [20, 230, 2489, 2542, 2795].map(|seed| IN_ONE_REGION + seed) {
        assert!(!Regret::of_the_default(seed).is_harmed(), "{}", story_of_the_default(seed));
    }
}

#[test]
fn calls_are_not_dropped_beside_a_zone_that_has_healed() {
    let seed = IN_ONE_REGION + 1059;
    let regret = Regret::of_the_default(seed);
    assert!(!regret.is_harmed() && regret.outage.0 <= 10.0, "{}", story_of_the_default(seed));
}

#[test]
fn the_search_for_a_working_zone_does_not_stop() {
    for (seed, cause) in [
        (852, "an outage whose first reports had fewer errors"),
        (1523, "a path whose limit was above its share"),
        (1876, "the same, beside the samples of another region"),
        (2038, "a region that was unready, and had proven what a pod carries"),
        (2875, "a zone that was ready again, but held down"),
        (4472, "a region that failed while calls were moving there"),
    ] {
        let (seconds, ..) = with(FLAPPING + seed, Run::for_outages).0.longest_outage();
        assert!(seconds <= 12.0, "{seconds} s after {cause}; {}", story_of_the_default(FLAPPING + seed));
    }
}

/// Its standbys are listed only from the next step on.
#[test]
fn a_source_loses_its_first_path_while_a_zone_is_overloaded() {
    assert!(!Regret::of_the_default(3926).is_harmed());
}

/// The own zone heals, and is held below its share while shifts go on among the others.
#[test]
fn a_held_path_gets_more_calls_while_the_others_fail() {
    let regret = Regret::of(961);
    assert!(regret.on < regret.off / 5.0, "{}", story(961));
}

/// Prints the figures. Returns the harmed seeds, those with an outage of over 10 s, and the benefit.
fn figures(mut all: Vec<(u64, Regret)>) -> (Vec<u64>, Vec<(u64, f64)>, f64) {
    let gain = |of: fn(&Regret) -> f64| all.iter().map(|(_, it)| it.off - of(it)).sum::<f64>();
    let benefit = gain(|it| it.on) / gain(|it| it.best).max(f64::MIN_POSITIVE);
    let harmed = Vec::from_iter(all.iter().filter(|(_, it)| it.is_harmed()).map(|(seed, _)| *seed));
    all.sort_by(|a, b| b.1.outage.0.total_cmp(&a.1.outage.0));
    let long =
        Vec::from_iter(all.iter().take_while(|(_, it)| it.outage.0 > 10.0).map(|(seed, it)| (*seed, it.outage.0)));
    println!("Of {} histories, {} are worse than with Off: {harmed:?}", all.len(), harmed.len());
    println!(
        "Longest avoidable outage: {} s at the 99th percentile; over 10 s: {long:?}",
        all[all.len() / 100].1.outage.0
    );
    println!("Benefit: {:.1}%", 100.0 * benefit);
    (harmed, long, benefit)
}

#[test]
fn regret() {
    let all = for_seeds(Regret::of);
    if let [(seed, _)] = all[..] {
        println!("{}", story(seed));
    }
    let (count, (harmed, long, benefit)) = (all.len(), figures(all));
    assert!(100 * harmed.len() <= count, "{}", story(harmed[0]));
    assert!(100 * long.len() <= count, "{}", story(long[0].0));
    // A few histories may offer nothing but faults that end before they can be told from chance.
    assert!(benefit >= 0.75 || count < 100, "the benefit is {benefit}");
}

fn assert_default_does_little_harm(first_seed: u64) {
    let all = for_seeds(|seed| Regret::of_the_default(first_seed + seed));
    if let [(seed, _)] = all[..] {
        println!("{}", story_of_the_default(first_seed + seed));
    }
    let (count, (harmed, long, _)) = (all.len(), figures(all));
    assert!(100 * long.len() <= count, "{long:?}");
    assert!(100 * harmed.len() <= count, "{harmed:?}");
}

#[test]
fn harm_of_the_default() {
    assert_default_does_little_harm(0);
}

/// A service in one region often has no room for a failed zone's calls.
#[test]
fn harm_in_one_region() {
    assert_default_does_little_harm(IN_ONE_REGION);
}

#[test]
fn harm_when_outages_flap() {
    assert_default_does_little_harm(FLAPPING);
}
