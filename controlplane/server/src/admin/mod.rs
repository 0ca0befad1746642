//! The admin API (JSON over HTTP), and the health and metrics endpoints.
//!
//! The admin port serves every route, including writes. The metrics port serves only health and metrics. Handlers report
//! the state of the catalog, the federation and the xDS server, and pass writes to the policy service.

mod access;
mod api;
mod dashboard;
mod drain;
mod drill;
mod events;
mod failover_demand;
mod health;
mod incidents;
#[doc(hidden)]
pub mod ingress;
#[doc(hidden)]
pub mod liveness;
mod loads;
mod metrics;
pub mod model;
mod offload;
mod overrides;
mod policy;
mod problems;
mod recovery;
pub(crate) mod remote_routes;
#[doc(hidden)]
pub mod routes;
mod show;
mod totals;
mod voters;
mod what_if;
#[doc(hidden)]
pub mod words;

use std::sync::Arc;

use axum::Router;
use futures::FutureExt as _;
pub(crate) use health::health_router;
use portolan_core::catalog::LiveCatalog;
use portolan_core::gateway::conditions::Statuses;
use portolan_core::overrides::Overrides;
use portolan_core::policy::PolicyService;
use portolan_core::readiness::Readiness;
use portolan_core::tasks;
use portolan_federation::Federation;
use portolan_federation::tls::{Credentials, Refusals};
use portolan_kube::kube::api::mirror::Forbidden;
use portolan_kube::source::SourceStatus;
use portolan_topology::names::{ClusterName, NodeName};
use portolan_topology::topology::Topology;
use portolan_xds::lrs::store::LoadStore;
use portolan_xds::xds::server::XdsServer;
pub(crate) use problems::outages::Outages;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
pub(crate) use totals::Totals;

use crate::admin::liveness::Liveness;
pub use crate::config::AdminAccess;
use crate::config::Network;
use crate::config::ports::Addresses;
use crate::drill::DrillLoads;
use crate::events::History;
use crate::feedback::Feedback;
use crate::questions::Questions;
use crate::reconnection::Reconnection;
use crate::topology_file::TopologyStatus;

/// The state that the admin handlers share.
pub(crate) struct Admin {
    pub(crate) cluster: ClusterName,
    pub(crate) node: NodeName,
    pub(crate) started: Instant,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) addresses: Addresses,
    pub(crate) xds_security: model::XdsSecurity,
    pub(crate) plaintext_from: Vec<Network>,
    pub(crate) readiness: Readiness,
    pub(crate) liveness: Liveness,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) topology_status: watch::Receiver<Arc<TopologyStatus>>,
    pub(crate) source_status: watch::Receiver<Arc<SourceStatus>>,
    pub(crate) catalog: Arc<LiveCatalog>,
    pub(crate) gateways: watch::Receiver<Arc<Statuses>>,
    pub(crate) policy: PolicyService,
    pub(crate) overrides: Overrides,
    pub(crate) drill_loads: DrillLoads,
    /// The resource kinds that RBAC forbids watching, in addition to those that the source reports.
    pub(crate) forbidden: Forbidden,
    pub(crate) federation: Arc<Federation>,
    pub(crate) xds: XdsServer,
    pub(crate) loads: Arc<LoadStore>,
    pub(crate) feedback: Feedback,
    pub(crate) outages: Arc<Outages>,
    pub(crate) questions: Arc<Questions>,
    pub(crate) reconnection: Reconnection,
    pub(crate) events: watch::Receiver<History>,
    pub(crate) totals: Totals,
    pub(crate) failover_demand: failover_demand::FailoverDemand,
    pub(crate) recorded: dashboard::Recorded,
    pub(crate) xds_refusals: Arc<Refusals>,
}

/// Starts the tasks that prepare what the routes report.
pub(crate) fn start_tasks(admin: &Arc<Admin>, shutdown: &CancellationToken) -> [AbortOnDropHandle<()>; 3] {
    let until_shutdown = |task| shutdown.clone().run_until_cancelled_owned(task).map(drop);
    [
        tasks::spawn("dashboard recorder", until_shutdown(dashboard::record(admin.clone()).boxed())),
        tasks::spawn("incidents", until_shutdown(incidents::run(admin.clone()).boxed())),
        // In a very large federation a pass can outlast the limit for stalls, but it blocks no other task.
        tasks::spawn_file_reader("failover demand", until_shutdown(failover_demand::run(admin.clone()).boxed())),
    ]
}

/// The routes of the admin port.
pub(crate) fn router(admin: Arc<Admin>) -> Router {
    let routes = api::router(admin.clone())
        .merge(dashboard::router(admin.clone()))
        .merge(policy::router(admin.clone()))
        .merge(drain::router(admin.clone()))
        .merge(drill::router(admin.clone()))
        .merge(events::router(admin.clone()))
        .merge(what_if::router(admin.clone()))
        .merge(overrides::router(admin.clone()))
        .merge(recovery::router(admin.clone()))
        .merge(voters::router(admin.clone()));
    health_router(admin).merge(offload::routes(routes))
}
