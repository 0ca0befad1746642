//! Wall clocks in simulated time. Each host's clock is found by its runtime.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock, Weak};

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};

static CLOCKS: LazyLock<Mutex<HashMap<Id, Weak<WallClock>>>> = LazyLock::new(Mutex::default);

/// Milliseconds since the Unix epoch.
#[derive(Default)]
pub struct WallClock(AtomicI64);

impl WallClock {
    pub fn set(&self, time: Timestamp) {
        self.0.store(time.as_millisecond(), Ordering::Relaxed);
    }

    pub fn get(&self) -> Timestamp {
        Timestamp::from_millisecond(self.0.load(Ordering::Relaxed)).unwrap()
    }

    /// Makes this the clock of the calling host.
    pub fn install(self: &Arc<Self>) {
        portolan_federation::clock::simulate(|| CLOCKS.lock()[&Handle::current().id()].upgrade().unwrap().get());
        let mut clocks = CLOCKS.lock();
        clocks.retain(|_, clock| clock.strong_count() > 0);
        clocks.insert(Handle::current().id(), Arc::downgrade(self));
    }
}
