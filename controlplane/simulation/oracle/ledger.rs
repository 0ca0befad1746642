//! Which version of each TrafficPolicy the federation must have, given the writes that it acknowledged. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::rules::list;

/// A write's tag, or `None` for a deletion.
pub type Version = Option<String>;

#[derive(Debug, Clone, Default)]
pub struct Ledger {
    /// By namespace and name, the last acknowledged version.
    acknowledged: BTreeMap<(String, String), Version>,
    /// Writes with an unknown outcome, which may take effect at any time.
    uncertain: BTreeSet<((String, String), Version)>,
}

impl Ledger {
    pub fn record(&mut self, key: (String, String), version: Version, is_acknowledged: bool) {
        if is_acknowledged {
            self.acknowledged.insert(key, version);
        } else {
            self.uncertain.insert((key, version));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.acknowledged.is_empty()
    }

    /// The first acknowledged write that a replica's list of policies lacks.
    pub fn missing(&self, policies: &Value) -> Option<String> {
        self.acknowledged.iter().find_map(|(key, version)| {
            let is_it = |item: &&Value| item["metadata"]["namespace"] == key.0 && item["metadata"]["name"] == key.1;
            let item = list(&policies["items"]).iter().find(is_it);
            let found = item.and_then(|item| item["spec"]["timeout"].as_str().map(str::to_owned));
            let is_right = found == *version || self.uncertain.contains(&(key.clone(), found.clone()));
            (!is_right).then(|| format!("{}/{} is at {found:?} instead of {version:?}", key.0, key.1))
        })
    }
}
