//! What `cargo test` runs.

use std::path::Path;
use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};

use crate::history::{Event, History};
use crate::process::{self, run};
use crate::{fleet, generate, parse, read, shrink, to_yaml};

/// Followed by the name of a scripted test, the arguments of the process that runs it.
const SCRIPT: &str = "--script";

pub fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    if let Some((_, script)) = fleet::tests().into_iter().find(|(name, _)| arguments == [SCRIPT, name]) {
        process::exactly(0, script);
        return ExitCode::SUCCESS;
    }
    let scripts =
        fleet::tests().into_iter().map(|(name, _)| Trial::test(name.trim_start_matches("explore::"), || passes(name)));
    let tests: [(&str, fn()); 5] = [
        ("a_history_replays_exactly", a_history_replays_exactly),
        ("a_history_is_saved_whole", a_history_is_saved_whole),
        ("known_failures_are_valid", || drop(saved("known-failures"))),
        ("a_history_that_names_a_missing_cluster_is_refused", a_history_that_names_a_missing_cluster_is_refused),
        ("shrinking_keeps_only_what_the_failure_needs", shrinking_keeps_only_what_the_failure_needs),
    ];
    let tests = tests.map(|(name, test)| {
        Trial::test(name, move || {
            test();
            Ok(())
        })
    });
    let random = (0..).map(generate::history).filter(is_small).take(2).map(|it| (format!("seed-{}", it.seed), it));
    let histories =
        random.chain(saved("regressions")).map(|(name, history)| Trial::test(name, move || holds(&history)));
    libtest_mimic::run(&Arguments::from_args(), tests.into_iter().chain(histories).chain(scripts).collect()).exit_code()
}

/// The histories in a folder, by name.
fn saved(folder: &str) -> Vec<(String, History)> {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("simulation").join(folder)).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    let all = Vec::from_iter(files.map(|file| (file.file_stem().unwrap().display().to_string(), read(&file).unwrap())));
    assert!(!all.is_empty());
    all
}

fn passes(script: &str) -> Result<(), Failed> {
    let (_folder, mut command) = process::command();
    let output = command.args([SCRIPT, script]).output()?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}

fn holds(history: &History) -> Result<(), Failed> {
    run(history).violation.map_or(Ok(()), |violation| Err(format!("{violation}\n{history}").into()))
}

fn a_history_replays_exactly() {
    let history = parse(include_str!("replay.yaml")).unwrap();
    let first = run(&history);
    assert_eq!(first.violation, None);
    assert_eq!(run(&history), first);
    assert_ne!(run(&History { seed: history.seed + 1, ..history }).transcript, first.transcript);
}

/// Whether it takes only seconds in a debug build.
fn is_small(history: &History) -> bool {
    history.clusters.iter().map(|it| it.replicas).sum::<usize>() <= 3 && history.steps.len() <= 30
}

fn a_history_is_saved_whole() {
    for history in (0..100).map(generate::history) {
        assert_eq!(parse(&to_yaml(&history)).unwrap(), history);
    }
}

fn a_history_that_names_a_missing_cluster_is_refused() {
    let text =
        "{seed: 1, clusters: [{region: 0, replicas: 1, voter: true}], steps: [{wait: 0, event: {Backup: {at: 1}}}]}";
    assert_eq!(parse(text).unwrap_err(), "step 1: there is no cluster 1; expected 0 to 0");
}

fn shrinking_keeps_only_what_the_failure_needs() {
    let fails = |history: &History| {
        let events = history.steps.iter().map(|step| &step.event);
        events.skip_while(|event| **event != Event::Heal).any(|event| *event == Event::Settle)
    };
    for history in (0..20).map(generate::history) {
        let shrunk = shrink::shrink(history, fails);
        assert_eq!(Vec::from_iter(shrunk.steps.into_iter().map(|step| step.event)), [Event::Heal, Event::Settle]);
        assert!(shrunk.clusters.iter().all(|cluster| cluster.replicas == 1));
    }
}
