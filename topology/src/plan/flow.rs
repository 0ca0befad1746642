//! Places the load of many sources on destinations with limited room, nearest first.
//!
//! Competing sources are served at the same time and in proportion, never one after another. So the result is continuous
//! in the input, and does not depend on names.

use std::borrow::Cow;

use super::tiers::{Rank, TierGroups, only};

/// The fraction of a stream's demand that is rounding error.
const UNPLACED: f64 = 1e-9;

/// The fraction of a destination's room, or of a stream's demand on one destination, that is rounding error.
pub(super) const DUST: f64 = 1e-11;

/// Load that has one list of destinations.
pub(super) struct Stream<'a> {
    /// Requests per second, above 0.
    pub(super) demand: f64,
    /// The destination tiers, nearest first.
    pub(super) tiers: Vec<Cow<'a, TierGroups>>,
    /// How the destinations of a group split its load. One with weight 0 is not used.
    pub(super) weights: &'a [f64],
}

impl Stream<'_> {
    /// The destinations that it may use.
    pub(super) fn destinations(&self) -> impl Iterator<Item = usize> + Clone {
        self.tiers.iter().flat_map(|tier| tier.destinations()).filter(|destination| self.weights[*destination] > 0.0)
    }

    /// In all tiers but the first, keeps only the destinations to `keep`, up to rank `farthest`.
    pub(super) fn restrict(&mut self, farthest: Rank, keep: impl Fn(usize) -> bool) {
        for tier in self.tiers.split_off(1).into_iter().take_while(|tier| tier.rank <= farthest) {
            if tier.destinations().all(&keep) {
                self.tiers.push(tier);
            } else {
                self.tiers.extend(only(&[tier.into_owned()], &keep).into_iter().map(Cow::Owned));
            }
        }
    }
}

/// Where the streams' load is, in requests per second.
pub(super) struct Flow<'a> {
    pub(super) streams: &'a [Stream<'a>],
    /// By stream and destination.
    pub(super) sent: Vec<Vec<f64>>,
    /// By stream: the load that is not placed yet.
    pub(super) left: Vec<f64>,
    /// By destination.
    pub(super) load: Vec<f64>,
}

/// The streams that offer load to the same tier. They are treated as one.
pub(super) struct Offer<'a> {
    tier: &'a TierGroups,
    weights: &'a [f64],
    streams: Vec<usize>,
    load: f64,
}

impl Offer<'_> {
    /// Adds to `offered` what each destination would get if all had room.
    pub(super) fn add_to(&self, offered: &mut [f64]) {
        self.tier.split(self.weights, |_| true, |destination, fraction| offered[destination] += self.load * fraction);
    }
}

