//! Properties of every served plan, for any sequence of events and any timing. Each is paired with the seeded bug
//! that it catches.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::TestCaseResult;

use super::cases::{self, Knows, all, holds_and_catches, places, share, worlds};
use super::pacing::Run;
use super::world::{World, ZONE};
use crate::feedback::Limit;
use crate::plan::Plan;
use crate::plan::bugs::Bug;
use crate::view::Liveness;

/// Something that happens to a service.
#[derive(Debug, Clone)]
enum Event {
    Endpoints(Index, u32),
    Liveness(Index, Liveness),
    Drain(Index),
    Undrain,
    Limit(Index, Limit),
    LiftLimits,
    Nothing,
}

fn event() -> impl Strategy<Value = Event> {
    let states = vec![Liveness::Fresh, Liveness::Stale, Liveness::Failed];
    prop_oneof![
        4 => (any::<Index>(), prop_oneof![Just(0), Just(10), 0..=10_u32]).prop_map(|(place, ready)| Event::Endpoints(place, ready)),
        2 => (any::<Index>(), select(states)).prop_map(|(cluster, state)| Event::Liveness(cluster, state)),
        1 => any::<Index>().prop_map(Event::Drain),
        1 => Just(Event::Undrain),
        2 => (any::<Index>(), cases::limit()).prop_map(|(place, limit)| Event::Limit(place, limit)),
        1 => Just(Event::LiftLimits),
        3 => Just(Event::Nothing),
    ]
}

impl Event {
    fn happen(&self, world: &mut World) {
        let place = |index: &Index| places()[index.index(12)].clone();
        match self {
            Self::Endpoints(index, ready) => _ = world.endpoints(&place(index), *ready, 10),
            Self::Liveness(index, state) => _ = world.liveness(place(index).split_once('/').unwrap().1, *state),
            Self::Drain(index) => _ = world.drain(&format!("zone={}", place(index).split_once('/').unwrap().0), 100),
            Self::Undrain => world.policy.drains.clear(),
            Self::Limit(index, limit) => _ = world.limit(&place(index), *limit),
            Self::LiftLimits => world.feedback.limits.clear(),
            Self::Nothing => {}
        }
    }
}

/// A world and a sequence of events, each with its delay in milliseconds.
fn lives() -> impl Strategy<Value = (World, Vec<(u64, Event)>)> {
    (worlds(Knows::Whatever), vec((0..8_000_u64, event()), 1..12))
}

/// Applies the events in order and checks each served plan.
fn always((world, events): (World, Vec<(u64, Event)>), holds: impl Fn(&Plan) -> TestCaseResult) -> TestCaseResult {
    let mut run = Run::new(world);
    holds(run.plan())?;
    for (after, event) in events {
        run.now += Duration::from_millis(after);
        event.happen(&mut run.world);
        run.pace();
        holds(run.plan())?;
    }
    Ok(())
}

#[test]
fn served_shares_sum_to_one() {
    holds_and_catches(Bug::ForgetsAShare, &lives(), |life| always(life, cases::sums_to_one));
}

#[test]
fn served_priorities_are_contiguous() {
    holds_and_catches(Bug::LeavesAGap, &lives(), |life| always(life, cases::priorities_are_contiguous));
}

#[test]
fn no_served_locality_stands_twice() {
    holds_and_catches(Bug::LocalityTwice, &lives(), |life| always(life, cases::no_locality_is_listed_twice));
}

#[test]
fn served_weights_fit_their_type() {
    holds_and_catches(Bug::HugeWeights, &lives(), |life| always(life, cases::weights_fit_their_type));
}

#[test]
fn the_unhealthy_are_served_last() {
    holds_and_catches(Bug::ForgetsTheUnhealthy, &lives(), |life| always(life, cases::the_unhealthy_come_last));
}

#[test]
fn a_failover_is_never_delayed() {
    holds_and_catches(Bug::Dawdles, &lives(), |life| always(life, cases::nothing_goes_to_the_unready));
}

