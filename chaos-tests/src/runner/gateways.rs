//! The networks of a run, and their gateways: one Envoy in each zone of each cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use portolan_federation::certs::gateway_files;
use portolan_topology::names::{ClusterName, Locality, NetworkName};
use portolan_topology::topology::{Cluster, Topology};

use super::addresses::Addresses;
use super::portolan::{Portolan, RunPaths, SUPERVISE};
use super::process::Launch;
use crate::clients::envoy;
use crate::poll::Poller;
use crate::scenario::Networks;
use crate::sockets;

const INBOUND_PORT: u16 = 15443;
const HEALTH_PORT: u16 = 15021;

/// The default is one network without gateways.
#[derive(Debug, Default)]
pub(crate) struct Gateways {
    /// Each cluster's network, and whether other networks may call its gateways.
    networks: BTreeMap<ClusterName, (NetworkName, bool)>,
    pub envoys: Vec<(Locality, IpAddr)>,
}

impl Gateways {
    pub(super) fn new(networks: Networks, topology: &Topology, addresses: &mut Addresses) -> Self {
        let mut all = Self::default();
        for cluster in topology.clusters().filter(|_| networks != Networks::Flat) {
            let own = cluster.name.as_str().parse().ok().filter(|_| networks == Networks::PerCluster);
            let is_listed = own.is_some() || !cluster.gateways.is_empty();
            all.networks.insert(cluster.name.clone(), (own.unwrap_or_else(|| cluster.network.clone()), is_listed));
            let localities = cluster.zones.iter().filter_map(|zone| topology.locality(&cluster.name, Some(zone)));
            all.envoys.extend(localities.map(|locality| (locality, addresses.host())));
        }
        all
    }

    pub(super) fn are_apart(&self, a: &ClusterName, b: &ClusterName) -> bool {
        let network = |cluster| self.networks.get(cluster).map(|(network, _)| network);
        network(a) != network(b)
    }

    /// Gives `cluster` its network and gateways in this run.
    pub(super) fn rewrite(&self, cluster: &mut Cluster) {
        let Some((network, is_listed)) = self.networks.get(&cluster.name) else { return };
        let own = self.envoys.iter().filter(|(locality, _)| *is_listed && locality.cluster == cluster.name);
        cluster.gateways = own.map(|(_, address)| SocketAddr::new(*address, INBOUND_PORT).to_string()).collect();
        cluster.network = network.clone();
    }

    /// Waits until each Envoy reaches every listed cluster on another network.
    pub(super) async fn ready(&self) -> anyhow::Result<()> {
        let poller = Poller::new(Duration::from_secs(60), Duration::from_millis(100));
        for (from, address) in &self.envoys {
            for (to, _) in
                self.networks.iter().filter(|(to, (_, is_listed))| *is_listed && self.are_apart(&from.cluster, to))
            {
                let (health, path) = (SocketAddr::new(*address, HEALTH_PORT), format!("/clusters/{to}"));
                while !matches!(sockets::http_status(health, "GET", &path).await, Ok(200)) {
                    ensure!(poller.again().await, "the gateway in {from} does not reach {to}");
                }
            }
        }
        Ok(())
    }
}

/// Writes the bootstrap of an Envoy whose control plane is at `server`. `installed` is Envoy's directory.
pub(super) async fn launch(
    (locality, address): &(Locality, IpAddr),
    server: SocketAddr,
    installed: &Path,
    portolan: &Portolan,
    paths: &RunPaths,
) -> anyhow::Result<Launch> {
    let (cluster, zone) = (&locality.cluster, locality.zone.as_ref().context("the gateway has no zone")?);
    let (name, files) = (format!("gateway-{cluster}-{zone}"), gateway_files(&paths.certs(), cluster));
    let flags = [
        format!("--topology={}", paths.topology().display()),
        format!("--network-gateway={address}"),
        format!("--server={server}"),
        format!("--cluster={cluster}"),
        format!("--zone={zone}"),
        format!("--node-id={name}"),
        format!("--tls-cert={}", files.cert.display()),
        format!("--tls-key={}", files.key.display()),
        format!("--tls-ca={}", files.ca.display()),
    ];
    let command = Vec::from_iter(["bootstrap", "envoy"].into_iter().chain(flags.iter().map(String::as_str)));
    let (bootstrap, log) = (paths.bootstrap(&name), paths.log(&name));
    std::fs::write(&bootstrap, portolan.run(&command).await?)?;
    let supervised = vec![SUPERVISE.to_owned(), installed.join(envoy::PROGRAM).display().to_string()];
    let arguments = [supervised, envoy::arguments(&bootstrap)].concat();
    Ok(Launch { killed_by_pipe: true, ..Launch::new(name, portolan.ours().to_owned(), arguments, log) })
}
