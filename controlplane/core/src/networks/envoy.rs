//! What an Envoy of a network gateway declares in its node metadata.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;

/// The key that makes an Envoy part of its cluster's network gateway. Its value is the Envoy's address.
pub const ADDRESS_KEY: &str = "portolan.dev/network-gateway";
const PORT_KEY: &str = "portolan.dev/inbound-port";
const PROXY_KEY: &str = "portolan.dev/proxy-port";
/// All addresses of its Pod, separated by commas.
const ADDRESSES_KEY: &str = "portolan.dev/addresses";
const OS_KEY: &str = "portolan.dev/os";
const FILE_KEYS: [&str; 3] = ["portolan.dev/tls-cert", "portolan.dev/tls-key", "portolan.dev/tls-ca"];

/// The default port for other clusters' gateways.
pub const INBOUND_PORT: u16 = 15443;
/// The port for the probes of kubelets and control planes.
pub const HEALTH_PORT: u16 = 15021;
/// The ports for this cluster's clients, one for each destination. They lie below NodePorts and ephemeral ports.
pub const OUTBOUND_PORTS: Range<u16> = 20_000..30_000;

/// The operating system of an Envoy, which decides its socket options.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Platform {
    Linux,
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnvoySpec {
    /// Where it listens, and where this cluster's clients reach it.
    pub address: IpAddr,
    /// Where the inbound port and the forward proxy listen too, for Services of both IP families.
    pub addresses: Vec<IpAddr>,
    pub inbound_port: u16,
    /// The port of the forward proxy, if it offers one.
    pub proxy_port: Option<u16>,
    /// The files of its certificate, its key and the CAs.
    pub files: [String; 3],
    pub platform: Platform,
}

impl EnvoySpec {
    /// Reads and validates the metadata that `get` looks up.
    pub fn from_metadata<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, String> {
        let text = |key| get(key).ok_or_else(|| format!("the node metadata has no string {key}"));
        let port = |key| get(key).map(str::parse).transpose().map_err(|_| format!("{key} is not a port number"));
        let [cert, key, ca] = FILE_KEYS.map(|key| text(key).map(str::to_owned));
        let addresses = get(ADDRESSES_KEY).into_iter().flat_map(|list| list.split(',')).map(str::parse);
        let spec = Self {
            addresses: addresses
                .collect::<Result<_, _>>()
                .map_err(|_| format!("{ADDRESSES_KEY} is not a list of IP addresses"))?,
            address: text(ADDRESS_KEY)?.parse().map_err(|_| format!("{ADDRESS_KEY} is not an IP address"))?,
            inbound_port: port(PORT_KEY)?.unwrap_or(INBOUND_PORT),
            proxy_port: port(PROXY_KEY)?,
            files: [cert?, key?, ca?],
            platform: if get(OS_KEY) == Some("linux") { Platform::Linux } else { Platform::Unknown },
        };
        spec.validate().map(|()| spec)
    }

    pub fn metadata(&self) -> BTreeMap<&'static str, String> {
        let mut all =
            BTreeMap::from([(ADDRESS_KEY, self.address.to_string()), (PORT_KEY, self.inbound_port.to_string())]);
        all.extend(self.proxy_port.map(|port| (PROXY_KEY, port.to_string())));
        all.extend((self.platform == Platform::Linux).then(|| (OS_KEY, "linux".to_owned())));
        all.extend(FILE_KEYS.into_iter().zip(self.files.clone()));
        all
    }

    pub fn validate(&self) -> Result<(), String> {
        if self.address.is_unspecified() {
            return Err(format!("clients cannot call a network gateway at {}; give its own IP address", self.address));
        }
        if self.proxy_port == Some(self.inbound_port) {
            return Err("the forward proxy needs a port other than the inbound port".to_owned());
        }
        let is_reserved = |port: &u16| [0, HEALTH_PORT].contains(port) || OUTBOUND_PORTS.contains(port);
        self.proxy_port.into_iter().chain([self.inbound_port]).find(is_reserved).map_or(Ok(()), |port| {
            let (first, last) = (OUTBOUND_PORTS.start, OUTBOUND_PORTS.end - 1);
            Err(format!("a network gateway cannot use port {port}; avoid 0, {HEALTH_PORT}, and {first} to {last}"))
        })
    }
}
