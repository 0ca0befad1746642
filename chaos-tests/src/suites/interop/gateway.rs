//! Envoy gateways, one for each ADS variant, started from the output of `portolan bootstrap envoy`. They must serve
//! Gateway API objects over HTTPS, follow a route to a new backend, survive a control plane restart, and rotate a
//! certificate without closing connections. All go through the steps together, and each is evaluated separately.

mod connection;
mod objects;
mod rules;
mod withdrawal;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use portolan_topology::names::ServiceId;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Certificate, Channel, ClientTlsConfig};

use super::bootstrap::{printed, use_state_of_the_world};
use super::cases::{NOW, OTHER_ZONE, OWN_ZONE, SHARE_CALLS, WEST, WITHIN, in_time};
use super::envoy;
use super::federation::Federation;
use super::outcome::{Check, seconds};
use super::player::call_over;
use super::security::Security;
use super::subject::NAMESPACE;
use super::tally::{Counts, Tally};
use crate::poll::Poller;
use crate::runner::process::Process;
use connection::{Connection, Pair};
use objects::{Echo, SHARD_POD};

const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The detail of a check whose calls did not follow a route.
const NOT_MOVED: &str = "did not move";
/// The request header that selects a shard.
const SHARD_HEADER: &str = "portolan-shard";

/// An Envoy gateway, and the counts of calls through it.
struct Gateway {
    name: &'static str,
    delta: bool,
    listen: SocketAddr,
    /// The plaintext listener.
    plain: SocketAddr,
    process: Option<Process>,
    checks: Vec<Check>,
    echo: Tally,
    split: Tally,
    sharded: Tally,
}

/// Runs the gateway cases with the Envoy in `folder`, once for each of `variants` (true for delta xDS). `service` is a
/// federated service. Returns each gateway's checks.
pub(super) async fn play(
    federation: &mut Federation,
    folder: &Path,
    variants: &[bool],
    service: &ServiceId,
) -> anyhow::Result<Vec<Vec<Check>>> {
    let mut gateways = Vec::new();
    for delta in variants {
        gateways.push(Gateway::new(federation, *delta)?);
    }
    let before = Pair::new()?;
    objects::publish(federation, &gateways, before.manifest(), service).await?;
    for gateway in &mut gateways {
        gateway.start(federation, folder).await?;
    }
    let mut open = Vec::new();
    let opened = connect(&gateways, &before).await;
    for (gateway, opened) in gateways.iter_mut().zip(opened) {
        let (passed, detail) = match &opened {
            Ok((_, took)) => (true, format!("an HTTPRoute answers {} after Envoy was started", seconds(*took))),
            Err(error) => (false, format!("{error:#}")),
        };
        gateway.found("the gateway serves HTTPS", passed, detail);
        open.push(opened.ok().map(|(connection, _)| connection));
    }
    share(&mut gateways, &before).await?;
    let _calls = gateways.iter().map(|it| it.call("echo.test", &before, &it.echo)).collect::<Result<Vec<_>, _>>()?;
    move_a_route(federation, &mut gateways).await?;
    move_it_back_unseen(federation, &mut gateways, service).await?;
    renew_the_certificate(federation, &mut gateways, open).await?;
    rules::play(federation, &mut gateways).await?;
    withdrawal::play(federation, &mut gateways).await?;
    for gateway in &mut gateways {
        gateway.stop().await?;
    }
    objects::forget_the_shard(federation)?;
    Ok(gateways.into_iter().map(|gateway| gateway.checks).collect())
}

/// Checks routing by zone, by shard and by weight.
async fn share(gateways: &mut [Gateway], pair: &Pair) -> anyhow::Result<()> {
    let mut calls = Vec::new();
    for gateway in &*gateways {
        calls.push(gateway.call("echo.test", pair, &gateway.echo)?);
        calls.push(gateway.call("split.test", pair, &gateway.split)?);
        calls.push(call_over(gateway.sharded.clone(), gateway.channel("echo.test", pair)?, (SHARD_HEADER, 1)));
    }
    let enough =
        |gateway: &Gateway| [&gateway.echo, &gateway.split].iter().all(|tally| tally.total().answers() >= SHARE_CALLS);
    until(gateways, enough).await;
    drop(calls);
    for gateway in gateways {
        let enough = enough(gateway);
        let (own, shares, sharded) = (gateway.echo.total(), gateway.split.total(), gateway.sharded.total());
        let own_zone = own.percent_from(OWN_ZONE);
        let passed = enough && own_zone >= 95.0 && own.failures() == 0;
        let detail = format!("{own_zone:.1}% in its own zone, {own}");
        gateway.found("the gateway serves gRPC from its own zone", passed, detail);
        let shard = sharded.percent_from(SHARD_POD);
        let passed = enough && shard == 100.0 && sharded.failures() == 0;
        let detail = format!("{shard:.1}% to its one of two pods, {sharded}");
        gateway.found("a request header selects the shard", passed, detail);
        let west = shares.percent_from(WEST);
        let passed = enough && (west - 20.0).abs() <= 4.0 && shares.failures() == 0;
        let detail = format!("{:.1}/{west:.1}, {shares}", 100.0 - west);
        gateway.found("a route splits 80/20 across two clusters, within 4 points", passed, detail);
    }
    Ok(())
}

