//! The layout of a locality's endpoints, for weighted draws in constant time, whether among 2 or 10,000.
//!
//! The layout is immutable. With unequal weights it is an alias table (Walker, in Vose's form): a draw takes one random
//! number and follows at most one alias.

use std::sync::Arc;

use super::cell::{Cell, Chunk, Chunks, cell};

/// The layout of at least one endpoint. A clone shares its tables.
#[derive(Debug, Clone)]
pub(super) struct Slots {
    slots: Arc<[Slot]>,
    weights: Arc<[u32]>,
    /// All weights are the same, so that no alias is needed.
    even: bool,
    /// The cell chunks that existed when the layout was built. Held directly, to save every pick an indirection.
    chunks: Arc<[Arc<Chunk>]>,
}

/// The per-endpoint data that a draw reads.
#[derive(Debug)]
struct Slot {
    request: f32,
    /// A draw that lands here keeps this slot if the low half of its random number is at most this value.
    keep: u32,
    /// The slot to use otherwise.
    alias: u32,
    /// The number of the endpoint's cell.
    cell: u32,
}

impl Slots {
    /// Builds a layout from (cell number, weight) pairs. Weights are at least 1. Returns `None` without endpoints.
    pub(super) fn new(chunks: &Chunks, endpoints: impl Iterator<Item = (u32, u32)>) -> Option<Self> {
        let (cells, weights): (Vec<u32>, Vec<u32>) = endpoints.unzip();
        let first = *weights.first()?;
        let mean = weights.iter().map(|weight| f64::from(*weight)).sum::<f64>() / weights.len() as f64;
        let slot = |(cell, weight): (u32, &u32)| Slot {
            request: (mean / f64::from(*weight)) as f32,
            keep: u32::MAX,
            alias: 0,
            cell,
        };
        let mut slots: Box<[Slot]> = cells.into_iter().zip(&weights).map(slot).collect();
        let even = weights.iter().all(|weight| *weight == first);
        if !even {
            alias(&mut slots, &weights, mean);
        }
        Some(Self { slots: slots.into(), weights: weights.into(), even, chunks: chunks.as_slice().into() })
    }

    /// Returns the number of endpoints, which is never 0.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    #[inline]
    pub(super) fn is_even(&self) -> bool {
        self.even
    }

    /// Maps a random number to an endpoint index, by weight.
    #[inline]
    pub(super) fn draw(&self, random: u64) -> usize {
        let at = (((random >> 32) * self.slots.len() as u64) >> 32) as usize;
        if self.even {
            return at;
        }
        let slot = &self.slots[at];
        if random as u32 <= slot.keep { at } else { slot.alias as usize }
    }

    #[inline]
    pub(super) fn weight(&self, at: usize) -> u32 {
        self.weights[at]
    }

    /// The relative load of one request on an endpoint: the mean weight divided by the endpoint's weight.
    #[inline]
    pub(super) fn request(&self, at: usize) -> f32 {
        self.slots[at].request
    }

    /// The number of an endpoint's cell.
    #[inline]
    pub(super) fn number(&self, at: usize) -> u32 {
        self.slots[at].cell
    }

    #[inline]
    pub(super) fn cell(&self, at: usize) -> &Cell {
        self.numbered(self.number(at))
    }

    /// Returns the cell with this number, which must belong to an endpoint of the layout.
    #[inline]
    pub(super) fn numbered(&self, number: u32) -> &Cell {
        cell(&self.chunks, number)
    }
}

/// Fills in `keep` and `alias`: each underfull slot gives its spare probability to an overfull one.
fn alias(slots: &mut [Slot], weights: &[u32], mean: f64) {
    let mut fill: Vec<f64> = weights.iter().map(|weight| f64::from(*weight) / mean).collect();
    let (mut small, mut large): (Vec<usize>, Vec<usize>) = (0..slots.len()).partition(|at| fill[*at] < 1.0);
    while let (Some(&giver), Some(taker)) = (large.last(), small.pop()) {
        slots[taker].keep = (fill[taker] * f64::from(u32::MAX)) as u32;
        slots[taker].alias = giver as u32;
        fill[giver] -= 1.0 - fill[taker];
        if fill[giver] < 1.0 {
            large.pop();
            small.push(giver);
        }
    }
}
