//! The per-endpoint data that picks read, packed densely because each pick reads random cells among perhaps thousands.

use std::sync::atomic::{AtomicI32, AtomicU32, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;

const CHUNK: usize = 256;
const WHOLE: u32 = 1 << 16;
/// The bits of an admission that hold its fraction.
const FRACTION: u32 = WHOLE | (WHOLE - 1);
const ONE_AT_A_TIME: u32 = 1 << 31;
const BESIDE: u32 = 1 << 30;
/// The bits of the admission word that hold a penalty for recent failures. Each failure adds `FAILURE`, up to
/// `MOST_FAILING`. A success clears the penalty, and idle time reduces it.
const FAILING: u32 = 0b1_1111 << FAILING_AT;
const FAILING_AT: u32 = 24;
const FAILURE: u32 = 8;
const MOST_FAILING: u32 = 24;

/// The fraction of its traffic share that an endpoint may receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admission(u32);

impl Admission {
    /// Admits no requests.
    pub const CLOSED: Self = Self(0);
    /// Admits the full share.
    pub const OPEN: Self = Self(WHOLE);
    /// Admits one request at a time, for an endpoint that has not responded yet.
    pub const ONE_AT_A_TIME: Self = Self(WHOLE | ONE_AT_A_TIME);

    /// Scales the endpoint's weight by this fraction, in both draws and comparisons. The value is clamped between the
    /// smallest positive fraction and 1.
    #[must_use]
    pub fn fraction(of_one: f64) -> Self {
        Self(((of_one * f64::from(WHOLE)) as u32).clamp(1, WHOLE))
    }

    /// Like [`Admission::fraction`], but admits only one request at a time.
    #[must_use]
    pub fn probing(of_one: f64) -> Self {
        Self(Self::fraction(of_one).0 | ONE_AT_A_TIME)
    }

    /// Admits this fraction of the endpoint's draws as probes, alongside open requests that may never end. The weight
    /// is not scaled, or those requests would make it look busier than its peers and keep all probes away.
    pub(super) fn beside(of_one: f64) -> Self {
        Self(Self::fraction(of_one).0 | BESIDE)
    }

    /// Returns the factor applied to the endpoint's weight, from 0 to 1.
    #[must_use]
    pub fn factor(self) -> f64 {
        if self.0 & BESIDE == 0 { f64::from(self.0 & FRACTION) / f64::from(WHOLE) } else { 1.0 }
    }

    /// Whether the endpoint is still being probed.
    #[inline]
    pub(super) fn is_probing(self) -> bool {
        self.0 & (ONE_AT_A_TIME | BESIDE) != 0
    }

    /// Whether the endpoint admits another request while it has `in_flight` requests.
    #[inline]
    pub(super) fn admits(self, in_flight: u32) -> bool {
        self.0 != 0 && (self.0 & ONE_AT_A_TIME == 0 || in_flight == 0)
    }
}

/// One endpoint's requests in flight, admission and slowness.
#[derive(Debug)]
pub(super) struct Cell {
    /// Published requests. Briefly negative if a request's end is counted before its start.
    in_flight: AtomicI32,
    admission: AtomicU32,
    /// `f32` bits.
    slowness: AtomicU32,
}

impl Cell {
    #[inline]
    pub(super) fn in_flight(&self) -> u32 {
        self.in_flight.load(Relaxed).max(0) as u32
    }

    #[inline]
    pub(super) fn add(&self, requests: i32) {
        self.in_flight.fetch_add(requests, Relaxed);
    }

    #[inline]
    pub(super) fn admission(&self) -> Admission {
        Admission(self.admission.load(Relaxed) & !FAILING)
    }

    /// Whether the endpoint accepts every draw: it has its full share and no failure penalty.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.admission.load(Relaxed) == WHOLE
    }

    /// Whether the endpoint accepts a request drawn for it, given a random `chance` (0 to 2³²-1). The probability is
    /// its admitted fraction, divided by four for each consecutive failure, up to three.
    #[inline]
    pub(super) fn accepts(&self, chance: u32, in_flight: u32) -> bool {
        let word = self.admission.load(Relaxed);
        let admission = Admission(word & !FAILING);
        let part = (admission.0 & FRACTION) >> (((word & FAILING) >> FAILING_AT) / 4);
        admission.admits(in_flight) && (chance >> 16) < part.max(1)
    }

    /// Returns the endpoint's latency relative to its fast peers. At least 1.
    #[inline]
    pub(super) fn slowness(&self) -> f32 {
        f32::from_bits(self.slowness.load(Relaxed))
    }

    pub(super) fn slow(&self, slowness: f32) {
        self.slowness.store(slowness.to_bits(), Relaxed);
    }

    pub(super) fn admit(&self, admission: Admission) {
        self.change(|word| word & FAILING | admission.0);
    }

    /// Adds the penalty for a failed request.
    pub(super) fn failed(&self) {
        self.change_failing(|failing| (failing + FAILURE).min(MOST_FAILING));
    }

    /// The consecutive failures whose penalty has not decayed, up to three.
    pub(super) fn failures(&self) -> u32 {
        ((self.admission.load(Relaxed) & FAILING) >> FAILING_AT).div_ceil(FAILURE)
    }

    /// Clears the failure penalty, after a success or when the endpoint may be a new process.
    pub(super) fn recovered(&self) {
        if self.admission.load(Relaxed) & FAILING != 0 {
            self.change_failing(|_| 0);
        }
    }

    /// Reduces the penalty after a second without requests. One failure's penalty decays in eight seconds.
    pub(super) fn rested(&self) {
        if self.admission.load(Relaxed) & FAILING != 0 {
            self.change_failing(|failing| failing.saturating_sub(1));
        }
    }

    fn change_failing(&self, change: impl Fn(u32) -> u32) {
        self.change(|word| word & !FAILING | change((word & FAILING) >> FAILING_AT) << FAILING_AT);
    }

    fn change(&self, change: impl Fn(u32) -> u32) {
        // The closure always returns `Some`, so the update cannot fail.
        let _ = self.admission.try_update(Relaxed, Relaxed, |word| Some(change(word)));
    }
}

