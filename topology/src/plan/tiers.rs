//! The failover order: which destinations a client may use, how it reaches each, and in which order they fill.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::destinations::World;
use super::{OmittedBecause, Route, Tier};
use crate::names::{ClusterName, Locality, NetworkName, RegionName};
use crate::policy::Preference;
use crate::topology::Distance;

/// A tier's position in the failover order. Each kind of tier has the same rank for every client, so sources that
/// compete for capacity are served zone by zone first, then region by region.
pub(super) type Rank = u32;

const ZONE: Rank = 0;
const ZONE_ELSEWHERE: Rank = 1;
const REGION: Rank = 2;
/// The farthest rank that errors and estimates may send traffic to.
pub(super) const FAILOVER: Rank = 3;
/// The rank of the nearest distant regions. Each greater distance adds one.
const DISTANT: Rank = 4;

/// One client's failover order.
pub(super) struct FailoverOrder {
    /// The tiers, nearest first. None is empty, and a destination is in at most one.
    pub(super) tiers: Vec<TierGroups>,
    /// How the client sees each destination; `None` for one it may not use.
    pub(super) seen: Vec<Option<Seen>>,
    /// The clusters left out.
    pub(super) omitted: BTreeMap<ClusterName, OmittedBecause>,
}

/// A tier: destinations that fill together.
#[derive(Clone, PartialEq)]
pub(super) struct TierGroups {
    pub(super) rank: Rank,
    /// The groups split the tier's load by weight. Within a group, load splits by ready capacity.
    pub(super) groups: Vec<Group>,
}

impl TierGroups {
    /// A tier with one group.
    pub(super) fn flat(destinations: Vec<usize>) -> Self {
        Self { rank: ZONE, groups: vec![Group { weight: 1.0, destinations }] }
    }

    pub(super) fn destinations(&self) -> impl Iterator<Item = usize> + Clone {
        self.groups.iter().flat_map(|group| &group.destinations).copied()
    }

    /// Calls `give` with each destination in order, and its fraction of the tier's load if only `open` destinations
    /// take any.
    pub(super) fn split(&self, weights: &[f64], open: impl Fn(usize) -> bool, mut give: impl FnMut(usize, f64)) {
        let weight = |destination: &usize| if open(*destination) { weights[*destination] } else { 0.0 };
        let live =
            self.groups.iter().filter(|group| group.destinations.iter().any(|destination| weight(destination) > 0.0));
        let total: f64 = live.map(|group| group.weight).sum();
        for group in &self.groups {
            let sum: f64 = group.destinations.iter().map(weight).sum();
            let scale = if sum > 0.0 { group.weight / total / sum } else { 0.0 };
            group.destinations.iter().for_each(|destination| give(*destination, weight(destination) * scale));
        }
    }
}

/// `tiers` with only the destinations to `keep`.
pub(super) fn only(tiers: &[TierGroups], keep: impl Fn(usize) -> bool) -> Vec<TierGroups> {
    let group = |group: &Group| {
        let destinations: Vec<_> =
            group.destinations.iter().copied().filter(|destination| keep(*destination)).collect();
        (!destinations.is_empty()).then_some(Group { weight: group.weight, destinations })
    };
    let tiers =
        tiers.iter().map(|tier| TierGroups { rank: tier.rank, groups: tier.groups.iter().filter_map(group).collect() });
    tiers.filter(|tier| !tier.groups.is_empty()).collect()
}

/// A part of a tier: a failover region, a weighted cluster, or the whole tier.
#[derive(Clone, PartialEq)]
pub(super) struct Group {
    pub(super) weight: f64,
    /// Indexes into the world's destinations.
    pub(super) destinations: Vec<usize>,
}

impl Group {
    pub(super) fn sum(&self, by_destination: &[f64]) -> f64 {
        self.destinations.iter().map(|destination| by_destination[*destination]).sum()
    }
}

/// A destination as one client sees it.
#[derive(Clone)]
pub(super) struct Seen {
    /// An index into the layout's units.
    pub(super) unit: usize,
    pub(super) tier: Tier,
    pub(super) rank: Rank,
}

/// One locality of a plan: one destination, or all those of a cluster behind gateways.
pub(super) struct Unit {
    pub(super) locality: Locality,
    pub(super) route: Route,
    pub(super) destinations: Vec<usize>,
}

/// The data that all clients' failover orders share.
pub(super) struct Layout<'a> {
    /// Sorted by locality.
    pub(super) units: Vec<Unit>,
    /// By destination.
    access: Vec<Access>,
    /// The regions that have destinations.
    regions: Vec<&'a RegionName>,
    /// The networks that have destinations.
    networks: Vec<&'a NetworkName>,
    /// The position of each region, by the client's region. Computed on first use.
    charts: BTreeMap<&'a RegionName, OnceLock<Vec<Position>>>,
}

