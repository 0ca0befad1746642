//! How silence affects liveness over time.

use proptest::prelude::*;

use super::*;
use crate::fixtures::topology;

const ANSWERS: Round = Round { answered: 1, refused: 3, silent: 4 };
const REFUSED: Round = Round { answered: 0, refused: 8, silent: 0 };
const SILENT: Round = Round { answered: 0, refused: 0, silent: 8 };
const NO_ENDPOINTS: Round = Round { answered: 0, refused: 0, silent: 0 };

fn name(cluster: &str) -> ClusterName {
    ClusterName::new(cluster).unwrap()
}

/// This cluster, `us`, and others, each in its own region and with a heartbeat at `begin`.
struct World {
    monitor: Monitor,
    begin: Instant,
    others: Vec<ClusterName>,
}

impl World {
    fn new(others: &[&str]) -> Self {
        let clusters: Vec<_> = std::iter::once("us").chain(others.iter().copied()).collect();
        let (mut monitor, begin) = (Monitor::default(), Instant::now());
        monitor.follow(&topology(&clusters), &name("us"), begin);
        let others: Vec<_> = others.iter().map(|cluster| name(cluster)).collect();
        for cluster in &others {
            assert!(monitor.heard(cluster, begin), "the first time");
        }
        Self { monitor, begin, others }
    }

    fn at(&self, seconds: f64) -> Instant {
        self.begin + Duration::from_secs_f64(seconds)
    }

    /// Steps by 250 ms from 0 to `until`: `alive` send heartbeats, probes yield `round`. Returns the final states.
    fn run(&mut self, until: f64, alive: &[&str], round: impl Fn(&str) -> Round) -> BTreeMap<String, Liveness> {
        self.run_hanging(self.begin, until, alive, "", round)
    }

    /// Like `run`, from `now`. Clients' calls to the cluster `hangs` never complete.
    fn run_hanging(
        &mut self,
        mut now: Instant,
        until: f64,
        alive: &[&str],
        hangs: &str,
        round: impl Fn(&str) -> Round,
    ) -> BTreeMap<String, Liveness> {
        while now <= self.at(until) {
            for cluster in alive {
                self.monitor.heard(&name(cluster), now);
            }
            for cluster in self.monitor.due(now) {
                self.monitor.probed(&cluster, round(cluster.as_str()), cluster.as_str() == hangs, now);
            }
            self.monitor.states(now);
            now += Duration::from_millis(250);
        }
        self.states(until)
    }

    fn states(&mut self, seconds: f64) -> BTreeMap<String, Liveness> {
        let states = self.monitor.states(self.at(seconds));
        states.into_iter().map(|(cluster, state)| (cluster.to_string(), state)).collect()
    }
}

/// The times, in quarter seconds, at which `b` fails or stops being failed. It is silent from 0 on, its probes yield
/// `round`, and successful calls to it are reported whenever `reported` returns true.
fn failed_changes(round: Round, reported: impl Fn(u32) -> bool) -> Vec<u32> {
    let mut world = World::new(&["b", "c"]);
    let mut failed = false;
    let changes = (0..400).filter(|quarter| {
        let seconds = f64::from(*quarter) / 4.0;
        let now = world.at(seconds);
        if reported(*quarter) {
            world.monitor.succeeded(&name("b"), now);
        }
        let is_failed = world.run_hanging(now, seconds, &["c"], "", |_| round)["b"] == Liveness::Failed;
        std::mem::replace(&mut failed, is_failed) != is_failed
    });
    changes.collect()
}

#[tokio::test]
async fn successful_calls_overrule_blocked_probes() {
    for round in [SILENT, REFUSED] {
        let each_second = |until: u32| move |quarter| quarter % 4 == 0 && quarter <= until;
        assert_eq!(failed_changes(round, |_| false), [10]);
        assert_eq!(failed_changes(round, each_second(400)), [0; 0], "the endpoints keep serving");
        assert_eq!(failed_changes(round, each_second(4)), [10], "the last report before an outage delays nothing");
        assert_eq!(failed_changes(round, each_second(80)), [120], "the endpoints die later");
        assert_eq!(failed_changes(round, |quarter| quarter >= 40 && quarter % 32 == 8), [10, 40], "sparse calls");
    }
}

