//! The plans in force, with what follows from all of them: which endpoint lists of other clusters they need, and which
//! is due first. Both are kept as plans come and go, so that no change costs a look at every plan. Pure.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_federation::model::Wanted;
use portolan_topology::changes::Selection;
use portolan_topology::feedback::Modes;
use portolan_topology::names::{ClusterName, Locality, RegionName, ServiceId, ServicePort};
use portolan_topology::plan::Paced;
use tokio::sync::watch;

use super::core::PlanKey;
use super::distinct::Duplicate;
use super::served::{NameScope, ServedService};

/// A plan, and what is served of it.
pub(super) struct Planned {
    /// A hash of the plan that `paced` is moving toward.
    pub(super) target: u64,
    pub(super) paced: Paced,
    /// When it must be planned again even if nothing changes.
    pub(super) wake: Option<Duration>,
    pub(super) served: Arc<ServedService>,
    pub(super) modes: Modes,
    pub(super) duplicates: Vec<Duplicate>,
    pub(super) waiting: BTreeSet<Locality>,
    /// The regions that are served, and how many others have endpoints.
    pub(super) regions: Selection<RegionName>,
    pub(super) further_regions: usize,
    /// The other ports whose lists it needs.
    pub(super) other_ports: BTreeSet<u16>,
    /// Endpoints that it needs are not here, and the wait for it is not over: questions are left unanswered.
    pub(super) unanswered: bool,
}

impl Planned {
    /// Whether a locality of `cluster` has a share.
    pub(super) fn sends_to(&self, cluster: &ClusterName) -> bool {
        self.paced.plan.priorities.iter().flatten().any(|place| place.share > 0.0 && place.locality.cluster == *cluster)
    }
}

/// All plans that answer questions.
pub(super) struct Plans {
    /// Our own cluster, whose endpoints need no list.
    cluster: ClusterName,
    plans: HashMap<PlanKey, Planned>,
    /// The plans that wake, by when.
    wakes: BTreeSet<(Duration, PlanKey)>,
    /// The lists that plans need: since when, and from which regions.
    needed: HashMap<ServicePort, (Duration, Selection<RegionName>)>,
    /// The same lists, as those who fetch them see it, without and with their regions.
    wanted: watch::Sender<BTreeSet<ServicePort>>,
    wanted_from: watch::Sender<Wanted>,
    /// The lists that are out of date in those two.
    unpublished: Vec<ServicePort>,
}

impl Plans {
    /// No plans, in the control plane of `cluster`.
    pub(super) fn new(cluster: ClusterName) -> Self {
        Self {
            cluster,
            plans: HashMap::new(),
            wakes: BTreeSet::new(),
            needed: HashMap::new(),
            wanted_from: watch::Sender::default(),
            wanted: watch::Sender::default(),
            unpublished: Vec::new(),
        }
    }

    pub(super) fn get(&self, key: &PlanKey) -> Option<&Planned> {
        self.plans.get(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&PlanKey, &Planned)> {
        self.plans.iter()
    }

    /// The lists that plans need: the watched ports, as far as their numbers are known.
    pub(super) fn wanted(&self) -> watch::Receiver<BTreeSet<ServicePort>> {
        self.wanted.subscribe()
    }

    pub(super) fn wanted_from(&self) -> watch::Receiver<Wanted> {
        self.wanted_from.subscribe()
    }

    /// Since when some plan has needed the lists of `port`.
    pub(super) fn wanted_since(&self, port: &ServicePort) -> Option<Duration> {
        self.needed.get(port).map(|(since, _)| *since)
    }

    /// When the first plan is due.
    pub(super) fn next_wake(&self) -> Option<Duration> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Puts a plan in force, in place of the one before it. [`Plans::publish_wanted`] tells of the lists that it needs.
    pub(super) fn insert(&mut self, key: PlanKey, planned: Planned, now: Duration) {
        for list in needed_lists(&self.cluster, &key, &planned) {
            let (_, regions) = self.needed.entry(list.clone()).or_insert_with(|| (now, Selection::default()));
            if regions.add(&planned.regions) {
                self.unpublished.push(list);
            }
        }
        let wake = planned.wake;
        let before = self.plans.insert(key.clone(), planned).and_then(|before| before.wake);
        if before == wake {
            return;
        }
        if let Some(before) = before {
            self.wakes.remove(&(before, key.clone()));
        }
        if let Some(wake) = wake {
            self.wakes.insert((wake, key));
        }
    }

    /// Tells of the lists that new plans need: of all together, since each telling wakes those who fetch them.
    pub(super) fn publish_wanted(&mut self) {
        if !self.unpublished.is_empty() {
            let regions =
                self.unpublished.iter().filter_map(|list| Some((list.clone(), self.needed.get(list)?.1.clone())));
            self.wanted_from.send_modify(|wanted| wanted.extend(regions));
            self.wanted.send_if_modified(|wanted| {
                self.unpublished.drain(..).fold(false, |new, list| wanted.insert(list) | new)
            });
        }
    }

    /// The services of which a plan is due. It is due once: a plan that no question leads to any more is not made anew,
    /// and would be due again and again.
    pub(super) fn take_due(&mut self, now: Duration) -> BTreeSet<ServiceId> {
        let mut services = BTreeSet::new();
        while self.next_wake().is_some_and(|at| at <= now)
            && let Some((_, key)) = self.wakes.pop_first()
        {
            if let Some(planned) = self.plans.get_mut(&key) {
                planned.wake = None;
            }
            services.insert(key.service);
        }
        services
    }

    /// Takes out the plans that are not `used`. This does look at every plan.
    pub(super) fn take_unused(&mut self, used: &HashSet<PlanKey>) -> Vec<(PlanKey, Planned)> {
        let unused = self.plans.extract_if(|key, _| !used.contains(key)).collect();
        self.wakes.retain(|(_, key)| used.contains(key));
        let mut needed = Wanted::new();
        for (key, planned) in &self.plans {
            for list in needed_lists(&self.cluster, key, planned) {
                needed.entry(list).or_default().add(&planned.regions);
            }
        }
        self.needed.retain(|port, (_, regions)| needed.get(port).inspect(|now| regions.clone_from(now)).is_some());
        self.wanted.send_if_modified(|wanted| {
            let before = wanted.len();
            wanted.retain(|port| needed.contains_key(port));
            wanted.len() < before
        });
        self.wanted_from.send_if_modified(|wanted| std::mem::replace(wanted, needed) != *wanted);
        unused
    }
}

/// The endpoint lists that a plan in the control plane of `cluster` needs.
fn needed_lists<'a>(
    cluster: &ClusterName,
    key: &'a PlanKey,
    planned: &'a Planned,
) -> impl Iterator<Item = ServicePort> + use<'a> {
    let needs_any = key.scope == NameScope::Federation || key.client.cluster != *cluster;
    let ports = std::iter::once(&key.port).chain(&planned.other_ports).filter(move |_| needs_any);
    ports.map(|port| ServicePort { service: key.service.clone(), port: *port })
}
