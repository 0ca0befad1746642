//! `cargo explore`: seeded random histories of whole federations, checked against invariants. See docs/simulation.md.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]
#![allow(clippy::unwrap_used, reason = "a panic fails the history")]
#![allow(unreachable_pub, reason = "a program exports nothing")]

mod compare;
mod describe;
mod documents;
mod fleet;
mod generate;
mod history;
mod layout;
mod oracle;
mod pods;
mod process;
mod run;
mod shrink;
mod system;
mod tests;
mod validate;
mod world;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use parking_lot::Mutex;

use self::history::History;
use self::oracle::{Excuse, Invariant, Violation};
use self::process::run;

/// The allocator of `portolan` itself.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs random histories of whole federations in simulated time. Exits with 1 if one violates an invariant.
///
/// RUST_LOG=explore=info shows each event, and RUST_LOG=info the control planes' logs too.
#[derive(Parser)]
#[command(bin_name = "cargo explore")]
struct Arguments {
    /// Saved histories to run
    #[arg(required_unless_present = "seeds")]
    files: Vec<PathBuf>,
    /// The seeds to run, from A up to but excluding B
    #[arg(long, value_name = "A..B", value_parser = seeds)]
    seeds: Option<Range<u64>>,
    /// How many histories run at once [default: the number of cores]
    #[arg(long, value_name = "NUMBER")]
    jobs: Option<NonZeroUsize>,
    /// Report failing histories as they are
    #[arg(long)]
    no_shrink: bool,
    /// Where failing histories are saved
    #[arg(long, value_name = "DIR", default_value = "report/explore")]
    report: PathBuf,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let range = text.split_once("..").and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?));
    range.filter(|range| !range.is_empty()).ok_or_else(|| "expected A..B with A below B, such as 0..500".to_owned())
}

fn read(file: &Path) -> Result<History, String> {
    let text = std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    parse(&text).map_err(|error| format!("{}: {error}", file.display()))
}

fn parse(text: &str) -> Result<History, String> {
    let history = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
    validate::validate(&history).map(|()| history)
}

/// YAML with one line for each cluster and step.
fn to_yaml(history: &History) -> String {
    fn lines(items: &[impl serde::Serialize]) -> String {
        items.iter().map(|item| format!("  - {}\n", serde_json::to_string(item).unwrap())).collect()
    }
    format!("seed: {}\nclusters:\n{}steps:\n{}", history.seed, lines(&history.clusters), lines(&history.steps))
}

#[derive(Default)]
struct Totals {
    histories: u64,
    seconds: u64,
    /// The numbers of histories that exercised and that violated each invariant.
    invariants: BTreeMap<Invariant, (u64, u64)>,
    /// The number of histories that needed each excuse.
    excuses: BTreeMap<Excuse, u64>,
}

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|it| it == process::WORKER) {
        process::work();
        return ExitCode::SUCCESS;
    }
    if cfg!(test) { tests::main() } else { explore_all(&Arguments::parse()) }
}

fn explore_all(arguments: &Arguments) -> ExitCode {
    let saved = match arguments.files.iter().map(|file| read(file)).collect::<Result<Vec<_>, _>>() {
        Ok(saved) => saved,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let histories = saved.into_iter().chain(arguments.seeds.clone().unwrap_or_default().map(generate::history));
    let totals = Mutex::new(Totals::default());
    in_parallel(histories, arguments.jobs, |history| explore(history, arguments, &totals));
    let Totals { histories, seconds, invariants, excuses } = totals.into_inner();
    println!(
        "histories: {histories}; simulated seconds: {seconds}\n{:<14}{:>10}{:>10}",
        "INVARIANT", "EXERCISED", "VIOLATED"
    );
    for (invariant, (exercised, violated)) in &invariants {
        println!("{:<14}{exercised:>10}{violated:>10}", format!("{invariant:?}"));
    }
    println!("{:<24}{:>10}", "EXCUSE", "NEEDED");
    excuses.iter().for_each(|(excuse, needed)| println!("{:<24}{needed:>10}", format!("{excuse:?}")));
    if invariants.values().all(|(_, violated)| *violated == 0) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn in_parallel(
    histories: impl Iterator<Item = History> + Send,
    jobs: Option<NonZeroUsize>,
    run: impl Fn(History) + Sync,
) {
    let histories = Mutex::new(histories);
    std::thread::scope(|scope| {
        for _ in 0..jobs.or(std::thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get) {
            scope.spawn(|| std::iter::from_fn(|| histories.lock().next()).for_each(&run));
        }
    });
}

fn explore(history: History, arguments: &Arguments, totals: &Mutex<Totals>) {
    let outcome = run(&history);
    {
        let mut totals = totals.lock();
        totals.histories += 1;
        totals.seconds += outcome.seconds;
        outcome.exercised.iter().for_each(|invariant| totals.invariants.entry(*invariant).or_default().0 += 1);
        outcome.excuses.iter().for_each(|excuse| *totals.excuses.entry(*excuse).or_default() += 1);
        outcome.violation.iter().for_each(|violation| totals.invariants.entry(violation.invariant).or_default().1 += 1);
    }
    match outcome.violation {
        None => println!("seed {}: ok, {} s, messages {:016x}", history.seed, outcome.seconds, outcome.transcript),
        Some(violation) => report(history, violation, arguments),
    }
}

fn report(mut history: History, mut violation: Violation, arguments: &Arguments) {
    println!("seed {}: {violation}", history.seed);
    if !arguments.no_shrink {
        let invariant = violation.invariant;
        let same = |history: &History| run(history).violation.filter(|found| found.invariant == invariant);
        history = shrink::shrink(history, |shorter| same(shorter).map(|found| violation = found).is_some());
        println!("seed {}, shrunk:\n{history}  {violation}", history.seed);
    }
    let file = arguments.report.join(format!("{}.yaml", history.seed));
    match std::fs::create_dir_all(&arguments.report).and_then(|()| std::fs::write(&file, to_yaml(&history))) {
        Ok(()) => println!("  replay: cargo explore --no-shrink {}", file.display()),
        Err(error) => eprintln!("cannot save {}: {error}; choose another folder with --report", file.display()),
    }
}
