//! The policy service: validates, writes and reports on TrafficPolicies and Drains for the admin API and the Kubernetes
//! controllers. Replication and storage are in [`portolan_federation::policy`].

pub mod agreement;
pub mod backup;
pub mod diff;
pub mod difference;
pub mod drain;
pub mod edits;
mod harm;
mod kubernetes;
pub(crate) mod preview;
pub mod refusal;
mod response;
pub mod rollout;
mod status;
mod undo;
pub mod voters;
mod warnings;
mod write;

use std::cell::OnceCell;
use std::sync::Arc;

use portolan_federation::Federation;
use portolan_federation::policy::Policy;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::DrainSpec;
use portolan_topology::policy::model::{GATES, StayWithin};
use portolan_topology::topology::Topology;
use tokio::sync::watch;

use self::agreement::Agreement;
use self::drain::arrivals::Arrivals;
use self::refusal::Class;
pub use self::refusal::Refusal;
use self::status::Known;
pub use self::write::{WriteOptions, Writer, Written};
use crate::catalog::LiveCatalog;
use crate::catalog::exports::Exports;
use crate::catalog::timings::Timings;
use crate::measurement::{MAX_AGE, Measurements, Subject};
use crate::overrides::Overrides;
use crate::verdicts::Verdicts;

/// Reads and writes policy.
#[derive(Clone)]
pub struct PolicyService {
    pub cluster: ClusterName,
    pub topology: watch::Receiver<Arc<Topology>>,
    pub catalog: Arc<LiveCatalog>,
    pub exports: watch::Receiver<Arc<Exports>>,
    pub federation: Arc<Federation>,
    pub overrides: Overrides,
    pub agreement: Agreement,
    pub drain_arrivals: watch::Receiver<Arrivals>,
    pub timings: Arc<Timings>,
    pub measurements: watch::Receiver<Arc<Measurements>>,
    pub verdicts: watch::Receiver<Arc<Verdicts>>,
}

impl PolicyService {
    /// The replicated store.
    pub fn raft(&self) -> &Policy {
        self.federation.policy()
    }

    /// The time by which Drains start and end.
    pub fn now(&self) -> jiff::Timestamp {
        self.federation.clock().now()
    }

    /// Fails unless the topology lets this cluster change policy. The Raft leader also checks this.
    fn check_writer(&self) -> Result<(), Refusal> {
        let topology = self.federation.full_topology();
        if topology.may_write_policy(&self.cluster) {
            return Ok(());
        }
        let writers: Vec<String> = topology.policy_writers.iter().flatten().map(ToString::to_string).collect();
        let error = format!(
            "cluster {} may not change policy: the topology does not mark it `writer: true`. Nothing was written. Send the \
             request to {}",
            self.cluster,
            writers.join(" or ")
        );
        Err(Refusal::new(Class::Forbidden, "NotWriter", error).with("clusters", writers))
    }

    /// The clusters that have been heard from, and do not advertise `feature`.
    fn too_old_for(&self, feature: &str) -> Vec<ClusterName> {
        let fleet = self.federation.fleet().borrow().clone();
        let is_heard = |name: &ClusterName| fleet.clusters.get(name).is_some_and(|it| it.build.is_some());
        fleet.lacking(feature).into_iter().filter(is_heard).collect()
    }

    /// A warning if the topology has `boundaries` while some cluster runs a version that rejects such a file.
    pub fn boundaries_warning(&self) -> Option<String> {
        if self.federation.full_topology().boundaries.is_empty() {
            return None;
        }
        let clusters = self.too_old_for(StayWithin::FEATURE);
        let names = Vec::from_iter(clusters.iter().map(ClusterName::as_str)).join(", ");
        (!clusters.is_empty()).then(|| {
            format!(
                "the topology has `boundaries`, which these clusters are not known to support: {names}. An older \
                 version rejects the file, and cannot restart with it; upgrade them, or remove `boundaries`"
            )
        })
    }

    /// Reads the policy that this replica has applied.
    pub async fn read<T>(&self, consistent: bool, read: impl FnOnce(Known<'_>) -> T) -> Result<T, Refusal> {
        let policy = self.raft();
        if consistent {
            policy.read_barrier().await?;
        }
        let set = policy.applied().borrow().clone();
        let inputs = self.catalog.snapshot();
        let callers = OnceCell::new();
        let callers = &|| callers.get_or_init(|| self.callers(&inputs));
        let (nacked, now) = (self.federation.nacked(), self.now());
        let times = &self.drain_arrivals.borrow().by_clock(now);
        let history = |key: &str| {
            policy.machine().changes().filter(|it| it.key == key).map(|it| times.correct_change(it)).collect()
        };
        let mismatches = &self.agreement.clusters();
        let measurements = self.measurements.borrow().clone();
        let measured = &|spec: &DrainSpec, cluster: &ClusterName| {
            let (at, measurement) = measurements.get(&(Subject::of(spec).key(), cluster.clone()))?;
            (at.elapsed() < MAX_AGE).then(|| measurement.clone())
        };
        let (set, history, inputs) = (&set, &history, &inputs);
        let too_old = &GATES.iter().map(|gate| (gate.feature, self.too_old_for(gate.feature))).collect();
        let rollouts = &Vec::from_iter(self.rollouts().into_iter().map(|(_, shown)| shown));
        Ok(read(Known { set, history, times, rollouts, measured, too_old, inputs, callers, mismatches, nacked, now }))
    }
}
