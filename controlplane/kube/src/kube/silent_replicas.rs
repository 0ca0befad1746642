//! Marks a replica's Pod as not ready when its Node goes silent. Kubernetes takes 40 s or more to do the same, and
//! until then the Services send new connections there: all of them, for clients in that replica's zone.
//!
//! A replica is marked only if its peer and xDS ports accept no connection, nothing arrives on its stream to this
//! replica, and its Pod stays unchanged. A replica that fails to reach another writes a heartbeat to its own Pod. A
//! live replica is therefore either heard or changes its Pod, whichever direction is blocked. The kubelet restores the
//! condition when it recovers.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use portolan_federation::Federation;
use portolan_federation::net::Net;
use portolan_topology::address::HostPort;
use portolan_topology::names::NodeName;
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::api::{Causes, is_ready};

/// The time between two probes, and the timeout of one.
const PERIOD: Duration = Duration::from_secs(1);
/// How long an unreachable replica's Pod must stay unchanged.
const SILENCE: Duration = Duration::from_secs(4);
/// The timeout of one round's requests to the API server.
const API_LIMIT: Duration = Duration::from_secs(3);

/// The federation's streams between this replica and another.
pub trait Streams: Send + Sync {
    /// Whether the stream that this replica opens to `replica` works.
    fn reaches(&self, replica: &NodeName) -> bool;
    /// Whether the stream that `replica` opens to this one works.
    fn hears_from(&self, replica: &NodeName) -> bool;
}

impl Streams for Federation {
    fn reaches(&self, replica: &NodeName) -> bool {
        self.nodes().iter().any(|node| node.name == *replica && node.reachable)
    }

    fn hears_from(&self, replica: &NodeName) -> bool {
        Federation::hears_from(self, replica)
    }
}

/// This replica.
pub struct Own {
    pub name: NodeName,
    /// The xDS port. The other replicas are assumed to use the same one.
    pub xds_port: u16,
    pub net: Arc<dyn Net>,
    pub streams: Arc<dyn Streams>,
}

/// Watches the other `replicas` until the handle is dropped. Each is the name of a Pod in the client's namespace, and its
/// peer address.
pub fn start(client: Client, own: Own, replicas: Vec<(NodeName, String)>) -> AbortOnDropHandle<()> {
    let (pods, own) = (Api::default_namespaced(client), Arc::new(own));
    let others = replicas.into_iter().filter(|(name, _)| *name != own.name).filter_map(|(name, address)| {
        let port = HostPort::parse(&address, None).ok()?.port;
        Some(Other { pods: pods.clone(), own: own.clone(), name, port, host: None, unchanged: None }.watch())
    });
    let watches = futures::future::join_all(others);
    AbortOnDropHandle::new(tokio::spawn(async {
        watches.await;
    }))
}

/// Another replica.
struct Other {
    pods: Api<Pod>,
    own: Arc<Own>,
    name: NodeName,
    port: u16,
    /// Its Pod's IP address while it is ready. DNS is not used, because it may have failed with the same Node.
    host: Option<String>,
    /// While it is unreachable: its Pod's resource version, and when that was first seen.
    unchanged: Option<(Option<String>, Instant)>,
}

impl Other {
    async fn watch(mut self) {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut failing = false;
        loop {
            ticks.tick().await;
            let (accepts, serves) = tokio::join!(self.accepts(self.port), async {
                self.unchanged.is_some() && self.accepts(self.own.xds_port).await
            });
            if accepts || serves || self.own.streams.hears_from(&self.name) {
                self.unchanged = None;
            }
            // Without this stream, the other replica may have no sign of this one but its heartbeat.
            if accepts && self.own.streams.reaches(&self.name) {
                continue;
            }
            let checked = timeout(API_LIMIT, self.check()).await.context("the API server does not respond").flatten();
            if let Err(error) = &checked {
                self.unchanged = None;
                if !failing {
                    tracing::warn!(replica = %self.name, error = %Causes(error.as_ref()), "cannot check whether a replica is silent");
                }
            }
            failing = checked.is_err();
        }
    }

    async fn accepts(&self, port: u16) -> bool {
        let Some(host) = self.host.clone() else { return false };
        matches!(timeout(PERIOD, self.own.net.dial(&HostPort { host, port }.to_string())).await, Ok(Ok(_)))
    }

    /// One round in which the replica was not reached, or there was no address to probe.
    async fn check(&mut self) -> anyhow::Result<()> {
        let pod = self.pods.get_opt(self.name.as_str()).await?.filter(is_ready);
        let host = pod.as_ref().and_then(|pod| pod.status.as_ref()?.pod_ip.clone());
        let probed = host.is_some() && host == self.host;
        self.host = host;
        let Some(pod) = pod.filter(|_| probed) else {
            self.unchanged = None;
            return Ok(());
        };
        let now = Timestamp::now().strftime("%FT%TZ").to_string();
        let heartbeat = json!({"type": "portolan.dev/Heartbeat", "status": "True", "lastProbeTime": now});
        let own = self.set_condition(&self.own.name, None, heartbeat).await?;
        let version = pod.metadata.resource_version;
        self.unchanged.take_if(|(seen, _)| *seen != version);
        let (_, since) = self.unchanged.get_or_insert_with(|| (version.clone(), Instant::now()));
        let is_silent = since.elapsed() >= SILENCE;
        // Never remove the last endpoint. A terminating Pod keeps its Ready condition, but is not an endpoint.
        let another_remains = is_ready(&own) && own.metadata.deletion_timestamp.is_none();
        if is_silent && another_remains {
            let message = format!("{} cannot reach this replica", self.own.name);
            let not_ready = json!({
                "type": "Ready", "status": "False", "reason": "ReplicaSilent", "message": message, "lastTransitionTime": now,
            });
            match self.set_condition(&self.name, version, not_ready).await {
                Ok(_) => tracing::warn!(replica = %self.name, "marked a silent replica as not ready"),
                // The Pod has changed, or a third replica was faster.
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// With `version`, this fails if the Pod has changed since.
    async fn set_condition(&self, pod: &NodeName, version: Option<String>, condition: Value) -> kube::Result<Pod> {
        let mut patch = json!({"status": {"conditions": [condition]}});
        if let Some(version) = version {
            patch["metadata"] = json!({"resourceVersion": version});
        }
        self.pods.patch_status(pod.as_str(), &PatchParams::default(), &Patch::Strategic(patch)).await
    }
}