#[tokio::test]
async fn silence_alone_never_fails_a_cluster() {
    for round in [NO_ENDPOINTS, ANSWERS] {
        let mut world = World::new(&["a", "b", "c"]);
        assert_eq!(world.run(1.0, &["b", "c"], |_| round)["a"], Liveness::Fresh);
        assert_eq!(world.run(30.0, &["b", "c"], |_| round)["a"], Liveness::Suspect);
        assert_eq!(world.run(3600.0, &["b", "c"], |_| round)["a"], Liveness::Stale);
    }
}

#[tokio::test]
async fn two_dead_rounds_corroborate_a_death_and_one_does_not() {
    for round in [REFUSED, SILENT] {
        let mut world = World::new(&["a", "b", "c"]);
        assert_eq!(world.run(2.0, &["b", "c"], |_| round)["a"], Liveness::Suspect);
        let states = world.run(3.0, &["b", "c"], |_| round);
        assert_eq!((states["a"], states["b"]), (Liveness::Failed, Liveness::Fresh));
    }
}

#[tokio::test]
async fn a_failed_cluster_is_back_once_heard_or_once_its_endpoints_answer() {
    let mut world = World::new(&["a", "b", "c"]);
    world.run(3.0, &["b", "c"], |_| REFUSED);
    assert_eq!(world.run(10.0, &["b", "c"], |_| ANSWERS)["a"], Liveness::Suspect);
    let mut world = World::new(&["a", "b", "c"]);
    world.run(3.0, &["b", "c"], |_| REFUSED);
    let now = world.at(3.0);
    world.monitor.heard(&name("a"), now);
    assert_eq!(world.states(3.0)["a"], Liveness::Fresh);
}

#[tokio::test]
async fn a_silent_cluster_whose_calls_stay_open_has_failed_though_it_accepts_connections() {
    let mut world = World::new(&["a", "b", "c"]);
    let begin = world.begin;
    assert_eq!(world.run_hanging(begin, 10.0, &["a", "b", "c"], "a", |_| ANSWERS)["a"], Liveness::Fresh, "it is heard");
    let quiet = world.at(10.0);
    assert_eq!(world.run_hanging(quiet, 13.0, &["b", "c"], "a", |_| ANSWERS)["a"], Liveness::Failed);
    // Without traffic it has no calls that could complete, and its endpoints still accept connections.
    let alone = world.at(13.0);
    assert_eq!(world.run_hanging(alone, 60.0, &["b", "c"], "", |_| ANSWERS)["a"], Liveness::Failed);
    let back = world.at(60.0);
    assert_eq!(world.run_hanging(back, 61.0, &["a", "b", "c"], "", |_| ANSWERS)["a"], Liveness::Fresh);
}

#[tokio::test]
async fn another_publisher_keeps_a_cluster_failed_whose_calls_stayed_open() {
    let mut before = World::new(&["a", "b", "c"]);
    let begin = before.begin;
    assert_eq!(before.run_hanging(begin, 5.0, &["b", "c"], "a", |_| ANSWERS)["a"], Liveness::Failed);
    let (mut world, now) = (World::new(&["a", "b", "c"]), before.at(5.0));
    let state = before.monitor.report_of(&name("a"), Liveness::Failed, now);
    world.monitor.adopt(&state, now);
    assert_eq!(world.run_hanging(now, 30.0, &["b", "c"], "", |_| ANSWERS)["a"], Liveness::Failed);
}

