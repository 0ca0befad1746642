//! Adjusts target shares to each locality's current ceiling and floor. Load that a recovering locality cannot take yet
//! stays where it is served; load that a draining locality still keeps comes from those whose share grows.

/// One locality's input to [`blend`]. All shares are fractions of the client's load.
#[derive(Debug)]
pub(super) struct Part {
    /// The target share.
    pub(super) to: f64,
    /// The part of its current share that it can keep: less if it lost endpoints, 0 if it lost all.
    pub(super) keeps: f64,
    /// The upper bound on its share now, if the share is rising.
    pub(super) ceiling: Option<f64>,
    /// The lower bound on its share now, if the share is falling.
    pub(super) floor: Option<f64>,
    /// Its order (lower first) and its weight within that order, for taking deferred load that cannot stay where it is
    /// served. `None` if it has no spare capacity.
    pub(super) steps_in: Option<(usize, f64)>,
    /// Whether localities without a current share may take the load that this one's ceiling defers.
    pub(super) others: bool,
}

impl Part {
    /// Its order and weight for taking deferred load, if it can take any now.
    pub(super) fn turn(&self) -> Option<(usize, f64)> {
        self.steps_in.filter(|_| self.ceiling.is_none())
    }
}

/// The shares to serve now. They have the same sum as the targets: a ceiling is exceeded if its excess fits nowhere.
pub(super) fn blend(parts: &[Part]) -> Vec<f64> {
    let mut shares: Vec<f64> =
        parts.iter().map(|part| part.ceiling.map_or(part.to, |most| part.to.min(most))).collect();
    let waits = |part: &Part, share: f64| (part.to - share).max(0.0);
    let waiting: Vec<f64> = parts.iter().zip(&shares).map(|(part, share)| waits(part, *share)).collect();
    let all: f64 = waiting.iter().sum();
    let for_others: f64 = parts.iter().zip(&waiting).filter(|(part, _)| part.others).map(|(_, waits)| waits).sum();
    if all > 0.0 {
        let room = |(part, share): (&Part, &f64)| (part.keeps.min(part.ceiling.unwrap_or(1.0)) - share).max(0.0);
        let room: Vec<f64> = parts.iter().zip(&shares).map(room).collect();
        let held = pour(&mut shares, &room, all);
        let left = (all - held) / all;
        let stepped_in = step_in(parts, &mut shares, for_others * left);
        // Load that no other locality took returns to its target.
        let back = parts.iter().zip(&waiting).map(|(part, waits)| if part.others && stepped_in { 0.0 } else { *waits });
        shares.iter_mut().zip(back).for_each(|(share, waits)| *share += waits * left);
    }
    raise_to_floors(parts, &mut shares);
    shares
}

/// Distributes `load` in proportion to `room`, without exceeding it. Returns the amount placed.
fn pour(shares: &mut [f64], room: &[f64], load: f64) -> f64 {
    let all: f64 = room.iter().sum();
    let poured = load.min(all);
    if all > 0.0 {
        shares.iter_mut().zip(room).for_each(|(share, room)| *share += room * poured / all);
    }
    poured
}

/// Splits `load` by weight over the parts that are first in `steps_in` order. Returns whether there are any.
fn step_in(parts: &[Part], shares: &mut [f64], load: f64) -> bool {
    let Some(first) = parts.iter().filter_map(Part::turn).map(|(turn, _)| turn).min() else { return false };
    let weight = |part: &Part| part.turn().filter(|(turn, _)| *turn == first).map_or(0.0, |(_, weight)| weight);
    let all: f64 = parts.iter().map(weight).sum();
    shares.iter_mut().zip(parts).for_each(|(share, part)| *share += load * weight(part) / all);
    true
}

/// Takes the load for the floors from growing shares, in proportion to their growth, then from all without a floor.
fn raise_to_floors(parts: &[Part], shares: &mut [f64]) {
    let mut needed = 0.0;
    for (part, share) in parts.iter().zip(shares.iter_mut()) {
        if let Some(least) = part.floor.filter(|least| *least > *share) {
            needed += least - *share;
            *share = least;
        }
    }
    if needed <= 0.0 {
        return;
    }
    let gains = |part: &Part, share: f64| if part.floor.is_none() { (share - part.keeps).max(0.0) } else { 0.0 };
    let gains: Vec<f64> = parts.iter().zip(&*shares).map(|(part, share)| gains(part, *share)).collect();
    needed -= take(shares, &gains, needed);
    let has: Vec<f64> =
        parts.iter().zip(&*shares).map(|(part, has)| if part.floor.is_none() { *has } else { 0.0 }).collect();
    needed -= take(shares, &has, needed);
    // Only draining localities still have a share, so the remainder comes from them.
    let all = shares.to_vec();
    take(shares, &all, needed);
}

/// Subtracts `load` from `shares` in proportion to `from`, up to the sum of `from`. Returns the amount taken.
fn take(shares: &mut [f64], from: &[f64], load: f64) -> f64 {
    let all: f64 = from.iter().sum();
    let taken = load.min(all).max(0.0);
    if all > 0.0 {
        shares.iter_mut().zip(from).for_each(|(share, from)| *share = (*share - from * taken / all).max(0.0));
    }
    taken
}
