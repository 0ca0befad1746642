//! A chooser that knows the truth: each zone's faults, capacity and demand at this moment.

use super::world::{Caller, World, Zone};

/// It leaves this much of a zone's capacity unused, so that queues drain.
const HEADROOM: f64 = 0.1;

/// The attempts per second of the callers in a zone.
fn demand(world: &World, from: usize) -> f64 {
    world.callers.iter().filter(|caller| caller.zone == from).map(Caller::attempts).sum()
}

/// The zones that those callers may use under the limits of path health, each with the fraction of attempts that would succeed.
fn options(world: &World, from: usize) -> Vec<(usize, f64)> {
    let (zones, callers) = (&world.zones, || world.callers.iter().enumerate().filter(|(_, it)| it.zone == from));
    let success =
        |to| callers().map(|(at, it)| it.attempts() * world.prospect(at, to)).sum::<f64>() / demand(world, from);
    let all = Vec::from_iter((0..zones.len()).filter(|to| zones[*to].ready > 0).map(|to| (to, success(to))));
    let is_near = |(to, _): &&(usize, f64)| zones[*to].region == zones[from].region;
    let may_leave = world.topology.failover.contains_key(&zones[from].locality.region)
        || all.iter().filter(is_near).all(|(_, success)| *success <= 0.05);
    all.iter().filter(|it| may_leave || is_near(it)).copied().collect()
}

fn room(zone: &Zone) -> f64 {
    (1.0 - HEADROOM) * zone.capacity * f64::from(zone.ready)
}

/// The calls per second for which the zones that work for the callers in `from` have room to spare.
pub fn spare_room(world: &World, from: usize) -> f64 {
    let working = options(world, from).into_iter().filter(|(_, success)| *success >= 0.75);
    working.map(|(to, _)| (room(&world.zones[to]) - world.zones[to].load).max(0.0)).sum()
}

/// The shares by source zone and destination. Calls go where most succeed and there is room, nearest first.
pub fn choose(world: &World) -> Vec<Vec<f64>> {
    let (zones, count) = (&world.zones, world.zones.len());
    let demand = Vec::from_iter((0..count).map(|from| demand(world, from)));
    let scored = |from: usize| {
        let distance = move |to: usize| u8::from(to != from) + u8::from(zones[to].region != zones[from].region);
        options(world, from).into_iter().map(move |(to, success)| (success - 0.001 * f64::from(distance(to)), from, to))
    };
    let mut options = Vec::from_iter((0..count).filter(|from| demand[*from] > 0.0).flat_map(scored));
    let mut room = Vec::from_iter(zones.iter().map(room));
    let (mut shares, mut left) = (vec![vec![0.0; count]; count], vec![1.0_f64; count]);
    options.sort_by(|a, b| b.0.total_cmp(&a.0));
    for (_, from, to) in &options {
        let share = left[*from].min(room[*to] / demand[*from]);
        (shares[*from][*to], left[*from], room[*to]) = (share, left[*from] - share, room[*to] - share * demand[*from]);
    }
    // What fits nowhere goes to the zone where the least is lost.
    for (_, from, to) in options.iter().rev() {
        shares[*from][*to] += std::mem::take(&mut left[*from]);
    }
    shares
}
