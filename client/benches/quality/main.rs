//! Compares the default strategy with common alternatives in a deterministic queueing simulation, open
//! loop, 100 clients and 100 servers. See docs/performance.md for what is simulated and how to read the plots.
//!
//! `cargo bench -p portolan-client --bench quality [SCENARIO…] [STRATEGY…] [seed=N] [cold=TIMES]`: a table, plots under
//! `target/quality/`, and one JSON object as the last line; `inference` is the scenario of the strategies for inference.
//! The run fails if the default is behind a baseline in any scenario. If the load scenarios and the baselines with
//! published results are selected, it first checks that they reproduce those results, and fails at once otherwise.
//! To test whether the results are robust, `seed` changes the requests, tenants and choices, and `cold` sets the
//! initial slowdown factor of servers that start.

#![expect(clippy::print_stdout, reason = "its output is what it is for")]

mod arguments;
mod baselines;
mod draws;
mod inference;
mod measure;
mod ours;
mod plot;
mod policy;
mod report;
mod scenarios;
mod server;
mod sim;
mod slo;
mod strategies;

use std::process::ExitCode;

use self::arguments::Arguments;
use self::report::Results;
use self::strategies::Strategy;

const INFERENCE: &str = "inference";

fn main() -> ExitCode {
    let mut all = scenarios::all();
    let names: Vec<&str> = all.iter().map(|scenario| scenario.name).chain([INFERENCE]).collect();
    let wanted = match Arguments::parse(std::env::args().skip(1), &names) {
        Ok(wanted) => wanted,
        Err(error) => {
            println!("{error}");
            return ExitCode::from(2);
        }
    };
    if let Some(coldness) = wanted.coldness {
        all.iter_mut().for_each(|scenario| scenario.start_as_cold_as(coldness));
    }
    let mut results = Results::default();
    let loads = scenarios::LOADS.into_iter().all(|(load, _)| wanted.scenario(load));
    if loads && report::KNOWN.into_iter().all(|strategy| wanted.strategy(strategy)) {
        match results.reproduces_prequals_paper(&all, wanted.seed) {
            Ok(what) => println!("the baselines are what they are known to be: {what}\n"),
            Err(what) => {
                println!("the baselines are not what they are known to be: {what}\n{}", results.json());
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{}", report::HEAD);
    for scenario in all.iter().filter(|scenario| wanted.scenario(scenario.name)) {
        for strategy in Strategy::ALL.into_iter().filter(|strategy| wanted.strategy(*strategy)) {
            let measured = results.measure(scenario, strategy, wanted.seed);
            println!("{}", report::line(scenario.name, strategy, measured));
        }
        println!();
    }
    if wanted.scenario(INFERENCE) {
        let inference = inference::run();
        println!("{}\n", inference.table());
        results.inference = Some(inference);
    }
    if wanted.is_part() {
        println!("{}\n{}", results.verdict(), results.json());
        return exit(results.is_ahead());
    }
    results.pods_for_slo = slo::pods(wanted.seed);
    println!("{}", results.pods_table());
    println!("{}", results.verdict());
    match results.plot() {
        Ok(path) => println!("plots: {}", path.display()),
        Err(error) => println!("no plots: {error}"),
    }
    println!("{}", results.json());
    exit(results.is_ahead())
}

fn exit(success: bool) -> ExitCode {
    if success { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
