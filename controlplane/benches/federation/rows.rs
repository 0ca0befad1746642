//! The measurements. Every service has ten pods in three zones.

use std::cell::Cell;
use std::fmt::Write;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use crate::admin::Pollers;
use crate::clients::{Clients, Held, Server};
use crate::fleet::{Fleet, PODS, Plane, Usage, ZONES, address, service};
use crate::{Figures, Row};

const SECOND: Duration = Duration::from_secs(1);

pub(crate) async fn measure(row: Row, program: &Path, size: usize) -> Figures {
    match row {
        Row::Join => join(Fleet::new(program, &[0, size]).await, size).await,
        Row::JoinFive => join_five(Fleet::new(program, &[0, size, size, size, size, size]).await, size).await,
        Row::Change => change(Fleet::new(program, &[0, size]).await).await,
        Row::Rejoin => rejoin(Fleet::new(program, &[size; 3]).await, size).await,
        Row::Rest => steady(Fleet::new(program, &[size; 2]).await, size, 0.0).await,
        Row::Demand => steady(Fleet::new(program, &[size; 5]).await, size, 10.0).await,
        Row::Policy => policy(Fleet::new(program, &[size]).await, size).await,
        Row::Pod => pod(Fleet::new(program, &[0, 0]).await, size).await,
        Row::Check => check(Fleet::new(program, &[0]).await, size).await,
        Row::Region => region(Fleet::new(program, &[0, size, size]).await, size).await,
        Row::Start => start(Fleet::new(program, &[size; 5]).await, size).await,
        Row::Whatif => what_if(Fleet::new(program, &[size; 3]).await, size).await,
        Row::Admin => admin(Fleet::new(program, &[size; 2]).await, size).await,
        Row::Limit => limit(Fleet::new(program, &[size; 5]).await, size).await,
        Row::Churn => crate::churn::measure(size).await,
    }
}

fn ms(duration: Duration) -> f64 {
    1000.0 * duration.as_secs_f64()
}

/// Clients in every zone that watch `size` services, once they have the endpoints of `clusters` clusters.
async fn watch(plane: &Plane, size: usize, clusters: usize, rate: f64) -> Clients {
    let clients = Clients::start(plane, 0..size, ZONES, rate).await;
    clients.all("all endpoints", |held| held.addresses.len() >= clusters * PODS).await;
    clients
}

/// What each plane uses per second over the next `seconds`.
async fn per_second(planes: &mut [Plane], seconds: u32) -> Vec<Usage> {
    let before: Vec<Usage> = planes.iter_mut().map(Plane::usage).collect();
    for _ in 0..seconds {
        sleep(SECOND).await;
        planes.iter_mut().for_each(|plane| _ = plane.usage());
    }
    planes
        .iter_mut()
        .zip(before)
        .map(|(plane, before)| (plane.usage() - before).times(1.0 / f64::from(seconds)))
        .collect()
}

/// Waits until the initial writes are over.
async fn settle(planes: &mut [Plane]) {
    let deadline = Instant::now() + 60 * SECOND;
    while per_second(planes, 4).await.iter().any(|usage| usage.disk_kb > 20.0) && Instant::now() < deadline {}
}

/// What each plane uses per call of `change`, beyond what it uses at rest. Changes are a second apart, so none are batched.
async fn per_change(planes: &mut [Plane], change: impl AsyncFnMut(usize)) -> Vec<Usage> {
    per_change_every(SECOND, planes, change).await
}

async fn per_change_every(interval: Duration, planes: &mut [Plane], mut change: impl AsyncFnMut(usize)) -> Vec<Usage> {
    let changes = (16 * SECOND).div_duration_f64(interval).round() as u32;
    change(1).await;
    settle(planes).await;
    let idle = per_second(planes, 10).await;
    let (before, began): (Vec<Usage>, _) = (planes.iter_mut().map(Plane::usage).collect(), Instant::now());
    for number in 0..changes {
        change(number as usize + 2).await;
        sleep_until(began + (number + 1) * interval).await;
        planes.iter_mut().for_each(|plane| _ = plane.usage());
    }
    sleep(4 * SECOND).await;
    let seconds = began.elapsed().as_secs_f64();
    let used = planes
        .iter_mut()
        .zip(before)
        .zip(idle)
        .map(|((plane, before), idle)| plane.usage() - before - idle.times(seconds));
    used.map(|used| used.times(1.0 / f64::from(changes))).collect()
}

