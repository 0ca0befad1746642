//! The gateway resource cache: each gateway's current resources, and the watchers to notify when they change.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use portolan_core::gateway::objects::ObjectName;
use portolan_topology::names::ClusterName;

use super::GatewayResources;
use crate::resources::cache::unserved::Unserved;

/// Receives a gateway's resources. It is called from the task that made the change, so it must not block.
pub trait GatewayWatcher: Send + Sync + 'static {
    /// Reports the gateway's new resources.
    fn gateway_changed(&self, resources: Arc<GatewayResources>);
}

/// The resources of each gateway. `None` means that they are unknown, so its Envoys keep what they have.
pub type ServedGateways = BTreeMap<ObjectName, Option<Arc<GatewayResources>>>;

/// A gateway that is not in `all` is known to have no resources.
fn resources_of(all: &ServedGateways, gateway: &ObjectName) -> Option<Arc<GatewayResources>> {
    all.get(gateway).cloned().unwrap_or_else(|| Some(Arc::default()))
}

/// The gateways' resources.
#[derive(Default)]
pub struct GatewayBook {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until the set of gateways is known.
    current: Option<ServedGateways>,
    watchers: HashMap<ObjectName, HashMap<u64, Arc<dyn GatewayWatcher>>>,
    last: u64,
    encodes: u64,
}

/// A subscription. Its watcher is notified until it is dropped.
pub struct GatewayWatch {
    book: Arc<GatewayBook>,
    gateway: ObjectName,
    number: u64,
}

impl GatewayBook {
    /// Returns the resources of `gateway`: empty if it does not exist, or `None` if they are not known yet. Notifies
    /// `watcher` of changes until the [`GatewayWatch`] is dropped.
    pub fn watch(
        self: &Arc<Self>,
        gateway: &ObjectName,
        watcher: &Arc<dyn GatewayWatcher>,
    ) -> (Option<Arc<GatewayResources>>, GatewayWatch) {
        let mut state = self.state.lock();
        state.last += 1;
        let number = state.last;
        state.watchers.entry(gateway.clone()).or_default().insert(number, watcher.clone());
        let now = state.current.as_ref().and_then(|current| resources_of(current, gateway));
        (now, GatewayWatch { book: self.clone(), gateway: gateway.clone(), number })
    }

    /// `None` until the set of gateways is known.
    #[doc(hidden)]
    #[must_use]
    pub fn all(&self) -> Option<ServedGateways> {
        self.state.lock().current.clone()
    }

    /// The gateways that have Envoys here, and are known not to exist.
    #[doc(hidden)]
    #[must_use]
    pub fn missing(&self) -> Vec<ObjectName> {
        let state = self.state.lock();
        let is_missing = |name: &&ObjectName| state.current.as_ref().is_some_and(|all| !all.contains_key(*name));
        state.watchers.keys().filter(is_missing).cloned().collect()
    }

    /// The backends for which the Envoys here, in `cluster`, get no routes yet.
    #[doc(hidden)]
    pub fn unserved(&self, cluster: &ClusterName) -> Vec<Unserved> {
        let state = self.state.lock();
        let watched = state.watchers.keys().filter_map(|name| state.current.as_ref()?.get(name)?.as_ref());
        watched.flat_map(|it| &it.awaited).map(|backend| Unserved::unanswered(backend, cluster.clone())).collect()
    }

    /// How many resources were encoded since the start.
    #[must_use]
    pub fn encodes(&self) -> u64 {
        self.state.lock().encodes
    }

    /// Replaces the resources of all gateways, and notifies the watchers of those that changed.
    pub fn replace(&self, now: ServedGateways) {
        let mut news = Vec::new();
        {
            let mut state = self.state.lock();
            let before = state.current.replace(now);
            let State { current: Some(now), watchers, encodes, .. } = &mut *state else { return };
            for (gateway, resources) in &*now {
                let Some(resources) = resources else { continue };
                // Resources that were not rebuilt keep their allocation.
                let old = before.as_ref().and_then(|before| before.get(gateway)?.as_ref());
                if old.is_none_or(|old| !Arc::ptr_eq(old, resources)) {
                    *encodes += resources.encodes();
                }
            }
            for (gateway, watchers) in &*watchers {
                let Some(resources) = resources_of(now, gateway) else { continue };
                let old = before.as_ref().and_then(|before| resources_of(before, gateway));
                if old.as_ref() != Some(&resources) {
                    news.extend(watchers.values().map(|watcher| (watcher.clone(), resources.clone())));
                }
            }
        }
        // Notify outside the lock. The same task makes the next change, so order is preserved.
        for (watcher, resources) in news {
            watcher.gateway_changed(resources);
        }
    }
}

impl Drop for GatewayWatch {
    fn drop(&mut self) {
        let mut state = self.book.state.lock();
        if let Some(watchers) = state.watchers.get_mut(&self.gateway) {
            watchers.remove(&self.number);
            if watchers.is_empty() {
                state.watchers.remove(&self.gateway);
            }
        }
    }
}

impl std::fmt::Debug for GatewayBook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GatewayBook").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for GatewayWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GatewayWatch").field("gateway", &self.gateway).finish_non_exhaustive()
    }
}
