//! The endpoints that a strategy chooses from, and selection algorithms shared by strategies.
//!
//! A locality's layout is immutable. An endpoint's [`Admission`] can change between layouts, so it lives in the
//! endpoint's cell. If a draw lands on a closed endpoint, or a partly open one rejects it, the draw is repeated.

use super::Rng;
use super::cell::{Admission, Cell};
use super::slots::Slots;
use super::strategy::Choice;

/// The maximum number of redraws. After that, any endpoint that admits a request is used.
const DRAWS: usize = 16;
/// Candidates that the default strategy compares if the first is busy or slow. More find a better peer more reliably.
const CHOICES: usize = 16;
/// An idle but slow endpoint keeps `slowness^-AVOIDANCE` of the requests drawn for it: a third at 1.5 times the latency
/// of its fast peers, and almost none at 2.5 times.
const AVOIDANCE: i32 = 6;
/// The maximum number of weighted redraws when the second candidate equals the first.
const REDRAWS: usize = 4;

/// The random number generator and per-thread state that a pick uses.
#[derive(Debug, Clone, Copy)]
pub(super) struct Draws<'a> {
    pub(super) rng: &'a Rng,
    pub(super) stripe: usize,
    /// The cell number, plus one, of this thread's last pick if that cell does not count it yet. Otherwise 0.
    pub(super) pending: u32,
}

/// The endpoints that a [`Strategy`](super::Strategy) chooses from, addressed by index. There is at least one. `N` is
/// the strategy's per-endpoint state.
#[derive(Debug)]
pub struct Candidates<'a, N> {
    slots: &'a Slots,
    nodes: &'a [N],
    draws: Draws<'a>,
}

impl<'a, N> Candidates<'a, N> {
    #[inline]
    pub(super) fn new(slots: &'a Slots, nodes: &'a [N], draws: Draws<'a>) -> Self {
        Self { slots, nodes, draws }
    }

