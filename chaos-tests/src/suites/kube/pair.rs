//! Two clusters, east and west, each with an API server, a control plane, and the service checkout.shop.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

use super::apiserver::ApiServer;
use super::objects::{Writer, endpoint};
use super::plane::{Plane, Serve};
use super::suite::{Lab, eventually};
use crate::runner::portolan::Portolan;

/// The timeout for a change in one cluster to be visible in the other, on a loaded machine.
pub(super) const WITHIN: Duration = Duration::from_secs(40);

const TOPOLOGY: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: two}
spec:
  regions:
    - {name: east, zones: [east-a], clusters: [{name: east, controlPlane: {address: 127.0.2.1, voter: true}}]}
    - {name: west, zones: [west-a], clusters: [{name: west, controlPlane: {address: 127.0.2.2}}]}
  failover: {east: [{region: west, weight: 1}], west: [{region: east, weight: 1}]}
";

/// A cluster: its API server, and its control plane.
pub(super) struct Site {
    pub(super) client: Client,
    /// `None` while it is down.
    plane: Option<Plane>,
    serve: Serve,
    pub(super) server: ApiServer,
}

/// Starts both clusters, with checkout.shop on port `ports[0]` in east and `ports[1]` in west. `flags` are passed to
/// `serve`. With `--write-imports`, the Multi-Cluster Services CRDs are installed too.
pub(super) async fn two(lab: &Lab, ports: [u16; 2], flags: &[&str]) -> anyhow::Result<[Site; 2]> {
    let folder = &lab.folder;
    let file = folder.join("topology.yaml");
    fs::write(&file, TOPOLOGY).context("cannot write the topology")?;
    let (certs, file) = (folder.join("certs").display().to_string(), file.display().to_string());
    Portolan::new(None)?.run(&["certs", "dev", &certs, "--topology", &file]).await?;
    let east = site(lab, "east", Ipv4Addr::new(127, 0, 2, 1), "10.1.1.1", ports[0], flags).await?;
    let west = site(lab, "west", Ipv4Addr::new(127, 0, 2, 2), "10.1.2.1", ports[1], flags).await?;
    Ok([east, west])
}

async fn site(lab: &Lab, name: &str, host: Ipv4Addr, pod: &str, port: u16, flags: &[&str]) -> anyhow::Result<Site> {
    // Use a different directory from the control plane's data, which a check may delete.
    let server = lab.api_server(&format!("{name}-api")).await?;
    let client = server.client().await?;
    if flags.contains(&"--write-imports") {
        let definitions = lab.tools.mcs_api.display().to_string();
        lab.kubectl(server.kubeconfig(), &["apply", "--server-side", "-f", &definitions]).await?.done()?;
    }
    let shop = Writer::new(client.clone(), "shop").await?;
    let ports = json!([{"name": "grpc", "port": port, "targetPort": 9000}]);
    shop.service("checkout", json!({"ports": ports}), json!({})).await?;
    let ports = json!([{"name": "grpc", "port": 9000}]);
    shop.slice("checkout-1", "checkout", ports, &[endpoint(pod, &format!("{name}-a"))]).await?;
    let certs = lab.folder.join("certs");
    let flag = |flag: &str, value: &Path| format!("{flag}={}", value.display());
    let mut all = vec![
        flag("--topology", &lab.folder.join("topology.yaml")),
        flag("--tls-cert", &certs.join(format!("{name}.pem"))),
        flag("--tls-key", &certs.join(format!("{name}-key.pem"))),
        flag("--tls-ca", &certs.join("ca.pem")),
        "--source=kube".to_owned(),
        flag("--kubeconfig", server.kubeconfig()),
    ];
    all.extend(flags.iter().map(|flag| (*flag).to_owned()));
    let serve = Serve { cluster: name.to_owned(), host, flags: all, node: None, rendered: None, program: None };
    let plane = Some(Plane::start(&lab.folder, &serve).await?);
    Ok(Site { client, plane, serve, server })
}

/// Removes west from the topology file that both clusters share.
pub(super) fn without_west(lab: &Lab) -> anyhow::Result<()> {
    let east_alone: String = TOPOLOGY.split_inclusive('\n').filter(|line| !line.contains("west")).collect();
    fs::write(lab.folder.join("topology.yaml"), east_alone).context("cannot write the topology")
}

