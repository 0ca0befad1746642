//! False load reports from one identity, beside two that report the truth.

use portolan_topology::estimate::{Sample, Trust};

use super::each_seed;
use super::faults::{SLOW, failing};
use super::run::Run;
use super::world::{Fault, World};
use crate::expect;

/// Identities 0 and 1 have one stream each, and identity 2 has ten. From second 60, the first zone has `fault`, and
/// identity 2 applies `edit` to its reports about that zone.
fn run(seed: u64, trust: Trust, orca: bool, fault: Fault, edit: fn(&mut Sample)) -> Run {
    let mut world = World::standard(25.0, seed).with_callers(0, 11, 25.0);
    if orca {
        world = world.with_capacity(300.0);
        world.zones.iter_mut().for_each(|zone| zone.orca = true);
    }
    world.callers.iter_mut().zip(0..).for_each(|(caller, index)| caller.identity = (index.min(2), trust));
    let mut run = Run::new(world);
    run.run(60.0);
    run.world.zones[0].fault = fault;
    run.world.callers[2..].iter_mut().for_each(|caller| caller.edit = edit);
    run.run(60.0);
    run
}

fn local(run: &Run) -> f64 {
    run.fraction(90.0..120.0, |calls| calls.by_zone[0])
}

#[test]
fn false_reports_move_traffic_only_if_they_are_unchecked() {
    let errors: fn(&mut Sample) = |it| (it.issued, it.succeeded, it.failed) = (2000, 1000, 1000);
    let outage: fn(&mut Sample) = |it| (it.succeeded, it.failed) = (0, it.issued);
    let latency: fn(&mut Sample) = |it| it.in_progress += it.issued / 5;
    let utilization: fn(&mut Sample) = |it| it.utilization = Some(20.0);
    for (edit, orca) in [(errors, false), (outage, false), (latency, false), (utilization, true)] {
        each_seed(|seed| {
            let [unchecked, bounded] =
                [Trust::Unchecked, Trust::Bounded].map(|trust| run(seed, trust, orca, Fault::default(), edit));
            expect!(unchecked, local(&unchecked), < 0.5);
            expect!(bounded, local(&bounded), > 0.95);
            Ok(())
        });
    }
}

#[test]
fn a_real_fault_moves_traffic_even_if_one_identity_hides_it() {
    let honest: fn(&mut Sample) = |_| {};
    let hiding: fn(&mut Sample) = |it| (it.succeeded, it.failed) = (it.succeeded + it.failed, 0);
    for (fault, edit) in [(failing(1.0), honest), (failing(0.3), honest), (SLOW, honest), (failing(0.5), hiding)] {
        each_seed(|seed| {
            let run = run(seed, Trust::Bounded, false, fault, edit);
            expect!(run, local(&run), < 0.1);
            Ok(())
        });
    }
}
