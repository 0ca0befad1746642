//! The commands that need no control plane: `topology`, `certs dev`, `crds`, `version`, `completion`.

use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use jiff::Timestamp;
use portolan_kube::kube::crd;
use portolan_server::admin::model::Status;
use portolan_server::topology_file;
use portolan_topology::diagnostic::nearest;
use portolan_topology::ladder;
use portolan_topology::names::Locality;
use portolan_topology::topology::Topology;

use super::admin_client::{At, Parameters};
use super::bootstrap::SERVICE;
use super::topology_init::Init;
use super::{Failure, output};

#[derive(Debug, Subcommand)]
pub(super) enum TopologyCommand {
    /// Print a draft of a topology file, from the region and zone labels of the clusters' Nodes
    Init(Init),
    /// Validate a topology file and print each zone's failover order
    ///
    /// On a terminal, a topology of more than 10 clusters is summarized in one line per region.
    Check {
        /// The topology file, of at most 32 MiB and 200 levels of nesting
        file: PathBuf,
        /// Treat warnings as errors
        #[arg(long)]
        strict: bool,
        /// Print every failover order, even on a terminal
        #[arg(long, conflicts_with_all = ["summary", "from"])]
        detail: bool,
        /// Print one line per region
        #[arg(long, conflicts_with = "from")]
        summary: bool,
        /// Print only the failover orders of this region, zone or cluster
        #[arg(long, value_name = "NAME")]
        from: Option<String>,
    },
}

/// The most clusters whose failover orders are all printed on a terminal.
const DETAILED: usize = 10;

/// The failover orders of the region, zone or cluster called `name`.
fn orders_from(topology: &Topology, name: &str) -> Result<String, Failure> {
    let is_named = |it: &Locality| {
        it.region.as_str() == name
            || it.cluster.as_str() == name
            || it.zone.as_ref().is_some_and(|zone| zone.as_str() == name)
    };
    let orders: Vec<String> = ladder::ladders_of(topology, is_named).iter().map(ToString::to_string).collect();
    if orders.is_empty() {
        let names = topology
            .clusters()
            .flat_map(|it| it.zones.iter().map(|zone| zone.as_str()).chain([it.name.as_str(), it.region.as_str()]));
        let hint = nearest(name, names).map(|nearest| format!("; did you mean `{nearest}`?")).unwrap_or_default();
        return Err(Failure::Usage(format!("--from: the topology has no region, zone or cluster `{name}`{hint}")));
    }
    Ok(orders.join("\n\n"))
}

impl TopologyCommand {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let (file, strict, detail, summary, from) = match self {
            Self::Init(init) => return init.run(),
            Self::Check { file, strict, detail, summary, from } => (file, strict, *detail, *summary, from),
        };
        let (topology, warnings) = Topology::parse(&file.display().to_string(), &topology_file::read(file)?)?;
        let is_long = std::io::stdout().is_terminal() && topology.clusters().count() > DETAILED;
        output::print(&match from {
            Some(name) => orders_from(&topology, name)?,
            None if summary || (is_long && !detail) => {
                format!("{}\nFor the full failover order, add --from NAME or --detail.", ladder::summary(&topology))
            }
            None => ladder::chart(&topology),
        });
        for warning in &warnings {
            output::error(&warning.to_string());
        }
        if *strict && !warnings.is_empty() {
            return Err(anyhow::anyhow!("--strict treats warnings as errors; found {}", warnings.len()).into());
        }
        Ok(())
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum Certs {
    /// Generate a development CA, a certificate for each cluster of a topology, and a client certificate
    ///
    /// An existing CA in the directory is reused, so you can add a cluster without replacing the certificates in use.
    Dev {
        /// The output directory
        dir: PathBuf,
        /// The topology file
        #[arg(long, env = "PORTOLAN_TOPOLOGY", value_name = "FILE")]
        topology: PathBuf,
        /// A DNS name or IP address for the clusters' certificates, besides portolan.portolan.svc and the topology's; repeatable
        #[arg(long = "name", value_name = "NAME")]
        names: Vec<String>,
        /// Also write CLUSTER.gateway.pem and CLUSTER.gateway-key.pem, for each cluster's network gateway
        #[arg(long)]
        network_gateways: bool,
    },
}

impl Certs {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let Self::Dev { dir, topology, names, network_gateways } = self;
        let (topology, _) = Topology::parse(&topology.display().to_string(), &topology_file::read(topology)?)?;
        let names: Vec<_> = names.iter().filter(|name| *name != SERVICE).cloned().chain([SERVICE.to_owned()]).collect();
        let mut written = portolan_federation::certs::dev(dir, &topology, &names, Timestamp::now())?;
        if *network_gateways {
            written.extend(portolan_federation::certs::dev_gateways(dir, &topology, Timestamp::now())?);
        }
        let lines: Vec<_> = written.iter().map(|path| path.display().to_string()).collect();
        output::print(&lines.join("\n"));
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct Crds {
    /// Write one file per CRD to this directory instead of printing them
    dir: Option<PathBuf>,
}

impl Crds {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let files = crd::files()?;
        let Some(dir) = &self.dir else {
            let texts: Vec<_> = files.into_iter().map(|(_, text)| text).collect();
            output::print(&texts.join("---\n"));
            return Ok(());
        };
        std::fs::create_dir_all(dir).with_context(|| format!("{}: cannot create the directory", dir.display()))?;
        for (name, text) in files {
            let path = dir.join(name);
            std::fs::write(&path, text).with_context(|| format!("{}: cannot write the file", path.display()))?;
            output::print(&path.display().to_string());
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct Version {
    /// Show only this program's version
    #[arg(long)]
    client: bool,
    #[command(flatten)]
    at: At,
}

impl Version {
    pub(super) fn run(&self) -> Result<(), Failure> {
        output::print(&format!("portolan       {}", env!("CARGO_PKG_VERSION")));
        if !self.client {
            let status = self
                .at
                .get("/api/v1/status", Parameters::default())
                .context("cannot get the control plane's version")?;
            let status: Status = serde_json::from_value(status)?;
            output::print(&format!("control plane  {} ({}/{})", status.version, status.cluster, status.node));
        }
        Ok(())
    }
}
