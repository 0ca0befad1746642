//! `portolan bootstrap`: prints a client's xDS bootstrap. The control plane's address, the credentials and the client's
//! locality come from flags. Missing values are read from a topology file or a running control plane.

mod armeria;
mod envoy;
pub(super) mod grpc;
mod known;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use known::Known;
pub(super) use known::{SERVICE, XDS_PORT};
use portolan_core::gateway::objects::ObjectName;
use portolan_core::networks::{EnvoySpec, INBOUND_PORT, Platform};
use portolan_server::admin::model::Status;
use portolan_server::topology_file;
use portolan_topology::address::HostPort;
use portolan_topology::duration::DurationText;
use portolan_topology::names::{ClusterName, RegionName, ZoneName};
use portolan_topology::topology::Topology;

use super::admin_client::{At, Parameters};
use super::{Failure, format, output};

#[derive(Debug, Subcommand)]
pub(super) enum Bootstrap {
    /// Print the bootstrap for a gRPC client or server: the file that GRPC_XDS_BOOTSTRAP names
    Grpc(Box<GrpcArgs>),
    /// Print a bootstrap for `envoy -c FILE` that fetches all configuration over one delta ADS stream
    Envoy(Box<EnvoyArgs>),
    /// Print the bootstrap for Armeria's XdsBootstrap, which balances plain HTTP in the JVM
    Armeria(Box<Common>),
}

#[derive(Debug, Args)]
pub(super) struct Common {
    /// The client's zone
    #[arg(long, value_name = "ZONE")]
    zone: ZoneName,
    /// The client's cluster [default: the control plane's cluster, or the only cluster in the zone]
    #[arg(long, value_name = "NAME")]
    cluster: Option<ClusterName>,
    /// The xDS address to connect to; required with --topology [default: the address of the queried control plane]
    #[arg(long, value_name = "ADDR", value_parser = host_and_port)]
    server: Option<HostPort>,
    /// The PEM file of the CA that signs control plane certificates. All --tls paths refer to the client's machine
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// The client's PEM certificate file. Without --sds-file, Envoy reads it only at startup
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,
    /// The client's PEM private key file
    #[arg(long, value_name = "FILE", requires_all = ["tls_cert", "tls_ca"])]
    tls_key: Option<PathBuf>,
    /// Connect without TLS
    #[arg(long, conflicts_with = "tls_ca")]
    plaintext: bool,
    /// The client's node ID, shown by `portolan clients` [default: $HOSTNAME, which is the Pod name, or else KIND-ZONE]
    #[arg(long, env = "PORTOLAN_NODE_ID", value_name = "ID")]
    node_id: Option<String>,
    /// Read this topology file instead of querying a control plane
    #[arg(long, env = "PORTOLAN_TOPOLOGY", value_name = "FILE")]
    topology: Option<PathBuf>,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Args)]
pub(super) struct GrpcArgs {
    #[command(flatten)]
    common: Common,
    /// The file of a service account token to send instead of a certificate, on the client's machine
    #[arg(long, value_name = "FILE", requires = "tls_ca", conflicts_with_all = ["tls_cert", "plaintext"])]
    token_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(super) struct EnvoyArgs {
    #[command(flatten)]
    common: Common,
    /// The Gateway whose listeners, routes and certificates this Envoy serves
    #[arg(long, value_name = "NAMESPACE/NAME")]
    gateway: Option<ObjectName>,
    /// Make this Envoy part of its cluster's network gateway. It listens at this address, where the cluster's clients reach it
    #[arg(long, value_name = "IP", conflicts_with_all = ["gateway", "plaintext"], requires = "tls_cert")]
    network_gateway: Option<IpAddr>,
    /// The port on which the network gateway accepts other clusters' gateways [default: 15443]
    #[arg(long, value_name = "PORT", requires = "network_gateway")]
    inbound_port: Option<u16>,
    /// The port on which the network gateway offers a forward proxy to callers without xDS [default: none]
    #[arg(long, value_name = "PORT", requires = "network_gateway")]
    proxy_port: Option<u16>,
    /// Also write this JSON file, through which Envoy reloads --tls-cert and --tls-key when they are replaced
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    sds_file: Option<PathBuf>,
    /// The address of Envoy's admin interface
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:9901")]
    admin_listen: SocketAddr,
    /// Close an upstream connection whose data is not acknowledged, or not read, for this long. 0s turns this off, which an
    /// Envoy on another system than Linux needs [default: 3s on Linux unless it is a gateway, or else 0s]
    #[arg(long, value_name = "DURATION")]
    tcp_user_timeout: Option<DurationText>,
}

impl EnvoyArgs {
    /// Off by default for a gateway, which also forwards HTTP/1.1 uploads that a busy backend may be slow to read.
    fn tcp_user_timeout(&self) -> Duration {
        let seconds =
            if cfg!(target_os = "linux") && self.gateway.is_none() && self.network_gateway.is_none() { 3 } else { 0 };
        self.tcp_user_timeout.map_or(Duration::from_secs(seconds), |given| given.0)
    }

