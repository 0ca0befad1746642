//! The wall clock of a control plane. Durations come from tokio's clock instead, which never jumps.

mod agreement;

use std::sync::{Arc, OnceLock};

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::agreement::Fault;
pub(crate) use self::agreement::Weight;
use self::agreement::{Agreement, Reading};
use crate::proto;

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

/// The time of day by which policy starts and ends. It is [`now`], unless other control planes show that to be wrong.
#[derive(Debug, Clone, Default)]
#[doc(hidden)]
pub struct Agreed(Arc<Mutex<Agreement>>);

impl Agreed {
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.0.lock().time(now(), Instant::now())
    }

    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        self.0.lock().fault(now(), Instant::now())
    }

    pub(crate) fn to_proto(&self) -> proto::Clock {
        let Reading { wall, agreed } = self.0.lock().reading(now(), Instant::now());
        proto::Clock { wall: wall.as_millisecond(), agreed: agreed.map(Timestamp::as_millisecond) }
    }

    pub(crate) fn hear(&self, from: String, weight: Weight, clock: proto::Clock) {
        let time = |milliseconds| Timestamp::from_millisecond(milliseconds).ok();
        if let Some(wall) = time(clock.wall) {
            let reading = Reading { wall, agreed: clock.agreed.and_then(time) };
            self.0.lock().hear(from, weight, reading, now(), Instant::now());
        }
    }
}
