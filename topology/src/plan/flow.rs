//! Places the load of many sources on sites with limited room: nearest first, then by rerouting until no more fits.
//!
//! The result is a maximum flow. Competing sources are always served in proportion, never in some order, so it is
//! continuous in the input and does not depend on names.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::tiers::{Rank, Rung};

/// The fraction of a stream's demand that is rounding error.
const UNPLACED: f64 = 1e-9;

/// The fraction of a site's room, or of a stream's demand on one site, that is rounding error.
const DUST: f64 = 1e-11;

/// Every round of rerouting but the last moves some site farther from free room, and few are needed. The bound only
/// guards against rounding.
const MAX_ROUNDS: usize = 256;

/// Load that has one list of destinations.
pub(super) struct Stream<'a> {
    /// Requests per second, above 0.
    pub(super) demand: f64,
    /// Nearest first.
    pub(super) rungs: Vec<Cow<'a, Rung>>,
    /// How the sites of a group split its load. One with weight 0 is not used.
    pub(super) weights: &'a [f64],
}

impl Stream<'_> {
    /// The sites that it may use.
    pub(super) fn sites(&self) -> impl Iterator<Item = usize> + Clone {
        self.rungs.iter().flat_map(|rung| rung.sites()).filter(|site| self.weights[*site] > 0.0)
    }
}

/// Where the streams' load is, in requests per second.
pub(super) struct Flow<'a> {
    streams: &'a [Stream<'a>],
    /// By stream and site.
    pub(super) sent: Vec<Vec<f64>>,
    /// By stream: what is not placed.
    pub(super) left: Vec<f64>,
    /// By site.
    pub(super) load: Vec<f64>,
}

/// The streams that offer load to the same rung. They are treated as one.
pub(super) struct Offer<'a> {
    rung: &'a Rung,
    weights: &'a [f64],
    streams: Vec<usize>,
    load: f64,
}

impl Offer<'_> {
    /// Calls `give` with each of the rung's sites in order, and its fraction of the load if only `open` sites take any.
    fn split(&self, open: impl Fn(usize) -> bool, mut give: impl FnMut(usize, f64)) {
        let weight = |site: &usize| if open(*site) { self.weights[*site] } else { 0.0 };
        let live = self.rung.groups.iter().filter(|group| group.sites.iter().any(|site| weight(site) > 0.0));
        let total: f64 = live.map(|group| group.weight).sum();
        for group in &self.rung.groups {
            let sum: f64 = group.sites.iter().map(weight).sum();
            let scale = if sum > 0.0 { group.weight / total / sum } else { 0.0 };
            group.sites.iter().for_each(|site| give(*site, weight(site) * scale));
        }
    }

    /// Adds to `offered` what each site would get if all had room.
    pub(super) fn add_to(&self, offered: &mut [f64]) {
        self.split(|_| true, |site, fraction| offered[site] += self.load * fraction);
    }
}

/// How many streams must give way for load to reach free room; `None` if it cannot.
struct Depths {
    sites: Vec<Option<usize>>,
    streams: Vec<Option<usize>>,
}

