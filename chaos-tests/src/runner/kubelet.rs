//! Simulates the kubelet and the EndpointSlice controller: keeps each cluster's manifests in sync with its backends.
//!
//! A killed backend becomes unready after a delay. The manifests of a cluster whose control plane was killed are
//! frozen.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_topology::names::{ClusterName, ServiceId};

use super::manifests::{self, Pod, Readiness};
use super::portolan::RunPaths;
use super::site::Site;
use crate::scenario::{Change, Experiment, Route};

/// A shared handle.
#[derive(Debug, Clone)]
pub(super) struct Kubelet {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    site: Arc<Site>,
    paths: RunPaths,
    scenario: Arc<Experiment>,
    /// Backends that are unready because a fault fails their readiness probes.
    failing: Vec<usize>,
    /// Backends that are not listed before their service scales up, and those that are starting after that.
    unlisted: Vec<usize>,
    starting: Vec<usize>,
    /// By backend; `None`: its pod is gone.
    readiness: Vec<Option<Readiness>>,
    /// By backend: whether its process runs.
    running: Vec<bool>,
    /// The manifest of each service's current route.
    routes: BTreeMap<ServiceId, String>,
    /// The files last written for each cluster.
    written: BTreeMap<ClusterName, BTreeMap<String, String>>,
    /// Clusters whose manifests are not updated.
    frozen: Vec<ClusterName>,
}

impl Kubelet {
    /// All backends ready, nothing written yet.
    #[must_use]
    pub(super) fn new(site: Arc<Site>, paths: RunPaths, scenario: Arc<Experiment>) -> Self {
        let backends = site.backends.len();
        let state = State {
            unlisted: added_later(&site, &scenario),
            starting: Vec::new(),
            routes: scenario.routes.iter().map(|route| (route.service.clone(), route.manifest.clone())).collect(),
            site,
            paths,
            scenario,
            failing: Vec::new(),
            readiness: vec![Some(Readiness::Ready); backends],
            running: vec![true; backends],
            written: BTreeMap::new(),
            frozen: Vec::new(),
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Writes the manifests that have changed.
    pub(super) fn write(&self) -> io::Result<()> {
        self.state.lock().write()
    }

    /// Sets the readiness of `backends`; `None` removes their pods.
    pub(super) fn set(&self, backends: &[usize], readiness: Option<Readiness>) -> io::Result<()> {
        let mut state = self.state.lock();
        for backend in backends {
            state.readiness[*backend] = readiness;
        }
        state.write()
    }

    /// Creates or replaces a route in each cluster that has its service.
    pub(super) fn route(&self, route: &Route) -> io::Result<()> {
        let mut state = self.state.lock();
        state.routes.insert(route.service.clone(), route.manifest.clone());
        state.write()
    }

    /// Sets which backends fail their readiness probes.
    pub(super) fn fail_probes(&self, backends: Vec<usize>) -> io::Result<()> {
        let mut state = self.state.lock();
        state.failing = backends;
        state.write()
    }

    /// Marks killed backends unready after `detect`, unless they have restarted by then.
    pub(super) fn died(&self, backends: Vec<usize>, detect: Duration) {
        let mut state = self.state.lock();
        for backend in &backends {
            state.running[*backend] = false;
        }
        drop(state);
        let this = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(detect).await;
            let dead: Vec<usize> = {
                let state = this.state.lock();
                backends.into_iter().filter(|backend| !state.running[*backend] && state.tended(*backend)).collect()
            };
            if let Err(error) = this.set(&dead, Some(Readiness::Unready)) {
                tracing::error!(%error, "cannot write manifests");
            }
        });
    }

    /// Lists the unlisted backends of `service`, as unready until `ready_after` has passed. Returns their number.
    pub(super) fn scale_up(&self, service: &ServiceId, ready_after: Duration) -> io::Result<usize> {
        let mut state = self.state.lock();
        let site = state.site.clone();
        let added: Vec<_> = state.unlisted.extract_if(.., |it| site.backends[*it].service == *service).collect();
        state.starting.extend(&added);
        let (count, this) = (added.len(), self.clone());
        tokio::spawn(async move {
            tokio::time::sleep(ready_after).await;
            let mut state = this.state.lock();
            state.starting.retain(|backend| !added.contains(backend));
            if let Err(error) = state.write() {
                tracing::error!(%error, "cannot write manifests");
            }
        });
        state.write().map(|()| count)
    }

