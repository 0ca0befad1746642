//! A chooser that knows the truth: each zone's faults, capacity and demand at this moment.

use super::world::World;

/// It leaves this much of a zone's capacity unused, so that queues drain.
const HEADROOM: f64 = 0.1;

/// The shares by source zone and destination. Calls go where most succeed and there is room, nearest first, and obey the
/// limits that path health obeys.
pub fn choose(world: &World) -> Vec<Vec<f64>> {
    let (zones, count) = (&world.zones, world.zones.len());
    let callers = |from: usize| (0..world.callers.len()).filter(move |index| world.callers[*index].zone == from);
    let demand: Vec<f64> = (0..count).map(|from| callers(from).map(|at| world.callers[at].attempts()).sum()).collect();
    let mut options = Vec::new();
    for from in (0..count).filter(|from| demand[*from] > 0.0) {
        let success = |to: usize| {
            let successes = callers(from).map(|at| world.callers[at].attempts() * world.prospect(at, to));
            if zones[to].ready > 0 { successes.sum::<f64>() / demand[from] } else { 0.0 }
        };
        let is_near = |to: &usize| zones[*to].region == zones[from].region;
        let may_leave = world.topology.failover.contains_key(&zones[from].locality.region)
            || (0..count).filter(is_near).all(|to| success(to) <= 0.1);
        for to in (0..count).filter(|to| zones[*to].ready > 0 && (may_leave || is_near(to))) {
            let distance = f64::from(u8::from(to != from) + u8::from(!is_near(&to)));
            options.push((success(to) - 0.001 * distance, from, to));
        }
    }
    let mut room = Vec::from_iter(zones.iter().map(|zone| (1.0 - HEADROOM) * zone.capacity * f64::from(zone.ready)));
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