#[derive(Debug)]
pub(super) struct Chunk([Cell; CHUNK]);

impl Chunk {
    fn new() -> Self {
        let closed = |_| Cell {
            in_flight: AtomicI32::new(0),
            admission: AtomicU32::new(0),
            slowness: AtomicU32::new(1f32.to_bits()),
        };
        Self(std::array::from_fn(closed))
    }
}

/// The chunks of cells that existed at one point in time, in order of cell number.
pub(super) type Chunks = Vec<Arc<Chunk>>;

/// Returns the cell with this number.
#[inline]
pub(super) fn cell(chunks: &[Arc<Chunk>], number: u32) -> &Cell {
    &chunks[number as usize / CHUNK].0[number as usize % CHUNK]
}

/// All cells of a balancer. They are numbered, never move, and are reused.
#[derive(Debug)]
pub(super) struct Cells {
    chunks: ArcSwap<Chunks>,
    free: Mutex<Free>,
    /// Takes the cell numbers of dropped allocations. Sending is lock-free, because the end of a request may drop one.
    given_up: Arc<Sender<u32>>,
}

/// The cells that are not allocated to an endpoint.
#[derive(Debug)]
struct Free {
    numbers: Vec<u32>,
    /// The cell numbers released since the last allocation.
    given_up: Receiver<u32>,
}

impl Default for Cells {
    fn default() -> Self {
        let (sender, given_up) = channel();
        let free = Mutex::new(Free { numbers: Vec::new(), given_up });
        Self { chunks: ArcSwap::default(), free, given_up: Arc::new(sender) }
    }
}

impl Cells {
    /// Allocates a cell for an endpoint. The cell starts closed.
    pub(super) fn allocate(&self) -> Allocation {
        let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        let Free { numbers, given_up } = &mut *free;
        numbers.extend(given_up.try_iter());
        let number = numbers.pop().unwrap_or_else(|| {
            let mut chunks = Chunks::clone(&self.chunks.load());
            let first = (chunks.len() * CHUNK) as u32;
            chunks.push(Arc::new(Chunk::new()));
            self.chunks.store(Arc::new(chunks));
            numbers.extend((first + 1..first + CHUNK as u32).rev());
            first
        });
        let chunk = Arc::clone(&self.chunks.load()[number as usize / CHUNK]);
        let allocation = Allocation { chunk, number, given_up: Arc::clone(&self.given_up) };
        allocation.cell().admit(Admission::CLOSED);
        allocation.cell().recovered();
        allocation.cell().slow(1.0);
        allocation
    }