/// Points a route at a backend that no route has used before. Calls must follow, and none may fail.
async fn move_a_route(federation: &mut Federation, gateways: &mut [Gateway]) -> anyhow::Result<()> {
    until(gateways, |gateway| gateway.echo.recent(NOW).answers() > 20).await;
    let marks = mark(gateways);
    objects::lead(federation, gateways, Echo::Next)?;
    let took = until(gateways, |gateway| goes(gateway, |now| now.percent_from(OTHER_ZONE) == 100.0)).await;
    let took = took.into_iter().map(|took| took.ok_or(NOT_MOVED)).collect();
    followed(gateways, &marks, took, "a route moves to a new backend");
    Ok(())
}

/// Changes the route while the control plane is down. After its restart, gateways resume with their existing resources.
/// Calls must follow, and none may fail.
async fn move_it_back_unseen(
    federation: &mut Federation,
    gateways: &mut [Gateway],
    service: &ServiceId,
) -> anyhow::Result<()> {
    let marks = mark(gateways);
    federation.kill_plane().await?;
    objects::lead(federation, gateways, Echo::Federated(service))?;
    federation.restart_plane().await?;
    // Measure from each gateway's reconnection, to exclude Envoy's reconnect backoff.
    let took = join_all(gateways.iter().map(async |gateway| {
        if !until_connected(federation, gateway).await? {
            return anyhow::Ok(Err("did not reconnect"));
        }
        let took = until_one(gateway, |gateway| goes(gateway, |now| now.percent_from(OWN_ZONE) >= 95.0)).await;
        Ok(took.ok_or(NOT_MOVED))
    }));
    let took = took.await.into_iter().collect::<Result<_, _>>()?;
    followed(gateways, &marks, took, "follows a route that changed while the control plane was down");
    Ok(())
}

/// Whether the gateway's recent calls satisfy `there`.
fn goes(gateway: &Gateway, there: impl Fn(&Counts) -> bool) -> bool {
    let now = gateway.echo.recent(NOW);
    now.answers() > 0 && there(&now)
}

/// Records under `check` whether each gateway's calls moved in time, with no failure since `marks`.
fn followed(gateways: &mut [Gateway], marks: &[Counts], took: Vec<Result<Duration, &str>>, check: &'static str) {
    for ((gateway, mark), took) in gateways.iter_mut().zip(marks).zip(took) {
        let since = gateway.echo.total().since(mark);
        let detail = match took {
            Ok(took) => format!("moved after {}, {since}", seconds(took)),
            Err(why) => format!("{why}, {since}"),
        };
        gateway.found(check, in_time(took.ok()) && since.failures() == 0, detail);
    }
}

/// New connections must get the new certificate, while the `open` connections and their calls continue.
async fn renew_the_certificate(
    federation: &mut Federation,
    gateways: &mut [Gateway],
    open: Vec<Option<Connection>>,
) -> anyhow::Result<()> {
    let after = Pair::new()?;
    let marks = mark(gateways);
    federation.publish(objects::SECRET_FILE, after.manifest())?;
    let new = connect(gateways, &after).await;
    for (((gateway, mark), new), open) in gateways.iter_mut().zip(marks).zip(new).zip(open) {
        let old = match open {
            Some(mut connection) => connection.get("/livez").await,
            None => Err(anyhow::anyhow!("no connection was open")),
        };
        let since = gateway.echo.total().since(&mark);
        let passed = new.is_ok() && old.is_ok() && since.failures() == 0 && since.answers() > 0;
        let detail = match (new, old) {
            (Ok((_, took)), Ok(())) => {
                format!("a new connection got it after {}, the old connection kept working; {since}", seconds(took))
            }
            (Err(error), _) => format!("no new connection got it: {error:#}"),
            (_, Err(error)) => format!("the open connection was dropped: {error:#}"),
        };
        gateway.found("certificate rotation keeps open connections", passed, detail);
    }
    Ok(())
}

