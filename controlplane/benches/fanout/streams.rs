//! Measures a connection storm, one change sent to all streams, a series of changes, and the memory of an idle stream.

use std::fmt::Write;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep};

use crate::client::{Dial, Seen, marker};
use crate::progress;
use crate::server::{Server, Workdir, clients_cpu, start_bare};
use crate::table::Figures;

pub(crate) const ENDPOINTS: usize = 100;
/// The number of single changes. The reported figures are medians over them.
const CHANGES: usize = 21;
const ROLLING: usize = 500;
const ROLLING_INTERVAL: Duration = Duration::from_millis(20);
/// How long the server idles before its memory is read.
const SETTLE: Duration = Duration::from_secs(3);
/// Longer than the server's batching interval, so that the server is idle before each single change.
const PAUSE: Duration = Duration::from_millis(150);

pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) streams: usize,
    pub(crate) per_connection: usize,
    pub(crate) speaks: Speaks,
}

/// The server under test, and its transport.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Speaks {
    /// A control plane, in plain text.
    Plain,
    /// A control plane, with mutual TLS.
    MutualTls,
    /// The bare server.
    Bare,
}

/// The figures that must not be worse than the baseline's.
pub(crate) const JUDGED: [&str; 6] = [
    "storm_ms",
    "storm_cpu_us_per_stream",
    "change_last_ms",
    "change_cpu_us_per_stream",
    "rolling_staleness_p99_ms",
    "idle_stream_bytes",
];

/// The service's manifest. Its last endpoint encodes the change number.
fn manifest(change: usize) -> String {
    let mut text = "\
apiVersion: v1
kind: Service
metadata: {name: checkout, namespace: shop}
spec: {ports: [{port: 8080}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: checkout-1, namespace: shop, labels: {kubernetes.io/service-name: checkout}}
addressType: IPv4
ports: [{port: 9090}]
endpoints:
"
    .to_owned();
    let addresses = (1..ENDPOINTS).map(|number| format!("127.10.0.{number}")).chain([marker::address(change)]);
    for address in addresses {
        let _ = writeln!(text, "- {{addresses: [{address}], zone: a, conditions: {{ready: true}}}}");
    }
    text
}

/// Replaces the control plane's manifest atomically, as the kubelet updates a volume.
fn publish(folder: &Path, change: usize) {
    let file = folder.join("checkout.yaml");
    std::fs::write(file.with_extension("new"), manifest(change)).unwrap();
    std::fs::rename(file.with_extension("new"), file).unwrap();
}

pub(crate) fn run(program: &Path, case: &Case) -> Figures {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let measured = LocalSet::new().block_on(&runtime, measure(program, case));
    // Dropping the clients' tasks closes their connections, whatever their state.
    runtime.shutdown_background();
    measured
}

#[expect(clippy::cast_precision_loss, reason = "figures for people")]
async fn measure(program: &Path, case: &Case) -> Figures {
    let workdir = Workdir::new(program);
    publish(&workdir.manifests(), 0);
    let mut server = if case.speaks == Speaks::Bare { start_bare() } else { workdir.start() };
    let dial = match case.speaks {
        Speaks::MutualTls => Dial::mutual_tls(&server, &workdir),
        Speaks::Plain | Speaks::Bare => Dial::plain(&server),
    };
    let publish = |server: &mut Server, change| match case.speaks {
        Speaks::Bare => server.send_change(change),
        Speaks::Plain | Speaks::MutualTls => publish(&workdir.manifests(), change),
    };
    let seen = Rc::new(Seen::default());
    seen.make();
    let log = |text: &str| progress(&format!("{}: {text}", case.name));
    log(&format!("{} streams, {} a connection", case.streams, case.per_connection));
    sleep(SETTLE).await;

    let (memory, cpu, clients, begun) = (server.memory(), server.cpu(), clients_cpu(), Instant::now());
    for _ in 0..case.streams / case.per_connection {
        spawn_local(dial.clone().open(case.per_connection, seen.clone()));
    }
    seen.synced(case.streams).await;
    let storm = begun.elapsed();
    log(&format!("all synced after {} ms, the clients busy for {}", storm.as_millis(), busy(clients)));
    sleep(SETTLE).await;
    let storm_cpu = server.cpu() - cpu;
    let idle = server.memory().saturating_sub(memory);

    let encodes = server.encodes();
    log(&format!("{CHANGES} single changes"));
    let (mut singles, clients) = (Vec::new(), clients_cpu());
    for _ in 0..CHANGES {
        let cpu = server.cpu();
        let change = seen.make();
        publish(&mut server, change);
        seen.reached(change, case.streams).await;
        // The last ACKs are still in flight.
        sleep(PAUSE).await;
        let delays = seen.take();
        singles.push((delays[0], delays[delays.len() / 2], delays[delays.len() - 1], server.cpu() - cpu));
    }
    log(&format!("the clients busy for {} ms with each", busy(clients) / CHANGES as u128));
    let encodes = server.encodes() - encodes;

    log(&format!("{ROLLING} changes, one every {} ms", ROLLING_INTERVAL.as_millis()));
    let (mut last, clients, begun) = (0, clients_cpu(), Instant::now());
    let mut due = begun;
    for _ in 0..ROLLING {
        last = seen.make();
        publish(&mut server, last);
        due += ROLLING_INTERVAL;
        tokio::time::sleep_until(due).await;
    }
    seen.reached(last, case.streams).await;
    log(&format!("the clients busy for {} of {} ms", busy(clients), begun.elapsed().as_millis()));
    let staleness = seen.take();

    let per_stream = |cpu: Duration| cpu.as_secs_f64() * 1e6 / case.streams as f64;
    let ms = |duration: Duration| duration.as_secs_f64() * 1_000.0;
    vec![
        ("streams", case.streams as f64),
        ("storm_ms", ms(storm)),
        ("storm_cpu_us_per_stream", per_stream(storm_cpu)),
        ("change_first_ms", ms(median(singles.iter().map(|single| single.0)))),
        ("change_p50_ms", ms(median(singles.iter().map(|single| single.1)))),
        ("change_last_ms", ms(median(singles.iter().map(|single| single.2)))),
        ("change_cpu_us_per_stream", per_stream(median(singles.iter().map(|single| single.3)))),
        ("rolling_staleness_p99_ms", ms(staleness[staleness.len() * 99 / 100])),
        ("idle_stream_bytes", idle as f64 / case.streams as f64),
        ("encodes_per_change", encodes as f64 / CHANGES as f64),
    ]
}

/// The clients' CPU milliseconds beyond `since`. If this equals the elapsed time, the clients are the bottleneck.
fn busy(since: Duration) -> u128 {
    (clients_cpu() - since).as_millis()
}

fn median<T: Ord>(values: impl Iterator<Item = T>) -> T {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    let middle = values.len() / 2;
    values.swap_remove(middle)
}
