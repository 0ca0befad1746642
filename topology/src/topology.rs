//! The validated topology: regions, zones, clusters, links and failover targets. Every reference in it resolves.

mod check;
mod compat;
mod file;
mod write;

pub use compat::Extension;
pub use file::API_VERSION;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::names::{ClusterName, Locality, NetworkName, RegionName, ZoneName};

/// The peer port for a control plane address without a port.
pub const DEFAULT_PEER_PORT: u16 = 7443;

/// A whole topology, the same in every cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Topology {
    /// `metadata.name`; also the default trust domain of the clusters' certificates.
    pub name: String,
    /// The regions in the file's order.
    pub regions: Vec<Region>,
    /// The links as written. Use [`Topology::link`] to find the one between two regions.
    pub links: Vec<Link>,
    /// Where a region's traffic goes when it has no capacity left. Weights are relative, their sum is not 0.
    pub failover: BTreeMap<RegionName, Vec<WeightedRegion>>,
    /// A hash of the content, which `status` compares. Comments, key order and white space do not affect it.
    pub hash: u64,
}

/// A topology with all fields, which Portolan's crates use. It may change in any release.
///
/// The hash covers the serialized fields, so each must be omitted at its default.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FullTopology {
    /// The fields of 0.1.0.
    #[serde(skip)]
    pub base: Arc<Topology>,
    /// The clusters that may write policy; `None` allows every cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_writers: Option<BTreeSet<ClusterName>>,
    /// The name of the boundary of each region that is in one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub boundaries: BTreeMap<RegionName, String>,
}

impl FullTopology {
    /// Whether `cluster` may write policy. This does not check that the cluster is in the topology.
    #[must_use]
    pub fn may_write_policy(&self, cluster: &ClusterName) -> bool {
        self.policy_writers.as_ref().is_none_or(|writers| writers.contains(cluster))
    }
}

impl Deref for FullTopology {
    type Target = Topology;

    fn deref(&self) -> &Topology {
        &self.base
    }
}

/// A region.
#[derive(Debug, Clone, PartialEq)]
pub struct Region {
    /// Its name.
    pub name: RegionName,
    /// Its zones in the file's order.
    pub zones: Vec<ZoneName>,
    /// Its clusters in the file's order.
    pub clusters: Vec<Cluster>,
}

/// A cluster of a region.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    /// Its name.
    pub name: ClusterName,
    /// The region it is in.
    pub region: RegionName,
    /// The zones that it spans; by default, all zones of the region.
    pub zones: Vec<ZoneName>,
    /// Its network; clusters that name none share the network `default`.
    pub network: NetworkName,
    /// `HOST:PORT`s by which other networks reach it.
    pub gateways: Vec<String>,
    /// Its control plane.
    pub control_plane: ControlPlane,
}

/// A cluster's control plane: its peer address and its roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControlPlane {
    /// Host name or IP address of the peer port.
    pub host: String,
    /// The peer port.
    pub port: u16,
    /// Whether it is a Raft voter for policy; otherwise it is a learner.
    pub voter: bool,
    /// Whether the policy objects in its cluster's Kubernetes API apply to the federation.
    pub config: bool,
}

/// A link between two regions.
#[derive(Debug, Clone, PartialEq)]
pub struct Link {
    /// The regions it joins; in this direction alone if `symmetric` is false.
    pub between: [RegionName; 2],
    /// Whether it applies in both directions.
    pub symmetric: bool,
    /// Round-trip time.
    pub rtt: Duration,
    /// The relative cost of a request over it; 1 by default.
    pub cost: f64,
}

/// A region to fail over to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeightedRegion {
    /// The region.
    pub region: RegionName,
    /// Its weight relative to the other targets in the same list.
    pub weight: u32,
}

/// How far one region is from another; nearer is less. Compares by cost, then by round-trip time.
///
/// Two regions may be equally far: break ties by name, as [`Topology::regions_by_distance`] does.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Distance {
    /// The same region.
    Here,
    /// A link joins them in this direction.
    Linked {
        /// The link's cost.
        cost: f64,
        /// The link's round-trip time.
        rtt: Duration,
    },
    /// No link joins them: farther than everything that has one.
    Unknown,
}

impl Distance {
    /// The sort key. `abs` makes -0.0 equal to 0.0, and is safe because a cost is never negative.
    fn rank(&self) -> (u8, f64, Duration) {
        match self {
            Self::Here => (0, 0.0, Duration::ZERO),
            Self::Linked { cost, rtt } => (1, cost.abs(), *rtt),
            Self::Unknown => (2, 0.0, Duration::ZERO),
        }
    }
}

impl Eq for Distance {}

