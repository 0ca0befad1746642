//! The settings that apply to all listeners of a Gateway: its addresses and annotations. Pure.

use std::net::IpAddr;

use super::conditions::Fault;
use super::objects::{GatewayAddress, ObjectName};
use super::snapshot::Snapshot;

/// The prefix of the annotations that are read.
pub const PREFIX: &str = "portolan.dev/";
const MERGE_SLASHES: &str = "portolan.dev/merge-slashes";
const TRUSTED_PROXIES: &str = "portolan.dev/trusted-proxies";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Options {
    /// The addresses to bind. Without any, all IPv4 addresses.
    pub addresses: Vec<IpAddr>,
    /// Whether repeated slashes in a path reach the backend.
    pub keeps_slashes: bool,
    /// The number of proxies in front of the gateway, whose `X-Forwarded-*` headers are believed.
    pub trusted_proxies: u32,
}

impl Options {
    /// The options of a Gateway that has a plan.
    pub fn of(gateway: &ObjectName, objects: &Snapshot) -> Self {
        Self::read(gateway, objects).unwrap_or_default()
    }

    pub(super) fn read(gateway: &ObjectName, objects: &Snapshot) -> Result<Self, Fault> {
        let mut options = Self::default();
        for address in objects.gateways.get(gateway).into_iter().flat_map(|it| &it.spec.addresses) {
            let address = parse(address)?;
            options.addresses.extend((!options.addresses.contains(&address)).then_some(address));
        }
        for (key, value) in objects.annotations.get(gateway).into_iter().flatten() {
            let invalid =
                |expected| Fault::new("Invalid", format!("the annotation {key} is `{value}`: expected {expected}"));
            match (key.as_str(), value.trim().to_ascii_lowercase()) {
                (_, value) if value.is_empty() => {}
                (MERGE_SLASHES, value) => {
                    options.keeps_slashes = !value.parse::<bool>().map_err(|_| invalid("true or false"))?
                }
                (TRUSTED_PROXIES, value) => {
                    options.trusted_proxies = value.parse().map_err(|_| invalid("a whole number"))?
                }
                _ => {}
            }
        }
        Ok(options)
    }
}

fn parse(address: &GatewayAddress) -> Result<IpAddr, Fault> {
    let (kind, value) =
        (address.r#type.as_deref().unwrap_or("IPAddress"), address.value.as_deref().unwrap_or_default());
    let parsed = value.parse().ok().filter(|_| kind == "IPAddress");
    parsed.ok_or_else(|| Fault::new("UnsupportedAddress", format!("the {kind} `{value}`: expected an IPAddress")))
}