/// Connects to each gateway until it presents `pair`. Returns each connection and how long it took.
async fn connect(gateways: &[Gateway], pair: &Pair) -> Vec<anyhow::Result<(Connection, Duration)>> {
    join_all(gateways.iter().map(|gateway| gateway.connection(pair))).await
}

/// Waits until the control plane lists the gateway as a client. A timeout returns false, because an error would
/// discard the checks of all gateways.
async fn until_connected(federation: &Federation, gateway: &Gateway) -> anyhow::Result<bool> {
    let poller = Poller::new(2 * WITHIN, LOOK_EVERY);
    while !federation.clients().await?.iter().any(|seen| seen.node == gateway.name) {
        if !poller.again().await {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A snapshot of each gateway's call counts.
fn mark(gateways: &[Gateway]) -> Vec<Counts> {
    gateways.iter().map(|gateway| gateway.echo.total()).collect()
}

/// Waits until `holds` is true for each gateway, or the timeout passes. Returns how long each took.
async fn until(gateways: &[Gateway], holds: impl Fn(&Gateway) -> bool) -> Vec<Option<Duration>> {
    join_all(gateways.iter().map(|gateway| until_one(gateway, &holds))).await
}

async fn until_one(gateway: &Gateway, holds: impl Fn(&Gateway) -> bool) -> Option<Duration> {
    let poller = Poller::new(2 * WITHIN, LOOK_EVERY);
    while !holds(gateway) {
        if !poller.again().await {
            return None;
        }
    }
    Some(poller.elapsed())
}

impl Gateway {
    fn new(federation: &mut Federation, delta: bool) -> anyhow::Result<Self> {
        let host = federation.addresses.host();
        Ok(Self {
            name: if delta { "edge" } else { "edge-sotw" },
            delta,
            listen: federation.addresses.port(host, None)?,
            plain: federation.addresses.port(host, None)?,
            process: None,
            checks: Vec::new(),
            echo: Tally::default(),
            split: Tally::default(),
            sharded: Tally::default(),
        })
    }

    async fn start(&mut self, federation: &mut Federation, folder: &Path) -> anyhow::Result<()> {
        let admin = federation.addresses.port(self.listen.ip(), None)?.to_string();
        // `portolan bootstrap` gets the xDS address from the admin API.
        let asked = federation.home()?.admin.to_string();
        let gateway = format!("{NAMESPACE}/{}", self.name);
        let flags = ["--address", &asked, "--gateway", &gateway, "--admin-listen", &admin];
        let mut bootstrap = printed(federation, "envoy", self.name, Security::Mtls, &flags).await?;
        if !self.delta {
            use_state_of_the_world(&mut bootstrap);
        }
        let config = federation.paths.bootstrap(self.name);
        std::fs::write(&config, serde_json::to_vec_pretty(&bootstrap)?)
            .context("cannot write an xDS bootstrap file")?;
        let launch = envoy::launch(&federation.portolan, folder, self.name, federation.paths.log(self.name), &config);
        self.process = Some(launch.start()?);
        Ok(())
    }

    async fn stop(&mut self) -> anyhow::Result<()> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        let killed = process.kill();
        process.gone(killed).await.context("cannot wait for a killed gateway")?;
        Ok(())
    }

    fn found(&mut self, name: &'static str, passed: bool, detail: String) {
        self.checks.push(Check { name, passed, detail });
    }

    /// Starts calling `host`.
    fn call(&self, host: &str, pair: &Pair, tally: &Tally) -> anyhow::Result<AbortOnDropHandle<()>> {
        Ok(call_over(tally.clone(), self.channel(host, pair)?, ("lane", 2)))
    }

    /// A TLS channel to `host`.
    fn channel(&self, host: &str, pair: &Pair) -> anyhow::Result<Channel> {
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&pair.chain)).domain_name(host);
        let endpoint =
            Channel::from_shared(format!("https://{}", self.listen))?.origin(format!("https://{host}").parse()?);
        Ok(endpoint.tls_config(tls)?.connect_lazy())
    }

    /// Retries until a connection presents the certificate `pair` and a request on it succeeds.
    async fn connection(&self, pair: &Pair) -> anyhow::Result<(Connection, Duration)> {
        let poller = Poller::new(WITHIN, LOOK_EVERY);
        let attempt = || async {
            let mut connection = Connection::open(self.listen, pair).await?;
            connection.get("/livez").await?;
            Ok((connection, poller.elapsed()))
        };
        poller.retry(attempt).await
    }
}
