//! What a restore or recovery does to the policy objects. Pure.

use std::collections::BTreeSet;

use portolan_topology::policy::model::{PolicyObject, PolicySet};
use serde::{Deserialize, Serialize};

/// One object that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    pub key: String,
    /// `added`, `changed` or `removed`.
    pub change: String,
    /// For a Drain: what it drains afterwards, or drained before its removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drains: Option<String>,
}

/// The objects that differ. Drains come first, because they move the most traffic.
pub fn between(before: &PolicySet, after: &PolicySet) -> Vec<Difference> {
    let keys: BTreeSet<&String> = before.objects.keys().chain(after.objects.keys()).collect();
    let difference = |key: &String| {
        let (change, stored) = match (before.objects.get(key), after.objects.get(key)) {
            (Some(old), Some(new)) => {
                let same = (&old.object, &old.owner) == (&new.object, &new.owner);
                (!same).then_some(("changed", new))?
            }
            (Some(old), None) => ("removed", old),
            (None, new) => ("added", new?),
        };
        let drains = match &stored.object {
            PolicyObject::Drain(drain) => {
                let spec = &drain.spec;
                let services = spec.services.as_ref().map(|all| Vec::from_iter(all.iter().map(ToString::to_string)));
                let services = services.map(|names| format!(" for {}", names.join(", ")));
                let start = spec.start_time.map(|at| format!(" from {at}"));
                let end = spec.end_time.map(|at| format!(" until {at}"));
                let limits: String = [services, start, end].into_iter().flatten().collect();
                Some(format!("{}% of {}{limits}", spec.percent, spec.scope))
            }
            PolicyObject::TrafficPolicy(_) => None,
        };
        Some(Difference { key: key.clone(), change: change.to_owned(), drains })
    };
    let mut differences: Vec<_> = keys.into_iter().filter_map(difference).collect();
    differences.sort_by_key(|difference| difference.drains.is_none());
    differences
}
