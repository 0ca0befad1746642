//! Causes, merging, bounds and storage. The integration tests cover them with the real planner.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use portolan_core::catalog::PlanKey;
use portolan_core::catalog::model::ServedService;
use portolan_core::catalog::served::NameScope;
use portolan_core::fixtures::{place, place_in, planned, service};
use portolan_federation::disk::{Disk, MemoryDisk};
use portolan_topology::plan::{PlannedLocality, Reason, Tier};
use portolan_xds::resources::Kind;
use portolan_xds::xds::nacks::Nack;
use tokio::time::Instant;

use super::bursts::Bursts;
use super::cause::{self, Cause, Context};
use super::changes::{self, Paths};
use super::history::{self, Filter, History};
use super::model::{Event, kind};
use super::shifts::{MAX_MOVES, Shifts, Step};
use super::store::{self, Store};
use crate::fixtures::degraded;

const WALL: Timestamp = Timestamp::constant(1_800_000_000, 0);

/// A plan that keeps `share` in `use1-a`, which has `ready` endpoints, and sends the rest to `use1-b`.
fn plan(share: f64, ready: u32, because: Reason) -> ServedService {
    let near = PlannedLocality { share, ready, because, ..planned(&place("a"), 1) };
    let far = PlannedLocality { share: 1.0 - share, ready: 4, ..planned(&place_in("use1-b", "b"), 1) };
    service(vec![vec![near, far]], []).to_model()
}

fn key(number: usize) -> PlanKey {
    let service = format!("s{number}.shop").parse().unwrap();
    PlanKey { service, port: 80, scope: NameScope::Federation, client: place("a") }
}

fn all(history: &History) -> Vec<Event> {
    history.query(&Filter::default(), usize::MAX).0
}

fn shares(event: &Event) -> Vec<(u8, u8)> {
    event.moves.iter().flat_map(|it| &it.shares).map(|share| (share.before, share.after)).collect()
}

struct Bench {
    shifts: Shifts,
    history: History,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        Self { shifts: Shifts::default(), history: History::default(), now: Instant::now() }
    }

    fn step(&mut self, service: usize, before: &ServedService, after: &ServedService) {
        let cause = cause::of(before, after, &Context { has_failed: &|_| false, is_limited: &|_| false });
        self.shifts.add(Step { key: &key(service), before, after, cause, at: WALL }, self.now);
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.shifts.flush(&mut self.history, self.now, WALL, false);
    }
}

#[test]
fn a_change_is_explained_by_what_differs() {
    let full = || Reason::Full { demand: Some(900.0), target_utilization_percent: Some(80) };
    let (whole, spilled) = (plan(1.0, 4, Reason::Nearest), plan(0.7, 4, full()));
    let (mut reordered, mut other_policy, mut gone) = (spilled.clone(), spilled.clone(), plan(0.0, 0, full()));
    reordered.plan.priorities[0][1].tier = Tier::Distant;
    Arc::make_mut(&mut other_policy.policy).locality.target_utilization_percent = 50;
    gone.plan.priorities[0].remove(0);
    let near = || "use1-a".parse().unwrap();
    for (before, after, limited, expected) in [
        (&whole, &plan(1.0, 3, Reason::Nearest), false, None),
        (&whole, &plan(0.7, 2, full()), true, Some(Cause::EndpointsLost(near()))),
        (&whole, &plan(0.0, 0, Reason::ClusterFailed), false, Some(Cause::ClusterFailed(near()))),
        (&whole, &gone, false, Some(Cause::ClusterFailed(near()))),
        (&whole, &spilled, false, Some(Cause::Overload(near()))),
        (&whole, &spilled, true, Some(Cause::PathUnhealthy(near()))),
        (&spilled, &whole, true, Some(Cause::PathRecovered(near()))),
        (&spilled, &whole, false, Some(Cause::Rebalance)),
        (&plan(0.0, 4, Reason::HeldDown), &whole, false, Some(Cause::Recovery(near()))),
        (&whole, &reordered, false, Some(Cause::Topology)),
        (&whole, &other_policy, false, Some(Cause::Policy)),
    ] {
        let context = Context { has_failed: &|_| true, is_limited: &|to| limited && *to == place("a") };
        assert_eq!(cause::of(before, after, &context), expected);
        assert_eq!(cause::is_relevant(before, after), expected.is_some());
    }
}

#[test]
fn a_slow_ramp_is_one_event_that_is_saved_twice() {
    let mut bench = Bench::new();
    let (mut before, mut saved) = (plan(0.0, 4, Reason::HeldDown), 0);
    for step in 1..=400 {
        let because = if step < 400 { Reason::Ramping { from: 0.0, to: 1.0 } } else { Reason::Nearest };
        let after = plan(f64::from(step) / 400.0, 4, because);
        bench.step(0, &before, &after);
        bench.pass(30);
        saved += bench.history.take_unsaved().len();
        before = after;
    }
    let events = all(&bench.history);
    assert_eq!((events.len(), saved), (1, 2));
    assert_eq!((shares(&events[0]), events[0].ongoing), (vec![(100, 0), (0, 100)], false));
    assert!(bench.shifts.is_empty());
}

