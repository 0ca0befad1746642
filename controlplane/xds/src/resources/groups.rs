//! Splits a locality into groups of endpoints with equal shares. Pure.
//!
//! Stock gRPC has no slow start and ignores endpoint weights, but it obeys locality weights, so each group is served as a
//! locality. An endpoint's group depends on no other endpoint, because clients reconnect to one that changes its group.

use std::collections::BTreeMap;

use portolan_core::catalog::model::ServedService;
use portolan_topology::policy::Strategy;
use portolan_topology::service::{Endpoint, Health};

use super::build::Recipient;

const WARMING: &str = "~warming-";

pub(super) struct Group<'a> {
    /// Appended to the locality's region.
    pub(super) suffix: String,
    /// Its fraction of the locality's calls.
    pub(super) share: f64,
    pub(super) endpoints: Vec<&'a Endpoint>,
}

/// Whether a region in a load report names a group of warming endpoints.
pub(crate) fn is_warming(region: &str) -> bool {
    region.contains(WARMING)
}

/// Whether any locality of `service` may be split.
pub(super) fn exist(service: &ServedService) -> bool {
    !service.warming.is_empty() || service.endpoints.values().flat_map(|it| it.iter()).any(|it| it.weight.get() > 1)
}

/// The groups of one locality's `endpoints`. The first has no suffix, and is listed even if it is empty: clients recognize
/// a priority by its localities, and rebuild one in which they recognize none.
pub(super) fn split<'a>(endpoints: Vec<&'a Endpoint>, service: &ServedService, to: Recipient<'_>) -> Vec<Group<'a>> {
    let strategy = service.policy.strategy;
    let has_own_weights =
        strategy.keyed_by().is_some() || matches!(strategy, Strategy::WeightedRoundRobin | Strategy::Custom);
    if !to.class.is_stock_grpc() || has_own_weights || to.variant.uses_picker(&service.policy) {
        return vec![Group { suffix: String::new(), share: 1.0, endpoints }];
    }
    let warming = |endpoint: &Endpoint| service.warming.get(&endpoint.address);
    let mut members = BTreeMap::from([((None, 1), Vec::new())]);
    for endpoint in endpoints {
        members.entry((warming(endpoint).map(|it| it.cohort), endpoint.weight.get())).or_default().push(endpoint);
    }
    let mut groups = Vec::new();
    for ((cohort, weight), endpoints) in members {
        let fraction = endpoints.first().and_then(|it| warming(it)).map_or(1.0, |it| it.fraction);
        let ready = endpoints.iter().filter(|it| it.health == Health::Ready).count();
        let suffixes = [(weight > 1).then(|| format!("~weight-{weight}")), cohort.map(|it| format!("{WARMING}{it}"))];
        let suffix = suffixes.into_iter().flatten().collect();
        groups.push(Group { suffix, share: ready as f64 * f64::from(weight) * fraction, endpoints });
    }
    let sum: f64 = groups.iter().map(|it| it.share).sum();
    groups.iter_mut().for_each(|it| it.share = if sum > 0.0 { it.share / sum } else { 1.0 });
    groups
}
