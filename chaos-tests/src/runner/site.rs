//! The addresses of all processes of a run, allocated once before any starts.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};

use anyhow::Context;
use portolan_topology::document::{Fields, read_one};
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::topology::{FullTopology, Topology};
use serde_json::{Value, json};

use super::addresses::Addresses;
use super::gateways::Gateways;
use super::portolan::{Portolan, RunPaths};
use crate::scenario::{Clients, Experiment, Scenario};

/// The whole run's layout.
#[derive(Debug, Clone)]
pub struct Site {
    /// The control plane replicas of each cluster, in the topology's order.
    pub control_planes: Vec<ControlPlaneSite>,
    /// The backends.
    pub backends: Vec<BackendSite>,
    /// The clients.
    pub clients: Vec<ClientSite>,
}

/// A control plane's addresses.
#[derive(Debug, Clone)]
pub struct ControlPlaneSite {
    /// Its cluster.
    pub cluster: ClusterName,
    /// The locality that scopes match. A cluster's replicas are assigned to its zones in order.
    pub locality: Locality,
    /// The peer address.
    pub peer: SocketAddr,
    /// The xDS address.
    pub xds: SocketAddr,
    /// The plaintext xDS address, for clients without mTLS. If set, `xds` also accepts clients without a certificate.
    pub plaintext: Option<SocketAddr>,
    /// The admin interface.
    pub admin: SocketAddr,
    /// Health and metrics.
    pub metrics: SocketAddr,
    /// The peer address in the topology file: `peer`, or an unused address if peer connections are blocked.
    pub advertised: SocketAddr,
}

/// A backend's identity, locality and address.
#[derive(Debug, Clone)]
pub struct BackendSite {
    /// The name that it sends in its replies.
    pub name: String,
    /// Its service.
    pub service: ServiceId,
    /// Its locality.
    pub locality: Locality,
    /// Where it listens.
    pub address: SocketAddr,
}

/// A client's locality and settings.
#[derive(Debug, Clone)]
pub struct ClientSite {
    /// Its locality.
    pub locality: Locality,
    /// The settings of its group.
    pub group: Clients,
}

impl Site {
    /// Lays out `scenario` on `topology`.
    pub fn new(scenario: &Scenario, topology: &Topology, addresses: &mut Addresses) -> io::Result<Self> {
        Self::of(&scenario.into(), topology, addresses)
    }

    pub(crate) fn of(scenario: &Experiment, topology: &Topology, addresses: &mut Addresses) -> io::Result<Self> {
        let mut control_planes = Vec::new();
        let replicas = |cluster| (0..usize::from(scenario.replicas)).map(move |replica| (cluster, replica));
        for (cluster, replica) in topology.clusters().flat_map(replicas) {
            let host = addresses.host();
            let mut port = |host| addresses.port(host, None);
            let (peer, xds, admin, metrics) = (port(host)?, port(host)?, port(host)?, port(host)?);
            let advertised = if scenario.block_peers {
                let unused = addresses.host();
                addresses.port(unused, None)?
            } else {
                peer
            };
            control_planes.push(ControlPlaneSite {
                cluster: cluster.name.clone(),
                locality: Locality {
                    region: cluster.region.clone(),
                    zone: cluster.zones.iter().cycle().nth(replica).cloned(),
                    cluster: cluster.name.clone(),
                },
                peer,
                xds,
                plaintext: None,
                admin,
                metrics,
                advertised,
            });
        }
        let mut backends = Vec::new();
        for service in &scenario.services {
            // As in Kubernetes, all of a service's pods use the same port if each has its own address.
            let mut common = None;
            for (locality, count) in service.backends(topology) {
                for index in 0..count {
                    let host = addresses.host();
                    let address = addresses.port(host, common)?;
                    common = common.or(Some(address.port()));
                    let name = format!("{}-{}-{index}", service.id.name(), place(&locality));
                    backends.push(BackendSite {
                        name,
                        service: service.id.clone(),
                        locality: locality.clone(),
                        address,
                    });
                }
            }
        }
        let clients = super::layout::clients(scenario, topology).into_iter().map(|(client, ..)| client).collect();
        Ok(Self { control_planes, backends, clients })
    }

    /// Like [`Site::prepare_with`], on one network.
    #[cfg(feature = "suites")]
    pub(crate) async fn prepare(
        &self,
        topology: &FullTopology,
        portolan: &Portolan,
        paths: &RunPaths,
    ) -> anyhow::Result<()> {
        self.prepare_with(topology, &Gateways::default(), None, portolan, paths).await
    }

    /// Creates the run's directories, topology file and certificates, before any process starts. `service` is an address at
    /// which gateways reach all replicas of their control plane.
    pub(super) async fn prepare_with(
        &self,
        topology: &FullTopology,
        gateways: &Gateways,
        service: Option<IpAddr>,
        portolan: &Portolan,
        paths: &RunPaths,
    ) -> anyhow::Result<()> {
        let clusters = self.control_planes.iter().map(|plane| &plane.cluster);
        paths.make(clusters).context("cannot create the run's directories")?;
        std::fs::write(paths.topology(), self.topology_file(topology, gateways)?)
            .context("cannot write the topology")?;
        let (certs, topology) = (paths.certs().display().to_string(), paths.topology().display().to_string());
        // The certificates name the real addresses, even if the topology advertises unused ones.
        let hosts = self.control_planes.iter().map(|plane| plane.xds.ip()).chain(service);
        let hosts: Vec<String> = hosts.map(|host| host.to_string()).collect();
        let names = hosts.iter().flat_map(|host| ["--name", host]);
        let mut arguments: Vec<&str> =
            ["certs", "dev", &certs, "--topology", &topology].into_iter().chain(names).collect();
        arguments.extend(gateways.envoys.first().map(|_| "--network-gateways"));
        portolan.run(&arguments).await?;
        Ok(())
    }

    fn topology_file(&self, topology: &FullTopology, gateways: &Gateways) -> anyhow::Result<String> {
        let text = self.rewritten(topology, gateways).to_yaml();
        if topology.boundaries.is_empty() {
            return Ok(text);
        }
        let mut boundaries: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (region, boundary) in &topology.boundaries {
            boundaries.entry(boundary).or_default().push(region.as_str());
        }
        let mut file: Value = read_one("the topology", &text, Fields::Any)?;
        file["spec"]["boundaries"] = json!(boundaries);
        Ok(format!("{file:#}"))
    }

    /// The topology with the run's addresses and networks.
    fn rewritten(&self, topology: &Topology, gateways: &Gateways) -> Topology {
        let mut topology = topology.clone();
        let network = topology.clusters().next().map(|cluster| cluster.network.clone());
        for cluster in topology.regions.iter_mut().flat_map(|region| &mut region.clusters) {
            let here = self.control_planes.iter().find(|plane| plane.cluster == cluster.name);
            if let Some(plane) = here {
                cluster.control_plane.host = plane.advertised.ip().to_string();
                cluster.control_plane.port = plane.advertised.port();
            }
            cluster.gateways = Vec::new();
            cluster.network = network.clone().unwrap_or_else(|| cluster.network.clone());
            gateways.rewrite(cluster);
        }
        topology
    }
}

/// A locality as part of a name: `use1-a-us-east-1a`.
#[must_use]
pub fn place(locality: &Locality) -> String {
    let zone = locality.zone.as_ref().map_or("", |zone| zone.as_str());
    format!("{}-{zone}", locality.cluster)
}
