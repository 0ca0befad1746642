//! Generated TrafficPolicies, and the check that a control plane has every write that was acknowledged.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::ensure;
use portolan_topology::policy::document::parse;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

use super::admin::{Admin, USER};
use crate::scenario::API_VERSION;

/// The Services that each policy of a large batch targets. Such a policy is about 11 KB.
const MANY_TARGETS: usize = 100;

/// The history holds 16 MiB. The newest acknowledged writes of this size fit into it beside those whose outcome is unknown.
const HISTORY_BYTES: usize = 8 << 20;

/// The policies of one write, each in a namespace of its own.
#[derive(Debug, Clone)]
pub(super) struct Batch {
    prefix: String,
    count: usize,
    targets: usize,
    /// Stored as `maxRequests`. No two batches share one, so a new batch is always an edit.
    version: u64,
}

impl Batch {
    /// `count` policies for one Service each.
    pub(super) fn small(prefix: &str, count: usize) -> Self {
        static VERSIONS: AtomicU64 = AtomicU64::new(1_000_000);
        Self { prefix: prefix.to_owned(), count, targets: 1, version: VERSIONS.fetch_add(1, Ordering::Relaxed) }
    }

    /// As many policies as fit into `bytes` of a Raft entry.
    pub(super) fn large(prefix: &str, bytes: usize) -> anyhow::Result<Self> {
        let one = Self { targets: MANY_TARGETS, ..Self::small(prefix, 1) };
        Ok(Self { count: bytes / one.bytes()?, ..one })
    }

    /// The size of the policies in a Raft entry.
    pub(super) fn bytes(&self) -> anyhow::Result<usize> {
        Ok(self.count * serde_json::to_vec(&parse("policy", &self.policy(0), None)?)?.len())
    }

    pub(super) fn keys(&self) -> Vec<String> {
        (0..self.count).map(|index| format!("TrafficPolicy/{0}/{0}", self.name(index))).collect()
    }

    pub(super) fn document(&self) -> String {
        (0..self.count).map(|index| self.policy(index)).collect::<Vec<_>>().join("\n---\n")
    }

    fn name(&self, index: usize) -> String {
        format!("{}-{index:04}", self.prefix)
    }

    fn policy(&self, index: usize) -> String {
        let name = self.name(index);
        // Hashes, so that compression cannot make a large write small.
        let target = |target: usize| {
            let [a, b] = ["a", "b"].map(|half| xxh3_128(format!("{name} {target} {half}").as_bytes()));
            json!({"group": "", "kind": "Service", "name": format!("s{a:032x}{:030x}", b >> 8)})
        };
        let targets: Vec<Value> = (0..self.targets).map(target).collect();
        let spec = json!({"targetRefs": targets, "connection": {"maxRequests": self.version}});
        let metadata = json!({"name": name, "namespace": name});
        json!({"apiVersion": API_VERSION, "kind": "TrafficPolicy", "metadata": metadata, "spec": spec}).to_string()
    }
}

/// Fails unless every policy of `acknowledged` is at the acknowledged revision or a later one, and the history has the newest
/// [`HISTORY_BYTES`] of those writes with their content and author.
pub(super) async fn verify(admin: Admin, acknowledged: &[(Batch, u64)]) -> anyhow::Result<()> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let version = |object: &Value| object["spec"]["connection"]["maxRequests"].as_u64();
    let (changes, items) = (admin.list("history", "changes").await?, admin.list("policies", "items").await?);
    let history: HashMap<_, _> = (changes.iter().filter(|change| change["by"] == USER))
        .map(|change| ((text(&change["key"]), change["revision"].as_u64()), version(&change["object"])))
        .collect();
    let key = |item: &Value| format!("TrafficPolicy/{0}/{0}", text(&item["metadata"]["name"]));
    let stored: HashMap<_, _> = items.iter().map(|item| (key(item), item["status"]["revision"].as_u64())).collect();
    let mut newest_first: Vec<_> = acknowledged.iter().collect();
    newest_first.sort_by_key(|(_, revision)| Reverse(*revision));
    let (mut lost, mut bytes) = (Vec::new(), 0);
    for (batch, revision) in newest_first {
        bytes += batch.bytes()?;
        let is_kept = |key: String| {
            stored.get(&key).copied().flatten() >= Some(*revision)
                && (bytes > HISTORY_BYTES || history.get(&(key, Some(*revision))) == Some(&Some(batch.version)))
        };
        if !batch.keys().into_iter().all(is_kept) {
            lost.push(*revision);
        }
    }
    let (count, all) = (lost.len(), acknowledged.len());
    ensure!(lost.is_empty(), "{count} of {all} acknowledged writes are lost, the newest at revision {}", lost[0]);
    Ok(())
}
