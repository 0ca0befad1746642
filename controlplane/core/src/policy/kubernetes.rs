//! Validates and writes policy from Kubernetes custom resources, and reports its status. The checks are those of the
//! admin API, and this cluster is the owner.

use std::collections::BTreeMap;

use portolan_federation::policy::model::PolicyChange;
use portolan_topology::policy::Owner;
use portolan_topology::policy::model::PolicyObject;
use portolan_topology::policy::model::parse;
use serde_json::Value;

use super::refusal::without_positions;
use super::{PolicyService, Refusal, WriteOptions, Writer};

impl PolicyService {
    /// Parses a custom resource and validates it against the topology in effect.
    pub fn read_object(&self, key: &str, object: &Value) -> Result<PolicyObject, Refusal> {
        let topology = self.topology.borrow().clone();
        let objects =
            parse(key, &object.to_string(), Some(&topology)).map_err(|diagnostics| without_positions(&diagnostics))?;
        match objects.as_slice() {
            [object] => Ok(object.clone()),
            _ => Err(Refusal::invalid(format!("{} objects where one was expected", objects.len()))),
        }
    }

    /// Writes or deletes objects with this cluster's Kubernetes as their owner. Returns the predicted harms.
    pub async fn write_for_kubernetes(
        &self,
        change: PolicyChange,
        options: WriteOptions,
    ) -> Result<Vec<String>, Refusal> {
        // Dry run first: an object with another owner is retried every few seconds, and must not load the Raft leader.
        let dry_run = WriteOptions { dry_run: true, ..options.clone() };
        self.write(change.clone(), &dry_run, self.kubernetes()).await?;
        Ok(self.write(change, &options, self.kubernetes()).await?.harms)
    }

    /// Writes this cluster's `policies` together, in place of those that the voters have lost.
    pub async fn restore_for_kubernetes(&self, policies: Vec<PolicyObject>) -> Result<(), Refusal> {
        let (change, options) = (PolicyChange::Apply(policies), WriteOptions::default());
        self.write_or_restore(change, &options, self.kubernetes(), true).await.map(drop)
    }

    fn kubernetes(&self) -> Writer {
        let owner = Owner::Kubernetes(self.cluster.clone());
        Writer { by: owner.to_string(), owner, token: None }
    }

    /// Whether the voters have lost restrictions, so that only [`Self::restore_for_kubernetes`] can write.
    pub fn has_lost_restrictions(&self) -> bool {
        self.raft().applied().borrow().revision == 0 && self.agreement.check_first_write(None).is_err()
    }

    /// The status of each object by key, as `portolan policy get` shows it.
    pub async fn policy_statuses(&self) -> BTreeMap<String, Value> {
        let statuses = self.read(false, |known| {
            let statuses = known.all().into_iter().map(|object| object["status"].clone());
            known.set.objects.keys().cloned().zip(statuses).collect()
        });
        // A local read does not contact the leader, so it cannot fail.
        statuses.await.unwrap_or_default()
    }
}