async fn join(fleet: Fleet, size: usize) -> Figures {
    let (_peer, mut plane) = (fleet.start(1).await, fleet.start(0).await);
    Clients::start(&plane, size - 1..size, 1, 0.0).await.have(size - 1, address(1, size - 1, 0, 0)).await;
    // The state is saved within this time.
    sleep(2 * SECOND).await;
    let used = plane.usage();
    vec![("cpu_ms", used.cpu_ms), ("wan_kb", used.wan_kb)]
}

async fn join_five(fleet: Fleet, size: usize) -> Figures {
    // Each peer has one service of its own, which it gossips last.
    (1..=5).for_each(|cluster| fleet.write(cluster, size + cluster, PODS, 0));
    let mut peers = join_all((1..=5).map(|cluster| fleet.start(cluster))).await;
    join_all(peers.iter().map(|peer| synced(peer, size + 1..size + 6))).await;
    settle(&mut peers).await;
    let mut plane = fleet.start(0).await;
    synced(&plane, size + 1..size + 6).await;
    // The state is saved within this time.
    sleep(2 * SECOND).await;
    vec![("cpu_ms", plane.usage().cpu_ms)]
}

/// Waits until `plane` serves endpoints of each of `services`.
async fn synced(plane: &Plane, services: Range<usize>) {
    Clients::start(plane, services, 1, 0.0).await.all("every cluster", |held| !held.addresses.is_empty()).await;
}

async fn limit(fleet: Fleet, size: usize) -> Figures {
    const CLIENTS: usize = 2000;
    const HALF: u32 = 300;
    let fails_over_to_c1 = |held: &Held| held.clusters.iter().find(|it| *it != "c0").is_some_and(|it| it == "c1");
    let mut planes = fleet.start_all().await;
    let server = Server { services_per_client: (ZONES * size / CLIENTS).max(1), ..planes[0].server() };
    let clients = Clients::connect(server, 0..size, ZONES, 10.0).await;
    clients.all("the failover target", fails_over_to_c1).await;
    let alarms = |planes: &[Plane]| planes.iter().map(|plane| plane.alarms.load(Ordering::Relaxed)).sum::<u64>();
    // A cluster that starts late has been down.
    let (at_start, mut others) = (alarms(&planes), Vec::new());
    for plane in &planes[1..] {
        others.push(watch(plane, size, 2, 10.0).await);
    }
    let cpu = per_second(&mut planes, HALF).await[0].cpu_ms / 10.0;
    let (before, false_alarms) = (planes[0].memory_mb(), (alarms(&planes) - at_start) as f64);
    drop((others.remove(0), planes.remove(1)));
    clients.all("the next region", |held| !fails_over_to_c1(held)).await;
    per_second(&mut planes, HALF).await;
    let memory = planes.iter().map(Plane::memory_mb).fold(0.0, f64::max);
    vec![("cpu_percent", cpu), ("memory_before_mb", before), ("memory_mb", memory), ("false_alarms", false_alarms)]
}

/// Replaces one pod and adds or removes another, so that both the endpoint list and the gossiped state change.
async fn change(fleet: Fleet) -> Figures {
    let mut planes = fleet.start_all().await;
    let clients = watch(&planes[0], 1, 1, 0.0).await;
    let used = per_change(&mut planes, async |generation| {
        fleet.write(1, 0, PODS + generation % 2, generation);
        clients.have(0, address(1, 0, 0, generation)).await;
    });
    let [remote, local] = used.await[..] else { unreachable!() };
    vec![
        ("remote_cpu_ms", remote.cpu_ms),
        ("remote_disk_kb", remote.disk_kb),
        ("local_cpu_ms", local.cpu_ms),
        ("local_disk_kb", local.disk_kb),
    ]
}

async fn rejoin(fleet: Fleet, size: usize) -> Figures {
    let mut planes = fleet.start_all().await;
    let clients = watch(&planes[0], size, 3, 0.0).await;
    settle(&mut planes).await;
    planes[2].process.kill();
    let restart = async {
        fleet.write(2, size - 1, PODS, 1);
        let _restarted = fleet.start(2).await;
        clients.have(size - 1, address(2, size - 1, 0, 1)).await;
        sleep(4 * SECOND).await;
    };
    vec![("longest_wait_ms", ms(longest_wait(&fleet, &clients, restart).await))]
}

/// Keeps replacing a pod of the second cluster until `during` ends. Returns the longest propagation delay to clients.
async fn longest_wait(fleet: &Fleet, clients: &Clients, during: impl Future<Output = ()>) -> Duration {
    waits(fleet, clients, 1, |_| PODS, during).await.pop().unwrap_or_default()
}

