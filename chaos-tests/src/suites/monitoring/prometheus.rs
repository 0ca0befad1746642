//! A Prometheus server that scrapes the control planes every second and evaluates the chart's rules.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{RULES, repository};
use crate::runner::addresses::Addresses;
use crate::runner::process::{Launch, Process};
use crate::sockets;
use crate::suites::planes::Planes;

/// A running Prometheus server. Dropping it kills the process.
pub(super) struct Prometheus {
    address: SocketAddr,
    started: Timestamp,
    _process: Process,
}

impl Prometheus {
    pub(super) fn start(planes: &Planes, folder: &Path, seed: u64) -> anyhow::Result<Self> {
        let mut addresses = Addresses::new(!seed);
        let host = addresses.host();
        let address = addresses.port(host, None)?;
        let targets: Vec<_> = planes.site.control_planes.iter().map(|plane| plane.metrics.to_string()).collect();
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [repository(RULES)],
            "scrape_configs": [{"job_name": "portolan", "static_configs": [{"targets": targets}]}],
        });
        let file = folder.join("prometheus.yaml");
        std::fs::write(&file, config.to_string())?;
        let arguments = vec![
            // The kernel ends the server if this process is killed.
            "--pdeathsig=KILL".to_owned(),
            "prometheus".to_owned(),
            format!("--config.file={}", file.display()),
            format!("--storage.tsdb.path={}", folder.join("prometheus").display()),
            format!("--web.listen-address={address}"),
        ];
        let launch = Launch::new("Prometheus".to_owned(), "setpriv".into(), arguments, folder.join("prometheus.log"));
        Ok(Self { address, started: Timestamp::now(), _process: launch.start()? })
    }

    /// The `data` of `GET /api/v1/PATH`.
    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let mut stream = sockets::connect(self.address, Duration::from_secs(10)).await?;
        stream.write_all(format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        let (_, body) = response.split_once("\r\n\r\n").context("the response of Prometheus is not HTTP")?;
        let mut body: Value = serde_json::from_str(body).with_context(|| format!("Prometheus answers: {body}"))?;
        ensure!(body["status"] == "success", "Prometheus answers: {}", body["error"]);
        Ok(body["data"].take())
    }

    /// The current value of an expression with one series; `None` if it has none.
    pub(super) async fn value(&self, expression: &str) -> anyhow::Result<Option<f64>> {
        let data = self.get(&format!("query?query={}", encode(expression))).await;
        Ok(number(&data.with_context(|| expression.to_owned())?["result"][0]["value"]))
    }

    /// The values of all series of an expression since the start, without NaN.
    pub(super) async fn history(&self, expression: &str) -> anyhow::Result<Vec<f64>> {
        let range = format!("start={}&end={}&step=1", self.started.as_second(), Timestamp::now().as_second());
        let data = self.get(&format!("query_range?{range}&query={}", encode(expression))).await;
        let data = data.with_context(|| expression.to_owned())?;
        Ok(items(&data["result"]).flat_map(|series| items(&series["values"])).filter_map(number).collect())
    }

    /// The alerts whose condition holds, whether or not it has lasted long enough to fire.
    pub(super) async fn alerts(&self) -> anyhow::Result<BTreeSet<String>> {
        let data = self.get("alerts").await?;
        Ok(items(&data["alerts"]).filter_map(|alert| Some(alert["labels"]["alertname"].as_str()?.to_owned())).collect())
    }
}

/// The items of a JSON array. Empty for any other value.
pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn number(sample: &Value) -> Option<f64> {
    sample[1].as_str()?.parse().ok().filter(|value: &f64| !value.is_nan())
}

fn encode(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
