//! Finds lost restrictions. Voters that all lose their disks form an empty Raft group, while learners keep the old one.

use std::sync::Arc;

use portolan_federation::Federation;
use portolan_federation::exchange::Entries;
use portolan_federation::policy::Machine;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::Owner;
use portolan_topology::policy::model::PolicyObject;
use serde::{Deserialize, Serialize};

use super::{Agreement, RESTRICTED, TOPIC};
use crate::catalog::LiveCatalog;
use crate::policy::Refusal;
use crate::tasks::changed;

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

    /// Those of other groups, by cluster.
    fn of_other_groups(federation: &Federation) -> Vec<(ClusterName, Self)> {
        let group = federation.policy().group_policy().borrow().group.clone();
        let records = federation.exchange().records().borrow().clone();
        let read = |(name, entries): (&ClusterName, &Arc<Entries>)| {
            let theirs: Self = serde_json::from_slice(entries.get(RESTRICTED)?).ok()?;
            (group.as_ref() != Some(&theirs.group)).then(|| (name.clone(), theirs))
        };
        records.topic(TOPIC).filter_map(read).collect()
    }
}

/// Tells `catalog` whether another group has restrictions.
pub(super) async fn follow(federation: Arc<Federation>, catalog: Arc<LiveCatalog>) {
    let (mut policy, mut records) = (federation.policy().group_policy(), federation.exchange().records());
    let mut last = false;
    loop {
        let exist = !Restrictions::of_other_groups(&federation).is_empty();
        if std::mem::replace(&mut last, exist) != exist {
            catalog.set_other_group_restricts(exist);
        }
        tokio::select! {
            () = changed(&mut policy) => {}
            () = changed(&mut records) => {}
        }
    }
}

impl Agreement {
    /// Refuses a group's first write, which would let calls leave their cluster again, while another group has restrictions.
    /// A config cluster that owns them all is about to write them again.
    pub(in crate::policy) fn check_first_write(&self, writer: &Owner) -> Result<(), Refusal> {
        // A replica without a group may be about to join theirs.
        if self.federation.policy().group_policy().borrow().group.is_none() {
            return Ok(());
        }
        let others = Restrictions::of_other_groups(&self.federation).into_iter();
        let lost = others.filter(|(_, it)| *writer == Owner::Admin || it.owner.as_ref() != Some(writer));
        let clusters = Vec::from_iter(lost.map(|(name, _)| name.to_string()));
        let Some(first) = clusters.first() else { return Ok(()) };
        let error = format!(
            "the voters have lost their policy, and a write would lift the restrictions that {first} still has. Nothing was \
             written. Run `portolan policy recover` against {first}, or start over with `portolan policy apply --force`"
        );
        Err(Refusal::conflict("LostRestrictions", error).with("clusters", clusters))
    }
}
