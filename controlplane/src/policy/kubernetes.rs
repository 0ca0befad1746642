//! Policy objects that the cluster's Kubernetes has: the same checks as for those that people write here, in the cluster's
//! name, and how each stands.

use std::collections::BTreeMap;

use portolan_federation::policy::PolicyChange;
use portolan_topology::policy::document::parse_extended;
use portolan_topology::policy::{Extended, Owner, PolicyObject};
use serde_json::Value;

use super::refusal::without_places;
use super::{PolicyService, Refusal, WriteOptions, Writer};

impl PolicyService {
    /// Reads an object as Kubernetes has it, and checks it against the topology in force.
    pub(crate) fn read_object(&self, key: &str, object: &Value) -> Result<Extended<PolicyObject>, Refusal> {
        let topology = self.topology.borrow().clone();
        let objects =
            parse_extended(key, &object.to_string(), Some(&topology)).map_err(|mistakes| without_places(&mistakes))?;
        match objects.as_slice() {
            [object] => Ok(objects.extend(object)),
            _ => Err(Refusal::invalid(format!("{} objects where one was expected", objects.len()))),
        }
    }

    /// Writes or removes in the name of our cluster's Kubernetes.
    pub(crate) async fn write_for_kubernetes(&self, change: Extended<PolicyChange>) -> Result<(), Refusal> {
        let owner = Owner::Kubernetes(self.cluster.clone());
        let by = owner.to_string();
        let writer = || Writer { owner: owner.clone(), by: by.clone(), token: None };
        // An object that another owns is looked at again every few seconds: that must not load the Raft leader.
        let foretold = WriteOptions { dry_run: true, ..WriteOptions::default() };
        self.write(change.clone(), &foretold, writer()).await?;
        self.write(change, &WriteOptions::default(), writer()).await.map(drop)
    }

    /// How each object stands, by key: what `status` of `portolan policy get` says.
    pub(crate) async fn policy_statuses(&self) -> BTreeMap<String, Value> {
        let statuses = self.read(false, |known| {
            let statuses = known.all().into_iter().map(|object| object["status"].clone());
            known.set.objects.keys().cloned().zip(statuses).collect()
        });
        // Nothing is asked of the leader: reading what this node has applied has no way to fail.
        statuses.await.unwrap_or_default()
    }
}
