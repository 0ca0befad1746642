//! The read-only commands: `status`, `clients`, `endpoints`, `loads` and `explain`.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use portolan_core::gateway::objects::ObjectName;
use portolan_server::admin::ingress::GatewayExplained;
use portolan_server::admin::model::{
    Clients, ClusterExplained, Endpoints, Explained, Extended, Loads, LoadsCoverage, PlanBasis, Status,
};
use portolan_topology::diagnostic::one_of;
use portolan_topology::names::{ClusterName, ZoneName};
use portolan_topology::policy::Scope;
use portolan_xds::resources::target::Target;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::admin_client::{At, Parameters};
use super::format::{self, Format, Output};
use super::{Failure, output, recovery, render};

#[derive(Debug, Args)]
pub(super) struct Read {
    #[command(flatten)]
    pub(super) at: At,
    #[command(flatten)]
    output: Output,
}

impl Read {
    /// Fetches `path` and prints the response. The second argument of `table` is whether `-o wide` is set.
    fn show<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: Parameters,
        table: fn(&T, bool) -> String,
    ) -> Result<(), Failure> {
        self.print(self.at.get(path, parameters)?, table)
    }

    pub(super) fn parse<T: DeserializeOwned>(&self, answer: Value) -> anyhow::Result<T> {
        let unexpected = || format!("{}: this version of portolan cannot parse the response", self.at);
        serde_json::from_value(answer).with_context(unexpected)
    }

    pub(super) fn print<T: DeserializeOwned>(
        &self,
        answer: Value,
        table: fn(&T, bool) -> String,
    ) -> Result<(), Failure> {
        output::print(&match self.output.format {
            Format::Json => format::json(&answer),
            Format::Yaml => format::yaml(&answer)?,
            Format::Table => table(&self.parse(answer)?, false),
            Format::Wide => table(&self.parse(answer)?, true),
        });
        Ok(())
    }

    pub(super) fn status(&self) -> Result<(), Failure> {
        self.show::<Extended<Status>>("/api/v1/status", Parameters::default(), render::status)
    }

    pub(super) fn clients(&self) -> Result<(), Failure> {
        self.show::<Clients>("/api/v1/clients", Parameters::default(), render::clients)
    }
}

#[derive(Debug, Args)]
pub(super) struct EndpointsOf {
    /// The service, such as checkout.shop, or checkout.shop:grpc for one of its ports
    #[arg(value_parser = service)]
    service: String,
    /// Show the endpoints as clients in this zone see them
    #[arg(long, value_name = "ZONE")]
    from: Option<String>,
    #[command(flatten)]
    read: Read,
}

impl EndpointsOf {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let parameters = Parameters::default().with("from", self.from.as_ref());
        self.read.show::<Endpoints>(&format!("/api/v1/endpoints/{}", self.service), parameters, render::endpoints)
    }
}

#[derive(Debug, Args)]
pub(super) struct LoadsOf {
    /// The service, such as checkout.shop
    #[arg(value_parser = service)]
    service: String,
    #[command(flatten)]
    read: Read,
}

impl LoadsOf {
    pub(super) fn run(&self) -> Result<(), Failure> {
        self.read.show::<Extended<Loads, LoadsCoverage>>(
            &format!("/api/v1/loads/{}", self.service),
            Parameters::default(),
            render::loads,
        )
    }
}

#[derive(Debug, Args)]
pub(super) struct Explain {
    /// A service, such as checkout.shop; gateway=NAMESPACE/NAME; or cluster=NAME
    #[arg(value_parser = subject)]
    what: Subject,
    /// The client's zone, or REGION:ZONE; required for a service or gateway
    #[arg(long, value_name = "ZONE")]
    from: Option<String>,
    /// The client's cluster, if several clusters span the zone
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// The name that a gRPC client dials, such as checkout. Hand-written gateways may route only some
    #[arg(long, value_name = "NAME")]
    dialed: Option<String>,
    /// Instead, save the input of the last minutes' path health decisions, for a bug report
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "cluster", "dialed"])]
    record: Option<PathBuf>,
    #[command(flatten)]
    read: Read,
}

