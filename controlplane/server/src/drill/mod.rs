//! While a drill runs, every cluster gossips a summary of its clients' load reports. Any control plane can then show the
//! whole federation's traffic to `portolan drill`. Nothing is sent at other times.

mod meter;
pub mod model;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use portolan_core::policy::drain::drill::running;
use portolan_core::tasks;
use portolan_core::tasks::changed;
use portolan_federation::Federation;
use portolan_federation::exchange::{Entries, Snapshot};
use portolan_topology::names::ClusterName;
use portolan_xds::lrs::store::LoadStore;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use self::meter::Meter;
use self::model::{ClusterLoad, LoadSummary};

/// The topic in the exchange, and its only key.
const TOPIC: &str = "drill";
const INTERVAL: Duration = Duration::from_secs(1);
/// How long summaries continue after the traffic should have returned.
pub const LINGER: Duration = Duration::from_secs(45);

/// The latest summary of each cluster, and when it arrived.
type Latest = Mutex<BTreeMap<ClusterName, (Instant, LoadSummary)>>;

/// Exchanges load summaries during drills.
pub(crate) struct DrillLoads {
    latest: Arc<Latest>,
    _task: AbortOnDropHandle<()>,
}

impl DrillLoads {
    pub(crate) fn start(cluster: ClusterName, federation: Arc<Federation>, loads: Arc<LoadStore>) -> Self {
        let latest = Arc::<Latest>::default();
        Self { _task: tasks::spawn("drill reporter", run(cluster, federation, loads, latest.clone())), latest }
    }

    pub(crate) fn of(&self, cluster: &ClusterName) -> ClusterLoad {
        let (at, load) = self.latest.lock().get(cluster).cloned().unzip();
        let age_ms = at.map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX));
        ClusterLoad { cluster: cluster.clone(), age_ms, load }
    }
}

async fn run(cluster: ClusterName, federation: Arc<Federation>, loads: Arc<LoadStore>, latest: Arc<Latest>) {
    let (exchange, mut policy) = (federation.exchange(), federation.policy().applied());
    let mut current: Option<(Meter, Instant)> = None;
    let mut seen = Arc::<Snapshot<ClusterName>>::default();
    loop {
        let set = policy.borrow_and_update().clone();
        if let Some((stored, spec)) = running(&set, Timestamp::now()).filter(|(_, spec)| spec.end_time.is_some()) {
            let meter = current.take().map(|(meter, _)| meter).filter(|meter| meter.drill == stored.created);
            let meter = meter.unwrap_or_else(|| Meter::new(stored.created, spec.services.clone(), &loads.snapshot()));
            current = Instant::now().checked_add(spec.restore_over.saturating_add(LINGER)).map(|until| (meter, until));
        }
        let Some((meter, _)) = current.as_mut().filter(|(_, until)| Instant::now() < *until) else {
            current = None;
            exchange.share(TOPIC, Entries::new());
            exchange.gossip(TOPIC, Entries::new());
            latest.lock().clear();
            changed(&mut policy).await;
            continue;
        };
        let mut summary = meter.summarize(&loads.snapshot());
        exchange.share(TOPIC, entries(&summary));
        let shared = exchange.shared().borrow().clone();
        let replicas = shared.topic(TOPIC).filter_map(|(_, entries)| LoadSummary::decode(entries.get(TOPIC)?));
        replicas.filter(|replica| replica.drill == meter.drill).for_each(|replica| summary.merge(replica));
        exchange.gossip(TOPIC, entries(&summary));

        let before = std::mem::replace(&mut seen, exchange.records().borrow().clone());
        let others = seen.changes(&before, TOPIC).into_iter();
        let others = others.filter_map(|(cluster, _, payload)| Some((cluster.clone(), LoadSummary::decode(payload?)?)));
        let all = others.chain([(cluster.clone(), summary)]);
        latest.lock().extend(all.map(|(cluster, summary)| (cluster, (Instant::now(), summary))));
        sleep(INTERVAL).await;
    }
}

fn entries(summary: &LoadSummary) -> Entries {
    [(TOPIC.to_owned(), summary.encode().into())].into()
}
