//! Policy operations of a run: applies policy at any reachable control plane, probes write availability if the scenario
//! checks it, and reads the history at the end.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::portolan::{CommandError, Portolan, RunPaths};
use super::site::Site;
use crate::verdict::Write;

/// The interval between probe writes.
const PROBE_EVERY: Duration = Duration::from_millis(500);
/// The namespace of the probe's policy, in which there is no service.
const PROBE_NAMESPACE: &str = "chaos-probe";

/// Writes and reads policy.
#[derive(Debug, Clone)]
pub(crate) struct PolicyWriter {
    /// The layout, for the admin addresses.
    pub site: Arc<Site>,
    /// The `portolan` binary.
    pub portolan: Portolan,
    /// The run's folder.
    pub paths: RunPaths,
}

impl PolicyWriter {
    /// Applies a document at the first of `planes` that accepts it, and returns the revision.
    pub(crate) async fn apply(&self, name: &str, document: &str, planes: &[usize]) -> anyhow::Result<u64> {
        let file = self.paths.policy(name);
        std::fs::write(&file, document)?;
        let file = file.display().to_string();
        let mut last = None;
        for plane in planes {
            let address = self.admin(*plane);
            match self.portolan.run(&["policy", "apply", "-f", &file, "-o", "json", "--address", &address]).await {
                Ok(output) => {
                    let revision =
                        serde_json::from_str(&output).ok().and_then(|json| revisions_in(&json).into_iter().max());
                    return revision.ok_or_else(|| {
                        anyhow::anyhow!("the output of `policy apply` has no revision: {}", output.trim())
                    });
                }
                Err(error) => last = Some(error),
            }
        }
        Err(last.map_or_else(|| anyhow::anyhow!("no control plane is running"), Into::into))
    }

    /// Like [`Self::apply`], but retries until `deadline`, because the Raft group may not have formed yet.
    pub(crate) async fn apply_by(
        &self,
        deadline: Instant,
        name: &str,
        document: &str,
        planes: &[usize],
    ) -> anyhow::Result<u64> {
        let mut last = None;
        let tries = async {
            loop {
                match self.apply(name, document, planes).await {
                    Ok(revision) => return revision,
                    Err(error) => last = Some(error),
                }
                tokio::time::sleep(PROBE_EVERY).await;
            }
        };
        let applied = tokio::time::timeout_at(deadline, tries).await;
        applied.map_err(|_| {
            last.unwrap_or_else(|| anyhow::anyhow!("no control plane accepted the policy before the timeout"))
        })
    }

    /// Runs a command at the first of `planes` at which it works, and returns its output.
    pub(crate) async fn command(&self, arguments: &[&str], planes: &[usize]) -> anyhow::Result<String> {
        let mut last = None;
        for plane in planes {
            let address = self.admin(*plane);
            match self.portolan.run(&[arguments, &["--address", &address]].concat()).await {
                Ok(output) => return Ok(output),
                Err(error) => last = Some(error),
            }
        }
        Err(last.map_or_else(|| anyhow::anyhow!("no control plane is running"), Into::into))
    }

    /// The Raft leader, according to the first of `planes` that reports one.
    pub(crate) async fn leader(&self, planes: &[usize]) -> anyhow::Result<usize> {
        for plane in planes {
            let status = self.status(*plane).await?;
            let leader = leader_in(&status);
            let found = self.site.control_planes.iter().position(|site| leader == Some(site.cluster.as_str()));
            if let Some(found) = found {
                return Ok(found);
            }
        }
        anyhow::bail!("no control plane reports a Raft leader")
    }

    /// The version of the first of `planes`. All run the same binary.
    pub(crate) async fn version(&self, planes: &[usize]) -> anyhow::Result<String> {
        let plane = planes.first().ok_or_else(|| anyhow::anyhow!("no control plane is running"))?;
        let status = self.status(*plane).await?;
        version_in(&status).map(str::to_owned).ok_or_else(|| anyhow::anyhow!("the output of `status` has no version"))
    }