#[tokio::test]
async fn this_cluster_is_isolated_when_most_regions_are_silent() {
    let mut world = World::new(&["a", "b", "c"]);
    let states = world.run(600.0, &["c"], |_| SILENT);
    assert_eq!((states["a"], states["b"], states["c"]), (Liveness::Isolated, Liveness::Isolated, Liveness::Fresh));
}

#[tokio::test]
async fn silence_while_we_were_cut_off_is_no_evidence_against_those_heard_last() {
    let mut world = World::new(&["a", "b", "c"]);
    assert_eq!(world.run(60.0, &[], |_| SILENT)["a"], Liveness::Isolated);
    for cluster in ["b", "c"] {
        let now = world.at(60.5);
        world.monitor.heard(&name(cluster), now);
    }
    assert_eq!(world.states(60.5)["a"], Liveness::Stale, "it may be heard at any moment");
    // Probes are due immediately, and their results count from now on.
    for seconds in [60.5, 61.0] {
        let now = world.at(seconds);
        assert_eq!(world.monitor.due(now), [name("a")]);
        world.monitor.probed(&name("a"), SILENT, false, now);
    }
    assert_eq!(world.states(61.0)["a"], Liveness::Failed);
}

#[tokio::test]
async fn a_refusal_or_an_answer_rules_out_isolation() {
    let mut world = World::new(&["a", "b", "c"]);
    let states = world.run(10.0, &["c"], |cluster| if cluster == "a" { REFUSED } else { SILENT });
    assert_eq!((states["a"], states["b"]), (Liveness::Failed, Liveness::Failed));
    let mut world = World::new(&["a", "b", "c"]);
    assert_eq!(world.run(90.0, &["c"], |_| ANSWERS)["a"], Liveness::Stale);
}

#[tokio::test]
async fn isolation_is_not_detected_with_only_two_clusters() {
    let mut world = World::new(&["a"]);
    assert_eq!(world.run(5.0, &[], |_| SILENT)["a"], Liveness::Failed);
}

#[tokio::test]
async fn a_cluster_that_reports_a_failure_is_marked_failed() {
    let mut world = World::new(&["a", "b"]);
    world.monitor.reports_failure(&name("a"), true);
    assert_eq!(world.run(1.0, &["a", "b"], |_| ANSWERS)["a"], Liveness::Failed);
}

#[tokio::test]
async fn a_probe_is_asked_for_once_until_it_ended() {
    let mut world = World::new(&["a", "b", "c"]);
    let now = world.at(2.0);
    assert_eq!(world.monitor.due(now).len(), 3);
    assert!(world.monitor.due(now).is_empty());
    world.monitor.probed(&name("a"), SILENT, false, now);
    assert_eq!(world.monitor.due(now + PROBE_AGAIN), [name("a")]);
}

proptest! {
    /// In any history, a cluster with a heartbeat just now is fresh, and none fails without two unanswered rounds.
    #[test]
    fn no_history_fails_a_cluster_without_evidence(
        events in prop::collection::vec((0u8..3, 0u8..3, 1u16..5000), 0..60)
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let mut world = World::new(&["a", "b", "c"]);
            let mut now = world.begin;
            let mut dead_rounds = [0; 3];
            for (who, what, millis) in events {
                now += Duration::from_millis(millis.into());
                let cluster = world.others[usize::from(who)].clone();
                let dead = &mut dead_rounds[usize::from(who)];
                match what {
                    0 => {
                        world.monitor.heard(&cluster, now);
                        *dead = 0;
                        assert_eq!(world.monitor.states(now)[&cluster], Liveness::Fresh);
                    }
                    1 => {
                        *dead += 1;
                        world.monitor.probed(&cluster, SILENT, false, now);
                    }
                    _ => world.monitor.probed(&cluster, ANSWERS, false, now),
                }
                for (cluster, state) in world.monitor.states(now) {
                    let at = world.others.iter().position(|other| *other == cluster).unwrap();
                    assert!(state != Liveness::Failed || dead_rounds[at] >= 2);
                }
            }
        });
    }
}
