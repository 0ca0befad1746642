//! What picks read of each endpoint, packed closely: every pick looks at two of them at random, among thousands perhaps.

use std::sync::atomic::{AtomicI32, AtomicU32, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;

const CHUNK: usize = 256;
const WHOLE: u32 = 1 << 16;
/// Where an admission has its fraction.
const FRACTION: u32 = WHOLE | (WHOLE - 1);
const ONE_AT_A_TIME: u32 = 1 << 31;
const BESIDE: u32 = 1 << 30;
/// Beside an endpoint's admission, in the same word: how its last requests failed. Each failure adds `FAILURE`, up to the
/// most; a success takes all of it away, and time some.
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

    /// This fraction of what is drawn for it, until it has shown that it can answer, beside requests that are open there and
    /// may have no end. Its weight counts whole, or they would outweigh its peers' and keep all others away.
    pub(super) fn beside(of_one: f64) -> Self {
        Self(Self::fraction(of_one).0 | BESIDE)
    }

    /// Returns the factor applied to the endpoint's weight, from 0 to 1.
    #[must_use]
    pub fn factor(self) -> f64 {
        if self.0 & BESIDE == 0 { f64::from(self.0 & FRACTION) / f64::from(WHOLE) } else { 1.0 }
    }

    /// It has yet to show that it can answer.
    #[inline]
    pub(super) fn is_probing(self) -> bool {
        self.0 & (ONE_AT_A_TIME | BESIDE) != 0
    }

    /// Whether a request may go there while so many are in flight.
    #[inline]
    pub(super) fn admits(self, in_flight: u32) -> bool {
        self.0 != 0 && (self.0 & ONE_AT_A_TIME == 0 || in_flight == 0)
    }
}

/// One endpoint's.
#[derive(Debug)]
pub(super) struct Cell {
    /// Published requests. Below 0 for a moment, when an end overtakes its beginning on the way here.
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

    /// Whether it may take all that is drawn for it: its whole share, and the last request did not fail.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.admission.load(Relaxed) == WHOLE
    }

    /// Whether a request that was drawn for it stays here, as chance (0 to 2³²-1) decides: of one that takes a part of its
    /// share as often as that says, and after each failure in a row a quarter as often.
    #[inline]
    pub(super) fn accepts(&self, chance: u32, in_flight: u32) -> bool {
        let word = self.admission.load(Relaxed);
        let admission = Admission(word & !FAILING);
        let part = (admission.0 & FRACTION) >> (((word & FAILING) >> FAILING_AT) / 4);
        admission.admits(in_flight) && (chance >> 16) < part.max(1)
    }

    /// How many times slower it is than its peers are by and large: 1 or more.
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

    /// A request there has failed.
    pub(super) fn failed(&self) {
        self.change_failing(|failing| (failing + FAILURE).min(MOST_FAILING));
    }

    /// One was answered well, or it is another process.
    pub(super) fn recovered(&self) {
        if self.admission.load(Relaxed) & FAILING != 0 {
            self.change_failing(|_| 0);
        }
    }

    /// A second has passed without a request: failures are forgiven one in eight seconds.
    pub(super) fn rested(&self) {
        if self.admission.load(Relaxed) & FAILING != 0 {
            self.change_failing(|failing| failing.saturating_sub(1));
        }
    }

    fn change_failing(&self, change: impl Fn(u32) -> u32) {
        self.change(|word| word & !FAILING | change((word & FAILING) >> FAILING_AT) << FAILING_AT);
    }

    fn change(&self, change: impl Fn(u32) -> u32) {
        // It always changes to something, so that it cannot fail.
        let _ = self.admission.fetch_update(Relaxed, Relaxed, |word| Some(change(word)));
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

/// Cells by number, as far as they went when somebody asked.
pub(super) type Chunks = Vec<Arc<Chunk>>;

/// The cell of a number.
#[inline]
pub(super) fn cell(chunks: &[Arc<Chunk>], number: u32) -> &Cell {
    &chunks[number as usize / CHUNK].0[number as usize % CHUNK]
}

/// All cells of a balancer. They are numbered, never move, and are used again.
#[derive(Debug)]
pub(super) struct Cells {
    chunks: ArcSwap<Chunks>,
    free: Mutex<Free>,
    /// Takes the numbers of seats that are given up. Sending takes no lock: the end of an endpoint's last request may free it.
    given_up: Arc<Sender<u32>>,
}

/// The cells that no endpoint has.
#[derive(Debug)]
struct Free {
    numbers: Vec<u32>,
    /// What was given up since somebody last looked.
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
    /// A cell for an endpoint, closed.
    pub(super) fn seat(&self) -> Seat {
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
        let seat = Seat { chunk, number, given_up: Arc::clone(&self.given_up) };
        seat.cell().admit(Admission::CLOSED);
        seat.cell().recovered();
        seat.cell().slow(1.0);
        seat
    }

    /// All there are now.
    pub(super) fn chunks(&self) -> Arc<Chunks> {
        self.chunks.load_full()
    }

    /// Counts one more request at a cell.
    pub(super) fn publish(&self, number: u32) {
        cell(&self.chunks.load(), number).add(1);
    }
}

/// An endpoint's hold on its cell. Whoever counts at a cell holds its endpoint, so that a cell is at 0 when it is given
/// back, or on its way there: it is never set to 0.
#[derive(Debug)]
pub(super) struct Seat {
    chunk: Arc<Chunk>,
    number: u32,
    given_up: Arc<Sender<u32>>,
}

impl Seat {
    pub(super) fn number(&self) -> u32 {
        self.number
    }

    #[inline]
    pub(super) fn cell(&self) -> &Cell {
        &self.chunk.0[self.number as usize % CHUNK]
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        // Without its balancer nobody needs the cell again.
        let _ = self.given_up.send(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_used_again_and_found_by_number() {
        let cells = Cells::default();
        let mut seats: Vec<_> = (0..600).map(|_| cells.seat()).collect();
        let chunks = cells.chunks();
        assert_eq!(chunks.len(), 3);
        for (i, seat) in seats.iter().enumerate() {
            seat.cell().add(i as i32);
        }
        assert!(seats.iter().enumerate().all(|(i, seat)| cell(&chunks, seat.number()).in_flight() == i as u32));
        let gone = seats.swap_remove(17);
        gone.cell().admit(Admission::OPEN);
        let number = gone.number();
        drop(gone);
        let next = cells.seat();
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

    /// How many of a thousand requests that are drawn for it stay.
    fn kept(cell: &Cell) -> usize {
        (0..1000u32).filter(|i| cell.accepts(i * (u32::MAX / 1000), 3)).count()
    }

    #[test]
    fn a_part_of_what_is_drawn_stays_and_a_quarter_of_that_after_each_failure_in_a_row() {
        let cells = Cells::default();
        let seat = cells.seat();
        let cell = seat.cell();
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