impl Ord for Distance {
    fn cmp(&self, other: &Self) -> Ordering {
        let ((kind, cost, rtt), (other_kind, other_cost, other_rtt)) = (self.rank(), other.rank());
        kind.cmp(&other_kind).then(cost.total_cmp(&other_cost)).then(rtt.cmp(&other_rtt))
    }
}

impl PartialOrd for Distance {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Topology {
    /// How far `to` is from `from`.
    #[must_use]
    pub fn distance(&self, from: &RegionName, to: &RegionName) -> Distance {
        if from == to {
            return Distance::Here;
        }
        self.link(from, to).map_or(Distance::Unknown, |link| Distance::Linked { cost: link.cost, rtt: link.rtt })
    }

    /// The other regions, nearest first; equally far ones by name.
    #[must_use]
    pub fn regions_by_distance(&self, from: &RegionName) -> Vec<&RegionName> {
        let mut others: Vec<_> = self.regions.iter().map(|region| &region.name).filter(|name| *name != from).collect();
        others.sort_by(|a, b| self.distance(from, a).cmp(&self.distance(from, b)).then(a.cmp(b)));
        others
    }

    /// The first four hexadecimal digits of the hash, as `status` shows them.
    #[must_use]
    pub fn short_hash(&self) -> String {
        format!("{:04x}", self.hash >> 48)
    }

    /// All clusters, in the file's order.
    pub fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        self.regions.iter().flat_map(|region| &region.clusters)
    }

    /// A region by name.
    #[must_use]
    pub fn region(&self, name: &RegionName) -> Option<&Region> {
        self.regions.iter().find(|region| region.name == *name)
    }

    /// A cluster by name.
    #[must_use]
    pub fn cluster(&self, name: &ClusterName) -> Option<&Cluster> {
        self.clusters().find(|cluster| cluster.name == *name)
    }

    /// The zones that `reference` matches, with their regions. It is `REGION:ZONE`, or `ZONE`, which may match several.
    pub fn find_zones<'a>(&'a self, reference: &'a str) -> impl Iterator<Item = (&'a Region, &'a ZoneName)> {
        self.zones().filter(move |(region, zone)| zone.matches(&region.name, reference))
    }

    /// The shortest unambiguous reference to each zone.
    #[must_use]
    pub fn zone_references(&self) -> Vec<String> {
        let reference = |(region, zone): (&Region, &ZoneName)| match self.find_zones(zone.as_str()).count() {
            1 => zone.to_string(),
            _ => format!("{}:{zone}", region.name),
        };
        self.zones().map(reference).collect()
    }

    fn zones(&self) -> impl Iterator<Item = (&Region, &ZoneName)> {
        self.regions.iter().flat_map(|region| region.zones.iter().map(move |zone| (region, zone)))
    }

    /// The first region that has a zone of this name.
    #[must_use]
    pub fn region_of_zone(&self, zone: &ZoneName) -> Option<&Region> {
        self.regions.iter().find(|region| region.zones.contains(zone))
    }

    /// The locality of `zone` in `cluster`; the zone is dropped if the cluster does not span it. It may be given
    /// in the form of [`ZoneName::to_dns_label`].
    #[must_use]
    pub fn locality(&self, cluster: &ClusterName, zone: Option<&ZoneName>) -> Option<Locality> {
        let cluster = self.cluster(cluster)?;
        let spanned = |zone: &ZoneName| {
            let by_label = || cluster.zones.iter().find(|own| own.to_dns_label() == *zone);
            cluster.zones.iter().find(|own| *own == zone).or_else(by_label).cloned()
        };
        Some(Locality { region: cluster.region.clone(), zone: zone.and_then(spanned), cluster: cluster.name.clone() })
    }

    /// The link from one region to another, if the file has one for that direction.
    #[must_use]
    pub fn link(&self, from: &RegionName, to: &RegionName) -> Option<&Link> {
        self.links.iter().find(|link| {
            let [a, b] = &link.between;
            (a == from && b == to) || (link.symmetric && a == to && b == from)
        })
    }

    /// Whether the policy objects in the Kubernetes API of `cluster` apply to the federation.
    #[must_use]
    pub fn is_config(&self, cluster: &ClusterName) -> bool {
        self.cluster(cluster).is_some_and(|cluster| cluster.control_plane.config)
    }

    /// The clusters of which [`Topology::is_config`] is true, in the file's order.
    pub fn config_clusters(&self) -> impl Iterator<Item = &Cluster> {
        self.clusters().filter(|cluster| cluster.control_plane.config)
    }

    /// The clusters whose control planes vote on policy, by name.
    #[must_use]
    pub fn voters(&self) -> Vec<&Cluster> {
        let mut voters: Vec<_> = self.clusters().filter(|cluster| cluster.control_plane.voter).collect();
        voters.sort_by(|a, b| a.name.cmp(&b.name));
        voters
    }
}

#[cfg(test)]
mod tests;
