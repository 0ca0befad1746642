//! `stayWithin`: how far from its client a call may go.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::spec::Effective;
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
}

impl Effective {
    /// Applies `stay_within` unless a stricter value is in effect.
    pub(super) fn restrict(&mut self, stay_within: Option<StayWithin>) {
        self.stay_within = self.stay_within.into_iter().chain(stay_within).min();
    }

    /// Adds the boundaries of `topology`, if `stayWithin` needs them. Without them, `Boundary` means `Region`.
    #[must_use]
    pub fn within(mut self, topology: &FullTopology) -> Self {
        if self.stay_within == Some(StayWithin::Boundary) {
            self.boundaries = Some(Arc::new(topology.boundaries.clone()));
        }
        self
    }

    /// Whether both `allowedRegions` and `stayWithin` let calls from `client` go to `destination`.
    #[must_use]
    pub fn allows(&self, client: &Locality, destination: &Locality) -> bool {
        self.locality.allowed_regions.as_ref().is_none_or(|allowed| allowed.contains(&destination.region))
            && self.stays_within(client, destination)
    }

    /// Whether `stayWithin` lets calls from `client` go to `destination`.
    #[must_use]
    pub fn stays_within(&self, client: &Locality, destination: &Locality) -> bool {
        match self.stay_within {
            None => true,
            Some(StayWithin::Cluster) => client.cluster == destination.cluster,
            Some(_) if client.region == destination.region => true,
            Some(StayWithin::Region) => false,
            Some(StayWithin::Boundary) => {
                self.boundary(client).is_some_and(|it| self.boundary(destination) == Some(it))
            }
        }
    }

    /// Where `stayWithin` keeps the calls of `client`, as a clause for `explain`.
    #[must_use]
    pub fn describe_stay(&self, client: &Locality) -> Option<String> {
        let (Locality { region, cluster, .. }, value) = (client, self.stay_within?);
        let scope = match (value, self.boundary(client)) {
            (StayWithin::Cluster, _) => format!("cluster {cluster}"),
            (StayWithin::Region, _) => format!("region {region}"),
            (StayWithin::Boundary, Some(boundary)) => format!("boundary {boundary}"),
            (StayWithin::Boundary, None) => format!("region {region}, which is in no boundary"),
        };
        Some(format!("`stayWithin: {value:?}` keeps these calls in {scope}"))
    }

    fn boundary(&self, locality: &Locality) -> Option<&String> {
        self.boundaries.as_ref()?.get(&locality.region)
    }
}
