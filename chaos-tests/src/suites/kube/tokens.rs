//! Service-account tokens as client identity, and zones from Nodes, with the chart's RBAC and the Rust client.

use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use kube::api::{DeleteParams, Patch, PostParams};
use kube::{Api, Client};
use portolan_client::ads::XdsClient;
use portolan_client::xds::bootstrap::{Bootstrap, Origin};
use portolan_client::xds::model::Resolution;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::apiserver::ApiServer;
use super::chart;
use super::objects::{Writer, apply, endpoint};
use super::plane::{Plane, Serve};
use super::suite::{Check, Lab, eventually};
use crate::runner::portolan::Portolan;

const SOON: Duration = Duration::from_secs(30);
const IDENTITY: &str = "spiffe://one/ns/shop/sa/cart";

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::new("tokens: a Pod's token gives its identity and zone, and other tokens are refused", identifies),
        Check::new("tokens: old and new clients are served while the API server is down", outlasts_the_api_server),
    ]
}

struct Site {
    lab: Lab,
    server: ApiServer,
    client: Client,
    shop: Writer,
    plane: Plane,
}

impl Site {
    async fn start(lab: Lab) -> anyhow::Result<Self> {
        let server = lab.api_server("api").await?;
        chart::put(&lab, server.kubeconfig(), "install", &[]).await?;
        let client = server.client().await?;
        let shop = Writer::new(client.clone(), "shop").await?;
        shop.node("worker", "here-b").await?;
        shop.service("checkout", json!({"ports": [{"name": "grpc", "port": 8080}]}), json!({})).await?;
        let ports = json!([{"name": "grpc", "port": 8080}]);
        shop.slice("checkout", "checkout", ports, &[endpoint("10.1.0.1", "here-a")]).await?;
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "cart"}});
        Api::<ServiceAccount>::namespaced(client.clone(), "shop")
            .patch("cart", &apply(), &Patch::Apply(account))
            .await?;

        let mut serve = Serve::alone(&lab.folder, &chart::as_installed(&server)?, &["--xds-token-audience=portolan"])?;
        let [certs, topology] = ["certs", "topology.yaml"].map(|name| lab.folder.join(name).display().to_string());
        Portolan::new(None)?.run(&["certs", "dev", &certs, "--topology", &topology]).await?;
        serve.flags.retain(|flag| flag != "--dev");
        let files = [("cert", "one"), ("key", "one-key"), ("ca", "ca")];
        serve.flags.extend(files.map(|(flag, file)| format!("--tls-{flag}={certs}/{file}.pem")));
        let plane = Plane::start(&lab.folder, &serve).await?;
        Ok(Self { lab, server, client, shop, plane })
    }

    fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), "shop")
    }

    /// Creates a Pod on the Node `worker`, and returns the token that its kubelet would project.
    async fn token(&self, pod: &str, audience: &str) -> anyhow::Result<String> {
        let spec =
            json!({"nodeName": "worker", "serviceAccountName": "cart", "containers": [{"name": "c", "image": "i"}]});
        let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod}, "spec": spec});
        self.pods().create(&PostParams::default(), &serde_json::from_value(object)?).await?;
        let (audience, bound) = (format!("--audience={audience}"), format!("--bound-object-name={pod}"));
        let create = ["create", "token", "cart", "-n", "shop", &audience, "--bound-object-kind=Pod", &bound];
        Ok(self.lab.kubectl(self.server.kubeconfig(), &create).await?.done()?.trim().to_owned())
    }

    /// Starts a client without a zone. Its TLS configuration has the CA and `identity`.
    fn connect(
        &self,
        node: Value,
        token: Option<&str>,
        mut identity: Value,
    ) -> anyhow::Result<watch::Receiver<Resolution>> {
        identity["ca_certificate_file"] = json!(self.lab.folder.join("certs/ca.pem"));
        let mut server =
            json!({"server_uri": self.plane.xds(), "channel_creds": [{"type": "tls", "config": identity}]});
        if let Some(token) = token {
            let file = self.lab.folder.join(node["id"].as_str().context("the node has no ID")?);
            std::fs::write(&file, token)?;
            server["call_creds"] = json!([{"type": "jwt_token_file", "config": {"jwt_token_file": file}}]);
        }
        let bootstrap =
            Bootstrap::parse(&json!({"xds_servers": [server], "node": node}).to_string(), Origin::Variable)?;
        Ok(XdsClient::new(bootstrap).watch("xds:///checkout.shop".parse()?))
    }

    /// Waits until the control plane lists the client `id` with `identity` in `zone`.
    async fn lists(&self, id: &str, identity: &str, zone: &str) -> anyhow::Result<()> {
        eventually(&format!("{id} is {identity} in {zone}"), SOON, || async {
            let answer = self.plane.ask(&["clients"]).await?;
            let mut clients = answer["clients"].as_array().into_iter().flatten();
            let found =
                clients.any(|it| it["node"] == id && it["identity"] == identity && it["locality"]["zone"] == zone);
            ensure!(found, "{answer}\n{}", self.plane.log_end());
            Ok(Some(()))
        })
        .await
    }

    async fn served(&self, id: &str, token: &str) -> anyhow::Result<watch::Receiver<Resolution>> {
        let client = self.connect(json!({"id": id}), Some(token), json!({}))?;
        until(&client, |resolution| matches!(resolution, Resolution::Routing(_))).await?;
        self.lists(id, IDENTITY, "here-b").await?;
        Ok(client)
    }

    async fn refused(&self, id: &str, token: Option<&str>, cause: &str) -> anyhow::Result<()> {
        let client = self.connect(json!({"id": id}), token, json!({}))?;
        let names_the_cause =
            |it: &Resolution| matches!(it, Resolution::NoAnswer(it) if it.to_string().contains(cause));
        until(&client, names_the_cause).await.with_context(|| format!("{id} must be refused with `{cause}`"))
    }
}

