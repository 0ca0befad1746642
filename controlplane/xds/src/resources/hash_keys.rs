//! The keys that identify endpoints under hashing in place of their addresses (gRFC A76). Pure.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use portolan_core::catalog::details::Details;
use portolan_core::catalog::model::ServedService;
use portolan_topology::names::ClusterName;
use portolan_topology::service::Health;

pub(super) type HashKeys = BTreeMap<SocketAddr, String>;

/// `HOSTNAME.CLUSTER` for each ready endpoint with a hostname, because one ring can span clusters. Endpoints that share
/// a hostname get no key, or one of them would take the calls of all.
pub(super) fn of(service: &ServedService, details: impl Fn(&ClusterName) -> Arc<Details>) -> HashKeys {
    let mut owners: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
    for (locality, endpoints) in service.endpoints.iter() {
        let details = details(&locality.cluster);
        let hosts = details.services.get(&service.plan.service).into_iter().flat_map(|it| &it.hosts);
        let hosts: HashMap<IpAddr, &str> = hosts.map(|(name, ip)| (*ip, &**name)).collect();
        for endpoint in endpoints.iter().filter(|it| it.health == Health::Ready) {
            if let Some(host) = hosts.get(&endpoint.address.ip()) {
                owners.entry(format!("{host}.{}", locality.cluster)).or_default().push(endpoint.address);
            }
        }
    }
    owners.into_iter().filter(|(_, owners)| owners.len() == 1).map(|(key, owners)| (owners[0], key)).collect()
}
