//! Bootstrap values that are read from a topology file or a running control plane.

use std::net::SocketAddr;

use portolan_server::admin::model::{Status, XdsSecurity};
use portolan_topology::address::HostPort;
use portolan_topology::diagnostic::{nearest, one_of};
use portolan_topology::names::{ClusterName, RegionName, ZoneName};
use portolan_topology::topology::Topology;

/// The xDS host name if the chart is installed as documented.
pub(in crate::cli) const SERVICE: &str = "portolan.portolan.svc";
/// The xDS port of that Service.
pub(in crate::cli) const XDS_PORT: u16 = 7444;
/// The plaintext xDS port, which the chart disables by default.
const PLAINTEXT_PORT: u16 = 7445;

/// The known clusters, and the xDS addresses of the queried control plane.
#[derive(Debug)]
pub(super) struct Known {
    clusters: Vec<KnownCluster>,
    /// The queried control plane, or `None` if the values come from a topology file.
    running: Option<Running>,
}

/// A cluster.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct KnownCluster {
    pub(super) cluster: ClusterName,
    pub(super) region: RegionName,
    zones: Vec<ZoneName>,
}

#[derive(Debug)]
struct Running {
    cluster: ClusterName,
    security: XdsSecurity,
    xds: Port,
    /// `None` if the plaintext port is disabled.
    plaintext: Option<Port>,
}

/// An xDS address for clients.
#[derive(Debug, Clone)]
struct Port {
    /// `None` if unknown, as with a port-forward.
    host: Option<String>,
    number: u16,
}

impl Known {
    pub(super) fn from_topology(topology: &Topology) -> Self {
        let entry = |cluster: &portolan_topology::topology::Cluster| KnownCluster {
            cluster: cluster.name.clone(),
            region: cluster.region.clone(),
            zones: cluster.zones.clone(),
        };
        Self { clusters: topology.clusters().map(entry).collect(), running: None }
    }

    /// `host` is the host at which the control plane was queried. It replaces a wildcard listening address.
    pub(super) fn from_status(status: &Status, host: Option<&str>) -> Self {
        let reached = |at: SocketAddr| {
            let host = if at.ip().is_unspecified() { host.map(str::to_owned) } else { Some(at.ip().to_string()) };
            Port { host, number: at.port() }
        };
        let clusters = status.clusters.iter().filter_map(|cluster| {
            Some(KnownCluster {
                cluster: cluster.name.clone(),
                region: cluster.region.clone()?,
                zones: cluster.zones.clone(),
            })
        });
        let running = Running {
            cluster: status.cluster.clone(),
            security: status.xds_security,
            xds: reached(status.addresses.xds),
            plaintext: status.addresses.xds_plaintext.map(reached),
        };
        Self { clusters: clusters.collect(), running: Some(running) }
    }

    /// Whether the control plane's main xDS port is plaintext.
    pub(super) fn is_plaintext(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.security == XdsSecurity::Plaintext)
    }

    /// The cluster of a client in `zone`.
    pub(super) fn cluster_of(&self, zone: &ZoneName, cluster: Option<&ClusterName>) -> Result<&KnownCluster, String> {
        if let Some(name) = cluster {
            let known = || self.clusters.iter().map(|entry| entry.cluster.as_str());
            let entry = self.clusters.iter().find(|entry| entry.cluster == *name);
            let entry =
                entry.ok_or_else(|| format!("--cluster {name}: {}", unknown("cluster", name.as_str(), known())))?;
            return entry.zones.contains(zone).then_some(entry).ok_or_else(|| {
                let zones = one_of(entry.zones.iter().map(ZoneName::as_str));
                format!("--zone {zone}: cluster `{name}` does not span this zone; expected {zones}")
            });
        }
        let spanning: Vec<_> = self.clusters.iter().filter(|entry| entry.zones.contains(zone)).collect();
        let own =
            |entry: &&&KnownCluster| self.running.as_ref().is_some_and(|running| running.cluster == entry.cluster);
        match (spanning.iter().find(own), spanning.as_slice()) {
            (Some(own), _) => Ok(own),
            (None, [only]) => Ok(only),
            (None, []) => {
                let zones = self.clusters.iter().flat_map(|entry| entry.zones.iter().map(ZoneName::as_str));
                Err(format!("--zone {zone}: {}", unknown("zone", zone.as_str(), zones)))
            }
            (None, several) => {
                let names = one_of(several.iter().map(|entry| entry.cluster.as_str()));
                Err(format!("several clusters span {zone}: add --cluster with {names}"))
            }
        }
    }

    /// The xDS address for a client in `entry`.
    pub(super) fn server(&self, entry: &KnownCluster, plaintext: bool) -> Result<HostPort, String> {
        let port = match self.running.as_ref().filter(|running| running.cluster == entry.cluster) {
            Some(running) if plaintext && !self.is_plaintext() => running.plaintext.clone().ok_or(
                "--plaintext: this control plane has no plaintext port; enable one with --xds-plaintext-addr (in the \
                 chart, xds.plaintext.enabled), or name one with --server",
            )?,
            Some(running) => running.xds.clone(),
            // The topology lists only peer addresses, which clients may not be able to use.
            None => Port { host: None, number: if plaintext { PLAINTEXT_PORT } else { XDS_PORT } },
        };
        let Port { host, number } = port;
        host.map(|host| HostPort { host, port: number }).ok_or_else(|| {
            let cluster = &entry.cluster;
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
