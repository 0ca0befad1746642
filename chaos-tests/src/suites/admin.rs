//! A client of the admin API, for checks that send too many requests to start the CLI for each.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::policies::Batch;
use crate::sockets;

/// The user that the history records for writes of this client.
pub(super) const USER: &str = "suite";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The admin port of one control plane.
#[derive(Debug, Clone, Copy)]
pub(super) struct Admin(pub SocketAddr);

/// An error response.
#[derive(Debug, thiserror::Error)]
#[error("{reason}: {message}")]
pub(super) struct Refused {
    pub reason: String,
    pub message: String,
}

impl Admin {
    /// `GET /api/v1/PATH`.
    pub(super) async fn get(self, path: &str) -> anyhow::Result<Value> {
        self.request("GET", path, "").await
    }

    /// The last policy revision that Raft has delivered here.
    pub(super) async fn revision(self) -> anyhow::Result<u64> {
        let status = self.get("status").await?;
        anyhow::ensure!(status["policyFetched"] != true, "Raft has not delivered the policy");
        status["policy"]["revision"].as_u64().context("the status has no policy revision")
    }

    /// Applies `batch` and returns the revision that the control plane acknowledged.
    pub(super) async fn apply(self, batch: &Batch) -> anyhow::Result<u64> {
        self.post("policies", &batch.document()).await
    }

    /// `POST /api/v1/PATH`; returns the revision in the response.
    pub(super) async fn post(self, path: &str, body: &str) -> anyhow::Result<u64> {
        self.request("POST", path, body).await?["revision"].as_u64().context("the response has no revision")
    }

    /// Whether the object `key` exists here.
    pub(super) async fn has(self, key: &str) -> anyhow::Result<bool> {
        match self.get(&format!("policies/{key}")).await {
            Ok(_) => Ok(true),
            Err(error) if error.downcast_ref::<Refused>().is_some_and(|it| it.reason == "NotFound") => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The array `field` of the response to `GET /api/v1/PATH`.
    pub(super) async fn list(self, path: &str, field: &str) -> anyhow::Result<Vec<Value>> {
        match self.get(path).await?[field].take() {
            Value::Array(items) => Ok(items),
            _ => anyhow::bail!("the response to GET {path} has no `{field}`"),
        }
    }

    /// HTTP/1.0, so the response body is everything up to the end of the connection.
    async fn request(self, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let failed = || format!("{method} {path} at {} failed", self.0);
        let mut stream = sockets::connect(self.0, CONNECT_TIMEOUT).await.with_context(failed)?;
        let headers = format!("x-portolan-user: {USER}\r\ncontent-length: {}", body.len());
        let request = format!("{method} /api/v1/{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).await.with_context(failed)?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.with_context(failed)?;
        let (head, body) = response.split_once("\r\n\r\n").with_context(failed)?;
        let body: Value = serde_json::from_str(body).with_context(failed)?;
        if head.split(' ').nth(1) == Some("200") {
            return Ok(body);
        }
        let text = |field: &str| body[field].as_str().unwrap_or_default().to_owned();
        Err(Refused { reason: text("reason"), message: text("error") }.into())
    }
}
