//! Records what the dashboard needs from the time when it is not open.

use std::sync::Arc;

use parking_lot::Mutex;
use portolan_topology::names::ServiceId;
use serde_json::{Value, json};
use tokio::time::{Instant, interval};

use super::incidents::{self, Onsets};
use crate::admin::Admin;
use crate::traffic::Meter;
use crate::traffic::history::{History, STEP};

#[derive(Default)]
pub(crate) struct Recorded {
    pub(super) onsets: Mutex<Onsets>,
    /// With the time of its newest points.
    history: Mutex<(History, Option<Instant>)>,
}

impl Recorded {
    pub(super) fn graphs(&self, service: &ServiceId) -> Value {
        let (history, at) = &*self.history.lock();
        let mut graphs = history.json(service);
        graphs["end"] = json!(portolan_federation::clock::now() - at.map(|at| at.elapsed()).unwrap_or_default());
        graphs
    }
}

pub(super) fn meter(admin: &Admin) -> Meter<'_> {
    Meter {
        cluster: &admin.cluster,
        federation: &admin.federation,
        loads: &admin.loads,
        clients: admin.reconnection.clients(),
    }
}

pub(crate) async fn record(admin: Arc<Admin>) {
    let mut ticks = interval(STEP / 2);
    for is_step in [true, false].into_iter().cycle() {
        let at = ticks.tick().await;
        meter(&admin).publish();
        if is_step {
            incidents::current(&admin, &admin.summary());
            let (history, newest) = &mut *admin.recorded.history.lock();
            meter(&admin).record(history);
            *newest = Some(at);
        }
        // A loop that is always late would otherwise count as stalled.
        tokio::task::yield_now().await;
    }
}
