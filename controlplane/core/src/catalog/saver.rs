//! Writes the plans and local services that have changed to the data directory.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_federation::disk::Disk;
use portolan_federation::simulation::spawn_blocking;
use portolan_topology::changes::Selection;

use super::core::{Core, timestamp};
use super::memory::{PLANS, Plans, SERVICES, ServicesNow, Writer, logged};

/// The shortest time between two writes of local services. One of them may have thousands of endpoints.
const SERVICES_EVERY: Duration = Duration::from_secs(10);
/// How often it is recorded that the unchanged plans are still in use. A restart drops plans that were unused for an hour.
const CONFIRM_EVERY: Duration = Duration::from_secs(600);

pub(super) struct Saver {
    disk: Arc<dyn Disk>,
    plans: Writer,
    services: Writer,
    /// The latest time for the next write of plans, and the earliest for that of services.
    confirm_at: Duration,
    services_at: Duration,
}

impl Saver {
    pub(super) fn new(disk: Arc<dyn Disk>, now: Duration) -> Self {
        let (plans, services) = (Writer::new(PLANS), Writer::new(SERVICES));
        Self { disk, plans, services, confirm_at: now + CONFIRM_EVERY, services_at: now }
    }

    /// Writes what has changed. The `last` write is whole, so that an earlier release finds everything after a rollback.
    pub(super) async fn save(mut self, core: &Mutex<Core>, now: Duration, last: bool) -> Option<Self> {
        let (plans, services) = {
            let mut core = core.lock();
            (self.take_plans(&mut core, now, last), self.take_services(&mut core, now, last))
        };
        if plans.is_none() && services.is_none() {
            return Some(self);
        }
        let write = move || {
            let plans = plans.is_none_or(|(whole, it)| logged(self.plans.write(&*self.disk, whole, &it)).is_some());
            let services =
                services.is_none_or(|(whole, it)| logged(self.services.write(&*self.disk, whole, &it)).is_some());
            (self, plans, services)
        };
        let (mut this, plans, services) = spawn_blocking(write).await.ok()?;
        if !plans {
            this.confirm_at = now;
        }
        if !services {
            core.lock().unsaved_services = Selection::all();
        }
        Some(this)
    }

    /// The plans to write, and whether they are the complete set.
    fn take_plans(&mut self, core: &mut Core, now: Duration, last: bool) -> Option<(bool, Plans)> {
        let changed = std::mem::take(&mut core.unsaved_plans);
        if changed.is_empty() && !last && now < self.confirm_at {
            return None;
        }
        self.confirm_at = now + CONFIRM_EVERY;
        Some(if last || self.plans.needs_whole() {
            (true, Plans::new(core.to_remember(now).map(|(key, plan)| (key, Some(plan))), now))
        } else {
            (false, Plans::new(changed.iter().map(|key| (key.clone(), core.remembered(key, now))), now))
        })
    }

    fn take_services(&mut self, core: &mut Core, now: Duration, last: bool) -> Option<(bool, ServicesNow)> {
        let due = last || (!core.unsaved_services.is_empty() && now >= self.services_at);
        // An incomplete listing must not replace a complete one.
        if !due || !core.inputs().local.synced {
            return None;
        }
        self.services_at = now + SERVICES_EVERY;
        let changed = std::mem::take(&mut core.unsaved_services);
        let among = if last || self.services.needs_whole() { Selection::all() } else { changed };
        Some((among.keys().is_none(), ServicesNow::new(&core.inputs().local, &among, timestamp(now))))
    }
}
