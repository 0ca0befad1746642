//! The coordinator's part of [`crate::fuzz`]: a publisher's frames, and the stored state of other clusters.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use portolan_topology::names::{ClusterName, ServicePort};
use portolan_topology::service::{Endpoint, Health, LocalService, LocalServices, Port};
use portolan_topology::topology::Topology;
use prost::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Coordinator;
use super::simulated::{SimulatedMember, unconnected};
use crate::disk::{Disk, MemoryDisk};
use crate::lists::resource::List;
use crate::lists::subscribe::ListEvent;
use crate::model::Local;
use crate::nodes::{frames, origin_of};
use crate::proto::FollowResponse;

pub(crate) const RECORDS: [&str; 3] = ["epoch", "facts/b", "lists/b/cart.shop-8080"];

fn name(cluster: &str) -> ClusterName {
    ClusterName::new(cluster).expect("it is a name")
}

fn open(topology: Arc<Topology>, disk: MemoryDisk) -> anyhow::Result<Coordinator> {
    Ok(unconnected(name("a"), topology, disk, mpsc::channel(1).0, StdRng::seed_from_u64(0))?.0)
}

/// Applies length-delimited frames, as a follower does.
pub(crate) async fn frames(topology: Arc<Topology>, mut bytes: &[u8]) {
    let mut coordinator = open(topology, MemoryDisk::default()).expect("an empty disk opens");
    while let Ok(FollowResponse { frame: Some(frame), .. }) = FollowResponse::decode_length_delimited(&mut bytes) {
        if let Ok(Some(update)) = frames::decode(frame) {
            coordinator.take(update, Instant::now());
            coordinator.update_snapshot();
        }
    }
}

/// Starts on a disk with one record. No content may prevent the start.
pub(crate) async fn record(topology: Arc<Topology>, record: &str, bytes: &[u8]) {
    let disk = MemoryDisk::default();
    disk.write(record, bytes).expect("memory is writable");
    open(topology, disk).expect("no record prevents the start").elected(crate::nodes::Election::Us { until: None });
}

pub(crate) struct Samples {
    pub(crate) gossip: Vec<Vec<u8>>,
    pub(crate) frames: Vec<u8>,
    /// In the order of [`RECORDS`].
    pub(crate) records: [Vec<u8>; 3],
}

/// What cluster `a` receives, forwards and stores when `b` publishes one service.
pub(crate) async fn samples(topology: Arc<Topology>) -> Samples {
    let port: ServicePort = "cart.shop:8080".parse().expect("it is a service port");
    let (address, zone) = (([192, 0, 2, 1], 8080).into(), "west-1".parse().ok());
    let endpoint = Endpoint { address, weight: NonZeroU32::MIN, health: Health::Ready, shard: Some("s".into()) };
    let list = List { endpoints: BTreeMap::from([(zone.clone(), vec![endpoint])]).into(), ..List::default() };
    let service = LocalService {
        id: port.service.clone(),
        ports: vec![Port { number: port.port, name: None }],
        endpoints: BTreeMap::from([(port.port, list.endpoints.clone())]).into(),
        capacity: NonZeroU32::new(100),
        warmup: None,
    };
    let services = LocalServices { synced: true, services: [(port.service.clone(), service.into())].into() };
    let demand = [((port.service.clone(), zone), 5.0)].into();

    let start = async |cluster| {
        SimulatedMember::start(name(cluster), topology.clone(), StdRng::seed_from_u64(0)).await.expect("it starts")
    };
    let (mut a, mut b) = (start("a").await, start("b").await);
    b.tell(Arc::new(Local { services: Arc::new(services), demand, ..Local::default() })).await;
    let (mut gossip, mut next) = (Vec::new(), b.round().await.pop());
    while let Some(message) = next {
        gossip.push(message.bytes.to_vec());
        next = if message.to == name("a") { a.take(message).await } else { b.take(message).await };
    }

    let (mut a, b, now) = (a.coordinator, name("b"), Instant::now());
    let event = ListEvent { cluster: b.clone(), port, list: Some((list, "1".to_owned())) };
    let list = frames::list(&event, &origin_of(&topology, &b));
    let all = [frames::all_values(&b, &a.merger.gossip()[&b]), a.states_frame(now), list, frames::clients(&a.total())];
    let frames = all.map(|frame| {
        FollowResponse { frame: Some(frame), ..FollowResponse::default() }.encode_length_delimited_to_vec()
    });
    a.lists.receive(event, None, now);
    a.writes.all_changed(b);
    a.save();
    a.save_epoch().await;
    let records = RECORDS.map(|record| a.records.all(record).expect("memory is readable").remove(0).1);
    Samples { gossip, frames: frames.concat(), records }
}
