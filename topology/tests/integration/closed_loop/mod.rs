//! The real estimator and planner in a closed loop with simulated callers and pods, in simulated time.
//!
//! `PORTOLAN_TEST_SEEDS=FIRST..END` chooses the seeds; docs/path-health.md has the command for the published figures.

#![allow(clippy::print_stdout, reason = "the survey prints its figures")]

mod baselines;
mod capacity;
mod chooser;
mod false_alarms;
mod faults;
mod flapping;
mod history;
mod identities;
mod noisy_faults;
mod ordinary_day;
mod outages;
mod probes;
mod random;
mod recovery;
mod regret;
mod replay;
mod run;
mod stored;
mod survey;
mod survivors;
mod ties;
mod world;

/// The seeds to try.
fn seeds() -> std::ops::Range<u64> {
    let Ok(text) = std::env::var("PORTOLAN_TEST_SEEDS") else { return 0..2 };
    let range = text.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    range.unwrap_or_else(|| panic!("PORTOLAN_TEST_SEEDS is {text:?}; expected FIRST..END, such as 1000..2000"))
}

/// The result of `measure` for each seed, in order. It uses all cores.
fn for_seeds<T: Send>(measure: impl Fn(u64) -> T + Sync) -> Vec<(u64, T)> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let part = |first| Vec::from_iter(seeds().skip(first).step_by(threads).map(|seed| (seed, measure(seed))));
    let mut all: Vec<_> = std::thread::scope(|scope| {
        let parts: Vec<_> = (0..threads).map(|first| scope.spawn(move || part(first))).collect();
        parts.into_iter().flat_map(|part| part.join().unwrap()).collect()
    });
    all.sort_by_key(|(seed, _)| *seed);
    all
}

/// The most of `samples` that may go wrong, if `rate` of them did in the last release: three standard deviations above that.
fn most_by_chance(rate: f64, samples: usize) -> usize {
    let expected = rate * samples as f64;
    (expected + 3.0 * expected.sqrt()) as usize
}

/// Runs `check` with each seed, and fails with the first error if any did.
fn each_seed(check: impl Fn(u64) -> Result<(), String>) {
    each_seed_and(&[], check);
}

/// The same, and with `unlucky` seeds, whose first samples are misleading.
fn each_seed_and(unlucky: &[u64], check: impl Fn(u64) -> Result<(), String>) {
    let all = || seeds().chain(unlucky.iter().copied());
    let failures: Vec<_> = all().filter_map(|seed| Some((seed, check(seed).err()?))).collect();
    if let Some((seed, error)) = failures.first() {
        panic!("{} of {} seeds failed; seed {seed}: {error}", failures.len(), all().count());
    }
}

/// Returns an error with the run's history unless `value` satisfies the comparison.
#[macro_export]
macro_rules! expect {
    ($run:expr, $value:expr, $compare:tt $bound:expr) => {{
        let value = $value;
        let holds = value $compare $bound;
        if !holds {
            let (what, how) = (stringify!($value), stringify!($compare));
            return Err(format!("{what} is {value:?}, expected {how} {:?}{}", $bound, $run.story()));
        }
    }};
}