impl<'a> Flow<'a> {
    /// A flow with no stream placed yet, on destinations that already carry `load`.
    pub(super) fn new(streams: &'a [Stream<'a>], load: Vec<f64>) -> Self {
        let left = streams.iter().map(|stream| stream.demand).collect();
        Self { streams, sent: vec![vec![0.0; load.len()]; streams.len()], left, load }
    }

    pub(super) fn is_waiting(&self, stream: usize) -> bool {
        self.left[stream] > self.streams[stream].demand * UNPLACED
    }

    pub(super) fn is_complete(&self) -> bool {
        !(0..self.streams.len()).any(|stream| self.is_waiting(stream))
    }

    /// Fills the destinations up to `room`, rank by rank.
    pub(super) fn fill(&mut self, room: &[f64]) {
        self.fill_with(|_, _| room.to_vec());
    }

    /// Like `fill`, but computes the room for each rank from that rank's offers and the destinations' load so far.
    pub(super) fn fill_with(&mut self, mut room: impl FnMut(&[Offer<'_>], &[f64]) -> Vec<f64>) {
        let streams = self.streams;
        let mut waiting: Vec<_> = streams.iter().map(|stream| stream.tiers.iter().peekable()).enumerate().collect();
        while let Some(rank) = waiting.iter_mut().filter_map(|(_, tiers)| Some(tiers.peek()?.rank)).min() {
            let mut offers: Vec<Offer<'a>> = Vec::new();
            for (stream, tiers) in &mut waiting {
                let Some(tier) = tiers.next_if(|tier| tier.rank == rank) else { continue };
                let (weights, load) = (streams[*stream].weights, self.left[*stream]);
                // Streams are sorted by locality, so those with the same tier are close together.
                let mut recent = offers.iter_mut().rev().take(4);
                match recent.find(|offer| std::ptr::eq(offer.weights, weights) && *offer.tier == **tier) {
                    Some(offer) => {
                        offer.streams.push(*stream);
                        offer.load += load;
                    }
                    None => offers.push(Offer { tier, weights, streams: vec![*stream], load }),
                }
            }
            let room = room(&offers, &self.load);
            self.pour(&offers, (0..room.len()).map(|destination| self.free(destination, &room)).collect());
            waiting.retain(|(stream, _)| self.is_waiting(*stream));
        }
    }

    /// What is left of a destination's `room`.
    pub(super) fn free(&self, destination: usize, room: &[f64]) -> f64 {
        if self.load[destination] < room[destination] * (1.0 - DUST) {
            room[destination] - self.load[destination]
        } else {
            0.0
        }
    }

    /// All offers flow at a constant rate from time 0 to 1. A full destination's part goes to the rest of its tier.
    fn pour(&mut self, offers: &[Offer<'_>], mut free: Vec<f64>) {
        /// An offer's flow to one destination, as fractions of the offer.
        #[derive(Clone, Default)]
        struct Edge {
            rate: f64,
            /// What has flowed by time t is `offset + rate × t`.
            offset: f64,
        }
        let mut edges: Vec<_> =
            offers.iter().map(|offer| vec![Edge::default(); offer.tier.destinations().count()]).collect();
        let mut offers_to = vec![Vec::new(); free.len()];
        for (index, offer) in offers.iter().enumerate() {
            offer
                .tier
                .destinations()
                .filter(|destination| free[*destination] > 0.0)
                .for_each(|destination| offers_to[destination].push(index));
        }
        let mut open: Vec<usize> = (0..free.len()).filter(|destination| !offers_to[*destination].is_empty()).collect();
        let mut rates = vec![0.0; free.len()];
        let mut changed: Vec<usize> = (0..offers.len()).collect();
        let mut time = 0.0;
        loop {
            for index in changed.drain(..) {
                let (offer, mut edges) = (&offers[index], edges[index].iter_mut());
                let give = |destination: usize, rate: f64| {
                    let Some(edge) = edges.next() else { return };
                    rates[destination] += (rate - edge.rate) * offer.load;
                    *edge = Edge { rate, offset: edge.offset + (edge.rate - rate) * time };
                };
                offer.tier.split(offer.weights, |destination| free[destination] > 0.0, give);
            }
            let fills_in = |destination: &usize| {
                if rates[*destination] > 0.0 { free[*destination] / rates[*destination] } else { f64::INFINITY }
            };
            let step = open.iter().map(fills_in).fold(f64::INFINITY, f64::min);
            if time + step >= 1.0 {
                break;
            }
            time += step;
            open.retain(|&destination| {
                let rest = free[destination] - rates[destination] * step;
                free[destination] = if rest > free[destination] * DUST { rest } else { 0.0 };
                if free[destination] == 0.0 {
                    changed.append(&mut offers_to[destination]);
                }
                free[destination] > 0.0
            });
            changed.sort_unstable();
            changed.dedup();
        }
        for (offer, edges) in offers.iter().zip(&edges) {
            for &stream in &offer.streams {
                let offered = self.left[stream];
                for (destination, edge) in offer.tier.destinations().zip(edges) {
                    self.send(stream, destination, offered * (edge.offset + edge.rate).max(0.0));
                }
            }
        }
    }

    /// Places `load` of a stream on a destination, or takes it off if it is negative.
    pub(super) fn send(&mut self, stream: usize, destination: usize, load: f64) {
        self.sent[stream][destination] += load;
        self.left[stream] -= load;
        self.load[destination] += load;
    }
}
