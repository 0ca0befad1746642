//! The names under which clients call a service, as their load reports show them. Pure.

use std::collections::BTreeMap;

use portolan_topology::names::{Locality, ZoneName};
use serde::{Deserialize, Serialize};

use super::Routed;
use crate::catalog::served::NameScope;

/// What tells the xDS clusters of one service apart.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CalledName {
    pub scope: NameScope,
    /// `None` if the name has no port number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routed: Option<Box<Routed>>,
    /// See [`super::Call::is_unmatched`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unmatched: bool,
    /// Where the Pod is, for a Pod's name. Such calls are no part of the service's demand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_in: Option<Box<Locality>>,
}

/// The name that sorts first in its scope.
impl From<NameScope> for CalledName {
    fn from(scope: NameScope) -> Self {
        Self { scope, port: None, routed: None, is_unmatched: false, pod_in: None }
    }
}

/// First attempts per second, by source zone.
pub type ZoneRates = Vec<(Option<ZoneName>, f64)>;

/// First attempts per second from one zone to one name.
pub type NameRate = (Option<ZoneName>, CalledName, f64);

/// Sums the rates of each name. The only name of its scope gets none: it has all of that demand, and so causes no gossip.
pub fn summarize(rates: impl Iterator<Item = NameRate>) -> Vec<(CalledName, ZoneRates)> {
    let mut sums: BTreeMap<CalledName, BTreeMap<Option<ZoneName>, f64>> = BTreeMap::new();
    rates.for_each(|(zone, name, rate)| *sums.entry(name).or_default().entry(zone).or_default() += rate);
    let summary = |(name, zones): (&CalledName, &BTreeMap<Option<ZoneName>, f64>)| {
        let is_alone = sums.keys().filter(|it| it.scope == name.scope && it.pod_in.is_none()).eq([name]);
        let rates = zones.iter().map(|(zone, rate)| (zone.clone(), (100.0 * rate).ceil() / 100.0));
        (name.clone(), if is_alone { Vec::new() } else { rates.collect() })
    };
    sums.iter().map(summary).collect()
}
