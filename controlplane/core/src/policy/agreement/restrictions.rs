//! Finds lost restrictions. Voters that all lose their disks form an empty Raft group, while learners keep the old one.

use std::collections::BTreeSet;
use std::sync::Arc;

use portolan_federation::Federation;
use portolan_federation::exchange::Entries;
use portolan_federation::policy::Machine;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::Owner;
use portolan_topology::policy::model::PolicyObject;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Agreement, Fingerprint, RESTRICTED, TOPIC};
use crate::catalog::LiveCatalog;
use crate::catalog::lost_policy::Residencies;
use crate::policy::Refusal;
use crate::tasks::changed;

/// The start of the keys of [`Residencies`].
const RESIDENCY: &str = "residency/";

/// That some objects of a Raft group restrict where calls may go.
#[derive(Serialize, Deserialize)]
pub(super) struct Restrictions {
    group: String,
    /// Their owner, if it is the same for all.
    owner: Option<Owner>,
}

impl Restrictions {
    pub(super) fn of(group: &str, machine: &Machine) -> Option<Self> {
        let mut owners = machine.policy().objects.values().filter_map(|stored| {
            let PolicyObject::TrafficPolicy(policy) = &stored.object else { return None };
            let has_regions = policy.spec.locality.as_ref().is_some_and(|it| it.allowed_regions.is_some());
            (has_regions || policy.spec.stay_within.is_some()).then_some(&stored.owner)
        });
        let first = owners.next()?;
        Some(Self { group: group.to_owned(), owner: owners.all(|it| it == first).then(|| first.clone()) })
    }

    /// Those of other groups, each with its cluster and that cluster's records.
    fn of_other_groups(federation: &Federation) -> Vec<(ClusterName, Self, Arc<Entries>)> {
        let group = federation.policy().group_policy().borrow().group.clone();
        let records = federation.exchange().records().borrow().clone();
        let read = |(name, entries): (&ClusterName, &Arc<Entries>)| {
            let theirs: Self = serde_json::from_slice(entries.get(RESTRICTED)?).ok()?;
            (group.as_ref() != Some(&theirs.group)).then(|| (name.clone(), theirs, entries.clone()))
        };
        records.topic(TOPIC).filter_map(read).collect()
    }
}

/// One record for each target, so that none is too large to gossip.
pub(super) fn residencies(machine: &Machine) -> Entries {
    let targets = Residencies::of(machine.policy()).0.into_iter();
    targets.map(|(target, it)| (format!("{RESIDENCY}{target}"), json!(it).to_string().into())).collect()
}

fn read_residencies(entries: &Entries) -> Residencies {
    let targets = entries.iter().filter_map(|(key, payload)| {
        Some((key.strip_prefix(RESIDENCY)?.to_owned(), serde_json::from_slice(payload).ok()?))
    });
    Residencies(targets.collect())
}

fn fingerprint(entries: &Entries) -> Option<Fingerprint> {
    serde_json::from_slice(entries.get(TOPIC)?).ok()
}

/// The clusters in other groups than this replica's. Without one, it may be about to join any.
fn foreign(federation: &Federation) -> BTreeSet<ClusterName> {
    let Some(group) = federation.policy().group_policy().borrow().group.clone() else { return BTreeSet::new() };
    let records = federation.exchange().records().borrow().clone();
    let others = records.topic(TOPIC).filter(|(_, entries)| fingerprint(entries).is_some_and(|it| it.group != group));
    others.map(|(name, _)| name.clone()).collect()
}

/// Tells `catalog` of the clusters in other groups, and of their newest restrictions.
pub(super) async fn follow(federation: Arc<Federation>, catalog: Arc<LiveCatalog>) {
    let (mut policy, mut records) = (federation.policy().group_policy(), federation.exchange().records());
    let (mut last, mut known) = (None, BTreeSet::new());
    loop {
        let clusters = foreign(&federation);
        if known != clusters {
            catalog.set_foreign(clusters.clone());
            known = clusters;
        }
        let others = Restrictions::of_other_groups(&federation).into_iter();
        let newest =
            others.map(|(.., entries)| entries).max_by_key(|entries| fingerprint(entries).map(|it| it.revision));
        if last != newest {
            catalog.set_other_group(newest.as_deref().map(read_residencies));
            last = newest;
        }
        tokio::select! {
            () = changed(&mut policy) => {}
            () = changed(&mut records) => {}
        }
    }
}

impl Agreement {
    /// Refuses a group's first write, which would let calls leave their cluster again, while another group has restrictions.
    /// Those of the owner whose policies it `restores` do not count.
    pub(in crate::policy) fn check_first_write(&self, restores: Option<&Owner>) -> Result<(), Refusal> {
        // A replica without a group may be about to join theirs.
        if self.federation.policy().group_policy().borrow().group.is_none() {
            return Ok(());
        }
        let others = Restrictions::of_other_groups(&self.federation).into_iter();
        let lost = others.filter(|(_, it, _)| restores.is_none() || it.owner.as_ref() != restores);
        let clusters = Vec::from_iter(lost.map(|(name, ..)| name.to_string()));
        let Some(first) = clusters.first() else { return Ok(()) };
        let error = format!(
            "the voters have lost their policy, and a write would lift the restrictions that {first} still has. Nothing was \
             written. Run `portolan policy recover` against {first}, or start over with `portolan policy apply --force`"
        );
        Err(Refusal::conflict("LostRestrictions", error).with("clusters", clusters))
    }
}