    /// Returns the number of candidates, which is never 0.
    #[expect(clippy::len_without_is_empty, reason = "it is never empty")]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the strategy's state for a candidate.
    pub fn node(&self, at: usize) -> &'a N {
        &self.nodes[at]
    }

    /// Returns the number of requests that this balancer has in flight to a candidate.
    #[inline]
    pub fn in_flight(&self, at: usize) -> u32 {
        self.cell(at).in_flight() + u32::from(self.draws.pending == self.slots.number(at) + 1)
    }

    /// Returns a candidate's effective weight, which is below its assigned weight during slow start. It is positive
    /// unless the candidate admits no requests.
    #[inline]
    pub fn weight(&self, at: usize) -> f64 {
        let weight = f64::from(self.slots.weight(at));
        match self.cell(at).admission() {
            Admission::OPEN => weight,
            other => weight * other.factor(),
        }
    }

    /// Returns the effective weight divided by the mean weight. This many requests load the candidate as much as one
    /// request loads an average endpoint.
    pub fn size(&self, at: usize) -> f64 {
        1.0 / f64::from(self.request(at))
    }

    /// Returns whether a candidate can take a request now.
    #[inline]
    pub fn admits(&self, at: usize) -> bool {
        self.cell(at).admission().admits(self.in_flight(at))
    }

    /// Returns whether a candidate accepts a request that was selected without [`Candidates::draw`]. An endpoint in
    /// slow start or with recent failures accepts only a fraction. Pass 64 random bits as `chance`, or a hash to get
    /// the same result for equal requests.
    #[inline]
    pub fn accepts(&self, at: usize, chance: u64) -> bool {
        let cell = self.cell(at);
        cell.is_open() || cell.accepts((chance >> 32) as u32, self.in_flight(at))
    }

    /// Returns 64 random bits.
    #[inline]
    pub fn random(&self) -> u64 {
        self.draws.rng.next_of(self.draws.stripe)
    }

    /// Draws a weighted random candidate that can take a request. If none can, returns an arbitrary one.
    #[inline(always)]
    pub fn draw(&self) -> usize {
        let at = self.slots.draw(self.random());
        if self.cell(at).is_open() { at } else { self.draw_on(at) }
    }

    /// Draws a weighted random candidate other than `first` that can take a request. Returns `first` if there is no
    /// other.
    ///
    /// If one endpoint has nearly all the weight, this falls back to a uniform draw after a few tries.
    #[inline(always)]
    pub fn draw_other(&self, first: usize) -> usize {
        let n = self.len();
        match n {
            1 => first,
            2 if self.accepts(1 - first, self.random()) => 1 - first,
            2 => first,
            _ if self.slots.is_even() => {
                // Any of the others, in one draw.
                let step = 1 + self.below(n - 1);
                let other = if first + step < n { first + step } else { first + step - n };
                if self.cell(other).is_open() { other } else { self.draw_other_on(first) }
            }
            _ => {
                let other = self.slots.draw(self.random());
                if other != first && self.cell(other).is_open() { other } else { self.draw_other_on(first) }
            }
        }
    }

    /// Returns whether `better` may take a request that was drawn for `drawn`. This is always true if `better` has at
    /// least the same weight. Otherwise the probability is the ratio of their weights. At equal load per weight,
    /// low-weight endpoints are idle more often and would otherwise receive far more than their share.
    #[inline]
    pub fn may_relieve(&self, drawn: usize, better: usize) -> bool {
        let (of_drawn, of_better) = (self.weight(drawn), self.weight(better));
        of_better >= of_drawn || self.draws.rng.fraction_of(self.draws.stripe) * of_drawn < of_better
    }

    /// Power of two choices: draws two candidates and picks the one with the lower `load / weight`, subject to
    /// [`Candidates::may_relieve`]. The first draw wins a tie.
    #[inline(always)]
    pub fn two_choices(&self, load: impl Fn(usize) -> f64) -> Choice {
        self.against_another(self.draw(), load)
    }

    /// Compares `first` with one more candidate, as in [`Candidates::two_choices`].
    #[inline(always)]
    pub(super) fn against_another(&self, first: usize, load: impl Fn(usize) -> f64) -> Choice {
        let other = self.draw_other(first);
        if other == first {
            return Choice { at: first, over: None };
        }
        // a/v < b/w as a·w < b·v, without a division.
        if load(other) * self.weight(first) < load(first) * self.weight(other) && self.may_relieve(first, other) {
            Choice { at: other, over: Some(first) }
        } else {
            Choice { at: first, over: Some(other) }
        }
    }

    /// Draws a weighted random candidate and picks it if it is idle and not slow. Otherwise compares up to 16
    /// candidates and picks the lowest `(in flight + 1) / weight × slowness`.
    #[inline(always)]
    pub fn least_loaded(&self) -> Choice {
        let first = self.draw();
        if self.is_free(first) { Choice { at: first, over: None } } else { self.when_not_free(first) }
    }

    /// An idle, slightly slow endpoint keeps some of its requests. A rarely used endpoint is slower because its caches
    /// are cold; if avoided entirely, it would look slow forever and its peers would carry its load. With many peers
    /// that extra load is small, so the kept fraction shrinks as the locality grows beyond sixteen.
    #[inline(never)]
    fn when_not_free(&self, first: usize) -> Choice {
        let few = || (CHOICES as f64 / self.len() as f64).min(1.0);
        let kept = || f64::from(self.cell(first).slowness().powi(-AVOIDANCE)) * few();
        if self.in_flight(first) == 0 && self.draws.rng.fraction_of(self.draws.stripe) < kept() {
            Choice { at: first, over: None }
        } else {
            self.best_against(first)
        }
    }

    /// Compares `first` with candidates sampled uniformly, in random order; the first draw already applied the weights.
    /// A free candidate with at least the weight of `first` wins immediately. A request drawn for a high-weight
    /// endpoint thus moves to another such endpoint before a low-weight one, which preserves the shares.
    fn best_against(&self, first: usize) -> Choice {
        let n = self.len();
        let mut few = Shuffled::default();
        let (mut best, mut last) = ((first, self.cost(first)), None);
        for looked in 0..n.min(CHOICES) {
            let at = if n <= CHOICES { few.next(looked, looked + self.below(n - looked)) } else { self.below(n) };
            // A probing endpoint has no measurements and would look like the best of sixteen, so it gets requests only
            // when it is drawn first.
            if at == first || !self.admits(at) || self.cell(at).admission().is_probing() {
                continue;
            }
            last = Some(at);
            if self.is_free(at) && self.request(at) <= self.request(first) {
                best.0 = at;
                break;
            }
            let cost = self.cost(at);
            if cost < best.1 {
                best = (at, cost);
            }
        }
        Choice { at: best.0, over: if best.0 == first { last } else { Some(first) } }
    }

    /// Idle and not slow.
    #[inline(always)]
    fn is_free(&self, at: usize) -> bool {
        self.in_flight(at) == 0 && self.cell(at).slowness() <= 1.0
    }

    /// A candidate's local load estimate with one more request: `(in flight + 1) / weight × slowness`, with the weight
    /// in multiples of the mean weight.
    #[inline]
    fn cost(&self, at: usize) -> f32 {
        (self.in_flight(at) + 1) as f32 * self.request(at) * self.cell(at).slowness()
    }

    /// The relative load of one request on a candidate. It is higher during slow start.
    #[inline]
    fn request(&self, at: usize) -> f32 {
        match self.cell(at).admission() {
            Admission::OPEN => self.slots.request(at),
            other => self.slots.request(at) / (other.factor() as f32).max(f32::MIN_POSITIVE),
        }
    }

    /// Continues a draw that landed on an endpoint that is not fully open.
    #[cold]
    #[inline(never)]
    fn draw_on(&self, mut at: usize) -> usize {
        for _ in 0..DRAWS {
            if self.accepts(at, self.random()) {
                return at;
            }
            at = self.slots.draw(self.random());
        }
        self.any(at)
    }

    #[cold]
    #[inline(never)]
    fn draw_other_on(&self, first: usize) -> usize {
        for _ in 0..REDRAWS {
            let other = self.slots.draw(self.random());
            if other != first && self.accepts(other, self.random()) {
                return other;
            }
        }
        for _ in 0..DRAWS {
            let other = self.below(self.len());
            if other != first && self.accepts(other, self.random()) {
                return other;
            }
        }
        first
    }

    /// Returns the first candidate at or after `from` that admits a request, wrapping around, or `from` if none does.
    fn any(&self, from: usize) -> usize {
        let n = self.len();
        (0..n).map(|i| (from + i) % n).find(|at| self.admits(*at)).unwrap_or(from)
    }

    #[inline]
    fn below(&self, n: usize) -> usize {
        (((self.random() >> 32) * n as u64) >> 32) as usize
    }

    #[inline]
    fn cell(&self, at: usize) -> &'a Cell {
        self.slots.cell(at)
    }
}

