//! Copies what one plan depends on out of the catalog, so that a reader can compute it without the lock. Pure.
//!
//! An excerpt shares nothing with the remote state that the next change would have to copy.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use portolan_federation::remote_state::{Remote, RemoteCluster};
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};

use super::Core;
use super::keys::{Key, plan_key};
use crate::catalog::call::Call;
use crate::catalog::inputs::Inputs;

impl Core {
    /// A catalog that gives the same results for `key` as this one.
    pub(in crate::catalog) fn excerpt(&self, key: impl Into<Key>, now: Duration) -> Self {
        let key: &Key = &key.into();
        let mut planner = self.planner.clone();
        let dialed = key.via.iter().map(|via| &via.dialed.service);
        planner.inputs = self.inputs_of(&Vec::from_iter(dialed.chain([&key.service])));
        // Without the policy, which `planner` has indexed already, a new catalog costs nothing.
        let empty = Self::new(Inputs { policy: None, ..planner.inputs.clone() }, HashMap::new(), self.started);
        let remembered = self.remembered.get(key).map(|it| (key.clone(), it.clone())).into_iter().collect();
        let mut excerpt = Self { planner, remembered, awaits_policy: self.awaits_policy, ..empty };
        if let Some(planned) = self.plans.get(key) {
            excerpt.plans.insert(key.clone(), planned.clone(), now);
        }
        excerpt
    }

    /// The excerpt for the plan of `call`. `None` if the name does not resolve.
    pub(in crate::catalog) fn excerpt_for(&self, call: impl Into<Call>, now: Duration) -> Option<Self> {
        let call = call.into();
        Some(self.excerpt(plan_key(&call, self.port_of(&call, now)?), now))
    }

    /// The inputs, with only `services` in the remote state.
    pub(in crate::catalog) fn inputs_of(&self, services: &[&ServiceId]) -> Inputs {
        let Inputs { topology, remote, .. } = self.inputs();
        let clusters = remote.clusters.iter().map(|(name, it)| (name.clone(), Arc::new(cluster_with(it, services))));
        let lists_of = |(cluster, service): (&ClusterName, &ServiceId)| {
            let key = |port| (cluster.clone(), ServicePort { service: service.clone(), port });
            remote.lists.range(key(u16::MIN)..=key(u16::MAX)).map(|(key, list)| (key.clone(), list.clone()))
        };
        let names = topology.clusters().map(|cluster| &cluster.name).chain(remote.clusters.keys());
        let lists = names.flat_map(|name| services.iter().map(move |service| (name, *service))).flat_map(lists_of);
        let remote = Arc::new(Remote { clusters: clusters.collect(), lists: lists.collect() });
        Inputs { remote, ..self.inputs().clone() }
    }
}

fn cluster_with(cluster: &RemoteCluster, services: &[&ServiceId]) -> RemoteCluster {
    let demand = services.iter().flat_map(|&service| {
        cluster.demand.range((service.clone(), None)..).take_while(move |((of, _), _)| of == service)
    });
    let states = services.iter().filter_map(|&service| Some((service.clone(), cluster.services.get(service)?.clone())));
    RemoteCluster {
        name: cluster.name.clone(),
        services: states.collect(),
        demand: demand.map(|(key, rate)| (key.clone(), *rate)).collect(),
        ..*cluster
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::world::{World, cluster, query, service};

    #[test]
    fn an_excerpt_has_one_service_and_gives_the_same_results() {
        let mut world = World::new();
        for name in ["a.shop", "b.shop", "c.shop"] {
            world.local(name, &[("e1", &["10.0.0.1:80"])]);
            world.remote("west-a", name, &[("w1", &["10.2.0.1:80"])]);
            let west = Arc::make_mut(&mut world.inputs.remote).clusters.get_mut(&cluster("west-a")).unwrap();
            Arc::make_mut(west).demand.insert((service(name), Some("w1".parse().unwrap())), 30.0);
        }
        let (core, now) = (&mut world.core, world.now);
        core.update(world.inputs.clone(), now);
        let _watched = core.watch(query("b.shop", "e1/east-a"), now);
        for (client, watched) in [("e1/east-a", true), ("e2/east-a", false)] {
            let query = query("b.shop", client);
            let excerpt = core.excerpt_for(query.clone(), now).unwrap();
            let explained = excerpt.explain(&query.clone().into(), now).unwrap();
            let key = plan_key(&query.clone().into(), explained.port);
            assert_eq!(explained.watched, watched);
            assert_eq!(Some(explained), core.explain(&query.clone().into(), now));
            assert_eq!(excerpt.endpoints(&query, now), core.endpoints(&query, now));
            assert_eq!(format!("{:?}", excerpt.basis(&key, now)), format!("{:?}", core.basis(&key, now)));
            let remote = &excerpt.inputs().remote;
            let west = &remote.clusters[&cluster("west-a")];
            assert_eq!((west.services.len(), west.demand.len(), remote.lists.len()), (1, 1, 1));
        }
    }
}
