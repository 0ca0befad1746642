//! The network of one cluster's programs: turmoil's sockets, with Kubernetes Services and the model's pods added.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use portolan_federation::net::{BoxStream, Listener, Net};

use super::turmoil_net::SimNet;
use crate::world::World;

/// The hosts behind each cluster's Services.
#[derive(Default)]
pub struct Backends {
    /// By cluster, the numbers of the replicas that are ready.
    pub ready: Vec<Vec<usize>>,
    turn: usize,
}

impl Backends {
    /// The next ready replica of `cluster`.
    pub fn next(&mut self, cluster: usize) -> Option<usize> {
        self.turn += 1;
        let ready = self.ready.get(cluster)?;
        ready.get(self.turn % ready.len().max(1)).copied()
    }
}

pub fn host(cluster: usize, replica: usize) -> String {
    format!("c{cluster}-{replica}")
}

#[derive(Clone)]
pub struct ClusterNet {
    pub cluster: usize,
    pub world: Arc<Mutex<World>>,
    pub backends: Arc<Mutex<Backends>>,
}

#[async_trait]
impl Net for ClusterNet {
    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        if let Some((cluster, port)) = address.strip_prefix("peers-").and_then(|rest| rest.split_once(':')) {
            let cluster = cluster.parse().unwrap();
            let replica = self.backends.lock().next(cluster).unwrap_or(0);
            return SimNet.dial(&format!("{}:{port}", host(cluster, replica))).await;
        }
        let pod = address.parse::<SocketAddr>().ok().and_then(|address| {
            let world = self.world.lock();
            let reached = world.reaches_pods(self.cluster, world.pods.get(&address.ip())?.locality.cluster);
            Some((reached, world.listening(address.ip()).is_some()))
        });
        let Some((reached, listens)) = pod else { return SimNet.dial(address).await };
        tokio::time::sleep(Duration::from_millis(10)).await;
        match (reached, listens) {
            (false, _) => pending().await,
            (true, false) => Err(io::ErrorKind::ConnectionRefused.into()),
            (true, true) => Ok(Box::new(tokio::io::empty())),
        }
    }

    async fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        SimNet.listen(address).await
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        SimNet.resolve(address).await
    }
}
