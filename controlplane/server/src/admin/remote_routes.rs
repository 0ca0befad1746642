//! Warns of routes that only other clusters have. A route applies to its own cluster's clients, so calls that arrive from
//! here reach all of the Service's pods, including a canary without weight.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use portolan_core::catalog::model::Inputs;
use portolan_core::tasks::changed;
use portolan_federation::exchange::Exchange;
use portolan_topology::names::ServiceId;
use portolan_topology::view::Liveness;
use tokio::sync::watch;

use super::Admin;

/// It has a record for each service whose routes lead to other services.
const TOPIC: &str = "routes";

pub(crate) async fn gossip(exchange: Exchange, mut diverted: watch::Receiver<BTreeSet<ServiceId>>) {
    loop {
        let records = diverted.borrow_and_update().iter().map(|it| (it.to_string(), Bytes::from("{}"))).collect();
        exchange.gossip(TOPIC, records);
        changed(&mut diverted).await;
    }
}

impl Admin {
    pub(super) fn remote_route_note(&self, inputs: &Inputs, service: &ServiceId) -> Option<String> {
        let (records, key) = (self.federation.exchange().records().borrow().clone(), service.to_string());
        let routing = records.topic(TOPIC).filter(|(_, services)| services.contains_key(&key));
        let routing = routing.filter_map(|(name, _)| inputs.remote.clusters.get(name));
        let serving = routing.filter(|it| it.liveness != Liveness::Failed && it.services.contains_key(service));
        let clusters = Vec::from_iter(serving.map(|it| it.name.as_str())).join(", ");
        (!clusters.is_empty() && self.xds.services().routes(service).is_none()).then(|| {
            format!(
                "calls from {} ignore its routes in {clusters}, and reach any of its pods there; add the routes here too",
                self.cluster
            )
        })
    }

    /// The notes of the services that this cluster has or calls.
    pub(super) fn remote_route_notes(&self, inputs: &Inputs) -> BTreeMap<ServiceId, String> {
        let (records, watched) = (self.federation.exchange().records().borrow().clone(), self.catalog.watched());
        let routed = records.topic(TOPIC).flat_map(|(_, services)| services.keys()).filter_map(|key| key.parse().ok());
        let used =
            BTreeSet::from_iter(routed.filter(|it| inputs.local.services.contains_key(it) || watched.contains(it)));
        used.into_iter()
            .filter_map(|service| self.remote_route_note(inputs, &service).map(|it| (service, it)))
            .collect()
    }
}
