//! Caches the parts of the status that need a pass over all services, so that an idle replica's scrapes need none.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use portolan_topology::names::{ClusterName, ZoneName};

use super::model::ReadyOfTotal;

pub(super) type ByZone = BTreeMap<Option<ZoneName>, ReadyOfTotal>;
type Snapshot = Weak<dyn Any + Send + Sync>;

#[derive(Default)]
pub(crate) struct Totals {
    endpoints: Mutex<HashMap<ClusterName, (Snapshot, ByZone)>>,
}

impl Totals {
    /// The endpoints of `cluster`, counted again only if its `snapshot` has changed. While a weak reference exists,
    /// `Arc::make_mut` moves the value to a new address without cloning it.
    pub(super) fn endpoints<T: Any + Send + Sync>(
        &self,
        cluster: &ClusterName,
        snapshot: &Arc<T>,
        count: impl FnOnce(&T) -> ByZone,
    ) -> ByZone {
        let current = Arc::downgrade(snapshot) as Snapshot;
        let cached =
            self.endpoints.lock().get(cluster).filter(|(known, _)| known.ptr_eq(&current)).map(|it| it.1.clone());
        cached.unwrap_or_else(|| {
            let sum = count(snapshot);
            self.endpoints.lock().insert(cluster.clone(), (current, sum.clone()));
            sum
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_is_counted_again() {
        let (totals, cluster, mut snapshot) = (Totals::default(), "a".parse().unwrap(), Arc::new(3));
        let count = |ready: &u64| ByZone::from([(None, ReadyOfTotal { ready: *ready, total: *ready })]);
        assert_eq!(totals.endpoints(&cluster, &snapshot, count)[&None].ready, 3);
        assert_eq!(totals.endpoints(&cluster, &snapshot, |_| unreachable!())[&None].ready, 3);
        *Arc::make_mut(&mut snapshot) = 4;
        assert_eq!(totals.endpoints(&cluster, &snapshot, count)[&None].ready, 4);
    }
}
