use std::path::Path;

use crate::history::{Event, History};
use crate::run::run;
use crate::{generate, in_parallel, parse, read, shrink, to_yaml};

/// Runs the histories on all cores.
#[test]
fn saved_and_random_histories_hold() {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("simulation/regressions")).unwrap();
    let saved = Vec::from_iter(files.map(|entry| read(&entry.unwrap().path()).unwrap()));
    assert!(!saved.is_empty());
    let random = (0..).map(generate::history).filter(is_small).take(2);
    in_parallel(random.chain(saved), None, |history| {
        if let Some(violation) = run(&history).violation {
            panic!("seed {}: {violation}\n{history}", history.seed);
        }
    });
}

/// Whether it takes only seconds in a debug build.
fn is_small(history: &History) -> bool {
    history.clusters.iter().map(|it| it.replicas).sum::<usize>() <= 3 && history.steps.len() <= 30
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
