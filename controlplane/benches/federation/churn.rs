//! Whether memory levels off while services come and go. Two control planes and their clients run in one child process, in
//! simulated time, so its memory is that of all of them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use jiff::Timestamp;
use portolan_controlplane::config::{Config, XdsPort};
use portolan_federation::disk::DirDisk;
use portolan_federation::{PeerPort, clock};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until};

use crate::Figures;
use crate::clients::{Clients, SERVICES_PER_CLIENT, Server};
use crate::fleet::{Fleet, PODS, ZONES, service};
use crate::memory_net::MemoryNet;

const ROUND: Duration = Duration::from_secs(20 * 60);
const ROUNDS: usize = 18;
const CALLED_FOR: Duration = Duration::from_secs(20);

/// `growth_ratio` compares the last two hours with the two before. Unused plans are kept for the first hour.
pub(crate) async fn measure(size: usize) -> Figures {
    let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
    let output = command.arg(format!("--simulate-churn={size}")).stderr(Stdio::inherit()).output().await.unwrap();
    assert!(output.status.success(), "the simulation failed");
    let memory: Vec<f64> = String::from_utf8_lossy(&output.stdout).lines().map(|it| it.parse().unwrap()).collect();
    let most = |third: usize| memory[1..].chunks(ROUNDS / 3).nth(third).unwrap().iter().copied().fold(0.0, f64::max);
    vec![
        ("start_mb", memory[0]),
        ("hours_1_2_mb", most(0)),
        ("hours_3_4_mb", most(1)),
        ("hours_5_6_mb", most(2)),
        ("growth_ratio", most(2) / most(1)),
    ]
}

/// Prints the anonymous memory in MB at the start, and at the end of each round. The clock must be paused.
pub(crate) async fn simulate(size: usize) {
    static BEGAN: LazyLock<(Timestamp, Instant)> = LazyLock::new(|| (Timestamp::now(), Instant::now()));
    let (fleet, net) = (Fleet::new(Path::new(""), &[0, 0]).await, Arc::<MemoryNet>::default());
    clock::simulate(|| BEGAN.0 + BEGAN.1.elapsed());
    let start = async |cluster: usize| {
        let disk = Arc::new(DirDisk::open(fleet.path(&format!("data-{cluster}")), "churn").unwrap());
        portolan_controlplane::start(config(&fleet, cluster), net.clone(), disk, StdRng::seed_from_u64(1))
            .await
            .unwrap()
    };
    let _running = (start(0).await, start(1).await);
    sleep(Duration::from_secs(60)).await;
    print_memory();
    for round in 0..ROUNDS {
        let (ends, services) = (Instant::now() + ROUND, round * size..(round + 1) * size);
        let manifests = || services.clone().flat_map(|number| [(0, number), (1, number)]);
        manifests().for_each(|(cluster, number)| fleet.write(cluster, number, PODS, 0));
        let server =
            Server { cluster: 0, xds: at(0, 7444), net: net.clone(), services_per_client: SERVICES_PER_CLIENT };
        let clients = Clients::connect(server, services.clone(), ZONES, 10.0).await;
        clients.all("all endpoints", |held| held.addresses.len() == 2 * PODS).await;
        sleep(CALLED_FOR).await;
        for (cluster, number) in manifests() {
            std::fs::remove_file(fleet.path(&format!("c{cluster}/{}.yaml", service(number)))).unwrap();
        }
        clients.all("the deletion", |held| held.addresses.is_empty()).await;
        drop(clients);
        sleep_until(ends).await;
        print_memory();
    }
}

fn at(cluster: usize, port: u16) -> SocketAddr {
    (Ipv4Addr::new(127, 0, 1, u8::try_from(cluster).unwrap()), port).into()
}

fn config(fleet: &Fleet, cluster: usize) -> Config {
    Config {
        peers: PeerPort::At(fleet.peer_address(cluster)),
        xds: XdsPort { address: at(cluster, 7444), tls: None },
        admin: at(cluster, 7480),
        metrics: at(cluster, 7481),
        ..crate::launch::config(&fleet.path(""), &format!("c{cluster}"))
    }
}

fn print_memory() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kilobytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next()).unwrap();
    println!("{}", kilobytes.parse::<f64>().unwrap() * 1024.0 / 1e6);
}
