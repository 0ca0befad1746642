//! Counts the endpoints of one port in another cluster. Pure.
//!
//! Gossip has one count for each zone of a service, but a port may exist on only some pods. If a service has several ports,
//! the port's endpoint list therefore decides. The gossiped counts are an upper bound for the first port. They are not for the
//! others, because releases before 0.1.2 count only the first.

use std::borrow::Cow;
use std::collections::BTreeMap;

use portolan_federation::model::{Fact, RemoteList, RemoteService};
use portolan_topology::names::{ClusterName, ServiceId, ServicePort, ZoneName};
use portolan_topology::service::{EndpointCounts, Health};

use crate::catalog::inputs::Inputs;

/// A port that another cluster's service has.
pub(in crate::catalog) struct RemotePort<'a> {
    service: &'a RemoteService,
    first: u16,
    number: u16,
    /// The complete lists of this port and of the first one, if they are here and the service has several ports.
    list: Option<&'a RemoteList>,
    first_list: Option<&'a RemoteList>,
}

impl<'a> RemotePort<'a> {
    pub(in crate::catalog) fn find(
        inputs: &'a Inputs,
        cluster: &ClusterName,
        id: &ServiceId,
        number: u16,
    ) -> Option<Self> {
        let service = inputs.remote.clusters.get(cluster)?.services.get(id)?;
        super::numbered(&service.ports, number)?;
        let first = service.ports.first()?.number;
        let list = |port| {
            let key =
                (service.ports.len() > 1).then(|| (cluster.clone(), ServicePort { service: id.clone(), port }))?;
            inputs.remote.lists.get(&key).map(AsRef::as_ref).filter(|list| list.synced)
        };
        Some(Self { service, first, number, list: list(number), first_list: list(first) })
    }

    /// The port's counts and capacity in each zone.
    pub(in crate::catalog) fn zones(&self) -> Cow<'a, BTreeMap<Option<ZoneName>, Fact>> {
        let Some(list) = self.list else { return Cow::Borrowed(&self.service.zones) };
        let zones = list.endpoints.iter().filter_map(|(zone, endpoints)| {
            let mut listed = EndpointCounts::of(endpoints);
            let removed = list.last_resort.iter().filter(|(of, _)| of == zone).count();
            listed.total = listed.total.checked_sub(u32::try_from(removed).ok()?).filter(|total| *total > 0)?;
            let gossiped = self.service.zones.get(zone);
            let bound = gossiped.filter(|_| self.number == self.first || self.is_loss_unlisted(zone));
            let endpoints = bound.map_or(listed, |gossip| fewer(gossip.endpoints, listed));
            let capacity = gossiped.filter(|gossip| gossip.endpoints.ready_weight > 0).and_then(|gossip| {
                Some(gossip.capacity? * endpoints.ready_weight as f64 / gossip.endpoints.ready_weight as f64)
            });
            Some((
                zone.clone(),
                Fact { endpoints, capacity, recovering: gossiped.and_then(|gossip| gossip.recovering) },
            ))
        });
        Cow::Owned(zones.collect())
    }

    /// Whether gossip says that `zone` has lost all endpoints, and the first port's list does not show that yet. The lists
    /// are then out of date, and the loss is assumed for every port.
    fn is_loss_unlisted(&self, zone: &Option<ZoneName>) -> bool {
        self.is_lost(zone) && self.first_list.is_none_or(|list| has_ready(list, zone))
    }

    fn is_lost(&self, zone: &Option<ZoneName>) -> bool {
        self.service.zones.get(zone).is_some_and(|gossip| gossip.endpoints.total > 0 && gossip.endpoints.ready == 0)
    }

    /// The first port, if its list is needed to determine whether a gossiped loss affects this port.
    pub(in crate::catalog) fn also_needs(&self) -> Option<u16> {
        let list = self.list.filter(|_| self.number != self.first)?;
        self.service.zones.keys().any(|zone| self.is_lost(zone) && has_ready(list, zone)).then_some(self.first)
    }

    /// Whether the port may have ready endpoints that neither gossip nor a list shows.
    pub(in crate::catalog) fn is_unknown(&self) -> bool {
        self.list.is_none() && self.needs_list()
    }

    /// Whether the list is needed even if no plan uses the cluster, because gossip alone may be wrong about whether the
    /// port has a ready endpoint.
    pub(in crate::catalog) fn needs_list(&self) -> bool {
        if self.service.zones.values().any(|gossip| gossip.endpoints.ready > 0) {
            self.list.is_some_and(|list| !list.endpoints.iter().any(|(zone, _)| has_ready(list, zone)))
        } else {
            self.number != self.first
        }
    }
}

fn has_ready(list: &RemoteList, zone: &Option<ZoneName>) -> bool {
    list.endpoints.get(zone).into_iter().flatten().any(|endpoint| endpoint.health == Health::Ready)
}

/// Gossip and lists arrive separately, so use the counts with fewer ready endpoints: gossip reports a failure first,
/// and an endpoint cannot be served before it is listed. Endpoints that are listed only as a last resort are not
/// gossiped, and must not lower the locality's ready ratio.
pub(in crate::catalog) fn fewer(gossiped: EndpointCounts, listed: EndpointCounts) -> EndpointCounts {
    let fewer = if gossiped.ready < listed.ready { gossiped } else { listed };
    EndpointCounts { total: gossiped.total.min(listed.total).max(fewer.ready), ..fewer }
}
