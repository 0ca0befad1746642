//! What a topology file or a running control plane knows that a bootstrap needs.

use std::net::SocketAddr;

use portolan_topology::address::HostPort;
use portolan_topology::diagnostic::{nearest, one_of};
use portolan_topology::names::{ClusterName, RegionName, ZoneName};
use portolan_topology::topology::Topology;

use crate::admin::model::{Status, XdsSecurity};

/// What clients dial where the chart is installed as documented.
pub(in crate::cli) const SERVICE: &str = "portolan.portolan.svc";
/// Its port.
pub(in crate::cli) const XDS_PORT: u16 = 7444;
/// Its port in plain text, which is closed unless the chart is told to open it.
const PLAINTEXT_PORT: u16 = 7445;

/// Clusters, and how the control plane that was asked is reached.
#[derive(Debug)]
pub(super) struct Known {
    places: Vec<Place>,
    /// The running control plane that said so; `None`: a file did.
    running: Option<Running>,
}

/// A cluster.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Place {
    pub(super) cluster: ClusterName,
    pub(super) region: RegionName,
    zones: Vec<ZoneName>,
}

#[derive(Debug)]
struct Running {
    cluster: ClusterName,
    security: XdsSecurity,
    xds: Port,
    /// `None`: it has no such port.
    plaintext: Option<Port>,
}

/// Where clients dial.
#[derive(Debug, Clone)]
struct Port {
    /// `None`: not known, as over a port-forward.
    host: Option<String>,
    number: u16,
}

impl Known {
    pub(super) fn from_topology(topology: &Topology) -> Self {
        let place = |cluster: &portolan_topology::topology::Cluster| Place {
            cluster: cluster.name.clone(),
            region: cluster.region.clone(),
            zones: cluster.zones.clone(),
        };
        Self { places: topology.clusters().map(place).collect(), running: None }
    }

    /// `host` is the one under which the control plane was asked; it stands for an address that means all interfaces.
    pub(super) fn from_status(status: &Status, host: Option<&str>) -> Self {
        let reached = |at: SocketAddr| {
            let host = if at.ip().is_unspecified() { host.map(str::to_owned) } else { Some(at.ip().to_string()) };
            Port { host, number: at.port() }
        };
        let places = status.clusters.iter().filter_map(|cluster| {
            Some(Place { cluster: cluster.name.clone(), region: cluster.region.clone()?, zones: cluster.zones.clone() })
        });
        let running = Running {
            cluster: status.cluster.clone(),
            security: status.xds_security,
            xds: reached(status.addresses.xds),
            plaintext: status.addresses.xds_plaintext.map(reached),
        };
        Self { places: places.collect(), running: Some(running) }
    }

    /// Whether the control plane's xDS port speaks plain text.
    pub(super) fn is_plaintext(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.security == XdsSecurity::Plaintext)
    }

    /// The cluster of a client in `zone`.
    pub(super) fn place(&self, zone: &ZoneName, cluster: Option<&ClusterName>) -> Result<&Place, String> {
        if let Some(name) = cluster {
            let known = || self.places.iter().map(|place| place.cluster.as_str());
            let place = self.places.iter().find(|place| place.cluster == *name);
            let place =
                place.ok_or_else(|| format!("--cluster {name}: {}", unknown("cluster", name.as_str(), known())))?;
            return place.zones.contains(zone).then_some(place).ok_or_else(|| {
                let zones = one_of(place.zones.iter().map(ZoneName::as_str));
                format!("--zone {zone}: cluster `{name}` does not span this zone; expected {zones}")
            });
        }
        let spanning: Vec<_> = self.places.iter().filter(|place| place.zones.contains(zone)).collect();
        let own = |place: &&&Place| self.running.as_ref().is_some_and(|running| running.cluster == place.cluster);
        match (spanning.iter().find(own), spanning.as_slice()) {
            (Some(own), _) => Ok(own),
            (None, [only]) => Ok(only),
            (None, []) => {
                let zones = self.places.iter().flat_map(|place| place.zones.iter().map(ZoneName::as_str));
                Err(format!("--zone {zone}: {}", unknown("zone", zone.as_str(), zones)))
            }
            (None, several) => {
                let names = one_of(several.iter().map(|place| place.cluster.as_str()));
                Err(format!("several clusters span {zone}: add --cluster with {names}"))
            }
        }
    }

    /// Where a client at `place` finds its control plane.
    pub(super) fn server(&self, place: &Place, plaintext: bool) -> Result<HostPort, String> {
        let port = match self.running.as_ref().filter(|running| running.cluster == place.cluster) {
            Some(running) if plaintext && !self.is_plaintext() => running.plaintext.clone().ok_or(
                "--plaintext: this control plane has no plaintext port; enable one with --xds-plaintext-addr (in the \
                 chart, xds.plaintext.enabled), or name one with --server",
            )?,
            Some(running) => running.xds.clone(),
            // A topology says where control planes find each other: clients may have to go elsewhere.
            None => Port { host: None, number: if plaintext { PLAINTEXT_PORT } else { XDS_PORT } },
        };
        let Port { host, number } = port;
        host.map(|host| HostPort { host, port: number }).ok_or_else(|| {
            let cluster = &place.cluster;
            format!(
                "the xDS address of cluster `{cluster}` is unknown; add --server HOST:PORT, such as {SERVICE}:{number}"
            )
        })
    }
}

fn unknown<'a>(what: &str, given: &str, known: impl Iterator<Item = &'a str> + Clone) -> String {
    let suggestion = nearest(given, known.clone()).map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
    format!("the topology has no such {what}; expected {}{suggestion}", one_of(known))
}
