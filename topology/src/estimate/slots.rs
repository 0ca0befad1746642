//! The calls to one destination over the last 30 seconds, in slots of one step.

use serde::{Deserialize, Serialize};

use super::STEP;

/// The slots of one second. A report is spread over those of the last second, so older slots are complete.
pub(super) const SECOND: usize = (1000 / STEP.as_millis()) as usize;
/// The slots that are kept.
pub(super) const SLOTS: usize = 30 * SECOND;
const SATURATED: f64 = 0.95;
/// The number of fields in a [`Slot`].
const FIELDS: usize = 9;

/// Calls per second.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Slot {
    pub(super) issued: f64,
    pub(super) succeeded: f64,
    pub(super) failed: f64,
    /// The calls that reported utilization, and its sum over them.
    pub(super) reporting: f64,
    pub(super) utilization: f64,
    /// What other clusters send, and the endpoints' weight, at that time.
    pub(super) remote: f64,
    pub(super) weight: f64,
    /// The service's usual error ratio: answers such as NOT_FOUND are served calls too.
    pub(super) usual_errors: f64,
    pub(super) troubled: bool,
}

impl Slot {
    pub(super) fn add(&mut self, other: &Self) {
        self.issued += other.issued;
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.reporting += other.reporting;
        self.utilization += other.utilization;
    }

    /// All calls per endpoint.
    pub(super) fn load(&self) -> f64 {
        (self.issued + self.remote) / self.weight
    }

    /// The calls per endpoint that were served, if other clusters' calls fare like ours.
    pub(super) fn served(&self) -> f64 {
        // Below saturation no error is due to load.
        let saturated = self.reporting == 0.0 || self.utilization >= SATURATED * self.reporting;
        let usual = if saturated { self.usual_errors.min(0.95) } else { 0.95 };
        let served = (self.succeeded / (1.0 - usual)).min(self.succeeded + self.failed);
        let ratio = if self.issued > 0.0 { (served / self.issued).min(1.0) } else { 1.0 };
        (served + self.remote * ratio) / self.weight
    }

    fn to_fields(self) -> [f32; FIELDS] {
        let Self { issued, succeeded, failed, reporting, utilization, remote, weight, usual_errors, troubled } = self;
        [issued, succeeded, failed, reporting, utilization, remote, weight, usual_errors, f64::from(troubled)]
            .map(|field| (field as f32).min(f32::MAX))
    }

    fn from_fields(fields: [f32; FIELDS]) -> Self {
        let [issued, succeeded, failed, reporting, utilization, remote, weight, usual_errors, troubled] =
            fields.map(f64::from);
        let troubled = troubled > 0.0;
        Self { issued, succeeded, failed, reporting, utilization, remote, weight, usual_errors, troubled }
    }
}

/// A ring of the newest slots, stored by field. On a healthy path most fields are constant, and then take no room.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Slot>", into = "Vec<Slot>")]
pub(super) struct Slots {
    columns: [Column; FIELDS],
    /// How many slots were ever pushed. Slot `n` is at `n % SLOTS`.
    pushed: usize,
}

/// One field of all slots.
#[derive(Debug, Clone)]
enum Column {
    Constant(f32),
    Varying(Box<[f32; SLOTS]>),
}

impl Default for Column {
    fn default() -> Self {
        Self::Constant(0.0)
    }
}

impl Column {
    fn get(&self, at: usize) -> f32 {
        match self {
            Self::Constant(value) => *value,
            Self::Varying(values) => values[at],
        }
    }

    fn set(&mut self, at: usize, value: f32) {
        if let Self::Constant(constant) = *self
            && constant != value
        {
            *self = Self::Varying(Box::new([constant; SLOTS]));
        }
        if let Self::Varying(values) = self {
            values[at] = value;
        }
    }

    fn compact(&mut self) {
        if let Self::Varying(values) = self
            && values.iter().all(|value| *value == values[0])
        {
            *self = Self::Constant(values[0]);
        }
    }
}

impl Slots {
    pub(super) fn is_empty(&self) -> bool {
        self.pushed == 0
    }

    /// Adds a slot, and drops the oldest if there are too many.
    pub(super) fn push(&mut self, slot: Slot) {
        if self.is_empty() {
            self.columns = slot.to_fields().map(Column::Constant);
        }
        self.set(self.pushed, slot);
        self.pushed += 1;
        if self.pushed.is_multiple_of(SLOTS) {
            self.columns.iter_mut().for_each(Column::compact);
        }
    }

    /// Adds `calls` to each of the `newest` slots.
    pub(super) fn add(&mut self, calls: &Slot, newest: usize) {
        for number in self.pushed.saturating_sub(newest)..self.pushed {
            let mut slot = self.get(number);
            slot.add(calls);
            self.set(number, slot);
        }
    }

    pub(super) fn newest_first(&self) -> impl DoubleEndedIterator<Item = Slot> {
        (self.pushed.saturating_sub(SLOTS)..self.pushed).rev().map(|number| self.get(number))
    }

    fn get(&self, number: usize) -> Slot {
        Slot::from_fields(self.columns.each_ref().map(|column| column.get(number % SLOTS)))
    }

    fn set(&mut self, number: usize, slot: Slot) {
        self.columns.iter_mut().zip(slot.to_fields()).for_each(|(column, value)| column.set(number % SLOTS, value));
    }
}

impl PartialEq for Slots {
    fn eq(&self, other: &Self) -> bool {
        self.newest_first().eq(other.newest_first())
    }
}

/// Recordings list the slots oldest first.
impl From<Slots> for Vec<Slot> {
    fn from(slots: Slots) -> Self {
        slots.newest_first().rev().collect()
    }
}

impl From<Vec<Slot>> for Slots {
    fn from(all: Vec<Slot>) -> Self {
        let mut slots = Self::default();
        all.into_iter().for_each(|slot| slots.push(slot));
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_slots_are_kept_and_only_fields_that_vary_take_room() {
        let (mut slots, mut all) = (Slots::default(), Vec::new());
        let varying = |slots: &Slots| slots.columns.iter().filter(|it| matches!(it, Column::Varying(_))).count();
        for number in 0..3 * SLOTS {
            let slot = Slot { weight: 3.0, troubled: number == 50, ..Slot::default() };
            let calls = Slot { issued: (number % 7) as f64, ..Slot::default() };
            slots.push(slot);
            slots.add(&calls, SECOND);
            all.push(slot);
            all.iter_mut().rev().take(SECOND).for_each(|slot| slot.add(&calls));
            assert_eq!(Vec::from(slots.clone()), all[all.len().saturating_sub(SLOTS)..]);
            if number == SLOTS {
                assert_eq!(varying(&slots), 2);
            }
        }
        assert_eq!(varying(&slots), 1);
        assert_eq!(Slots::from(all), slots);
    }
}
