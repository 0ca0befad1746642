//! What it costs to take load reports: every client has its own connection with mutual TLS, subscribes to five services, and
//! reports on all five each second.

use std::path::Path;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, UpstreamLocalityStats};
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
use envoy_types::pb::google::protobuf::Duration as ProtoDuration;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, interval_at, sleep};

use crate::client::{self, Dial, EDS};
use crate::http2::{Connection, Outgoing};
use crate::server::Workdir;
use crate::{progress, start};

const PATH: &str = "/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats";
const SERVICES: usize = 100;
const PER_CLIENT: usize = 5;
const INTERVAL: Duration = Duration::from_secs(1);
/// The time for all clients to connect, and for demand to settle.
const WARM_UP: Duration = Duration::from_secs(15);
/// Long enough to include one round of probes and saved state.
const MEASURED: Duration = Duration::from_secs(30);

/// The server's CPU time, in percent of one core.
pub(crate) fn run(program: &Path, clients: usize) -> f64 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let percent = runtime.block_on(measure(program, clients));
    runtime.shutdown_background();
    percent
}

async fn measure(program: &Path, clients: usize) -> f64 {
    progress(&format!("reports: {clients} clients, {PER_CLIENT} services each"));
    let workdir = Workdir::new(program);
    for service in 0..SERVICES {
        std::fs::write(workdir.manifests().join(format!("s{service}.yaml")), start::manifest(service)).unwrap();
    }
    let server = workdir.start();
    let (dial, begun) = (Dial::mutual_tls(&server, &workdir), Instant::now());
    for number in 0..clients {
        // Real clients report at unrelated moments, so each report wakes the server.
        tokio::spawn(report(dial.clone(), number, begun + (5 * INTERVAL).mul_f64(number as f64 / clients as f64)));
    }
    sleep(WARM_UP).await;
    let counted = || {
        let taken = server.counter("portolan_load_reports_total{result=\"taken\"}");
        taken - server.counter("portolan_unsubscribed_load_reports_total")
    };
    let (reports, cpu, from) = (counted(), server.cpu(), Instant::now());
    sleep(MEASURED).await;
    let (cpu, elapsed) = (server.cpu() - cpu, from.elapsed());
    let (reports, expected) = ((counted() - reports) as f64, (clients * PER_CLIENT) as f64 * elapsed.as_secs_f64());
    assert!(reports > 0.95 * expected, "the server counted {reports} of {expected:.0} reports");
    (1000.0 * cpu.div_duration_f64(elapsed)).round() / 10.0
}

/// One client, from `start` until the runtime ends.
async fn report(dial: Dial, number: usize, start: Instant) {
    let locality = Locality { region: "us-east".to_owned(), zone: "a".to_owned(), sub_zone: "use1-a".to_owned() };
    let node = Some(Node { id: format!("client-{number}"), locality: Some(locality.clone()), ..Node::default() });
    let names: Vec<_> = (0..PER_CLIENT).map(|n| format!("s{}.shop:8080", (number + 7 * n) % SERVICES)).collect();
    let stats = |name: &String| ClusterStats {
        cluster_name: name.clone(),
        load_report_interval: Some(ProtoDuration { seconds: 1, nanos: 0 }),
        upstream_locality_stats: vec![UpstreamLocalityStats {
            locality: Some(locality.clone()),
            total_issued_requests: 20,
            total_successful_requests: 20,
            total_requests_in_progress: 1,
            ..UpstreamLocalityStats::default()
        }],
        ..ClusterStats::default()
    };
    let report = framed(&LoadStatsRequest { node: None, cluster_stats: names.iter().map(stats).collect() });
    let type_url = String::from_utf8(EDS.to_vec()).unwrap();
    let subscribe = DiscoveryRequest { node: node.clone(), type_url, resource_names: names, ..Default::default() };
    let hello = LoadStatsRequest { node, cluster_stats: Vec::new() };

    tokio::time::sleep_until(start).await;
    let (mut io, mut out) = (dial.connect_tls().await, Outgoing::default());
    let mut connection = Connection::open(&[(PATH, &framed(&hello)), (client::PATH, &framed(&subscribe))], &mut out);
    let (mut ticks, mut buffer) = (interval_at(start + INTERVAL, INTERVAL), vec![0; 2048]);
    loop {
        io.write_all(&std::mem::take(&mut out.0)).await.unwrap();
        io.flush().await.unwrap();
        tokio::select! {
            _ = ticks.tick() => out.data(0, &report),
            read = io.read(&mut buffer) => {
                let read = read.ok().filter(|read| *read > 0).expect("the server closed a connection");
                connection.receive(&buffer[..read], &mut out, |_, _, _| {});
            }
        }
    }
}

/// `message` in its gRPC frame.
fn framed(message: &impl Message) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.encoded_len()).unwrap().to_be_bytes(), &message.encode_to_vec()].concat()
}
