//! The benchmarks' verdict finds a regression, and does not mistake noise for one.

#[path = "../../benches/common/comparison.rs"]
mod comparison;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::comparison::{Comparison, MOST_PAIRS, Verdict};

/// How many of 1,000 benchmarks fail a program that costs `ratio` times as much, if each run varies by up to `noise`. The
/// machine's speed also changes up to twofold between pairs.
fn failures(ratio: f64, noise: f64) -> usize {
    let mut random = StdRng::seed_from_u64(1);
    let mut verdict = || {
        let mut runs = Comparison::default();
        while runs.baseline.len() < 2 || (runs.verdict() == Verdict::Unclear && runs.baseline.len() < MOST_PAIRS) {
            let machine = random.random_range(1.0..2.0);
            runs.baseline.push(machine * (1.0 + random.random_range(0.0..noise)));
            runs.measured.push(machine * (1.0 + random.random_range(0.0..noise)) * ratio);
        }
        runs.verdict()
    };
    (0..1000).filter(|_| verdict() == Verdict::Worse).count()
}

#[test]
fn an_equal_or_better_program_passes() {
    assert_eq!([failures(1.0, 0.1), failures(1.05, 0.01), failures(0.5, 1.0)], [0; 3]);
    assert!(failures(1.0, 1.0) < 10, "{}", failures(1.0, 1.0));
}

#[test]
fn a_worse_program_fails() {
    assert_eq!([failures(1.15, 0.02), failures(1.5, 0.2)], [1000; 2]);
    assert!(failures(2.0, 0.5) > 950, "{}", failures(2.0, 0.5));
}

#[test]
fn one_pair_or_a_figure_of_zero_decides_nothing() {
    assert_eq!(Comparison { measured: vec![9.0], baseline: vec![1.0] }.verdict(), Verdict::Unclear);
    assert_eq!(Comparison { measured: vec![0.0, -1.0], baseline: vec![0.0, 0.0] }.verdict(), Verdict::Ok);
}
