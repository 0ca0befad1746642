//! Polls every GET route of the admin API and the dashboard.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use tokio::task::{JoinSet, spawn_blocking};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::fleet::service;

/// The pause between two requests to one route. Without it, the cheap routes would only measure a lack of cores.
const PAUSE: Duration = Duration::from_millis(100);

const ROUTES: &[&str] = &[
    "/",
    "/assets/api.js",
    "/livez",
    "/readyz",
    "/metrics",
    "/api/v1/backup",
    "/api/v1/clients",
    "/api/v1/dashboard/clients",
    "/api/v1/dashboard/explain/SERVICE?from=r0-a",
    "/api/v1/dashboard/measured",
    "/api/v1/dashboard/overview",
    "/api/v1/dashboard/planned",
    "/api/v1/dashboard/services",
    "/api/v1/drill",
    "/api/v1/endpoints/SERVICE",
    "/api/v1/events",
    "/api/v1/explain/SERVICE?from=r0-a",
    "/api/v1/explain/SERVICE?from=r1-a",
    "/api/v1/explain/cluster/c1",
    "/api/v1/history",
    "/api/v1/loads/SERVICE",
    "/api/v1/overrides",
    "/api/v1/policies",
    "/api/v1/policies/TrafficPolicy/shop/absent",
    "/api/v1/recordings/SERVICE",
    "/api/v1/security",
    "/api/v1/services",
    "/api/v1/status",
    "/api/v1/voters",
    "/api/v1/what-if?lose=region%3Dr1",
];

/// One loop for each route.
pub(crate) struct Pollers {
    loops: JoinSet<usize>,
    running: DropGuard,
}

impl Pollers {
    pub(crate) fn start(admin: SocketAddr) -> Self {
        let (mut loops, stop) = (JoinSet::new(), CancellationToken::new());
        for route in ROUTES {
            let (path, stop) = (route.replace("SERVICE", &format!("{}.shop", service(0))), stop.clone());
            loops.spawn(async move {
                let mut answers = 0;
                while !stop.is_cancelled() {
                    let path = path.clone();
                    // Reading answers on this thread would delay the xDS clients.
                    answers += usize::from(spawn_blocking(move || get(admin, &path)).await.unwrap());
                    tokio::time::sleep(PAUSE).await;
                }
                answers
            });
        }
        Self { loops, running: stop.drop_guard() }
    }

    /// Returns the number of successful requests.
    pub(crate) async fn stop(self) -> usize {
        drop(self.running);
        self.loops.join_all().await.into_iter().sum()
    }
}

/// Whether `path` exists. An earlier release lacks some routes.
fn get(admin: SocketAddr, path: &str) -> bool {
    let (mut stream, mut answer) = (TcpStream::connect(admin).unwrap(), Vec::new());
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\r\n").as_bytes()).unwrap();
    stream.read_to_end(&mut answer).unwrap();
    let found = answer.starts_with(b"HTTP/1.1 200");
    assert!(found || answer.starts_with(b"HTTP/1.1 404"), "{path}: {}", String::from_utf8_lossy(&answer));
    found
}
