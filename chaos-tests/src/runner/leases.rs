//! The Lease resource of the Kubernetes API, with which a cluster's replicas elect their publisher.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Path, State};
use axum::http::{Method, StatusCode};
use axum::routing::any;
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;

use super::network::{Network, ipv4};
use super::portolan::RunPaths;
use crate::sockets;

/// The name of each cluster's Lease. The cluster's name is its namespace.
pub(super) const NAME: &str = "publisher";
const PORT: u16 = 6443;

/// One Lease for each namespace.
#[derive(Debug, Default)]
struct Store {
    leases: HashMap<String, Value>,
    version: u64,
}

impl Store {
    fn handle(&mut self, method: &Method, namespace: &str, mut lease: Value) -> (StatusCode, Value) {
        let version = |lease: &Value| lease["metadata"]["resourceVersion"].clone();
        let (code, reason) = match (method, self.leases.get(namespace)) {
            (&Method::GET, Some(stored)) => return (StatusCode::OK, stored.clone()),
            (&Method::GET | &Method::PUT, None) => (StatusCode::NOT_FOUND, "NotFound"),
            (&Method::POST, Some(_)) => (StatusCode::CONFLICT, "AlreadyExists"),
            (&Method::PUT, Some(stored)) if version(stored) != version(&lease) => (StatusCode::CONFLICT, "Conflict"),
            (&Method::POST | &Method::PUT, _) if lease["metadata"].is_object() => {
                self.version += 1;
                lease["metadata"]["resourceVersion"] = json!(self.version.to_string());
                self.leases.insert(namespace.to_owned(), lease.clone());
                return (StatusCode::OK, lease);
            }
            _ => (StatusCode::BAD_REQUEST, "BadRequest"),
        };
        (
            code,
            json!({"kind": "Status", "status": "Failure", "reason": reason, "message": reason, "code": code.as_u16()}),
        )
    }
}

/// Serves Leases until the handle is dropped, and writes the kubeconfig. A host that is partitioned from everything gets
/// no answer.
pub(super) fn serve(network: &Arc<Network>, paths: &RunPaths) -> std::io::Result<AbortOnDropHandle<()>> {
    let address = SocketAddr::from((network.subnet.runner(), PORT));
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "chaos",
        "clusters": [{"name": "chaos", "cluster": {"server": format!("http://{address}")}}],
        "users": [{"name": "chaos", "user": {}}],
        "contexts": [{"name": "chaos", "context": {"cluster": "chaos", "user": "chaos"}}],
    });
    std::fs::write(paths.kubeconfig(), kubeconfig.to_string())?;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases";
    let router = Router::new().route(leases, any(answer)).route(&format!("{leases}/{NAME}"), any(answer));
    let router = router.with_state((Arc::clone(network), Arc::default()));
    let server = axum::serve(sockets::listen(address)?, router.into_make_service_with_connect_info::<SocketAddr>());
    Ok(AbortOnDropHandle::new(tokio::spawn(async move { drop(server.await) })))
}

async fn answer(
    State((network, store)): State<(Arc<Network>, Arc<Mutex<Store>>)>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path(namespace): Path<String>,
    method: Method,
    body: String,
) -> (StatusCode, Json<Value>) {
    let isolated = network.links().isolated.contains(&ipv4(peer.ip()));
    if isolated {
        std::future::pending::<()>().await;
    }
    let (code, body) = store.lock().handle(&method, &namespace, serde_json::from_str(&body).unwrap_or_default());
    (code, Json(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_of_two_concurrent_writers_wins() {
        let mut store = Store::default();
        let new = json!({"metadata": {"name": NAME}});
        assert_eq!(store.handle(&Method::GET, "a", Value::Null).0, StatusCode::NOT_FOUND);
        let (_, created) = store.handle(&Method::POST, "a", new.clone());
        assert_eq!(store.handle(&Method::POST, "a", new.clone()).0, StatusCode::CONFLICT);
        assert_eq!(store.handle(&Method::POST, "b", new).0, StatusCode::OK);
        let (_, renewed) = store.handle(&Method::PUT, "a", created.clone());
        assert_eq!(store.handle(&Method::PUT, "a", created).0, StatusCode::CONFLICT);
        assert_eq!(store.handle(&Method::GET, "a", Value::Null), (StatusCode::OK, renewed));
        assert_eq!(store.handle(&Method::POST, "c", json!([])).0, StatusCode::BAD_REQUEST);
    }
}