/// Like [`longest_wait`], from generation `first` on, with the number of `pods` of each. Returns all delays, sorted.
async fn waits(
    fleet: &Fleet,
    clients: &Clients,
    first: usize,
    pods: fn(usize) -> usize,
    during: impl Future<Output = ()>,
) -> Vec<Duration> {
    let (mut waits, ended) = (Vec::new(), Cell::new(false));
    // The change that is under way at the end counts too, because it may be the slowest.
    let changes = async {
        for generation in (first..).take_while(|_| !ended.get()) {
            let began = Instant::now();
            fleet.write(1, 0, pods(generation), generation);
            clients.have(0, address(1, 0, 0, generation)).await;
            waits.push(began.elapsed());
            sleep(SECOND / 20).await;
        }
    };
    tokio::join!(changes, during.map(|()| ended.set(true)));
    waits.sort();
    waits
}

/// A tenth of the services are watched and called. Each change also alters the number of pods, and so the gossiped state,
/// which is the most expensive to change while a reader holds it.
async fn admin(fleet: Fleet, size: usize) -> Figures {
    const PHASE: Duration = Duration::from_secs(5);
    let planes = fleet.start_all().await;
    let clients = watch(&planes[0], size.div_ceil(10), 2, 10.0).await;
    Clients::start(&planes[0], size - 1..size, 1, 0.0).await.have(size - 1, address(1, size - 1, 0, 0)).await;
    sleep(PHASE).await;
    let median_and_max = async |first| {
        let waits = waits(&fleet, &clients, first, |generation| PODS + generation % 2, sleep(PHASE)).await;
        (ms(waits[waits.len() / 2]), ms(waits[waits.len() - 1]))
    };
    let quiet = median_and_max(1).await;
    let pollers = Pollers::start(planes[0].admin);
    let polled = median_and_max(1000).await;
    vec![
        ("quiet_median_ms", quiet.0),
        ("quiet_max_ms", quiet.1),
        ("polled_median_ms", polled.0),
        ("polled_max_ms", polled.1),
        ("median_ratio", polled.0 / quiet.0),
        ("max_ratio", polled.1 / quiet.1),
        ("answers", pollers.stop().await as f64),
    ]
}