/// How clients get to one destination.
struct Access {
    /// An index into the layout's regions.
    region: usize,
    /// An index into its networks, if the topology knows the cluster.
    network: Option<usize>,
    /// The units that it belongs to.
    direct: usize,
    gateway: Option<usize>,
    /// Why the policy excludes it, or else its position under `clusterWeights`.
    policy: Result<Option<Position>, OmittedBecause>,
}

/// A position in a failover order.
#[derive(Clone)]
struct Position {
    rank: Rank,
    /// Distinguishes the groups of a tier.
    group: usize,
    weight: f64,
    tier: Tier,
}

impl Position {
    fn plain(rank: Rank, tier: Tier) -> Self {
        Self { rank, group: 0, weight: 1.0, tier }
    }
}

impl<'a> Layout<'a> {
    pub(super) fn new(world: &World<'a>) -> Self {
        let mut units = Vec::new();
        let mut behind_gateways: BTreeMap<Locality, Vec<usize>> = BTreeMap::new();
        let mut regions = Vec::new();
        let mut networks: Vec<_> =
            world.destinations.iter().filter_map(|destination| Some(&destination.cluster?.network)).collect();
        networks.sort_unstable();
        networks.dedup();
        let mut access = Vec::new();
        for (index, destination) in world.destinations.iter().enumerate() {
            units.push(Unit {
                locality: destination.locality.clone(),
                route: Route::Direct,
                destinations: vec![index],
            });
            if destination.cluster.is_some_and(|cluster| !cluster.gateways.is_empty()) {
                behind_gateways.entry(Locality { zone: None, ..destination.locality.clone() }).or_default().push(index);
            }
            if regions.last() != Some(&&destination.locality.region) {
                regions.push(&destination.locality.region);
            }
            let policy = by_policy(world, destination.locality);
            let network = destination.cluster.and_then(|cluster| networks.binary_search(&&cluster.network).ok());
            access.push(Access { region: regions.len() - 1, network, direct: 0, gateway: None, policy });
        }
        units.extend(behind_gateways.into_iter().map(|(locality, destinations)| Unit {
            locality,
            route: Route::Gateway,
            destinations,
        }));
        units.sort_by(|a, b| a.locality.cmp(&b.locality));
        for (index, unit) in units.iter().enumerate() {
            for destination in &unit.destinations {
                match unit.route {
                    Route::Direct => access[*destination].direct = index,
                    Route::Gateway => access[*destination].gateway = Some(index),
                }
            }
        }
        let charts = world.topology.regions.iter().map(|region| (&region.name, OnceLock::new())).collect();
        Self { units, access, regions, networks, charts }
    }

    /// `cluster_local`: the calls have nowhere else to go, so they need no entry in `clusterWeights`.
    pub(super) fn failover_order(&self, world: &World<'_>, client: &Locality, cluster_local: bool) -> FailoverOrder {
        let uncached = OnceLock::new();
        let chart = self.charts.get(&client.region).unwrap_or(&uncached);
        let chart = chart.get_or_init(|| self.chart(world, &client.region));
        let network =
            world.topology.cluster(&client.cluster).and_then(|home| self.networks.binary_search(&&home.network).ok());
        let mut omitted = BTreeMap::new();
        let mut groups: Vec<((Rank, usize), Group)> = Vec::new();
        let mut seen = Vec::with_capacity(world.destinations.len());
        for (index, (destination, access)) in world.destinations.iter().zip(&self.access).enumerate() {
            if world.full_policy.is_some_and(|policy| !policy.stays_within(client, destination.locality)) {
                seen.push(None);
                continue;
            }
            let direct =
                (network.is_some() && access.network == network) || destination.locality.cluster == client.cluster;
            let gateway = access
                .gateway
                .filter(|_| world.full_policy.is_none_or(|it| !it.lacks_gateway(client, destination.locality)));
            let (unit, weighted) = match (if direct { Some(access.direct) } else { gateway }, &access.policy) {
                (Some(unit), Ok(weighted)) => (unit, weighted),
                (Some(unit), Err(OmittedBecause::NotWeighted)) if cluster_local => (unit, &None),
                (_, policy) => {
                    let because = policy.as_ref().err().cloned().unwrap_or(OmittedBecause::NoRoute);
                    omitted.insert(destination.locality.cluster.clone(), because);
                    seen.push(None);
                    continue;
                }
            };
            let Position { rank, group, weight, tier } = match weighted {
                Some(position) => position.clone(),
                None => by_tier(world, client, &self.units[unit].locality, &chart[access.region]),
            };
            match groups.iter_mut().rfind(|(key, _)| *key == (rank, group)) {
                Some((_, group)) => group.destinations.push(index),
                None => groups.push(((rank, group), Group { weight, destinations: vec![index] })),
            }
            seen.push(Some(Seen { unit, tier, rank }));
        }
        groups.sort_by_key(|(key, _)| *key);
        let mut tiers: Vec<TierGroups> = Vec::new();
        for ((rank, _), group) in groups {
            match tiers.last_mut().filter(|tier| tier.rank == rank) {
                Some(tier) => tier.groups.push(group),
                None => tiers.push(TierGroups { rank, groups: vec![group] }),
            }
        }
        FailoverOrder { tiers, seen, omitted }
    }

