//! The few parts of an IPv4 packet that the switch reads and rewrites.

use std::net::{Ipv4Addr, SocketAddrV4};

const TCP: u8 = 6;
const UDP: u8 = 17;

/// A complete TCP or UDP packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Packet {
    bytes: Vec<u8>,
    /// The length of the IP header.
    header: usize,
    /// The offset of the transport checksum.
    checksum: usize,
}

impl Packet {
    /// `None` for any other protocol, a fragment or a truncated packet.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let fixed = bytes.first_chunk::<20>()?;
        let header = usize::from(fixed[0] & 0xf) * 4;
        let length = usize::from(u16::from_be_bytes([fixed[2], fixed[3]]));
        let is_fragment = u16::from_be_bytes([fixed[6], fixed[7]]) & 0x3fff != 0;
        let checksum = match fixed[9] {
            TCP => header + 16,
            UDP => header + 6,
            _ => return None,
        };
        let complete = fixed[0] >> 4 == 4 && header >= 20 && !is_fragment && checksum + 2 <= length;
        Some(Self { bytes: bytes.get(..length).filter(|_| complete)?.to_vec(), header, checksum })
    }

    pub(super) fn source(&self) -> SocketAddrV4 {
        self.address(12, self.header)
    }

    pub(super) fn destination(&self) -> SocketAddrV4 {
        self.address(16, self.header + 2)
    }

    fn address(&self, ip: usize, port: usize) -> SocketAddrV4 {
        let at = |index: usize| self.bytes[index];
        let ip = Ipv4Addr::new(at(ip), at(ip + 1), at(ip + 2), at(ip + 3));
        SocketAddrV4::new(ip, u16::from_be_bytes([at(port), at(port + 1)]))
    }

    pub(super) fn set_source(&mut self, ip: Ipv4Addr) {
        self.bytes[12..16].copy_from_slice(&ip.octets());
    }

    pub(super) fn set_destination(&mut self, ip: Ipv4Addr) {
        self.bytes[16..20].copy_from_slice(&ip.octets());
    }

    /// The packet with its transport checksum, which a veth device leaves unset. The kernel sets the IP checksum.
    pub(super) fn finish(self) -> Vec<u8> {
        let Self { mut bytes, header, checksum } = self;
        bytes[checksum..checksum + 2].fill(0);
        let word = |pair: &[u8]| u64::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
        let words: u64 = bytes[12..20].chunks(2).chain(bytes[header..].chunks(2)).map(word).sum();
        let sum = words + u64::from(bytes[9]) + (bytes.len() - header) as u64;
        // The one's complement of the one's complement sum. It is never 0, which UDP reads as "no checksum".
        let value = (0xffff - sum % 0xffff) as u16;
        bytes[checksum..checksum + 2].copy_from_slice(&value.to_be_bytes());
        bytes
    }

    /// A UDP packet with the payload `abc`.
    #[cfg(test)]
    pub(super) fn sample(from: &str, to: &str) -> Self {
        let [from, to] = [from, to].map(|address| address.parse::<SocketAddrV4>().unwrap());
        let (ips, ports) = ([from, to].map(|it| it.ip().octets()), [from, to].map(|it| it.port().to_be_bytes()));
        let header = [0x45, 0, 0, 31, 0, 0, 0x40, 0, 64, UDP, 0, 0];
        Self::parse(&[&header[..], &ips.concat(), &ports.concat(), &[0, 11, 0, 0], b"abc"].concat()).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_covers_the_rewritten_addresses_and_an_odd_payload() {
        let mut packet = Packet::sample("10.0.0.9:1", "10.0.0.8:2");
        packet.set_source(Ipv4Addr::new(10, 0, 0, 1));
        packet.set_destination(Ipv4Addr::new(10, 0, 0, 2));
        assert_eq!(format!("{} {}", packet.source(), packet.destination()), "10.0.0.1:1 10.0.0.2:2");
        // The addresses, protocol and length of the pseudo-header; the ports, length and payload.
        let sum: u16 = 0x0a01 + 0x0a02 + 17 + 11 + 1 + 2 + 11 + 0x6162 + 0x6300;
        assert_eq!(packet.finish()[26..28], (!sum).to_be_bytes());
    }

    #[test]
    fn truncated_packets_fragments_and_other_protocols_are_ignored() {
        let whole = Packet::sample("10.0.0.1:1", "10.0.0.2:2").finish();
        assert!((0..whole.len()).all(|length| Packet::parse(&whole[..length]).is_none()));
        for (index, value) in [(0, 0x65), (0, 0x41), (0, 0x4f), (6, 0x20), (9, 1)] {
            let mut changed = whole.clone();
            changed[index] = value;
            assert_eq!(Packet::parse(&changed), None, "byte {index}");
        }
    }
}