async fn until(client: &watch::Receiver<Resolution>, wanted: impl FnMut(&Resolution) -> bool) -> anyhow::Result<()> {
    let reached = tokio::time::timeout(SOON, client.clone().wait_for(wanted)).await.is_ok_and(|it| it.is_ok());
    ensure!(reached, "the client has {:?}", *client.borrow());
    Ok(())
}

/// The same token with a part of its signature changed.
fn forged(token: &str) -> anyhow::Result<String> {
    let (message, signature) = token.rsplit_once('.').context("the token has no signature")?;
    Ok(format!("{message}.AAAAAAAA{}", &signature[8..]))
}

async fn identifies(lab: Lab) -> anyhow::Result<()> {
    let site = Site::start(lab).await?;
    let token = site.token("first", "portolan").await?;
    let _first = site.served("first", &token).await?;

    let certs = site.lab.folder.join("certs");
    let certificate =
        json!({"certificate_file": certs.join("client.pem"), "private_key_file": certs.join("client-key.pem")});
    let _certified =
        site.connect(json!({"id": "certified", "metadata": {"portolan.dev/node": "worker"}}), None, certificate)?;
    site.lists("certified", "spiffe://one/client/dev", "here-b").await?;
    site.shop.node("worker", "here-a").await?;
    site.lists("first", IDENTITY, "here-a").await?;

    site.refused("anonymous", None, "a client certificate or a service-account token is required").await?;
    site.refused("other", Some(&site.token("other", "vault").await?), "another audience").await?;
    site.refused("forged", Some(&forged(&token)?), "token is refused").await?;
    let deleted = site.token("deleted", "portolan").await?;
    site.pods().delete("deleted", &DeleteParams::default().grace_period(0)).await?;
    site.refused("deleted", Some(&deleted), "token is refused").await
}

async fn outlasts_the_api_server(lab: Lab) -> anyhow::Result<()> {
    let mut site = Site::start(lab).await?;
    let (known, unseen) = (site.token("known", "portolan").await?, site.token("unseen", "portolan").await?);
    let _open = site.served("open", &known).await?;
    site.server.kill().await?;
    site.served("reconnected", &known).await?;
    site.served("new", &unseen).await?;
    site.refused("forged", Some(&forged(&unseen)?), "the API server is unreachable").await?;
    site.lists("open", IDENTITY, "here-b").await
}