    /// The position of each region for the clients in `home`.
    fn chart(&self, world: &World<'_>, home: &RegionName) -> Vec<Position> {
        let failover = world.policy.locality.failover.as_ref().or_else(|| world.topology.failover.get(home));
        let failover = failover.into_iter().flatten().filter(|to| to.region != *home && to.weight > 0);
        let total = failover.clone().map(|to| f64::from(to.weight)).sum();
        let others = world.topology.regions.iter().filter(|region| region.name != *home);
        let mut distances: BTreeMap<_, _> = others.map(|region| (&region.name, Distance::Unknown)).collect();
        // One pass over the links: `Topology::distance` would take one for each region. The first link wins.
        for link in world.topology.links.iter().rev() {
            let [a, b] = &link.between;
            let other = if a == home { Some(b) } else { (link.symmetric && b == home).then_some(a) };
            if let Some(distance) = other.and_then(|other| distances.get_mut(other)) {
                *distance = Distance::Linked { cost: link.cost, rtt: link.rtt };
            }
        }
        let mut steps: Vec<_> = distances.values().collect();
        steps.sort();
        steps.dedup();
        let position = |(group, region): (usize, &&RegionName)| {
            if *region == home {
                Position::plain(REGION, Tier::Region)
            } else if let Some(target) = failover.clone().find(|to| to.region == **region) {
                let weight = f64::from(target.weight);
                Position { rank: FAILOVER, group, weight, tier: Tier::Failover { percent: percent(weight, total) } }
            } else {
                // A region that is not in the topology ranks last.
                let nearer = distances.get(region).map(|distance| steps.partition_point(|step| *step < distance));
                Position::plain(nearer.map_or(Rank::MAX, |nearer| DISTANT + nearer as Rank), Tier::Distant)
            }
        };
        self.regions.iter().enumerate().map(position).collect()
    }
}

fn by_policy(world: &World<'_>, locality: &Locality) -> Result<Option<Position>, OmittedBecause> {
    let policy = &world.policy.locality;
    if policy.allowed_regions.as_ref().is_some_and(|allowed| !allowed.contains(&locality.region)) {
        return Err(OmittedBecause::RegionNotAllowed { region: locality.region.clone() });
    }
    let Some(all) = &policy.cluster_weights else { return Ok(None) };
    let group = all.iter().position(|one| one.cluster == locality.cluster && one.weight > 0);
    let group = group.ok_or(OmittedBecause::NotWeighted)?;
    let weight = f64::from(all[group].weight);
    let percent = percent(weight, all.iter().map(|one| f64::from(one.weight)).sum());
    Ok(Some(Position { rank: ZONE, group, weight, tier: Tier::Weighted { percent } }))
}

/// The position of `unit`, whose region is at `region`.
fn by_tier(world: &World<'_>, client: &Locality, unit: &Locality, region: &Position) -> Position {
    let position = match region.rank == REGION && client.zone.is_some() && unit.zone == client.zone {
        true if unit.cluster == client.cluster => Position::plain(ZONE, Tier::Zone),
        true => Position::plain(ZONE_ELSEWHERE, Tier::ZoneElsewhere),
        false => region.clone(),
    };
    match world.policy.locality.preference {
        Preference::Zone => position,
        Preference::Region => Position { rank: position.rank.max(REGION), ..position },
        Preference::None => Position::plain(REGION, position.tier),
    }
}

fn percent(weight: f64, sum: f64) -> u32 {
    (100.0 * weight / sum).round() as u32
}

/// The name that `explain` prints for a rank.
pub(super) fn name(rank: Rank) -> &'static str {
    match rank {
        ZONE | ZONE_ELSEWHERE => "zone",
        REGION => "region",
        FAILOVER => "failover",
        _ => "distant",
    }
}
