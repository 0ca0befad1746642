//! Measures links with real packets, to verify that a fault took effect or ended.
//!
//! Each host runs a UDP relay. A probe goes from the runner to one host, across the link to the other, and back to the
//! runner. Only the middle hop passes the switch.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, timeout};

use crate::backend::LISTENING;
use crate::lifeline;
use crate::scenario::Impairment;

const PORT: u16 = 7;

/// Sends each datagram on to the address in its first six bytes, if that is in the same /16. Ends with the runner.
pub(crate) fn relay(address: Ipv4Addr) -> io::Result<()> {
    drop(lifeline::hold());
    let socket = std::net::UdpSocket::bind((address, PORT))?;
    writeln!(io::stdout(), "{LISTENING}")?;
    let mut buffer = [0; 64];
    loop {
        let length = socket.recv(&mut buffer)?;
        if let Some((&[a, b, c, d, high, low], rest)) = buffer[..length].split_first_chunk()
            && address.octets()[..2] == [a, b]
        {
            // A failed send counts as a lost probe.
            drop(socket.send_to(rest, (Ipv4Addr::new(a, b, c, d), u16::from_be_bytes([high, low]))));
        }
    }
}

/// What the probes of one link showed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Measured {
    pub sent: u32,
    pub arrived: u32,
    pub fastest: Option<Duration>,
}

impl Measured {
    /// Whether the link behaves as `expected`. `slack` bounds the delay from above.
    pub(super) fn matches(&self, expected: Impairment, slack: Option<Duration>) -> bool {
        let (sent, lost) = (f64::from(self.sent), f64::from(self.sent - self.arrived));
        let deviation = (sent * expected.loss * (1.0 - expected.loss)).sqrt();
        let in_time = |fastest| fastest >= expected.delay && slack.is_none_or(|slack| fastest < expected.delay + slack);
        (lost - sent * expected.loss).abs() <= 3.0 * deviation && self.fastest.is_none_or(in_time)
    }
}

/// Sends `rounds` probes across each link, and waits for the last of them for `patience`.
pub(super) async fn measure(
    runner: Ipv4Addr,
    links: &[(Ipv4Addr, Ipv4Addr)],
    rounds: u32,
    patience: Duration,
) -> io::Result<Vec<Measured>> {
    let socket = UdpSocket::bind((runner, 0)).await?;
    let hop = |to: SocketAddrV4| [&to.ip().octets()[..], &to.port().to_be_bytes()].concat();
    let back = hop(SocketAddrV4::new(runner, socket.local_addr()?.port()));
    let began = Instant::now();
    let sending = async {
        for _ in 0..rounds {
            for (index, (from, to)) in (0_u8..).zip(links) {
                let sent = began.elapsed().as_micros().to_be_bytes();
                let probe = [&hop(SocketAddrV4::new(*to, PORT))[..], &back, &[index], &sent].concat();
                socket.send_to(&probe, (*from, PORT)).await?;
            }
            sleep(Duration::from_millis(1)).await;
        }
        sleep(patience).await;
        io::Result::Ok(())
    };
    let mut measured = vec![Measured { sent: rounds, ..Measured::default() }; links.len()];
    let mut buffer = [0; 17];
    let mut take = |probe: &[u8; 17]| {
        let [index, sent @ ..] = *probe;
        let sent = Duration::from_micros(u64::try_from(u128::from_be_bytes(sent)).unwrap_or(0));
        let took = began.elapsed().saturating_sub(sent);
        if let Some(link) = measured.get_mut(usize::from(index)) {
            link.arrived = (link.arrived + 1).min(link.sent);
            link.fastest = Some(link.fastest.map_or(took, |fastest| fastest.min(took)));
        }
    };
    tokio::pin!(sending);
    loop {
        tokio::select! {
            done = &mut sending => break done?,
            received = socket.recv(&mut buffer) => received.map(|_| take(&buffer))?,
        }
    }
    // Probes that arrived while the runner was not scheduled.
    while let Ok(Ok(_)) = timeout(Duration::from_millis(1), socket.recv(&mut buffer)).await {
        take(&buffer);
    }
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ms;

    #[test]
    fn a_link_matches_only_the_loss_and_delay_that_it_has() {
        let seen = |arrived, fastest| Measured { sent: 200, arrived, fastest: (arrived > 0).then(|| ms(fastest)) };
        let link = |loss, delay| Impairment { loss, delay: ms(delay) };
        assert!(seen(0, 0).matches(link(1.0, 0), None) && !seen(1, 0).matches(link(1.0, 0), None));
        assert!(seen(200, 1).matches(link(0.0, 0), None) && !seen(199, 1).matches(link(0.0, 0), None));
        assert!(seen(150, 1).matches(link(0.2, 0), None) && !seen(200, 1).matches(link(0.2, 0), None));
        assert!(seen(200, 52).matches(link(0.0, 50), None) && !seen(200, 49).matches(link(0.0, 50), None));
        assert!(!seen(200, 52).matches(link(0.0, 0), Some(ms(50))), "the delay has not ended");
    }
}
