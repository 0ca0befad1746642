//! The wall clock of a control plane. Durations come from tokio's clock instead, which never jumps.

use std::sync::OnceLock;

use jiff::Timestamp;

static SIMULATED: OnceLock<fn() -> Timestamp> = OnceLock::new();

/// The time of day.
#[must_use]
pub fn now() -> Timestamp {
    SIMULATED.get().map_or_else(Timestamp::now, |read| read())
}

/// Replaces the wall clock of this process, for simulations. Only the first call has an effect.
pub fn simulate(read: fn() -> Timestamp) {
    SIMULATED.get_or_init(|| read);
}