    /// Returns the chunks that currently exist.
    pub(super) fn chunks(&self) -> Arc<Chunks> {
        self.chunks.load_full()
    }

    /// Counts one more request at a cell.
    pub(super) fn publish(&self, number: u32) {
        cell(&self.chunks.load(), number).add(1);
    }
}

/// An endpoint's ownership of its cell. Every request counted in a cell keeps the endpoint alive, so the count of a
/// released cell is 0, or about to be. It is therefore never reset.
#[derive(Debug)]
pub(super) struct Allocation {
    chunk: Arc<Chunk>,
    number: u32,
    given_up: Arc<Sender<u32>>,
}

impl Allocation {
    pub(super) fn number(&self) -> u32 {
        self.number
    }

    #[inline]
    pub(super) fn cell(&self) -> &Cell {
        &self.chunk.0[self.number as usize % CHUNK]
    }
}

impl Drop for Allocation {
    fn drop(&mut self) {
        // If the balancer is gone, the cell need not be reused.
        let _ = self.given_up.send(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_used_again_and_found_by_number() {
        let cells = Cells::default();
        let mut allocations: Vec<_> = (0..600).map(|_| cells.allocate()).collect();
        let chunks = cells.chunks();
        assert_eq!(chunks.len(), 3);
        for (i, allocation) in allocations.iter().enumerate() {
            allocation.cell().add(i as i32);
        }
        assert!(
            allocations
                .iter()
                .enumerate()
                .all(|(i, allocation)| cell(&chunks, allocation.number()).in_flight() == i as u32)
        );
        let gone = allocations.swap_remove(17);
        gone.cell().admit(Admission::OPEN);
        let number = gone.number();
        drop(gone);
        let next = cells.allocate();
        assert_eq!((next.number(), next.cell().admission()), (number, Admission::CLOSED));
    }

    #[test]
    fn admissions_admit_what_they_say() {
        assert!(!Admission::CLOSED.admits(0));
        assert!(Admission::OPEN.admits(9));
        assert!(Admission::ONE_AT_A_TIME.admits(0) && !Admission::ONE_AT_A_TIME.admits(1));
        assert_eq!(Admission::fraction(2.0), Admission::OPEN);
        assert_eq!(Admission::probing(1.0), Admission::ONE_AT_A_TIME);
        assert_eq!(Admission::probing(0.25).factor(), 0.25);
        assert!(!Admission::probing(0.25).admits(1));
        assert!(Admission::probing(0.25).is_probing() && !Admission::fraction(0.25).is_probing());
        assert!(!Admission::OPEN.is_probing() && !Admission::CLOSED.is_probing());
        let beside = Admission::beside(0.25);
        assert!(beside.admits(9) && beside.is_probing() && beside.factor() == 1.0);
        assert!(Admission::fraction(0.0).factor() > 0.0);
    }

    /// Returns how many of a thousand draws the cell accepts.
    fn kept(cell: &Cell) -> usize {
        (0..1000u32).filter(|i| cell.accepts(i * (u32::MAX / 1000), 3)).count()
    }

    #[test]
    fn a_part_of_what_is_drawn_stays_and_a_quarter_of_that_after_each_failure_in_a_row() {
        let cells = Cells::default();
        let allocation = cells.allocate();
        let cell = allocation.cell();
        assert_eq!(kept(cell), 0);
        cell.admit(Admission::OPEN);
        assert_eq!((kept(cell), cell.is_open()), (1000, true));
        for left in [250, 63, 16, 16] {
            cell.failed();
            assert!(kept(cell).abs_diff(left) <= 1 && !cell.is_open(), "{} of {left}", kept(cell));
        }
        cell.admit(Admission::fraction(0.8));
        assert!(kept(cell).abs_diff(13) <= 1, "{}: a new admission does not undo failures", kept(cell));
        assert_eq!(cell.admission(), Admission::fraction(0.8));
        cell.recovered();
        assert!(kept(cell).abs_diff(800) <= 1, "{}", kept(cell));
        cell.failed();
        (0..8).for_each(|_| cell.rested());
        assert!(kept(cell).abs_diff(800) <= 1, "{}: it is forgiven", kept(cell));
        cell.admit(Admission::beside(0.25));
        assert!(kept(cell).abs_diff(250) <= 1, "{}", kept(cell));
        cell.admit(Admission::CLOSED);
        assert_eq!(kept(cell), 0);
    }
}
