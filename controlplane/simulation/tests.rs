use std::path::Path;

use crate::history::{Event, History};
use crate::run::run;
use crate::{generate, parse, read, shrink, to_yaml};

fn holds(name: &str, history: &History) {
    if let Some(violation) = run(history).violation {
        panic!("{name}: {violation}\n{history}");
    }
}

#[test]
fn saved_histories_hold() {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("simulation/regressions")).unwrap();
    let files = Vec::from_iter(files.map(|entry| entry.unwrap().path()));
    assert!(!files.is_empty());
    files.iter().for_each(|file| holds(&file.display().to_string(), &read(file).unwrap()));
}

#[test]
fn random_histories_hold() {
    for seed in 1..3 {
        holds(&format!("seed {seed}"), &generate::history(seed));
    }
}

#[test]
fn a_history_is_saved_whole() {
    for history in (0..100).map(generate::history) {
        assert_eq!(parse(&to_yaml(&history)).unwrap(), history);
    }
}

#[test]
fn a_history_that_names_a_missing_cluster_is_refused() {
    let text =
        "{seed: 1, clusters: [{region: 0, replicas: 1, voter: true}], steps: [{wait: 0, event: {Backup: {at: 1}}}]}";
    assert_eq!(parse(text).unwrap_err(), "step 1: there is no cluster 1; expected 0 to 0");
}

#[test]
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