#[test]
fn a_new_limit_is_never_delayed() {
    holds_and_catches(Bug::Dawdles, &(lives(), any::<Index>(), cases::limit()), |((world, events), index, limit)| {
        let mut run = Run::new(world);
        for (after, event) in events {
            run.now += Duration::from_millis(after);
            event.happen(&mut run.world);
            run.pace();
        }
        let Some(first) = run.plan().priorities.first() else { return Ok(()) };
        let limited = index.get(first).locality.clone();
        let before = run.world.feedback.clone();
        run.world.limit(&limited.to_string(), limit);
        run.pace();
        let ignored = limit != Limit::Unreachable && run.world.policy.locality.cluster_weights.is_some();
        if run.world.feedback != before && !ignored {
            let most = limit.share().max(share(&run.world.plan(), &limited));
            prop_assert!(share(run.plan(), &limited) <= most * 1.01, "{limited} above {most}: {:#?}", run.plan());
        }
        Ok(())
    });
}

#[test]
fn the_same_past_gives_the_same_plan() {
    holds_and_catches(Bug::CountsItsCalls, &lives(), |(world, events)| {
        let mut runs = [Run::new(world.clone()), Run::new(world)];
        for (after, event) in events {
            for run in &mut runs {
                run.now += Duration::from_millis(after);
                event.happen(&mut run.world);
                run.pace();
            }
            prop_assert_eq!(&runs[0].paced, &runs[1].paced);
        }
        Ok(())
    });
}

#[test]
fn when_nothing_more_happens_the_target_is_reached() {
    holds_and_catches(Bug::Dawdles, &lives(), |(world, events)| {
        let mut run = Run::new(world);
        for (after, event) in events {
            run.now += Duration::from_millis(after);
            event.happen(&mut run.world);
            run.pace();
        }
        run.wait(600.0);
        let (target, stale) = (run.world.plan(), |name| run.world.view.liveness_of(name) == Liveness::Stale);
        // A stale locality may never reach its target share.
        if !all(&target).any(|place| stale(&place.locality.cluster)) {
            for place in all(&target) {
                let served = share(run.plan(), &place.locality);
                prop_assert!((served - place.share).abs() < 0.01, "{served} of {place:#?} in {:#?}", run.plan());
            }
            prop_assert_eq!(run.next, None);
        }
        Ok(())
    });
}

/// The intervals between calls to the pacer, in milliseconds.
fn polls() -> impl Strategy<Value = Vec<u64>> {
    vec(1..3_000_u64, 1..60)
}

#[test]
fn a_recovery_is_never_faster_than_its_ramp() {
    holds_and_catches(Bug::OverlooksLosses, &(polls(), vec(8..=10_u32, 60)), |(polls, others)| {
        let mut run = Run::new(World::new());
        run.world.endpoints(ZONE, 0, 10);
        run.pace();
        run.world.endpoints(ZONE, 10, 10);
        run.pace();
        let back = run.now;
        for (poll, ready) in polls.into_iter().zip(others) {
            run.now += Duration::from_millis(poll);
            run.world.endpoints("us-east-1b/us-east-a", ready, 10);
            run.pace();
            let healthy_for = (run.now - back).as_secs_f64();
            let most = if healthy_for < 10.0 { 0.0 } else { ((healthy_for - 10.0) / 20.0).max(0.01) };
            prop_assert!(run.share(ZONE) <= most + 0.001, "{} after {healthy_for} s", run.share(ZONE));
        }
        Ok(())
    });
}