    /// Marks `backends` as running and ready.
    pub(super) fn returned(&self, backends: &[usize]) -> io::Result<()> {
        let mut state = self.state.lock();
        for backend in backends {
            state.running[*backend] = true;
            state.readiness[*backend] = Some(Readiness::Ready);
        }
        state.write()
    }

    /// Stops or resumes updates to a cluster's manifests.
    pub(super) fn freeze(&self, cluster: &ClusterName, frozen: bool) -> io::Result<()> {
        let mut state = self.state.lock();
        state.frozen.retain(|name| name != cluster);
        if frozen {
            state.frozen.push(cluster.clone());
        }
        state.write()
    }
}

/// The backends that the scenario's `scaleUp` steps add.
fn added_later(site: &Site, scenario: &Experiment) -> Vec<usize> {
    let mut added = Vec::new();
    for step in &scenario.steps {
        let Change::ScaleUp { service, scope, from, .. } = &step.action else { continue };
        let mut zones: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (index, backend) in site.backends.iter().enumerate().filter(|(_, it)| it.service == *service) {
            zones.entry(&backend.locality).or_default().push(index);
        }
        zones.retain(|zone, _| scope.as_ref().is_none_or(|scope| scope.contains(zone)));
        added.extend(zones.into_values().flat_map(|backends| backends.into_iter().skip(usize::from(*from))));
    }
    added
}

impl State {
    fn tended(&self, backend: usize) -> bool {
        !self.frozen.contains(&self.site.backends[backend].locality.cluster)
    }

    fn write(&mut self) -> io::Result<()> {
        let mut clusters: BTreeMap<&ClusterName, BTreeMap<&ServiceId, Vec<Pod>>> = BTreeMap::new();
        for plane in &self.site.control_planes {
            clusters.entry(&plane.cluster).or_default();
        }
        for (index, (backend, readiness)) in self.site.backends.iter().zip(&self.readiness).enumerate() {
            let unready = self.failing.contains(&index) || self.starting.contains(&index);
            let readiness = readiness.filter(|_| !self.unlisted.contains(&index));
            let readiness = readiness.map(|own| if unready { Readiness::Unready } else { own });
            let pods = clusters.entry(&backend.locality.cluster).or_default().entry(&backend.service).or_default();
            if let (Some(readiness), Some(zone)) = (readiness, &backend.locality.zone) {
                pods.push(Pod { name: backend.name.clone(), address: backend.address, zone: zone.clone(), readiness });
            }
        }
        for (cluster, services) in clusters.into_iter().filter(|(cluster, _)| !self.frozen.contains(cluster)) {
            let mut files = BTreeMap::new();
            let plane = self.site.control_planes.iter().find(|plane| plane.cluster == *cluster);
            for service in &self.scenario.services {
                let owners = std::iter::once(&service.id).chain(&service.pods_of);
                let selected: Vec<&Vec<Pod>> = owners.filter_map(|owner| services.get(owner)).collect();
                if selected.is_empty() {
                    continue;
                }
                let pods: Vec<Pod> = selected.into_iter().flatten().cloned().collect();
                let capacity = self.scenario.capacity(&service.id);
                let declared = capacity
                    .zip(plane)
                    .filter(|(it, plane)| it.declared_in.iter().any(|scope| scope.contains(&plane.locality)));
                let declared = declared.map(|(capacity, _)| capacity.calls_per_second);
                files.extend(manifests::with_capacity(&service.id, service.port, declared, &pods));
                let route = self.routes.get(&service.id);
                files.extend(route.map(|route| (format!("{}.route.yaml", service.id), route.clone())));
            }
            let written = self.written.entry(cluster.clone()).or_default();
            manifests::write(&self.paths.manifests(cluster), files, written)?;
        }
        Ok(())
    }
}
