//! Decides when the clients of other networks should replace their tunnels to a service: after one of its pods has stopped
//! taking new calls. A direct client would then leave that pod too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::HealthStatus;
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use portolan_core::networks::parse_port;
use portolan_topology::names::{Locality, ServicePort};
use prost::Message;
use tokio::time::{Instant, sleep_until};

use super::watched_routes::Signal;
use crate::resources::cache::{ResourceCache, Wanted, Watch, Watcher};
use crate::resources::class::ClientClass::Envoy;
use crate::resources::name::CLUSTER_SUFFIX;
use crate::resources::{Kind, Lookup};

/// The shortest time between two switches of a port. Clients must have followed one before the next switches them back.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Tunnels {
    signal: Arc<Signal>,
    watches: Vec<Watch>,
    /// By assignment, the encoded pods to which its tunnels may lead.
    used: BTreeMap<Arc<str>, BTreeSet<Vec<u8>>>,
    /// The end of each port's pause.
    paused: BTreeMap<ServicePort, Instant>,
}

impl Tunnels {
    /// Waits until [`Tunnels::update`] may switch a port.
    pub async fn changed(&self) {
        let resumed = self.paused.values().min();
        tokio::select! {
            () = self.signal.0.notified() => {}
            () = sleep_until(resumed.copied().unwrap_or_else(Instant::now)), if resumed.is_some() => {}
        }
    }

    /// Watches the `assignments` that have open tunnels, as `client` gets them. Returns the ports to switch now.
    pub fn update(
        &mut self,
        cache: &ResourceCache,
        client: &Locality,
        assignments: BTreeSet<&String>,
    ) -> BTreeSet<ServicePort> {
        let (watcher, now): (Arc<dyn Watcher>, _) = (self.signal.clone(), Instant::now());
        let (_kept_until_replaced, mut before) = (std::mem::take(&mut self.watches), std::mem::take(&mut self.used));
        self.paused.retain(|_, until| now < *until);
        let mut switched = BTreeSet::new();
        for name in assignments.into_iter().map(|name| Arc::<str>::from(&**name)) {
            let (lookup, watch) = cache.watch(Wanted { kind: Kind::Eds, name: &name, client, class: Envoy }, &watcher);
            self.watches.extend(watch);
            let port = name.split('@').next().and_then(|it| parse_port(&it.replace(CLUSTER_SUFFIX, "")));
            let (Lookup::Present(encoded), Some(port)) = (lookup, port) else { continue };
            let (mut listed, mut serving) = (BTreeSet::new(), BTreeSet::new());
            for locality in ClusterLoadAssignment::decode(encoded.bytes().clone()).unwrap_or_default().endpoints {
                for endpoint in &locality.lb_endpoints {
                    let mut pod = Vec::new();
                    endpoint.host_identifier.iter().for_each(|it| it.encode(&mut pod));
                    let serves = locality.priority == 0 && endpoint.health_status() == HealthStatus::Healthy;
                    serving.extend(serves.then(|| pod.clone()));
                    listed.insert(pod);
                }
            }
            // A tunnel is reported a moment after it opens, and its pod may have stopped since.
            let mut used = before.remove(&name).unwrap_or(listed);
            if !used.is_subset(&serving) && !serving.is_empty() && !self.paused.contains_key(&port) {
                switched.insert(port);
                used.clear();
            }
            used.extend(serving);
            self.used.insert(name, used);
        }
        self.paused.extend(switched.iter().map(|port| (port.clone(), now + PAUSE)));
        switched
    }
}