impl Site {
    pub(super) fn plane(&self) -> anyhow::Result<&Plane> {
        self.plane.as_ref().context("the control plane is down")
    }

    /// Sends SIGKILL to the control plane.
    pub(super) async fn kill(&mut self) -> anyhow::Result<()> {
        self.plane.take().context("the control plane is down")?.kill().await
    }

    /// Sends SIGTERM to the control plane, so that its successor need not wait for the Lease to expire.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        self.plane.take().context("the control plane is down")?.terminate().await
    }

    /// Starts its control plane again.
    pub(super) async fn start(&mut self, lab: &Lab) -> anyhow::Result<()> {
        self.plane = Some(Plane::start(&lab.folder, &self.serve).await?);
        Ok(())
    }

    /// Starts the control plane again with an empty data directory.
    pub(super) async fn start_anew(&mut self, lab: &Lab) -> anyhow::Result<()> {
        fs::remove_dir_all(lab.folder.join(&self.serve.cluster)).context("cannot empty the data directory")?;
        self.start(lab).await
    }

    fn objects(&self, kind: &str, plural: &str) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("multicluster.x-k8s.io", "v1alpha1", kind);
        Api::namespaced_with(self.client.clone(), "shop", &ApiResource::from_gvk_with_plural(&kind, plural))
    }

    pub(super) fn imports(&self) -> Api<DynamicObject> {
        self.objects("ServiceImport", "serviceimports")
    }

    pub(super) fn exports(&self) -> Api<DynamicObject> {
        self.objects("ServiceExport", "serviceexports")
    }

    /// Exports checkout.shop.
    pub(super) async fn export(&self) -> anyhow::Result<()> {
        self.export_of("checkout").await
    }

    /// Exports a service of `shop`.
    pub(super) async fn export_of(&self, service: &str) -> anyhow::Result<()> {
        let export = json!({"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport",
            "metadata": {"name": service}});
        let export = serde_json::from_value(export)?;
        eventually("the export is accepted", WITHIN, || async {
            Ok(Some(self.exports().create(&PostParams::default(), &export).await?))
        })
        .await?;
        Ok(())
    }

    /// Deletes the export of checkout.shop.
    pub(super) async fn no_export(&self) -> anyhow::Result<()> {
        self.exports().delete("checkout", &DeleteParams::default()).await?;
        Ok(())
    }

    /// The clusters and addresses of the slices that were written here for checkout.shop.
    async fn slices(&self) -> anyhow::Result<Vec<String>> {
        let ours =
            "endpointslice.kubernetes.io/managed-by=portolan.dev,multicluster.kubernetes.io/service-name=checkout";
        let ours = ListParams::default().labels(ours);
        let slices = Api::<EndpointSlice>::namespaced(self.client.clone(), "shop").list(&ours).await?;
        let mut found = Vec::new();
        for slice in slices.items {
            let labels = slice.metadata.labels.unwrap_or_default();
            let source = labels.get("multicluster.kubernetes.io/source-cluster").cloned().unwrap_or_default();
            let addresses = slice.endpoints.iter().flat_map(|endpoint| &endpoint.addresses);
            found.extend(addresses.map(|address| format!("{source} {address}")));
        }
        found.sort();
        Ok(found)
    }

    /// Waits until the imported slices have exactly the entries `wanted`.
    pub(super) async fn shows(&self, wanted: &[&str]) -> anyhow::Result<()> {
        let what = format!("slices with {wanted:?}");
        let shown = eventually(&what, WITHIN, || async { Ok((self.slices().await? == wanted).then_some(())) });
        let log = || self.plane.as_ref().map(Plane::log_end).unwrap_or_default();
        shown.await.with_context(|| format!("last lines of the log:\n{}", log()))
    }

    /// Fails unless the imported slices currently have exactly the entries `wanted`.
    pub(super) async fn has(&self, wanted: &[&str]) -> anyhow::Result<()> {
        let slices = self.slices().await?;
        ensure!(slices == wanted, "there are slices with {slices:?} instead of {wanted:?}");
        Ok(())
    }
}
