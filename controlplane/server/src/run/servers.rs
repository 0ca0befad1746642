//! Serves xDS, the admin API, health and metrics on the open ports.

use std::io;
use std::sync::Arc;

use portolan_core::tasks;
use portolan_federation::net::Listener;
use portolan_federation::tls::{ClientCertificates, Credentials, Incoming, Refusals, Rule};
use portolan_kube::kube::tokens::Verifier;
use portolan_xds::lrs::known;
use portolan_xds::lrs::service::LoadReports;
use portolan_xds::xds::port::Port;
use portolan_xds::xds::port::tokens::Tokens;
use portolan_xds::xds::{grpc_health, grpc_reflection};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::StartError;
use super::listeners::Listeners;
use super::pipeline::Pipeline;
use crate::admin::model::XdsSecurity;
use crate::admin::{self, Admin};
use crate::config::AdminAccess;
use crate::config::ports::{Http, Only};
use crate::drill::DrillLoads;

pub(super) async fn start(
    listeners: Listeners,
    pipeline: &Pipeline,
    credentials: &Arc<Credentials>,
    access: &AdminAccess,
    started: Instant,
    shutdown: &CancellationToken,
) -> Result<Vec<AbortOnDropHandle<()>>, StartError> {
    let Pipeline { cluster, inputs, catalog, xds, loads, readiness, .. } = pipeline;
    let refusals = Arc::new(Refusals::new("xds"));
    let tokens = match (&xds.settings().options.token_audience, &inputs.kubernetes, listeners.xds_tls) {
        (Some(audience), Some((kube, _)), Some(clients)) => {
            let verifier = Verifier::start(kube.client.clone(), audience);
            Some(Tokens::new(verifier, inputs.trust_domain.clone(), clients, refusals.clone()))
        }
        _ => None,
    };
    // A token arrives after the TLS handshake, so the handshake cannot require a client certificate.
    let handshake = if tokens.is_some() { Some(ClientCertificates::Optional) } else { listeners.xds_tls };
    let rule = match handshake {
        Some(clients) => Rule::Clients { tls: credentials.server(clients)?, trust_domain: inputs.trust_domain.clone() },
        None => Rule::Plain,
    };
    let admin = Arc::new(Admin {
        cluster: cluster.clone(),
        node: pipeline.node.clone(),
        started,
        credentials: credentials.clone(),
        addresses: listeners.addresses(pipeline.federation.peer_addr()),
        xds_security: XdsSecurity::of(listeners.xds_tls),
        plaintext_from: listeners.plaintext_from.clone(),
        readiness: readiness.clone(),
        liveness: pipeline.liveness(),
        topology: inputs.topology.clone(),
        topology_status: inputs.topology_status.clone(),
        source_status: inputs.source.status.clone(),
        catalog: catalog.clone(),
        gateways: pipeline.gateways.statuses(),
        policy: pipeline.policy.clone(),
        overrides: pipeline.overrides.clone(),
        drill_loads: DrillLoads::start(
            cluster.clone(),
            pipeline.node.clone(),
            pipeline.federation.clone(),
            loads.clone(),
            pipeline.feedback.clone(),
            pipeline.reconnection.clone(),
        ),
        forbidden: pipeline.forbidden.clone(),
        federation: pipeline.federation.clone(),
        xds: xds.clone(),
        loads: loads.clone(),
        feedback: pipeline.feedback.clone(),
        outages: pipeline.outages.clone(),
        questions: pipeline.questions.clone(),
        reconnection: pipeline.reconnection.clone(),
        events: pipeline.events.clone(),
        totals: admin::Totals::default(),
        failover_demand: Default::default(),
        recorded: Default::default(),
        xds_refusals: refusals.clone(),
    });
    let (known, counters) = (known::to(catalog.clone()), xds.counters().clone());
    let load_reports = LoadReports::new(loads.clone(), known, counters, inputs.topology.clone(), cluster.clone());
    let load_reports = load_reports.metering(pipeline.drain_meter.clone());
    let xds_services = xds
        .port()
        .with(load_reports.with(xds.settings().clone()).feeding(pipeline.feedback.feed.clone()).service())
        .with(grpc_health::follow(readiness.clone()).await)
        .with(grpc_reflection::service()?)
        .with(grpc_reflection::old_service()?);
    let (admin_listener, admin_router) = access.serve(listeners.admin.0, &admin, credentials)?;
    let mut servers = vec![
        serve_xds(&xds_services.with_tokens(tokens), listeners.xds.0, rule, refusals.clone(), shutdown),
        serve_http("admin server", admin_listener, admin_router, shutdown),
        serve_http("metrics server", listeners.metrics.0, admin::health_router(admin.clone()), shutdown),
    ];
    servers.extend(admin::start_tasks(&admin, shutdown));
    if let Some((listener, _)) = listeners.plaintext {
        let only = Only { listener, from: listeners.plaintext_from, refusals: refusals.clone() };
        servers.push(serve_xds(&xds_services, Box::new(only), Rule::Plain, refusals, shutdown));
    }
    Ok(servers)
}

fn serve_xds(
    services: &Port,
    listener: Box<dyn Listener>,
    rule: Rule,
    refusals: Arc<Refusals>,
    shutdown: &CancellationToken,
) -> AbortOnDropHandle<()> {
    let incoming = Incoming::new(listener, rule, refusals);
    tasks::spawn("xDS server", services.clone().serve(incoming, shutdown.clone()))
}

fn serve_http(
    name: &'static str,
    listener: Box<dyn Listener>,
    router: axum::Router,
    shutdown: &CancellationToken,
) -> AbortOnDropHandle<()> {
    let served = axum::serve(Http(listener), router).with_graceful_shutdown(shutdown.clone().cancelled_owned());
    tasks::spawn(name, async move {
        let ended: io::Result<()> = served.await;
        if let Err(error) = ended {
            tracing::error!(%error, "the {name} stopped");
        }
    })
}
