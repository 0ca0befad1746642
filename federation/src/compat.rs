//! Converts between [`Remote`] and its released form, which is kept only once a program has asked for it.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use portolan_topology::changes::{Selection, put};
use portolan_topology::names::ServiceId;

use crate::model::{self, Demand, Part, RemoteService};
use crate::remote_state::{Remote, RemoteCluster};
use crate::tracked;

/// Publishes the remote state in both forms.
#[derive(Default)]
pub(crate) struct RemoteSender {
    current: tracked::Sender<Remote, Part>,
    released: OnceLock<tracked::Sender<model::Remote, Part>>,
}

impl RemoteSender {
    /// See [`tracked::Sender::edit`].
    pub(crate) fn edit(&self, edit: impl FnOnce(&mut Remote) -> Selection<Part>) {
        let mut pending = None;
        self.current.edit(|remote| {
            let parts = edit(remote);
            pending = self.released.get().map(|released| (released, parts.clone()));
            parts
        });
        // A program may read the catalog while it borrows the released form, so the two are never locked together.
        if let Some((released, parts)) = pending {
            let current = self.current.snapshot();
            released.edit(|copy| {
                match parts.keys() {
                    Some(parts) => parts.iter().for_each(|part| _ = current.copy_part(part, copy)),
                    None => *copy = current.released(),
                }
                parts
            });
        }
    }

    pub(crate) fn subscribe(&self) -> tracked::Receiver<Remote, Part> {
        self.current.subscribe()
    }

    pub(crate) fn subscribe_released(&self) -> tracked::Receiver<model::Remote, Part> {
        let copy = |current: &Remote| {
            let sender = tracked::Sender::default();
            sender.edit(|copy| {
                *copy = current.released();
                Selection::all()
            });
            sender
        };
        // The borrow lasts until the copy is registered, so that no edit misses it.
        let first = || self.subscribe().read(|current, _| self.released.get_or_init(|| copy(current)));
        self.released.get().unwrap_or_else(first).subscribe()
    }
}

impl Remote {
    /// Converts the `selected` services of `released`.
    #[must_use]
    pub fn from_released(released: &model::Remote, selected: &Selection<ServiceId>) -> Self {
        let clusters = released.clusters.iter().map(|(name, it)| {
            let model::RemoteCluster { liveness, heard, complete, version, topology_hash, policy, nacked, .. } = **it;
            let services = it.services.iter().filter(|(id, _)| selected.contains(id));
            let services = services.map(|(id, service)| (id.clone(), Arc::new(service.clone()))).collect();
            let demand = it.demand.iter().filter(|((id, _), _)| selected.contains(id));
            let demand = demand.map(|(key, rate)| (key.clone(), *rate)).collect();
            let cluster = RemoteCluster {
                name: it.name.clone(),
                liveness,
                heard,
                complete,
                version,
                topology_hash,
                policy,
                services,
                demand,
                nacked,
            };
            (name.clone(), Arc::new(cluster))
        });
        let lists = released.lists.iter().filter(|((_, port), _)| selected.contains(&port.service));
        Self { clusters: clusters.collect(), lists: lists.map(|(key, list)| (key.clone(), list.clone())).collect() }
    }

    /// Copies all services into the released form.
    #[must_use]
    pub fn released(&self) -> model::Remote {
        let clusters = self.clusters.iter().map(|(name, cluster)| (name.clone(), cluster.released()));
        model::Remote { clusters: clusters.collect(), lists: self.lists.clone() }
    }

    /// Brings one part of `copy` up to date. Returns `None` if its cluster is gone.
    fn copy_part(&self, part: &Part, copy: &mut model::Remote) -> Option<()> {
        match part {
            Part::Cluster(name) => {
                let before = copy.clusters.remove(name).map(Arc::unwrap_or_clone);
                let now = self.clusters.get(name)?;
                let cluster = before.map_or_else(|| now.released(), |it| now.released_with(it.services, it.demand));
                copy.clusters.insert(name.clone(), cluster);
            }
            Part::Service(name, id) => {
                let service = self.clusters.get(name)?.services.get(id).map(|it| RemoteService::clone(it));
                put(&mut Arc::make_mut(copy.clusters.get_mut(name)?).services, id.clone(), service);
            }
            Part::Demand(name, id) => {
                let rates = crate::remote::rates(&self.clusters.get(name)?.demand, id);
                crate::remote::replace_rates(&mut Arc::make_mut(copy.clusters.get_mut(name)?).demand, id, rates);
            }
            Part::List(name, port) => {
                let key = (name.clone(), port.clone());
                put(&mut copy.lists, key.clone(), self.lists.get(&key).cloned());
            }
        }
        Some(())
    }
}

impl RemoteCluster {
    fn released(&self) -> Arc<model::RemoteCluster> {
        let services = self.services.iter().map(|(id, service)| (id.clone(), RemoteService::clone(service)));
        self.released_with(services.collect(), self.demand.clone())
    }

    fn released_with(&self, services: BTreeMap<ServiceId, RemoteService>, demand: Demand) -> Arc<model::RemoteCluster> {
        let Self { liveness, heard, complete, version, topology_hash, policy, nacked, .. } = *self;
        Arc::new(model::RemoteCluster {
            name: self.name.clone(),
            liveness,
            heard,
            complete,
            version,
            topology_hash,
            policy,
            services,
            demand,
            nacked,
        })
    }
}

#[cfg(test)]
mod tests {
    use portolan_topology::names::ClusterName;
    use portolan_topology::service::Port;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn edit_at_random(remote: &mut Remote, rng: &mut StdRng) -> Selection<Part> {
        let name = ClusterName::new(format!("c{}", rng.random_range(0..2))).unwrap();
        let id = ServiceId::new(format!("s{}", rng.random_range(0..3)), "shop").unwrap();
        let before = remote.clusters.remove(&name).map(Arc::unwrap_or_clone);
        if rng.random_bool(0.9) {
            let mut cluster = crate::remote::cluster(&name, before, &Default::default(), Default::default(), None);
            cluster.nacked = Some(rng.random());
            let ports = vec![Port { number: rng.random(), name: None }];
            let service = Arc::new(RemoteService { ports, zones: BTreeMap::new(), export: None });
            put(&mut cluster.services, id.clone(), rng.random_bool(0.7).then_some(service));
            let zone = rng.random_bool(0.5).then(|| "a".parse().unwrap());
            put(&mut cluster.demand, (id.clone(), zone), rng.random_bool(0.7).then(|| rng.random()));
            remote.clusters.insert(name.clone(), Arc::new(cluster));
        }
        Selection::from_iter([
            Part::Service(name.clone(), id.clone()),
            Part::Demand(name.clone(), id),
            Part::Cluster(name),
        ])
    }

    #[test]
    fn the_released_form_is_built_on_request_and_then_follows_every_edit() {
        let (sender, mut rng) = (RemoteSender::default(), StdRng::seed_from_u64(1));
        (0..20).for_each(|_| sender.edit(|remote| edit_at_random(remote, &mut rng)));
        assert!(sender.released.get().is_none());

        let (mut current, mut released) = (sender.subscribe(), sender.subscribe_released());
        for _ in 0..200 {
            // The two forms have the same type and field names.
            let expected = current.read(|remote, parts| format!("{remote:?} {parts:?}"));
            released.read(|remote, parts| {
                assert_eq!(format!("{remote:?} {parts:?}"), expected);
                assert_eq!(format!("{:?} {parts:?}", Remote::from_released(remote, &Selection::all())), expected);
            });
            sender.edit(|remote| edit_at_random(remote, &mut rng));
        }
    }
}
