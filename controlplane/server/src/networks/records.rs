//! The gossip records of a cluster's gateways: one for each admitted service with its ports, one for each service's host
//! names and for each routed backend, and a summary. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portolan_core::networks::{Gateways, parse_port};
use portolan_federation::exchange::Entries;
use portolan_topology::names::{ServiceId, ServicePort};
use serde_json::json;

pub(super) const TOPIC: &str = "gateways";
/// It sorts after every service, so other clusters have the services before it tells them to use no others.
const SUMMARY: &str = "~summary";
const HOSTNAMES: &str = "~hostnames/";
const ROUTED: &str = "~routed/";
const INHERITED: &str = "~inherited/";

pub(super) fn encode(gateways: &Gateways) -> Entries {
    let mut services: BTreeMap<&ServiceId, Vec<u16>> = BTreeMap::new();
    gateways.admitted.iter().for_each(|it| services.entry(&it.service).or_default().push(it.port));
    let records = services.into_iter().map(|(service, ports)| (service.to_string(), json!(ports)));
    let hostnames = gateways.hostnames.iter().map(|(service, names)| (format!("{HOSTNAMES}{service}"), json!(names)));
    let routed =
        [(ROUTED, &gateways.routed), (INHERITED, &gateways.inherited)].into_iter().flat_map(|(prefix, all)| {
            all.iter().map(move |(backend, dialed)| (format!("{prefix}{backend}@{dialed}"), json!(true)))
        });
    records
        .chain(hostnames)
        .chain(routed)
        .chain([(SUMMARY.to_owned(), json!(gateways))])
        .map(|(key, value)| (key, value.to_string().into()))
        .collect()
}

pub(super) fn decode(entries: &Entries) -> Option<Gateways> {
    let admitted = entries.iter().filter_map(|(key, ports)| {
        let (service, ports): (ServiceId, Vec<u16>) = (key.parse().ok()?, serde_json::from_slice(ports).ok()?);
        Some(ports.into_iter().map(move |port| ServicePort { service: service.clone(), port }))
    });
    let hostnames = entries.iter().filter_map(|(key, names)| {
        Some((key.strip_prefix(HOSTNAMES)?.parse().ok()?, serde_json::from_slice(names).ok()?))
    });
    Some(Gateways {
        hostnames: hostnames.collect(),
        routed: routes(entries, ROUTED),
        inherited: routes(entries, INHERITED),
        admitted: Arc::new(admitted.flatten().collect()),
        ..serde_json::from_slice(entries.get(SUMMARY)?).ok()?
    })
}

fn routes(entries: &Entries, prefix: &str) -> BTreeSet<(ServicePort, ServicePort)> {
    let pairs = entries.keys().filter_map(|key| key.strip_prefix(prefix)?.split_once('@'));
    pairs.filter_map(|(backend, dialed)| parse_port(backend).zip(parse_port(dialed))).collect()
}
