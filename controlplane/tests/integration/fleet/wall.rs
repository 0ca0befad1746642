//! Wall clocks that follow simulated time. Other tests share the process, so each host's clock is found by its runtime.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock};

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::time::Instant;

/// With the true time at one instant of the runtime.
type Installed = (Arc<WallClock>, Timestamp, Instant);

static CLOCKS: LazyLock<Mutex<HashMap<Id, Installed>>> = LazyLock::new(Mutex::default);

pub struct WallClock {
    /// The true time at the start of the simulation.
    began: Timestamp,
    seconds_ahead: AtomicI64,
}

impl WallClock {
    pub fn new(began: Timestamp) -> Self {
        Self { began, seconds_ahead: AtomicI64::new(0) }
    }

    pub fn set_ahead(&self, seconds: i64) {
        self.seconds_ahead.store(seconds, Ordering::Relaxed);
    }

    /// Makes this the clock of the calling host.
    pub fn install(self: &Arc<Self>) {
        portolan_federation::clock::simulate(|| simulated().unwrap_or_else(Timestamp::now));
        let now = self.began + turmoil::sim_elapsed().unwrap();
        CLOCKS.lock().insert(Handle::current().id(), (self.clone(), now, Instant::now()));
    }
}

fn simulated() -> Option<Timestamp> {
    let (clock, then, at) = CLOCKS.lock().get(&Handle::try_current().ok()?.id())?.clone();
    Some(then + at.elapsed() + SignedDuration::from_secs(clock.seconds_ahead.load(Ordering::Relaxed)))
}
