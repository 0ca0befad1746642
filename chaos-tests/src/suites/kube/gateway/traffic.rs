//! Requests through a real Envoy of the Gateway `edge`, on the bootstrap that `portolan bootstrap envoy` prints.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context, ensure};
use http::StatusCode;
use tokio_util::task::AbortOnDropHandle;

use super::{Objects, SOON};
use crate::runner::portolan::Portolan;
use crate::sockets;
use crate::suites::interop::envoy;
use crate::suites::kube::plane::Plane;
use crate::suites::kube::suite::{Lab, eventually};

/// The Gateway's listener `web`. Envoy binds its port on all addresses.
const WEB: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
/// The endpoint of the Service `a`.
pub(super) const BACKEND: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 1, 0, 1)), 9090);
/// The backend's status code, which Envoy never generates itself.
const ANSWER: StatusCode = StatusCode::ACCEPTED;

/// A request reaches the backend, and a route that is created and changed while Envoy runs takes effect.
pub(super) async fn through_envoy(lab: &Lab, plane: &Plane, objects: &Objects) -> anyhow::Result<()> {
    let listener = sockets::listen(BACKEND).context("cannot listen as a gateway's backend")?;
    let router: axum::Router = axum::Router::new().fallback(|| async { ANSWER });
    let _backend = AbortOnDropHandle::new(tokio::spawn(async move { axum::serve(listener, router).await }));
    let portolan = Portolan::new(None).context("cannot find the path of this executable")?;
    let asked = format!("--address={}", plane.admin());
    let command =
        ["bootstrap", "envoy", "--gateway=shop/edge", "--zone=here-a", "--node-id=edge-2", "--plaintext", &asked];
    let printed = portolan.run(&command).await?;
    let (bootstrap, log) = (lab.folder.join("envoy.json"), lab.folder.join("envoy.log"));
    std::fs::write(&bootstrap, printed).context("cannot write an xDS bootstrap file")?;
    let mut process = envoy::launch(&portolan, &lab.tools.envoy, "Envoy", log, &bootstrap).start()?;

    until_answered("a request reaches the backend through Envoy", ANSWER).await?;
    objects.route("cart", "/cart", "nowhere", 80).await?;
    until_answered("Envoy fails the requests of a route without a backend", StatusCode::INTERNAL_SERVER_ERROR).await?;
    objects.route("cart", "/cart", "a", 80).await?;
    until_answered("Envoy follows the corrected route", ANSWER).await?;

    // Later checks need its ports.
    let killed = process.kill();
    process.gone(killed).await.context("cannot wait for a killed Envoy")?;
    Ok(())
}

async fn until_answered(what: &str, wanted: StatusCode) -> anyhow::Result<()> {
    eventually(what, SOON, || async {
        let status = sockets::http_status(WEB, "GET", "/cart").await?;
        ensure!(status == wanted.as_u16(), "HTTP status {status}, expected {wanted}");
        Ok(Some(()))
    })
    .await
}
