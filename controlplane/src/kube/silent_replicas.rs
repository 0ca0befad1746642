//! Marks a replica's Pod as not ready when its node goes silent. Kubernetes takes 40 s or more to do the same, and until
//! then the Services send new connections there: all of them, for clients in that replica's zone.
//!
//! Each replica connects to the others every second. While it cannot reach one that is ready, it writes a heartbeat to its
//! own Pod, and it marks the other only if that Pod stays unchanged. Two replicas that are cut off from each other, but not
//! from the API server, therefore mark neither. The kubelet sets the condition again once it is back.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use portolan_federation::net::Net;
use portolan_topology::address::HostPort;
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

/// Watches the other `replicas` until the handle is dropped. Each is the name of a Pod in the client's namespace, and its
/// peer address.
pub(crate) fn start<'a>(
    client: Client,
    net: &Arc<dyn Net>,
    own: &str,
    replicas: impl Iterator<Item = (&'a str, &'a str)>,
) -> AbortOnDropHandle<()> {
    let pods = Api::default_namespaced(client);
    let others = replicas.filter(|(name, _)| *name != own).filter_map(|(name, address)| {
        let port = HostPort::parse(address, None).ok()?.port;
        let (own, name) = (own.to_owned(), name.to_owned());
        Some(Other { pods: pods.clone(), own, name, port, address: None, unchanged: None }.watch(net.clone()))
    });
    let watches = futures::future::join_all(others);
    AbortOnDropHandle::new(tokio::spawn(async {
        watches.await;
    }))
}

/// Another replica.
struct Other {
    pods: Api<Pod>,
    own: String,
    name: String,
    port: u16,
    /// Its Pod's address while it is ready. DNS is not asked, because it may have failed with the same node.
    address: Option<String>,
    /// While it is unreachable: its Pod's resource version, and when that was first seen.
    unchanged: Option<(Option<String>, Instant)>,
}

impl Other {
    async fn watch(mut self, net: Arc<dyn Net>) {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut failing = false;
        loop {
            ticks.tick().await;
            if let Some(address) = &self.address
                && matches!(timeout(PERIOD, net.dial(address)).await, Ok(Ok(_)))
            {
                self.unchanged = None;
                continue;
            }
            let checked = timeout(API_LIMIT, self.check()).await.context("the API server does not respond").flatten();
            if let Err(error) = &checked {
                self.unchanged = None;
                if !failing {
                    tracing::warn!(replica = self.name, error = %Causes(error.as_ref()), "cannot check whether a replica is silent");
                }
            }
            failing = checked.is_err();
        }
    }

    /// One round after a failed probe, or while there is no address to probe.
    async fn check(&mut self) -> anyhow::Result<()> {
        let pod = self.pods.get_opt(&self.name).await?.filter(is_ready);
        let host = pod.as_ref().and_then(|pod| pod.status.as_ref()?.pod_ip.clone());
        let address = host.map(|host| HostPort { host, port: self.port }.to_string());
        let probed = address.is_some() && address == self.address;
        self.address = address;
        let Some(pod) = pod.filter(|_| probed) else {
            self.unchanged = None;
            return Ok(());
        };
        let now = Timestamp::now().strftime("%FT%TZ").to_string();
        let heartbeat = json!({"type": "portolan.dev/Heartbeat", "status": "True", "lastProbeTime": now});
        let own = self.set_condition(&self.own, None, heartbeat).await?;
        let version = pod.metadata.resource_version;
        self.unchanged.take_if(|(seen, _)| *seen != version);
        let (_, since) = self.unchanged.get_or_insert_with(|| (version.clone(), Instant::now()));
        // A replica that is not ready itself might remove the last endpoint.
        if since.elapsed() >= SILENCE && is_ready(&own) {
            let message = format!("{} cannot reach this replica", self.own);
            let not_ready = json!({
                "type": "Ready", "status": "False", "reason": "ReplicaSilent", "message": message, "lastTransitionTime": now,
            });
            match self.set_condition(&self.name, version, not_ready).await {
                Ok(_) => tracing::warn!(replica = self.name, "marked a silent replica as not ready"),
                // The Pod has changed, or a third replica was faster.
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// With `version`, this fails if the Pod has changed since.
    async fn set_condition(&self, pod: &str, version: Option<String>, condition: Value) -> kube::Result<Pod> {
        let mut patch = json!({"status": {"conditions": [condition]}});
        if let Some(version) = version {
            patch["metadata"] = json!({"resourceVersion": version});
        }
        self.pods.patch_status(pod, &PatchParams::default(), &Patch::Strategic(patch)).await
    }
}