/// The subject of `portolan explain`.
#[derive(Debug, Clone)]
enum Subject {
    Service(String),
    Gateway(ObjectName),
    Cluster(ClusterName),
}

/// Checks the form of a service's name. The control plane resolves it, because it knows the cluster's DNS domain.
pub(super) fn service(text: &str) -> Result<String, String> {
    let domain = text.split_once(".svc.").and_then(|(_, rest)| rest.split(':').next()).unwrap_or_default();
    let domain = if domain == "clusterset.local" { "" } else { domain.trim_end_matches('.') };
    let target = Target::resolve(text, domain, None).map_err(|error| error.to_string())?;
    let is_plain = text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.:".contains(&b));
    Ok(if is_plain { text.to_owned() } else { target.name.to_string() })
}

fn subject(text: &str) -> Result<Subject, String> {
    if !text.contains('=') {
        return service(text).map(Subject::Service);
    }
    if let Some(name) = text.strip_prefix("gateway=") {
        return name.parse().map(Subject::Gateway);
    }
    match text.parse::<Scope>() {
        Ok(Scope::Cluster(name)) => Ok(Subject::Cluster(name)),
        Ok(_) => Err("expected a service, gateway=NAMESPACE/NAME or cluster=NAME".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

impl Explain {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let service = match &self.what {
            Subject::Service(service) => service,
            Subject::Gateway(_) | Subject::Cluster(_) if self.record.is_some() => {
                return Err(Failure::Usage("--record needs a service, such as checkout.shop".into()));
            }
            Subject::Gateway(_) | Subject::Cluster(_) if self.dialed.is_some() => {
                return Err(Failure::Usage("--dialed needs a service, such as checkout.shop".into()));
            }
            Subject::Gateway(name) => {
                let path = format!("/api/v1/explain/gateway/{name}");
                return self.read.show::<GatewayExplained>(&path, self.client()?, render::explain_gateway);
            }
            Subject::Cluster(name) => {
                let path = format!("/api/v1/explain/cluster/{name}");
                return self.read.show::<Extended<ClusterExplained>>(
                    &path,
                    Parameters::default(),
                    render::explain_cluster,
                );
            }
        };
        if let Some(file) = &self.record {
            let recording = self.read.at.get(&format!("/api/v1/recordings/{service}"), Parameters::default())?;
            let saved = recovery::save(file, recording.to_string().as_bytes());
            saved.with_context(|| format!("{}: cannot write the file", file.display()))?;
            let steps = recording["frames"].as_array().map_or(0, Vec::len);
            output::print(&format!("saved {steps} steps of {service} to {}\n", file.display()));
            return Ok(());
        }
        let path = format!("/api/v1/explain/{service}");
        let parameters = self.client()?.with("dialed", self.dialed.as_ref());
        self.read.show::<Extended<Explained, PlanBasis>>(&path, parameters, render::explain)
    }

    /// The parameters that say where the client is.
    fn client(&self) -> Result<Parameters, Failure> {
        if self.from.is_none() {
            let zones = self.zones().map(|zones| format!("; {zones}")).unwrap_or_default();
            return Err(Failure::Usage(format!("the client's zone is required: add --from ZONE{zones}")));
        }
        Ok(Parameters::default().with("from", self.from.as_ref()).with("cluster", self.cluster.as_ref()))
    }

    /// Names the zones of the client's cluster, if the control plane answers.
    fn zones(&self) -> Option<String> {
        let status = self.read.at.get("/api/v1/status", Parameters::default()).ok()?;
        let Status { cluster, clusters, .. } = serde_json::from_value::<Extended<Status>>(status).ok()?.base;
        let name = self.cluster.as_deref().unwrap_or(cluster.as_str());
        let cluster = clusters.iter().find(|it| it.name.as_str() == name && !it.zones.is_empty())?;
        Some(format!("a client of {name} is in {}", one_of(cluster.zones.iter().map(ZoneName::as_str))))
    }
}
