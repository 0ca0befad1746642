//! `stayWithin`: how far from its client a call may go.

use serde::{Deserialize, Serialize};

use crate::names::Locality;
use crate::topology::FullTopology;

/// `spec.stayWithin`. A stricter value compares as less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StayWithin {
    /// The client's cluster.
    Cluster,
    /// The client's region.
    Region,
    /// The regions of the client's boundary. A region in no boundary is a boundary by itself.
    Boundary,
}

impl StayWithin {
    /// The peer feature of this field, and of the topology's `boundaries`.
    pub const FEATURE: &str = "stay-within";

    /// Whether calls from `client` may go to `destination`.
    #[must_use]
    pub fn allows(self, topology: &FullTopology, client: &Locality, destination: &Locality) -> bool {
        let boundary = |locality: &Locality| topology.boundaries.get(&locality.region);
        match self {
            Self::Cluster => client.cluster == destination.cluster,
            _ if client.region == destination.region => true,
            Self::Region => false,
            Self::Boundary => boundary(client).is_some_and(|own| boundary(destination) == Some(own)),
        }
    }

    /// Where the calls of `client` stay, as a clause for `explain`.
    #[must_use]
    pub fn describe(self, topology: &FullTopology, client: &Locality) -> String {
        let Locality { region, cluster, .. } = client;
        let scope = match (self, topology.boundaries.get(region)) {
            (Self::Cluster, _) => format!("cluster {cluster}"),
            (Self::Region, _) => format!("region {region}"),
            (Self::Boundary, Some(boundary)) => format!("boundary {boundary}"),
            (Self::Boundary, None) => format!("region {region}, which is in no boundary"),
        };
        format!("`stayWithin: {self:?}` keeps these calls in {scope}")
    }
}