    /// The revisions that are in the history.
    pub(crate) async fn history(&self, planes: &[usize]) -> anyhow::Result<Vec<u64>> {
        let plane = planes.first().ok_or_else(|| anyhow::anyhow!("no control plane is running"))?;
        let output = self.portolan.run(&["policy", "history", "-o", "json", "--address", &self.admin(*plane)]).await?;
        Ok(revisions_in(&serde_json::from_str(&output)?))
    }

    async fn status(&self, plane: usize) -> Result<Value, CommandError> {
        let output = self.portolan.run(&["status", "-o", "json", "--address", &self.admin(plane)]).await?;
        Ok(serde_json::from_str(&output).unwrap_or_default())
    }

    fn admin(&self, plane: usize) -> String {
        self.site.control_planes[plane].admin.to_string()
    }

    /// Writes policy repeatedly until `stop` is canceled, and records each result. `zero` is the run's time 0.
    pub(crate) fn probe(&self, zero: Instant, stop: CancellationToken) -> Arc<Mutex<Vec<Write>>> {
        let writes = Arc::new(Mutex::new(Vec::new()));
        let (this, seen) = (self.clone(), Arc::clone(&writes));
        tokio::spawn(async move {
            let planes: Vec<usize> = (0..this.site.control_planes.len()).collect();
            for count in 1_u64.. {
                let asked = Instant::now();
                // The content changes each time, so that no write is a no-op.
                let document = probe_document(count);
                let result = tokio::select! {
                    () = stop.cancelled() => return,
                    result = this.apply("probe", &document, &planes) => result,
                };
                let acknowledged = result.ok().map(|revision| (zero.elapsed(), revision));
                seen.lock().push(Write { asked: asked.saturating_duration_since(zero), acknowledged });
                tokio::time::sleep(PROBE_EVERY).await;
            }
        });
        writes
    }
}

pub(crate) fn probe_document(count: u64) -> String {
    serde_json::json!({
        "apiVersion": crate::scenario::API_VERSION,
        "kind": "TrafficPolicy",
        "metadata": {"name": "probe", "namespace": PROBE_NAMESPACE},
        "spec": {
            "targetRefs": [{"group": "", "kind": "Namespace", "name": PROBE_NAMESPACE}],
            "locality": {"failback": {"ramp": format!("{}s", 1 + count % 3_000)}},
        },
    })
    .to_string()
}

/// Every `revision` field in a JSON response, at any depth.
fn revisions_in(history: &Value) -> Vec<u64> {
    match history {
        Value::Array(items) => items.iter().flat_map(revisions_in).collect(),
        Value::Object(fields) => {
            let own = fields.get("revision").and_then(Value::as_u64);
            own.into_iter().chain(fields.values().flat_map(revisions_in)).collect()
        }
        _ => Vec::new(),
    }
}

/// The cluster whose policy role is `leader`.
fn leader_in(status: &Value) -> Option<&str> {
    let clusters = status.get("clusters")?.as_array()?;
    let leads = |cluster: &&Value| cluster.pointer("/policy/role").and_then(Value::as_str) == Some("leader");
    clusters.iter().find(leads)?.get("name")?.as_str()
}

/// The version of the control plane that answered.
fn version_in(status: &Value) -> Option<&str> {
    status.get("version")?.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_are_found_at_any_depth() {
        let history =
            serde_json::json!({"changes": [{"revision": 3, "object": {"status": {"revision": 3}}}, {"revision": 7}]});
        assert_eq!(revisions_in(&history), [3, 3, 7]);
    }

    #[test]
    fn the_leader_is_the_cluster_with_that_role() {
        let status = serde_json::json!({"clusters": [
            {"name": "use1-a", "policy": {"revision": 4, "role": "voter"}},
            {"name": "usw2-a", "policy": {"revision": 4, "role": "leader"}},
            {"name": "euw1-a", "policy": null},
        ]});
        assert_eq!(leader_in(&status), Some("usw2-a"));
        assert_eq!(leader_in(&serde_json::json!({"clusters": []})), None);
    }

    #[test]
    fn the_version_is_that_of_the_control_plane_that_answers() {
        assert_eq!(version_in(&serde_json::json!({"cluster": "use1-a", "version": "0.9.0"})), Some("0.9.0"));
        assert_eq!(version_in(&Value::Null), None);
    }
}