#[test]
fn a_drain_is_never_faster_than_its_ramp() {
    // For each step: the ready, failed and terminating endpoints (ten were ready at first), and the capacity in rps.
    let moments = vec((1..=10_u32, 0..=10_u32, 0..=10_u32, 1..2_000_u32), 60);
    holds_and_catches(Bug::DrainsAtOnce, &(polls(), moments, any::<bool>()), |(polls, moments, in_requests)| {
        let mut world = World::new();
        if in_requests {
            world.view.localities.values_mut().for_each(|facts| facts.capacity = Some(1000.0));
            world.demand(ZONE, 500.0);
        }
        let mut run = Run::new(world);
        run.world.drain("zone=us-east-1a", 100);
        run.pace();
        let begun = run.now;
        let mut fewest = 10_u32;
        for (poll, (ready, lost, leaving, rps)) in polls.into_iter().zip(moments) {
            run.now += Duration::from_millis(poll);
            run.world.endpoints(ZONE, ready, ready + lost + leaving).leaving(ZONE, leaving);
            if in_requests {
                run.world.capacity(ZONE, f64::from(rps));
            }
            run.pace();
            fewest = fewest.min(ready);
            let spare = if in_requests { 1.25 } else { 1.4 };
            let borne = spare * f64::from(fewest) / 10.0;
            let gone = ((run.now - begun).as_secs_f64() / 60.0).max(0.01);
            let least = borne.min(1.0 - gone) - 0.002;
            let share = run.share(ZONE);
            prop_assert!(share >= least, "{share}, not {least}, when {gone} is gone");
            prop_assert!(share <= borne + 0.004, "{share} for {fewest} of ten");
        }
        Ok(())
    });
}

#[test]
fn each_flap_doubles_the_hold_down() {
    let lives = vec((100..10_000_u64, vec(100..5_000_u64, 1..40)), 1..8);
    holds_and_catches(Bug::TrustsAtOnce, &lives, |lives| {
        let (hold, ramp) = (10.0, 20.0);
        let mut run = Run::new(World::new());
        let mut flaps = 0;
        for (down, polls) in lives {
            run.world.endpoints(ZONE, 0, 10);
            run.pace();
            prop_assert_eq!(run.share(ZONE), 0.0);
            run.now += Duration::from_millis(down);
            run.world.endpoints(ZONE, 10, 10);
            run.pace();
            let back = run.now;
            let mut returned = false;
            let needs = hold * f64::from(1 << flaps);
            for poll in polls {
                run.now += Duration::from_millis(poll);
                run.pace();
                let healthy_for = (run.now - back).as_secs_f64();
                if run.share(ZONE) > 0.0 {
                    returned = true;
                    prop_assert!(healthy_for >= needs, "back after {healthy_for} s and {flaps} flaps");
                }
            }
            let healthy_for = (run.now - back).as_secs_f64();
            if healthy_for >= 2.0 * needs + ramp {
                flaps = 0;
            } else if returned {
                flaps = (flaps + 1).min(3);
            }
        }
        Ok(())
    });
}

#[test]
fn short_of_overload_known_demand_moves_by_at_most_a_quarter_of_the_gap() {
    let demands = vec((1..4_000_u64, 100..6_000_u32), 1..30);
    holds_and_catches(Bug::GoesAllTheWay, &demands, |demands| {
        let mut world = World::new();
        for place in world.view.localities.keys().cloned().collect::<Vec<_>>() {
            world.capacity(&place.to_string(), 1000.0);
        }
        world.demand(ZONE, 800.0);
        let mut run = Run::new(world);
        let mut moved = None;
        for (after, demand) in demands {
            run.now += Duration::from_millis(after);
            run.world.demand(ZONE, f64::from(demand));
            let (before, target) = (run.plan().clone(), run.world.plan());
            run.pace();
            if all(&before).any(|place| place.share * f64::from(demand) > 995.0) {
                continue;
            }
            for place in all(&target) {
                let was = share(&before, &place.locality);
                let step = (share(run.plan(), &place.locality) - was).abs();
                // Within the dead band, a lasting change is applied in one step.
                let most = ((place.share - was).abs() / 4.0).max(0.02);
                prop_assert!(step <= most + 0.003, "{step} of {} at {}", place.share - was, place.locality);
            }
            if run.plan().priorities[0] != before.priorities[0]
                && all(run.plan()).any(|place| (share(&before, &place.locality) - place.share).abs() > 1e-9)
            {
                let since = moved.map(|moved| run.now - moved);
                prop_assert!(since.is_none_or(|since| since >= Duration::from_millis(1500)), "moved after {since:?}");
                moved = Some(run.now);
            }
        }
        Ok(())
    });
}
