//! Forwards the hosts' packets in user space, so that loss and delay need no kernel module.
//!
//! The kernel does not forward in the runner's namespace. A packet socket sees every packet that arrives there, and a raw
//! socket sends it on.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::links::Links;
use super::packet::Packet;

const ETH_P_IP: u16 = 0x0800;
const IPPROTO_RAW: i32 = 255;
/// The kernel lowers this to its limit.
const BUFFER_BYTES: usize = 8 << 20;

/// Forwards on a thread of its own until the guard is dropped.
pub(super) fn start(links: Arc<Mutex<Links>>, seed: u64) -> io::Result<DropGuard> {
    let ipv4 = Protocol::from(i32::from(ETH_P_IP.to_be()));
    let incoming = Socket::new(packet_domain()?, Type::DGRAM, Some(ipv4))?;
    incoming.set_recv_buffer_size(BUFFER_BYTES)?;
    incoming.set_nonblocking(true)?;
    let outgoing = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(IPPROTO_RAW)))?;
    outgoing.set_send_buffer_size(BUFFER_BYTES)?;
    outgoing.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let incoming = {
        let _entered = runtime.enter();
        UdpSocket::from_std(incoming.into())?
    };
    let stop = CancellationToken::new();
    let forwarding = stop.clone().run_until_cancelled_owned(forward(incoming, outgoing, links, seed));
    std::thread::Builder::new().name("switch".to_owned()).spawn(move || runtime.block_on(forwarding))?;
    Ok(stop.drop_guard())
}

fn packet_domain() -> io::Result<Domain> {
    #[cfg(target_os = "linux")]
    let domain = Some(Domain::PACKET);
    #[cfg(not(target_os = "linux"))]
    let domain = None;
    domain.ok_or_else(|| io::Error::other("network faults need Linux"))
}

async fn forward(incoming: UdpSocket, outgoing: Socket, links: Arc<Mutex<Links>>, seed: u64) {
    let send = |packet: Packet| {
        let to = SocketAddrV4::new(*packet.destination().ip(), 0);
        // A packet that cannot be sent is lost, as in any network.
        drop(outgoing.send_to(&packet.finish(), &to.into()));
    };
    let mut random = StdRng::seed_from_u64(seed);
    let mut buffer = vec![0; 1 << 16];
    // By due time, then by order of arrival.
    let mut delayed: BTreeMap<(Instant, u64), Packet> = BTreeMap::new();
    for sequence in 0..=u64::MAX {
        while let Some(due) = delayed.first_entry().filter(|entry| entry.key().0 <= Instant::now()) {
            send(due.remove());
        }
        let received = match delayed.keys().next() {
            Some((due, _)) => tokio::time::timeout_at(*due, incoming.recv(&mut buffer)).await.ok(),
            None => Some(incoming.recv(&mut buffer).await),
        };
        let Some(mut packet) = received.and_then(Result::ok).and_then(|length| Packet::parse(&buffer[..length])) else {
            continue;
        };
        let delay = links.lock().route(&mut packet, random.random());
        match delay {
            Some(delay) if delay.is_zero() => send(packet),
            Some(delay) => drop(delayed.insert((Instant::now() + delay, sequence), packet)),
            None => {}
        }
    }
}