impl<'a> Flow<'a> {
    /// Nothing is placed yet, on sites that already carry `load`.
    pub(super) fn new(streams: &'a [Stream<'a>], load: Vec<f64>) -> Self {
        let left = streams.iter().map(|stream| stream.demand).collect();
        Self { streams, sent: vec![vec![0.0; load.len()]; streams.len()], left, load }
    }

    fn is_waiting(&self, stream: usize) -> bool {
        self.left[stream] > self.streams[stream].demand * UNPLACED
    }

    pub(super) fn is_complete(&self) -> bool {
        !(0..self.streams.len()).any(|stream| self.is_waiting(stream))
    }

    fn ranks(&self) -> BTreeSet<Rank> {
        let mut ranks = BTreeSet::new();
        ranks.extend(self.streams.iter().flat_map(|stream| &stream.rungs).map(|rung| rung.rank));
        ranks
    }

    fn rung(&self, stream: usize, rank: Rank) -> Option<&'a Rung> {
        let rungs = &self.streams[stream].rungs;
        rungs.binary_search_by_key(&rank, |rung| rung.rank).ok().map(|at| rungs[at].as_ref())
    }

    /// Fills the sites up to `room`, rank by rank.
    pub(super) fn fill(&mut self, room: &[f64]) {
        self.fill_with(|_| true, |_, _| room.to_vec());
    }

    /// The same for the `chosen` streams. At each rank `room` is asked, with the offers and the sites' load so far.
    pub(super) fn fill_with(
        &mut self,
        chosen: impl Fn(usize) -> bool,
        mut room: impl FnMut(&[Offer<'_>], &[f64]) -> Vec<f64>,
    ) {
        for rank in self.ranks() {
            let mut offers: Vec<Offer<'a>> = Vec::new();
            for stream in (0..self.streams.len()).filter(|stream| chosen(*stream) && self.is_waiting(*stream)) {
                let Some(rung) = self.rung(stream, rank) else { continue };
                let (weights, load) = (self.streams[stream].weights, self.left[stream]);
                // Streams are sorted by locality, so those with the same rung are close together.
                let mut recent = offers.iter_mut().rev().take(4);
                match recent.find(|offer| std::ptr::eq(offer.weights, weights) && offer.rung == rung) {
                    Some(offer) => {
                        offer.streams.push(stream);
                        offer.load += load;
                    }
                    None => offers.push(Offer { rung, weights, streams: vec![stream], load }),
                }
            }
            if !offers.is_empty() {
                let room = room(&offers, &self.load);
                self.pour(&offers, self.free(&room));
            }
        }
    }

    fn free(&self, room: &[f64]) -> Vec<f64> {
        let free = |(room, load): (&f64, &f64)| if *load < room * (1.0 - DUST) { room - load } else { 0.0 };
        room.iter().zip(&self.load).map(free).collect()
    }

    /// All offers flow at a constant rate from time 0 to 1. When a site fills up, its part goes to the rest of the rung.
    fn pour(&mut self, offers: &[Offer<'_>], mut free: Vec<f64>) {
        /// An offer's flow to one site, as fractions of the offer.
        #[derive(Clone, Default)]
        struct Edge {
            rate: f64,
            /// What has flowed by time t is `offset + rate × t`.
            offset: f64,
        }
        let mut edges: Vec<_> = offers.iter().map(|offer| vec![Edge::default(); offer.rung.sites().count()]).collect();
        let mut offers_to = vec![Vec::new(); free.len()];
        for (index, offer) in offers.iter().enumerate() {
            offer.rung.sites().filter(|site| free[*site] > 0.0).for_each(|site| offers_to[site].push(index));
        }
        let mut open: Vec<usize> = (0..free.len()).filter(|site| !offers_to[*site].is_empty()).collect();
        let mut rates = vec![0.0; free.len()];
        let mut changed: Vec<usize> = (0..offers.len()).collect();
        let mut time = 0.0;
        loop {
            for index in changed.drain(..) {
                let (offer, mut edges) = (&offers[index], edges[index].iter_mut());
                let give = |site: usize, rate: f64| {
                    let Some(edge) = edges.next() else { return };
                    rates[site] += (rate - edge.rate) * offer.load;
                    *edge = Edge { rate, offset: edge.offset + (edge.rate - rate) * time };
                };
                offer.split(|site| free[site] > 0.0, give);
            }
            let fills_in = |site: &usize| if rates[*site] > 0.0 { free[*site] / rates[*site] } else { f64::INFINITY };
            let step = open.iter().map(fills_in).fold(f64::INFINITY, f64::min);
            if time + step >= 1.0 {
                break;
            }
            time += step;
            open.retain(|&site| {
                let rest = free[site] - rates[site] * step;
                free[site] = if rest > free[site] * DUST { rest } else { 0.0 };
                if free[site] == 0.0 {
                    changed.append(&mut offers_to[site]);
                }
                free[site] > 0.0
            });
            changed.sort_unstable();
            changed.dedup();
        }
        for (offer, edges) in offers.iter().zip(&edges) {
            for &stream in &offer.streams {
                let offered = self.left[stream];
                for (site, edge) in offer.rung.sites().zip(edges) {
                    self.send(stream, site, offered * (edge.offset + edge.rate).max(0.0));
                }
            }
        }
    }

    fn send(&mut self, stream: usize, site: usize, load: f64) {
        self.sent[stream][site] += load;
        self.left[stream] -= load;
        self.load[site] += load;
    }

    /// Places what is left by displacing streams that have somewhere else to go, within `room`.
    pub(super) fn reroute(&mut self, room: &[f64]) {
        for _ in 0..MAX_ROUNDS {
            if self.is_complete() {
                return;
            }
            let depths = self.depths(room);
            let waiting = (0..self.streams.len()).filter(|stream| self.is_waiting(*stream));
            let Some(deepest) = waiting.filter_map(|stream| depths.streams[stream]).max() else { return };
            for depth in (1..=deepest).rev() {
                let yielding = (0..self.streams.len()).filter(|stream| depths.streams[*stream] == Some(depth - 1));
                let yielding: Vec<_> = yielding.collect();
                let before = self.load.clone();
                let movable = |site: usize| yielding.iter().map(|stream| self.sent[*stream][site]).sum::<f64>();
                let room = |site| if depths.sites[site] == Some(depth) { before[site] + movable(site) } else { 0.0 };
                let room: Vec<_> = (0..before.len()).map(room).collect();
                self.fill_with(|stream| depths.streams[stream] == Some(depth), |_, _| room.clone());
                self.evict(&yielding, &before);
            }
            self.fill_with(|stream| depths.streams[stream] == Some(0), |_, _| room.to_vec());
        }
    }

    /// Takes load of `streams` off each site until it is down to `limit`. Those that came from farthest leave first.
    fn evict(&mut self, streams: &[usize], limit: &[f64]) {
        for rank in self.ranks().into_iter().rev() {
            let rungs: Vec<_> = streams.iter().filter_map(|&stream| Some((stream, self.rung(stream, rank)?))).collect();
            let mut present = vec![0.0; limit.len()];
            for (stream, rung) in &rungs {
                rung.sites().for_each(|site| present[site] += self.sent[*stream][site]);
            }
            let excess: Vec<_> = self.load.iter().zip(limit).map(|(load, limit)| load - limit).collect();
            for (stream, rung) in rungs {
                for site in rung.sites().filter(|site| excess[*site] > 0.0 && present[*site] > 0.0) {
                    self.send(stream, site, -self.sent[stream][site] * (excess[site] / present[site]).min(1.0));
                }
            }
        }
    }

    fn depths(&self, room: &[f64]) -> Depths {
        let mut sites: Vec<_> = self.free(room).into_iter().map(|free| (free > 0.0).then_some(0)).collect();
        let mut streams = vec![None; self.streams.len()];
        for depth in 0.. {
            let mut found = false;
            for (index, stream) in self.streams.iter().enumerate() {
                if streams[index].is_none() && stream.sites().any(|site| sites[site] == Some(depth)) {
                    (streams[index], found) = (Some(depth), true);
                    for (site, sent) in sites.iter_mut().zip(&self.sent[index]) {
                        if site.is_none() && *sent > stream.demand * DUST {
                            *site = Some(depth + 1);
                        }
                    }
                }
            }
            if !found {
                break;
            }
        }
        Depths { sites, streams }
    }

    /// By site: whether it is full, and none of its load can be rerouted.
    pub(super) fn saturated(&self, room: &[f64]) -> Vec<bool> {
        self.depths(room).sites.iter().map(Option::is_none).collect()
    }
}