#[test]
fn opposite_and_later_shifts_are_separate_and_tiny_ones_are_dropped() {
    let mut bench = Bench::new();
    let (up, down) = (plan(1.0, 4, Reason::Nearest), plan(0.0, 0, Reason::NothingReady));
    bench.step(0, &up, &down);
    bench.step(0, &down, &up);
    bench.step(1, &up, &plan(0.995, 4, Reason::Nearest));
    bench.pass(9);
    bench.step(2, &up, &down);
    bench.pass(2);
    bench.step(3, &up, &down);
    bench.pass(60);
    let shown = |event: &Event| format!("{} {:?}", event.cause.as_ref().unwrap(), event.services);
    assert_eq!(
        all(&bench.history).iter().map(shown).collect::<Vec<_>>(),
        [r#"endpointsLost ["s0.shop", "s2.shop"]"#, r#"recovery ["s0.shop"]"#, r#"endpointsLost ["s3.shop"]"#]
    );
}

#[test]
fn a_mass_shift_keeps_every_name_and_each_services_own_shares() {
    let mut bench = Bench::new();
    for number in 0..1000 {
        let (before, after) = (1.0 - (number % 3) as f64 / 10.0, (number % 70) as f64 / 100.0);
        bench.step(number, &plan(before, 4, Reason::Nearest), &plan(after, 1, Reason::Nearest));
    }
    bench.pass(60);
    let events = all(&bench.history);
    assert_eq!((events.len(), events[0].services.len(), events[0].moves.len()), (1, 1000, MAX_MOVES));
    let of = |number| bench.history.query(&Filter { service: Some(key(number).service), ..Filter::default() }, 9).0;
    assert_eq!((of(1)[0].services.len(), shares(&of(1)[0])), (1, vec![(90, 1), (10, 99)]));
    assert_eq!(of(1000), []);
}

#[test]
fn a_flood_of_nacks_is_one_short_event_a_minute() {
    let (mut bursts, mut history, start) = (Bursts::default(), History::default(), Instant::now());
    for second in 0..=60 {
        let nack = Nack { kind: Kind::Eds, node: format!("n{second}"), reason: "é".repeat(5000).into(), count: 100 };
        let now = start + Duration::from_secs(second);
        bursts.add(changes::nack(nack, WALL), now);
        bursts.flush(&mut history, now, WALL, false);
    }
    let [event] = &all(&history)[..] else { panic!("{history:?}") };
    assert!(event.message.starts_with("client n0 NACKed") && event.message.ends_with("… (and 6099 more)"));
    assert!(event.message.len() < 700 && bursts.is_empty());
}

#[test]
fn a_path_is_reported_when_its_state_changes_and_explains_shifts_shortly_after() {
    let (mut paths, path, now) = (Paths::default(), degraded(80, "a", "b"), Instant::now());
    let plan = PlanKey { service: path.service.clone(), ..key(0) };
    let mut update = |current: &[_], seconds| {
        let changes = paths.update(current, WALL, now + Duration::from_secs(seconds));
        let keys: Vec<_> = changes.into_iter().map(|change| change.key).collect();
        (keys.join(", "), paths.is_limited(&plan, &place("b")))
    };
    let sick = [path];
    assert_eq!(update(&sick, 0), ("path degraded use1-a".to_owned(), true));
    assert_eq!(update(&sick, 1), (String::new(), true));
    assert_eq!(update(&[], 2), ("path healthy use1-a".to_owned(), true));
    assert_eq!(update(&[], 13), (String::new(), false));
}

#[test]
fn a_query_selects_by_time_and_cursor_and_keeps_the_newest() {
    let mut history = History::default();
    let at = |minutes: u64| WALL + Duration::from_secs(60 * minutes);
    let ids = [0, 1, 2].map(|minute| history.put(Event::new(kind::CLUSTER, minute.to_string(), at(minute)), WALL));
    let after = history.cursor();
    history.put(Event { id: ids[0], until: at(3), ..Event::new(kind::CLUSTER, "0".to_owned(), at(0)) }, WALL);
    let messages = |filter, limit| {
        let (events, truncated) = history.query(&filter, limit);
        (events.into_iter().map(|event| event.message).collect::<String>(), truncated)
    };
    assert_eq!(messages(Filter::default(), 2), ("12".to_owned(), true));
    assert_eq!(messages(Filter { since: Some(at(2)), ..Filter::default() }, 9), ("02".to_owned(), false));
    assert_eq!(messages(Filter { after, ..Filter::default() }, 9), ("0".to_owned(), false));
    assert_eq!(history.count(kind::CLUSTER), 3);
}

#[test]
fn memory_and_disk_are_bounded_and_a_damaged_segment_loses_only_itself() {
    let disk = Arc::new(MemoryDisk::default());
    let (mut store, mut history) = Store::open(disk.clone());
    for number in 1..=14_000 {
        history.put(Event::new(kind::NACK, format!("{number:600}"), WALL), WALL);
        if number % 50 == 0 {
            store.append(history.take_unsaved(), Some((7, WALL))).unwrap();
        }
    }
    let (events, records) = (all(&history), disk.list("").unwrap());
    assert!((history::MAX_BYTES / 2..history::MAX_BYTES).contains(&serde_json::to_vec(&events).unwrap().len()));
    let on_disk: usize = records.iter().map(|record| disk.read(record).unwrap().unwrap().len()).sum();
    assert!((history::MAX_BYTES..=store::MAX_BYTES).contains(&on_disk), "{on_disk}");
    assert_eq!(events.last().unwrap().message.trim(), "14000");

    disk.write(&records[records.len() - 2], b"{").unwrap();
    let (_, restored) = Store::open(disk);
    assert_eq!(
        (restored.policy, restored.cursor(), restored.has_unsaved()),
        (Some((7, WALL)), history.cursor(), false)
    );
    let (restored, end) = (all(&restored), events.len());
    assert!(restored.ends_with(&[&events[..end - 100], &events[end - 50..]].concat()));
}
