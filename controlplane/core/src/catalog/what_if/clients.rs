//! What a client in each cluster would get. This decides the outcome of a service without demand, which has no flows.

use std::borrow::Cow;
use std::collections::BTreeMap;

use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::policy::Scope;
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;

use super::cases::contains;
use super::service::split;
use crate::catalog::call::can_use;
use crate::catalog::planner::Prepared;

/// Whether a client's calls find an endpoint, ordered from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Availability {
    Nothing,
    /// The calls to a canary fail, and those to its stable backend do not. A canary that is scaled to zero is in this state.
    StableOnly,
    Endpoints,
}

/// One side of a split, or a service that is in none.
#[derive(Clone, Copy)]
pub(super) struct Backend<'a> {
    pub(super) prepared: &'a Prepared,
    /// The cluster whose endpoints only its own clients can use, because it does not export them.
    pub(super) private_in: Option<&'a ClusterName>,
}

impl<'a> Backend<'a> {
    /// The localities with ready endpoints that `client` can use.
    pub(super) fn destinations(
        self,
        topology: &'a Topology,
        client: &'a Locality,
    ) -> impl Iterator<Item = &'a Locality> {
        let (view, policy) = (&self.prepared.assembled.view, &self.prepared.policy);
        let ready = view.localities.iter().filter(|(_, state)| state.endpoints.ready > 0).map(|(locality, _)| locality);
        ready.filter(move |it| {
            (it.cluster == client.cluster || self.private_in != Some(&it.cluster))
                && view.liveness_of(&it.cluster) != Liveness::Failed
                && can_use(topology, policy, client, it)
        })
    }

    /// The planner's inputs in the other clusters.
    fn exported(self) -> Cow<'a, Prepared> {
        let mut prepared = Cow::Borrowed(self.prepared);
        if let Some(cluster) = self.private_in {
            prepared.to_mut().assembled.view.localities.retain(|locality, _| locality.cluster != *cluster);
        }
        prepared
    }
}

/// What the clients of one backend get.
#[derive(Default)]
pub(super) struct Clients {
    pub(super) availability: BTreeMap<ClusterName, Availability>,
    /// Whether some client keeps calling the backend's endpoints in the drained scopes.
    pub(super) stays: bool,
}

impl Clients {
    /// For a backend that follows its own plan.
    pub(super) fn of(backend: Backend<'_>, topology: &Topology, drained: &[Scope]) -> Self {
        let mut found = Self::default();
        for client in clients(topology) {
            let mut destinations = backend.destinations(topology, &client).peekable();
            let is_served = destinations.peek().is_some();
            found.stays |= is_served && destinations.all(|it| contains(drained, it));
            let availability = if is_served { Availability::Endpoints } else { Availability::Nothing };
            found.availability.insert(client.cluster.clone(), availability);
        }
        found
    }

    /// For a canary, whose plan follows that of `stable`. Calls that the stable backend takes count in its own outcome
    /// if they stay in a drained scope.
    pub(super) fn of_canary(canary: Backend<'_>, stable: Backend<'_>, topology: &Topology, drained: &[Scope]) -> Self {
        let private_in = canary.private_in.or(stable.private_in);
        let (home, others): (Vec<_>, Vec<_>) = clients(topology).partition(|it| Some(&it.cluster) == private_in);
        let mut flows =
            vec![split(&stable.exported(), &canary.exported(), topology, others.iter().map(|it| (it, 1.0)))];
        flows.extend(home.first().map(|client| split(stable.prepared, canary.prepared, topology, [(client, 1.0)])));

        let mut found = Self { stays: false, ..Self::of(stable, topology, drained) };
        found.availability.values_mut().for_each(|it| *it = Availability::StableOnly.min(*it));
        let mut only_drained: BTreeMap<&Locality, bool> = BTreeMap::new();
        for [own, borrowed] in &flows {
            for (client, ..) in own.iter().chain(borrowed).filter(|(.., rate)| *rate > 0.0) {
                found.availability.insert(client.cluster.clone(), Availability::Endpoints);
            }
            for (client, destination, _) in own.iter().filter(|(.., rate)| *rate > 0.0) {
                *only_drained.entry(client).or_insert(true) &= contains(drained, destination);
            }
        }
        found.stays = only_drained.into_values().any(|it| it);
        found
    }

    /// The clusters whose clients get less than they did `before`.
    pub(super) fn worse_than<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a ClusterName> {
        self.availability
            .iter()
            .filter_map(|(cluster, now)| (now < before.availability.get(cluster)?).then_some(cluster))
    }
}

fn clients(topology: &Topology) -> impl Iterator<Item = Locality> {
    topology.clusters().filter_map(|cluster| topology.locality(&cluster.name, None))
}
