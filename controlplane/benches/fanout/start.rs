//! Startup time and memory of a control plane with 10,000 endpoints in 1,000 services.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use crate::progress;
use crate::server::Workdir;
use crate::table::Figures;

const SERVICES: usize = 1_000;
const PER_SERVICE: usize = 10;
/// How long the server idles before its memory is read.
const SETTLE: Duration = Duration::from_secs(5);

/// `endpoint_bytes` is anonymous memory beyond that of the same control plane without a service. No client subscribes, so
/// no resource is encoded.
pub(crate) fn run(program: &Path) -> Figures {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        progress("start: without a service, and with 1,000");
        let empty = Workdir::new(program);
        let (_, nothing) = start(&empty).await;
        let full = Workdir::new(program);
        for service in 0..SERVICES {
            std::fs::write(full.manifests().join(format!("s{service}.yaml")), manifest(service)).unwrap();
        }
        let (took, memory) = start(&full).await;
        let endpoint_bytes = memory.saturating_sub(nothing) as f64 / (SERVICES * PER_SERVICE) as f64;
        vec![("endpoint_bytes", endpoint_bytes), ("start_10k_ms", 1000.0 * took.as_secs_f64())]
    })
}

async fn start(workdir: &Workdir) -> (Duration, u64) {
    let begun = Instant::now();
    let server = workdir.start();
    let took = begun.elapsed();
    tokio::time::sleep(SETTLE).await;
    (took, server.memory())
}

pub(crate) fn manifest(service: usize) -> String {
    let mut text = format!(
        "\
apiVersion: v1
kind: Service
metadata: {{name: s{service}, namespace: shop}}
spec: {{ports: [{{port: 8080}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: s{service}-1, namespace: shop, labels: {{kubernetes.io/service-name: s{service}}}}}
addressType: IPv4
ports: [{{port: 9090}}]
endpoints:
"
    );
    for endpoint in 1..=PER_SERVICE {
        let (high, low) = (10 + service / 250, service % 250);
        let _ = writeln!(text, "- {{addresses: [127.{high}.{low}.{endpoint}], zone: a, conditions: {{ready: true}}}}");
    }
    text
}
