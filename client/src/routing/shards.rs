//! Shard routing: a request that names a shard of the service's data goes to the endpoints that hold that shard.
//!
//! Each shard is a separate cluster with the same localities, restricted to the shard's endpoints. It starts on the
//! first request that names it, so that a client connects only for the shards it uses. A request with no shard or an
//! unknown one goes to any endpoint, as with Envoy.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use tokio::runtime::Handle;
use xxhash_rust::xxh64::xxh64;

use super::cluster::{Cluster, Parts};
use crate::xds::matching::RequestHead;
use crate::xds::model::{Assignment, HASH_KEY};

/// The request header that names the shard.
const HEADER: &str = "portolan-shard";

/// What a shard's locality weights are multiplied by.
const FINER: u64 = 100;

type Started<T> = BTreeMap<Arc<str>, Arc<Cluster<T>>>;

pub(super) struct Shards<T> {
    /// The parent cluster's assignment. Requests read it without a lock.
    assignment: ArcSwap<Assignment>,
    started: ArcSwap<Started<T>>,
    /// Held while `assignment` or `started` is updated.
    changing: Mutex<()>,
    parts: Arc<Parts<T>>,
    runtime: Handle,
}

impl<T> fmt::Debug for Shards<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.started.load().keys()).finish()
    }
}

impl<T> Shards<T> {
    /// Requires a tokio runtime.
    pub(super) fn new(assignment: Arc<Assignment>, parts: Arc<Parts<T>>) -> Self {
        Self {
            assignment: ArcSwap::new(assignment),
            started: ArcSwap::default(),
            changing: Mutex::default(),
            parts,
            runtime: Handle::current(),
        }
    }

    pub(super) fn started(&self) -> Vec<Arc<Cluster<T>>> {
        self.started.load().values().cloned().collect()
    }

    fn change(&self) -> MutexGuard<'_, ()> {
        // A panic cannot leave the guarded state inconsistent, so poisoning is ignored.
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Default + Send + Sync + 'static> Shards<T> {
    /// Returns the cluster of the request's shard, or `None` if the request names no existing shard.
    #[inline]
    pub(super) fn of(&self, request: &impl RequestHead) -> Option<Arc<Cluster<T>>> {
        let assignment = self.assignment.load();
        if assignment.shards.is_empty() {
            return None;
        }
        let name = request.header(HEADER)?;
        let (name, _) = assignment.shards.get_key_value(&*name)?;
        self.started.load().get(name).cloned().or_else(|| self.start(name))
    }

    /// Applies the parent cluster's new assignment, and releases shards that no longer have endpoints.
    pub(super) fn assign(&self, assignment: &Arc<Assignment>) {
        let _change = self.change();
        self.assignment.store(Arc::clone(assignment));
        let mut started = Started::clone(&self.started.load());
        started.retain(|name, cluster| {
            let part = part(assignment, name);
            part.iter().for_each(|part| cluster.assign(part, &self.parts));
            part.is_some()
        });
        self.started.store(Arc::new(started));
    }

    fn start(&self, name: &Arc<str>) -> Option<Arc<Cluster<T>>> {
        let _change = self.change();
        if let Some(meanwhile) = self.started.load().get(name) {
            return Some(Arc::clone(meanwhile));
        }
        let assignment = self.assignment.load_full();
        let part = part(&assignment, name)?;
        let _runtime = self.runtime.enter();
        let title = format!("{}, shard {name}", assignment.cluster).into();
        let cluster = Arc::new(Cluster::start(title, part, &self.parts, xxh64(name.as_bytes(), 0)));
        let mut started = Started::clone(&self.started.load());
        started.insert(Arc::clone(name), Arc::clone(&cluster));
        self.started.store(Arc::new(started));
        Some(cluster)
    }
}

/// Restricts an assignment to a shard, if it exists. Scales each locality's weight by the fraction of endpoints kept.
fn part(assignment: &Assignment, shard: &str) -> Option<Arc<Assignment>> {
    let endpoints = assignment.shards.get(shard)?;
    let mut part = assignment.clone();
    part.shards.retain(|name, _| name.starts_with(HASH_KEY));
    for locality in part.priorities.iter_mut().flatten() {
        let all = locality.endpoints.len().max(1) as u64;
        locality.endpoints.retain(|endpoint| endpoints.contains(&endpoint.address));
        // Scale up so that small weights do not all round to 1. Shares use floating point, so no sum can overflow.
        let weight = u64::from(locality.weight) * FINER * locality.endpoints.len() as u64 / all;
        locality.weight = u32::try_from(weight).unwrap_or(u32::MAX).max(1);
    }
    Some(Arc::new(part))
}
