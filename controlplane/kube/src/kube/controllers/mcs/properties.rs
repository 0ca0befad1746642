//! Exchanges the [`Properties`] of exports between clusters, as gossiped records.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_core::catalog::exports::{Exports, Properties};
use portolan_core::tasks::changed;
use portolan_federation::exchange::{Exchange, Snapshot};
use portolan_topology::names::{ClusterName, ServiceId};
use tokio::sync::watch;

const TOPIC: &str = "export-properties";
/// This key says that a service without a record has the defaults. Versions before 0.1.2 send none.
const DEFAULTS: &str = "defaults";

/// The properties that are not the defaults, for each cluster that sends them.
pub(super) type ByCluster = BTreeMap<ClusterName, BTreeMap<ServiceId, Properties>>;

pub(crate) async fn gossip(exchange: Exchange, mut exports: watch::Receiver<Arc<Exports>>) {
    let encode = |properties: &Properties| serde_json::to_vec(properties).unwrap_or_default().into();
    loop {
        let now = exports.borrow_and_update().clone();
        if now.synced {
            let records = now.properties.iter().map(|(service, properties)| (service.to_string(), encode(properties)));
            exchange.gossip(TOPIC, records.chain([(DEFAULTS.to_owned(), encode(&Properties::default()))]).collect());
        }
        changed(&mut exports).await;
    }
}

pub(super) fn read(records: &Snapshot<ClusterName>) -> ByCluster {
    let clusters =
        records.topic(TOPIC).filter(|(_, entries)| entries.contains_key(DEFAULTS)).map(|(cluster, entries)| {
            let services = entries.iter().filter_map(|(key, it)| key.parse().ok().zip(serde_json::from_slice(it).ok()));
            (cluster.clone(), services.collect())
        });
    clusters.collect()
}

/// Waits until the properties differ from those in `before`. Records of other topics change all the time.
pub(super) async fn changed_since(
    records: &mut watch::Receiver<Arc<Snapshot<ClusterName>>>,
    before: &Snapshot<ClusterName>,
) {
    while records.borrow_and_update().changes(before, TOPIC).is_empty() {
        changed(records).await;
    }
}