    fn network_gateway(&self) -> Option<EnvoySpec> {
        let Common { tls_cert, tls_key, tls_ca, .. } = &self.common;
        Some(EnvoySpec {
            address: self.network_gateway?,
            addresses: Vec::new(),
            inbound_port: self.inbound_port.unwrap_or(INBOUND_PORT),
            proxy_port: self.proxy_port,
            files: [tls_cert.as_ref()?, tls_key.as_ref()?, tls_ca.as_ref()?].map(|file| envoy::watchable(file)),
            platform: if cfg!(target_os = "linux") { Platform::Linux } else { Platform::Unknown },
        })
    }
}

pub(super) fn host_and_port(text: &str) -> Result<HostPort, String> {
    HostPort::parse(text, None).map_err(|error| error.to_string())
}

/// The contents of a bootstrap: the client's identity and how it reaches its control plane.
#[derive(Debug, Clone, PartialEq)]
struct Client {
    id: String,
    region: RegionName,
    zone: ZoneName,
    cluster: ClusterName,
    server: HostPort,
    security: Security,
}

/// The transport security between a client and its control plane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Security {
    Plaintext,
    Tls {
        ca: PathBuf,
        /// Certificate and key.
        identity: Option<(PathBuf, PathBuf)>,
    },
}

impl Bootstrap {
    pub(super) fn run(self) -> Result<(), Failure> {
        let text = match self {
            Self::Grpc(args) => {
                let bootstrap = grpc::bootstrap(&args.common.client("grpc")?);
                match &args.token_file {
                    Some(file) => grpc::with_token(bootstrap, file),
                    None => bootstrap,
                }
            }
            Self::Armeria(common) => armeria::bootstrap(&common.client("armeria")?),
            Self::Envoy(envoy) => {
                let client = envoy.common.client("envoy")?;
                let mut bootstrap = envoy::bootstrap(&client, envoy.gateway.as_ref(), envoy.admin_listen);
                envoy::set_tcp_user_timeout(&mut bootstrap, envoy.tcp_user_timeout());
                if let Some(spec) = envoy.network_gateway() {
                    spec.validate().map_err(Failure::Usage)?;
                    envoy::join_network_gateway(&mut bootstrap, &spec);
                }
                if let Some(file) = &envoy.sds_file {
                    let secret = format::json(&envoy::move_certificate(&mut bootstrap, file));
                    std::fs::write(file, secret).map_err(|error| {
                        Failure::Usage(format!("cannot write --sds-file {}: {error}", file.display()))
                    })?;
                }
                bootstrap
            }
        };
        output::print(&format::json(&text));
        Ok(())
    }
}

impl Common {
    fn client(&self, kind: &str) -> Result<Client, Failure> {
        let known = match &self.topology {
            Some(file) => {
                let (topology, _) = Topology::parse(&file.display().to_string(), &topology_file::read(file)?)?;
                Known::from_topology(&topology)
            }
            None => {
                let status: Status = serde_json::from_value(self.at.get("/api/v1/status", Parameters::default())?)?;
                Known::from_status(&status, self.at.host().as_deref())
            }
        };
        let hostname = || std::env::var("HOSTNAME").ok().filter(|name| !name.is_empty());
        let id = self.node_id.clone().or_else(hostname);
        self.complete(kind, id, &known).map_err(Failure::Usage)
    }

    /// Fills in the values that the flags omit from `known`. An error names the flag to add.
    fn complete(&self, kind: &str, id: Option<String>, known: &Known) -> Result<Client, String> {
        let entry = known.cluster_of(&self.zone, self.cluster.as_ref())?;
        Ok(Client {
            id: id.unwrap_or_else(|| format!("{kind}-{}", self.zone)),
            region: entry.region.clone(),
            zone: self.zone.clone(),
            cluster: entry.cluster.clone(),
            security: self.security(known)?,
            server: match &self.server {
                Some(server) => server.clone(),
                None => known.server(entry, self.plaintext)?,
            },
        })
    }

    fn security(&self, known: &Known) -> Result<Security, String> {
        let identity = self.tls_cert.clone().zip(self.tls_key.clone());
        match &self.tls_ca {
            Some(ca) => Ok(Security::Tls { ca: ca.clone(), identity }),
            None if self.plaintext || known.is_plaintext() => Ok(Security::Plaintext),
            None => {
                Err("no transport security is selected; add --tls-ca FILE (with --tls-cert and --tls-key, unless the \
                     control plane runs with --xds-client-certs optional), or --plaintext"
                    .into())
            }
        }
    }
}
