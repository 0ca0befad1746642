//! The served endpoints of one locality. They refer to the list of the source or of a peer, unless planning changed them. Pure.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use portolan_federation::model::RemoteList;
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::service::{Endpoint, EndpointsByZone, LocalService};

use super::inputs::Inputs;

/// Clones share the list.
#[derive(Clone)]
pub struct Endpoints(Owner);

/// The numbers are positions among the owner's zones.
#[derive(Clone)]
enum Owner {
    Own(Arc<Vec<Endpoint>>),
    Local { service: Arc<LocalService>, port: u16, zone: u32 },
    Remote { list: Arc<RemoteList>, zone: u32 },
}

impl Endpoints {
    /// Refers to an equal list that `inputs` have of `service` in `cluster`, or else copies `wanted`.
    pub(super) fn of(wanted: &[Endpoint], inputs: &Inputs, cluster: &ClusterName, service: &ServiceId) -> Self {
        let position = |zones: &EndpointsByZone| zones.values().position(|it| it == wanted)?.try_into().ok();
        let owner = if *cluster == inputs.cluster {
            inputs.local.services.get(service).and_then(|service| {
                let (port, zone) = service.endpoints.iter().find_map(|(port, it)| Some((*port, position(it)?)))?;
                Some(Owner::Local { service: service.clone(), port, zone })
            })
        } else {
            let key = |port| (cluster.clone(), ServicePort { service: service.clone(), port });
            let mut lists = inputs.remote.lists.range(key(u16::MIN)..=key(u16::MAX));
            lists.find_map(|(_, list)| Some(Owner::Remote { zone: position(&list.endpoints)?, list: list.clone() }))
        };
        Self(owner.unwrap_or_else(|| Owner::Own(Arc::new(wanted.to_vec()))))
    }
}

impl From<Arc<Vec<Endpoint>>> for Endpoints {
    fn from(endpoints: Arc<Vec<Endpoint>>) -> Self {
        Self(Owner::Own(endpoints))
    }
}

impl Deref for Endpoints {
    type Target = Vec<Endpoint>;

    fn deref(&self) -> &Vec<Endpoint> {
        let (zones, zone) = match &self.0 {
            Owner::Own(endpoints) => return endpoints,
            Owner::Local { service, port, zone } => (&service.endpoints[port], zone),
            Owner::Remote { list, zone } => (&list.endpoints, zone),
        };
        zones.values().nth(*zone as usize).expect("the owner is immutable")
    }
}

impl PartialEq for Endpoints {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(&**self, &**other) || **self == **other
    }
}

impl Eq for Endpoints {}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
