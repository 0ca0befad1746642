//! Starts a scenario's clients. Those in their own process use the bootstrap that `portolan bootstrap` prints.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::layout::Layout;
use super::load::{Client, Source, connect};
use super::network::Network;
use super::portolan::{Portolan, RunPaths, SUPERVISE};
use super::process::{Launch, Process};
use super::site::place;
use crate::clients::piped::Piped;
use crate::clients::program::{self, Language, Role};
use crate::clients::{Kind, envoy};
use crate::scenario::Experiment;

const READY_WITHIN: Duration = Duration::from_secs(60);

/// The directory of each installed kind of client.
pub(crate) type Installed = BTreeMap<Kind, PathBuf>;

pub(crate) struct Callers<'a> {
    pub scenario: &'a Experiment,
    pub layout: &'a Layout,
    pub installed: &'a Installed,
    pub network: Option<&'a Network>,
    pub portolan: &'a Portolan,
    pub paths: &'a RunPaths,
}

/// One client, ready to call.
pub(crate) struct Started {
    pub client: Client,
    pub process: Option<Process>,
    /// Its Envoy, to be started at the client's start time: unlike a gRPC channel, it connects before the first call.
    pub envoy: Option<Launch>,
}

impl Callers<'_> {
    pub(crate) async fn start(&self) -> anyhow::Result<Vec<Started>> {
        try_join_all((0..self.layout.clients.len()).map(|index| self.one(index))).await
    }

    async fn one(&self, index: usize) -> anyhow::Result<Started> {
        let (site, host) = (&self.layout.site.clients[index], &self.layout.clients[index]);
        let channel = || connect(site, &host.dial, self.paths);
        let job = host.job.map(|job| anyhow::Ok((job, channel()?))).transpose()?;
        let client = |source| Client { site: site.clone(), source, start: host.start, scale: host.scale, job };
        let Some([listen, admin]) = host.process else {
            return Ok(Started { client: client(Source::Local(channel()?)), process: None, envoy: None });
        };
        let name = format!("{}-{}-{index}", host.kind, place(&site.locality));
        let bootstrap = self.paths.bootstrap(&name);
        std::fs::write(&bootstrap, self.bootstrap(index, &name, listen, admin).await?.to_string())?;
        let launch = |program, arguments| {
            let mut launch = Launch::new(format!("client {name}"), program, arguments, self.paths.log(&name));
            launch.environment.push(("GRPC_XDS_BOOTSTRAP".to_owned(), bootstrap.display().to_string()));
            Network::on_host(self.network, listen.ip(), launch)
        };
        let folder = || self.installed.get(&host.kind).with_context(|| format!("{} is not installed", host.kind));
        let (target, timeout) = (format!("xds:///{}", host.dial), site.group.timeout);
        let ours = |flags: &[String]| {
            let first = ["call".to_owned(), format!("--timeout-ms={}", timeout.as_millis())];
            (self.portolan.ours().to_owned(), [&first, flags].concat())
        };
        let role = Role::Caller { target: &target, rate: 0.0, timeout_seconds: timeout.as_secs_f64() };
        let mut envoy = None;
        let (program, arguments) = match host.kind {
            Kind::Rust => ours(&[format!("--target={target}"), format!("--bootstrap={}", bootstrap.display())]),
            Kind::Grpcio => program::command(Language::Python, &role, folder()?, None),
            Kind::GrpcGo => program::command(Language::Go, &role, folder()?, None),
            Kind::GrpcJava => program::command(Language::Java, &role, folder()?, None),
            Kind::GrpcJs => program::command(Language::Node, &role, folder()?, None),
            Kind::Envoy => {
                let first = vec![SUPERVISE.to_owned(), folder()?.join(envoy::PROGRAM).display().to_string()];
                let supervised =
                    launch(self.portolan.ours().to_owned(), [first, envoy::arguments(&bootstrap)].concat())?;
                envoy = Some(Launch { killed_by_pipe: true, ..supervised });
                ours(&[format!("--proxy={listen}")])
            }
        };
        let (mut process, _introduction, lines) =
            launch(program, arguments)?.start_reading_after(|line| line.starts_with('{'), READY_WITHIN).await?;
        let input = process.take_input().context("the client has no standard input")?;
        Ok(Started { client: client(Source::Piped(Piped::new(input, lines))), process: Some(process), envoy })
    }

    async fn bootstrap(
        &self,
        index: usize,
        name: &str,
        listen: SocketAddr,
        admin: SocketAddr,
    ) -> anyhow::Result<Value> {
        let (site, is_envoy) = (&self.layout.site.clients[index], self.layout.clients[index].kind == Kind::Envoy);
        let mut server = *self.layout.replicas(&site.locality).first().context("the cluster has no control plane")?;
        if let Some(network) = self.network.filter(|_| self.scenario.replicas > 1) {
            server.set_ip(network.subnet.service().into());
        }
        let flags = [
            format!("--topology={}", self.paths.topology().display()),
            format!("--server={server}"),
            format!("--cluster={}", site.locality.cluster),
            format!("--zone={}", site.locality.zone.as_ref().context("the client has no zone")?),
            format!("--node-id={name}"),
        ];
        let admin = format!("--admin-listen={admin}");
        let mut arguments = if is_envoy { vec!["bootstrap", "envoy", &admin] } else { vec!["bootstrap", "grpc"] };
        arguments.extend(flags.iter().map(String::as_str).chain(["--plaintext"]));
        let printed = self.portolan.run(&arguments).await?;
        let mut bootstrap: Value = serde_json::from_str(&printed).context("`portolan bootstrap` did not print JSON")?;
        if let Some(service) = self.scenario.services.iter().find(|it| is_envoy && it.id == site.group.service) {
            let dial = &self.layout.clients[index].dial;
            let name = if dial.contains(':') { dial.clone() } else { format!("{dial}:{}", service.port) };
            let routes = json!({"route_config_name": name, "config_source": envoy::over_ads()});
            bootstrap["static_resources"]["listeners"] = json!([envoy::listener(listen, ("rds", routes), true)]);
        }
        Ok(bootstrap)
    }
}
