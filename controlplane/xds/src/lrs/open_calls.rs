//! Completes the load reports of grpc-js, which omits a locality in which no call began or ended. Pure.

use std::collections::HashMap;

use envoy_types::pb::envoy::config::core::v3::Locality;
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, UpstreamLocalityStats};
use prost::Message as _;

use crate::xds_common::budget::{Account, Charge};

/// The bytes charged for an entry, excluding its names.
const ENTRY_BYTES: usize = 256;

/// One client's open calls, by xDS cluster and locality.
pub(super) struct OpenCalls {
    account: Account,
    open: HashMap<(String, Locality), (u64, Charge)>,
}

impl OpenCalls {
    pub(super) fn new(account: Account) -> Self {
        Self { account, open: HashMap::new() }
    }

    /// Adds the localities that had open calls when they were last reported.
    pub(super) fn complete(&mut self, clusters: &mut Vec<ClusterStats>) {
        let mut omitted = std::mem::take(&mut self.open);
        let mut positions = HashMap::new();
        for (position, cluster) in clusters.iter().enumerate() {
            positions.insert(cluster.cluster_name.clone(), position);
            for stats in &cluster.upstream_locality_stats {
                let key = (cluster.cluster_name.clone(), stats.locality.clone().unwrap_or_default());
                omitted.remove(&key);
                if stats.total_requests_in_progress > 0
                    && let Some(charge) = self.account.charge_spare(ENTRY_BYTES + key.0.len() + key.1.encoded_len())
                {
                    self.open.insert(key, (stats.total_requests_in_progress, charge));
                }
            }
        }
        for ((name, locality), (open, _)) in &omitted {
            let position = *positions.entry(name.clone()).or_insert_with(|| {
                clusters.push(ClusterStats { cluster_name: name.clone(), ..ClusterStats::default() });
                clusters.len() - 1
            });
            clusters[position].upstream_locality_stats.push(UpstreamLocalityStats {
                locality: Some(locality.clone()),
                total_requests_in_progress: *open,
                ..UpstreamLocalityStats::default()
            });
        }
        self.open.extend(omitted);
    }
}
