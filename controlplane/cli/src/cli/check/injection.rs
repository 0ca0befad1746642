//! Checks whether the API server gives labeled Pods a bootstrap.

use k8s_openapi::api::core::v1::Pod;
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt as _};
use portolan_kube::kube::api::Causes;
use serde_json::json;

use super::finding::Finding;

/// Creates a labeled Pod as a dry run. Reading the admission policy would prove little, because its failures are ignored.
pub(super) async fn check(client: &Client, namespace: &str) -> Finding {
    match dry_run(client, namespace).await {
        Ok(pod) if pod.annotations().contains_key("portolan.dev/ca") => {
            Finding::good("injection", "active for Pods and namespaces labeled portolan.dev/inject=true")
        }
        Ok(_) => Finding::advice(
            "injection",
            "not active: a labeled Pod gets no bootstrap",
            "enable it, or use portolan inject; see docs/clients.md",
        ),
        Err(error) => Finding::advice(
            "injection",
            format!("not checked: {}", Causes(&error)),
            "it needs a dry run of creating a Pod in this namespace",
        ),
    }
}

async fn dry_run(client: &Client, namespace: &str) -> Result<Pod, kube::Error> {
    let restricted = json!({
        "runAsNonRoot": true,
        "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    let pod = json!({
        "metadata": {"generateName": "portolan-check-", "labels": {"portolan.dev/inject": "true"}},
        "spec": {"containers": [{"name": "check", "image": "portolan", "securityContext": restricted}]},
    });
    let pod = serde_json::from_value(pod).map_err(kube::Error::SerdeError)?;
    Api::namespaced(client.clone(), namespace).create(&PostParams { dry_run: true, field_manager: None }, &pod).await
}
