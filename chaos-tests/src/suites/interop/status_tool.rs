//! Fetches the clients' status from the control plane (CSDS) with grpcurl, which discovers the service by reflection.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use serde::Deserialize;
use tokio::process::Command;

const PROGRAM: &str = "bin/grpcurl";
const METHOD: &str = "envoy.service.status.v3.ClientStatusDiscoveryService/FetchClientStatus";
/// The timeout of grpcurl. The response contains every resource of every client.
const WITHIN: Duration = Duration::from_secs(20);

/// A client in grpcurl's output.
#[derive(Debug, Deserialize)]
pub(super) struct Shown {
    node: Node,
    #[serde(default, rename = "genericXdsConfigs")]
    configs: Vec<Config>,
}

#[derive(Debug, Deserialize)]
struct Node {
    id: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    name: String,
    #[serde(default)]
    config_status: String,
    /// The resource, as decoded by grpcurl.
    #[serde(default)]
    xds_config: Option<serde_json::Value>,
}

#[derive(Debug, Deserialize)]
struct Answer {
    config: Vec<Shown>,
}

/// Fetches the status of all clients from `server`. `tool` is grpcurl's directory, and `certs` holds the certificates.
pub(super) async fn fetch(tool: &Path, server: SocketAddr, certs: &Path) -> anyhow::Result<Vec<Shown>> {
    let mut grpcurl = Command::new(tool.join(PROGRAM));
    grpcurl.arg("-cacert").arg(certs.join("ca.pem"));
    grpcurl.arg("-cert").arg(certs.join("client.pem")).arg("-key").arg(certs.join("client-key.pem"));
    grpcurl.args(["-d", "{}", &server.to_string(), METHOD]).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(WITHIN, grpcurl.output());
    let output = output.await.context("grpcurl timed out")?.context("cannot run grpcurl")?;
    anyhow::ensure!(output.status.success(), "grpcurl failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    let answer: Answer = serde_json::from_slice(&output.stdout).context("cannot parse the output of grpcurl")?;
    Ok(answer.config)
}

/// Returns whether `node` is listed with resources that are all synced and decodable, and a description.
pub(super) fn evaluate(shown: &[Shown], node: &str) -> (bool, String) {
    let Some(client) = shown.iter().find(|client| client.node.id == node) else {
        return (false, format!("the client is not among the {} listed", shown.len()));
    };
    if let Some(other) = client.configs.iter().find(|config| config.config_status != "SYNCED") {
        return (false, format!("`{}` is {}", other.name, other.config_status));
    }
    let unread = |config: &&Config| config.xds_config.as_ref().is_none_or(|any| any.get("@error").is_some());
    if let Some(unread) = client.configs.iter().find(unread) {
        return (false, format!("`{}` has no readable contents: {:?}", unread.name, unread.xds_config));
    }
    (!client.configs.is_empty(), format!("grpcurl shows {} resources, all SYNCED", client.configs.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(configs: &str) -> Vec<Shown> {
        serde_json::from_str(&format!(r#"[{{"node": {{"id": "a"}}, "genericXdsConfigs": [{configs}]}}]"#)).unwrap()
    }

    #[test]
    fn a_client_without_resources_or_with_a_nacked_or_undecodable_one_fails() {
        let good = r#"{"name": "x", "configStatus": "SYNCED", "xdsConfig": {"@type": "t"}}"#;
        assert!(evaluate(&shown(good), "a").0);
        assert!(!evaluate(&shown(good), "b").0);
        assert!(!evaluate(&shown(""), "a").0);
        assert!(!evaluate(&shown(&good.replace("SYNCED", "ERROR")), "a").0);
        assert!(!evaluate(&shown(&good.replace(r#""@type": "t""#, r#""@error": "unknown""#)), "a").0);
    }
}
