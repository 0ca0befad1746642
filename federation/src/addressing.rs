//! The IP families and hostnames of services. The released service types cannot hold them, so they travel beside those.
//!
//! A dual-stack Pod is one endpoint, which is counted in its Service's first family. A cluster that lacks that family is
//! sent the list in the second one instead, so no list has a Pod twice.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use portolan_topology::changes::{Selection, put};
use portolan_topology::names::{ClusterName, ServiceId, ServicePort, ZoneName};
use portolan_topology::service::{EndpointsByZone, LocalService};

use crate::tracked;

/// An IP address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// Parses the Kubernetes name of a family.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::V4, Self::V6].into_iter().find(|family| family.name() == name)
    }

    /// The family of `address`.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }
}

/// A Service's `ipFamilies`, in order.
pub type Families = [Option<Family>; 2];

/// The addresses of the endpoints that have a hostname.
pub type Hosts = Arc<[(Box<str>, IpAddr)]>;

/// The hostnames in other clusters' endpoint lists.
pub type RemoteHosts = BTreeMap<(ClusterName, ServicePort), Hosts>;

/// The addressing of one local service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceAddressing {
    /// Its families, if the source sets them.
    pub families: Families,
    /// Its hostnames.
    pub hosts: Hosts,
    /// The service in its second family, if it has endpoints in it.
    pub second: Option<Arc<LocalService>>,
}

/// The addressing of all local services.
#[derive(Debug, Clone, Default)]
pub struct Addressing {
    /// Whether the source has been read completely.
    pub(crate) synced: bool,
    pub(crate) services: BTreeMap<ServiceId, ServiceAddressing>,
    /// How many services have each family.
    counts: [usize; 2],
}

/// [`Addressing`], with the services that have changed.
pub type Changes = tracked::Receiver<Addressing, ServiceId>;

/// The addressing of a source that has none.
#[must_use]
pub fn unknown() -> Changes {
    tracked::Sender::default().subscribe()
}

impl Addressing {
    /// Applies `changes`, in which a deleted service has the default value. Returns the affected services.
    pub fn update(&mut self, synced: bool, changes: BTreeMap<ServiceId, ServiceAddressing>) -> Selection<ServiceId> {
        let before = (std::mem::replace(&mut self.synced, synced), self.cluster_family());
        let (mut changed, none) = (Selection::default(), ServiceAddressing::default());
        for (id, now) in changes {
            let old = self.services.get(&id).unwrap_or(&none);
            if *old != now {
                old.families.iter().flatten().for_each(|family| self.counts[*family as usize] -= 1);
                now.families.iter().flatten().for_each(|family| self.counts[*family as usize] += 1);
                put(&mut self.services, id.clone(), Some(now).filter(|now| *now != none));
                changed.insert(id);
            }
        }
        if before == (synced, self.cluster_family()) { changed } else { Selection::all() }
    }

    /// The only family in which this cluster calls `service`: that of its own Service, or else that of all its Services.
    pub(crate) fn only_family(&self, service: &ServiceId) -> Option<Family> {
        match self.services.get(service).map(|service| service.families) {
            Some([Some(first), second]) => second.is_none().then_some(first),
            _ => self.cluster_family(),
        }
    }

    fn cluster_family(&self) -> Option<Family> {
        match self.counts.map(|count| count > 0) {
            [true, false] => Some(Family::V4),
            [false, true] => Some(Family::V6),
            _ => None,
        }
    }
}

/// Release 0.1.0 rejects a whole endpoint list if one of its zones is not a DNS label, so zones are sent as DNS labels.
#[must_use]
pub fn with_dns_label_zones(service: &Arc<LocalService>) -> Arc<LocalService> {
    let mut zones = service.endpoints.values().flat_map(|zones| zones.iter().filter_map(|(zone, _)| zone.as_ref()));
    if zones.all(ZoneName::is_dns_label) {
        return service.clone();
    }
    let renamed = |zones: &EndpointsByZone| -> EndpointsByZone {
        zones.iter().map(|(zone, endpoints)| (zone.as_ref().map(ZoneName::to_dns_label), endpoints.clone())).collect()
    };
    let endpoints = service.endpoints.iter().map(|(port, zones)| (*port, renamed(zones))).collect();
    Arc::new(LocalService { endpoints, ..LocalService::clone(service) })
}

#[cfg(test)]
mod tests {
    use super::Family::{V4, V6};
    use super::*;

    #[test]
    fn a_service_is_called_in_its_own_family_or_else_in_the_clusters() {
        let mut addressing = Addressing::default();
        let [a, b, remote] = ["a.shop", "b.shop", "remote.shop"].map(|id| id.parse::<ServiceId>().unwrap());
        let mut set = |id: &ServiceId, families| {
            let service = ServiceAddressing { families, ..ServiceAddressing::default() };
            let changed = addressing.update(true, [(id.clone(), service)].into());
            ([&a, &b, &remote].map(|id| addressing.only_family(id)), changed.contains(&remote))
        };
        assert_eq!(set(&a, [Some(V4), None]), ([Some(V4); 3], true));
        assert_eq!(set(&b, [Some(V6), Some(V4)]), ([Some(V4), None, None], true));
        assert_eq!(set(&b, [Some(V6), None]), ([Some(V4), Some(V6), None], false));
        assert_eq!(set(&a, [None; 2]), ([Some(V6); 3], true));
    }
}
