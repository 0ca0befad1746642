//! The network of one cluster's programs: turmoil's sockets, with Kubernetes Services and the model's pods and Envoys added.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use portolan_federation::net::{BoxStream, Listener, Net};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;
use turmoil::net::{TcpListener, TcpStream};

use super::replica::PLAINTEXT_PORT;
use super::transcript;
use crate::documents::peers;
use crate::history::EnvoyState;
use crate::world::World;

/// The port of an Envoy at which control planes probe it.
const HEALTH_PORT: u16 = 15021;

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
    /// The program's host.
    pub host: String,
    pub world: Arc<Mutex<World>>,
    pub backends: Arc<Mutex<Backends>>,
}

impl ClusterNet {
    /// Whether packets reach the pod or Envoy at `address`, and whether it listens. `None` if there is neither.
    fn connects(&self, address: SocketAddr) -> Option<(bool, bool)> {
        let world = self.world.lock();
        let is_cut = |to: usize| world.cuts.contains(&(self.host.clone(), format!("pods-c{to}")));
        if let Some(envoy) = world.envoys.get(&address.ip()) {
            let to = envoy.locality.cluster;
            let reached = envoy.state != EnvoyState::Silent && world.are_connected(self.cluster, to) && !is_cut(to);
            return Some((reached, envoy.forwarding.listening.contains(&address.port())));
        }
        let to = world.pods.get(&address.ip())?.locality.cluster;
        Some((world.reaches_pods(self.cluster, to) && !is_cut(to), world.listening(address.ip()).is_some()))
    }

    /// A connection on which an Envoy answers `/ready` itself, and passes `/clusters/NAME` on to that cluster's gateway.
    fn answer_probe(&self, envoy: SocketAddr) -> BoxStream {
        let ((near, mut far), world) = (tokio::io::duplex(256), self.world.clone());
        tokio::spawn(async move {
            let mut request = [0; 256];
            let length = far.read(&mut request).await?;
            let path = str::from_utf8(&request[..length]).unwrap().split(' ').nth(1).unwrap_or_default();
            let works = path.strip_prefix("/clusters/c").map_or(path == "/ready", |to| {
                let world = world.lock();
                world.peers_of(&world.envoys[&envoy.ip()], to.parse().unwrap()).next().is_some()
            });
            far.write_all(if works { b"HTTP/1.1 200" } else { b"HTTP/1.1 503" }).await
        });
        Box::new(near)
    }
}

async fn dial_host(address: &str) -> io::Result<BoxStream> {
    let begun = Instant::now();
    match TcpStream::connect(address).await {
        Ok(stream) => Ok(transcript::follow(Box::new(stream), !address.ends_with(&format!(":{PLAINTEXT_PORT}")))),
        // turmoil refuses a dial across a partition at once. A real network would not answer.
        Err(_) if begun.elapsed().is_zero() => pending().await,
        Err(error) => Err(error),
    }
}

#[async_trait]
impl Net for ClusterNet {
    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        if let Some((name, port)) = address.split_once(':').filter(|(name, _)| name.starts_with("peers-")) {
            let addresses = self.world.lock().layout.addresses.clone();
            let current = addresses.into_iter().enumerate().position(|(cluster, times)| peers(cluster, times) == name);
            let Some(cluster) = current else { return pending().await };
            let replica = self.backends.lock().next(cluster).unwrap_or(0);
            return dial_host(&format!("{}:{port}", host(cluster, replica))).await;
        }
        let modeled = address.parse::<SocketAddr>().ok().and_then(|to| Some((to, self.connects(to)?)));
        let Some((to, (reached, listens))) = modeled else { return dial_host(address).await };
        transcript::add(to);
        tokio::time::sleep(Duration::from_millis(10)).await;
        match (reached, listens) {
            (false, _) => pending().await,
            (true, false) => Err(io::ErrorKind::ConnectionRefused.into()),
            (true, true) if to.port() == HEALTH_PORT => Ok(self.answer_probe(to)),
            (true, true) => Ok(Box::new(tokio::io::empty())),
        }
    }

    async fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Listening(TcpListener::bind(address).await?)))
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let (host, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
        Ok(vec![SocketAddr::new(turmoil::lookup(host), port.parse().map_err(io::Error::other)?)])
    }
}

struct Listening(TcpListener);

#[async_trait]
impl Listener for Listening {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok((Box::new(stream), peer))
    }
}
