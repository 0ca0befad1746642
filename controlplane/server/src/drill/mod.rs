//! While a drill drains a scope, every cluster gossips a summary of its clients' load reports. Any control plane can then show the
//! whole federation's traffic to `portolan drill`. Nothing is sent at other times.

pub mod counts;
mod meter;
pub mod model;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_core::policy::drain::drill::running;
use portolan_core::tasks;
use portolan_core::tasks::changed;
use portolan_federation::Federation;
use portolan_topology::names::{ClusterName, NodeName};
use portolan_xds::lrs::store::LoadStore;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use self::counts::Counter;
use self::meter::Meter;
use self::model::{AddedErrors, ClusterLoad, LoadSummary};
use self::watch::Watch;
use crate::feedback::Feedback;
use crate::reconnection::Reconnection;
use crate::summaries::{INTERVAL, Summaries, Summary};

/// The topic in the exchange, and its only key.
const TOPIC: &str = "drill";
/// How long summaries continue after the traffic should have returned.
pub const LINGER: Duration = Duration::from_secs(45);

/// The latest summary of each cluster, and when it arrived.
type Latest = Mutex<BTreeMap<ClusterName, (Instant, LoadSummary)>>;

/// Exchanges load summaries during drills.
pub(crate) struct DrillLoads {
    latest: Arc<Latest>,
    pub(crate) counter: Arc<Counter>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl DrillLoads {
    pub(crate) fn start(
        cluster: ClusterName,
        node: NodeName,
        federation: Arc<Federation>,
        loads: Arc<LoadStore>,
        feedback: Feedback,
        reconnection: Reconnection,
    ) -> Self {
        let (latest, counter) = (Arc::<Latest>::default(), Counter::new(cluster.clone(), node, federation.clone()));
        let _tasks = [
            tasks::spawn("drill counter", counter.clone().run(feedback.clone(), reconnection)),
            tasks::spawn("drill reporter", run(cluster, federation, loads, feedback, latest.clone())),
        ];
        Self { latest, counter, _tasks }
    }

    pub(crate) fn of(&self, cluster: &ClusterName) -> ClusterLoad {
        let (at, load) = self.latest.lock().get(cluster).cloned().unzip();
        let age_ms = at.map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX));
        ClusterLoad { cluster: cluster.clone(), age_ms, load, unconfirmed: None }
    }
}

async fn run(
    cluster: ClusterName,
    federation: Arc<Federation>,
    loads: Arc<LoadStore>,
    feedback: Feedback,
    latest: Arc<Latest>,
) {
    let mut policy = federation.policy().applied();
    let mut current: Option<((Meter, Watch), Instant)> = None;
    let mut summaries = Summaries::new(TOPIC, cluster, federation.clone());
    loop {
        let set = policy.borrow_and_update().clone();
        if let Some((stored, spec)) =
            running(&set, federation.clock().now()).filter(|(_, spec)| spec.end_time.is_some())
        {
            let meter = current.take().map(|(meter, _)| meter).filter(|(meter, _)| meter.drill == stored.created);
            let baseline = || loads.snapshot_as(spec.services.as_deref().unwrap_or_default());
            let meter = meter.unwrap_or_else(|| {
                (
                    Meter::new(stored.created, spec.services.clone(), &baseline()),
                    Watch::new(&feedback, federation.nacked()),
                )
            });
            current = Instant::now().checked_add(spec.restore_over.saturating_add(LINGER)).map(|until| (meter, until));
        }
        let Some(((meter, watch), _)) = current.as_mut().filter(|(_, until)| Instant::now() < *until) else {
            current = None;
            summaries.exchange::<LoadSummary>(BTreeMap::new());
            latest.lock().clear();
            changed(&mut policy).await;
            continue;
        };
        let snapshot = loads.snapshot_as(meter.services.as_deref().unwrap_or_default());
        let mut summary = meter.summarize(&snapshot);
        watch.second(&feedback, federation.nacked());
        summary.added_errors = AddedErrors::worst(summary.added_errors.take().into_iter().chain(watch.added_errors()));
        let all = summaries.exchange([(TOPIC.to_owned(), summary)].into());
        latest.lock().extend(all.into_iter().map(|((_, cluster), summary)| (cluster, summary)));
        sleep(INTERVAL).await;
    }
}

impl Summary for LoadSummary {
    fn to_bytes(&self) -> Bytes {
        self.encode().into()
    }

    fn from_bytes(payload: &Bytes) -> Option<Self> {
        Self::decode(payload)
    }

    fn add_replica(&mut self, _: &ClusterName, _: &NodeName, summary: Option<Self>) {
        if let Some(other) = summary.filter(|other| other.drill == self.drill) {
            self.merge(other);
        }
    }
}
