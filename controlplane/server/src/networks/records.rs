//! The gossip records of a cluster's gateways: one for each admitted service, with its ports, and a summary. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_core::networks::Gateways;
use portolan_federation::exchange::Entries;
use portolan_topology::names::{ServiceId, ServicePort};
use serde_json::json;

pub(super) const TOPIC: &str = "gateways";
/// It sorts after every service, so other clusters have the services before it tells them to use no others.
const SUMMARY: &str = "~summary";

pub(super) fn encode(gateways: &Gateways) -> Entries {
    let mut services: BTreeMap<&ServiceId, Vec<u16>> = BTreeMap::new();
    gateways.admitted.iter().for_each(|it| services.entry(&it.service).or_default().push(it.port));
    let records = services.into_iter().map(|(service, ports)| (service.to_string(), json!(ports)));
    records.chain([(SUMMARY.to_owned(), json!(gateways))]).map(|(key, value)| (key, value.to_string().into())).collect()
}

pub(super) fn decode(entries: &Entries) -> Option<Gateways> {
    let admitted = entries.iter().filter_map(|(key, ports)| {
        let (service, ports): (ServiceId, Vec<u16>) = (key.parse().ok()?, serde_json::from_slice(ports).ok()?);
        Some(ports.into_iter().map(move |port| ServicePort { service: service.clone(), port }))
    });
    Some(Gateways {
        admitted: Arc::new(admitted.flatten().collect()),
        ..serde_json::from_slice(entries.get(SUMMARY)?).ok()?
    })
}
