//! Calls that name a shard.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use portolan_client::channel::{Channel, Picked};
use portolan_client::xds::model::{Assignment, Resolution, Shards};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{Backend, assignment, channel, locality, soon};

/// Calls `shard`, and returns the endpoint that responded.
async fn call(channel: &Channel, shard: &str) -> SocketAddr {
    let mut request = tonic::Request::new(HealthCheckRequest::default());
    request.metadata_mut().insert("portolan-shard", shard.parse().unwrap());
    let response = HealthClient::new(channel.clone()).check(request).await.unwrap();
    response.extensions().get::<Picked>().unwrap().address
}

fn sharded(addresses: &[SocketAddr], eu: &[SocketAddr]) -> Assignment {
    let shards = Shards::from([("eu".into(), eu.iter().copied().collect())]);
    let halves = addresses.split_at(addresses.len() / 2);
    let localities = vec![locality("a", 1, halves.0), locality("b", 1, halves.1)];
    Assignment { shards, ..assignment(vec![localities]) }
}

#[tokio::test]
async fn a_call_that_names_a_shard_goes_to_its_endpoints_and_follows_changes() {
    let backends = Backend::start_many(6).await;
    let addresses: Vec<_> = backends.iter().map(|backend| backend.address).collect();
    let (channel, source) = channel(sharded(&addresses, &addresses[..2]), 6).await;
    let mut eu = BTreeSet::new();
    for _ in 0..40 {
        eu.insert(call(&channel, "eu").await);
    }
    assert_eq!(eu, addresses[..2].iter().copied().collect());
    let mut any = BTreeSet::new();
    for _ in 0..100 {
        any.insert(call(&channel, "nobody's").await);
    }
    assert!(any.len() > 2, "a shard that nobody has is anybody's: {any:?}");
    let clusters = channel.metrics().clusters;
    assert_eq!(clusters.iter().map(|it| &*it.cluster).collect::<Vec<_>>(), ["checkout", "checkout, shard eu"]);

    source.send_replace(Resolution::from(sharded(&addresses, &addresses[4..5])));
    soon("the change is followed", async { while call(&channel, "eu").await != addresses[4] {} }).await;
    for _ in 0..20 {
        assert_eq!(call(&channel, "eu").await, addresses[4]);
    }
}
