//! Completes a flow to a maximum flow: load that found no room displaces load that has somewhere else to go.
//!
//! All waiting load moves at a constant rate from time 0 to 1, along all the shortest paths to free room. The paths change
//! whenever a destination fills up or has nothing more to displace. Moving one path at a time would make the result
//! jump.

use std::cmp::Reverse;

use super::flow::{DUST, Flow};
use super::tiers::Rank;

/// Paths only get longer, so they change a finite number of times. This bound guards against rounding.
const MAX_CHANGES: usize = 10_000;

/// Places what is left of `flow` within `room`. If some of it does not fit, returns for each destination whether it is
/// full of load that cannot move.
pub(super) fn reroute(flow: &mut Flow<'_>, room: &[f64]) -> Option<Vec<bool>> {
    if flow.is_complete() {
        return None;
    }
    let waiting = (0..flow.streams.len()).map(|stream| if flow.is_waiting(stream) { flow.left[stream] } else { 0.0 });
    let waiting: Vec<_> = waiting.collect();
    let mut graph = Graph::new(flow);
    let mut moves = Vec::new();
    let mut time_left = 1.0;
    for _ in 0..MAX_CHANGES {
        let step = graph.moves(flow, room, waiting.clone(), &mut moves).min(time_left);
        for Move { stream, destination, rank, rate } in moves.drain(..) {
            flow.send(stream, destination, (rate * step).max(-flow.sent[stream][destination]));
            graph.update(flow, stream, destination, rank);
        }
        time_left -= step;
        if time_left <= 0.0 {
            break;
        }
    }
    (!flow.is_complete()).then(|| graph.depths(flow, room).0.iter().map(Option::is_none).collect())
}

/// A stream's load arriving at a destination, or leaving it if the rate is negative.
struct Move {
    stream: usize,
    destination: usize,
    rank: Rank,
    rate: f64,
}

/// A set of destinations.
#[derive(Clone)]
struct DestinationSet(Vec<u64>);

impl DestinationSet {
    fn new(count: usize, members: impl Iterator<Item = usize>) -> Self {
        let mut destinations = Self(vec![0; count.div_ceil(64)]);
        members.for_each(|destination| destinations.0[destination / 64] |= 1 << (destination % 64));
        destinations
    }

    fn contains(&self, destination: usize) -> bool {
        self.0[destination / 64] & (1 << (destination % 64)) != 0
    }

    fn toggle(&mut self, destination: usize) {
        self.0[destination / 64] ^= 1 << (destination % 64);
    }

    fn intersects(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).any(|(a, b)| a & b != 0)
    }

    fn add(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(a, b)| *a |= b);
    }
}

/// The ways in which load can move.
struct Graph {
    /// By stream: the destinations that it may use, and those that it does.
    usable: Vec<DestinationSet>,
    used: Vec<DestinationSet>,
    /// By destination: the streams that use it, from the farthest to the nearest.
    users: Vec<Vec<(Reverse<Rank>, usize)>>,
}

impl Graph {
    fn new(flow: &Flow<'_>) -> Self {
        let count = flow.load.len();
        let usable = flow.streams.iter().map(|stream| DestinationSet::new(count, stream.destinations())).collect();
        let used = vec![DestinationSet::new(count, std::iter::empty()); flow.streams.len()];
        let mut graph = Self { usable, used, users: vec![Vec::new(); count] };
        for (index, stream) in flow.streams.iter().enumerate() {
            for tier in &stream.tiers {
                tier.destinations().for_each(|destination| graph.update(flow, index, destination, tier.rank));
            }
        }
        graph
    }

    /// Records whether a stream uses a destination that it has at `rank`.
    fn update(&mut self, flow: &Flow<'_>, stream: usize, destination: usize, rank: Rank) {
        if (flow.sent[stream][destination] > flow.streams[stream].demand * DUST)
            != self.used[stream].contains(destination)
        {
            self.used[stream].toggle(destination);
            match self.users[destination].binary_search(&(Reverse(rank), stream)) {
                Ok(at) => _ = self.users[destination].remove(at),
                Err(at) => self.users[destination].insert(at, (Reverse(rank), stream)),
            }
        }
    }

    /// By destination and by stream: how many streams must be displaced for its load to reach free room, if it can.
    fn depths(&self, flow: &Flow<'_>, room: &[f64]) -> (Vec<Option<usize>>, Vec<Option<usize>>) {
        let mut reached =
            DestinationSet::new(room.len(), (0..room.len()).filter(|destination| flow.free(*destination, room) > 0.0));
        let (mut destinations, mut streams) = (vec![None; room.len()], vec![None; self.usable.len()]);
        for depth in 0.. {
            let new = destinations
                .iter_mut()
                .enumerate()
                .filter(|(destination, known)| known.is_none() && reached.contains(*destination));
            if new.map(|(_, known)| *known = Some(depth)).count() == 0 {
                break;
            }
            let before = reached.clone();
            for (stream, known) in streams.iter_mut().enumerate() {
                if known.is_none() && self.usable[stream].intersects(&before) {
                    *known = Some(depth);
                    reached.add(&self.used[stream]);
                }
            }
        }
        (destinations, streams)
    }

    /// Adds the moves that place the streams' load at `rates`. Returns how long the moves can continue.
    fn moves(&self, flow: &Flow<'_>, room: &[f64], mut rates: Vec<f64>, moves: &mut Vec<Move>) -> f64 {
        let (destinations, streams) = self.depths(flow, room);
        let mut arriving = vec![0.0; room.len()];
        let mut lasts = f64::INFINITY;
        for depth in (0..=streams.iter().flatten().copied().max().unwrap_or(0)).rev() {
            let open = |destination: usize| destinations[destination] == Some(depth);
            for (index, stream) in flow.streams.iter().enumerate() {
                if rates[index] == 0.0 || streams[index] != Some(depth) {
                    continue;
                }
                let takes = |destination: usize| open(destination) && stream.weights[destination] > 0.0;
                let Some(tier) = stream.tiers.iter().find(|tier| tier.destinations().any(takes)) else { continue };
                tier.split(stream.weights, open, |destination, fraction| {
                    if fraction > 0.0 {
                        arriving[destination] += rates[index] * fraction;
                        moves.push(Move { stream: index, destination, rank: tier.rank, rate: rates[index] * fraction });
                    }
                });
            }
            for destination in (0..room.len()).filter(|destination| open(*destination) && arriving[*destination] > 0.0)
            {
                if depth == 0 {
                    lasts = lasts.min(flow.free(destination, room) / arriving[destination]);
                    continue;
                }
                // The streams for which this destination is farthest are displaced first.
                let yielding = self.users[destination].iter().filter(|(_, stream)| streams[*stream] == Some(depth - 1));
                let Some((farthest, _)) = yielding.clone().next() else { continue };
                let yielding = yielding.take_while(|(rank, _)| rank == farthest).map(|(_, stream)| *stream);
                let present: f64 = yielding.clone().map(|stream| flow.sent[stream][destination]).sum();
                lasts = lasts.min(present / arriving[destination]);
                for stream in yielding {
                    let rate = arriving[destination] * flow.sent[stream][destination] / present;
                    rates[stream] += rate;
                    moves.push(Move { stream, destination, rank: farthest.0, rate: -rate });
                }
            }
        }
        lasts
    }
}