/// A lazy Fisher-Yates shuffle of a few indices.
struct Shuffled([u8; CHOICES]);

impl Default for Shuffled {
    fn default() -> Self {
        Self(std::array::from_fn(|at| at as u8))
    }
}

impl Shuffled {
    /// Swaps the random position `from`, which is at or after `at`, into position `at` and returns its index.
    #[inline]
    fn next(&mut self, at: usize, from: usize) -> usize {
        self.0.swap(at, from);
        usize::from(self.0[at])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::cell::{Allocation, Cells, Chunks};
    use super::*;
    use crate::balancer::Rng;

    struct Locality {
        slots: Slots,
        allocations: Vec<Allocation>,
        rng: Rng,
    }

    impl Locality {
        fn new(weights: &[u32], seed: u64) -> Self {
            let cells = Cells::default();
            let allocations: Vec<_> = weights.iter().map(|_| cells.allocate()).collect();
            allocations.iter().for_each(|allocation| allocation.cell().admit(Admission::OPEN));
            let endpoints = allocations.iter().map(Allocation::number).zip(weights.iter().copied());
            Self { slots: Slots::new(&cells.chunks(), endpoints).unwrap(), allocations, rng: Rng::new(seed) }
        }

        fn candidates(&self) -> Candidates<'_, ()> {
            Candidates::new(&self.slots, &[], Draws { rng: &self.rng, stripe: 0, pending: 0 })
        }

        /// Returns each endpoint's share of `draws` draws.
        fn shares(&self, draws: u32, draw: impl Fn(&Candidates<'_, ()>) -> usize) -> Vec<f64> {
            let mut seen = vec![0u32; self.allocations.len()];
            (0..draws).for_each(|_| seen[draw(&self.candidates())] += 1);
            seen.into_iter().map(|n| f64::from(n) / f64::from(draws)).collect()
        }
    }

    fn check_shares(got: &[f64], weights: &[f64], draws: u32) -> Result<(), TestCaseError> {
        let total: f64 = weights.iter().sum();
        for (weight, got) in weights.iter().zip(got) {
            let wanted = weight / total;
            // Six standard deviations.
            let slack = 6.0 * (wanted * (1.0 - wanted) / f64::from(draws)).sqrt() + 1e-4;
            prop_assert!((got - wanted).abs() <= slack, "{:?} {:?}", weights, got);
        }
        Ok(())
    }

    #[test]
    fn none_of_nothing() {
        assert!(Slots::new(&Chunks::new(), std::iter::empty()).is_none());
    }

    #[test]
    fn one_is_drawn_twice() {
        let one = Locality::new(&[7], 1);
        assert_eq!((one.candidates().draw(), one.candidates().draw_other(0)), (0, 0));
        assert_eq!(one.candidates().two_choices(|_| 1.0), Choice { at: 0, over: None });
    }

    #[test]
    fn a_giant_does_not_keep_the_second_candidate_from_being_another() {
        let shares = Locality::new(&[1_000_000, 1, 1], 1).shares(3000, |candidates| candidates.draw_other(0));
        assert_eq!(shares[0], 0.0);
        assert!(shares[1] > 0.43 && shares[2] > 0.43, "{shares:?}");
    }

    #[test]
    fn one_at_a_time_is_passed_over_while_it_is_busy() {
        let locality = Locality::new(&[1, 1, 1], 1);
        locality.allocations[0].cell().admit(Admission::ONE_AT_A_TIME);
        let drawn = |l: &Locality| l.shares(3000, |candidates| candidates.two_choices(|_| 0.0).at)[0];
        assert!(drawn(&locality) > 0.2);
        locality.allocations[0].cell().add(1);
        assert_eq!(drawn(&locality), 0.0);
        assert!(locality.shares(1000, |candidates| candidates.draw_other(1))[0] == 0.0);
    }

    #[test]
    fn one_that_has_not_answered_yet_is_tried_as_often_as_it_is_drawn_however_busy_the_others_are() {
        let locality = Locality::new(&[1; 40], 1);
        locality.allocations[1..].iter().for_each(|allocation| allocation.cell().add(3));
        let share = |admission| {
            locality.allocations[0].cell().admit(admission);
            locality.shares(20_000, |candidates| candidates.least_loaded().at)[0]
        };
        let (probing, open) = (share(Admission::probing(0.2)), share(Admission::OPEN));
        assert!((0.003..0.007).contains(&probing), "a fifth of a fortieth: {probing}");
        assert!(open > 0.2, "the least busy of sixteen: {open}");
        // In a small locality, all endpoints are compared.
        let few = Locality::new(&[1; 4], 1);
        few.allocations[0].cell().admit(Admission::probing(0.2));
        few.allocations[1..].iter().for_each(|allocation| allocation.cell().add(3));
        let share = few.shares(20_000, |candidates| candidates.least_loaded().at)[0];
        assert!((0.05..0.08).contains(&share), "{share}");
    }

    #[test]
    fn one_that_has_not_answered_yet_is_tried_beside_what_is_open_there_unless_that_is_more_than_elsewhere() {
        let locality = Locality::new(&[1; 4], 1);
        locality.allocations.iter().for_each(|allocation| allocation.cell().add(3));
        locality.allocations[0].cell().admit(Admission::beside(0.2));
        let share = || locality.shares(20_000, |candidates| candidates.least_loaded().at)[0];
        let tried = share();
        assert!((0.05..0.08).contains(&tried), "{tried}");
        locality.allocations[0].cell().add(1);
        assert_eq!(share(), 0.0);
    }

    #[test]
    fn who_is_closed_takes_nothing_unless_all_are() {
        let locality = Locality::new(&[1; 40], 1);
        locality.allocations[1..].iter().for_each(|allocation| allocation.cell().admit(Admission::CLOSED));
        assert_eq!(locality.shares(500, |candidates| candidates.two_choices(|_| 9.0).at)[0], 1.0);
        locality.allocations[0].cell().admit(Admission::CLOSED);
        assert!(locality.candidates().draw() < 40);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn draws_follow_the_weights_and_admissions(
            endpoints in proptest::collection::vec((1u32..1000, prop_oneof![Just(1.0), 0.05f64..1.0]), 1..20), seed: u64,
        ) {
            let weights: Vec<_> = endpoints.iter().map(|(weight, _)| *weight).collect();
            let locality = Locality::new(&weights, seed);
            for (allocation, (_, factor)) in locality.allocations.iter().zip(&endpoints) {
                allocation.cell().admit(Admission::fraction(*factor));
            }
            // If most of the weight is open, draws that give up after sixteen rejections are too rare to matter.
            let open: f64 = endpoints.iter().map(|(w, f)| f64::from(*w) * f).sum::<f64>()
                / weights.iter().map(|w| f64::from(*w)).sum::<f64>();
            prop_assume!(open > 0.5);
            let wanted: Vec<f64> = endpoints.iter().map(|(weight, factor)| f64::from(*weight) * factor).collect();
            check_shares(&locality.shares(40_000, |candidates| candidates.draw()), &wanted, 40_000)?;
        }

        #[test]
        fn the_second_candidate_is_another(weights in proptest::collection::vec(1u32..5, 2..6), seed: u64) {
            let locality = Locality::new(&weights, seed);
            let candidates = locality.candidates();
            for _ in 0..200 {
                let first = candidates.draw();
                prop_assert_ne!(candidates.draw_other(first), first);
            }
        }

        #[test]
        fn the_less_loaded_for_its_weight_is_chosen_unless_it_is_the_lighter(w in 1u32..9, v in 1u32..9, a in 0u32..9, b in 0u32..9, seed: u64) {
            let locality = Locality::new(&[w, v], seed);
            let choice = locality.candidates().two_choices(|at| f64::from([a, b][at]));
            let other = choice.over.unwrap();
            let ([w, a], [v, b]) = ([[w, a], [v, b]][choice.at], [[w, a], [v, b]][other]);
            prop_assert!(a * v <= b * w || w > v);
        }
    }
}