async fn what_if(fleet: Fleet, size: usize) -> Figures {
    const RUNS: u32 = 10;
    let planes = fleet.start_all().await;
    let clients = join_all(planes.iter().map(|plane| watch(plane, size, 3, 10.0))).await;
    // Services without demand are cheaper to predict.
    sleep(15 * SECOND).await;
    let (address, began) = (format!("--address={}", planes[0].admin), Instant::now());
    let mut took = Duration::ZERO;
    let questions = async {
        for _ in 0..RUNS {
            let output = fleet.command().args(["what-if", "--lose=region=r1", &address]).output().await.unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
        took = began.elapsed();
    };
    let longest = longest_wait(&fleet, &clients[0], questions).await;
    vec![("ms", ms(took / RUNS)), ("longest_wait_ms", ms(longest))]
}

async fn steady(fleet: Fleet, size: usize, rate: f64) -> Figures {
    let mut planes = fleet.start_all().await;
    // Starting everything at once starves the baseline's heartbeats, and the row would measure its false failovers.
    let mut clients = Vec::new();
    for cluster in 0..planes.len() {
        per_second(&mut planes, 8).await;
        clients.push(watch(&planes[cluster], size, 2, rate).await);
    }
    // Demand and the estimators' baselines need time.
    let (warm_up, measured) = if rate > 0.0 { (40, 60) } else { (0, 20) };
    sleep(warm_up * SECOND).await;
    if rate == 0.0 {
        settle(&mut planes).await;
    }
    let used = per_second(&mut planes, measured).await;
    let mean = |figure: fn(&Usage) -> f64| used.iter().map(figure).sum::<f64>() / used.len() as f64;
    vec![
        ("cpu_percent", mean(|it| it.cpu_ms) / 10.0),
        ("disk_kb_per_s", mean(|it| it.disk_kb)),
        ("wan_kb_per_s", used[0].wan_kb / used.len() as f64),
        ("memory_mb", planes[0].memory_mb()),
        ("data_mb", size_of(&fleet.path("data-0")) as f64 / 1e6),
    ]
}

/// The disk space of a file or folder, in bytes.
fn size_of(path: &Path) -> u64 {
    let own = path.metadata().map_or(0, |metadata| 512 * std::os::unix::fs::MetadataExt::blocks(&metadata));
    own + path.read_dir().into_iter().flatten().flatten().map(|entry| size_of(&entry.path())).sum::<u64>()
}

async fn policy(fleet: Fleet, size: usize) -> Figures {
    let mut planes = fleet.start_all().await;
    let (address, began) = (format!("--address={}", planes[0].admin), Instant::now());
    let apply = async |services: Range<usize>, timeout: usize| {
        let policies = services.map(service).map(|name| {
            format!(
                "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: {name}, namespace: shop}}, \
                 spec: {{targetRefs: [{{kind: Service, name: {name}}}], timeout: {timeout}s}}}}\n"
            )
        });
        std::fs::write(fleet.path("policy.yaml"), policies.collect::<Vec<_>>().join("---\n")).unwrap();
        let output = fleet.command().args(["policy", "apply", "-f", "policy.yaml", &address]).output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    // The first leader is elected meanwhile.
    sleep(5 * SECOND).await;
    for first in (0..size).step_by(1000) {
        apply(first..size.min(first + 1000), 100).await;
    }
    let _clients = watch(&planes[0], size, 1, 0.0).await;
    // Every service is planned once more 30 s after the start.
    sleep_until(began + 35 * SECOND).await;
    // An edit costs less than the noise in one second at rest, so they are closer together.
    let used = per_change_every(SECOND / 5, &mut planes, async |number| apply(0..1, number).await).await;
    vec![("cpu_ms", used[0].cpu_ms)]
}

async fn pod(fleet: Fleet, size: usize) -> Figures {
    fleet.write(1, 0, size, 0);
    let mut planes = fleet.start_all().await;
    let clients = Clients::start(&planes[0], 0..1, 1, 0.0).await;
    let used = per_change(&mut planes, async |generation| {
        fleet.write(1, 0, size, generation);
        clients.have(0, address(1, 0, 0, generation)).await;
    });
    vec![("wan_kb", used.await[0].wan_kb)]
}

/// Four clusters in each region, and a link between every two regions. All failover orders are printed.
async fn check(fleet: Fleet, clusters: usize) -> Figures {
    let mut text =
        "apiVersion: portolan.dev/v1alpha1\nkind: Topology\nmetadata: {name: bench}\nspec:\n  regions:\n".to_owned();
    let regions = clusters.div_ceil(4);
    for region in 0..regions {
        writeln!(text, "  - name: r{region}\n    zones: [r{region}-a, r{region}-b, r{region}-c]\n    clusters:")
            .unwrap();
        for n in 4 * region..clusters.min(4 * region + 4) {
            writeln!(
                text,
                "    - {{name: c{n}, controlPlane: {{address: c{n}.test, voter: {}}}}}",
                n % 4 == 0 && n < 12
            )
            .unwrap();
        }
    }
    text.push_str("  links:\n");
    for (a, b) in (0..regions).flat_map(|b| (0..b).map(move |a| (a, b))) {
        writeln!(text, "  - {{between: [r{a}, r{b}], rtt: {}ms}}", 5 + 3 * (b - a)).unwrap();
    }
    std::fs::write(fleet.path("large.yaml"), text).unwrap();
    let began = Instant::now();
    let output = fleet.command().args(["topology", "check", "large.yaml"]).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    vec![("ms", ms(began.elapsed())), ("lines", output.stdout.split(|byte| *byte == b'\n').count() as f64)]
}

async fn region(fleet: Fleet, size: usize) -> Figures {
    let mut planes = fleet.start_all().await;
    let clients = watch(&planes[0], size, 2, 0.0).await;
    clients.all("the failover target", |held| held.clusters[0] == "c1").await;
    settle(&mut planes).await;
    planes[0].failed.mark_unchanged();
    planes[1].process.kill();
    clients.all("the next region", |held| held.clusters[0] == "c2").await;
    let (sent, detected) = (Instant::now(), *planes[0].failed.borrow());
    vec![("sent_ms", ms(sent - detected.expect("the failure was not logged")))]
}

/// `ready_ms` ends when all control planes are ready, and `synced_ms` when each has the whole state of the others.
async fn start(fleet: Fleet, size: usize) -> Figures {
    // Each cluster has one service of its own, which it gossips last.
    (0..5).for_each(|cluster| fleet.write(cluster, size + cluster, PODS, 0));
    let began = Instant::now();
    let mut planes = fleet.start_all().await;
    let ready = began.elapsed();
    join_all(planes.iter().map(|plane| synced(plane, size..size + 5))).await;
    let synced = began.elapsed();
    settle(&mut planes).await;
    let cpu = per_second(&mut planes, 10).await[0].cpu_ms / 10.0;
    let memory = planes.iter().map(Plane::memory_mb).fold(0.0, f64::max);
    let data = size_of(&fleet.path("data-0")) as f64 / 1e6;
    vec![
        ("ready_ms", ms(ready)),
        ("synced_ms", ms(synced)),
        ("memory_mb", memory),
        ("cpu_percent", cpu),
        ("data_mb", data),
    ]
}
