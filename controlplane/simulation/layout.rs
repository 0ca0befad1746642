//! What one topology file says. Pure.

use std::collections::BTreeSet;

use crate::history::{Cluster, Edit, Locality, Scope};

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Layout {
    /// Chooses the failover targets and the boundaries.
    pub version: usize,
    /// The clusters and zones that it lacks.
    pub omitted: BTreeSet<Scope>,
    /// By cluster, how often the address of its control plane has changed.
    pub addresses: Vec<u32>,
    pub networks: Vec<usize>,
}

impl Layout {
    pub fn new(clusters: &[Cluster]) -> Self {
        let networks = clusters.iter().map(|it| it.network).collect();
        Self { addresses: vec![0; clusters.len()], networks, ..Self::default() }
    }

    pub fn edit(&mut self, edit: Edit, clusters: &[Cluster]) {
        match edit {
            Edit::List { scope, listed: true } => _ = self.omitted.remove(&scope),
            Edit::List { scope, .. } => self.omitted.extend(Some(scope).filter(|scope| match scope {
                Scope::Cluster(cluster) => !clusters[*cluster].voter,
                Scope::Zone(_, zone) => *zone > 0,
                Scope::Region(_) => false,
            })),
            Edit::Address { cluster } => self.addresses[cluster] += 1,
            Edit::Network { cluster, network } => self.networks[cluster] = network,
        }
    }

    /// The file of `cluster`, which must list that one.
    pub fn copy_for(&self, cluster: usize) -> Self {
        let mut copy = self.clone();
        copy.omitted.remove(&Scope::Cluster(cluster));
        copy
    }

    pub fn lists(&self, cluster: usize) -> bool {
        !self.omitted.contains(&Scope::Cluster(cluster))
    }

    pub fn lists_zone(&self, Locality { region, zone, .. }: Locality) -> bool {
        zone.is_some_and(|zone| !self.omitted.contains(&Scope::Zone(region, zone)))
    }

    pub fn shares_network(&self, a: usize, b: usize) -> bool {
        self.networks[a] == self.networks[b]
    }

    /// The failover targets of one of so many `regions`, with their weights.
    pub fn failover(&self, region: usize, regions: usize) -> Vec<(usize, u32)> {
        let others = (1..regions).map(|distance| (region + distance) % regions);
        others.zip([&[70, 30][..], &[1], &[20, 80], &[]][self.version].iter().copied()).collect()
    }

    pub fn boundary(&self, region: usize) -> usize {
        if self.version.is_multiple_of(2) { region / 2 } else { region % 2 }
    }
}
