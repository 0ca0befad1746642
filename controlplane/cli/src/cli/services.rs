//! `portolan services`. It filters the response itself, so the filters work with every version of the control plane.

use clap::{Args, ValueEnum};
use portolan_server::admin::model::{Extended, ServiceShown, ServiceTotals, Services, Status};
use portolan_topology::names::ServiceId;
use portolan_topology::view::Liveness;
use portolan_xds::resources::name::ResourceName;

use super::admin_client::Parameters;
use super::read::Read;
use super::{Failure, render};

#[derive(Debug, Args)]
pub(super) struct ListServices {
    /// Only services whose NAME.NAMESPACE contains this text
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// Only services in these namespaces. -n selects the control plane's own namespace instead
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    in_namespace: Vec<String>,
    /// Only services in these states
    #[arg(long, value_delimiter = ',', ignore_case = true)]
    health: Vec<Health>,
    #[command(flatten)]
    read: Read,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Health {
    /// Neither degraded nor down
    Healthy,
    /// Some endpoint is not ready or in a failed cluster, or this cluster's calls have an unhealthy path or an outage
    Degraded,
    /// No endpoint is ready, except in failed clusters
    Down,
}

fn health(service: &ServiceShown, Extended { base, extension, .. }: &Extended<Status>) -> Health {
    let has_failed = |name| base.clusters.iter().any(|it| &it.name == name && it.state == Liveness::Failed);
    let ready: u64 = service.clusters.iter().filter(|(name, _)| !has_failed(*name)).map(|(_, it)| it.ready).sum();
    // The message of an outage starts with the dialed name.
    let mut outages =
        extension.problems.iter().filter_map(|it| it.message.split(' ').next()?.parse::<ResourceName>().ok());
    let calls_suffer = extension.paths.iter().any(|path| path.service == service.service)
        || outages.any(|name| name.service == service.service);
    match ready {
        0 => Health::Down,
        _ if calls_suffer || ready < service.clusters.values().map(|it| it.total).sum::<u64>() => Health::Degraded,
        _ => Health::Healthy,
    }
}

impl ListServices {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let mut answer = self.read.at.get("/api/v1/services", Parameters::default())?;
        let Services { mut services } = self.read.parse(answer.clone())?;
        services.retain(|it| self.names(&it.service));
        if !self.health.is_empty() {
            let status = self.read.parse(self.read.at.get("/api/v1/status", Parameters::default())?)?;
            services.retain(|it| self.health.contains(&health(it, &status)));
        }
        let kept = std::collections::BTreeSet::from_iter(services.iter().map(|it| it.service.to_string()));
        if let Some(listed) = answer["services"].as_array_mut() {
            listed.retain(|it| it["service"].as_str().is_some_and(|name| kept.contains(name)));
        }
        if let Some(totals) = answer.get_mut("totals").and_then(|it| it.as_object_mut()) {
            totals.retain(|name, _| kept.contains(name));
        }
        self.read.print::<Extended<Services, ServiceTotals>>(answer, render::services)
    }

    fn names(&self, service: &ServiceId) -> bool {
        let is_in = |namespace: &String| namespace.trim().eq_ignore_ascii_case(service.namespace());
        (self.in_namespace.is_empty() || self.in_namespace.iter().any(is_in))
            && self.name.as_ref().is_none_or(|text| service.to_string().contains(&text.trim().to_lowercase()))
    }
}
